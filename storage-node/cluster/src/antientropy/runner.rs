//! Runs the scheduled comparisons, one at a time, for as long as the node runs (the driver).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use annulus_ring::{NodeId, PartitionId, Placement, RingEpoch};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tokio::sync::Notify;
use tokio::time::sleep_until;

use super::comparison::{Comparison, ComparisonError, PATIENCE, Purpose};
use super::exchange::{Outcome, RoundLimit};
use super::metrics::{AntiEntropyMetrics, ComparisonLabels, LagCollector};
use super::schedule::{ComparisonStatus, Next, PairId, Reason, Schedule, Timing};
use super::settings::Settings;
use crate::hints::MarkNumber;
use crate::overload::{BackgroundClass, Pacer};
use crate::parts::NodeParts;
use crate::placement::{comparable, takes_writes};

/// Time between two checks which other nodes can be reached.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Time for which the unused allowance of bytes may accumulate.
pub(super) const SAVES: Duration = Duration::from_secs(1);

/// Shortest pause before the second listing, as a share of the longest.
const SHORTEST_CONFIRM: f64 = 0.4;

/// Compares this node's replicas with those of the other owners. Clones share the same state.
#[derive(Debug, Clone)]
pub struct AntiEntropy(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    parts: NodeParts,
    settings: Settings,
    metrics: AntiEntropyMetrics,
    schedule: Mutex<Schedule>,
    pacer: Pacer,
    asked: Notify,
    /// The pairs marked by dropped hints that the schedule already knows.
    marked: Mutex<BTreeSet<PairId>>,
}

/// How overdue comparisons are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lag {
    /// Longest time since the last comparison of any pair.
    pub longest: Duration,
    /// Longest time that is acceptable.
    pub bound: Duration,
    /// Number of pairs that exceed it.
    pub overdue: usize,
    /// Number of all pairs.
    pub pairs: usize,
}

impl AntiEntropy {
    /// Creates anti-entropy, which does nothing until [`Self::run`].
    pub fn new(parts: &NodeParts, settings: Settings, metrics: AntiEntropyMetrics) -> Self {
        let (interval, outage) = (settings.interval, settings.outage);
        let rate = settings.bytes_per_second;
        Self(Arc::new(Inner {
            schedule: Mutex::new(Schedule::new(Timing { interval, outage })),
            pacer: parts.pacer(BackgroundClass::AntiEntropy, rate, SAVES),
            asked: Notify::new(),
            marked: Mutex::default(),
            parts: parts.clone(),
            settings,
            metrics,
        }))
    }

    /// Registers the metrics of anti-entropy.
    pub fn register(&self, registry: &mut Registry) {
        registry.register_collector(Box::new(LagCollector(self.clone())));
    }

    /// Requests a comparison of a partition with another owner's as soon as possible, because they differ or may
    /// differ. Returns whether both nodes own the partition.
    pub fn request(&self, partition: PartitionId, peer: NodeId, reason: Reason) -> bool {
        let (pair, now) = ((partition, peer), self.0.parts.clock.now());
        let known = self.0.schedule.lock().request(pair, reason, now);
        if known {
            self.0.asked.notify_one();
        }
        known
    }

    /// Returns how overdue comparisons are.
    pub fn lag(&self) -> Lag {
        let bound = self.0.settings.bound;
        let statuses = self.statuses();
        let lags = statuses.iter().map(|status| status.lag);
        Lag {
            longest: lags.clone().max().unwrap_or_default(),
            bound,
            overdue: lags.filter(|lag| *lag > bound).count(),
            pairs: statuses.len(),
        }
    }

    /// Returns the state of each comparison that this node begins regularly.
    pub fn statuses(&self) -> Vec<ComparisonStatus> {
        let now = self.0.parts.clock.now();
        self.0.schedule.lock().statuses(now)
    }

    /// Runs comparisons until it is dropped, which is safe at any moment.
    pub async fn run(self) {
        let mut held = RingEpoch(0);
        loop {
            let seen = self.0.parts.placement.epoch();
            let placement = self.0.parts.placement.current();
            if let Some(placement) = placement.filter(|placement| placement.epoch() != held) {
                held = placement.epoch();
                self.take_up(&placement);
            }
            self.look_who_is_there();
            let left = self.look_what_hints_lost();
            self.end_marks(left).await;
            let now = self.0.parts.clock.now();
            let next = self.0.schedule.lock().next(now);
            match next {
                Next::Compare(pair, reason) => self.compare(pair, reason).await,
                Next::Rest(until) => {
                    let look = now + LOOK_EVERY;
                    tokio::select! {
                        biased;
                        () = self.0.parts.placement.epoch_after(seen) => {}
                        () = self.0.asked.notified() => {}
                        () = sleep_until(until.map_or(look, |until| until.min(look))) => {}
                    }
                }
            }
        }
    }

    fn take_up(&self, placement: &Placement) {
        let parts = &self.0.parts;
        let own = parts.placement.own_index(placement);
        let compared =
            |partition: &PartitionId| comparable(placement, *partition).any(|one| Some(one) == own);
        let partitions = placement.partitions().ids().filter(compared);
        let pairs = partitions.flat_map(|partition| {
            let others = comparable(placement, partition).filter(move |one| Some(*one) != own);
            others.map(move |other| {
                let peer = placement.node(other).id;
                ((partition, peer), parts.placement.node() < peer)
            })
        });
        let draw = || parts.randomness.u64();
        let now = parts.clock.now();
        self.0.schedule.lock().set_pairs(pairs, now, draw);
        self.0.marked.lock().clear();
    }

    fn look_who_is_there(&self) {
        let now = self.0.parts.clock.now();
        let mut schedule = self.0.schedule.lock();
        for peer in schedule.peers() {
            schedule.observe(peer, !self.0.parts.is_live(peer), now);
        }
    }

    /// Requests comparisons for partitions whose hints were dropped, once each: after a failure the schedule retries by
    /// itself, with pauses. A mark is removed if the peer no longer owns the partition, and so lacks nothing. Other
    /// marked pairs may be scheduled later: a joining node is compared once it is filled. Returns the marked pairs of
    /// partitions that this node has left.
    fn look_what_hints_lost(&self) -> Vec<PairId> {
        let parts = &self.0.parts;
        let Some(placement) = parts.placement.current() else {
            return Vec::new();
        };
        let (own, mut left) = (parts.placement.node(), Vec::new());
        let mut marked = self.0.marked.lock();
        for pair in parts.hints.repairs_needed() {
            let (partition, peer) = pair;
            if marked.contains(&pair) {
                continue;
            }
            if self.request(partition, peer, Reason::HintsDropped) {
                marked.insert(pair);
            } else if !may_lack(&placement, pair) {
                self.mended(pair, parts.hints.mark(partition, peer));
            } else if !may_lack(&placement, (partition, own)) {
                left.push(pair);
            }
        }
        left
    }

    /// Removes marks of partitions that this node has left. Its move brings everything to the owners except caches, so
    /// the peer has to forget those first. A peer that fails is not asked again before the next look.
    async fn end_marks(&self, left: Vec<PairId>) {
        let mut failed = BTreeSet::new();
        for pair in left {
            let (partition, peer) = pair;
            if failed.contains(&peer) || !self.0.parts.is_live(peer) {
                continue;
            }
            let Some(mark) = self.0.parts.hints.mark(partition, peer) else {
                continue;
            };
            match self.forget_caches(pair, mark).await {
                Ok(()) => self.mended(pair, Some(mark)),
                Err(error) => {
                    tracing::debug!(%partition, %peer, %error, "caches were not forgotten");
                    failed.insert(peer);
                }
            }
        }
    }

    fn mended(&self, (partition, peer): PairId, mark: Option<MarkNumber>) {
        if let Some(mark) = mark {
            self.0.parts.hints.repaired(partition, peer, mark);
        }
    }

    async fn compare(&self, pair: PairId, reason: Reason) {
        let parts = &self.0.parts;
        let mark = parts.hints.mark(pair.0, pair.1);
        let began = parts.clock.now();
        let result = self.compare_pair(pair, mark).await;
        let took = parts.clock.now().saturating_duration_since(began);
        self.0.metrics.seconds.observe(took.as_secs_f64());
        let (well, outcome) = match &result {
            Ok(outcome) => (outcome.is_complete(), self.tell(pair, reason, outcome)),
            Err(error) => {
                let (partition, peer) = pair;
                tracing::debug!(%partition, %peer, %error, "a comparison of replicas ended early");
                (false, "failed")
            }
        };
        let labels = ComparisonLabels {
            reason: reason.into(),
            outcome,
        };
        self.0.metrics.comparisons.get_or_create(&labels).inc();
        let (now, draw) = (parts.clock.now(), parts.randomness.u64());
        if result.is_ok_and(|it| it.unfinished > 0 && it.keys > 0 && it.failed == 0) {
            self.0.schedule.lock().advanced(pair);
        }
        self.0.schedule.lock().ended(pair, well, now, draw);
        if well {
            self.mended(pair, mark);
            self.0.marked.lock().remove(&pair);
        }
    }

    fn tell(&self, (partition, peer): PairId, reason: Reason, outcome: &Outcome) -> &'static str {
        let metrics = &self.0.metrics;
        metrics.suspects.inc_by(outcome.suspects as u64);
        metrics.unreadable_leaves.inc_by(outcome.unreadable as u64);
        if outcome.keys > 0 || outcome.unreadable > 0 {
            let reason: &str = reason.into();
            tracing::info!(%partition, %peer, reason, ?outcome, "replicas differed");
        }
        match outcome {
            outcome if !outcome.is_complete() => "incomplete",
            outcome if outcome.keys > 0 => "repaired",
            _ => "same",
        }
    }

    /// Makes the peer forget what it holds of caches in the partition. It has missed writes for which there is no hint,
    /// so its caches may contain entries that others have evicted since, and a comparison would bring those back. Once
    /// is enough for each mark: if the comparison has to be repeated, the peer keeps what it has cached meanwhile.
    async fn forget_caches(
        &self,
        (partition, peer): PairId,
        mark: MarkNumber,
    ) -> Result<(), ComparisonError> {
        let parts = &self.0.parts;
        let has_forgotten = parts.hints.has_forgotten_caches(partition, peer);
        if has_forgotten || parts.keyspaces.cache_bytes() == Some(0) {
            return Ok(());
        }
        let (epoch, deadline) = (parts.placement.epoch(), parts.clock.now() + PATIENCE);
        let forgotten = parts
            .peers
            .to(peer, epoch, deadline)
            .forget_caches(partition);
        forgotten.await?;
        parts.hints.forgot_caches(partition, peer, mark);
        Ok(())
    }

    /// Compares a partition with one peer. With a mark, the peer first forgets its caches.
    async fn compare_pair(
        &self,
        pair @ (partition, peer): PairId,
        mark: Option<MarkNumber>,
    ) -> Result<Outcome, ComparisonError> {
        if let Some(mark) = mark {
            self.forget_caches(pair, mark).await?;
        }
        let (parts, settings) = (&self.0.parts, &self.0.settings);
        let placement = parts.placement.require()?;
        // While the reaper waits, old tombstones that nobody copies could hide all differences behind them.
        let is_reaping = placement.move_of(partition).is_none()
            && placement.owner_ids(partition).all(|it| parts.is_live(it));
        let comparison = Comparison {
            parts,
            partition,
            peer,
            purpose: Purpose::Upkeep { is_reaping },
            placement,
            peers: &parts.peers,
            throttle: &self.0.pacer,
            metrics: &self.0.metrics,
            left_out: None,
        };
        let limit = RoundLimit {
            leaves: settings.leaves_per_round,
            ..RoundLimit::default()
        };
        let draw = parts.randomness.fraction();
        let share = SHORTEST_CONFIRM + (1.0 - SHORTEST_CONFIRM) * draw;
        let confirm_after = settings.confirm_after.mul_f64(share);
        comparison.run(0, |_, _| {}, (limit, confirm_after)).await
    }
}

fn may_lack(placement: &Placement, (partition, peer): PairId) -> bool {
    let index = placement.index_of(peer);
    index.is_some_and(|index| takes_writes(placement, partition, index))
}

//! Decides which comparison is due next. Pure: it is told about placements, nodes that leave and return, requests and
//! results, and its caller supplies the random numbers.
//!
//! The owner with the lower id begins the regular comparisons of each pair of owners, so that a pair is compared once
//! per interval. A comparison on request can be begun by either.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_ring::{NodeId, PartitionId};
use tokio::time::Instant;

use crate::backoff::Backoff;

/// A pair of replicas: this node's of a partition, and that of another owner.
pub(super) type PairId = (PartitionId, NodeId);

/// Why a comparison is made. It converts into its name in metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Reason {
    /// The regular interval has passed.
    Interval,
    /// The other owner returned after a long outage.
    Returned,
    /// The last attempt failed, or did not repair everything.
    Again,
    /// The admin API requested the comparison.
    Asked,
    /// Hints for the other owner were dropped, so it lacks writes.
    HintsDropped,
    /// A scrub found that the hash tree did not match the data.
    Scrubbed,
}

/// The times that determine when comparisons are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Time between two comparisons of the same pair.
    pub interval: Duration,
    /// A node that returns after at least this time is compared at once.
    pub outage: Duration,
}

/// Pauses before a comparison that failed is tried again. None is longer than the interval.
const BACKOFF: Backoff = Backoff {
    first: Duration::from_secs(2),
    longest: Duration::from_secs(60),
};

/// Time over which the first comparisons are spread after a start.
const START_SPREAD: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy)]
struct Pair {
    /// Whether this node begins the pair's regular comparisons.
    is_regular: bool,
    /// When to compare next, and why; `None`: a comparison is running, or none is planned.
    due: Option<(Instant, Reason)>,
    known_since: Instant,
    compared: Option<Instant>,
    failures: u32,
}

/// What the driver has to do now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Compare(PairId, Reason),
    /// Wait until this time unless something happens; `None`: nothing is planned.
    Rest(Option<Instant>),
}

/// The state of one regular comparison, for people and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ComparisonStatus {
    pub partition: PartitionId,
    pub peer: NodeId,
    /// Time since the pair was last found equal, or made equal; `None`: never.
    pub compared_ago: Option<Duration>,
    /// Time since the pair was last found or made equal, or since the pair is known if it never was.
    pub lag: Duration,
}

/// The comparisons of this node's replicas with those of other owners.
#[derive(Debug)]
pub(super) struct Schedule {
    timing: Timing,
    pairs: BTreeMap<PairId, Pair>,
    /// For each peer, the times at which its pairs are due, in order. So finding the next one visits no other pair.
    planned: BTreeMap<NodeId, BTreeSet<(Instant, PartitionId)>>,
    away: BTreeMap<NodeId, Instant>,
}

impl Schedule {
    pub(super) fn new(timing: Timing) -> Self {
        Self {
            timing,
            pairs: BTreeMap::new(),
            planned: BTreeMap::new(),
            away: BTreeMap::new(),
        }
    }

    /// Replaces the pairs. Each comes with whether this node begins its regular comparisons.
    pub(super) fn set_pairs(
        &mut self,
        pairs: impl Iterator<Item = (PairId, bool)>,
        now: Instant,
        mut draw: impl FnMut() -> u64,
    ) {
        let mut old = std::mem::take(&mut self.pairs);
        let (mut peers, mut fresh) = (BTreeSet::new(), Vec::new());
        for (id, is_regular) in pairs {
            peers.insert(id.1);
            match old.entry(id) {
                Entry::Occupied(known) if known.get().is_regular == is_regular => {
                    self.pairs.insert(id, known.remove());
                }
                _ => fresh.push((id, is_regular)),
            }
        }
        for ((partition, peer), gone) in old {
            if let (Some((at, _)), Some(planned)) = (gone.due, self.planned.get_mut(&peer)) {
                planned.remove(&(at, partition));
            }
        }
        self.planned.retain(|peer, _| peers.contains(peer));
        self.away.retain(|peer, _| peers.contains(peer));
        for (id, is_regular) in fresh {
            let pair = Pair {
                is_regular,
                due: None,
                known_since: now,
                compared: None,
                failures: 0,
            };
            self.pairs.insert(id, pair);
            let due = is_regular.then(|| (now + share(START_SPREAD, draw()), Reason::Interval));
            self.plan(id, due);
        }
    }

    /// Returns the other nodes that this node's replicas are compared with.
    pub(super) fn peers(&self) -> BTreeSet<NodeId> {
        self.planned.keys().copied().collect()
    }

    /// Sets when a pair is due, and why.
    fn plan(&mut self, id @ (partition, peer): PairId, due: Option<(Instant, Reason)>) {
        let Some(pair) = self.pairs.get_mut(&id) else {
            return;
        };
        let planned = self.planned.entry(peer).or_default();
        if let Some((at, _)) = std::mem::replace(&mut pair.due, due) {
            planned.remove(&(at, partition));
        }
        planned.extend(due.map(|(at, _)| (at, partition)));
    }

    /// Notes whether a node can be reached now. If it returns after a long outage, its comparisons become due.
    pub(super) fn observe(&mut self, peer: NodeId, is_away: bool, now: Instant) {
        if is_away {
            self.away.entry(peer).or_insert(now);
            return;
        }
        let Some(since) = self.away.remove(&peer) else {
            return;
        };
        if now.saturating_duration_since(since) < self.timing.outage {
            return;
        }
        let mut returned = Vec::new();
        for (id, pair) in &mut self.pairs {
            if id.1 == peer && pair.is_regular {
                pair.failures = 0;
                returned.push(*id);
            }
        }
        for id in returned {
            self.request(id, Reason::Returned, now);
        }
    }

    /// Makes a comparison due at once. Returns whether the pair exists.
    pub(super) fn request(&mut self, id: PairId, reason: Reason, now: Instant) -> bool {
        let Some(pair) = self.pairs.get(&id) else {
            return false;
        };
        if pair.due.is_none_or(|(at, _)| at > now) {
            self.plan(id, Some((now, reason)));
        }
        true
    }

    /// Returns what to do now. A comparison that it returns counts as running until [`Self::ended`] is called.
    pub(super) fn next(&mut self, now: Instant) -> Next {
        let here = self
            .planned
            .iter()
            .filter(|(peer, _)| !self.away.contains_key(peer));
        let firsts = here.filter_map(|(peer, planned)| {
            let (at, partition) = planned.first()?;
            Some((*at, (*partition, *peer)))
        });
        let first = firsts
            .min()
            .and_then(|(_, id)| Some((id, self.pairs.get(&id)?.due?)));
        match first {
            Some((id, (at, reason))) if at <= now => {
                self.plan(id, None);
                Next::Compare(id, reason)
            }
            first => Next::Rest(first.map(|(_, (at, _))| at)),
        }
    }

    /// Notes that a comparison has repaired all that it may at a time, so that the pause before the next one is short.
    pub(super) fn advanced(&mut self, id: PairId) {
        if let Some(pair) = self.pairs.get_mut(&id) {
            pair.failures = 0;
        }
    }

    /// Notes that a comparison from [`Self::next`] ended. `well`: the replicas are equal now.
    pub(super) fn ended(&mut self, id: PairId, well: bool, now: Instant, draw: u64) {
        let interval = self.timing.interval;
        let Some(pair) = self.pairs.get_mut(&id) else {
            return;
        };
        let due = if well {
            pair.compared = Some(now);
            pair.failures = 0;
            let later = interval.mul_f64(0.9) + share(interval.mul_f64(0.2), draw);
            let regular = pair.is_regular.then_some((now + later, Reason::Interval));
            // If it was requested again meanwhile, the request stays, since it may be about something newer than what
            // was compared.
            pair.due.or(regular)
        } else {
            let wait = BACKOFF.pause(pair.failures).min(interval);
            pair.failures += 1;
            let wait = wait.mul_f64(0.5) + share(wait.mul_f64(0.5), draw);
            Some((now + wait, Reason::Again))
        };
        self.plan(id, due);
    }

    /// Returns the state of the regular comparisons.
    pub(super) fn statuses(&self, now: Instant) -> Vec<ComparisonStatus> {
        let regular = self.pairs.iter().filter(|(_, pair)| pair.is_regular);
        let status = |(&(partition, peer), pair): (&PairId, &Pair)| {
            let since = |at: Instant| now.saturating_duration_since(at);
            ComparisonStatus {
                partition,
                peer,
                compared_ago: pair.compared.map(since),
                lag: since(pair.compared.unwrap_or(pair.known_since)),
            }
        };
        regular.map(status).collect()
    }
}

/// Returns a random part of a duration.
fn share(of: Duration, draw: u64) -> Duration {
    of.mul_f64(draw as f64 / u64::MAX as f64)
}

#[cfg(test)]
mod tests;

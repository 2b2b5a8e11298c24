//! Drives gossip: keeps time, exchanges messages, updates the view, and sends nodes with an older placement the newer
//! one.
//!
//! Leaves to others: every decision (`gossip`).

mod clocks;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus_proto::model::{FieldRefused, RequestError};
use annulus_proto::peer::v1 as pb;
use annulus_replica::clock::{Clock as _, ClockDoubt, ComparedClock};
use annulus_replica::entropy::Randomness;
use annulus_replica::keyspace::Keyspaces;
use annulus_replica::metrics::gauged;
use annulus_replica::versions;
use annulus_ring::{NodeId, RingEpoch};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::TaskTracker;

use super::facts::{DiskState, NodeFacts, ProgramVersion};
use super::gossip::{Action, Gossip, Notice, ProbeId, Sighting};
use super::metrics::MembershipMetrics;
use super::options::GossipOptions;
use super::recognition::Verdict;
use super::rumor::Rumor;
use super::view::{Liveness, MembershipView};
use super::wire;
use crate::access::Refusals;
use crate::peer::{Peers, Reachability};
use crate::placement::PlacementStore;

/// First pause before nodes are asked for the time again. It doubles with each retry.
const FIRST_QUESTIONS_EVERY: Duration = Duration::from_millis(50);

/// Most attempts at a time to reach a node on behalf of other nodes. Further requests are refused.
const MAX_REACHES: usize = 64;

/// Timeout for handing a placement to another node, and the pause before the next attempt.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(5);

/// This node's own state for gossip. Values that change are read through functions when they are needed.
pub struct OwnState {
    /// This node's restart count.
    pub generation: u64,
    /// Returns the number of clients' requests in flight.
    pub requests_in_flight: Box<dyn Fn() -> u32 + Send + Sync>,
    /// Returns the state of the disk.
    pub disk: Box<dyn Fn() -> DiskState + Send + Sync>,
    /// Returns how many bytes of hints this node keeps for other nodes.
    pub hint_backlog_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
    /// The keyspaces of this node. Gossip tells the version of their document.
    pub keyspaces: Arc<Keyspaces>,
    /// Called with each verdict that follows from what other nodes know about this node.
    pub recognised: Box<dyn Fn(Verdict) + Send + Sync>,
}

impl fmt::Debug for OwnState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnState")
            .field("generation", &self.generation)
            .finish_non_exhaustive()
    }
}

/// Everything that `Membership` is built from.
#[derive(Debug)]
pub struct MembershipParts {
    /// Settings of the gossip protocol.
    pub options: GossipOptions,
    /// The placement, which names this node and the others.
    pub placement: PlacementStore,
    /// Connections to the other nodes.
    pub peers: Peers,
    /// Beliefs about the other nodes, shared with the rest of this node.
    pub view: MembershipView,
    /// This node's own state, which it reports to others.
    pub own: OwnState,
    /// The clock, which is compared with those of the other nodes.
    pub clock: ComparedClock,
    /// Source of randomness; gossip takes its seed from it.
    pub randomness: Arc<dyn Randomness>,
    /// Tracks the messages in flight. Each ends by its own deadline.
    pub tasks: TaskTracker,
    /// Metrics of gossip.
    pub metrics: MembershipMetrics,
}

/// This node's part in the ring's gossip. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Membership(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    id: NodeId,
    gossip: Mutex<Gossip>,
    /// [`Gossip::vouches_alone`], for requests, which must not wait for the lock.
    vouches_alone: AtomicBool,
    parts: MembershipParts,
    began: Instant,
    reaches: Semaphore,
    /// The doubt about this node's clock that was last logged.
    doubt: Mutex<Option<ClockDoubt>>,
    /// Counts the reports of a second process that runs as this node.
    doubles: Refusals,
    /// For each node, the epoch of the placement that it was last handed, and when.
    handed_over: Mutex<HashMap<NodeId, (RingEpoch, Instant)>>,
}

impl Membership {
    /// Creates a membership that can answer messages. It sends nothing before [`Membership::run`].
    pub fn new(parts: MembershipParts) -> Self {
        let id = parts.placement.node();
        let seed = parts.randomness.u64();
        let facts = read_facts(&parts);
        let gossip = Gossip::new(id, facts, parts.options.clone(), seed);
        if parts.own.generation > 1 {
            parts.view.absence().ended(parts.clock.now());
        }
        let membership = Self(Arc::new(Inner {
            id,
            gossip: Mutex::new(gossip),
            vouches_alone: AtomicBool::new(false),
            began: parts.clock.now(),
            parts,
            reaches: Semaphore::new(MAX_REACHES),
            doubt: Mutex::default(),
            doubles: Refusals::default(),
            handed_over: Mutex::default(),
        }));
        membership.match_placement();
        membership
    }

    /// Gossips until it is dropped.
    pub async fn run(self) {
        let parts = &self.0.parts;
        let interval = parts.options.interval;
        let mut epoch = parts.placement.epoch();
        self.match_placement();
        // A random first delay, so that nodes that start at the same time do not all send at the same time.
        let micros = u64::try_from(interval.as_micros())
            .unwrap_or(u64::MAX)
            .max(1);
        let mut first = Duration::from_micros(parts.randomness.u64() % micros);
        if parts.own.generation > 1 {
            first /= 4; // it answers nothing before it was heard
        }
        let mut next = parts.clock.now() + first;
        let (mut next_question, mut pause) = (parts.clock.now(), FIRST_QUESTIONS_EVERY);
        loop {
            tokio::select! {
                biased;
                () = parts.placement.epoch_after(epoch) => {
                    epoch = parts.placement.epoch();
                    self.match_placement();
                    (next_question, pause) = (parts.clock.now(), FIRST_QUESTIONS_EVERY);
                }
                () = parts.clock.begins_to_disagree() => {
                    // A clock that is just at the limit begins to disagree in every millisecond.
                    pause = FIRST_QUESTIONS_EVERY;
                    next_question = next_question.min(parts.clock.now() + pause);
                }
                () = sleep_until(next_question), if self.needs_time(pause) => {
                    self.ask_for_time();
                    next_question = parts.clock.now() + pause;
                    pause = (2 * pause).min(interval);
                }
                () = sleep_until(next) => {
                    self.tick();
                    next = (next + interval).max(parts.clock.now() + interval / 2);
                }
            }
        }
    }

    /// Handles a gossip message from a peer, and returns the reply with what this node knows.
    pub fn on_gossip(&self, told: &pb::Gossip) -> Result<pb::GossipReply, FieldRefused> {
        let from = wire::read_node(&told.from);
        let from =
            from.ok_or_else(|| FieldRefused::invalid("from", "is not a node id of 16 bytes"))?;
        let rumors = wire::read_rumors(&told.rumors);
        let answer = self.with(|gossip, now| gossip.on_gossip(from, &rumors, now));
        self.compare_placements(from, &rumors);
        let reply = pb::GossipReply {
            rumors: wire::rumors(&answer),
            wall_ms: self.0.parts.clock.shown_ms(),
        };
        let bytes = reply.encoded_len() as u64;
        self.0.parts.metrics.bytes.inc_by(bytes);
        Ok(reply)
    }

    /// Notes that another node asks this one for data. If this node heard nobody until now, it asks the others whether
    /// its disk is the latest, and answers nothing before.
    pub fn asked(&self) {
        if self.0.vouches_alone.load(Ordering::Acquire) {
            self.with(|gossip, now| ((), gossip.asked(now)));
        }
    }

    /// Tries to reach a node on behalf of a peer, and returns whether that node answered.
    pub async fn reach(&self, reach: &pb::Reach, deadline: Instant) -> Result<bool, RequestError> {
        let target = wire::read_node(&reach.target);
        let target = target
            .ok_or_else(|| FieldRefused::invalid("target", "is not a node id of 16 bytes"))?;
        if target == self.0.id {
            return Ok(true);
        }
        let Ok(_permit) = self.0.reaches.try_acquire() else {
            self.0.parts.metrics.refused_reaches.inc();
            let message = format!("{MAX_REACHES} nodes are being reached for others already");
            let interval = self.0.parts.options.interval;
            return Err(RequestError::overloaded(message, interval));
        };
        let within = Duration::from_millis(reach.within_ms.into());
        let deadline = deadline.min(self.0.parts.clock.now() + within);
        let peers = &self.0.parts.peers;
        let reached = peers.reach_through(target, target, within, deadline).await;
        Ok(reached.unwrap_or(false))
    }

    /// Tells some other nodes that this node stops on purpose. Ends soon, whether they receive it or not.
    pub async fn leave(&self) {
        let facts = self.own_facts();
        let actions = self.0.gossip.lock().leave(facts);
        let told = actions
            .into_iter()
            .map(|action| self.clone().perform(action));
        futures::future::join_all(told).await;
        self.0.parts.peers.witness().store().await;
    }

    /// Returns what this node believes of each other node, and why; for people.
    pub fn sightings(&self) -> Vec<Sighting> {
        let now = self.now();
        self.0.gossip.lock().sightings(now)
    }

    /// Notes that another node has hints for this one.
    pub(crate) fn hints_offered(&self) {
        let MembershipParts { view, clock, .. } = &self.0.parts;
        view.absence().hints_offered(clock.now());
    }

    /// Returns another node that holds the latest document of keyspaces, and that document's version.
    ///
    /// Nodes that are down don't count. Of several it is a random one, because some may be out of this node's reach.
    pub fn newest_keyspaces(&self) -> Option<(NodeId, u64)> {
        let sightings = self.sightings().into_iter();
        let live = sightings.filter(|seen| seen.liveness != Liveness::Down);
        let told = live.filter_map(|seen| Some((seen.node, seen.facts?.keyspaces)));
        told.max_by_key(|(_, version)| (*version, self.0.parts.randomness.u64()))
    }

    /// Returns how far this node distrusts its own observations: 0 is healthy, 8 is the worst.
    pub fn local_health(&self) -> u32 {
        self.0.gossip.lock().local_health()
    }

    /// Returns the beliefs about the other nodes that the rest of this node uses.
    pub fn view(&self) -> &MembershipView {
        &self.0.parts.view
    }

    /// Returns what this node can report about itself now.
    pub fn own_facts(&self) -> NodeFacts {
        read_facts(&self.0.parts)
    }

    /// Returns whether all other nodes have said what they know of this node's disk.
    #[cfg(feature = "simulation")]
    pub fn is_judged(&self) -> bool {
        self.0.gossip.lock().is_judged()
    }

    /// Returns the settings of the gossip protocol.
    pub fn options(&self) -> &GossipOptions {
        &self.0.parts.options
    }

    fn now(&self) -> Duration {
        let parts = &self.0.parts;
        parts.clock.now().saturating_duration_since(self.0.began)
    }

    fn tick(&self) {
        let facts = self.own_facts();
        self.with(|gossip, now| ((), gossip.tick(now, facts)));
        let now = self.now();
        let peers = self.0.parts.peers.clone();
        let stored = async move { peers.witness().store().await };
        self.0.parts.tasks.spawn(stored);
        let gossip = self.0.gossip.lock();
        let sightings = gossip.sightings(now);
        let mends = |seen: &&Sighting| seen.facts.is_some_and(|it| it.disk == DiskState::Damaged);
        let mending = sightings.iter().filter(mends).map(|seen| seen.node);
        self.0.parts.view.set_mending(mending.collect());
        let metrics = &self.0.parts.metrics;
        metrics.local_health.set(gossip.local_health().into());
        metrics.count_peers(gossip.beliefs().map(|(_, liveness)| liveness));
        drop(gossip);
        self.note_unreached(&sightings);
        self.report_clock();
    }

    /// Compares what gossip says of the other nodes with this node's own connections to them.
    fn note_unreached(&self, sightings: &[Sighting]) {
        let parts = &self.0.parts;
        let running = sightings.iter().filter(|it| it.liveness != Liveness::Down);
        let is_missed =
            |node: &NodeId| parts.peers.reachability(*node) == Reachability::Unreachable;
        let missed = running.map(|it| it.node).filter(is_missed);
        let now = parts.clock.now();
        parts.view.set_unreached(missed, now);
        let lasting = parts.view.cut_off_from(now);
        parts.metrics.unreached.set(gauged(lasting.len()));
    }

    /// Makes the nodes of the current placement the members.
    fn match_placement(&self) {
        let Some(placement) = self.0.parts.placement.current() else {
            return;
        };
        let ids: Vec<_> = placement.nodes().iter().map(|node| node.id).collect();
        let mut gossip = self.0.gossip.lock();
        gossip.set_members(ids.iter().copied());
        // Start with the nodes after this one, so that nodes that start together do not all ask the same ones.
        let own = ids.iter().position(|id| *id == self.0.id).unwrap_or(0);
        let in_turn = ids.iter().cycle().skip(own + 1).take(ids.len());
        let others = in_turn.copied().filter(|id| *id != self.0.id);
        self.0.parts.clock.set_others(others.collect());
        self.0.parts.view.set_members(&ids);
        self.show_all(&gossip);
        self.0
            .handed_over
            .lock()
            .retain(|node, _| ids.contains(node));
    }

    /// Passes an event to the gossip protocol, updates the view, and starts the actions that the protocol asks for.
    fn with<T>(&self, happens: impl FnOnce(&mut Gossip, Duration) -> (T, Vec<Action>)) -> T {
        let now = self.now();
        let (answer, actions) = {
            let mut gossip = self.0.gossip.lock();
            let done = happens(&mut gossip, now);
            let notices = gossip.take_notices();
            self.show(&gossip, &notices);
            let alone = gossip.vouches_alone();
            self.0.vouches_alone.store(alone, Ordering::Release);
            done
        };
        for action in actions {
            self.0.parts.tasks.spawn(self.clone().perform(action));
        }
        answer
    }

    fn show(&self, gossip: &Gossip, notices: &[Notice]) {
        let MembershipParts { view, metrics, .. } = &self.0.parts;
        for notice in notices {
            if matches!(notice, Notice::Refuted | Notice::Alone(false)) {
                view.absence().ended(self.0.parts.clock.now());
            }
            match notice {
                Notice::Liveness(node, liveness) => {
                    tracing::info!(peer = %node, ?liveness, "a node's liveness changed");
                    if *liveness == Liveness::Down {
                        self.0.parts.placement.hears_only(|other| other != *node);
                    }
                    if !gossip.is_alone() {
                        view.set_liveness(*node, *liveness);
                    }
                }
                Notice::Accused(node) => {
                    tracing::debug!(peer = %node, "got no answer, nor did those that tried");
                    metrics.accusations.inc();
                }
                Notice::DeclaredDown(_) => {
                    metrics.declared_down.inc();
                }
                Notice::Refuted => {
                    metrics.refutations.inc();
                }
                Notice::Recognised(verdict) => (self.0.parts.own.recognised)(*verdict),
                Notice::Doubled(witness) => {
                    if self.0.doubles.count(self.0.parts.clock.now()).is_some() {
                        tracing::warn!(%witness, "a second process runs on a copy of this node's disk: stop it");
                    }
                }
                Notice::Alone(alone) => {
                    tracing::warn!(alone, "whether this node hears of any other one");
                    self.0.parts.placement.hears_only(|_| false);
                    self.show_all(gossip);
                }
            }
        }
    }

    fn show_all(&self, gossip: &Gossip) {
        for (node, liveness) in gossip.beliefs() {
            self.0.parts.view.set_liveness(node, liveness);
        }
    }

    /// Performs an action. Boxed, because an answer can lead to further actions.
    fn perform(self, action: Action) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            match action {
                Action::Tell {
                    to,
                    probe,
                    rumors,
                    within,
                } => self.tell(to, probe, &rumors, within).await,
                Action::AskHelper {
                    helper,
                    target,
                    probe,
                    within,
                } => {
                    let parts = &self.0.parts;
                    let deadline = parts.clock.now() + 2 * within;
                    let reached = parts.peers.reach_through(helper, target, within, deadline);
                    let reached = reached.await.ok();
                    self.with(|gossip, now| {
                        gossip.helper_said(probe, reached, now);
                        ((), Vec::new())
                    });
                }
            }
        })
    }

    async fn tell(&self, to: NodeId, probe: ProbeId, rumors: &[Rumor], within: Duration) {
        let MembershipParts { clock, metrics, .. } = &self.0.parts;
        let message = pb::Gossip {
            from: wire::node(self.0.id),
            rumors: wire::rumors(rumors),
        };
        metrics.messages.inc();
        metrics.bytes.inc_by(message.encoded_len() as u64);
        if let Ok(reply) = self.exchange(to, message, clock.now() + within).await {
            let rumors = wire::read_rumors(&reply.rumors);
            self.with(|gossip, now| ((), gossip.answered(probe, to, &rumors, now)));
            self.compare_placements(to, &rumors);
        } else {
            metrics.unanswered.inc();
            self.with(|gossip, now| ((), gossip.unanswered(probe, now)));
        }
    }

    /// Hands this node's placement to a peer that reports an older one. Nothing else that is said about placements has
    /// any effect.
    fn compare_placements(&self, from: NodeId, rumors: &[Rumor]) {
        let Some(said) = rumors.iter().find_map(|rumor| rumor.said_by(from)) else {
            return;
        };
        let (placement, clock) = (&self.0.parts.placement, &self.0.parts.clock);
        placement.heard(from, said.epoch);
        let Some(held) = placement.current() else {
            return;
        };
        if said.epoch == held.epoch() && said.fingerprint != held.fingerprint() {
            self.0.parts.metrics.placement_conflicts.inc();
            tracing::error!(peer = %from, epoch = %said.epoch, "two placements of one epoch");
        }
        // There are links only to members, and a message can name any sender.
        let are_members = placement.own_index(&held).is_some() && held.index_of(from).is_some();
        if said.epoch >= held.epoch() || !are_members {
            return;
        }
        let (epoch, now) = (held.epoch(), clock.now());
        let mut handed_over = self.0.handed_over.lock();
        let last = handed_over.get(&from).copied();
        if last.is_some_and(|(was, at)| was == epoch && now < at + HAND_OVER_TIMEOUT) {
            return;
        }
        handed_over.insert(from, (epoch, now));
        drop(handed_over);
        let membership = self.clone();
        self.0.parts.tasks.spawn(async move {
            let (peers, deadline) = (&membership.0.parts.peers, now + HAND_OVER_TIMEOUT);
            peers.bring_up_to_date(from, deadline).await
        });
    }
}

/// Reads what this node can report about itself now.
fn read_facts(parts: &MembershipParts) -> NodeFacts {
    let placement = parts.placement.current();
    let own = versions::own();
    NodeFacts {
        generation: parts.own.generation,
        requests_in_flight: (parts.own.requests_in_flight)(),
        disk: (parts.own.disk)(),
        hint_backlog_bytes: (parts.own.hint_backlog_bytes)(),
        epoch: placement.as_ref().map_or(RingEpoch(0), |held| held.epoch()),
        fingerprint: placement.map_or(0, |held| held.fingerprint()),
        version: ProgramVersion::new(own.program),
        speaks: own.peer,
        reads_placements: own.placements,
        keyspaces: parts.own.keyspaces.version(),
    }
}

//! One node's side of the gossip protocol, without I/O: from its state, an event and the time, it computes what to send
//! and what changed.
//!
//! At every interval this node talks to `fanout` others, in an order in which each gets its turn before any gets a
//! second one. A message carries what this node reports about itself and some [rumors](super::rumor), and so does its
//! answer. A message is also a probe: if it is not answered, [other nodes try](super::probes) to reach the target. If
//! they fail too, the target is suspected; it hears of that from the next node that talks to it, and refutes it. A
//! suspicion that is not refuted [in time](super::suspicion) makes the node count as down.
//!
//! Invariants:
//! - the members are those that this node was given; no message adds or removes one;
//! - a node that hears from nobody, or was asleep, accuses no other node ([`Outcome::Alone`], [`Gossip::tick`]);
//! - a node refutes every accusation against its present generation, and then counts as alive again.
//!
//! | module | owns |
//! |---|---|
//! | [`talking`] | which nodes to talk to, and what to tell them |
//! | [`hearing`] | what follows from messages, and from silence |
//!
//! Leaves to others: sending, time and randomness (`driver`).

mod hearing;
mod talking;

use std::time::Duration;

use annulus_ring::NodeId;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::facts::{DiskState, NodeFacts};
use super::local_health::LocalHealth;
use super::members::{Member, Members, Place};
use super::options::GossipOptions;
pub use super::probes::ProbeId;
use super::probes::{Outcome, Probes};
use super::recognition::{Recognition, Verdict};
use super::rumor::{Accuser, Accusers, MemberState, Rumor};
use super::spreading::Spreading;
use super::suspicion::SuspicionTimes;
use super::twins::Twins;
use super::view::Liveness;

/// Something that the driver has to do for the gossip protocol.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Send rumors to a node, and expect an answer within a time limit.
    Tell {
        /// The node that is told.
        to: NodeId,
        /// Identifies the message in [`Gossip::answered`] and [`Gossip::unanswered`].
        probe: ProbeId,
        /// What the node is told.
        rumors: Vec<Rumor>,
        /// Timeout for the answer.
        within: Duration,
    },
    /// Ask a node to try to reach another one.
    AskHelper {
        /// The node that is asked to try.
        helper: NodeId,
        /// The node that is to be reached.
        target: NodeId,
        /// Identifies the attempt in [`Gossip::helper_said`].
        probe: ProbeId,
        /// Timeout for the helper's own attempt. The helper's answer may take twice as long.
        within: Duration,
    },
}

/// A change that the gossip protocol reports to the driver.
#[derive(Debug, Clone, PartialEq)]
pub enum Notice {
    /// The believed liveness of a node changed.
    Liveness(NodeId, Liveness),
    /// This node got no answer from another node, and accuses it.
    Accused(NodeId),
    /// A suspicion was not refuted in time, so this node declared that node down.
    DeclaredDown(NodeId),
    /// This node refuted an accusation against itself, or its own report that it is down.
    Refuted,
    /// Whether this node hears from no other node (`true`), or does so again (`false`).
    Alone(bool),
    /// A verdict on this node that follows from what other nodes know about it.
    Recognised(Verdict),
    /// The given node hears a second process that runs as this node, and that came later.
    Doubled(NodeId),
}

/// What this node believes of another one, and why.
#[derive(Debug, Clone, PartialEq)]
pub struct Sighting {
    /// The other node.
    pub node: NodeId,
    /// Whether it counts as alive, suspect or down.
    pub liveness: Liveness,
    /// The other node's restart count according to gossip; 0: nothing was received.
    pub generation: u64,
    /// The latest heartbeat received: how many statements the node has made since it started.
    pub heartbeat: u64,
    /// What it last reported about itself; `None`: nothing was received.
    pub facts: Option<NodeFacts>,
    /// Time since it last answered or asked this node; `None`: it never did.
    pub heard_ago: Option<Duration>,
    /// How long this node has suspected it; `None`: it is not suspected.
    pub suspect_for: Option<Duration>,
    /// The members that accuse it. At most four accusers are known.
    pub accusers: Vec<NodeId>,
}

/// One node's state of the gossip protocol.
#[derive(Debug)]
pub struct Gossip {
    id: NodeId,
    own: MemberState,
    options: GossipOptions,
    members: Members,
    /// Whether this node was given its members; there may be none besides itself.
    knows_members: bool,
    times: SuspicionTimes,
    spreading: Spreading,
    probes: Probes,
    health: LocalHealth,
    chance: SmallRng,
    /// The order in which other nodes are talked to. `next` is the position of the next one.
    order: Vec<Place>,
    next: usize,
    ticks: u64,
    last_tick: Option<Duration>,
    casual_facts_at: u64,
    last_heard: Duration,
    alone: bool,
    leaving: bool,
    recognition: Recognition,
    twins: Twins,
    notices: Vec<Notice>,
}

/// Shortest silence after which a node that speaks again counts as having been away. Large rings, in which two nodes
/// talk seldom, use a longer one.
const AWAY_AFTER: Duration = Duration::from_secs(30);

impl Gossip {
    /// Creates the state of a node that starts. Its first facts tell its restart count.
    pub fn new(id: NodeId, facts: NodeFacts, options: GossipOptions, seed: u64) -> Self {
        let own = MemberState {
            generation: facts.generation,
            run: u32::try_from(seed >> 32).unwrap_or(0).max(1), // 0 stands for none
            heartbeat: 1,
            facts,
            ..MemberState::default()
        };
        let times = SuspicionTimes::new(1, options.down_after, options.longest_factor);
        Self {
            id,
            own,
            options,
            members: Members::default(),
            knows_members: false,
            times,
            spreading: Spreading::default(),
            probes: Probes::default(),
            health: LocalHealth::default(),
            chance: SmallRng::seed_from_u64(seed),
            order: Vec::new(),
            next: 0,
            ticks: 0,
            last_tick: None,
            casual_facts_at: 0,
            last_heard: Duration::ZERO,
            alone: false,
            leaving: false,
            recognition: Recognition::new(facts.generation <= 1),
            twins: Twins::new(facts.generation <= 1),
            notices: Vec::new(),
        }
    }

    /// Returns whether all other nodes have said what they know of this node's disk.
    #[cfg(feature = "simulation")]
    pub(super) fn is_judged(&self) -> bool {
        self.knows_members && self.members.silent().next().is_none()
    }

    /// Makes the nodes of a new placement the members.
    pub fn set_members(&mut self, ids: impl IntoIterator<Item = NodeId>) {
        let others = ids.into_iter().filter(|id| *id != self.id).collect();
        self.members.set(others);
        self.knows_members = true;
        let count = self.members.len();
        let options = &self.options;
        self.times = SuspicionTimes::new(count + 1, options.down_after, options.longest_factor);
        let turn = if count == 0 {
            0
        } else {
            self.chance.random_range(0..count)
        };
        self.spreading = Spreading::new(count, turn);
        self.probes.clear();
        self.order = (0..count).collect();
        self.next = count; // shuffles before the first is talked to
    }

    /// Does what is due once per interval: judges suspects, and returns the messages to send.
    pub fn tick(&mut self, now: Duration, facts: NodeFacts) -> Vec<Action> {
        self.ticks += 1;
        if self.knows_members && self.members.len() == 0 {
            self.health.better(); // there is nobody whose answer could do that
            self.last_heard = now; // nor anybody whose silence says that this node is cut off
        }
        self.notice_sleep(now);
        self.stand_back(facts.disk == DiskState::Hung);
        self.say(facts);
        self.judge_suspects(now);
        self.notice_solitude(now);
        self.judge_itself(now);
        let mut actions = Vec::with_capacity(self.options.fanout + 1);
        self.talk(&mut actions);
        self.probe_down_member(&mut actions);
        actions
    }

    /// Checks whether this node may vouch for its disk, and whether it is the only process of its node.
    fn judge_itself(&mut self, now: Duration) {
        if !self.knows_members {
            // It can ask nobody yet. Others may hear of it already, but their silence says nothing about its disk.
            self.twins.begin(now);
            self.last_heard = now;
            return;
        }
        let have_all_answered = self.members.silent().next().is_none();
        let held = self.own.facts.epoch;
        let verdict = (self.recognition).judge(held, have_all_answered, self.alone, now);
        let is_sole = self.twins.waited(self.members.len() == 0, now);
        let verdicts = verdict.into_iter().chain(is_sole.then_some(Verdict::Sole));
        self.notices.extend(verdicts.map(Notice::Recognised));
    }

    /// Handles a message from another node. Returns the answer, and further actions.
    pub fn on_gossip(
        &mut self,
        from: NodeId,
        rumors: &[Rumor],
        now: Duration,
    ) -> (Vec<Rumor>, Vec<Action>) {
        let actions = self.hear(from, rumors, now);
        let place = self.members.place_of(from);
        let mut answer = self.message(place);
        let asks = rumors.iter().find(|rumor| rumor.node == from);
        if let (Some(place), Some(asks)) = (place, asks) {
            answer.extend(self.members.other_run(place, asks.told.run, now));
        }
        (answer, actions)
    }

    /// Handles any other sign of life of another node: a request, or an answer with its time.
    pub fn asked(&mut self, now: Duration) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.heard_somebody(now) {
            self.talk(&mut actions);
        }
        actions
    }

    /// Returns whether this node vouches for its data only as long as it hears no other node.
    pub fn vouches_alone(&self) -> bool {
        self.recognition.serves_alone()
    }

    /// Handles the answer to a message of this node.
    pub fn answered(
        &mut self,
        probe: ProbeId,
        from: NodeId,
        rumors: &[Rumor],
        now: Duration,
    ) -> Vec<Action> {
        if self.probes.answered(probe) {
            self.health.better();
        }
        let actions = self.hear(from, rumors, now);
        self.learn_of_itself(from, rumors, now);
        if self.recognition.is_asking() {
            self.judge_itself(now);
        }
        actions
    }

    /// Handles a message that was not answered in time: asks other nodes to try to reach the target.
    pub fn unanswered(&mut self, probe: ProbeId, now: Duration) -> Vec<Action> {
        let Some(target) = self.probes.target(probe) else {
            return Vec::new();
        };
        if self.members.get(target).liveness() == Liveness::Down {
            self.probes.answered(probe);
            return Vec::new();
        }
        let helpers = self.choose_helpers(target);
        if helpers.is_empty() {
            self.probes.answered(probe);
            self.without_witness(target, now);
            return Vec::new();
        }
        self.probes.ask(probe, helpers.len());
        let within = self.health.stretch(self.options.probe_timeout);
        let target = self.members.get(target).id;
        let ask = |helper: Place| Action::AskHelper {
            helper: self.members.get(helper).id,
            target,
            probe,
            within,
        };
        helpers.into_iter().map(ask).collect()
    }

    /// Handles a helper's report on whether it reached the target; `None`: the helper did not answer.
    pub fn helper_said(&mut self, probe: ProbeId, reached: Option<bool>, now: Duration) {
        if reached.is_some() {
            self.heard_somebody(now);
        }
        match self.probes.helper_said(probe, reached) {
            Some((_, Outcome::Reached)) => self.health.better(),
            Some((target, Outcome::Witnessed { silent })) => {
                self.health.worse(silent);
                self.accuse(target, now);
            }
            Some((target, Outcome::Alone)) => self.without_witness(target, now),
            None => {}
        }
    }

    /// Announces that this node stops on purpose, so that others need not detect it.
    pub fn leave(&mut self, facts: NodeFacts) -> Vec<Action> {
        self.leaving = true;
        self.own.facts = facts;
        self.own.heartbeat += 1;
        self.own.standing.liveness = Liveness::Down;
        let mut actions = Vec::new();
        self.talk(&mut actions);
        actions
    }

    /// Returns the changes since the last call, and forgets them.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    /// Returns the believed liveness of each other member, in ascending order of ids.
    pub fn beliefs(&self) -> impl Iterator<Item = (NodeId, Liveness)> + '_ {
        let alone = self.alone;
        self.members.iter().map(move |member| {
            let liveness = if alone {
                Liveness::Down
            } else {
                member.liveness()
            };
            (member.id, liveness)
        })
    }

    /// Returns whether this node hears from no other node.
    pub fn is_alone(&self) -> bool {
        self.alone
    }

    /// Returns what is believed of each other member and why, in ascending order of ids; for people.
    pub fn sightings(&self, now: Duration) -> Vec<Sighting> {
        let accusers = |accusers: Accusers| {
            let others = self.members.iter().map(|member| member.id);
            let named = others.chain([self.id]);
            let named = named.filter(|id| accusers.iter().any(|held| held == Accuser::of(*id)));
            named.collect()
        };
        let liveness = self.beliefs().map(|(_, liveness)| liveness);
        let sighting = |(member, liveness): (&Member, Liveness)| Sighting {
            node: member.id,
            liveness,
            generation: member.told.generation,
            heartbeat: member.told.heartbeat,
            facts: (member.told.heartbeat > 0).then_some(member.told.facts),
            heard_ago: member.heard.map(|heard| now.saturating_sub(heard)),
            suspect_for: member.suspect_since.map(|since| now.saturating_sub(since)),
            accusers: if member.suspect_since.is_some() {
                accusers(member.told.accusers)
            } else {
                Vec::new()
            },
        };
        self.members.iter().zip(liveness).map(sighting).collect()
    }

    /// Returns how far this node distrusts its own observations: from 0 (healthy) to 8 (it gives others nine times as
    /// long to answer).
    pub fn local_health(&self) -> u32 {
        self.health.score()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const OWN: NodeId = NodeId(Uuid::from_u128(1));
    const OTHER: NodeId = NodeId(Uuid::from_u128(2));

    /// Returns what a restarted node concludes about its disk when it gets these members after a long time without any.
    /// Others know it already, and talk to it.
    fn concludes_among(members: &[NodeId]) -> Vec<Notice> {
        let facts = NodeFacts {
            generation: 5,
            ..NodeFacts::default()
        };
        let mut gossip = Gossip::new(OWN, facts, GossipOptions::default(), 7);
        for second in 0..100 {
            let now = Duration::from_secs(second);
            gossip.asked(now);
            gossip.tick(now, facts);
        }
        assert!(gossip.take_notices().is_empty(), "it can't know yet");
        gossip.set_members(members.iter().copied());
        gossip.tick(Duration::from_secs(100), facts);
        gossip.take_notices()
    }

    #[test]
    fn a_node_whose_disk_has_hung_notices_its_return() {
        let sound = NodeFacts::default();
        let disk = DiskState::Hung;
        let mut gossip = Gossip::new(OWN, sound, GossipOptions::default(), 7);
        gossip.set_members([OWN, OTHER]);
        gossip.tick(Duration::ZERO, NodeFacts { disk, ..sound });
        assert!(!gossip.take_notices().contains(&Notice::Refuted));
        gossip.tick(Duration::from_secs(1), sound);
        assert!(gossip.take_notices().contains(&Notice::Refuted));
    }

    #[test]
    fn the_first_of_two_processes_reports_the_second_but_not_the_run_before() {
        let mut gossip = Gossip::new(OWN, NodeFacts::default(), GossipOptions::default(), 7);
        gossip.set_members([OWN, OTHER]);
        let mut other_run = Rumor::new(OWN, gossip.own);
        other_run.told.run ^= 1;
        other_run.seen = Some(crate::membership::runs::Seen {
            silent: Duration::from_secs(1),
            came_first: false,
        });
        let heard = [other_run];
        gossip.learn_of_itself(OTHER, &heard, Duration::ZERO);
        assert!(gossip.take_notices().is_empty(), "it may just have ended");
        gossip.learn_of_itself(OTHER, &heard, Duration::from_secs(9));
        assert_eq!(gossip.take_notices(), [Notice::Doubled(OTHER)]);
    }

    #[test]
    fn a_restart_count_that_was_heard_before_shows_an_older_disk() {
        let facts = NodeFacts {
            generation: 5,
            ..NodeFacts::default()
        };
        for (generation, is_older) in [(4, false), (5, true), (9, true)] {
            let mut gossip = Gossip::new(OWN, facts, GossipOptions::default(), 7);
            gossip.set_members([OWN, OTHER]);
            let mut ended = Rumor::new(OWN, gossip.own);
            (ended.told.run, ended.told.generation) = (gossip.own.run ^ 1, generation);
            let (silent, came_first) = (Duration::from_secs(1), true);
            ended.seen = Some(crate::membership::runs::Seen { silent, came_first });
            gossip.learn_of_itself(OTHER, &[ended], Duration::ZERO);
            let later = Notice::Recognised(Verdict::LaterRun);
            assert_eq!(gossip.take_notices().contains(&later), is_older);
        }
    }

    #[test]
    fn the_only_node_of_a_ring_gets_healthy_again_after_a_pause() {
        let (facts, options) = (NodeFacts::default(), GossipOptions::default());
        let interval = options.interval;
        let mut gossip = Gossip::new(OWN, facts, options, 7);
        gossip.set_members([OWN]);
        gossip.tick(Duration::ZERO, facts);
        gossip.tick(interval * 20, facts);
        assert_eq!(gossip.local_health(), 8);
        for round in 21..=28 {
            gossip.tick(interval * round, facts);
        }
        assert_eq!(gossip.local_health(), 0);
    }

    #[test]
    fn a_node_that_was_just_heard_is_down_only_by_its_own_word() {
        let third = NodeId(Uuid::from_u128(3));
        let alive = MemberState {
            generation: 1,
            run: 1,
            heartbeat: 1,
            ..MemberState::default()
        };
        let believed = |told: MemberState, after: Duration| {
            let mut gossip = Gossip::new(OWN, NodeFacts::default(), GossipOptions::default(), 7);
            gossip.set_members([OWN, OTHER, third]);
            gossip.on_gossip(OTHER, &[Rumor::new(OTHER, alive)], Duration::ZERO);
            gossip.on_gossip(third, &[Rumor::new(OTHER, told)], after);
            gossip.sightings(after)[0].liveness
        };
        let (soon, late) = (Duration::from_secs(1), GossipOptions::default().down_after);
        let mut down = alive;
        down.standing.liveness = Liveness::Down;
        assert_eq!(believed(down, soon), Liveness::Suspect, "a split heals");
        assert_eq!(believed(down, late), Liveness::Down, "it has died");
        down.heartbeat += 1;
        assert_eq!(believed(down, soon), Liveness::Down, "it stops on purpose");
    }

    #[test]
    fn the_only_node_of_a_ring_keeps_serving_when_another_joins() {
        let facts = NodeFacts {
            generation: 5,
            ..NodeFacts::default()
        };
        let mut gossip = Gossip::new(OWN, facts, GossipOptions::default(), 7);
        gossip.set_members([OWN]);
        for second in 0..20 {
            gossip.tick(Duration::from_secs(second), facts);
        }
        gossip.take_notices();
        gossip.set_members([OWN, OTHER]);
        let now = Duration::from_secs(20);
        gossip.tick(now, facts);
        gossip.on_gossip(OTHER, &[], now);
        let notices = gossip.take_notices();
        assert!(notices.is_empty(), "{notices:?}");
    }

    /// A removed node's disk may be a snapshot from the time when it was an owner: it would use its dots a second time.
    #[test]
    fn a_removed_node_vouches_for_its_disk_only_under_the_placement_of_the_others() {
        let under = |epoch| NodeFacts {
            generation: 5,
            epoch: annulus_ring::RingEpoch(epoch),
            ..NodeFacts::default()
        };
        let mut gossip = Gossip::new(OWN, under(12), GossipOptions::default(), 7);
        gossip.set_members([OWN, OTHER]);
        let mut other = Gossip::new(OTHER, under(78), GossipOptions::default(), 8);
        other.set_members([OTHER]);
        let mut verdicts = |seconds: std::ops::Range<u64>, epoch| {
            for now in seconds.map(Duration::from_secs) {
                other.tick(now, under(78));
                for action in gossip.tick(now, under(epoch)) {
                    if let Action::Tell { probe, rumors, .. } = action {
                        let (answer, _) = other.on_gossip(OWN, &rumors, now);
                        gossip.answered(probe, OTHER, &answer, now);
                    }
                }
            }
            gossip.take_notices()
        };
        let forgotten = [Verdict::Forgotten, Verdict::Sole].map(Notice::Recognised);
        assert_eq!(verdicts(0..100, 12), forgotten);
        let taken_back = [Notice::Recognised(Verdict::Unwitnessed)];
        assert_eq!(verdicts(100..102, 78), taken_back);
    }

    #[test]
    fn a_node_vouches_for_its_disk_only_once_it_knows_whom_to_ask() {
        assert!(concludes_among(&[OWN, OTHER]).is_empty(), "it asks first");
        let is_only = [Verdict::Unwitnessed, Verdict::Sole].map(Notice::Recognised);
        assert_eq!(concludes_among(&[OWN]), is_only);
    }
}

//! Detects whether this process is the only one that runs as this node, and whether its disk holds the latest data:
//! pure.
//!
//! It relies on what other nodes answer about other runs of this node ([`super::runs`]). Until enough of them have
//! answered, the node does not vouch for its data.
//!
//! If the others know no later run and nothing that this disk lacks, the node serves at once if the one that answers
//! has heard it in the last 15 s. Otherwise a whole run may have passed unheard, and it waits for more than half of the
//! others, eight at most. If they know nothing, or only what they have stored, it waits for all. If they have heard
//! nothing themselves and one holds a later placement, the node may have been removed: it serves only once it holds
//! that placement. If the answers settle nothing within 3 s, it serves under new vnode ids (V1), because a node that
//! has not answered may hold dots that this disk has forgotten.
//!
//! A restart count must never go back, or the memory of a lost run would pass for that of a later one. So a node that
//! is sure of its disk raises its count when it hears of an ended run with a higher count or a longer log, as after the
//! loss of its database. It adds 100,000, because a snapshot of that database may have had starts that nobody heard.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_ring::{NodeId, RingEpoch};

use super::rumor::MemberState;
use super::runs::{NEVER, Seen};

/// Time after the start of this run during which others may still have heard the run before it. Another run that was
/// heard later is a second process.
const LAST_BREATH: Duration = Duration::from_secs(5);

/// Silence after which another run of this node counts as over. A whole further run may have passed unheard in it.
const OVER: Duration = Duration::from_secs(15);

/// Time after which a node vouches for its data if it hears others, and none of them says anything about it.
const PATIENCE: Duration = Duration::from_secs(3);

/// Step by which a run outbids the restart count of another. The disk of that one may have had further starts that
/// nobody heard, and a snapshot of it must not pass for later than this run.
pub(super) const OUTBID_BY: u64 = 100_000;

/// Most answers that a node waits for if its only witnesses have not heard it for long.
const MOST_WITNESSES: usize = 8;

/// Time within which other nodes hear a second process that runs as this node.
const HEARD_WITHIN: Duration = Duration::from_secs(3);

/// Time within which a second process was told to stop, if any node hears both.
const TOLD_WITHIN: Duration = Duration::from_secs(10);

/// Time among other nodes after which this node's disk can no longer turn out to be an older copy, even if not all of
/// them answered.
const PROBATION: Duration = Duration::from_secs(60);

/// What follows from other nodes' knowledge about this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// This is the latest run: a node has heard the run before, and knows of nothing that this disk lacks.
    Latest,
    /// Nobody knows of a later run, but no node that answered has heard the run before. So the whole ring may have
    /// been restored from older disks.
    Unwitnessed,
    /// Other nodes were heard, but too few have answered in time, and none has lately heard the run before. This node
    /// serves, although those that are missing may know of a later run.
    Unchecked,
    /// Other nodes are heard again. They may know of a later run, so this node must ask before it answers.
    Met,
    /// Other nodes know nothing of this one, and hold a later placement. So it was probably removed, and nobody can tell
    /// whether its disk is the latest. It must not act as the owner that its own placement names.
    Forgotten,
    /// The disk is an older copy: a later run has written data that it lacks.
    OlderDisk,
    /// Another process runs as this node, and was there first.
    Twin,
    /// No other process runs as this node.
    Sole,
    /// Another run is over that could pass for a later one. This run takes the given restart count, which is higher, so
    /// that others believe it, and so that this disk is no longer compared with that run's.
    Outbids(u64),
}

/// What is known so far about other runs of this node.
#[derive(Debug, Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "they are independent findings"
)]
pub(super) struct Recognition {
    generation: u64,
    written: u64,
    /// First restart count whose log this disk continues. Data of earlier runs was in another database, or its loss is
    /// noted.
    settled: u64,
    began: Option<Duration>,
    /// When another node was heard first, or again after this node had been alone.
    met: Option<Duration>,
    answered: BTreeSet<NodeId>,
    /// Whether one of those has heard the run before, if long ago.
    has_witness: bool,
    /// Epoch of this node's placement.
    held: RingEpoch,
    /// Latest epoch among the nodes that have heard no other run of this one. It may have been removed since.
    unknown_under: RingEpoch,
    is_told_forgotten: bool,
    vouched: bool,
    judged: bool,
    /// Nodes that would have heard a second process of this node, and have not.
    hear_no_other: BTreeSet<NodeId>,
    is_sole: bool,
}

impl Recognition {
    /// Starts the check for a run with this restart count, whose disk held `written` changes when it began.
    pub(super) fn new(generation: u64, written: u64) -> Self {
        // The first run on a disk has no earlier data that could be outdated.
        let is_first = generation <= 1;
        Self {
            generation,
            written,
            vouched: is_first,
            judged: is_first,
            is_sole: is_first,
            ..Self::default()
        }
    }

    /// Sets the first restart count whose log this disk continues.
    pub(super) fn settled(&mut self, generation: u64) {
        self.settled = generation;
    }

    /// Starts the check anew: until now there was nobody to ask.
    pub(super) fn begin(&mut self, now: Duration) {
        (self.began, self.met) = (Some(now), None);
    }

    /// Sets the epoch of this node's placement.
    pub(super) fn holds(&mut self, epoch: RingEpoch) {
        self.held = epoch;
    }

    /// Notes the epoch of a node that answered, and has heard no other run of this one.
    pub(super) fn note_unknown_under(&mut self, epoch: RingEpoch) {
        self.unknown_under = self.unknown_under.max(epoch);
    }

    /// Returns whether this node may have been removed by a placement that it does not hold.
    fn may_be_forgotten(&self) -> bool {
        !self.judged && self.held < self.unknown_under
    }

    fn age(&mut self, now: Duration) -> Duration {
        now.saturating_sub(*self.began.get_or_insert(now))
    }

    /// Returns whether it is certain that the disk is no older copy.
    pub(super) fn is_judged(&self) -> bool {
        self.judged
    }

    /// Checks whether this node may vouch for its data although others have not said enough. `is_alone`: it hears none,
    /// or there are none.
    pub(super) fn tick(&mut self, is_alone: bool, now: Duration) -> Option<Verdict> {
        self.age(now);
        let among_others = self.met.map(|met| now.saturating_sub(met));
        if self.may_be_forgotten() {
            let is_due = among_others >= Some(PATIENCE) && !self.vouched;
            let is_new = is_due && !std::mem::replace(&mut self.is_told_forgotten, true);
            return is_new.then_some(Verdict::Forgotten);
        }
        self.judged |= among_others >= Some(PROBATION);
        if is_alone && self.met.is_none() {
            // It writes nothing until it has compared its clock with others, and then it asks again.
            return self.vouch(Verdict::Unwitnessed);
        }
        (is_alone || among_others >= Some(PATIENCE))
            .then(|| self.vouch(Verdict::Unchecked))
            .flatten()
    }

    /// Notes that another node was heard. If this node was alone until now, it no longer vouches for its data: the
    /// others may have removed or replaced since what an older disk still has.
    pub(super) fn met(&mut self, was_alone: bool, now: Duration) -> Option<Verdict> {
        if self.judged {
            return None;
        }
        if was_alone || self.met.is_none() {
            self.met = Some(now);
        }
        let vouched = was_alone && std::mem::take(&mut self.vouched);
        vouched.then_some(Verdict::Met)
    }

    /// Notes that a node answered and knows of no later run.
    ///
    /// A run that wrote was heard by a majority. So beside a witness, more than half of the others are enough.
    pub(super) fn answered(&mut self, from: NodeId, members: usize) -> Option<Verdict> {
        if self.judged {
            return None;
        }
        self.answered.insert(from);
        let (needed, verdict) = if self.has_witness {
            ((members / 2 + 1).min(MOST_WITNESSES), Verdict::Latest)
        } else {
            (members, Verdict::Unwitnessed)
        };
        if self.answered.len() < needed || self.may_be_forgotten() {
            return None;
        }
        self.judged = true;
        self.vouch(verdict)
    }

    /// Handles an answer that tells of another run of this node. Returns whether that run is over, and the verdict.
    pub(super) fn heard_of(
        &mut self,
        (from, members): (NodeId, usize),
        other: &MemberState,
        seen: Seen,
        now: Duration,
    ) -> (bool, Option<Verdict>) {
        let age = self.age(now);
        let spoke_since = seen.silent.saturating_add(LAST_BREATH) < age;
        if spoke_since && seen.silent < OVER {
            return (false, seen.came_first.then_some(Verdict::Twin));
        }
        if self.judged {
            return (true, None);
        }
        let is_later = other.generation >= self.generation || self.lacks_writes_of(other);
        // Hearsay may be of any age, and a run that was not sure of its disk proves nothing about it.
        let is_witness = seen.silent != NEVER && other.was_sure_of_its_disk();
        if !is_later && (!is_witness || seen.silent >= OVER) {
            self.has_witness |= is_witness;
            return (true, self.answered(from, members));
        }
        self.judged = true;
        if is_later {
            self.vouched = true;
            self.settled = self.generation; // as whoever acts on the verdict notes on the disk
            return (true, Some(Verdict::OlderDisk));
        }
        (true, self.vouch(Verdict::Latest))
    }

    /// Returns whether another run wrote more than this disk held at its start, and that loss is not noted.
    pub(super) fn lacks_writes_of(&self, other: &MemberState) -> bool {
        other.written_in() >= self.settled && other.facts.written > self.written
    }

    /// Notes for how long an answering node has not heard another process of this node (`silent`; `None`: it knows of
    /// none). This node is the only one once half of the others have heard none: together with it they are a majority.
    pub(super) fn listened(
        &mut self,
        (from, members): (NodeId, usize),
        silent: Option<Duration>,
        now: Duration,
    ) -> Option<Verdict> {
        let age = self.age(now);
        // A node that has never heard another process may have started together with this one.
        let silent = silent.filter(|silent| *silent != NEVER).unwrap_or(age);
        if silent < HEARD_WITHIN {
            self.hear_no_other.remove(&from);
            return None;
        }
        self.hear_no_other.insert(from);
        let is_enough = self.hear_no_other.len() >= members.div_ceil(2);
        is_enough.then(|| self.be_sole()).flatten()
    }

    /// Decides that this node is the only one if too few others answered for long enough, or if there are none
    /// (`is_only`).
    pub(super) fn waited(&mut self, is_only: bool, now: Duration) -> Option<Verdict> {
        let is_over = is_only || self.age(now) >= TOLD_WITHIN;
        is_over.then(|| self.be_sole()).flatten()
    }

    /// Returns `Verdict::Sole` on the first call only.
    fn be_sole(&mut self) -> Option<Verdict> {
        let is_new = !std::mem::replace(&mut self.is_sole, true);
        is_new.then_some(Verdict::Sole)
    }

    /// Returns the verdict, unless this node vouches for its disk already.
    fn vouch(&mut self, verdict: Verdict) -> Option<Verdict> {
        let is_new = !std::mem::replace(&mut self.vouched, true);
        is_new.then_some(verdict)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn other(generation: u64, written: u64) -> MemberState {
        let mut told = MemberState {
            generation,
            run: 7,
            ..MemberState::default()
        };
        told.facts.written = written;
        told
    }

    /// The node that answers, and the number of other nodes.
    const FROM: (NodeId, usize) = (NodeId(Uuid::from_u128(1)), 2);

    fn seen(silent: u64, came_first: bool) -> Seen {
        Seen {
            silent: Duration::from_secs(silent),
            came_first,
        }
    }

    fn began(generation: u64, written: u64) -> Recognition {
        let mut recognition = Recognition::new(generation, written);
        assert_eq!(recognition.tick(false, Duration::ZERO), None);
        recognition
    }

    #[test]
    fn a_restart_is_recognised_by_the_first_that_knows_the_run_before() {
        let now = Duration::from_millis(200);
        let said = began(5, 100).heard_of(FROM, &other(4, 100), seen(3, true), now);
        assert_eq!(said, (true, Some(Verdict::Latest)));
    }

    #[test]
    fn an_older_disk_is_told_by_a_later_run_and_by_what_the_same_run_had_written() {
        let now = Duration::from_millis(200);
        for (generation, written) in [(5, 100), (9, 100), (4, 101)] {
            let mut recognition = began(5, 100);
            let said = recognition.heard_of(FROM, &other(generation, written), seen(3, true), now);
            assert_eq!(said, (true, Some(Verdict::OlderDisk)));
            let again = recognition.heard_of(FROM, &other(generation, written), seen(3, true), now);
            assert_eq!(again, (true, None), "said once");
        }
    }

    #[test]
    fn what_a_lost_disk_had_written_does_not_make_its_successor_old() {
        let now = Duration::from_millis(200);
        for (generation, verdict) in [(7, Verdict::Latest), (8, Verdict::OlderDisk)] {
            let mut recognition = began(11, 1000);
            recognition.settled(8);
            let said = recognition.heard_of(FROM, &other(generation, 1300), seen(3, true), now);
            assert_eq!(said, (true, Some(verdict)));
        }
    }

    #[test]
    fn who_knows_only_by_hearsay_can_tell_that_a_disk_is_old_and_not_that_it_is_the_latest() {
        let (now, never) = (
            Duration::from_millis(200),
            Seen {
                silent: NEVER,
                came_first: true,
            },
        );
        let mut recognition = began(5, 100);
        let said = recognition.heard_of(FROM, &other(4, 100), never, now);
        assert_eq!(said, (true, None));
        let said = recognition.heard_of(FROM, &other(7, 100), never, now);
        assert_eq!(said, (true, Some(Verdict::OlderDisk)));
    }

    #[test]
    fn a_run_that_was_not_sure_of_its_disk_proves_nothing_for_the_next() {
        let mut aborted = other(4, 100);
        aborted.facts.written_in = 3;
        for told in [aborted, other(4, 0)] {
            let said = began(5, 100).heard_of(FROM, &told, seen(3, true), Duration::ZERO);
            assert_eq!(said, (true, None));
        }
    }

    #[test]
    fn a_witness_of_long_ago_needs_most_other_nodes_beside_it() {
        let (from, now) = (
            |number| (NodeId(Uuid::from_u128(number)), 4),
            Duration::ZERO,
        );
        let mut recognition = began(5, 100);
        let mut ask =
            |number| recognition.heard_of(from(number), &other(4, 100), seen(90, true), now);
        let verdicts = [1, 2, 3].map(|number| ask(number).1);
        assert_eq!(verdicts, [None, None, Some(Verdict::Latest)]);
    }

    #[test]
    fn who_has_heard_another_and_is_then_alone_goes_on_unchecked() {
        let mut recognition = began(4, 0);
        assert_eq!(recognition.met(false, Duration::ZERO), None);
        assert_eq!(recognition.tick(true, PATIENCE), Some(Verdict::Unchecked));
    }

    #[test]
    fn of_two_that_live_the_second_is_told_to_go() {
        let now = Duration::from_secs(9);
        let (mut first, mut second) = (began(4, 0), began(5, 0));
        assert_eq!(
            first.heard_of(FROM, &other(5, 0), seen(1, false), now),
            (false, None)
        );
        let said = second.heard_of(FROM, &other(4, 0), seen(1, true), now);
        assert_eq!(said, (false, Some(Verdict::Twin)));
    }

    #[test]
    fn a_node_is_the_only_one_once_half_of_the_others_would_have_heard_another() {
        let (at, sole) = (Duration::from_secs, Some(Verdict::Sole));
        let from = |number| (NodeId(Uuid::from_u128(number)), 4);
        let mut again = began(5, 0);
        assert_eq!(again.listened(from(1), Some(at(2)), at(1)), None);
        assert_eq!(again.listened(from(1), Some(at(3)), at(2)), None, "one");
        assert_eq!(again.listened(from(2), Some(at(4)), at(2)), sole);
        assert_eq!(again.listened(from(3), Some(at(4)), at(2)), None, "once");
        for silent in [None, Some(NEVER)] {
            let mut together = began(5, 0);
            let mut asks = |number, now| together.listened(from(number), silent, now);
            assert_eq!((asks(1, at(2)), asks(2, at(2))), (None, None), "too soon");
            assert_eq!((asks(1, at(3)), asks(2, at(3))), (None, sole));
        }
    }

    #[test]
    fn a_second_process_is_told_to_go_before_it_counts_as_the_only_one() {
        let (mut second, first) = (began(5, 0), seen(1, true));
        let told = (0..10).find(|second_of_life| {
            let now = Duration::from_secs(*second_of_life);
            assert_eq!(second.listened(FROM, Some(first.silent), now), None);
            assert_eq!(second.waited(false, now), None);
            let (_, verdict) = second.heard_of(FROM, &other(4, 0), first, now);
            verdict == Some(Verdict::Twin)
        });
        assert_eq!(told, Some(7));
        assert_eq!(second.waited(false, TOLD_WITHIN), Some(Verdict::Sole));
        assert_eq!(
            began(1, 0).waited(false, TOLD_WITHIN),
            None,
            "it always was"
        );
    }

    #[test]
    fn a_node_that_has_run_for_long_does_not_take_its_disk_for_old() {
        let mut recognition = began(4, 0);
        assert_eq!(recognition.met(false, Duration::ZERO), None);
        let hour = Duration::from_secs(3600);
        assert_eq!(recognition.tick(false, hour), Some(Verdict::Unchecked));
        let said = recognition.heard_of(FROM, &other(9, 0), seen(20, false), hour);
        assert_eq!(said, (true, None), "a copy of it has come and gone");
    }

    #[test]
    fn who_is_unknown_to_all_or_hears_nobody_goes_on() {
        let id = |number| NodeId(Uuid::from_u128(number));
        let mut recognition = began(4, 0);
        assert_eq!(recognition.answered(id(1), 2), None);
        assert_eq!(recognition.answered(id(2), 2), Some(Verdict::Unwitnessed));
        let mut heard = began(4, 0);
        assert_eq!(heard.met(false, Duration::ZERO), None);
        assert_eq!(heard.tick(false, PATIENCE), Some(Verdict::Unchecked));
        let mut alone = began(4, 0);
        assert_eq!(alone.tick(false, PATIENCE), None, "others may be heard yet");
        assert_eq!(alone.tick(true, PATIENCE), Some(Verdict::Unwitnessed));
    }

    #[test]
    fn who_was_alone_asks_again_before_it_answers_others() {
        let at = Duration::from_secs;
        let mut recognition = began(4, 0);
        assert_eq!(recognition.tick(true, at(100)), Some(Verdict::Unwitnessed));
        assert_eq!(recognition.met(true, at(101)), Some(Verdict::Met));
        assert_eq!(recognition.met(false, at(102)), None, "said once");
        assert_eq!(recognition.tick(false, at(102)), None);
        let said = recognition.heard_of(FROM, &other(7, 0), seen(101, true), at(103));
        assert_eq!(said, (true, Some(Verdict::OlderDisk)));
        assert_eq!(recognition.met(true, at(200)), None, "it is judged");
    }
}

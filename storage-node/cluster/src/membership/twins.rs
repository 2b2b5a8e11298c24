//! Detects whether this process is the only one that runs as this node: pure.
//!
//! The check uses what other nodes say about other runs of this node ([`super::runs`]). Of two processes, the one that
//! came later ends.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_ring::NodeId;

use super::runs::{NEVER, Seen};

/// Time after the start of this run during which others may still have heard the run before it. Another run that was
/// heard later is a second process.
const LAST_BREATH: Duration = Duration::from_secs(5);

/// Silence after which another run of this node counts as over.
const OVER: Duration = Duration::from_secs(15);

/// Time within which other nodes hear a second process that runs as this node.
const HEARD_WITHIN: Duration = Duration::from_secs(3);

/// Time within which a second process was told to stop, if any node hears both.
const TOLD_WITHIN: Duration = Duration::from_secs(10);

/// Tracks the evidence of other processes that run as this node.
#[derive(Debug, Default)]
pub(super) struct Twins {
    began: Option<Duration>,
    /// Nodes that would have heard a second process of this node, and have not.
    hear_no_other: BTreeSet<NodeId>,
    is_sole: bool,
}

impl Twins {
    /// Starts the check. The first run on a disk is no copy of another one.
    pub(super) fn new(is_first: bool) -> Self {
        Self {
            is_sole: is_first,
            ..Self::default()
        }
    }

    /// Starts the check anew: until now there was nobody to ask.
    pub(super) fn begin(&mut self, now: Duration) {
        self.began = Some(now);
    }

    fn age(&mut self, now: Duration) -> Duration {
        now.saturating_sub(*self.began.get_or_insert(now))
    }

    /// Whether another run, of which an answer tells, is still going on.
    pub(super) fn is_alive(&mut self, other: Seen, now: Duration) -> bool {
        other.silent.saturating_add(LAST_BREATH) < self.age(now) && other.silent < OVER
    }

    /// Notes for how long an answering node has not heard another process of this node (`silent`; `None`: it knows of
    /// none). Returns `true` once half of the others have heard none: together with this node they are a majority.
    pub(super) fn listened(
        &mut self,
        (from, members): (NodeId, usize),
        silent: Option<Duration>,
        now: Duration,
    ) -> bool {
        let age = self.age(now);
        // A node that has never heard another process may have started together with this one.
        let silent = silent.filter(|silent| *silent != NEVER).unwrap_or(age);
        if silent < HEARD_WITHIN {
            self.hear_no_other.remove(&from);
            return false;
        }
        self.hear_no_other.insert(from);
        self.hear_no_other.len() >= members.div_ceil(2) && self.becomes_sole()
    }

    /// Returns `true` once too few others have answered for long enough, or if there are none (`is_only`).
    pub(super) fn waited(&mut self, is_only: bool, now: Duration) -> bool {
        (self.age(now) >= TOLD_WITHIN || is_only) && self.becomes_sole()
    }

    fn becomes_sole(&mut self) -> bool {
        !std::mem::replace(&mut self.is_sole, true)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn began() -> Twins {
        let mut twins = Twins::new(false);
        twins.begin(Duration::ZERO);
        twins
    }

    fn from(number: u128) -> (NodeId, usize) {
        (NodeId(Uuid::from_u128(number)), 4)
    }

    #[test]
    fn a_node_is_the_only_one_once_half_of_the_others_would_have_heard_another() {
        let (mut again, at) = (began(), Duration::from_secs);
        assert!(!again.listened(from(1), Some(at(2)), at(1)));
        assert!(!again.listened(from(1), Some(at(3)), at(2)), "one");
        assert!(again.listened(from(2), Some(at(4)), at(2)));
        assert!(!again.listened(from(3), Some(at(4)), at(2)), "once");
        for silent in [None, Some(NEVER)] {
            let mut together = began();
            let mut asks = |number, now| together.listened(from(number), silent, now);
            assert_eq!((asks(1, at(2)), asks(2, at(2))), (false, false), "too soon");
            assert_eq!((asks(1, at(3)), asks(2, at(3))), (false, true));
        }
    }

    #[test]
    fn a_second_process_is_told_to_go_before_it_counts_as_the_only_one() {
        let (mut second, silent, came_first) = (began(), Duration::from_secs(1), true);
        let told = (0..10).find(|second_of_life| {
            let now = Duration::from_secs(*second_of_life);
            assert!(!second.listened(from(1), Some(silent), now));
            assert!(!second.waited(false, now));
            second.is_alive(Seen { silent, came_first }, now)
        });
        assert_eq!(told, Some(7));
        assert!(second.waited(false, TOLD_WITHIN));
        assert!(!Twins::new(true).waited(true, TOLD_WITHIN), "it always was");
    }
}

//! Decides whether this node may still lack the writes that it missed while it was away: pure.
//!
//! No node tells another one that it has delivered all its hints. So a node counts as behind from its return until no
//! hints have been offered for a while.

use std::time::Duration;

use tokio::time::Instant;

/// Time without hints after which a node has caught up. By default, senders pause for a minute at most.
const QUIET: Duration = Duration::from_secs(75);

/// Time within which a node that is reached again offers its first hints, by default.
const FIRST_HINTS: Duration = Duration::from_secs(10);

/// Longest time for which a node is behind. An overloaded node gets hints all the time, and must not have more work for
/// that.
const LONGEST: Duration = Duration::from_mins(15);

/// What is left of this node's last absence.
#[derive(Debug, Default)]
pub(crate) struct Absence {
    ended_at: Option<Instant>,
    behind_until: Option<Instant>,
}

impl Absence {
    /// Notes that this node is back: it was restarted, or other nodes had not reached it.
    pub(crate) fn ended(&mut self, now: Instant) {
        self.ended_at = Some(now);
        self.behind_until = Some(now + QUIET);
    }

    /// Notes that this node may be missing the writes of another one. Mostly that one has just died, and no hints follow.
    pub(crate) fn may_miss(&mut self, now: Instant) {
        self.ended_at = Some(now);
        self.behind_until = self.behind_until.max(Some(now + FIRST_HINTS));
    }

    /// Notes that another node has hints for this one. That alone shows no absence.
    pub(crate) fn hints_offered(&mut self, now: Instant) {
        if self.is_behind(now) {
            self.behind_until = self.ended_at.map(|at| (now + QUIET).min(at + LONGEST));
        }
    }

    /// Returns whether hints from the last absence may still arrive.
    pub(crate) fn is_behind(&self, now: Instant) -> bool {
        self.behind_until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_behind_from_its_return_until_hints_cease() {
        let (mut absence, now) = (Absence::default(), Instant::now());
        absence.hints_offered(now);
        assert!(!absence.is_behind(now));
        absence.ended(now);
        assert!(absence.is_behind(now) && !absence.is_behind(now + QUIET));
        absence.hints_offered(now + QUIET / 2);
        assert!(absence.is_behind(now + QUIET));
        absence.hints_offered(now + 2 * QUIET);
        assert!(!absence.is_behind(now + 2 * QUIET));
    }

    #[test]
    fn endless_hints_do_not_keep_a_node_behind() {
        let (mut absence, now) = (Absence::default(), Instant::now());
        absence.ended(now);
        for second in 0..LONGEST.as_secs() {
            absence.hints_offered(now + Duration::from_secs(second));
        }
        assert!(!absence.is_behind(now + LONGEST));
    }
}

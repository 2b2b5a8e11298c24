//! Deadlines that hold between sites, however long a message is on its way and whatever the wall clocks show: pure.
//!
//! A node tells its monotonic time in its answers. The caller converts its own deadline to that time.
//!
//! Invariant: a converted deadline is never later than the original, because the time was told before it was heard.

use std::time::Duration;

use annulus_proto::site::v1::NodeTime;
use annulus_replica::clock::milliseconds;
use tokio::time::Instant;

/// The time that this node tells other sites: milliseconds since it started.
#[derive(Debug, Clone, Copy)]
pub struct OwnTime {
    run: u64,
    began: Instant,
}

impl OwnTime {
    /// Begins to count. `lot` is a random number, which tells this process from all others.
    pub fn new(lot: u64, began: Instant) -> Self {
        let run = lot | 1; // 0 stands for a node whose time is not known
        Self { run, began }
    }

    /// Returns the time for an answer.
    pub fn tell(&self, now: Instant) -> NodeTime {
        let ms = milliseconds(now.saturating_duration_since(self.began));
        NodeTime { run: self.run, ms }
    }

    /// Returns the time that is left until a deadline; `None`: it has passed, or is in another process's time.
    pub fn left(&self, deadline: NodeTime, now: Instant) -> Option<Duration> {
        let passed = now.saturating_duration_since(self.began);
        let left = Duration::from_millis(deadline.ms).checked_sub(passed);
        left.filter(|_| deadline.run == self.run)
    }
}

/// The time that a node of another site has told, and when this node heard it.
#[derive(Debug, Clone, Copy)]
pub(super) struct HeardTime {
    pub(super) told: NodeTime,
    pub(super) at: Instant,
}

impl HeardTime {
    /// Converts a deadline to the other node's time.
    pub(super) fn convert(&self, deadline: Instant) -> NodeTime {
        let left = deadline.checked_duration_since(self.at);
        let ms = left.map_or(0, |left| self.told.ms.saturating_add(milliseconds(left)));
        NodeTime { ms, ..self.told }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_deadline_ends_no_later_at_the_other_site() {
        let began = Instant::now();
        let there = OwnTime::new(7, began);
        let heard = HeardTime {
            told: there.tell(began + 10 * SECOND),
            at: began + 11 * SECOND,
        };
        let deadline = heard.convert(began + 20 * SECOND);
        assert_eq!(there.left(deadline, began + 15 * SECOND), Some(4 * SECOND));
        assert_eq!(there.left(deadline, began + 20 * SECOND), None);
        let passed = heard.convert(began + 5 * SECOND);
        assert_eq!(there.left(passed, began + 11 * SECOND), None);
    }

    #[test]
    fn a_deadline_in_the_time_of_another_process_has_passed() {
        let began = Instant::now();
        let deadline = OwnTime::new(7, began).tell(began + 20 * SECOND);
        assert_eq!(OwnTime::new(9, began).left(deadline, began), None);
        assert_eq!(
            OwnTime::new(0, began).left(NodeTime::default(), began),
            None
        );
    }
}

//! Keeps the scans of partitions that were left before their end, so that the other partitions need not wait: pure.
//!
//! A pass stays at each partition only for a slice of time. What a partition still has to do is continued from where it
//! was, in the next pass and in the pause before it. In the pause, the partition that was left first comes first.

use std::collections::VecDeque;

use annulus_ring::PartitionId;
use bytes::Bytes;

use super::tally::PartitionTally;

/// How far the scan of a partition has come.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// The last key that was looked at; `None`: the scan has not begun.
    pub(super) cursor: Option<Bytes>,
    /// What was found up to there.
    pub(super) tally: PartitionTally,
}

/// The scans to continue: at most one for each partition.
#[derive(Debug, Default)]
pub(super) struct Unfinished(VecDeque<(PartitionId, Progress)>);

impl Unfinished {
    /// Keeps the progress of a partition that is left now.
    pub(super) fn leave(&mut self, partition: PartitionId, progress: Progress) {
        self.0.push_back((partition, progress));
    }

    /// Returns the partition that was left first; `None`: there is nothing to continue.
    pub(super) fn first(&self) -> Option<PartitionId> {
        self.0.front().map(|(partition, _)| *partition)
    }

    /// Takes out the progress of a partition whose turn it is. If it was not left, its scan begins.
    pub(super) fn take(&mut self, partition: PartitionId) -> Progress {
        let at = self.0.iter().position(|(left, _)| *left == partition);
        let left = at.and_then(|at| self.0.remove(at));
        left.map_or_default(|(_, progress)| progress)
    }
}

#[cfg(test)]
mod tests {
    use annulus_replica::replica::Amount;

    use super::*;

    const BUSY: PartitionId = PartitionId(1);
    const OTHER: PartitionId = PartitionId(2);

    fn up_to(key: &'static str, keys: u64) -> Progress {
        Progress {
            cursor: Some(Bytes::from_static(key.as_bytes())),
            tally: PartitionTally {
                tombstones: Amount { keys, bytes: 0 },
                ..PartitionTally::default()
            },
        }
    }

    #[test]
    fn a_partition_that_was_left_goes_on_from_there_and_then_begins_again() {
        let mut unfinished = Unfinished::default();
        assert_eq!(unfinished.take(BUSY), Progress::default());
        unfinished.leave(OTHER, up_to("c", 3));
        unfinished.leave(BUSY, up_to("k", 512));
        assert_eq!(unfinished.take(BUSY), up_to("k", 512));
        assert_eq!(unfinished.take(BUSY), Progress::default());
        assert_eq!(unfinished.take(OTHER), up_to("c", 3));
        assert_eq!(unfinished.first(), None);
    }

    #[test]
    fn partitions_with_much_to_do_take_turns() {
        let mut unfinished = Unfinished::default();
        unfinished.leave(BUSY, up_to("a", 1));
        unfinished.leave(OTHER, up_to("a", 1));
        for expected in [BUSY, OTHER, BUSY, OTHER] {
            assert_eq!(unfinished.first(), Some(expected));
            let progress = unfinished.take(expected);
            unfinished.leave(expected, progress);
        }
    }
}

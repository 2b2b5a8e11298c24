//! Partitions with writes that one site lacks and that are not noted: pure.
//!
//! Invariant: a mark is removed only by a comparison that began after the last write that was not noted.

use std::collections::BTreeMap;

use annulus_replica::mistake::{self, Mistake};
use annulus_ring::PartitionId;
use tokio::time::Instant;

/// Identifies a state of a mark. It changes with each further write that could not be noted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarkId(u64);

#[derive(Debug, Clone, Copy)]
struct Mark {
    id: MarkId,
    since: Instant,
}

/// The marked partitions for one site.
#[derive(Debug, Default)]
pub(super) struct Marks {
    marks: BTreeMap<PartitionId, Mark>,
    next: u64,
}

impl Marks {
    /// Marks a partition because of a write that could not be noted.
    pub(super) fn mark(&mut self, partition: PartitionId, now: Instant) {
        let id = MarkId(self.next);
        self.next += 1;
        let mark = self.marks.entry(partition);
        mark.and_modify(|mark| mark.id = id)
            .or_insert(Mark { id, since: now });
    }

    /// Returns the present id of the partition's mark; `None`: it has none.
    pub(super) fn get(&self, partition: PartitionId) -> Option<MarkId> {
        self.marks.get(&partition).map(|mark| mark.id)
    }

    /// Removes a mark, unless it has changed since it was read.
    pub(super) fn clear(&mut self, partition: PartitionId, seen: Option<MarkId>) {
        if self.get(partition) == seen || mistake::is_made(Mistake::NewerMarkGoes) {
            self.marks.remove(&partition);
        }
    }

    /// Keeps only the marks of partitions that this node holds.
    pub(super) fn retain(&mut self, is_held: impl Fn(PartitionId) -> bool) {
        self.marks.retain(|partition, _| is_held(*partition));
    }

    pub(super) fn oldest(&self) -> Option<Instant> {
        self.marks.values().map(|mark| mark.since).min()
    }

    pub(super) fn count(&self) -> usize {
        self.marks.len()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_comparison_that_began_before_a_loss_takes_no_mark_away() {
        let (mut marks, now) = (Marks::default(), Instant::now());
        let partition = PartitionId(3);
        marks.mark(partition, now);
        let seen = marks.get(partition);
        marks.mark(partition, now + Duration::from_secs(1));
        marks.clear(partition, seen);
        assert_eq!((marks.count(), marks.oldest()), (1, Some(now)));
        marks.clear(partition, marks.get(partition));
        assert_eq!((marks.count(), marks.oldest()), (0, None));
    }
}

//! Decides when the hints for a target that is away are read, and which of them: pure.
//!
//! A target may be owed gigabytes, and its replacement takes hundreds of epochs. So a new epoch causes only the
//! partitions to be read that the target no longer owns.

use std::ops::RangeInclusive;
use std::time::Duration;

use annulus_replica::storage::KeyRange;
use annulus_ring::{NodeId, PartitionId, Placement, RingEpoch};
use tokio::time::Instant;

use super::record;
use crate::placement::takes_writes;

/// Pause before a sweep that could not handle everything is repeated.
const SWEEP_AGAIN: Duration = Duration::from_secs(30);

/// The facts whose change can make hints removable without their target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RingState {
    pub(super) epoch: RingEpoch,
    /// Counter of deleted keyspaces.
    pub(super) deletions: u64,
    /// Whether this node is in the ring. If not, its hints end sooner, in all partitions.
    pub(super) is_member: bool,
}

/// Which of a target's hints a sweep reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    All,
    /// The hints of the partitions whose writes the target no longer takes.
    GivenAway,
}

/// The result of a sweep, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Swept {
    Fully,
    /// Some new owners have not accepted their hints.
    SomeLeft,
    /// This node could not read or remove its hints.
    BrokeOff,
}

/// The sweeps of one target's hints.
#[derive(Debug)]
pub(super) struct Sweeps {
    /// Time between two searches for expired hints.
    all_every: Duration,
    /// State of the ring at the last sweep.
    last: Option<RingState>,
    next_of_all: Instant,
    next_retry: Option<Instant>,
}

impl Sweeps {
    /// Starts with a sweep of all hints being due. `ttl` is the age at which hints expire.
    pub(super) fn new(ttl: Duration, now: Instant) -> Self {
        Self {
            all_every: ttl / 4,
            last: None,
            next_of_all: now,
            next_retry: None,
        }
    }

    /// Returns the sweep that is due, if any.
    pub(super) fn due(&self, ring: RingState, now: Instant) -> Option<Extent> {
        let has_deletions = self.last.is_none_or(|it| it.deletions != ring.deletions);
        if has_deletions || now >= self.next_of_all {
            return Some(Extent::All);
        }
        let is_due = self.last != Some(ring) || self.next_retry.is_some_and(|at| now >= at);
        is_due.then_some(if ring.is_member {
            Extent::GivenAway
        } else {
            Extent::All
        })
    }

    /// Notes the end of a sweep that began in this state of the ring.
    pub(super) fn ended(&mut self, ring: RingState, extent: Extent, swept: Swept, now: Instant) {
        self.last = Some(ring);
        self.next_retry = (swept != Swept::Fully).then(|| now + SWEEP_AGAIN);
        match (extent, swept) {
            (Extent::All, Swept::BrokeOff) => self.next_of_all = now + SWEEP_AGAIN,
            (Extent::All, _) => self.next_of_all = now + self.all_every,
            (Extent::GivenAway, _) => {}
        }
    }
}

impl Extent {
    /// Returns the ranges of stored hints to read, ascending. Neighbouring partitions share one.
    pub(super) fn ranges(self, placement: &Placement, target: NodeId) -> Vec<KeyRange> {
        let (Self::GivenAway, Some(index)) = (self, placement.index_of(target)) else {
            return vec![record::range_of(target)];
        };
        let mut runs: Vec<RangeInclusive<PartitionId>> = Vec::new();
        let all = placement.partitions().ids();
        for partition in all.filter(|it| !takes_writes(placement, *it, index)) {
            match runs.last_mut() {
                Some(run) if run.end().0 + 1 == partition.0 => *run = *run.start()..=partition,
                _ => runs.push(partition..=partition),
            }
        }
        let range = |run| record::range_in(target, run);
        runs.iter().map(range).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::examples::placement_of;

    const TTL: Duration = Duration::from_hours(4);

    fn ring(epoch: u64) -> RingState {
        RingState {
            epoch: RingEpoch(epoch),
            deletions: 0,
            is_member: true,
        }
    }

    /// Returns the sweeps after a first one with this result, and the time of its end.
    fn after_first(swept: Swept) -> (Sweeps, Instant) {
        let now = Instant::now();
        let mut sweeps = Sweeps::new(TTL, now);
        assert_eq!(sweeps.due(ring(1), now), Some(Extent::All));
        sweeps.ended(ring(1), Extent::All, swept, now);
        assert_eq!(sweeps.due(ring(1), now), None);
        (sweeps, now)
    }

    #[test]
    fn epochs_do_not_put_off_the_search_for_expired_hints() {
        let (mut sweeps, now) = after_first(Swept::Fully);
        assert_eq!(sweeps.due(ring(2), now), Some(Extent::GivenAway));
        sweeps.ended(ring(2), Extent::GivenAway, Swept::Fully, now + TTL / 8);
        assert_eq!(sweeps.due(ring(2), now + TTL / 5), None);
        assert_eq!(sweeps.due(ring(2), now + TTL / 4), Some(Extent::All));
    }

    #[test]
    fn all_hints_are_read_after_a_deletion_and_outside_of_the_ring() {
        let (sweeps, now) = after_first(Swept::Fully);
        let (mut deleted, mut left) = (ring(1), ring(2));
        (deleted.deletions, left.is_member) = (1, false);
        assert_eq!(sweeps.due(deleted, now), Some(Extent::All));
        assert_eq!(sweeps.due(left, now), Some(Extent::All));
    }

    #[test]
    fn a_retry_reads_only_what_may_be_left() {
        for (swept, again) in [
            (Swept::Fully, None),
            (Swept::SomeLeft, Some(Extent::GivenAway)),
            (Swept::BrokeOff, Some(Extent::All)),
        ] {
            let (sweeps, now) = after_first(swept);
            assert_eq!(sweeps.due(ring(1), now + SWEEP_AGAIN), again, "{swept:?}");
        }
    }

    #[test]
    fn the_ranges_cover_exactly_the_partitions_of_others() {
        let placement = placement_of(5, 1);
        for index in placement.node_indexes() {
            let target = placement.node(index).id;
            let ranges = Extent::GivenAway.ranges(&placement, target);
            assert!(ranges.len() <= 3, "{ranges:?}");
            for partition in placement.partitions().ids() {
                let key = record::key(target, &[&partition.0.to_be_bytes()[..], &[255]].concat());
                let covers = |range: &KeyRange| {
                    range.start[..] <= key[..] && key[..] < range.end.as_ref().unwrap()[..]
                };
                let is_owned = placement.owners(partition).contains(&index);
                assert_eq!(ranges.iter().any(covers), !is_owned, "{partition}");
            }
        }
    }
}

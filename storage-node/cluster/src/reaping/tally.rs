//! Counts what could be removed, and what prevents it, partition by partition as the scan finds it.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_replica::replica::Amount;
use annulus_ring::{NodeId, PartitionId};
use parking_lot::Mutex;

use crate::site_notes::Obstacle;

/// Why a tombstone that is old enough can't be removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Reason {
    /// An owner can't be reached.
    OwnerDown,
    /// A node that may keep hints for an owner can't be reached.
    MemberDown,
    /// An owner refused or failed.
    OwnerFailed,
    /// The owners hold different placements.
    PlacementChanging,
    /// The partition is being moved.
    Moving,
    /// A node keeps hints for an owner that are not delivered yet.
    HintsUndelivered,
    /// The owners' replicas differ, and are being made equal.
    CopiesDiffer,
    /// An owner's record is damaged and can't be read.
    Damaged,
    /// Other sites share the keyspace, and may still have the deleted value.
    #[strum(transparent)]
    Site(Obstacle),
}

impl Reason {
    /// All reasons.
    pub const ALL: [Self; 15] = [
        Self::OwnerDown,
        Self::MemberDown,
        Self::OwnerFailed,
        Self::PlacementChanging,
        Self::Moving,
        Self::HintsUndelivered,
        Self::CopiesDiffer,
        Self::Damaged,
        Self::Site(Obstacle::Away),
        Self::Site(Obstacle::Differs),
        Self::Site(Obstacle::NotReady),
        Self::Site(Obstacle::RefusesKeyspace),
        Self::Site(Obstacle::TooOld),
        Self::Site(Obstacle::ListsDiffer),
        Self::Site(Obstacle::Replaced),
    ];

    /// Returns its name in metrics and the admin API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Names the node that causes it.
    pub(super) fn at(self, node: NodeId) -> Blocked {
        let (reason, node) = (self, Some(node));
        Blocked { reason, node }
    }
}

/// The reason why tombstones can't be removed, with the node that causes it if there is one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Blocked {
    pub reason: Reason,
    pub node: Option<NodeId>,
}

impl From<Reason> for Blocked {
    fn from(reason: Reason) -> Self {
        Self { reason, node: None }
    }
}

/// Counts for one partition of which this node is the first live owner.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct PartitionTally {
    /// Keys without values, however old.
    pub(super) tombstones: Amount,
    pub(super) blocked: BTreeMap<Blocked, Amount>,
}

impl PartitionTally {
    pub(super) fn block(&mut self, blocked: Blocked, amount: Amount) {
        if amount.keys > 0 {
            self.blocked.entry(blocked).or_default().add(amount);
        }
    }
}

/// How much one obstacle prevents from being removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockedAmount {
    pub blocked: Blocked,
    pub partitions: u32,
    pub amount: Amount,
}

/// This node's report on reaping.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReapingReport {
    /// Keys without values, according to the last scan, in the partitions of which this node is the first live owner.
    pub tombstones: Amount,
    /// Tombstones that are old enough to be removed but can't be, by obstacle.
    pub blocked: Vec<BlockedAmount>,
    /// Number of keys that this node has had removed from all owners since it started.
    pub reaped: u64,
    /// Number of expired values that it has dropped from its own replicas since it started.
    pub values_dropped: u64,
    /// Number of passes over all partitions since it started. One with much to do may take several.
    pub passes: u64,
}

/// State that the reaper shares with those who report it. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct ReapingStatus(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    partitions: BTreeMap<PartitionId, PartitionTally>,
    /// The report without what the partitions add to it.
    counts: ReapingReport,
}

impl ReapingStatus {
    /// Returns the present report.
    pub fn report(&self) -> ReapingReport {
        let inner = self.0.lock();
        let mut report = inner.counts.clone();
        let mut sums = BTreeMap::new();
        for tally in inner.partitions.values() {
            report.tombstones.add(tally.tombstones);
            for (&blocked, amount) in &tally.blocked {
                let sum = sums.entry(blocked).or_insert(BlockedAmount {
                    blocked,
                    partitions: 0,
                    amount: Amount::default(),
                });
                sum.partitions += 1;
                sum.amount.add(*amount);
            }
        }
        report.blocked = sums.into_values().collect();
        report
    }

    /// Notes the result of scanning a partition; `None`: another node reports on it.
    pub(super) fn looked_at(&self, partition: PartitionId, tally: Option<PartitionTally>) {
        let partitions = &mut self.0.lock().partitions;
        match tally {
            Some(tally) => partitions.insert(partition, tally),
            None => partitions.remove(&partition),
        };
    }

    /// Notes the end of a pass, and forgets partitions that this node no longer holds.
    pub(super) fn passed(&self, partitions: &[PartitionId]) {
        let mut inner = self.0.lock();
        inner
            .partitions
            .retain(|known, _| partitions.contains(known));
        inner.counts.passes += 1;
    }

    pub(super) fn reaped(&self, keys: u64) {
        self.0.lock().counts.reaped += keys;
    }

    pub(super) fn dropped(&self, values: u64) {
        self.0.lock().counts.values_dropped += values;
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn amount(keys: u64) -> Amount {
        Amount {
            keys,
            bytes: 10 * keys,
        }
    }

    #[test]
    fn reasons_keep_their_names_in_metrics() {
        let names = "owner_down member_down owner_failed placement_changing moving hints_undelivered copies_differ damaged \
                     site_away site_differs site_not_ready site_refuses_keyspace site_too_old site_lists_differ site_replaced";
        assert_eq!(Reason::ALL.map(Reason::as_str).join(" "), names);
    }

    #[test]
    fn a_report_adds_up_partitions_by_what_holds_them_up() {
        let status = ReapingStatus::default();
        let down = Blocked {
            reason: Reason::OwnerDown,
            node: Some(NodeId(Uuid::from_u128(2))),
        };
        let differ = Blocked {
            reason: Reason::CopiesDiffer,
            node: None,
        };
        for (partition, blocked) in [(1, down), (2, down), (3, differ)] {
            let mut tally = PartitionTally {
                tombstones: amount(5),
                ..PartitionTally::default()
            };
            tally.block(blocked, amount(2));
            tally.block(blocked, amount(0));
            status.looked_at(PartitionId(partition), Some(tally));
        }
        let report = status.report();
        assert_eq!(report.tombstones, amount(15));
        let of = |blocked, partitions, keys| BlockedAmount {
            blocked,
            partitions,
            amount: amount(keys),
        };
        assert_eq!(report.blocked, [of(down, 2, 4), of(differ, 1, 2)]);
        status.looked_at(PartitionId(1), None);
        status.passed(&[PartitionId(1), PartitionId(2)]);
        assert_eq!(status.report().blocked, [of(down, 1, 2)]);
    }
}

//! Remembers in which leaves of the hash trees records were written, so that whoever has seen all records once only has
//! to look there.
//!
//! Invariants: a leaf is noted before its record is in the log, so wait for `Replica::settled` between taking and
//! reading it; the leaves of a partition take 32 KiB at most, however much is written.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use annulus_ring::PartitionId;
use parking_lot::{Mutex, RwLock};
use roaring::RoaringBitmap;

use super::address::KeyAddress;
use crate::hash_tree::Leaf;
use crate::keyspace::Keyspace;

/// The leaves that were written since one reader last took them.
pub struct ChangedLeaves {
    is_wanted: Box<dyn Fn(&Keyspace) -> bool + Send + Sync>,
    leaves: Mutex<BTreeMap<PartitionId, RoaringBitmap>>,
}

/// The partitions whose changed leaves are taken next, each from its first leaf to its last. So a partition that goes on
/// changing holds up no others.
#[derive(Debug, Default)]
pub struct Sweep {
    partitions: VecDeque<PartitionId>,
    /// Number of the first leaf of the first partition that was not passed yet.
    from: u32,
}

/// Leaves by partition.
pub type TakenLeaves = Vec<(PartitionId, Vec<Leaf>)>;

impl Sweep {
    /// Adds those of these partitions at the end that are not in it yet.
    pub fn add(&mut self, mut partitions: Vec<PartitionId>) {
        let waiting: BTreeSet<_> = self.partitions.iter().collect();
        partitions.retain(|partition| !waiting.contains(partition));
        self.partitions.extend(partitions);
    }

    /// Lets these partitions begin again, after all others.
    pub fn repeat_last(&mut self, partitions: Vec<PartitionId>) {
        self.partitions.retain(|it| !partitions.contains(it));
        self.partitions.extend(partitions);
        self.from = 0;
    }
}

impl ChangedLeaves {
    /// Takes the next `most` leaves of a sweep, or all that are left; none: the sweep is over.
    pub fn take(&self, sweep: &mut Sweep, mut most: usize) -> TakenLeaves {
        let (mut all, mut taken) = (self.leaves.lock(), Vec::new());
        while most > 0
            && let Some(&partition) = sweep.partitions.front()
        {
            let changed = all.entry(partition).or_default();
            let next = changed.range(sweep.from..).take(most);
            let leaves: Vec<_> = next.filter_map(Leaf::new).collect();
            let Some(last) = leaves.last().map(|leaf| leaf.number()) else {
                sweep.partitions.pop_front();
                sweep.from = 0;
                continue;
            };
            changed.remove_range(sweep.from..=last);
            (sweep.from, most) = (last + 1, most - leaves.len());
            taken.push((partition, leaves));
        }
        taken
    }

    /// Returns leaves that were taken, but not dealt with.
    pub fn put_back(&self, taken: TakenLeaves) {
        let mut all = self.leaves.lock();
        for (partition, leaves) in taken {
            let numbers = leaves.into_iter().map(Leaf::number);
            all.entry(partition).or_default().extend(numbers);
        }
    }

    /// Forgets the leaves of all partitions but these.
    pub fn retain(&self, is_kept: impl Fn(PartitionId) -> bool) {
        self.leaves.lock().retain(|it, _| is_kept(*it));
    }

    /// Forgets the leaves of a partition, for a reader who is about to look at all of it.
    pub fn forget(&self, partition: PartitionId) {
        self.leaves.lock().remove(&partition);
    }
}

/// The changed leaves of all readers. Clones share them.
#[derive(Clone, Default)]
pub(super) struct LeafWatch(Arc<RwLock<Vec<Arc<ChangedLeaves>>>>);

impl LeafWatch {
    /// Adds a reader who wants to know of writes in these keyspaces.
    pub(super) fn add(
        &self,
        is_wanted: impl Fn(&Keyspace) -> bool + Send + Sync + 'static,
    ) -> Arc<ChangedLeaves> {
        let changed = Arc::new(ChangedLeaves {
            is_wanted: Box::new(is_wanted),
            leaves: Mutex::default(),
        });
        self.0.write().push(changed.clone());
        changed
    }

    /// Notes that a key gets a new record.
    pub(super) fn note(&self, address: &KeyAddress) {
        for changed in self.0.read().iter() {
            if (changed.is_wanted)(address.keyspace()) {
                let mut all = changed.leaves.lock();
                let leaves = all.entry(address.partition()).or_default();
                leaves.insert(address.leaf().number());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaves(of: &[(u16, &[u32])]) -> TakenLeaves {
        let leaves = |numbers: &[u32]| numbers.iter().copied().filter_map(Leaf::new).collect();
        let of = of.iter();
        of.map(|(id, numbers)| (PartitionId(*id), leaves(numbers)))
            .collect()
    }

    #[test]
    fn a_sweep_takes_each_leaf_once_and_leaves_what_changes_behind_it_to_the_next() {
        let changed = LeafWatch::default().add(|_| true);
        changed.put_back(leaves(&[(1, &[4, 7, 9]), (2, &[1]), (3, &[5])]));
        let ids = |ids: &[u16]| ids.iter().copied().map(PartitionId).collect();
        let mut sweep = Sweep::default();
        sweep.add(ids(&[1, 0, 3]));
        assert_eq!(changed.take(&mut sweep, 2), leaves(&[(1, &[4, 7])]));
        changed.put_back(leaves(&[(1, &[7])]));
        sweep.add(ids(&[1]));
        assert_eq!(changed.take(&mut sweep, 9), leaves(&[(1, &[9]), (3, &[5])]));
        assert!(changed.take(&mut sweep, 9).is_empty());

        sweep.add(ids(&[1, 2]));
        let failed = changed.take(&mut sweep, 1);
        changed.put_back(failed);
        sweep.repeat_last(ids(&[1]));
        assert_eq!(changed.take(&mut sweep, 9), leaves(&[(2, &[1]), (1, &[7])]));
    }
}

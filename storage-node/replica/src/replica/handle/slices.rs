//! Reads of a replica for backups: the checksums of a vnode's slices, and their states.
//!
//! A slice is the part of a vnode below one block of level 2 of its hash tree. It is also one range of the stored
//! data.

use std::ops::Range;

use annulus_ring::{PartitionCount, PartitionId};
use bytes::Bytes;

use super::Replica;
use crate::hash_tree::{Block, sum_of};
use crate::replica::operation::StoredState;
use crate::replica::{ReplicaError, record};
use crate::storage::sum_block::SLOTS;
use crate::storage::{Engine, EngineError, KeyRange, ScanLimit, Space, Sum, SumBlock};

/// Most states in one page.
const PAGE_ENTRIES: usize = 4096;

/// A request for states of a vnode's slices.
#[derive(Debug, Clone)]
pub struct SlicesWanted {
    /// Numbers of the slices.
    pub slices: Range<u32>,
    /// Only states after this stored key; `None`: from the first.
    pub after: Option<Bytes>,
    /// Approximate limit for the size of the records, in bytes; a single larger record is returned in any case.
    pub bytes: usize,
}

/// A page of a vnode's states.
#[derive(Debug, Default)]
pub struct SlicesPage {
    /// The states, in the order of the stored keys.
    pub states: Vec<StoredState>,
    /// Contribution of the states to the checksums of their slices.
    pub sum: Sum,
    /// The stored key after which the next page begins; `None`: this page is empty, and there are no more.
    pub last: Option<Bytes>,
}

impl Replica {
    /// Returns the checksums of all slices of a vnode, in ascending order.
    pub async fn slice_sums(&self, partition: PartitionId) -> Result<Vec<Sum>, ReplicaError> {
        self.shared.vnode(partition)?.all_readable()?;
        let level_one = (1..65).filter_map(Block::new);
        let blocks = self.tree_blocks(partition, level_one.collect()).await?;
        let slots = |block: &SumBlock| (0..SLOTS).map(|slot| block.at(slot)).collect::<Vec<_>>();
        Ok(blocks.iter().flat_map(slots).collect())
    }

    /// Returns a page of states of a vnode's slices: begin with `after` = `None`, continue with [`SlicesPage::last`].
    pub async fn slices(
        &self,
        partitions: PartitionCount,
        partition: PartitionId,
        wanted: SlicesWanted,
    ) -> Result<SlicesPage, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        let since = vnode.all_readable()?;
        let Some(range) = wanted.range(partitions, partition) else {
            return Ok(SlicesPage::default());
        };
        let limit = ScanLimit {
            entries: PAGE_ENTRIES,
            bytes: wanted.bytes,
        };
        let read = move |engine: &dyn Engine| SlicesPage::read(engine, &range, limit);
        let page = self.read_from(&vnode, read).await?;
        vnode.still_readable(since)?;
        Ok(page)
    }
}

impl SlicesWanted {
    /// Returns the range of stored keys; `None`: there are no such slices.
    fn range(&self, partitions: PartitionCount, partition: PartitionId) -> Option<KeyRange> {
        let first = Block::of_level_two(self.slices.start)?;
        let last = Block::of_level_two(self.slices.end.checked_sub(1)?)?;
        let range = KeyRange {
            start: first.range(partitions, partition).start,
            end: last.range(partitions, partition).end,
        };
        let after = self.after.as_ref();
        Some(after.map_or(range.clone(), |after| range.after(after)))
    }
}

impl SlicesPage {
    fn read(engine: &dyn Engine, range: &KeyRange, limit: ScanLimit) -> Result<Self, EngineError> {
        let found = engine.scan(Space::Data, range, limit)?;
        let mut page = Self {
            last: found.last().map(|entry| entry.key.clone()),
            ..Self::default()
        };
        for entry in &found {
            let (key, state) = record::decode_entry(entry, "read states for a backup")?;
            page.sum = page.sum.plus(sum_of(&entry.key, Some(&state)));
            page.states.push(StoredState::of(key, state.encode()));
        }
        Ok(page)
    }
}

//! Scrubbing: reads a vnode's records back and compares them with its hash tree. A vnode with unreadable records is
//! marked as damaged, to be rebuilt.

use annulus_ring::{PartitionCount, PartitionId};

use super::{Replica, patiently};
use crate::hash_tree::Block;
use crate::replica::committer::Committer;
use crate::replica::queued::Group;
use crate::replica::stored_tree::{self, Checked};
use crate::replica::{ReplicaError, Scrubbed};
use crate::storage::recovery::SCRUBBED;
use crate::storage::{Batch, Cursor, Engine, EngineError, KeyRange, Persistence};

/// Number of blocks of leaves after which one part of a scrub ends. It also ends after `PART_BYTES` of records.
const PART_BLOCKS: u32 = 64;
const PART_BYTES: usize = 4 * 1024 * 1024;

/// Size of a block of leaves, in bytes of records, above which it is checked a second time before the committer
/// repairs it: no other writes happen during the repair. Only keys with very many members make blocks that large.
const MOST_IN_TURN: usize = 16 * 1024 * 1024;

impl Replica {
    /// Scrubs a part of a vnode, starting from a block of leaves (the first is 0), and repairs wrong sums in its hash
    /// tree. Waits while a queue is full.
    pub async fn scrub(
        &self,
        partitions: PartitionCount,
        partition: PartitionId,
        first: u32,
    ) -> Result<Scrubbed, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        let engine = self.shared.engine.clone();
        let read = self
            .on_disk_patiently(move || read_part(engine.as_ref(), partitions, partition, first));
        let (suspects, mut part) = self.intact(&vnode, read.await?)?;
        if part.unreadable > 0 {
            let _ = self.damaged(&vnode, format!("{} blocks of leaves", part.unreadable));
        }
        for block in suspects {
            part.wrong += self.mend_tree(partitions, partition, block).await?.wrong;
        }
        Ok(part)
    }

    async fn mend_tree(
        &self,
        partitions: PartitionCount,
        partition: PartitionId,
        block: Block,
    ) -> Result<Checked, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        let mend = move |committer: &mut Committer| committer.mend_tree(&vnode, partitions, block);
        patiently(|| self.on_committer(partition, Group::Shared, mend.clone())).await
    }

    /// Returns when a vnode was last scrubbed, in milliseconds since 1970; `None`: not known.
    pub async fn scrubbed_at_ms(
        &self,
        partition: PartitionId,
    ) -> Result<Option<u64>, ReplicaError> {
        let progress = self.scrub_progress(partition).await?;
        Ok(progress.map(|(at_ms, _)| at_ms))
    }

    /// Returns when a vnode was last scrubbed, and the block of leaves at which the next scrub begins.
    pub async fn scrub_progress(
        &self,
        partition: PartitionId,
    ) -> Result<Option<(u64, u32)>, ReplicaError> {
        let read = move |engine: &dyn Engine| SCRUBBED.get(engine, partition);
        let record = patiently(|| self.on_engine(read)).await?;
        // A malformed record counts as none: at worst this causes one more scrub.
        Ok(record.and_then(|record| decode(&record)))
    }

    /// Stores the block of leaves at which an interrupted scrub of a vnode goes on. A crash may lose it.
    pub async fn set_scrub_position(
        &self,
        partition: PartitionId,
        next: u32,
    ) -> Result<(), ReplicaError> {
        let at_ms = self.scrubbed_at_ms(partition).await?.unwrap_or(0);
        let record = [&at_ms.to_le_bytes()[..], &next.to_le_bytes()[..]].concat();
        self.store_scrub(partition, record).await
    }

    /// Stores when a vnode was last scrubbed, so that the next scrub reads all of it. A crash may lose it.
    pub async fn set_scrubbed_at_ms(
        &self,
        partition: PartitionId,
        at_ms: u64,
    ) -> Result<(), ReplicaError> {
        let record = at_ms.to_le_bytes().to_vec();
        self.store_scrub(partition, record).await
    }

    async fn store_scrub(
        &self,
        partition: PartitionId,
        record: Vec<u8>,
    ) -> Result<(), ReplicaError> {
        let batch = Batch::of_meta(SCRUBBED.key(partition), record);
        let write = move |engine: &dyn Engine| engine.write(&batch, Persistence::Buffered);
        patiently(|| self.on_engine(write.clone())).await
    }
}

/// Checks the blocks of one part, and returns those whose sums seem wrong. Others write meanwhile, so the committer
/// must check them again.
fn read_part(
    engine: &dyn Engine,
    partitions: PartitionCount,
    partition: PartitionId,
    first: u32,
) -> Result<(Vec<Block>, Scrubbed), EngineError> {
    let (mut suspects, mut part) = (Vec::new(), Scrubbed::default());
    let numbers = first..first.saturating_add(PART_BLOCKS);
    let ranges = numbers
        .clone()
        .map_while(Block::of_level_two)
        .map(|block| block.range(partitions, partition));
    let Some(range) = ranges.reduce(|all, next| KeyRange {
        end: next.end,
        ..all
    }) else {
        return Ok((suspects, part));
    };
    // Most blocks have few records, so a scan for each would decompress the same data again and again.
    let mut records = Cursor::new(engine, range);
    let mut number = first;
    while let Some(block) = Block::of_level_two(number) {
        if number >= numbers.end || part.bytes > PART_BYTES {
            part.next = Some(number);
            break;
        }
        let (mut mends, mut again) = (Batch::new(), Batch::new());
        let vnode = (partitions, partition);
        let checked = stored_tree::check_next(engine, &mut records, vnode, block, &mut mends)?;
        part.bytes += checked.bytes;
        part.unreadable += usize::from(checked.unreadable);
        if checked.wrong > 0 && checked.bytes > MOST_IN_TURN {
            part.bytes +=
                stored_tree::check(engine, partitions, partition, block, &mut again)?.bytes;
            if again.changes() == mends.changes() {
                suspects.push(block);
            }
        } else if checked.wrong > 0 {
            suspects.push(block);
        }
        number += 1;
    }
    Ok((suspects, part))
}

fn decode(record: &[u8]) -> Option<(u64, u32)> {
    let (at_ms, rest) = record.split_first_chunk::<8>()?;
    let next = rest.try_into().map_or(0, u32::from_le_bytes);
    Some((u64::from_le_bytes(*at_ms), next))
}

//! The stored hash trees of vnodes: reads their blocks, and builds trees for data that has none.
//!
//! Data directories of old programs have no hash trees. A record in [`Space::Meta`] says whether trees are kept: for
//! an empty directory from the start, otherwise after [`build`] has processed all data. It handles one partition
//! after the other, each in one batch with the record of its progress.

use annulus_ring::{PartitionCount, PartitionId};

use super::record;
use crate::hash_tree::{self, Block, Changes, KeySummary, Leaf, LeafKeys, LeafPart, MOST_OF_LEAF};
use crate::storage::{
    Batch, Cursor, Engine, EngineError, Entry, KeyRange, Persistence, ScanLimit, Space, Sum,
    SumBlock, key_encoding, recovery, sum_block,
};

/// Key of the record of progress: `format (1) | next partition (4, little-endian)`; `ALL_BUILT` when all trees
/// exist.
const KEY: &[u8] = b"trees";
const FORMAT: u8 = 1;
const ALL_BUILT: u32 = u32::MAX;

/// Limit for the records that are read to list keys of a leaf, in bytes.
const LISTED_BYTES: usize = 8 * 1024 * 1024;

/// Reads the root block of a vnode's tree.
pub(super) fn root(engine: &dyn Engine, partition: PartitionId) -> Result<SumBlock, EngineError> {
    let range = hash_tree::level_one_range(partition);
    // Level 1 has 64 blocks of less than 1 KiB each.
    let found = engine.scan(Space::Tree, &range, ScanLimit::ALL)?;
    let blocks = found.iter().map(|entry| (&entry.key[..], &entry.value[..]));
    Ok(hash_tree::root_of(blocks))
}

/// Reads a block of level 1 or 2.
pub(super) fn block(
    engine: &dyn Engine,
    partition: PartitionId,
    block: Block,
) -> Result<SumBlock, EngineError> {
    let stored = engine.get(Space::Tree, &block.stored_key(partition))?;
    Ok(SumBlock::decode(&stored.unwrap_or_default()))
}

/// Summarizes the keys of a leaf. If there are more than fit into one part, it is reported as crowded, without its
/// keys.
pub(super) fn leaf_keys(
    engine: &dyn Engine,
    leaf: Leaf,
    range: &KeyRange,
    read_bytes: &mut usize,
) -> Result<LeafKeys, EngineError> {
    let part = leaf_part(engine, range, MOST_OF_LEAF)?;
    *read_bytes += part.bytes;
    let is_crowded = part.last.is_some();
    let listed = part.keys.map(|mut keys| {
        if is_crowded {
            keys.clear();
        }
        keys.into_iter().map(|(_, key)| key).collect()
    });
    Ok(LeafKeys {
        leaf,
        is_crowded,
        keys: listed,
    })
}

/// Summarizes the first keys of a range, `most` at most.
///
/// A damaged block is reported like a damaged record. An error would end each comparison at this leaf.
pub(super) fn leaf_part(
    engine: &dyn Engine,
    range: &KeyRange,
    most: usize,
) -> Result<LeafPart, EngineError> {
    match read_part(engine, range, most) {
        Err(error @ EngineError::Corruption { .. }) => {
            tracing::error!(%error, "the keys of a leaf can't be read");
            Ok(LeafPart {
                keys: None,
                sum: Sum::ZERO,
                last: None,
                bytes: 0,
            })
        }
        read => read,
    }
}

fn read_part(engine: &dyn Engine, range: &KeyRange, most: usize) -> Result<LeafPart, EngineError> {
    let limit = ScanLimit {
        entries: most,
        bytes: LISTED_BYTES,
    };
    let found = engine.scan(Space::Data, range, limit)?;
    let read = found.iter().map(summary_of);
    let read = read.collect::<Result<Vec<_>, _>>()?;
    let sums = read.iter().flatten().map(|(_, sum)| *sum);
    let sum = sums.fold(Sum::ZERO, Sum::plus);
    // An unreadable record must not look like an absent key, so then no keys are returned.
    let read: Option<Vec<_>> = read.into_iter().collect();
    let places = found.iter().map(|entry| entry.key.clone());
    let keys = read.map(|read| places.zip(read.into_iter().map(|(key, _)| key)).collect());
    let last = found.last().map(|entry| entry.key.clone());
    let rest = last.as_ref().map(|last| range.after(last));
    let more = rest.map(|rest| engine.scan(Space::Data, &rest, ScanLimit::ONE));
    let has_more = more.transpose()?.is_some_and(|more| !more.is_empty());
    Ok(LeafPart {
        keys,
        sum,
        last: last.filter(|_| has_more),
        bytes: found.iter().map(Entry::bytes).sum(),
    })
}

/// Returns the summary of a record and its contribution to its leaf's checksum; `None`: the record is damaged.
fn summary_of(entry: &Entry) -> Result<Option<(KeySummary, Sum)>, EngineError> {
    let Some(key) = key_encoding::decode(&entry.key) else {
        return Ok(None);
    };
    match record::decode(&entry.key, &entry.value) {
        Ok(state) => {
            let summary = KeySummary {
                keyspace: key.keyspace,
                key: key.key,
                member: key.member,
                clock: state.clock().clone(),
                dots: state.siblings().iter().map(|sibling| sibling.dot).collect(),
            };
            let sum = hash_tree::sum_of(&entry.key, Some(&state));
            Ok(Some((summary, sum)))
        }
        Err(error @ EngineError::Newer { .. }) => Err(error),
        Err(error) => {
            tracing::error!(partition = %key.partition, %error, "a stored record can't be read");
            Ok(None)
        }
    }
}

/// A hash tree that was computed from the stored data.
#[derive(Debug, Default)]
pub struct Recomputed {
    /// The tree, as changes to an empty one.
    pub tree: Changes,
    /// Number of unreadable records, which are left out.
    pub unreadable: usize,
    /// Size of the records, in bytes.
    pub bytes: usize,
}

/// Computes the part of a vnode's hash tree that covers a range of its data.
pub fn recompute(
    engine: &dyn Engine,
    partitions: PartitionCount,
    range: &KeyRange,
) -> Result<Recomputed, EngineError> {
    recompute_before(&mut Cursor::new(engine, range.clone()), partitions, None)
}

fn recompute_before(
    records: &mut Cursor<'_>,
    partitions: PartitionCount,
    end: Option<&[u8]>,
) -> Result<Recomputed, EngineError> {
    let mut recomputed = Recomputed::default();
    while let Some(entry) = records.next_before(end)? {
        recomputed.bytes += entry.bytes();
        let key = key_encoding::decode(&entry.key);
        match (key, record::decode(&entry.key, &entry.value)) {
            (Some(key), Ok(state)) => {
                let leaf = Leaf::of(partitions, key.token);
                recomputed.tree.add(leaf, &entry.key, None, Some(&state));
            }
            (_, Err(error @ EngineError::Newer { .. })) => return Err(error),
            _ => recomputed.unreadable += 1,
        }
    }
    Ok(recomputed)
}

/// The result of comparing one block of leaves with the data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Checked {
    /// Size of the records that were read, in bytes.
    pub(super) bytes: usize,
    /// Number of checksums that did not match the data.
    pub(super) wrong: usize,
    /// Whether a record is unreadable, so that the right checksums can't be computed.
    pub(super) unreadable: bool,
}

/// Compares the checksums in a block of level 2, and the block's own checksum, with the data. Adds corrections to the
/// batch; they are right only while nothing else writes to the vnode.
pub(super) fn check(
    engine: &dyn Engine,
    partitions: PartitionCount,
    partition: PartitionId,
    block: Block,
    mends: &mut Batch,
) -> Result<Checked, EngineError> {
    let mut records = Cursor::new(engine, block.range(partitions, partition));
    check_next(engine, &mut records, (partitions, partition), block, mends)
}

/// Checks a block like [`check`], with a cursor that is at the block's first record, and afterwards at the next block's.
pub(super) fn check_next(
    engine: &dyn Engine,
    records: &mut Cursor<'_>,
    (partitions, partition): (PartitionCount, PartitionId),
    block: Block,
    mends: &mut Batch,
) -> Result<Checked, EngineError> {
    let end = block.range(partitions, partition).end;
    let recomputed = recompute_before(records, partitions, end.as_deref())?;
    let mut checked = Checked {
        bytes: recomputed.bytes,
        wrong: 0,
        unreadable: recomputed.unreadable > 0,
    };
    if checked.unreadable {
        return Ok(checked);
    }
    let right = recomputed.tree.blocks().remove(&block).unwrap_or_default();
    let stored = self::block(engine, partition, block)?;
    let (above, slot) = (block.above(), block.slot());
    let summed = self::block(engine, partition, above)?.at(slot);
    let mut mend = |block: Block, slot: usize, by: Sum| {
        let slot = u8::try_from(slot).expect("a block has 64 slots");
        mends.combine(block.stored_key(partition), sum_block::change(slot, by));
        checked.wrong += 1;
    };
    for slot in right.differing(&stored) {
        mend(block, slot, right.at(slot).minus(stored.at(slot)));
    }
    if summed != right.total() {
        mend(above, slot, right.total().minus(summed));
    }
    Ok(checked)
}

/// Returns whether hash trees are kept, at the start. If there is no data yet, they are kept from now on.
pub(super) fn are_kept(engine: &dyn Engine) -> Result<bool, EngineError> {
    if let Some(next) = progress(engine)? {
        return Ok(next == ALL_BUILT);
    }
    let is_empty = engine
        .scan(Space::Data, &KeyRange::default(), ScanLimit::ONE)?
        .is_empty();
    if is_empty {
        note_all_built(engine)?;
    }
    Ok(is_empty)
}

/// Builds the trees of all data if [`are_kept`] returns false. Nothing else may write meanwhile. Blocks, because it
/// reads all data once. Continues where an earlier run was interrupted.
pub(super) fn build(engine: &dyn Engine, partitions: PartitionCount) -> Result<(), EngineError> {
    let first = progress(engine)?.unwrap_or(0);
    tracing::info!(
        first,
        of = partitions.get(),
        "building Merkle trees over data that has none"
    );
    let mut keys: u64 = 0;
    for partition in partitions
        .ids()
        .filter(|partition| u32::from(partition.0) >= first)
    {
        let range = key_encoding::partition_range(partition);
        let Recomputed {
            tree, unreadable, ..
        } = recompute(engine, partitions, &range)?;
        if unreadable > 0 {
            tracing::error!(%partition, unreadable, "records can't be read back");
        }
        let mut batch = Batch::new();
        // If the log of a database was damaged, there may be a tree without the record of progress.
        let old = hash_tree::tree_range(partition);
        let end = old.end.expect("no partition is the last prefix");
        batch.delete_range(Space::Tree, old.start, end);
        tree.put_into(&mut batch, partition);
        batch.put(Space::Meta, KEY, record_of(u32::from(partition.0) + 1));
        engine.write(&batch, Persistence::Buffered)?;
        let built = u64::from(tree.root().total().keys);
        keys += built;
        if built > 0 {
            tracing::info!(%partition, keys, "Merkle tree built");
        }
    }
    note_all_built(engine)
}

fn progress(engine: &dyn Engine) -> Result<Option<u32>, EngineError> {
    let Some(record) = engine.get(Space::Meta, KEY)? else {
        return Ok(None);
    };
    match record.split_first_chunk() {
        Some(([FORMAT], next)) if next.len() == size_of::<u32>() => {
            let next = next.try_into().expect("four bytes");
            Ok(Some(u32::from_le_bytes(next)))
        }
        _ => Err(recovery::unreadable(
            "read the record of Merkle trees",
            &record,
            FORMAT,
        )),
    }
}

fn note_all_built(engine: &dyn Engine) -> Result<(), EngineError> {
    let batch = Batch::of_meta(KEY, record_of(ALL_BUILT));
    engine.write(&batch, Persistence::Synced)
}

fn record_of(next: u32) -> Vec<u8> {
    [&[FORMAT][..], &next.to_le_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::MemoryEngine;

    #[test]
    fn trees_are_kept_from_the_start_where_there_is_no_data() {
        let engine = MemoryEngine::new();
        assert_eq!(are_kept(&engine), Ok(true));
        let mut batch = Batch::new();
        batch.put(Space::Data, &b"\0\0data"[..], &b""[..]);
        engine.write(&batch, Persistence::Synced).unwrap();
        assert_eq!(are_kept(&engine), Ok(true), "remembered");
    }

    #[test]
    fn data_without_trees_gets_them_once() {
        let engine = MemoryEngine::new();
        let mut batch = Batch::new();
        batch.put(Space::Data, &b"\0\0data"[..], &b""[..]);
        engine.write(&batch, Persistence::Synced).unwrap();
        assert_eq!(are_kept(&engine), Ok(false));
        build(&engine, PartitionCount::new(4).unwrap()).unwrap();
        assert_eq!(are_kept(&engine), Ok(true));
    }

    #[test]
    fn a_tree_that_is_built_again_counts_nothing_twice() {
        let (engine, partition) = (MemoryEngine::new(), PartitionId(0));
        let leaf = Leaf::of(PartitionCount::new(4).unwrap(), annulus_ring::Token(0));
        let mut leftover = Changes::default();
        leftover.add(
            leaf,
            b"key",
            None,
            Some(&annulus_causality::KeyState::default()),
        );
        let mut batch = Batch::new();
        leftover.put_into(&mut batch, partition);
        engine.write(&batch, Persistence::Synced).unwrap();
        assert_ne!(root(&engine, partition).unwrap().total(), Sum::ZERO);
        build(&engine, PartitionCount::new(4).unwrap()).unwrap();
        assert_eq!(root(&engine, partition).unwrap().total(), Sum::ZERO);
    }

    #[test]
    fn a_newer_programs_record_is_refused() {
        let engine = MemoryEngine::new();
        let mut batch = Batch::new();
        batch.put(Space::Meta, KEY, &b"\x02aaaa"[..]);
        engine.write(&batch, Persistence::Synced).unwrap();
        assert!(matches!(are_kept(&engine), Err(EngineError::Newer { .. })));
    }
}

//! The contribution of a key to its hash tree, and the changes that writes cause in it.

use std::collections::BTreeMap;

use annulus_causality::KeyState;
use annulus_ring::PartitionId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::shape::{Block, Leaf};
use crate::mistake::{self, Mistake};
use crate::storage::Batch;
use crate::storage::sum_block::{self, Sum, SumBlock};

/// Computes the root block from the blocks of level 1.
pub fn root_of<'a>(level_one: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> SumBlock {
    let mut root = SumBlock::default();
    for (key, stored) in level_one {
        if let Some((_, block)) = Block::of_stored_key(key) {
            root.add(block.slot(), SumBlock::decode(stored).total());
        }
    }
    root
}

/// Returns the contribution of a key's state to its leaf; zero for a key without a record.
pub fn sum_of(stored_key: &[u8], state: Option<&KeyState>) -> Sum {
    state.map_or(Sum::ZERO, |state| {
        let seed = if mistake::is_made(Mistake::TreeHashesValues) {
            state.digest() ^ xxh3_64_with_seed(&state.encode(), 0)
        } else {
            state.digest()
        };
        Sum {
            hash: xxh3_64_with_seed(stored_key, seed),
            keys: 1,
        }
    })
}

/// The changes that some writes cause in one tree.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes(BTreeMap<Leaf, Sum>);

impl Changes {
    /// Adds the change of one key's state; `None` means no record.
    pub fn add(
        &mut self,
        leaf: Leaf,
        stored_key: &[u8],
        before: Option<&KeyState>,
        after: Option<&KeyState>,
    ) {
        let change = sum_of(stored_key, after).minus(sum_of(stored_key, before));
        let sum = self.0.entry(leaf).or_default();
        *sum = sum.plus(change);
    }

    /// Returns the changes of the root block.
    pub fn root(&self) -> SumBlock {
        let mut root = SumBlock::default();
        self.add_to_root(&mut root);
        root
    }

    /// Adds the changes to the root block.
    pub fn add_to_root(&self, root: &mut SumBlock) {
        for (leaf, sum) in &self.0 {
            root.add(leaf.block().above().slot(), *sum);
        }
    }

    /// Adds the changes of levels 1 and 2 to a batch, one entry for each block.
    ///
    /// Only the slots that change are put together: most writes change one of a block, and a whole block takes 1 KiB.
    pub fn put_into(&self, batch: &mut Batch, partition: PartitionId) {
        let above = self.0.iter().map(|(leaf, sum)| {
            let block = leaf.block();
            (block.above(), block.slot(), *sum)
        });
        let leaves = self.0.iter();
        let leaves = leaves.map(|(leaf, sum)| (leaf.block(), leaf.slot(), *sum));
        let mut slots = above.chain(leaves).peekable(); // sorted, as the leaves are
        while let Some(&(block, ..)) = slots.peek() {
            let mut change = Vec::new();
            while let Some((_, slot, mut sum)) = slots.next_if(|next| next.0 == block) {
                let is_same = |next: &(Block, usize, Sum)| (next.0, next.1) == (block, slot);
                while let Some((.., more)) = slots.next_if(is_same) {
                    sum = sum.plus(more);
                }
                sum_block::add_change(&mut change, slot, sum);
            }
            if !change.is_empty() {
                batch.combine(block.stored_key(partition), change);
            }
        }
    }

    /// Returns the changes of the blocks of levels 1 and 2.
    pub fn blocks(&self) -> BTreeMap<Block, SumBlock> {
        let mut blocks: BTreeMap<Block, SumBlock> = BTreeMap::new();
        for (leaf, sum) in &self.0 {
            let bottom = leaf.block();
            blocks.entry(bottom).or_default().add(leaf.slot(), *sum);
            let (above, slot) = (bottom.above(), bottom.slot());
            blocks.entry(above).or_default().add(slot, *sum);
        }
        blocks
    }
}

//! Blocks and leaves of a hash tree: their numbers, and where they and their keys are stored.

use std::ops::Range;

use annulus_ring::{PartitionCount, PartitionId, Token};
use bytes::Bytes;

use crate::storage::sum_block::SLOTS;
use crate::storage::{KeyRange, key_encoding};

/// Number of bits in a slot's number.
const SLOT_BITS: u32 = SLOTS.ilog2();

/// Number of bits in a leaf's number, for three levels of blocks.
const LEAF_BITS: u32 = 3 * SLOT_BITS;

/// Number of leaves in a tree.
pub const LEAVES: u32 = 1 << LEAF_BITS;

/// One leaf, by its number in `0..LEAVES`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Leaf(u32);

impl Leaf {
    /// Returns the leaf with this number, if it exists.
    pub fn new(number: u32) -> Option<Self> {
        (number < LEAVES).then_some(Self(number))
    }

    /// Returns the leaf that covers a token, within its partition.
    pub fn of(partitions: PartitionCount, token: Token) -> Self {
        let within = token.0 << partition_bits(partitions);
        let number = within >> (u64::BITS - LEAF_BITS);
        Self(u32::try_from(number).expect("18 bits are left"))
    }

    /// Returns the leaf in which a stored key lies; `None`: the key is too short to tell.
    pub fn of_stored_key(partitions: PartitionCount, stored: &[u8]) -> Option<Self> {
        let (_, token) = key_encoding::place_of(stored)?;
        Some(Self::of(partitions, token))
    }

    /// Returns its number.
    pub fn number(self) -> u32 {
        self.0
    }

    /// Returns the range of its keys in `Space::Data`.
    pub fn range(self, partitions: PartitionCount, partition: PartitionId) -> KeyRange {
        let bits = partition_bits(partitions);
        let first = u64::from(partition.0)
            .checked_shl(u64::BITS - bits)
            .unwrap_or(0);
        let width = u64::BITS - bits - LEAF_BITS;
        let start = first | u64::from(self.0) << width;
        let prefix = partition.0.to_be_bytes();
        let place = |token: u64| [&prefix[..], &token.to_be_bytes()].concat();
        let end = match start.checked_add(1 << width) {
            Some(end) if self.0 + 1 < LEAVES => Some(place(end)),
            _ => KeyRange::with_prefix(&prefix).end,
        };
        KeyRange {
            start: place(start),
            end,
        }
    }

    /// Returns the block that contains its checksum.
    pub(super) fn block(self) -> Block {
        Block {
            level: 2,
            number: number_of(self.0 >> SLOT_BITS),
        }
    }

    pub(super) fn slot(self) -> usize {
        slot_of(self.0)
    }
}

fn partition_bits(partitions: PartitionCount) -> u32 {
    partitions.get().ilog2()
}

fn slot_of(number: u32) -> usize {
    number as usize % SLOTS
}

fn number_of(number: u32) -> u16 {
    u16::try_from(number).expect("there are 4,096 blocks on a level at most")
}

/// One block of a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Block {
    level: u8,
    number: u16,
}

/// The child that a slot of a block stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Child {
    /// A block of the next level.
    Block(Block),
    /// A leaf.
    Leaf(Leaf),
}

impl Child {
    /// Returns the numbers of the leaves that it covers.
    pub fn leaves(self) -> Range<u32> {
        match self {
            Self::Block(block) => block.end() - block.width()..block.end(),
            Self::Leaf(leaf) => leaf.0..leaf.0 + 1,
        }
    }
}

impl Block {
    /// The root block, whose slots stand for the blocks of level 1.
    pub const ROOT: Self = Self {
        level: 0,
        number: 0,
    };

    /// Returns the block with this number (as [`Self::number`] returns it), if it exists.
    pub fn new(number: u32) -> Option<Self> {
        let mut first = 0;
        for level in 0..3_u8 {
            let count = 1 << (SLOT_BITS * u32::from(level));
            if number < first + count {
                let number = number_of(number - first);
                return Some(Self { level, number });
            }
            first += count;
        }
        None
    }

    /// Returns its number among all blocks: the root is 0, level 1 is `1..65`, level 2 `65..4161`.
    pub fn number(self) -> u32 {
        let before = (0..u32::from(self.level)).map(|level| 1 << (SLOT_BITS * level));
        before.sum::<u32>() + u32::from(self.number)
    }

    /// Returns its slot in the block above.
    pub fn slot(self) -> usize {
        slot_of(self.number.into())
    }

    /// Returns the block above a block of level 2.
    #[must_use]
    pub fn above(self) -> Self {
        Self {
            level: 1,
            number: self.number >> SLOT_BITS,
        }
    }

    /// Returns the block of level 2 with this number, `0..4096`, if it exists.
    pub fn of_level_two(number: u32) -> Option<Self> {
        // Level 2 is numbered after the root and the blocks of level 1.
        Self::new(number.checked_add(1 + (1 << SLOT_BITS))?)
    }

    /// Returns the child that a slot stands for.
    ///
    /// # Panics
    /// If there is no such slot.
    pub fn child(self, slot: usize) -> Child {
        assert!(slot < SLOTS, "a block has no slot {slot}");
        let slot = u32::try_from(slot).expect("a block has 64 slots");
        let number = (u32::from(self.number) << SLOT_BITS) + slot;
        if self.level == 2 {
            return Child::Leaf(Leaf(number));
        }
        Child::Block(Self {
            level: self.level + 1,
            number: number_of(number),
        })
    }

    /// Returns the number of the first leaf after all leaves below this block.
    pub fn end(self) -> u32 {
        (u32::from(self.number) + 1) * self.width()
    }

    /// Returns the number of leaves below it.
    fn width(self) -> u32 {
        LEAVES >> (SLOT_BITS * u32::from(self.level))
    }

    /// Returns the range of the keys below a block of level 2, in `Space::Data`.
    ///
    /// # Panics
    /// If the block is on another level.
    pub fn range(self, partitions: PartitionCount, partition: PartitionId) -> KeyRange {
        let leaf = |slot| match self.child(slot) {
            Child::Leaf(leaf) => leaf.range(partitions, partition),
            Child::Block(_) => panic!("leaves are below level 2 only"),
        };
        KeyRange {
            end: leaf(SLOTS - 1).end,
            ..leaf(0)
        }
    }

    /// Returns its key in `Space::Tree`. The root has one too, but is never stored.
    pub fn stored_key(self, partition: PartitionId) -> Bytes {
        let mut key = level_prefix(partition, self.level).to_vec();
        key.extend_from_slice(&self.number.to_be_bytes());
        key.into()
    }

    /// Decodes a key of `Space::Tree`; `None` if it is not valid.
    pub fn of_stored_key(key: &[u8]) -> Option<(PartitionId, Self)> {
        let &[p0, p1, level @ 1..=2, n0, n1] = key else {
            return None;
        };
        let number = u16::from_be_bytes([n0, n1]);
        let in_level = u32::from(number) < 1 << (SLOT_BITS * u32::from(level));
        let partition = PartitionId(u16::from_be_bytes([p0, p1]));
        in_level.then_some((partition, Self { level, number }))
    }
}

fn level_prefix(partition: PartitionId, level: u8) -> [u8; 3] {
    let [high, low] = partition.0.to_be_bytes();
    [high, low, level]
}

/// Returns the range of the blocks of level 1 in `Space::Tree`.
pub fn level_one_range(partition: PartitionId) -> KeyRange {
    KeyRange::with_prefix(&level_prefix(partition, 1))
}

/// Returns the range of all blocks of a tree in `Space::Tree`.
pub fn tree_range(partition: PartitionId) -> KeyRange {
    KeyRange::with_prefix(&partition.0.to_be_bytes())
}

//! The hash tree of a vnode (a Merkle tree): its shape, and what keys contribute to it. Pure.
//!
//! | module | owns |
//! |---|---|
//! | [`shape`] | blocks and leaves, and where they and their keys are stored |
//! | [`changes`] | the contribution of a key, and the changes that writes cause |
//! | [`leaves`] | sets of leaves |
//! | [`part`] | parts of leaves with very many keys |
//! | [`summary`] | a key without its values; in which direction its state must be transferred |
//!
//! The tree has a root, 64 blocks, 4,096 blocks and 262,144 leaves. A leaf covers the tokens of a partition that have
//! the same 18 bits after those that identify the partition, so its keys are stored next to each other. The checksum
//! of a leaf is the sum over its keys; the checksum of a block is the sum over its slots.
//!
//! - The hash of a key covers its place, its clock and its dots, but no values, no expiry (invariant I20) and no
//!   remembered requests. The place contains a token, which is keyed by the cluster's secret, so nobody outside can
//!   choose keys that cancel each other out.
//! - The blocks of levels 1 and 2 are in the engine, and change in the same batch as the data. The root block is in
//!   memory (`replica`), as the XOR of level 1.
//!
//! Only slots that are not empty are stored, so one shape serves small partitions too: a key costs two slots,
//! whatever the size of the tree.
//!
//! All trees have one shape. Only slots that hold something are stored, so a small partition has a small tree. A second
//! shape would save one of five round trips, but both sides would have to agree on when to change it. Changes are merge
//! operands because those read nothing, and write 13 bytes for a slot instead of a block of up to 832.
//!
//! Not here: the stored form of a block (`storage`), when a tree is written (`replica`) and compared (`antientropy`).

mod changes;
mod leaves;
mod part;
mod shape;
mod summary;

#[cfg(test)]
mod tests;

pub use changes::root_of;
pub use changes::{Changes, sum_of};
pub use leaves::{Leaves, decode_leaves, encode_leaves, leaves_from};
pub use part::{LeafPart, MOST_OF_LEAF, MOST_OF_PART, PartRange, TheirPart};
pub use shape::{Block, Child, LEAVES, Leaf};
pub use shape::{level_one_range, tree_range};
pub use summary::{KeySummary, LeafKeys, Way};

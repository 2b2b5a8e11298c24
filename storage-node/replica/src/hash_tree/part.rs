//! Parts of a leaf. All members of a key are in one leaf, so a leaf can be too large to be listed as a whole. It is
//! then compared part by part, by checksums, and only parts that differ are listed. Pure.

use annulus_ring::{PartitionCount, PartitionId};
use bytes::Bytes;

use super::shape::Leaf;
use super::summary::KeySummary;
use crate::storage::{KeyRange, Sum};

/// Most keys of a leaf that are listed at once. A leaf with more is compared in parts.
pub const MOST_OF_LEAF: usize = 4096;

/// Most keys in a part, as the owner that begins the comparison chooses it. If one key differs, all of its part are
/// listed, so parts are small.
pub const MOST_OF_PART: usize = 1024;

/// A range of keys in a leaf.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartRange {
    /// The leaf.
    pub leaf: Leaf,
    /// Only keys after this stored key; `None`: from the first.
    pub after: Option<Bytes>,
    /// Only keys up to this one, included; `None`: to the leaf's end.
    pub through: Option<Bytes>,
}

impl PartRange {
    /// Returns the range in `Space::Data`. It is never outside the leaf.
    pub fn range(&self, partitions: PartitionCount, partition: PartitionId) -> KeyRange {
        let whole = self.leaf.range(partitions, partition);
        let after = self.after.as_ref();
        let behind = after.map_or_else(|| whole.clone(), |after| whole.after(after));
        let through = self.through.as_ref();
        through.map_or_else(
            || behind.clone(),
            |through| behind.before(&[&through[..], &[0]].concat()),
        )
    }
}

/// The first keys of a range, up to a limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafPart {
    /// The keys with their stored keys, in that order; `None` if one of them is unreadable.
    pub keys: Option<Vec<(Bytes, KeySummary)>>,
    /// Checksum over all keys that can be read.
    pub sum: Sum,
    /// The last stored key, if the range has more keys; `None`: these are all.
    pub last: Option<Bytes>,
    /// Size of their records, in bytes.
    pub bytes: usize,
}

/// The keys that another owner has in a range, if its checksum there differs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TheirPart {
    /// The keys; `None` if one of them is unreadable.
    pub keys: Option<Vec<KeySummary>>,
    /// The last stored key, if the range has more keys; `None`: these are all.
    pub last: Option<Bytes>,
}

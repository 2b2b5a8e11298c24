//! Sets of leaves, and their form on disk and in messages.

use std::io;

use bytes::Bytes;

use super::LEAVES;

/// A set of leaves, by their numbers.
pub type Leaves = roaring::RoaringBitmap;

/// Returns the leaves from the one with this number to the last.
pub fn leaves_from(first: u32) -> Leaves {
    let mut leaves = Leaves::new();
    leaves.insert_range(first..LEAVES);
    leaves
}

/// Encodes a set in Roaring's portable format, in 33 KiB at most. The empty set has no bytes.
pub fn encode_leaves(leaves: &Leaves) -> Bytes {
    let mut bytes = Vec::new();
    if !leaves.is_empty() {
        let written = leaves.serialize_into(&mut bytes);
        written.expect("a vector takes all bytes");
    }
    bytes.into()
}

/// Decodes a set.
pub fn decode_leaves(bytes: &[u8]) -> io::Result<Leaves> {
    if bytes.is_empty() {
        return Ok(Leaves::new());
    }
    Ok(Leaves::deserialize_from(bytes)? & leaves_from(0))
}

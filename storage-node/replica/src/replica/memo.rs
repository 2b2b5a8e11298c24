//! What a vnode has found out about a collection by reading it, in the form that is stored at a clean end. Pure.

use annulus_causality::{Cut, HlcStamp, VnodeId};
use bytes::Bytes;

/// One finding about a collection. This is a stored format.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Memo {
    /// The stored key of the collection, or the first one of a gap.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    /// The cut under which it holds, from [`flat`].
    #[prost(fixed64, repeated, tag = "2")]
    pub(super) cut: Vec<u64>,
    /// Estimated number of records to read for finding it out again.
    #[prost(uint64, tag = "3")]
    pub(super) cost: u64,
    #[prost(oneof = "Fact", tags = "4, 5, 6")]
    pub(super) fact: Option<Fact>,
}

/// What a memo says.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum Fact {
    #[prost(message, tag = "4")]
    Count(CountFact),
    #[prost(message, tag = "5")]
    Ends(EndsFact),
    /// All members before this stored key are deleted.
    #[prost(bytes = "bytes", tag = "6")]
    GapUntil(Bytes),
}

/// The fields of a complete [`Crowd`](super::Crowd).
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct CountFact {
    #[prost(uint64, repeated, tag = "1")]
    pub(super) members: Vec<u64>,
    #[prost(fixed64, tag = "2")]
    pub(super) digest: u64,
    #[prost(fixed64, repeated, tag = "3")]
    pub(super) cut: Vec<u64>,
}

/// The outermost elements of a list that may exist; empty: not known.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct EndsFact {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) left: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) right: Bytes,
}

impl Memo {
    pub(super) fn new(key: &Bytes, cut: &Cut, cost: u64, fact: Fact) -> Self {
        Self {
            key: key.clone(),
            cut: flat(cut),
            cost,
            fact: Some(fact),
        }
    }
}

/// Returns a cut as numbers: its floor, then each vnode and its stamp.
pub(super) fn flat(cut: &Cut) -> Vec<u64> {
    let (floor, vnodes) = cut.parts();
    let vnodes = vnodes.iter().flat_map(|(vnode, stamp)| [vnode.0, stamp.0]);
    [floor.0].into_iter().chain(vnodes).collect()
}

/// Reads what [`flat`] has returned; `None`: these numbers are no cut.
pub(super) fn cut_of(flat: &[u64]) -> Option<Cut> {
    let (floor, rest) = flat.split_first()?;
    let vnodes = rest
        .as_chunks()
        .0
        .iter()
        .map(|[vnode, stamp]| (VnodeId(*vnode), HlcStamp(*stamp)));
    Cut::from_parts(HlcStamp(*floor), vnodes.collect())
}

//! Requests that anti-entropy sends to peers.

use annulus_proto::peer::v1::{LeavesReply, Merge, MergeReason, ReadLeaves, ReadTree, request};
use annulus_replica::hash_tree::{Block, Leaf, LeafKeys, PartRange, TheirPart};
use annulus_replica::replica::KeyAddress;
use annulus_replica::storage::{Sum, SumBlock};
use annulus_ring::PartitionId;
use bytes::Bytes;
use prost::Message as _;

use super::super::{tree_wire, wire};
use super::{Peer, PeerFailure, reply_of};

/// An answer, with the number of bytes that the request and the answer took.
#[derive(Debug, Clone)]
pub struct Weighed<T> {
    pub answer: T,
    pub bytes: usize,
}

impl Peer<'_> {
    /// Reads blocks of the peer's hash tree; `None`: the sum of its root equals `unless`.
    pub async fn tree_blocks(
        self,
        partition: PartitionId,
        blocks: &[Block],
        unless: Option<Sum>,
    ) -> Result<Weighed<Option<Vec<SumBlock>>>, PeerFailure> {
        let read = ReadTree {
            partition: partition.0.into(),
            blocks: blocks.iter().map(|block| block.number()).collect(),
            unless_hash: unless.map(|sum| sum.hash),
            unless_keys: unless.map_or(0, |sum| sum.keys),
        };
        let asked = read.encoded_len();
        let body = request::Body::ReadTree(read);
        let reply = self.ask(body, reply_of!(Tree)).await?;
        let bytes = asked + reply.encoded_len();
        if !reply.same && reply.blocks.len() != blocks.len() {
            return Err(self.bad_answer("other blocks than asked for"));
        }
        let read = reply.blocks.iter().map(|block| SumBlock::decode(block));
        let answer = (!reply.same).then(|| read.collect());
        Ok(Weighed { answer, bytes })
    }

    /// Reads the keys of leaves of the peer's hash tree. The last leaves may be missing from the answer.
    pub async fn leaf_keys(
        self,
        partition: PartitionId,
        leaves: &[Leaf],
    ) -> Result<Weighed<Vec<LeafKeys>>, PeerFailure> {
        let read = ReadLeaves {
            partition: partition.0.into(),
            leaves: leaves.iter().map(|leaf| leaf.number()).collect(),
            part: None,
        };
        let (reply, bytes) = self.read_leaves(read).await?;
        let read = reply.leaves.into_iter().map(tree_wire::read_leaf);
        let bad = |refused| self.bad_answer(&format!("bad keys: {refused}"));
        let answer = read.collect::<Result<_, _>>().map_err(bad)?;
        Ok(Weighed { answer, bytes })
    }

    /// Reads part of a leaf that has very many keys; `None`: the part's sum equals `unless`.
    pub async fn leaf_part(
        self,
        partition: PartitionId,
        range: &PartRange,
        unless: Sum,
    ) -> Result<Weighed<Option<TheirPart>>, PeerFailure> {
        let read = ReadLeaves {
            partition: partition.0.into(),
            leaves: vec![range.leaf.number()],
            part: Some(tree_wire::write_range(range, unless)),
        };
        let (reply, bytes) = self.read_leaves(read).await?;
        let read = reply.leaves.into_iter().next().map(tree_wire::read_part);
        let Some(Ok(answer)) = read else {
            return Err(self.bad_answer("a bad part of a leaf"));
        };
        Ok(Weighed { answer, bytes })
    }

    /// Returns the reply, and the number of bytes that the request and the reply took.
    async fn read_leaves(&self, read: ReadLeaves) -> Result<(LeavesReply, usize), PeerFailure> {
        let asked = read.encoded_len();
        let body = request::Body::ReadLeaves(read);
        let reply = self.ask(body, reply_of!(Leaves)).await?;
        let bytes = asked + reply.encoded_len();
        Ok((reply, bytes))
    }

    /// Merges a state that anti-entropy found missing into the peer's. Returns whether that changed anything there.
    pub async fn repair(self, address: &KeyAddress, state: Bytes) -> Result<bool, PeerFailure> {
        let body = request::Body::Merge(Merge {
            key: Some(wire::record_ref(address)),
            state,
            reason: MergeReason::AntiEntropy.into(),
            lifetime_ms: 0,
        });
        let reply = self.ask(body, reply_of!(Merge)).await?;
        Ok(reply.changed)
    }
}

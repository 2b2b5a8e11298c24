//! Requests that anti-entropy sends to peers.

use annulus_proto::peer::v1::{Merge, MergeReason, ReadLeaves, ReadTree, reply, request};
use annulus_replica::hash_tree::{Block, Leaf, LeafKeys, PartRange, TheirPart};
use annulus_replica::replica::KeyAddress;
use annulus_replica::storage::{Sum, SumBlock};
use annulus_ring::{NodeId, PartitionId, RingEpoch};
use bytes::Bytes;
use prost::Message as _;
use tokio::time::Instant;

use super::super::{tree_wire, wire};
use super::{PeerFailure, Peers};

/// An answer, with the number of bytes that the request and the answer took.
#[derive(Debug, Clone)]
pub struct Weighed<T> {
    pub answer: T,
    pub bytes: usize,
}

impl Peers {
    /// Reads blocks of the peer's hash tree; `None`: the sum of its root equals `unless`.
    pub async fn tree_blocks(
        &self,
        to: NodeId,
        epoch: RingEpoch,
        partition: PartitionId,
        blocks: &[Block],
        unless: Option<Sum>,
        deadline: Instant,
    ) -> Result<Weighed<Option<Vec<SumBlock>>>, PeerFailure> {
        let read = ReadTree {
            partition: partition.0.into(),
            blocks: blocks.iter().map(|block| block.number()).collect(),
            unless_hash: unless.map(|sum| sum.hash),
            unless_keys: unless.map_or(0, |sum| sum.keys),
        };
        let asked = read.encoded_len();
        let body = request::Body::ReadTree(read);
        match self.ask(to, epoch, body, deadline).await? {
            reply::Body::Tree(reply) => {
                let bytes = asked + reply.encoded_len();
                let read = reply.blocks.iter().map(|block| SumBlock::decode(block));
                let answer = (!reply.same).then(|| read.collect::<Vec<_>>());
                let is_whole = answer
                    .as_ref()
                    .is_none_or(|read| read.len() == blocks.len());
                if !is_whole {
                    return Err(self.bad_answer(to, "other blocks than asked for"));
                }
                Ok(Weighed { answer, bytes })
            }
            other => Err(self.unexpected(to, &other)),
        }
    }

    /// Reads the keys of leaves of the peer's hash tree. The last leaves may be missing from the answer.
    pub async fn leaf_keys(
        &self,
        to: NodeId,
        epoch: RingEpoch,
        partition: PartitionId,
        leaves: &[Leaf],
        deadline: Instant,
    ) -> Result<Weighed<Vec<LeafKeys>>, PeerFailure> {
        let read = ReadLeaves {
            partition: partition.0.into(),
            leaves: leaves.iter().map(|leaf| leaf.number()).collect(),
            part: None,
        };
        let asked = read.encoded_len();
        let body = request::Body::ReadLeaves(read);
        match self.ask(to, epoch, body, deadline).await? {
            reply::Body::Leaves(reply) => {
                let bytes = asked + reply.encoded_len();
                let read = reply.leaves.into_iter().map(tree_wire::read_leaf);
                let bad = |refused| self.bad_answer(to, &format!("bad keys: {refused}"));
                let answer = read.collect::<Result<_, _>>().map_err(bad)?;
                Ok(Weighed { answer, bytes })
            }
            other => Err(self.unexpected(to, &other)),
        }
    }

    /// Reads part of a leaf that has very many keys; `None`: the part's sum equals `unless`.
    pub async fn leaf_part(
        &self,
        to: NodeId,
        epoch: RingEpoch,
        (partition, range): (PartitionId, &PartRange),
        unless: Sum,
        deadline: Instant,
    ) -> Result<Weighed<Option<TheirPart>>, PeerFailure> {
        let read = ReadLeaves {
            partition: partition.0.into(),
            leaves: vec![range.leaf.number()],
            part: Some(tree_wire::write_range(range, unless)),
        };
        let asked = read.encoded_len();
        let body = request::Body::ReadLeaves(read);
        match self.ask(to, epoch, body, deadline).await? {
            reply::Body::Leaves(reply) => {
                let bytes = asked + reply.encoded_len();
                let read = reply.leaves.into_iter().next().map(tree_wire::read_part);
                let Some(Ok(answer)) = read else {
                    return Err(self.bad_answer(to, "a bad part of a leaf"));
                };
                Ok(Weighed { answer, bytes })
            }
            other => Err(self.unexpected(to, &other)),
        }
    }

    /// Merges a state that anti-entropy found missing into the peer's. Returns whether that changed anything there.
    pub async fn repair(
        &self,
        to: NodeId,
        epoch: RingEpoch,
        address: &KeyAddress,
        state: Bytes,
        deadline: Instant,
    ) -> Result<bool, PeerFailure> {
        let body = request::Body::Merge(Merge {
            key: Some(wire::record_ref(address)),
            state,
            reason: MergeReason::AntiEntropy.into(),
            lifetime_ms: 0,
        });
        match self.ask(to, epoch, body, deadline).await? {
            reply::Body::Merge(reply) => Ok(reply.changed),
            other => Err(self.unexpected(to, &other)),
        }
    }
}

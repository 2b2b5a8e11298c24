//! Answers requests of anti-entropy. They have the lowest priority, and only a few run at a time.

use annulus_proto::model::{FieldRefused, RequestError};
use annulus_proto::peer::v1::{LeavesReply, ReadLeaves, ReadTree, TreeReply, reply};
use annulus_replica::hash_tree::MOST_OF_LEAF;
use annulus_replica::storage::Sum;
use bytes::Bytes;
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;

use super::{Admitted, Answer, RETRY_AFTER};
use crate::peer::{tree_wire, wire};

/// Most reads of hash trees that run at a time. More wait for their turn.
pub(super) const MAX_TREE_READS: usize = 4;

impl Admitted<'_> {
    pub(super) async fn read_tree(&self, read: ReadTree) -> Answer {
        let _permit = self.tree_permit().await?;
        let partition = wire::read_partition(read.partition)?;
        let blocks = tree_wire::read_blocks(&read.blocks)?;
        if let Some(hash) = read.unless_hash {
            let root = self
                .in_time(self.node.replica.tree_root(partition))
                .await??;
            let keys = read.unless_keys;
            if root == (Sum { hash, keys }) {
                let (same, blocks) = (true, Vec::new());
                return Ok(reply::Body::Tree(TreeReply { same, blocks }));
            }
        }
        let read = self.node.replica.tree_blocks(partition, blocks);
        let blocks = self.in_time(read).await??;
        Ok(reply::Body::Tree(TreeReply {
            same: false,
            blocks: blocks
                .iter()
                .map(|block| Bytes::from(block.encode()))
                .collect(),
        }))
    }

    pub(super) async fn read_leaves(&self, read: ReadLeaves) -> Answer {
        let _permit = self.tree_permit().await?;
        let partition = wire::read_partition(read.partition)?;
        let leaves = tree_wire::read_leaf_numbers(&read.leaves)?;
        let (replica, partitions) = (&self.node.replica, self.placement.partitions());
        if let Some(part) = read.part {
            let [leaf] = leaves[..] else {
                let reason = "must be the one that the part is of";
                return Err(FieldRefused::invalid("leaves", reason).into());
            };
            let (range, unless) = tree_wire::read_range(leaf, part);
            let found = replica.leaf_part(partitions, partition, &range, MOST_OF_LEAF);
            let found = self.in_time(found).await??;
            let leaves = vec![tree_wire::part(leaf, found, unless)];
            return Ok(reply::Body::Leaves(LeavesReply { leaves }));
        }
        let read = replica.leaf_keys(partitions, partition, leaves);
        let leaves = self.in_time(read).await??;
        let leaves = leaves.into_iter().map(tree_wire::leaf).collect();
        Ok(reply::Body::Leaves(LeavesReply { leaves }))
    }

    /// Waits for a read's turn, for half of its time at most. A refusal ends a whole comparison, which may have taken
    /// a thousand requests by then. And all owners begin theirs at once when this node returns.
    async fn tree_permit(&self) -> Result<SemaphorePermit<'_>, RequestError> {
        let patience = self.time_left() / 2;
        let permit = timeout(patience, self.node.tree_reads.acquire()).await;
        permit.ok().and_then(Result::ok).ok_or_else(|| {
            let message = format!("{MAX_TREE_READS} reads of Merkle trees are under way here");
            RequestError::overloaded(message, RETRY_AFTER)
        })
    }
}

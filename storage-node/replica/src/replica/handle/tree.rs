//! Reads of the hash trees, for anti-entropy and for counting keys.
//!
//! Like other reads, most fail on a vnode that lacks its data, and note any damage that they find.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use annulus_ring::{PartitionCount, PartitionId};
use futures::stream::{self, StreamExt as _};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Replica;
use crate::hash_tree::{Block, Leaf, LeafKeys, LeafPart, PartRange};
use crate::replica::queued::{Group, Operation};
use crate::replica::vnode::Vnode;
use crate::replica::{Amount, ReplicaError, stored_tree};
use crate::storage::{Engine, Sum, SumBlock};

/// Size of the records after which reading the keys of leaves ends, in bytes.
const LEAF_KEYS_BYTES: usize = 4 * 1024 * 1024;

/// Number of root blocks that are read at the same time to count keys.
const ROOTS_AT_ONCE: usize = 64;

impl Replica {
    /// Makes sure that this node's data has hash trees. Must be called before any partition is owned. If the data
    /// comes from a program without hash trees, this reads all of it once.
    pub async fn keep_trees(&self, partitions: PartitionCount) -> Result<(), ReplicaError> {
        self.on_engine(move |engine| {
            if stored_tree::are_kept(engine)? {
                return Ok(());
            }
            stored_tree::build(engine, partitions)
        })
        .await
    }

    /// Returns the checksum of a vnode's whole tree. It is equal on two nodes that hold the same data.
    pub async fn tree_root(&self, partition: PartitionId) -> Result<Sum, ReplicaError> {
        Ok(self.root_block(partition).await?.total())
    }

    /// Returns the number of keys that a vnode has records of, deleted ones included, also while it does not serve.
    pub async fn stored_keys(&self, partition: PartitionId) -> Result<u32, ReplicaError> {
        let root = self.read_root(self.shared.vnode(partition)?).await?;
        Ok(root.total().keys)
    }

    /// Returns the number of keys that have a value, over all vnodes that this node owns, and whether it is exact:
    /// for some time after a start it may include tombstones. It is cheap, because the hash trees count keys. After a
    /// start their roots must be read first; `None`: that took longer than `within`.
    pub async fn count_keys(&self, within: Duration) -> Option<(u64, bool)> {
        let vnodes = self.shared.vnodes.owned();
        let unread = vnodes.iter().filter(|vnode| vnode.tree_keys().is_none());
        let unread: Vec<_> = unread.cloned().collect();
        if !unread.is_empty() {
            let reads = unread.into_iter().map(|vnode| self.read_root(vnode));
            let reads = stream::iter(reads).buffer_unordered(ROOTS_AT_ONCE);
            // Roots that were read in this time are known at the next call.
            let _ = timeout(within, reads.for_each(|_| ready(()))).await;
        }
        let (mut keys, mut is_exact) = (0, true);
        for vnode in &vnodes {
            let all = u64::from(vnode.tree_keys()?);
            let deleted = vnode.deleted();
            keys += all.saturating_sub(deleted.amount().keys);
            is_exact &= deleted.is_exact();
        }
        Some((keys, is_exact))
    }

    /// Returns how many tombstones this node's replica of a partition still keeps, as far as they were counted.
    pub fn deleted(&self, partition: PartitionId) -> Amount {
        let vnode = self.shared.vnode(partition);
        vnode.map_or_default(|vnode| vnode.deleted().amount())
    }

    /// Returns blocks of a vnode's hash tree, in the requested order.
    pub async fn tree_blocks(
        &self,
        partition: PartitionId,
        blocks: Vec<Block>,
    ) -> Result<Vec<SumBlock>, ReplicaError> {
        if blocks == [Block::ROOT] {
            return Ok(vec![self.root_block(partition).await?]);
        }
        let vnode = self.shared.vnode(partition)?;
        let since = vnode.readable()?;
        let root = if blocks.contains(&Block::ROOT) {
            self.root_block(partition).await?
        } else {
            SumBlock::default()
        };
        let read = self.read_from(&vnode, move |engine| {
            let one = |block: Block| match block {
                Block::ROOT => Ok(root.clone()),
                block => stored_tree::block(engine, partition, block),
            };
            blocks.into_iter().map(one).collect()
        });
        let found = read.await?;
        vnode.still_readable(since)?;
        Ok(found)
    }

    /// Returns a block over what a vnode holds so far, even while it is filled. It shows what the vnode has, but not
    /// what it lacks.
    pub async fn tree_block_so_far(
        &self,
        partition: PartitionId,
        block: Block,
    ) -> Result<SumBlock, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        if block == Block::ROOT {
            return self.read_root(vnode).await;
        }
        let read = move |engine: &dyn Engine| stored_tree::block(engine, partition, block);
        self.read_from(&vnode, read).await
    }

    /// Returns the keys of leaves, in the requested order; for crowded leaves without the keys. After some MiB the
    /// remaining leaves are left out, but at least one is returned.
    pub async fn leaf_keys(
        &self,
        partitions: PartitionCount,
        partition: PartitionId,
        leaves: Vec<Leaf>,
    ) -> Result<Vec<LeafKeys>, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        let since = vnode.readable()?;
        let read = self.read_from(&vnode, move |engine| {
            let (mut found, mut bytes) = (Vec::with_capacity(leaves.len()), 0);
            for leaf in leaves {
                let range = leaf.range(partitions, partition);
                let keys = stored_tree::leaf_keys(engine, leaf, &range, &mut bytes)?;
                found.push(keys);
                if bytes > LEAF_KEYS_BYTES {
                    break;
                }
            }
            Ok(found)
        });
        let found = read.await?;
        vnode.still_readable(since)?;
        for leaf in found.iter().filter(|leaf| leaf.keys.is_none()) {
            // The caller learns which leaf is damaged; the vnode is marked for a rebuild.
            let _ = self.damaged(&vnode, format!("a record of {:?}", leaf.leaf));
        }
        Ok(found)
    }

    /// Returns the first keys in a part of a leaf that has very many keys, `most` at most.
    pub async fn leaf_part(
        &self,
        partitions: PartitionCount,
        partition: PartitionId,
        wanted: &PartRange,
        most: usize,
    ) -> Result<LeafPart, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        let since = vnode.readable()?;
        let range = wanted.range(partitions, partition);
        let read = move |engine: &dyn Engine| stored_tree::leaf_part(engine, &range, most);
        let found = self.read_from(&vnode, read).await?;
        vnode.still_readable(since)?;
        if found.keys.is_none() {
            // As in [`Self::leaf_keys`], the vnode is marked for a rebuild.
            let _ = self.damaged(&vnode, format!("a record of {:?}", wanted.leaf));
        }
        Ok(found)
    }

    async fn root_block(&self, partition: PartitionId) -> Result<SumBlock, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        let since = vnode.readable()?;
        let root = self.read_root(vnode.clone()).await?;
        // The contents of a vnode that is still being filled must not be compared.
        vnode.still_readable(since)?;
        Ok(root)
    }

    async fn read_root(&self, vnode: Arc<Vnode>) -> Result<SumBlock, ReplicaError> {
        if let Some(root) = vnode.root() {
            return Ok(root);
        }
        let (partition, (reply, answer)) = (vnode.partition(), oneshot::channel());
        let read = Operation::errand(Group::Shared, move |it| it.read_root(&vnode), reply);
        self.shared.enqueue(partition, read)?;
        answer
            .await
            .unwrap_or(Err(ReplicaError::Stopped { applied: false }))
    }
}

//! The results of a simulated node's comparisons and scrubs.

use std::collections::BTreeMap;

use annulus_replica::replica::ReplicaError;
use annulus_replica::storage::Sum;
use annulus_ring::PartitionId;

use super::SimNode;

impl SimNode {
    /// Returns the root sum of the hash tree of each partition that the node owns: hash and number of keys.
    ///
    /// # Errors
    /// When the node is down or can't read them.
    pub async fn trees(&self) -> Result<BTreeMap<PartitionId, Sum>, ReplicaError> {
        let running = self.running.lock().clone();
        let running = running.ok_or(ReplicaError::Stopped { applied: false })?;
        let mut trees = BTreeMap::new();
        for vnode in running.parts.replica.vnodes() {
            let root = running.parts.replica.tree_root(vnode.partition).await?;
            trees.insert(vnode.partition, root);
        }
        Ok(trees)
    }

    /// Returns how many vnodes the node has scrubbed so far, and how many wrong sums it has found in their hash trees.
    pub fn scrubbed(&self) -> (u64, u64) {
        self.metrics.scrub.found()
    }

    /// Returns how many keys the node's comparisons have transferred so far, and how many of these transfers were
    /// useless.
    pub fn repaired(&self) -> (u64, u64) {
        self.metrics.anti_entropy.repaired()
    }
}

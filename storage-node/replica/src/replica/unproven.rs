//! The leaves in which a vnode may lack acknowledged writes, because its sources could not give them.
//!
//! Invariant (I10): a vnode answers for no key of such a leaf, and for all others. It takes merges everywhere. A leaf is
//! on disk as unproven before the progress that has skipped it.
//!
//! Not here: getting the leaves from other owners, and accepting their loss (`rebuild`).

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_ring::PartitionId;

use super::error::ReplicaError;
use super::handle::Replica;
use super::stage::StageChange;
use super::vnode::Vnode;
use crate::hash_tree::{Leaves, decode_leaves, encode_leaves};
use crate::storage::{Batch, Engine, EngineError, PerPartition, Persistence, Space};

/// The records of vnodes with unproven leaves.
pub(super) const UNPROVEN: PerPartition = PerPartition(b"unproven/");

impl Replica {
    /// Returns the leaves in which a vnode may lack acknowledged writes.
    pub fn unproven(&self, partition: PartitionId) -> Result<Leaves, ReplicaError> {
        Ok(self.shared.vnode(partition)?.unproven())
    }

    /// Returns the same of a replica that this node may not hold any more.
    pub fn unproven_on_disk(&self, partition: PartitionId) -> Leaves {
        let vnode = self.shared.vnodes.on_disk(partition);
        vnode.map_or_default(|vnode| vnode.unproven())
    }

    /// Makes a vnode refuse the keys of these leaves. On disk when this returns.
    pub async fn doubt_leaves(
        &self,
        partition: PartitionId,
        incarnation: u64,
        leaves: Leaves,
    ) -> Result<(), ReplicaError> {
        if leaves.is_subset(&self.unproven(partition)?) {
            return Ok(());
        }
        self.change(partition, incarnation, StageChange::DoubtLeaves(leaves))
            .await
    }

    /// Makes a vnode answer for the keys of these leaves again. On disk when this returns, and all answered merges with it.
    pub async fn trust_leaves(
        &self,
        partition: PartitionId,
        incarnation: u64,
        leaves: Leaves,
    ) -> Result<(), ReplicaError> {
        if leaves.is_empty() {
            return Ok(());
        }
        self.change(partition, incarnation, StageChange::TrustLeaves(leaves))
            .await
    }
}

/// Replaces the unproven leaves of a vnode. Only the partition's committer may call it.
pub(super) fn set(engine: &dyn Engine, vnode: &Vnode, leaves: Leaves) -> Result<(), EngineError> {
    let (key, mut batch) = (UNPROVEN.key(vnode.partition()), Batch::new());
    if leaves.is_empty() {
        batch.delete(Space::Meta, key);
    } else {
        batch.put(Space::Meta, key, encode_leaves(&leaves));
    }
    engine.write(&batch, Persistence::Synced)?;
    vnode.set_unproven(leaves);
    Ok(())
}

/// Gives the vnodes the leaves that an earlier run has stored.
pub(super) fn load(
    engine: &dyn Engine,
    vnodes: &BTreeMap<PartitionId, Arc<Vnode>>,
) -> Result<(), EngineError> {
    let operation = "read the unproven leaves of a vnode";
    for entry in UNPROVEN.all(engine)? {
        let leaves = decode_leaves(&entry.value).map_err(|error| EngineError::Corruption {
            operation,
            detail: error.to_string(),
        })?;
        if let Some(vnode) = vnodes.get(&UNPROVEN.partition(&entry.key, operation)?) {
            vnode.set_unproven(leaves);
        }
    }
    Ok(())
}

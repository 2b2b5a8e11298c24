//! How far a vnode has removed the tombstones of each keyspace.
//!
//! Invariant: no tombstone that a vnode has removed covered a write that is later than its *horizon*. The horizon is in
//! the log write of the removal, and passes to the vnodes that are filled from this one.
//!
//! So a later write can't be a deleted one. An earlier one that the vnode lacks can, unless it comes from a replica that
//! took part in all removals. Not here: what follows for hints (`hints`) and older disks (`rebuild`).

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_causality::{KeyState, MAX_SKEW_MS};
use annulus_proto::model::KeyspaceName;
use annulus_ring::PartitionId;
use bytes::Bytes;

use super::address::KeyAddress;
use super::commit_batch::CommitBatch;
use super::error::ReplicaError;
use super::handle::Replica;
use super::vnode::Vnode;
use crate::storage::{Batch, Engine, EngineError, PerPartition, Space};

/// The records of the vnodes' horizons, in JSON.
pub(super) const HORIZONS: PerPartition = PerPartition(b"horizons/");

/// A vnode's horizons in milliseconds since 1970, by the stored names of keyspaces.
pub type Horizons = BTreeMap<String, u64>;

impl Replica {
    /// Returns the horizon of a keyspace in a partition; 0: no tombstone was removed. Fails while the vnode is filled.
    pub fn horizon_ms(
        &self,
        partition: PartitionId,
        keyspace: &KeyspaceName,
    ) -> Result<u64, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        vnode.serving()?;
        let horizon = vnode.horizons.lock().get(keyspace.as_str()).copied();
        Ok(horizon.unwrap_or(0))
    }
}

/// Raises the horizon over a record that the batch removes. In `strong` keyspaces, ballots keep old states out.
pub(super) fn pass(
    vnode: &Vnode,
    address: &KeyAddress,
    removed: &KeyState,
    batch: &mut CommitBatch,
) {
    let keyspace = address.keyspace();
    let Some(ended_ms) = removed.ended_at_ms().filter(|_| !keyspace.is_strong()) else {
        return;
    };
    // A delete's context may cover a write that a faster clock has stamped.
    let passed_ms = ended_ms.saturating_add(MAX_SKEW_MS);
    let mut horizons = vnode.horizons.lock();
    if horizons.get(keyspace.name.as_str()) < Some(&passed_ms) {
        horizons.insert(keyspace.name.as_str().to_owned(), passed_ms);
        batch.put_meta(keyspace, HORIZONS.key(vnode.partition()), encode(&horizons));
    }
}

/// Drops the horizon of a deleted keyspace. The next record that is written lacks it, too.
pub(super) fn forget(vnode: &Vnode, keyspace: &KeyspaceName) {
    vnode.horizons.lock().remove(keyspace.as_str());
}

/// Raises the horizons of a vnode to those of the sources that it was filled from.
pub(super) fn inherit(vnode: &Vnode, batch: &mut Batch) {
    let told = vnode.rebuilding().map_or_default(|it| it.horizons);
    if told.is_empty() {
        return;
    }
    let mut horizons = vnode.horizons.lock();
    for (keyspace, (told_ms, _)) in told {
        let own_ms = horizons.entry(keyspace).or_default();
        *own_ms = told_ms.max(*own_ms);
    }
    let key = HORIZONS.key(vnode.partition());
    batch.put(Space::Meta, key, encode(&horizons));
}

/// Gives the vnodes the horizons that an earlier run has stored.
pub(super) fn load(
    engine: &dyn Engine,
    vnodes: &BTreeMap<PartitionId, Arc<Vnode>>,
) -> Result<(), EngineError> {
    let operation = "read the horizons of a vnode";
    for entry in HORIZONS.all(engine)? {
        let horizons = serde_json::from_slice(&entry.value);
        let horizons = horizons.map_err(|error| EngineError::Corruption {
            operation,
            detail: error.to_string(),
        })?;
        if let Some(vnode) = vnodes.get(&HORIZONS.partition(&entry.key, operation)?) {
            *vnode.horizons.lock() = horizons;
        }
    }
    Ok(())
}

fn encode(horizons: &Horizons) -> Bytes {
    let text = serde_json::to_vec(horizons);
    text.expect("names and numbers become JSON").into()
}

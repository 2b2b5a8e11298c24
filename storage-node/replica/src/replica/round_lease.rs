//! Stores the end of a vnode's lease of rounds: after a start, the vnode refuses all ballots below it.
//!
//! On disk there is a record for each vnode:
//! `format (1) | vnode (8, little-endian) | end of its lease (8, little-endian)`.
//! A record of another vnode is about data that no longer exists, and is ignored.

use annulus_causality::VnodeId;
use annulus_ring::PartitionId;
use bytes::Bytes;

use super::vnode::Vnode;
use crate::mistake::{self, Mistake};
use crate::storage::{Batch, Engine, EngineError, PerPartition, Space, recovery};

/// The records of the leases.
pub(super) const LEASES: PerPartition = PerPartition(b"rounds/");
const FORMAT: u8 = 1;

/// Adds to a batch that the lease of a vnode's rounds holds under its new id, too.
pub(super) fn hand_over_lease(
    engine: &dyn Engine,
    batch: &mut Batch,
    partition: PartitionId,
    (old, new): (VnodeId, VnodeId),
) -> Result<(), EngineError> {
    let end = read_lease(engine, partition, old)?;
    if end > 0 {
        batch.put(Space::Meta, LEASES.key(partition), record_of(new, end));
    }
    Ok(())
}

/// Returns the round below which the owner that this vnode replaces may have promised; `None`: there are no such
/// promises, or the vnode serves already.
pub(super) fn inherited(vnode: &Vnode) -> Option<u64> {
    let end = vnode.rebuilding()?.inherited_promises;
    (end > 0).then_some(end)
}

/// Adds the first lease of a vnode that begins to serve to a batch: it refuses all rounds that it has [`inherited`].
pub(super) fn inherit_promises(batch: &mut Batch, vnode: &Vnode) {
    if let Some(end) = inherited(vnode) {
        let record = record_of(vnode.vnode_id(), end);
        batch.put(Space::Meta, LEASES.key(vnode.partition()), record);
    }
}

/// Encodes the record of a lease.
pub(super) fn record_of(vnode: VnodeId, end: u64) -> Bytes {
    let record = [&[FORMAT][..], &vnode.0.to_le_bytes(), &end.to_le_bytes()];
    record.concat().into()
}

/// Reads the end of the vnode's lease; 0: it has promised nothing yet.
pub(super) fn read_lease(
    engine: &dyn Engine,
    partition: PartitionId,
    vnode: VnodeId,
) -> Result<u64, EngineError> {
    let Some(record) = LEASES.get(engine, partition)? else {
        return Ok(0);
    };
    let numbers = record.strip_prefix(&[FORMAT]).and_then(|rest| {
        let (of, end) = rest.split_first_chunk()?;
        let end = u64::from_le_bytes(end.try_into().ok()?);
        Some((u64::from_le_bytes(*of), end))
    });
    match numbers {
        Some((of, end)) if of == vnode.0 && !mistake::is_made(Mistake::PromisesForgotten) => {
            Ok(end)
        }
        Some(_) => Ok(0),
        None => Err(recovery::unreadable(
            "read the lease of a vnode's rounds",
            &record,
            FORMAT,
        )),
    }
}

//! The stored record of a vnode: its id and its lease of key epochs, by partition.

use annulus_causality::{CodecError, VnodeClock, VnodeId, VnodeRecord};
use annulus_ring::PartitionId;

use crate::entropy::Randomness;
use crate::mistake::{self, Mistake};
use crate::storage::{Batch, Engine, EngineError, Entry, PerPartition, Persistence, Space};

/// The records of the vnodes.
pub(super) const VNODES: PerPartition = PerPartition(b"vnode/");

/// Returns a partition with the clock of its new vnode, under an id that no vnode of any cluster has had.
pub(super) fn first_clock(
    partition: PartitionId,
    randomness: &dyn Randomness,
) -> (PartitionId, VnodeClock) {
    let old = mistake::is_made(Mistake::RestoredUnderOldIds).then(|| u64::from(partition.0) + 1);
    let id = VnodeId(old.unwrap_or_else(|| randomness.u64()));
    (partition, VnodeClock::create(id))
}

/// Grants each clock the lease that it needs, with one fsync for all.
pub(super) fn lease_all(
    engine: &dyn Engine,
    clocks: &mut [(PartitionId, VnodeClock)],
) -> Result<(), EngineError> {
    let mut batch = Batch::new();
    let mut leases = Vec::with_capacity(clocks.len());
    for (partition, clock) in clocks.iter() {
        let lease = clock.needs_lease();
        if let Some(lease) = &lease {
            put_record(&mut batch, *partition, lease);
        }
        leases.push(lease);
    }
    if !batch.is_empty() {
        engine.write(&batch, Persistence::Synced)?;
    }
    for ((_, clock), lease) in clocks.iter_mut().zip(leases) {
        if let Some(lease) = lease {
            clock.lease_granted(&lease);
        }
        leave_out_rule(clock);
    }
    Ok(())
}

/// Turns off a rule of event creation, for simulations that show that each rule is needed.
#[cfg(feature = "simulation")]
pub(super) fn leave_out_rule(clock: &mut VnodeClock) {
    if let Some(rule) = crate::mistake::rule_left_out() {
        *clock = clock.clone().without(Some(rule));
    }
}

#[cfg(not(feature = "simulation"))]
pub(super) fn leave_out_rule(_: &mut VnodeClock) {}

pub(super) fn put_record(batch: &mut Batch, partition: PartitionId, record: &VnodeRecord) {
    batch.put(Space::Meta, VNODES.key(partition), record.encode());
}

pub(super) fn decode_record(entry: &Entry) -> Result<(PartitionId, VnodeRecord), EngineError> {
    let operation = "read a vnode's record";
    let partition = VNODES.partition(&entry.key, operation)?;
    let record = VnodeRecord::decode(&entry.value).map_err(|error| {
        let detail = error.to_string();
        match error {
            CodecError::UnknownFormat { .. } => EngineError::Newer { operation, detail },
            _ => EngineError::Corruption { operation, detail },
        }
    })?;
    Ok((partition, record))
}

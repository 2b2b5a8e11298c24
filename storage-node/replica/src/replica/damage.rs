//! Handling of vnodes whose data can't be read or trusted: the damage is noted, and the vnode is rebuilt.

use annulus_causality::KeyState;
use bytes::Bytes;

use super::error::ReplicaError;
use super::metrics::ReplicaMetrics;
use super::record;
use super::vnode::Vnode;
use crate::mistake::{self, Mistake};
use crate::storage::EngineError;

/// Marks a vnode for a rebuild under a new id if it can't name events any more, because its record was rolled back or
/// its key epochs are used up.
pub(super) fn sound<T>(vnode: &Vnode, done: Result<T, ReplicaError>) -> Result<T, ReplicaError> {
    if let Err(ReplicaError::VnodeUnsound { partition, error }) = &done
        && !error.is_retryable()
    {
        tracing::error!(%partition, %error, "vnode is to be rebuilt");
        vnode.mark_for_rebuild();
    }
    done
}

/// Decodes what the engine returned for a key. Damage is counted, reported and noted.
pub(super) fn decode_read(
    vnode: &Vnode,
    stored: &Bytes,
    read: Result<Option<Bytes>, EngineError>,
    metrics: &ReplicaMetrics,
) -> Result<Option<KeyState>, ReplicaError> {
    let decode = |found: Option<Bytes>| found.map(|bytes| record::decode(stored, &bytes));
    let state = read.and_then(|found| decode(found).transpose());
    if matches!(state, Err(EngineError::Corruption { .. }))
        && mistake::is_made(Mistake::DamageReadsAsAbsent)
    {
        return Ok(None);
    }
    intact(vnode, state, metrics)
}

/// Passes on what the engine returned for a vnode. Damage is counted, reported and noted.
pub(super) fn intact<T>(
    vnode: &Vnode,
    read: Result<T, EngineError>,
    metrics: &ReplicaMetrics,
) -> Result<T, ReplicaError> {
    read.map_err(|error| match error {
        EngineError::Corruption { detail, .. } => damaged(vnode, detail, metrics),
        error => error.into(),
    })
}

/// Counts, reports and notes damage in a vnode, and returns the error for it.
pub(super) fn damaged(vnode: &Vnode, detail: String, metrics: &ReplicaMetrics) -> ReplicaError {
    let partition = vnode.partition();
    metrics.corrupt_records.inc();
    tracing::error!(%partition, detail, "a stored record is damaged");
    vnode.note_damage();
    ReplicaError::Corrupt { partition, detail }
}

//! Keeps the stamp of a vnode's last typed change over a restart.
//!
//! If all clocks were set back, only this stamp tells the vnode that a deletion may cover its next members. It is
//! stored rounded up, so that a busy vnode seldom writes it, and in the same log write as the change.
//!
//! If this timestamp or the key's record is from the future, the owner reads that record from a quorum before it adds
//! members. If the cut does reach into the future for this vnode, other owners would refuse a timestamp above it, so
//! the update is rejected and goes to the next owner. A key's only owner takes a timestamp above the cut.

use annulus_causality::HlcStamp;
use bytes::Bytes;

use super::commit_batch::CommitBatch;
use super::vnode::Vnode;
use crate::keyspace::Keyspace;
use crate::storage::{Engine, EngineError, PerPartition};

/// The records of the vnodes' last stamps.
pub(super) const LAST_STAMPS: PerPartition = PerPartition(b"last-stamp/");

/// Milliseconds to which a stored stamp is rounded up. A restart usually takes longer, so no later stamp is ahead.
const ROUNDED_TO_MS: u64 = 100;

/// Returns the stamp of a vnode's last change, or a slightly later one if that was made in an earlier run.
pub(super) fn get(engine: &dyn Engine, vnode: &Vnode) -> Result<HlcStamp, EngineError> {
    let latest = vnode.crowds.lock().latest;
    if latest != HlcStamp::default() {
        return Ok(latest);
    }
    let record = LAST_STAMPS.get(engine, vnode.partition())?;
    let stored = record.and_then(|record| record[..].try_into().ok().map(u64::from_le_bytes));
    Ok(HlcStamp(stored.unwrap_or_default()))
}

/// Notes that a change in this keyspace has moved a vnode's last stamp.
pub(super) fn set(
    vnode: &Vnode,
    (before, after): (HlcStamp, HlcStamp),
    keyspace: &Keyspace,
    batch: &mut CommitBatch,
) {
    vnode.crowds.lock().latest = after;
    let rounded = rounded_up(after);
    if rounded > rounded_up(before) {
        let record = Bytes::copy_from_slice(&rounded.0.to_le_bytes());
        batch.put_meta(keyspace, LAST_STAMPS.key(vnode.partition()), record);
    }
}

/// Returns the last stamp before the next multiple of [`ROUNDED_TO_MS`].
fn rounded_up(stamp: HlcStamp) -> HlcStamp {
    let next_ms = (stamp.ms() / ROUNDED_TO_MS + 1) * ROUNDED_TO_MS;
    HlcStamp(HlcStamp::at_ms(next_ms).0 - 1)
}

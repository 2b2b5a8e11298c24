//! The state of a key before an operation, as the earlier operations left it, whether it is on disk yet or not.
//!
//! Invariant: a committer never waits for a slow disk read, because all operations of its partitions wait for it. It
//! reads a record from disk only after another thread has just read it, so that it is cached.

use std::sync::Arc;

use annulus_causality::KeyState;

use super::address::KeyAddress;
use super::caches::state_read;
use super::commit_batch::CommitBatch;
use super::committer::Committer;
use super::error::ReplicaError;
use super::queued::Asked;
use super::vnode::Vnode;
use crate::storage::InMemory;

/// The result of looking up a key in memory.
pub(super) enum Before {
    /// The key's state; `None`: it has no record.
    Known(Option<Arc<KeyState>>),
    /// The record is not in memory; the disk must be read.
    OnDisk,
}

impl Committer {
    /// Looks the key up in memory; or also on disk, if another thread has just read it there (`was_read`).
    pub(super) fn before<R>(
        &self,
        address: &KeyAddress,
        asked: &Asked<R>,
        batch: &CommitBatch,
    ) -> Result<Before, ReplicaError> {
        let (stored, vnode) = (address.stored(), &asked.vnode);
        if asked.was_read || batch.state(stored).is_some() {
            return Ok(Before::Known(self.local_state(address, vnode, batch)?));
        }
        let read = match self.engine.get_in_memory(address.space(), stored) {
            Ok(InMemory::NeedsDisk) => return Ok(Before::OnDisk),
            Ok(InMemory::Known(found)) => Ok(found),
            Err(error) => Err(error),
        };
        let state = state_read(vnode, address, read, &self.metrics)?;
        Ok(Before::Known(state.map(Arc::new)))
    }

    /// Looks the key up in memory and on disk.
    pub(super) fn local_state(
        &self,
        address: &KeyAddress,
        vnode: &Vnode,
        batch: &CommitBatch,
    ) -> Result<Option<Arc<KeyState>>, ReplicaError> {
        let stored = address.stored();
        if let Some(state) = batch.state(stored) {
            return Ok(state.clone());
        }
        let read = self.engine.get(address.space(), stored);
        let state = state_read(vnode, address, read, &self.metrics)?;
        Ok(state.map(Arc::new))
    }
}

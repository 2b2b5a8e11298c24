//! Records that are stored next to the clients' data, such as hints. A partition's committer writes them, with the
//! same fsync as the data.
//!
//! The work runs on the partition's committer. Nothing else changes the partition's records meanwhile, so the work
//! may read, decide and write. It sees the writes of earlier operations in the same group.
//!
//! Not here: the meaning of the records (`hints`). Ownership is not checked, because a node also keeps writes for
//! partitions that it does not own.

use bytes::Bytes;

use super::commit_batch::CommitBatch;
use super::error::ReplicaError;
use crate::storage::{Engine, EngineError, Space};

/// The records that such work may read and change. It must read first: if it fails after a change, that change stays
/// in the group.
pub struct SideRecords<'group> {
    pub(super) engine: &'group dyn Engine,
    pub(super) batch: &'group mut CommitBatch,
}

impl SideRecords<'_> {
    /// Returns a record as the earlier operations left it.
    pub fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.batch.aside(self.engine, space, key)
    }

    /// Sets a record next to the data.
    pub fn put(&mut self, space: Space, key: Bytes, record: Bytes) {
        self.batch.put_aside(space, key, Some(record));
    }

    /// Removes a record next to the data.
    pub fn delete(&mut self, space: Space, key: Bytes) {
        self.batch.put_aside(space, key, None);
    }
}

type Work = Box<dyn FnOnce(&mut SideRecords<'_>) -> Result<(), ReplicaError> + Send>;

/// Work that waits in the committer's queue.
pub(super) struct Aside {
    /// Size for the limits of the queue and of a group, in bytes.
    pub(super) bytes: usize,
    /// Whether it adds data, and so must be refused on a disk that is nearly full.
    pub(super) grows: bool,
    pub(super) work: Work,
}

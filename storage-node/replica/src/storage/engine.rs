//! The interface of a storage engine: ordered keys and values in several key spaces, atomic batches, and an fsync on
//! request.
//!
//! Invariants that every engine guarantees, tested by one suite (`conformance`):
//! - a batch is applied completely or not at all, even after a crash;
//! - a batch written with [`Persistence::Synced`] and answered `Ok` survives a crash, and so does everything written
//!   before it;
//! - a read or scan that finds damage fails with [`EngineError::Corruption`]: it never reports a key as absent if it
//!   can't know.
//!
//! Calls block. Code on an async worker must use [`super::io_pool`] or the committer. Not here: the meaning of the
//! bytes (`key_encoding`, `replica`), and who may write when.

use bytes::Bytes;

/// One of the engine's key spaces. They share the log, so a batch may change several of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Space {
    /// Clients' keys.
    Data,
    /// The node's own records, such as vnodes and the restart count.
    Meta,
    /// Hints: writes that are kept for other nodes.
    Hints,
    /// Hash trees over the clients' keys, as blocks of checksums (`sum_block`).
    Tree,
    /// Clients' keys in caches. When the space is full, the oldest files are deleted as a whole
    /// ([`Engine::limit_cache`]). So an earlier record of a key is never deleted after a later one.
    Cache,
}

impl Space {
    /// All key spaces.
    pub const ALL: [Self; 5] = [Self::Data, Self::Meta, Self::Hints, Self::Tree, Self::Cache];

    /// Returns its name on disk and in errors.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Meta => "meta",
            Self::Hints => "hints",
            Self::Tree => "tree",
            Self::Cache => "cache",
        }
    }
}

/// The point at which a write returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Persistence {
    /// After the write is in the log and the log is on disk (fsync).
    Synced,
    /// After the write is in the log; the operating system writes it to disk later.
    Buffered,
}

/// One change of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Sets a key.
    Put(Space, Bytes, Bytes),
    /// Removes a key, if it exists.
    Delete(Space, Bytes),
    /// Merges a change into the block of checksums under that key in [`Space::Tree`], without reading it.
    Combine(Bytes, Bytes),
    /// Removes all keys from the first one (included) to the second one (excluded).
    DeleteRange(Space, Bytes, Bytes),
}

/// Changes that are applied together, in order.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    changes: Vec<Change>,
    bytes: usize,
    growth: i64,
}

impl Batch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a batch that sets one of the node's own records.
    pub fn of_meta(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        let mut batch = Self::new();
        batch.put(Space::Meta, key, value);
        batch
    }

    /// Sets a key.
    pub fn put(&mut self, space: Space, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        let (key, value) = (key.into(), value.into());
        self.bytes += key.len() + value.len();
        self.changes.push(Change::Put(space, key, value));
    }

    /// Notes the size of a record of [`Space::Data`] before and after this batch, in bytes, for [`Engine::shrink`].
    pub fn note_sizes(&mut self, before: usize, after: usize) {
        self.growth += after.cast_signed() as i64 - before.cast_signed() as i64;
    }

    /// Returns by how many bytes the data grows, as far as that was noted.
    pub fn growth(&self) -> i64 {
        self.growth
    }

    /// Removes a key.
    pub fn delete(&mut self, space: Space, key: impl Into<Bytes>) {
        let key = key.into();
        self.bytes += key.len();
        self.changes.push(Change::Delete(space, key));
    }

    /// Merges a change (`sum_block`) into a block of [`Space::Tree`]; an absent block counts as empty.
    pub fn combine(&mut self, key: impl Into<Bytes>, change: impl Into<Bytes>) {
        let (key, change) = (key.into(), change.into());
        self.bytes += key.len() + change.len();
        self.changes.push(Change::Combine(key, change));
    }

    /// Removes all keys from `start` (included) to `end` (excluded), however many there are.
    pub fn delete_range(&mut self, space: Space, start: impl Into<Bytes>, end: impl Into<Bytes>) {
        let (start, end) = (start.into(), end.into());
        self.bytes += start.len() + end.len();
        self.changes.push(Change::DeleteRange(space, start, end));
    }

    /// Returns the changes, in order.
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Returns the size of all keys and values, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the batch has no changes.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}

/// A range of keys, from `start` (included) to `end` (excluded; `None`: to the last key).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyRange {
    /// First key that belongs to the range.
    pub start: Vec<u8>,
    /// First key after the range.
    pub end: Option<Vec<u8>>,
}

impl KeyRange {
    /// Returns the range of all keys that begin with `prefix`.
    pub fn with_prefix(prefix: &[u8]) -> Self {
        let raised = prefix.iter().rposition(|byte| *byte < 0xff);
        Self {
            start: prefix.to_vec(),
            end: raised.map(|at| [&prefix[..at], &[prefix[at] + 1]].concat()),
        }
    }

    /// Returns whether no key belongs to the range.
    pub fn is_empty(&self) -> bool {
        self.end.as_ref().is_some_and(|end| *end <= self.start)
    }

    /// Returns the part of this range that a scan meets after `key`.
    #[must_use]
    pub fn beyond(&self, key: &[u8], direction: Direction) -> Self {
        match direction {
            Direction::Forward => self.after(key),
            Direction::Backward => self.before(key),
        }
    }

    /// Returns the part of this range after `key`.
    #[must_use]
    pub fn after(&self, key: &[u8]) -> Self {
        let mut start = key.to_vec();
        start.push(0);
        Self {
            start: start.max(self.start.clone()),
            end: self.end.clone(),
        }
    }

    /// Returns the part of this range before `key`.
    #[must_use]
    pub fn before(&self, key: &[u8]) -> Self {
        let end = match &self.end {
            Some(end) if **end < *key => end.clone(),
            _ => key.to_vec(),
        };
        Self {
            start: self.start.clone(),
            end: Some(end),
        }
    }
}

/// Limits for the result of one scan. It ends at the first limit that is reached, but returns at least one entry if
/// there is any.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScanLimit {
    /// Most entries.
    pub entries: usize,
    /// Most bytes of keys and values.
    pub bytes: usize,
}

impl ScanLimit {
    /// No limit. Only for ranges that are known to be small.
    pub const ALL: Self = Self {
        entries: usize::MAX,
        bytes: usize::MAX,
    };

    /// The first entry only.
    pub const ONE: Self = Self {
        entries: 1,
        bytes: usize::MAX,
    };

    /// Returns what is left of these limits after a scan has found these entries.
    #[must_use]
    pub fn less(self, found: &[Entry]) -> Self {
        let bytes = found.iter().map(Entry::bytes).sum();
        Self {
            entries: self.entries.saturating_sub(found.len()),
            bytes: self.bytes.saturating_sub(bytes),
        }
    }
}

/// The order in which a scan returns keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Ascending, from the start of the range.
    Forward,
    /// Descending, from its end.
    Backward,
}

/// A key and its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Key.
    pub key: Bytes,
    /// Value.
    pub value: Bytes,
}

impl Entry {
    /// Returns the size of key and value, in bytes.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }
}

/// The result of a lookup that must not read the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InMemory {
    /// The value, or that the key is absent.
    Known(Option<Bytes>),
    /// The value is not in memory: call [`Engine::get`] where blocking is allowed.
    NeedsDisk,
}

/// The engine's estimates about itself, for people, metrics and the pace of work. No result may depend on them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EngineEstimates {
    /// Number of keys in [`Space::Data`].
    pub keys: u64,
    /// Size of the data on disk (in memory, for an engine without a disk), in bytes.
    pub bytes: u64,
    /// Size of [`Space::Cache`], which is part of `bytes`.
    pub cache_bytes: u64,
    /// Size of the memtables, in bytes.
    pub memtable_bytes: u64,
    /// Size of the block cache's content, in bytes.
    pub block_cache_bytes: u64,
    /// Size of the record cache's content, in bytes.
    pub record_cache_bytes: u64,
    /// Number of bytes that compactions still have to rewrite.
    pub compaction_pending_bytes: u64,
    /// Number of running compactions.
    pub compactions_running: u64,
    /// Whether writes are delayed until compaction catches up.
    pub write_stalled: bool,
    /// Number of failed flushes and compactions since the start; [`Engine::lasting_damage`] counts as one.
    pub background_errors: u64,
}

/// The error of a storage engine. After a failed [`Engine::write`] nobody knows what is on disk: the process must not
/// acknowledge anything more, and must restart (`docs/design/storage.md`).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// Stored data is damaged. Retrying does not help: the replica must be rebuilt from others.
    #[error("{operation}: stored data is damaged: {detail}")]
    Corruption {
        /// The operation that failed.
        operation: &'static str,
        /// The engine's own message.
        detail: String,
    },
    /// A newer program wrote the data. It is not damaged, so it must not be dropped or replaced.
    #[error(
        "{operation}: a newer program wrote this data ({detail}); nothing was changed: start the newer program again"
    )]
    Newer {
        /// The operation that failed.
        operation: &'static str,
        /// The content that this program does not know.
        detail: String,
    },
    /// The disk is full. The node must be restarted after space was freed.
    #[error("{operation}: no space left on the disk: {detail}")]
    NoSpace {
        /// The operation that failed.
        operation: &'static str,
        /// The engine's own message.
        detail: String,
    },
    /// The disk or the file system failed.
    #[error("{operation}: {detail}")]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The engine's own message.
        detail: String,
    },
    /// Another process has the data open.
    #[error("{operation}: the data is in use by another process: {detail}")]
    InUse {
        /// The operation that failed.
        operation: &'static str,
        /// The engine's own message.
        detail: String,
    },
}

/// A storage engine. The module lists the guarantees that each implementation must give.
pub trait Engine: Send + Sync + 'static {
    /// Returns the value of a key. May read the disk.
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// Returns the value of a key if it can be found without the disk. Never blocks on the disk.
    fn get_in_memory(&self, space: Space, key: &[u8]) -> Result<InMemory, EngineError>;

    /// Applies a batch. After an error it may or may not be applied, now or after a restart.
    fn write(&self, batch: &Batch, persistence: Persistence) -> Result<(), EngineError>;

    /// Returns entries in ascending order of their keys. The range is exhausted only if the result is empty, not if
    /// it is shorter than `limit` allows; continue with [`KeyRange::after`] the last key.
    ///
    /// This scan fills no cache, so that background work does not evict what clients read. Each call may therefore
    /// decompress a block of every level: many short scans cost far more than a long one.
    fn scan(
        &self,
        space: Space,
        range: &KeyRange,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, EngineError>;

    /// Scans [`Space::Data`] for a client, and keeps what it reads in the engine's cache.
    ///
    /// The range is exhausted only if the result is empty; continue [`KeyRange::beyond`] the last key.
    fn scan_cached(
        &self,
        range: &KeyRange,
        direction: Direction,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, EngineError>;

    /// Writes all data in memory and the count of deleted bytes to disk, so that the next open is fast. Blocks until done.
    fn flush(&self) -> Result<(), EngineError>;

    /// Brings all changes that were written so far to the disk. Blocks until done, but need not hold up buffered writes.
    fn sync_log(&self) -> Result<(), EngineError> {
        self.write(&Batch::new(), Persistence::Synced)
    }

    /// Lets the log shrink in small steps, and stores the count of deleted bytes; call it about once a second. May block.
    ///
    /// The call also deletes what [`Self::drop_files`] has left on the disk, which takes longer the more there is.
    fn trim_log(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Drops files that contain only keys of this range, without reading them. The range must have been deleted
    /// durably before, and must be deleted again afterwards, because older versions of its keys may reappear.
    ///
    /// Requests may wait for the caller, so no file leaves the disk before the next [`Self::trim_log`] or [`Self::compact`].
    fn drop_files(&self, _space: Space, _range: &KeyRange) -> Result<(), EngineError> {
        Ok(())
    }

    /// Returns damage that was found in this run, and that no rebuild of a vnode removes: in hints, in the node's own
    /// records, or in a range that [`Self::drop_files`] has left unreadable. Only a new database is rid of it.
    fn lasting_damage(&self) -> Option<EngineError> {
        None
    }

    /// Frees the space of ranges that were deleted, unless they hold keys again. Blocks until done, sometimes for
    /// minutes; must not be called on an async worker.
    fn compact(&self, _space: Space, _ranges: &[KeyRange]) -> Result<(), EngineError> {
        Ok(())
    }

    /// Frees the space of deleted records and hints, if that is worth it; call it every few seconds. `free_bytes`
    /// measures the disk's free space. Blocks like [`Self::compact`].
    fn shrink(&self, _free_bytes: &dyn Fn() -> u64) -> Result<(), EngineError> {
        Ok(())
    }

    /// Lets no write or flush wait for compactions any more, and leaves those that are due to the next start. May block.
    fn defer_compactions(&self) {}

    /// Lets compactions begin, if the engine was opened with them deferred.
    ///
    /// Blocks for as long as writes have to wait for them. A node that served meanwhile would take its disk for hung.
    fn resume_compactions(&self) {}

    /// Makes running compactions end soon, unfinished. Nothing may be written afterwards.
    fn end_compactions(&self) {}

    /// Limits the size of [`Space::Cache`] on disk, in bytes; some memtables come on top. Before the first call the
    /// engine chooses the limit.
    fn limit_cache(&self, bytes: u64) -> Result<(), EngineError>;

    /// Returns the number of the last applied change. It grows with every change and survives a restart.
    fn sequence(&self) -> u64;

    /// Returns the number of a change that is on disk, with all before it. It covers the synced writes that have returned.
    fn durable(&self) -> u64;

    /// Returns the engine's estimates about itself, for people and metrics.
    fn estimates(&self) -> EngineEstimates;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_range_ends_where_the_prefix_does() {
        assert_eq!(KeyRange::with_prefix(&[1, 2]).end, Some(vec![1, 3]));
        assert_eq!(KeyRange::with_prefix(&[1, 0xff, 0xff]).end, Some(vec![2]));
        assert_eq!(KeyRange::with_prefix(&[0xff]).end, None);
    }

    #[test]
    fn after_a_key_comes_the_next_possible_key() {
        let range = KeyRange::with_prefix(b"b");
        assert_eq!(range.after(b"b5").start, b"b5\0");
        assert_eq!(range.after(b"a").start, b"b", "never before the range");
    }
}

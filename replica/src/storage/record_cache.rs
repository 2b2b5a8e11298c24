//! Keeps records that were read or written lately in memory, so that finding one is a single look into a hash table.
//!
//! RocksDB searches a skip list and then its files, and each write begins with such a search for the key's old state.
//! Its block cache helps little: keys are stored in the order of their hashes, so the neighbours of a popular record are
//! not popular. Its row cache knows only records that are in files already.
//!
//! Invariant: the cache returns only what the engine would return at that moment. While a key is written, the cache
//! says nothing about it. A record is kept only if no other write of its key overlapped the read or write that brought
//! it.
//!
//! Leaves to others: which records are evicted (`quick_cache`), and scans, which never look here.

use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quick_cache::Weighter;
use quick_cache::unsync::Cache;

use super::engine::{Change, Space};

/// Number of parts with a lock of their own.
const SHARDS: usize = 64;

/// Largest record that is kept, in bytes. Searching for a larger one takes little time beside copying it.
const MAX_RECORD_BYTES: usize = 8 << 10;

/// Estimated memory of an entry in addition to its key and record, in bytes.
const ENTRY_BYTES: usize = 128;

/// Assumed size of an entry, in bytes. It decides how many evicted keys are remembered.
const USUAL_ENTRY_BYTES: usize = 1024;

/// The records of [`Space::Data`] that were used lately.
pub(super) struct RecordCache {
    shards: [Mutex<Shard>; SHARDS],
    hasher: RandomState,
}

struct Shard {
    /// Entries by the hashes of their keys. Keys with the same hash replace each other.
    entries: Cache<u64, Entry, ByBytes>,
    /// The writes that are under way.
    writes: Vec<Write>,
    /// Number of writes that have begun or ended.
    version: u64,
}

/// A write that is under way.
struct Write {
    keys: Keys,
    /// Whether another write may have changed the same key meanwhile. Only the engine knows which came last.
    has_rival: bool,
}

/// The keys that a write changes.
#[derive(Clone, PartialEq, Eq)]
enum Keys {
    One(Bytes),
    Range(Range<Bytes>),
}

/// A key followed by its record, in one allocation.
struct Entry {
    bytes: Bytes,
    key_bytes: usize,
}

struct ByBytes;

impl Weighter<u64, Entry> for ByBytes {
    fn weight(&self, _: &u64, entry: &Entry) -> u64 {
        (entry.bytes.len() + ENTRY_BYTES) as u64
    }
}

impl Entry {
    /// Copies a key and its record, so that no larger buffer is kept for them. `None`: the record is too large.
    fn of(key: &[u8], record: &[u8]) -> Option<Self> {
        (record.len() <= MAX_RECORD_BYTES).then(|| Self {
            bytes: [key, record].concat().into(),
            key_bytes: key.len(),
        })
    }

    fn key(&self) -> &[u8] {
        &self.bytes[..self.key_bytes]
    }
}

impl Keys {
    fn contain(&self, key: &[u8]) -> bool {
        match self {
            Self::One(own) => own == key,
            Self::Range(range) => (&range.start[..]..&range.end[..]).contains(&key),
        }
    }

    /// Returns whether one of the two is a single key that the other contains. Ranges are only ever deleted, so their
    /// order among each other does not matter.
    fn collide(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::One(key), keys) | (keys, Self::One(key)) => keys.contain(key),
            _ => false,
        }
    }
}

impl Shard {
    fn is_written(&self, key: &[u8]) -> bool {
        self.writes.iter().any(|write| write.keys.contain(key))
    }

    fn begin(&mut self, keys: Keys) {
        let mut has_rival = false;
        for rival in self.writes.iter_mut().filter(|it| it.keys.collide(&keys)) {
            (rival.has_rival, has_rival) = (true, true);
        }
        self.writes.push(Write { keys, has_rival });
        self.version += 1;
    }

    /// Ends a write, and returns whether it was the only one of its keys.
    fn end(&mut self, keys: &Keys) -> bool {
        self.version += 1;
        let at = self.writes.iter().position(|write| write.keys == *keys);
        at.is_some_and(|at| !self.writes.swap_remove(at).has_rival)
    }
}

impl RecordCache {
    /// Creates an empty cache that may take about this many bytes.
    pub(super) fn new(bytes: usize) -> Self {
        let bytes = bytes / SHARDS;
        let shard = |_| {
            Mutex::new(Shard {
                entries: Cache::with_weighter(bytes / USUAL_ENTRY_BYTES, bytes as u64, ByBytes),
                writes: Vec::new(),
                version: 0,
            })
        };
        Self {
            shards: std::array::from_fn(shard),
            hasher: RandomState::new(),
        }
    }

    /// Returns the memory that it takes now, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        let shards = self.shards.iter();
        shards.map(|shard| shard.lock().entries.weight()).sum()
    }

    /// Returns a key's record: the one that is kept, or else what `read` finds in the engine.
    pub(super) fn read<E>(
        &self,
        key: &[u8],
        read: impl FnOnce() -> Result<Option<Bytes>, E>,
    ) -> Result<Option<Bytes>, E> {
        let hash = self.hasher.hash_one(key);
        let shard = self.shard(hash);
        let kept = shard.entries.get(&hash).filter(|kept| kept.key() == key);
        let quiet_at = (!shard.is_written(key)).then_some(shard.version);
        if let (Some(kept), Some(_)) = (kept, quiet_at) {
            return Ok(Some(kept.bytes.slice(kept.key_bytes..)));
        }
        drop(shard);
        let found = read()?;
        if let Some(entry) = found.as_ref().and_then(|record| Entry::of(key, record)) {
            let mut shard = self.shard(hash);
            if quiet_at == Some(shard.version) {
                shard.entries.insert(hash, entry);
            }
        }
        Ok(found)
    }

    /// Calls `write`, which makes these changes in the engine, and follows them. After an error their keys are unknown.
    pub(super) fn write<E>(
        &self,
        changes: &[Change],
        write: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let (mut records, mut ranges) = (Vec::new(), Vec::new());
        let one = |key: &Bytes| (self.hasher.hash_one(&key[..]), Keys::One(key.clone()));
        for change in changes {
            match change {
                Change::Put(Space::Data, key, record) => {
                    records.push((one(key), Entry::of(key, record)));
                }
                Change::Delete(Space::Data, key) => records.push((one(key), None)),
                Change::DeleteRange(Space::Data, start, end) => {
                    let keys = Keys::Range(start.clone()..end.clone());
                    ranges.extend(self.shards.iter().map(|shard| (shard, keys.clone())));
                }
                _ => {}
            }
        }
        for (shard, keys) in &ranges {
            shard.lock().begin(keys.clone());
        }
        for ((hash, key), _) in &records {
            self.shard(*hash).begin(key.clone());
        }
        let written = write();
        for ((hash, key), entry) in records {
            let mut shard = self.shard(hash);
            let is_known = shard.end(&key) && written.is_ok();
            match entry.filter(|_| is_known) {
                Some(entry) => shard.entries.insert(hash, entry),
                None => drop(shard.entries.remove(&hash)),
            }
        }
        for (shard, keys) in ranges {
            let mut shard = shard.lock();
            shard.entries.retain(|_, entry| !keys.contain(entry.key()));
            shard.end(&keys);
        }
        written
    }

    #[expect(clippy::cast_possible_truncation, reason = "the lowest bits choose")]
    fn shard(&self, hash: u64) -> MutexGuard<'_, Shard> {
        self.shards[hash as usize % SHARDS].lock()
    }
}

#[cfg(test)]
#[path = "record_cache_test.rs"]
mod tests;

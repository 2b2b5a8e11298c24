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
//! Deleting a range, as of a replica that has moved away, visits no entry: it raises the generation of the keys that
//! begin like those of the range. Entries of earlier generations are never returned, and stay until they are evicted.
//!
//! Leaves to others: which records are evicted (`quick_cache`), and scans, which never look here.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::{Range, RangeInclusive};
use std::sync::atomic::{AtomicU32, Ordering};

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

/// The records of [`Space::Data`] that were used lately.
pub(super) struct RecordCache {
    shards: [Mutex<Shard>; SHARDS],
    hasher: RandomState,
    /// For each prefix of keys, the number of deleted ranges that may have had such keys.
    generations: Box<[AtomicU32]>,
    /// Largest record that is kept, in bytes.
    max_record_bytes: usize,
}

struct Shard {
    /// Entries by the hashes of their keys. Keys with the same hash replace each other.
    entries: Cache<u64, Entry, ByBytes>,
    /// The writes of single keys that are under way, by the hashes of their keys.
    writes: BTreeMap<u64, Writes>,
    /// The ranges that are being deleted.
    deletes: Vec<Range<Bytes>>,
    /// Number of writes that have begun or ended.
    version: u64,
}

/// The writes of one key that are under way.
#[derive(Default)]
struct Writes {
    count: usize,
    /// Whether two writes may have changed the key at the same time. Only the engine knows which came last.
    have_overlapped: bool,
}

/// A key followed by its record, in one allocation.
struct Entry {
    bytes: Bytes,
    key_bytes: usize,
    /// The generation of the key's prefix when the record was read or written.
    generation: u32,
}

struct ByBytes;

impl Weighter<u64, Entry> for ByBytes {
    fn weight(&self, _: &u64, entry: &Entry) -> u64 {
        (entry.bytes.len() + ENTRY_BYTES) as u64
    }
}

impl Entry {
    fn key(&self) -> &[u8] {
        &self.bytes[..self.key_bytes]
    }
}

fn contains(range: &Range<Bytes>, key: &[u8]) -> bool {
    (&range.start[..]..&range.end[..]).contains(&key)
}

/// Returns the first two bytes of a key, which are its partition. A shorter key is filled up with zeros.
fn prefix_of(key: &[u8]) -> usize {
    let byte = |at: usize| key.get(at).copied().unwrap_or(0);
    u16::from_be_bytes([byte(0), byte(1)]).into()
}

/// Returns the prefixes that keys in a range can have.
fn prefixes_in(range: &Range<Bytes>) -> RangeInclusive<usize> {
    let is_first_of_prefix = matches!(range.end[..], [last] | [_, last] if last > 0);
    prefix_of(&range.start)..=prefix_of(&range.end) - usize::from(is_first_of_prefix)
}

impl Shard {
    fn is_written(&self, hash: u64, key: &[u8]) -> bool {
        self.writes.contains_key(&hash) || self.deletes.iter().any(|range| contains(range, key))
    }

    fn begin_write(&mut self, hash: u64, key: &[u8]) {
        let overlaps = self.is_written(hash, key);
        let writes = self.writes.entry(hash).or_default();
        writes.count += 1;
        writes.have_overlapped |= overlaps;
        self.version += 1;
    }

    /// Ends a write. Its entry is kept if it was the key's only write.
    fn end_write(&mut self, hash: u64, entry: Option<Entry>) {
        let writes = self.writes.entry(hash).or_default();
        writes.count -= 1;
        match entry.filter(|_| !writes.have_overlapped) {
            Some(entry) => self.entries.insert(hash, entry),
            None => drop(self.entries.remove(&hash)),
        }
        if writes.count == 0 {
            self.writes.remove(&hash);
        }
        self.version += 1;
    }

    fn begin_delete(&mut self, range: &Range<Bytes>) {
        // A hash does not tell whether its key is in the range.
        for writes in self.writes.values_mut() {
            writes.have_overlapped = true;
        }
        self.deletes.push(range.clone());
        self.version += 1;
    }

    fn end_delete(&mut self, range: &Range<Bytes>) {
        if let Some(at) = self.deletes.iter().position(|other| other == range) {
            self.deletes.swap_remove(at);
        }
        self.version += 1;
    }
}

impl RecordCache {
    /// Creates an empty cache that may take about this many bytes.
    pub(super) fn new(bytes: usize) -> Self {
        let bytes = bytes / SHARDS;
        let shard = |_| {
            Mutex::new(Shard {
                entries: Cache::with_weighter(bytes as u64, ByBytes),
                writes: BTreeMap::new(),
                deletes: Vec::new(),
                version: 0,
            })
        };
        Self {
            shards: std::array::from_fn(shard),
            hasher: RandomState::new(),
            generations: (0..=u16::MAX).map(|_| AtomicU32::new(0)).collect(),
            max_record_bytes: bytes.min(MAX_RECORD_BYTES),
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
        let is_valid = |kept: &&Entry| kept.key() == key && kept.generation == self.generation(key);
        let kept = shard.entries.get(&hash).filter(is_valid);
        let quiet_at = (!shard.is_written(hash, key)).then_some(shard.version);
        if let (Some(kept), Some(_)) = (kept, quiet_at) {
            return Ok(Some(kept.bytes.slice(kept.key_bytes..)));
        }
        drop(shard);
        let found = read()?;
        if let Some(entry) = found.as_ref().and_then(|record| self.entry(key, record)) {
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
        // Of several changes of a key only the last one counts.
        let (mut records, mut ranges) = (BTreeMap::new(), Vec::new());
        for change in changes {
            let (key, record) = match change {
                Change::Put(Space::Data, key, record) => (key, Some(record)),
                Change::Delete(Space::Data, key) => (key, None),
                Change::DeleteRange(Space::Data, start, end) => {
                    ranges.push(start.clone()..end.clone());
                    continue;
                }
                _ => continue,
            };
            records.insert(self.hasher.hash_one(&key[..]), (key, record));
        }
        self.in_all_shards(&ranges, Shard::begin_delete);
        for (&hash, (key, _)) in &records {
            self.shard(hash).begin_write(hash, key);
        }
        let written = write();
        for (hash, (key, record)) in records {
            let record = record.filter(|_| written.is_ok());
            let entry = record.and_then(|record| self.entry(key, record));
            self.shard(hash).end_write(hash, entry);
        }
        // This comes first: the locks of the shards then show it to all who no longer see the range there.
        for prefix in ranges.iter().flat_map(prefixes_in) {
            self.generations[prefix].fetch_add(1, Ordering::Relaxed);
        }
        self.in_all_shards(&ranges, Shard::end_delete);
        written
    }

    fn in_all_shards(&self, ranges: &[Range<Bytes>], step: fn(&mut Shard, &Range<Bytes>)) {
        for range in ranges {
            for shard in &self.shards {
                step(&mut shard.lock(), range);
            }
        }
    }

    /// Copies a key and its record, so that no larger buffer is kept for them. `None`: the record is too large.
    fn entry(&self, key: &[u8], record: &[u8]) -> Option<Entry> {
        (record.len() <= self.max_record_bytes).then(|| Entry {
            bytes: [key, record].concat().into(),
            key_bytes: key.len(),
            generation: self.generation(key),
        })
    }

    fn generation(&self, key: &[u8]) -> u32 {
        self.generations[prefix_of(key)].load(Ordering::Relaxed)
    }

    #[expect(clippy::cast_possible_truncation, reason = "the lowest bits choose")]
    fn shard(&self, hash: u64) -> MutexGuard<'_, Shard> {
        self.shards[hash as usize % SHARDS].lock()
    }
}

#[cfg(test)]
#[path = "record_cache_test.rs"]
mod tests;

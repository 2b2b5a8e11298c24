//! A storage engine for tests: its log can be delayed or made to fail, and it counts reads and writes.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use super::{
    Batch, Direction, Engine, EngineError, EngineEstimates, Entry, InMemory, KeyRange,
    MemoryEngine, Persistence, ScanLimit, Space,
};

/// The engine for tests.
#[derive(Default)]
pub struct TestEngine {
    inner: MemoryEngine,
    fails: AtomicBool,
    cold: AtomicBool,
    caches_damaged: AtomicBool,
    /// Stored key of the record that fails every scan that reaches it.
    in_damaged_block: Mutex<Option<Bytes>>,
    /// Number of reads of [`Space::Data`], from memory or disk.
    reads: AtomicUsize,
    scans: AtomicUsize,
    scanned: AtomicUsize,
    hints_scanned: AtomicUsize,
    reads_held: Mutex<bool>,
    reads_released: Condvar,
    /// Number of writes that still succeed before later ones wait; `None`: none waits.
    held: Mutex<Option<usize>>,
    released: Condvar,
    /// Number of writes that have begun, delayed ones included.
    writes_begun: AtomicUsize,
    /// The writes to [`Space::Data`]: number of changes and persistence of each.
    writes: Mutex<Vec<(usize, Persistence)>>,
    syncs: AtomicUsize,
    /// Whether a compaction has begun.
    compacts: AtomicBool,
    compactions_held: Mutex<bool>,
    compactions_ended: Condvar,
    /// Number of changes in all spaces, and their size in bytes.
    changed: Mutex<(usize, usize)>,
}

impl TestEngine {
    /// Delays all writes from now on.
    pub fn hold(&self) {
        self.hold_after(0);
    }

    /// Lets `writes` more writes succeed, and delays later ones.
    pub fn hold_after(&self, writes: usize) {
        *self.held.lock() = Some(writes);
    }

    /// Lets delayed writes continue.
    pub fn release(&self) {
        *self.held.lock() = None;
        self.released.notify_all();
    }

    /// Makes writes fail from now on, but only after they were applied, so that their callers can't know what
    /// happened.
    pub fn fail_writes(&self) {
        self.fails.store(true, Ordering::SeqCst);
    }

    /// Makes every lookup need the disk from now on.
    pub fn make_cold(&self) {
        self.cold.store(true, Ordering::SeqCst);
    }

    /// Makes lookups succeed in memory again.
    pub fn make_warm(&self) {
        self.cold.store(false, Ordering::SeqCst);
    }

    /// Sets whether look-ups of clients' keys, of hash trees and of hints on the disk are delayed.
    pub fn hold_reads(&self, held: bool) {
        *self.reads_held.lock() = held;
        self.reads_released.notify_all();
    }

    /// Makes compactions last until the engine is told to end them.
    pub fn hold_compactions(&self) {
        *self.compactions_held.lock() = true;
    }

    /// Returns whether a compaction has begun.
    pub fn compacts(&self) -> bool {
        self.compacts.load(Ordering::SeqCst)
    }

    /// Returns how often a client's key was looked up.
    pub fn reads(&self) -> usize {
        self.reads.load(Ordering::SeqCst)
    }

    /// Returns the number of scans so far that cache nothing.
    pub fn scans(&self) -> usize {
        self.scans.load(Ordering::SeqCst)
    }

    /// Returns the number of records that scans for clients have read so far.
    pub fn scanned(&self) -> usize {
        self.scanned.load(Ordering::SeqCst)
    }

    /// Returns the number of hints that scans have read so far.
    pub fn hints_scanned(&self) -> usize {
        self.hints_scanned.load(Ordering::SeqCst)
    }

    fn note_read(&self, space: Space) {
        if space == Space::Data {
            self.reads.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Returns the writes of clients' keys so far.
    pub fn writes(&self) -> Vec<(usize, Persistence)> {
        self.writes.lock().clone()
    }

    /// Returns the number of writes that have begun so far, in all spaces, delayed ones included.
    pub fn writes_begun(&self) -> usize {
        self.writes_begun.load(Ordering::SeqCst)
    }

    /// Returns the number of changes written so far, in all spaces, and their size in bytes.
    pub fn changed(&self) -> (usize, usize) {
        *self.changed.lock()
    }

    /// Returns how often the log was synced, for any kind of write.
    pub fn syncs(&self) -> usize {
        self.syncs.load(Ordering::SeqCst)
    }

    /// Makes scans of caches meet a damaged file from now on.
    pub fn damage_caches(&self) {
        self.caches_damaged.store(true, Ordering::SeqCst);
    }

    /// Makes scans that reach this stored key meet a damaged block from now on.
    pub fn damage_block_of(&self, stored: &Bytes) {
        *self.in_damaged_block.lock() = Some(stored.clone());
    }

    /// Flips a bit in the middle of the only record.
    pub fn damage_the_only_record(&self) {
        let limit = ScanLimit {
            entries: 2,
            bytes: usize::MAX,
        };
        let found = self
            .inner
            .scan(Space::Data, &KeyRange::default(), limit)
            .expect("memory does not fail");
        let [entry] = &found[..] else {
            panic!("{} records", found.len())
        };
        let mut damaged = entry.value.to_vec();
        let middle = damaged.len() / 2;
        damaged[middle] ^= 0x10;
        let mut batch = Batch::new();
        batch.put(Space::Data, entry.key.clone(), damaged);
        self.inner
            .write(&batch, Persistence::Synced)
            .expect("memory does not fail");
    }
}

impl Engine for TestEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.note_read(space);
        let mut held = self.reads_held.lock();
        while *held && matches!(space, Space::Data | Space::Tree | Space::Hints) {
            self.reads_released.wait(&mut held);
        }
        self.inner.get(space, key)
    }

    fn get_in_memory(&self, space: Space, key: &[u8]) -> Result<InMemory, EngineError> {
        self.note_read(space);
        if self.cold.load(Ordering::SeqCst) {
            return Ok(InMemory::NeedsDisk);
        }
        self.inner.get_in_memory(space, key)
    }

    fn write(&self, batch: &Batch, persistence: Persistence) -> Result<(), EngineError> {
        self.writes_begun.fetch_add(1, Ordering::SeqCst);
        let mut held = self.held.lock();
        while *held == Some(0) {
            self.released.wait(&mut held);
        }
        *held = held.map(|more| more - 1);
        self.inner.write(batch, persistence)?;
        if persistence == Persistence::Synced {
            self.syncs.fetch_add(1, Ordering::SeqCst);
        }
        let (changes, bytes) = *self.changed.lock();
        *self.changed.lock() = (changes + batch.changes().len(), bytes + batch.bytes());
        let data = batch
            .changes()
            .iter()
            .filter(|change| matches!(change, crate::storage::Change::Put(Space::Data, ..)));
        let data = data.count();
        if data > 0 {
            self.writes.lock().push((data, persistence));
        }
        if self.fails.load(Ordering::SeqCst) {
            let detail = "fsync failed".to_owned();
            return Err(EngineError::Io {
                operation: "write a batch",
                detail,
            });
        }
        Ok(())
    }

    fn scan(
        &self,
        space: Space,
        range: &KeyRange,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, EngineError> {
        let found = self.inner.scan(space, range, limit)?;
        let damaged = self.in_damaged_block.lock().clone();
        if damaged.is_some_and(|key| found.iter().any(|entry| entry.key == key))
            || (space == Space::Cache && self.caches_damaged.load(Ordering::SeqCst))
        {
            let (operation, detail) = ("scan keys", "block checksum mismatch".to_owned());
            return Err(EngineError::Corruption { operation, detail });
        }
        self.scans.fetch_add(1, Ordering::SeqCst);
        if space == Space::Hints {
            self.hints_scanned.fetch_add(found.len(), Ordering::SeqCst);
        }
        Ok(found)
    }

    fn scan_cached(
        &self,
        range: &KeyRange,
        direction: Direction,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, EngineError> {
        let found = self.inner.scan_cached(range, direction, limit)?;
        self.scanned.fetch_add(found.len(), Ordering::SeqCst);
        Ok(found)
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.inner.flush()
    }

    fn compact(&self, _: Space, _: &[KeyRange]) -> Result<(), EngineError> {
        self.compacts.store(true, Ordering::SeqCst);
        let mut held = self.compactions_held.lock();
        while *held {
            self.compactions_ended.wait(&mut held);
        }
        Ok(())
    }

    fn end_compactions(&self) {
        *self.compactions_held.lock() = false;
        self.compactions_ended.notify_all();
    }

    fn limit_cache(&self, bytes: u64) -> Result<(), EngineError> {
        self.inner.limit_cache(bytes)
    }

    fn sequence(&self) -> u64 {
        self.inner.sequence()
    }

    fn durable(&self) -> u64 {
        self.inner.durable()
    }

    fn estimates(&self) -> EngineEstimates {
        self.inner.estimates()
    }
}

//! RocksDB as a storage engine.
//!
//! Invariants: the write-ahead log is never disabled; a synced write is one `WriteBatch` with
//! `sync = true`; `Resume()` is never called.
//!
//! Leaves to others: ending the process after a failed log write (`docs/design/storage.md`).
//! RocksDB does not stay read-only if the disk was full: it resumes by itself once there is room.

mod blobs;
mod durable;
mod shrinking;

use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::{
    CStrLike, ColumnFamily, ColumnFamilyDescriptor, CompactOptions, DB, ErrorKind, FlushOptions,
    Options, ReadOptions, ReadTier, WriteBatch, WriteOptions, properties,
};

use self::blobs::Blobs;
use self::durable::DurableMark;
use self::shrinking::Garbage;
use super::engine::{
    Batch, Change, Direction, Engine, EngineError, EngineEstimates, Entry, InMemory, KeyRange,
    Persistence, ScanLimit, Space,
};
use super::free_space::disk_space;
use super::record_cache::RecordCache;
use super::rocks_error::{again_if_unreadable, failed};
use super::rocks_options::{
    CACHE_FILES, CACHE_MEMTABLE_LEAST, Compaction, LIMIT_CACHE, MEMTABLE_BYTES, RocksOptions,
};

/// The spaces whose memtables fill slowly. A log file stays until every memtable with a write from it is flushed, so
/// they would keep all log files until `log_bytes_max` is reached. Deleting so many at once can stall the disk.
///
/// Caches are not among them: their files are never merged, and should be few.
const SMALL_SPACES: [Space; 3] = [Space::Meta, Space::Tree, Space::Hints];

/// Pause after an unreadable file has failed the opening. What fails again is given up, so a hiccup should be over.
const BEFORE_OPENING_AGAIN: Duration = Duration::from_secs(2);

/// A RocksDB database. It is closed when this is dropped.
pub struct RocksEngine {
    db: DB,
    records: RecordCache,
    /// Size of the largest memtable for caches, in bytes.
    cache_memtable_bytes: usize,
    /// Size of a memtable for data, in bytes.
    memtable_bytes: usize,
    /// Bytes written since [`SMALL_SPACES`] were last flushed to trim the log.
    untrimmed_bytes: AtomicUsize,
    durable: DurableMark,
    garbage: Garbage,
    compaction: Compaction,
    /// State of the collection of blob files. The lock is held while a compaction runs with options of its own.
    compacting: Mutex<Blobs>,
    /// Whether dropped files are still on the disk. Meanwhile RocksDB deletes no files.
    has_dropped: Mutex<bool>,
    /// See [`Engine::lasting_damage`].
    lasting_damage: OnceLock<EngineError>,
}

impl RocksEngine {
    /// Opens the database in `directory`, or creates an empty one. Blocks while the log is replayed.
    ///
    /// It opens after a crash that tore the last log record. It returns [`EngineError::Corruption`] if the log is
    /// damaged before that record, or a log file is missing, because acknowledged writes may then be lost.
    pub fn open(directory: &Path, options: &RocksOptions) -> Result<Self, EngineError> {
        Self::open_as(&options.database(), directory, options)
    }

    /// Writes all readable records of a damaged log into tables. The unreadable ones are lost permanently.
    pub(super) fn salvage(directory: &Path, options: &RocksOptions) -> Result<(), EngineError> {
        Self::open_as(&options.salvaging(), directory, options).map(drop)
    }

    /// Writes the log into tables, although a log file may not continue the one before it.
    pub(super) fn close_gaps(directory: &Path, options: &RocksOptions) -> Result<(), EngineError> {
        Self::open_as(&options.ignoring_gaps(), directory, options).map(drop)
    }

    /// Replaces the first log file of this run, which must have only records of [`Space::Meta`].
    ///
    /// A run's first log file names no predecessor. While it stays, a manifest could lose the last run's writes unnoticed.
    pub(super) fn leave_first_log(&self) -> Result<(), EngineError> {
        self.flush_spaces(&[Space::Meta], true)
    }

    fn open_as(
        database: &Options,
        directory: &Path,
        options: &RocksOptions,
    ) -> Result<Self, EngineError> {
        check_current(directory)?;
        let open = || {
            let spaces = options.spaces().into_iter();
            let spaces =
                spaces.map(|(space, options)| ColumnFamilyDescriptor::new(space.as_str(), options));
            DB::open_cf_descriptors(database, directory, spaces)
        };
        open()
            .or_else(|error| {
                again_if_unreadable(error, || {
                    #[expect(
                        clippy::disallowed_methods,
                        reason = "opening blocks; simulations have no RocksDB"
                    )]
                    std::thread::sleep(BEFORE_OPENING_AGAIN);
                    open()
                })
            })
            .map(|db| Self {
                db,
                records: RecordCache::new(options.record_cache_bytes),
                cache_memtable_bytes: options.cache_memtable_bytes(),
                memtable_bytes: options.memtable_bytes,
                untrimmed_bytes: AtomicUsize::new(0),
                durable: DurableMark::default(),
                garbage: Garbage::default(),
                compaction: options.compaction,
                compacting: Mutex::default(),
                has_dropped: Mutex::default(),
                lasting_damage: OnceLock::new(),
            })
            .inspect(Self::load_garbage)
            .map_err(|error| failed("open the database", &error))
    }

    fn family(&self, space: Space) -> &ColumnFamily {
        self.db
            .cf_handle(space.as_str())
            .expect("every space was opened with the database")
    }

    /// Converts the error of a read, and notes damage in a space that is not rebuilt with a vnode.
    fn read_failed(
        &self,
        operation: &'static str,
        space: Space,
        error: &rocksdb::Error,
    ) -> EngineError {
        let error = failed(operation, error);
        if matches!(space, Space::Meta | Space::Hints) {
            self.note_if_damage(&error);
        }
        error
    }

    fn note_if_damage(&self, error: &EngineError) {
        if matches!(error, EngineError::Corruption { .. })
            && self.lasting_damage.set(error.clone()).is_ok()
        {
            tracing::error!(%error, "only a new database is rid of this damage");
        }
    }

    /// Finds a key in the record cache, or else in RocksDB, which looks no further than `tier`.
    fn lookup(
        &self,
        space: Space,
        key: &[u8],
        tier: ReadTier,
    ) -> Result<Option<Bytes>, rocksdb::Error> {
        let read = || {
            let mut options = ReadOptions::default();
            options.set_read_tier(tier);
            self.db
                .get_pinned_cf_opt(self.family(space), key, &options)
                .map(|found| found.map(|value| Bytes::copy_from_slice(&value)))
        };
        let search = || read().or_else(|error| again_if_unreadable(error, read));
        match space {
            Space::Data => self.records.read(key, search),
            _ => search(),
        }
    }

    fn scan_once(
        &self,
        space: Space,
        range: &KeyRange,
        direction: Direction,
        limit: ScanLimit,
        fills_cache: bool,
    ) -> Result<Vec<Entry>, rocksdb::Error> {
        let mut found = Vec::new();
        if range.is_empty() {
            return Ok(found);
        }
        let mut options = ReadOptions::default();
        options.fill_cache(fills_cache);
        let is_back = direction == Direction::Backward;
        if let Some(end) = &range.end {
            options.set_iterate_upper_bound(end.clone());
        }
        if is_back {
            options.set_iterate_lower_bound(range.start.clone());
        }
        let mut cursor = self.db.raw_iterator_cf_opt(self.family(space), options);
        if is_back {
            cursor.seek_to_last();
        } else {
            cursor.seek(&range.start);
        }
        let mut bytes = 0;
        while let Some((key, value)) = cursor.item() {
            bytes += key.len() + value.len();
            if found.len() == limit.entries || (bytes > limit.bytes && !found.is_empty()) {
                break;
            }
            found.push(Entry {
                key: Bytes::copy_from_slice(key),
                value: Bytes::copy_from_slice(value),
            });
            if found.len() == limit.entries || bytes >= limit.bytes {
                break; // the next entry may be large or damaged, or lie behind many deleted ones
            }
            if is_back {
                cursor.prev();
            } else {
                cursor.next();
            }
        }
        // After damage an iterator just ends. Only its status distinguishes that from the end of the range.
        cursor.status()?;
        Ok(found)
    }

    fn flush_spaces(&self, spaces: &[Space], waits: bool) -> Result<(), EngineError> {
        let mut options = FlushOptions::default();
        options.set_wait(waits);
        let families: Vec<_> = spaces.iter().map(|space| self.family(*space)).collect();
        let flushed = self.db.flush_cfs_opt(&families, &options);
        flushed.map_err(|error| failed("flush memtables", &error))
    }

    fn compact_range(&self, space: Space, range: &KeyRange) {
        let mut options = CompactOptions::default();
        // Automatic compactions continue meanwhile.
        options.set_exclusive_manual_compaction(false);
        let (start, end) = (Some(&range.start), range.end.as_ref());
        self.db
            .compact_range_cf_opt(self.family(space), start, end, &options);
    }

    /// Takes the files within a range out of the database, and leaves them to [`Self::delete_dropped`].
    ///
    /// RocksDB would delete them on this thread, or on the one that flushes, and writes wait for both.
    fn take_out_files(&self, space: Space, start: &[u8], end: &[u8]) -> Result<(), rocksdb::Error> {
        let mut has_dropped = self.has_dropped.lock();
        if !*has_dropped {
            self.db.disable_file_deletions()?;
            *has_dropped = true;
        }
        self.db
            .delete_file_in_range_cf(self.family(space), start, end)
    }

    /// Deletes dropped files from the disk, on this thread.
    fn delete_dropped(&self) -> Result<(), EngineError> {
        let has_dropped = std::mem::take(&mut *self.has_dropped.lock());
        if !has_dropped {
            return Ok(());
        }
        let deleted = self.db.enable_file_deletions();
        deleted.map_err(|error| failed("delete dropped files", &error))
    }

    fn set_data_options(&self, options: &[(&str, &str)]) -> Result<(), EngineError> {
        let set = self.db.set_options_cf(self.family(Space::Data), options);
        set.map_err(|error| failed("set options for a compaction", &error))
    }

    fn set_compactions_deferred(&self, are_deferred: bool) {
        // With this option RocksDB ignores how much waits for compaction. Nothing waits for that of caches.
        let value = if are_deferred { "true" } else { "false" };
        let options = [("disable_auto_compactions", value)];
        for space in Space::ALL.into_iter().filter(|it| *it != Space::Cache) {
            // The option also holds if RocksDB can't write it to its file of options, as on a full disk.
            if let Err(error) = self.db.set_options_cf(self.family(space), &options) {
                tracing::warn!(%error, are_deferred, "an option for compactions is not stored");
            }
        }
    }

    fn figure(&self, space: Space, property: impl CStrLike) -> u64 {
        // These figures are estimates, so an unreadable one counts as 0.
        self.db
            .property_int_value_cf(self.family(space), property)
            .ok()
            .flatten()
            .unwrap_or(0)
    }
}

/// Returns an error if the directory has data, but lacks the file that names the manifest. RocksDB would create an empty
/// database there, and delete all tables as unused.
fn check_current(directory: &Path) -> Result<(), EngineError> {
    let current = directory.join("CURRENT");
    // Opening reports a disk that does not answer.
    let (Ok(false), Ok(files)) = (current.try_exists(), directory.read_dir()) else {
        return Ok(());
    };
    let is_data = |file: &Path| {
        let kind = file.extension().and_then(|kind| kind.to_str());
        matches!(kind, Some("sst" | "blob" | "log"))
    };
    if files.flatten().any(|file| is_data(&file.path())) {
        return Err(EngineError::Corruption {
            operation: "open the database",
            detail: format!("{} is missing", current.display()),
        });
    }
    Ok(())
}

impl Engine for RocksEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.lookup(space, key, ReadTier::All)
            .map_err(|error| self.read_failed("read a key", space, &error))
    }

    fn get_in_memory(&self, space: Space, key: &[u8]) -> Result<InMemory, EngineError> {
        match self.lookup(space, key, ReadTier::BlockCache) {
            Ok(found) => Ok(InMemory::Known(found)),
            Err(error) if error.kind() == ErrorKind::Incomplete => Ok(InMemory::NeedsDisk),
            Err(error) => Err(failed("read a key", &error)),
        }
    }

    fn write(&self, batch: &Batch, persistence: Persistence) -> Result<(), EngineError> {
        let mut changes =
            WriteBatch::with_capacity_bytes(batch.bytes() + 16 * batch.changes().len());
        for change in batch.changes() {
            match change {
                Change::Put(space, key, value) => changes.put_cf(self.family(*space), key, value),
                Change::Delete(space, key) => changes.delete_cf(self.family(*space), key),
                Change::Combine(key, change) => {
                    changes.merge_cf(self.family(Space::Tree), key, change);
                }
                Change::DeleteRange(space, start, end) => {
                    changes.delete_range_cf(self.family(*space), start, end);
                }
            }
        }
        self.untrimmed_bytes
            .fetch_add(changes.size_in_bytes(), Ordering::Relaxed);
        self.garbage.note(batch.growth());
        let mut options = WriteOptions::default();
        options.set_sync(persistence == Persistence::Synced);
        let write = || self.db.write_opt(changes, &options);
        let write = || self.records.write(batch.changes(), write);
        self.durable
            .write(batch, persistence, || self.sequence(), write)
            .map_err(|error| failed("write a batch", &error))
    }

    fn scan(
        &self,
        space: Space,
        range: &KeyRange,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, EngineError> {
        let scan = || self.scan_once(space, range, Direction::Forward, limit, false);
        scan()
            .or_else(|error| again_if_unreadable(error, scan))
            .map_err(|error| self.read_failed("scan keys", space, &error))
    }

    fn scan_cached(
        &self,
        range: &KeyRange,
        direction: Direction,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, EngineError> {
        let scan = || self.scan_once(Space::Data, range, direction, limit, true);
        scan()
            .or_else(|error| again_if_unreadable(error, scan))
            .map_err(|error| failed("scan keys", &error))
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.store_garbage()?;
        self.flush_spaces(&Space::ALL, true)
    }

    fn sync_log(&self) -> Result<(), EngineError> {
        let synced = self.db.flush_wal(true);
        synced.map_err(|error| failed("sync the log", &error))
    }

    fn trim_log(&self) -> Result<(), EngineError> {
        self.delete_dropped()?;
        self.store_garbage()?;
        if self.untrimmed_bytes.load(Ordering::Relaxed) < self.memtable_bytes {
            return Ok(());
        }
        self.untrimmed_bytes.store(0, Ordering::Relaxed);
        self.flush_spaces(&SMALL_SPACES, false)
    }

    fn drop_files(&self, space: Space, range: &KeyRange) -> Result<(), EngineError> {
        let Some(end) = &range.end else {
            return Ok(()); // no partition is the last one: nobody asks for this
        };
        // RocksDB would not learn that their values in blob files are garbage, and would keep those for ever.
        if space != Space::Data || self.blob_bytes() == 0 {
            let dropped = self.take_out_files(space, &range.start, end);
            dropped.map_err(|error| failed("drop files", &error))?;
        }
        // To skip a deleted range, RocksDB reads the block at its end in each table that is left.
        if let Err(error) = self.scan(space, range, ScanLimit::ONE) {
            self.note_if_damage(&error);
        }
        Ok(())
    }

    fn lasting_damage(&self) -> Option<EngineError> {
        self.lasting_damage.get().cloned()
    }

    fn compact(&self, space: Space, ranges: &[KeyRange]) -> Result<(), EngineError> {
        self.delete_dropped()?; // the compaction may need their space
        let blobs = &mut *self.compacting.lock();
        let free_bytes = || disk_space(self.db.path()).map_or(0, |disk| disk.free_bytes);
        if space == Space::Data {
            self.collect(blobs, self.beside_deleted_ranges(free_bytes()))?;
        }
        // A range with new writes would cause a flush of its own, and all that the new file overlaps would be rewritten.
        let is_in_use = |range: &KeyRange| {
            let first = self.scan(space, range, ScanLimit::ONE);
            first.is_ok_and(|first| !first.is_empty())
        };
        for range in ranges.iter().filter(|range| !is_in_use(range)) {
            if self.compaction == Compaction::Universal {
                // It rewrites the whole space anyway, but flushes only for deletions in the range that it is given.
                self.compact_range(space, &KeyRange::default());
                break;
            }
            self.compact_range(space, range);
        }
        if space != Space::Data {
            return Ok(());
        }
        // Blob files hold values of all partitions; those of others must be moved before files can be deleted.
        self.force_collection(blobs, &free_bytes)
    }

    fn shrink(&self, free_bytes: &dyn Fn() -> u64) -> Result<(), EngineError> {
        self.shrink_hints()?;
        self.shrink_data(free_bytes)?;
        self.shrink_blobs(free_bytes)
    }

    fn defer_compactions(&self) {
        self.set_compactions_deferred(true);
    }

    fn resume_compactions(&self) {
        self.set_compactions_deferred(false);
        if self.figure(Space::Data, properties::IS_WRITE_STOPPED) != 0 {
            // An empty write waits like any other. If the compaction fails, the next write reports that.
            let _ = self.write(&Batch::new(), Persistence::Buffered);
        }
    }

    fn end_compactions(&self) {
        let waits = false;
        self.db.cancel_all_background_work(waits);
    }

    fn limit_cache(&self, bytes: u64) -> Result<(), EngineError> {
        // A memtable becomes one file, and files are deleted as a whole: a small cache needs several.
        let part = usize::try_from(bytes / CACHE_FILES).unwrap_or(usize::MAX);
        let memtable = part.clamp(CACHE_MEMTABLE_LEAST, self.cache_memtable_bytes);
        let (bytes, memtable) = (bytes.max(1).to_string(), memtable.to_string());
        let options = [(LIMIT_CACHE, &*bytes), (MEMTABLE_BYTES, &*memtable)];
        let set = self.db.set_options_cf(self.family(Space::Cache), &options);
        set.map_err(|error| failed("limit the space of caches", &error))
    }

    fn sequence(&self) -> u64 {
        self.db.latest_sequence_number()
    }

    fn durable(&self) -> u64 {
        self.durable.get()
    }

    fn estimates(&self) -> EngineEstimates {
        let data = |property| self.figure(Space::Data, property);
        let all = |property| {
            Space::ALL
                .iter()
                .map(|&space| self.figure(space, property))
                .sum()
        };
        // RocksDB counts the failures of all spaces in its default column family, which is none of them.
        let failures = self.db.property_int_value(properties::BACKGROUND_ERRORS);
        EngineEstimates {
            keys: data(properties::ESTIMATE_NUM_KEYS),
            // What is in memtables is on disk too, in the log.
            bytes: all(properties::TOTAL_SST_FILES_SIZE)
                + self.blob_bytes()
                + data(properties::CUR_SIZE_ALL_MEM_TABLES)
                + self.figure(Space::Cache, properties::CUR_SIZE_ALL_MEM_TABLES),
            // Files that were deleted but are still being read don't count.
            cache_bytes: self.figure(Space::Cache, properties::LIVE_SST_FILES_SIZE),
            memtable_bytes: all(properties::SIZE_ALL_MEM_TABLES),
            block_cache_bytes: data(properties::BLOCK_CACHE_USAGE),
            record_cache_bytes: self.records.bytes(),
            compaction_pending_bytes: all(properties::ESTIMATE_PENDING_COMPACTION_BYTES),
            compactions_running: data(properties::NUM_RUNNING_COMPACTIONS),
            write_stalled: data(properties::IS_WRITE_STOPPED) != 0
                || data(properties::ACTUAL_DELAYED_WRITE_RATE) != 0,
            background_errors: u64::from(self.lasting_damage.get().is_some())
                + failures.ok().flatten().unwrap_or(0),
        }
    }
}

#[cfg(test)]
#[path = "rocks_test.rs"]
mod tests;

#[cfg(test)]
#[path = "rocks_growth_test.rs"]
mod growth_tests;

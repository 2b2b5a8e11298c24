//! Frees the space of deleted data when no writes follow that would cause a compaction.
//!
//! RocksDB compacts by the bytes that are written, and a delete writes few, however much it frees. A full disk takes no
//! other writes at all.
//!
//! A compaction needs room for its output before it frees its input, and a disk that fills up ends the node. So each
//! step on the data is left out if its output might not fit. Delivered hints leave almost no output.
//!
//! The count of deleted bytes is stored when the log is trimmed, and with each flush, so that it outlasts a restart.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use rocksdb::properties;

use super::RocksEngine;
use super::blobs::Collection;
use crate::storage::engine::{Batch, Engine as _, EngineError, KeyRange, Persistence, Space};
use crate::storage::rocks_error::failed;
use crate::storage::rocks_options::{COMPACTION_BYTES, COMPACTION_BYTES_MAX};

/// Fewest deleted bytes that are worth a compaction.
pub(super) const LEAST_BYTES: u64 = 8 << 20;

/// Key of the count of deleted bytes in [`Space::Meta`].
const KEY: &[u8] = b"deleted-bytes";

/// Smallest change of the count that is stored, in bytes.
const STORED_STEP_BYTES: u64 = 1 << 20;

/// Counts by how many bytes the data is smaller than at its largest since the last compaction of this module. Writes
/// take from the count, because they cause compactions by themselves.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    bytes: AtomicU64,
    at_last_look: AtomicU64,
    lasting: Mutex<Lasting>,
    /// Whether the compaction waits for room, so that this is logged once.
    lacks_room: AtomicBool,
}

/// Tracks the count of deleted bytes that a restart would find.
#[derive(Debug, Default)]
struct Lasting {
    /// The count as it is on disk, in bytes.
    stored: u64,
    /// Bytes that the running compaction is to free. They count again after a restart, which ends it.
    being_freed: u64,
}

impl Garbage {
    /// Hands the counted bytes to a compaction, and returns them.
    fn begin_freeing(&self) -> u64 {
        let mut lasting = self.lasting.lock();
        lasting.being_freed = self.bytes.swap(0, Ordering::Relaxed);
        lasting.being_freed
    }

    /// Notes that the compaction has ended. If it has failed, its bytes count again, so that it is repeated.
    fn end_freeing(&self, has_failed: bool) {
        let mut lasting = self.lasting.lock();
        let bytes = std::mem::take(&mut lasting.being_freed);
        if has_failed {
            self.note(-i64::try_from(bytes).unwrap_or(i64::MAX));
        }
    }

    /// Notes by how many bytes a write has made the data grow.
    pub(super) fn note(&self, growth: i64) {
        let change = |bytes: u64| Some(bytes.saturating_add_signed(-growth));
        let _ = self
            .bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, change); // `change` never declines
    }

    /// Returns whether deletes have about ended, and amount to a quarter of the stored bytes or of the free ones.
    fn is_worth_freeing(&self, stored_bytes: u64, free_bytes: u64) -> bool {
        let bytes = self.bytes.load(Ordering::Relaxed);
        let before = self.at_last_look.swap(bytes, Ordering::Relaxed);
        bytes <= before + before / 100 && bytes >= LEAST_BYTES.max(stored_bytes.min(free_bytes) / 4)
    }
}

impl RocksEngine {
    /// Takes over the count of deleted bytes from the last run. It is an estimate, so an unreadable one counts as 0.
    pub(super) fn load_garbage(&self) {
        let record = self.get(Space::Meta, KEY).ok().flatten();
        let record = record.and_then(|record| record[..].try_into().ok());
        let bytes = record.map_or(0, u64::from_le_bytes);
        self.garbage.bytes.store(bytes, Ordering::Relaxed);
        self.garbage.lasting.lock().stored = bytes;
    }

    /// Writes the count of deleted bytes to the log, if it has changed enough.
    pub(super) fn store_garbage(&self) -> Result<(), EngineError> {
        let mut lasting = self.garbage.lasting.lock();
        let bytes = self.garbage.bytes.load(Ordering::Relaxed);
        let bytes = bytes.saturating_add(lasting.being_freed);
        if bytes.abs_diff(lasting.stored) >= STORED_STEP_BYTES {
            let batch = Batch::of_meta(KEY, bytes.to_le_bytes().to_vec());
            self.write(&batch, Persistence::Buffered)?;
            lasting.stored = bytes;
        }
        Ok(())
    }

    /// Frees the space of hints once all are delivered.
    pub(super) fn shrink_hints(&self) -> Result<(), EngineError> {
        if self.figure(Space::Hints, properties::LIVE_SST_FILES_SIZE) < LEAST_BYTES {
            return Ok(());
        }
        self.compact(Space::Hints, &[KeyRange::default()])
    }

    /// Compacts the data if enough of it was deleted. `free_bytes` measures the disk's free space.
    pub(super) fn shrink_data(&self, free_bytes: &dyn Fn() -> u64) -> Result<(), EngineError> {
        let estimates = self.estimates();
        if !self.garbage.is_worth_freeing(estimates.bytes, free_bytes()) {
            return Ok(());
        }
        // Memtables become tables, and a new log file reserves room for one.
        let flushed_bytes = estimates.memtable_bytes + self.memtable_bytes as u64;
        let needed_bytes = self.first_compaction_bytes()? + flushed_bytes;
        let lacks_room = needed_bytes > free_bytes();
        let is_logged = self.garbage.lacks_room.swap(lacks_room, Ordering::Relaxed);
        if lacks_room {
            if !is_logged {
                tracing::warn!(
                    needed_bytes,
                    "too little space is free to compact deleted data; let the disk grow"
                );
            }
            return Ok(());
        }
        self.flush()?; // the log holds deleted values, too
        if self.first_compaction_bytes()? > free_bytes() {
            return Ok(());
        }
        let deleted_bytes = self.garbage.begin_freeing();
        let compacted = self.compact_tables(COMPACTION_BYTES_MAX.min(free_bytes() / 2));
        self.garbage.end_freeing(compacted.is_err());
        compacted?;
        tracing::info!(deleted_bytes, "deleted data was compacted");
        Ok(())
    }

    /// Returns the size of level 0 and of the next level with files. RocksDB merges these in one step.
    fn first_compaction_bytes(&self) -> Result<u64, EngineError> {
        let files = self
            .db
            .live_files()
            .map_err(|error| failed("list files", &error))?;
        let mut levels = BTreeMap::from([(0, 0)]);
        for file in files {
            if file.column_family_name == Space::Data.as_str() {
                *levels.entry(file.level).or_default() += file.size as u64;
            }
        }
        Ok(levels.values().take(2).sum())
    }

    /// Compacts all tables, in steps of about `step_bytes`. Large values are not moved.
    fn compact_tables(&self, step_bytes: u64) -> Result<(), EngineError> {
        let blobs = &mut *self.compacting.lock();
        let set = |bytes: u64| self.set_data_options(&[(COMPACTION_BYTES, &bytes.to_string())]);
        self.collect(blobs, Collection::default())?;
        set(step_bytes)?;
        self.compact_range(Space::Data, &KeyRange::default());
        set(COMPACTION_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn garbage_is_freed_when_deletes_have_ended_and_it_matters() {
        let (garbage, gib) = (Garbage::default(), 1 << 30);
        garbage.note(10 << 30);
        garbage.note(-1 << 30);
        assert!(!garbage.is_worth_freeing(gib, gib), "deletes may go on");
        assert!(garbage.is_worth_freeing(4 * gib, 100 * gib));
        assert!(!garbage.is_worth_freeing(10 * gib, 100 * gib), "too little");
        assert!(garbage.is_worth_freeing(10 * gib, gib), "the disk is full");
        garbage.note(1 << 30);
        assert!(!garbage.is_worth_freeing(gib, gib), "writes have followed");
    }

    #[test]
    fn a_compaction_that_fails_leaves_the_garbage_to_the_next() {
        let garbage = Garbage::default();
        garbage.note(-7);
        for has_failed in [true, false] {
            assert_eq!(garbage.begin_freeing(), 7);
            garbage.end_freeing(has_failed);
        }
        assert_eq!(garbage.begin_freeing(), 0);
    }
}

//! Decides when compactions move large values out of old blob files, so that these can be deleted.
//!
//! A blob file goes only when none of its values is in use. To get there, a compaction copies each value that it meets
//! out of the oldest files. RocksDB does so whether or not there is garbage, and whether or not the copies fit on the
//! disk. Tables hold only references, so one compaction may meet all large values of a node. With a fixed share of
//! files, the cost of a write would therefore grow with the data.
//!
//! Invariants: no value is moved before there is garbage to free, or small files to merge; the values that one
//! compaction may copy fit into half of the space that was free at the last look, less what writes will take until the
//! next one.

use rocksdb::{ErrorKind, WaitForCompactOptions};

use super::RocksEngine;
use super::shrinking::LEAST_BYTES;
use crate::storage::engine::{EngineError, Space};
use crate::storage::rocks_error::failed;
use crate::storage::rocks_options::Compaction;

/// Longest time for which a collection is forced, in seconds. The rest is freed by later compactions.
const FORCED_SECONDS: u32 = 600;

/// Share of garbage below which a forced collection ends, in thousandths, if twice as much is free.
const LITTLE: u64 = 100;

/// All blob files, in thousandths.
const ALL: u64 = 1000;

/// Share of the files that ordinary compactions move values out of while there is much garbage, in thousandths.
const OLDEST: u64 = 250;

/// Free space that is not to spare, in memtables (about 2 GiB by default). Garbage is counted only by the next compaction,
/// and acted on at the next look.
const HEADROOM_MEMTABLES: u64 = 32;

/// Share of garbage that is worth no copies while ten times as much is free, in thousandths.
const NEGLIGIBLE: u64 = 10;

/// Number of files that may be small, and the average size below which more of them are merged, in bytes. Each flush
/// makes a file, even for a single large value.
const SMALL_FILES: (u64, u64) = (64, 8 << 20);

/// How compactions treat blob files. By default they move nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Collection {
    /// Share of the files out of which values are moved, oldest first, in thousandths.
    share: u64,
    /// Share of garbage in these files from which RocksDB starts compactions of its own, in thousandths.
    forced_from: Option<u64>,
}

/// Tracks the collection of blob files in this run: its options, and when it was last forced.
#[derive(Debug, Default)]
pub(super) struct Blobs {
    /// The options that RocksDB has.
    set: Collection,
    /// Size of the files at the last look, in bytes.
    seen_bytes: u64,
    /// Size of the files at the last forced collection, in bytes, and the share of them that it had room for.
    tried: (u64, u64),
}

impl RocksEngine {
    /// Returns the size of all blob files, in bytes.
    pub(super) fn blob_bytes(&self) -> u64 {
        self.figure(Space::Data, c"rocksdb.live-blob-file-size")
    }

    fn blob_files(&self) -> u64 {
        self.figure(Space::Data, c"rocksdb.num-blob-files")
    }

    /// Decides anew which values compactions move.
    ///
    /// If half is garbage, or more than is free, and no writes cause compactions, it starts them: a full disk takes no
    /// writes. RocksDB keeps these figures on disk.
    pub(super) fn shrink_blobs(&self, free_bytes: &dyn Fn() -> u64) -> Result<(), EngineError> {
        let blobs = &mut *self.compacting.lock();
        let (all, garbage) = self.blobs_and_garbage();
        let before = std::mem::replace(&mut blobs.seen_bytes, all);
        if before == all && garbage >= LEAST_BYTES.max(free_bytes().min(all / 2)) {
            let share = self.share_that_fits(free_bytes());
            if share > 0 && (all != blobs.tried.0 || share > blobs.tried.1) {
                blobs.tried = (all, share);
                self.force_collection(blobs, free_bytes)?;
            }
        }
        self.collect(
            blobs,
            self.beside_writes(free_bytes(), all.saturating_sub(before)),
        )
    }

    /// Returns how blob files are treated until the next look. They have grown by `grown_bytes` since the last one.
    ///
    /// Values are moved if a quarter of the files, or of the space to spare, is garbage, or if most files are small.
    /// Where room makes the steps small, there are more of them, or garbage would grow and take yet more room.
    fn beside_writes(&self, free_bytes: u64, grown_bytes: u64) -> Collection {
        let (all, garbage) = self.blobs_and_garbage();
        let spare = free_bytes.saturating_sub(HEADROOM_MEMTABLES * self.memtable_bytes as u64);
        let are_small = self.blob_files() > SMALL_FILES.0 + all / SMALL_FILES.1;
        let negligible = (all * NEGLIGIBLE / ALL).min(free_bytes / 10);
        if garbage <= negligible.max(all.min(spare) / 4) && !are_small {
            return Collection::default();
        }
        let room = free_bytes.saturating_sub(grown_bytes);
        let share = self.share_that_fits(room).min(OLDEST);
        let forced_from = (share < OLDEST).then_some(LITTLE);
        Collection { share, forced_from }
    }

    /// Returns how blob files are treated while deleted ranges are compacted.
    ///
    /// Leveled compaction moves nothing, or each range could cause copies of the same values. Universal compaction
    /// takes all ranges in one step, and that is its only chance: RocksDB forces no collection there.
    pub(super) fn beside_deleted_ranges(&self, free_bytes: u64) -> Collection {
        let mut how = Collection::default();
        if self.compaction == Compaction::Universal && self.blob_bytes() > 0 {
            how.share = self.share_that_fits(free_bytes);
        }
        how
    }

    /// Moves values out of blob files until little garbage is left. Afterwards compactions move nothing.
    pub(super) fn force_collection(
        &self,
        blobs: &mut Blobs,
        free_bytes: &dyn Fn() -> u64,
    ) -> Result<(), EngineError> {
        let forced = self.force_steps(blobs, free_bytes);
        let ended = self.collect(blobs, Collection::default());
        forced.and(ended)
    }

    /// Lets RocksDB compact for the sake of blob files, and fits its steps to the free space every second.
    ///
    /// Steps always take the oldest files. If these have little garbage, RocksDB rests. Then they are copied all the
    /// same, to get at the rest; but only for a second at a time, because RocksDB would never end that.
    fn force_steps(
        &self,
        blobs: &mut Blobs,
        free_bytes: &dyn Fn() -> u64,
    ) -> Result<(), EngineError> {
        let is_done = || {
            let (all, garbage) = self.blobs_and_garbage();
            garbage <= (all * LITTLE / ALL).min(free_bytes() / 2)
        };
        let mut a_second = WaitForCompactOptions::default();
        a_second.set_timeout(1_000_000);
        let mut rests = false;
        // Under load, compactions may never pause, and each would copy values.
        for _ in (0..FORCED_SECONDS).take_while(|_| !is_done()) {
            let how = Collection {
                share: self.share_that_fits(free_bytes()),
                forced_from: Some(if rests { 0 } else { LITTLE }),
            };
            if rests && how == blobs.set {
                break;
            }
            self.collect(blobs, how)?;
            rests = match self.db.wait_for_compact(&a_second) {
                Ok(()) => true,
                Err(error) if error.kind() == ErrorKind::TimedOut => false,
                Err(error) => return Err(failed("collect blobs", &error)),
            };
        }
        Ok(())
    }

    /// Tells RocksDB how to treat blob files, unless it knows: each change writes and syncs a file.
    pub(super) fn collect(&self, blobs: &mut Blobs, how: Collection) -> Result<(), EngineError> {
        if blobs.set != how {
            let fraction = |share: u64| format!("{}.{:03}", share / ALL, share % ALL);
            let garbage = how.forced_from.unwrap_or(ALL);
            let set = self.set_data_options(&[
                ("blob_garbage_collection_age_cutoff", &fraction(how.share)),
                (
                    "blob_garbage_collection_force_threshold",
                    &fraction(garbage),
                ),
            ]);
            // RocksDB may use options that it could not write down. No share is that large, so they are set again.
            blobs.set.share = u64::MAX;
            set?;
            blobs.set = how;
        }
        Ok(())
    }

    /// Returns the size of all blob files, and of the garbage in them, in bytes.
    fn blobs_and_garbage(&self) -> (u64, u64) {
        let garbage = self.figure(Space::Data, c"rocksdb.live-blob-file-garbage-size");
        (self.blob_bytes(), garbage)
    }

    /// Returns the share of the blob files whose values fit into half of the free space, in thousandths.
    fn share_that_fits(&self, free_bytes: u64) -> u64 {
        let (all, garbage) = self.blobs_and_garbage();
        if all.saturating_sub(garbage) < free_bytes / 2 {
            return ALL;
        }
        share_within(&self.blob_file_sizes(), free_bytes / 2)
    }

    /// Returns the sizes of the blob files, in bytes. A directory that can't be read has none.
    fn blob_file_sizes(&self) -> Vec<u64> {
        let files = self.db.path().read_dir().into_iter().flatten().flatten();
        let blobs = files.filter(|file| file.path().extension().is_some_and(|it| it == "blob"));
        let sizes = blobs.filter_map(|file| Some(file.metadata().ok()?.len()));
        sizes.collect()
    }
}

/// Returns the share of the files that are together within `room` bytes, whichever they are, in thousandths.
fn share_within(sizes: &[u64], room: u64) -> u64 {
    let largest = sizes.iter().max().copied().unwrap_or(0);
    let fitting = match room.checked_div(largest) {
        None | Some(0) => return 0,
        Some(fitting) => fitting,
    };
    // RocksDB rounds the number of files down. Of thousands of files, the next higher share may be too many.
    let count = sizes.len() as u64;
    let share = ALL.min(fitting.saturating_mul(ALL) / count + 1);
    share - u64::from(share * count / ALL > fitting)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::super::tests::{noise, small};
    use super::*;
    use crate::storage::engine::{Batch, Engine as _, KeyRange, Persistence};
    use crate::storage::rocks_options::RocksOptions;

    const PLENTY: u64 = 1 << 40;

    /// Writes a batch into a table of its own, and waits for the compactions that follow.
    fn flush(engine: &RocksEngine, batch: &Batch) {
        engine.write(batch, Persistence::Buffered).unwrap();
        engine.flush().unwrap();
        let patience = WaitForCompactOptions::default();
        engine.db.wait_for_compact(&patience).unwrap();
    }

    /// Writes one blob file of 512 KiB for each round. Each has values of 16 groups: the first byte of their keys.
    fn write(engine: &RocksEngine, rounds: Range<u8>) {
        for round in rounds {
            let mut batch = Batch::new();
            for group in 0..16 {
                batch.put(Space::Data, vec![group, round], noise(u64::from(round)));
            }
            flush(engine, &batch);
            engine.shrink(&|| PLENTY).unwrap();
        }
    }

    fn delete_groups(engine: &RocksEngine, count: u8) -> KeyRange {
        let (start, end) = (vec![0], Some(vec![count]));
        let mut batch = Batch::new();
        batch.delete_range(Space::Data, start.clone(), vec![count]);
        engine.write(&batch, Persistence::Buffered).unwrap();
        KeyRange { start, end }
    }

    /// Returns the names of the blob files.
    fn files(engine: &RocksEngine) -> Vec<std::path::PathBuf> {
        let files = engine.db.path().read_dir().unwrap();
        let paths = files.map(|file| file.unwrap().path());
        let blobs = paths.filter(|path| path.extension().is_some_and(|it| it == "blob"));
        blobs.collect()
    }

    #[test]
    fn new_values_cause_no_copies_of_old_ones() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &small()).unwrap();
        write(&engine, 0..3);
        let first = files(&engine);
        write(&engine, 3..20);
        assert!(first.iter().all(|file| file.exists()));
    }

    /// Returns the share of the files that compactions copy after a look at a disk with `free_bytes` of free space.
    fn share_after_look(engine: &RocksEngine, free_bytes: u64) -> u64 {
        engine.shrink_blobs(&|| free_bytes).unwrap();
        engine.compacting.lock().set.share
    }

    #[test]
    fn one_deleted_value_causes_no_copies_on_a_small_disk() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &small()).unwrap();
        write(&engine, 0..20);
        let mut batch = Batch::new();
        batch.delete(Space::Data, vec![0, 0]);
        flush(&engine, &batch);
        engine.compact_range(Space::Data, &KeyRange::default());
        assert_ne!(engine.blobs_and_garbage().1, 0);
        assert_eq!(share_after_look(&engine, 4 << 20), 0);
    }

    #[test]
    fn copies_leave_the_room_that_writes_take_until_the_next_look() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &small()).unwrap();
        write(&engine, 0..20);
        engine.compact_range(Space::Data, &delete_groups(&engine, 2));
        let free_bytes = 4 << 20;
        engine.compacting.lock().seen_bytes -= free_bytes;
        assert_eq!(share_after_look(&engine, free_bytes), 0);
        assert_ne!(
            share_after_look(&engine, free_bytes),
            0,
            "writes have ended"
        );
    }

    #[test]
    fn overwritten_values_leave_files_that_others_are_in() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &small()).unwrap();
        // One value of each file stays.
        for round in 0..40 {
            let mut batch = Batch::new();
            batch.put(Space::Data, vec![16, round], noise(u64::from(round)));
            engine.write(&batch, Persistence::Buffered).unwrap();
            write(&engine, 0..1);
        }
        let (left, written) = (engine.blob_bytes(), 40 * 17 * (32 << 10));
        assert!(left < written / 2, "{left} of {written} bytes are left");
    }

    #[test]
    fn a_deleted_quarter_comes_back() {
        for compaction in [Compaction::Leveled, Compaction::Universal] {
            let directory = tempfile::tempdir().unwrap();
            let options = RocksOptions {
                compaction,
                ..small()
            };
            let engine = RocksEngine::open(directory.path(), &options).unwrap();
            write(&engine, 0..10);
            let full = engine.blob_bytes();
            let deleted = delete_groups(&engine, 4);
            engine.compact(Space::Data, &[deleted]).unwrap();
            assert!(engine.blob_bytes() < full * 4 / 5, "{compaction:?}");
        }
    }

    #[test]
    fn old_files_are_collected_after_blob_files_were_turned_off() {
        let (directory, mut options) = (tempfile::tempdir().unwrap(), small());
        let engine = RocksEngine::open(directory.path(), &options).unwrap();
        write(&engine, 0..10);
        drop(engine);
        options.blob_min_bytes = None;
        let engine = RocksEngine::open(directory.path(), &options).unwrap();
        let full = engine.blob_bytes();
        let deleted = delete_groups(&engine, 12);
        engine.compact(Space::Data, &[deleted]).unwrap();
        let left = engine.blob_bytes();
        assert!(left < full / 2, "{left} of {full} bytes are left");
        assert_eq!(
            engine.get(Space::Data, &[15, 3]).unwrap().unwrap(),
            noise(3)
        );
    }

    #[test]
    fn garbage_is_freed_in_steps_if_the_rest_does_not_fit_at_once() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &small()).unwrap();
        write(&engine, 0..30);
        let (full, free_bytes) = (engine.blob_bytes(), 3 << 20);
        let deleted = delete_groups(&engine, 12);
        engine.compact_range(Space::Data, &deleted);
        (0..2).for_each(|_| engine.shrink(&|| free_bytes).unwrap());
        let left = engine.blob_bytes();
        assert!(left < full / 2, "{left} of {full} bytes are left");
        // Each step has written one file.
        let sizes = engine.blob_file_sizes();
        assert!(sizes.iter().all(|it| *it < free_bytes / 2), "{sizes:?}");
    }

    #[test]
    fn no_file_is_too_large_to_be_copied_on_a_small_disk() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &RocksOptions::default()).unwrap();
        // 80 MiB in one step, as when a compaction copies values.
        let (mut batch, value) = (Batch::new(), bytes::Bytes::from(noise(1)));
        for number in 0..2560_u16 {
            batch.put(Space::Data, number.to_be_bytes().to_vec(), value.clone());
        }
        engine.write(&batch, Persistence::Buffered).unwrap();
        engine.flush().unwrap();
        assert_ne!(engine.share_that_fits(140 << 20), 0);
    }

    #[test]
    fn a_disk_with_more_garbage_than_room_gets_space_back_without_writes() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &small()).unwrap();
        write(&engine, 0..48);
        let full = engine.blob_bytes();
        let less_than_half = delete_groups(&engine, 7);
        engine.compact_range(Space::Data, &less_than_half);
        (0..2).for_each(|_| engine.shrink(&|| 3 << 20).unwrap());
        let left = engine.blob_bytes();
        assert!(left < full * 3 / 4, "{left} of {full} bytes are left");
    }

    /// Writes 8 blob files without garbage, and then 40 of which half is garbage.
    fn write_garbage_behind_old_files(engine: &RocksEngine) {
        for round in 0..8 {
            let mut batch = Batch::new();
            for key in 0..16 {
                batch.put(Space::Data, vec![16, round, key], noise(u64::from(round)));
            }
            flush(engine, &batch);
        }
        write(engine, 0..40);
        engine.compact_range(Space::Data, &delete_groups(engine, 8));
    }

    #[test]
    fn old_files_without_garbage_do_not_keep_that_of_newer_ones_on_a_full_disk() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &small()).unwrap();
        write_garbage_behind_old_files(&engine);
        let full = engine.blob_bytes();
        (0..2).for_each(|_| engine.shrink_blobs(&|| 3 << 20).unwrap());
        let left = engine.blob_bytes();
        assert!(left < full * 3 / 4, "{left} of {full} bytes are left");
    }

    /// Returns whether RocksDB has written down lately that a collection is forced.
    fn was_forced(engine: &RocksEngine) -> bool {
        let files = engine.db.path().read_dir().unwrap().flatten();
        files
            .filter(|file| file.file_name().to_string_lossy().starts_with("OPTIONS"))
            .filter_map(|file| std::fs::read_to_string(file.path()).ok())
            .any(|options| options.contains("blob_garbage_collection_force_threshold=0."))
    }

    #[test]
    fn a_forced_collection_copies_nothing_once_writes_have_taken_its_room() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &small()).unwrap();
        write_garbage_behind_old_files(&engine);
        let before = files(&engine);
        let free_bytes = || if was_forced(&engine) { 0 } else { 3 << 20 };
        engine.shrink_blobs(&free_bytes).unwrap();
        assert!(was_forced(&engine));
        assert!(before.iter().all(|file| file.exists()));
    }

    /// A disk refuses values when a twentieth is free, so less than a tenth of garbage may be what keeps them out.
    #[test]
    fn a_full_disk_gets_back_less_than_a_tenth_of_garbage() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &small()).unwrap();
        for round in 0..48 {
            let (mut batch, value) = (Batch::new(), bytes::Bytes::from(noise(u64::from(round))));
            for key in 0..66_u8 {
                batch.put(Space::Data, vec![key % 11, round, key], value.clone());
            }
            flush(&engine, &batch);
        }
        engine.compact_range(Space::Data, &delete_groups(&engine, 1));
        let free_bytes = 6 << 20;
        assert!(engine.blobs_and_garbage().1 > LEAST_BYTES);
        (0..2).for_each(|_| engine.shrink_blobs(&|| free_bytes).unwrap());
        let (_, garbage) = engine.blobs_and_garbage();
        assert!(garbage < free_bytes, "{garbage} bytes of garbage are left");
    }

    /// All sizes are a 64th of the usual ones: a disk of 3 GiB, and 500 MiB of writes between two looks.
    #[test]
    fn overwrites_do_not_fill_a_small_disk_that_is_half_in_use() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &small()).unwrap();
        let file_size = [("blob_file_size", "1048576")];
        engine.set_data_options(&file_size).unwrap();
        let (disk_bytes, keys) = (44_u64 << 20, 832);
        let free_bytes = || disk_bytes.saturating_sub(engine.blob_bytes());
        let mut least = disk_bytes;
        for round in 0..120_u64 {
            let mut batch = Batch::new();
            for key in noise(round).chunks(2).take(30) {
                let key = u16::from_be_bytes([key[0], key[1]]) % keys;
                batch.put(Space::Data, key.to_be_bytes().to_vec(), noise(round));
            }
            flush(&engine, &batch);
            least = least.min(free_bytes());
            if round % 8 == 0 {
                engine.shrink(&free_bytes).unwrap();
            }
        }
        assert!(least > disk_bytes / 10, "only {least} bytes were free");
    }

    #[test]
    fn rare_large_values_do_not_keep_a_file_each() {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &small()).unwrap();
        for round in 0..120_u8 {
            let mut batch = Batch::new();
            batch.put(Space::Data, vec![1, round], noise(u64::from(round)));
            for small in [0, 2] {
                batch.put(Space::Data, vec![small], vec![round]);
            }
            flush(&engine, &batch);
            engine.shrink(&|| PLENTY).unwrap();
        }
        let files = engine.blob_files();
        assert!(files < 80, "{files} files");
    }

    #[test]
    fn a_share_names_the_files_that_fit() {
        for (count, fitting) in [(1, 0), (1, 1), (3, 1), (20, 1), (30, 7), (999, 998), (5, 5)] {
            let share = share_within(&vec![10; count], 10 * fitting + 9);
            assert_eq!(share * count as u64 / ALL, fitting, "of {count}");
        }
        assert_eq!(share_within(&[], 10), 0);
    }

    #[test]
    fn a_share_of_thousands_of_files_names_no_more_than_fit() {
        for (fitting, named) in [(1, 0), (15, 0), (16, 16), (40, 32)] {
            let share = share_within(&vec![10; 16_000], 10 * fitting);
            assert_eq!(share * 16_000 / ALL, named, "of {fitting} that fit");
        }
    }
}

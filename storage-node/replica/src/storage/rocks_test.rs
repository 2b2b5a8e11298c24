//! Tests of RocksDB as a storage engine.

use annulus_ring::PartitionId;
use rocksdb::WaitForCompactOptions;

use super::*;
use crate::storage::{conformance, key_encoding};

pub(super) fn small() -> RocksOptions {
    RocksOptions {
        memtable_bytes: 1 << 20,
        block_cache_bytes: 1 << 20,
        ..RocksOptions::default()
    }
}

/// A directory that is deleted when this is dropped.
struct Temporary {
    engine: RocksEngine,
    _directory: tempfile::TempDir,
}

impl Temporary {
    fn open(options: &RocksOptions) -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self {
            engine: RocksEngine::open(directory.path(), options).unwrap(),
            _directory: directory,
        }
    }
}

impl Engine for Temporary {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.get(space, key)
    }
    fn get_in_memory(&self, space: Space, key: &[u8]) -> Result<InMemory, EngineError> {
        self.engine.get_in_memory(space, key)
    }
    fn write(&self, batch: &Batch, persistence: Persistence) -> Result<(), EngineError> {
        self.engine.write(batch, persistence)
    }
    fn scan(
        &self,
        space: Space,
        range: &KeyRange,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, EngineError> {
        self.engine.scan(space, range, limit)
    }
    fn scan_cached(
        &self,
        range: &KeyRange,
        direction: Direction,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, EngineError> {
        self.engine.scan_cached(range, direction, limit)
    }
    fn flush(&self) -> Result<(), EngineError> {
        self.engine.flush()
    }
    fn drop_files(&self, space: Space, range: &KeyRange) -> Result<(), EngineError> {
        self.engine.drop_files(space, range)
    }
    fn limit_cache(&self, bytes: u64) -> Result<(), EngineError> {
        self.engine.limit_cache(bytes)
    }
    fn sequence(&self) -> u64 {
        self.engine.sequence()
    }

    fn durable(&self) -> u64 {
        self.engine.durable()
    }
    fn estimates(&self) -> EngineEstimates {
        self.engine.estimates()
    }
}

#[test]
fn rocksdb_keeps_the_promises_of_an_engine() {
    conformance::run(|| Temporary::open(&small()));
}

#[test]
fn so_it_does_with_universal_compaction_and_blob_files() {
    let options = RocksOptions {
        compaction: Compaction::Universal,
        blob_min_bytes: Some(8),
        ..small()
    };
    conformance::run(|| Temporary::open(&options));
}

#[test]
fn so_it_does_without_a_record_cache() {
    let options = RocksOptions {
        record_cache_bytes: 0,
        ..small()
    };
    conformance::run(|| Temporary::open(&options));
}

#[test]
fn a_record_that_was_written_lately_needs_no_disk_after_a_flush() {
    let engine = Temporary::open(&small());
    let mut batch = Batch::new();
    batch.put(Space::Data, &b"k"[..], &b"v"[..]);
    engine.write(&batch, Persistence::Buffered).unwrap();
    engine.flush().unwrap();
    let found = engine.get_in_memory(Space::Data, b"k");
    assert_eq!(found, Ok(InMemory::Known(Some("v".into()))));
}

#[test]
fn a_lookup_beside_a_writer_is_never_behind_an_earlier_scan() {
    let engine = Temporary::open(&small());
    let one = ScanLimit {
        entries: 1,
        bytes: 1,
    };
    std::thread::scope(|threads| {
        let writer = threads.spawn(|| {
            for count in 0..20_000_u32 {
                let mut batch = Batch::new();
                batch.put(Space::Data, &b"k"[..], count.to_be_bytes().to_vec());
                engine.write(&batch, Persistence::Buffered).unwrap();
            }
        });
        while !writer.is_finished() {
            let scanned = engine.scan(Space::Data, &KeyRange::default(), one);
            let scanned = scanned.unwrap().pop().map(|entry| entry.value);
            assert!(engine.get(Space::Data, b"k").unwrap() >= scanned);
        }
    });
}

#[test]
fn one_directory_has_one_user() {
    let directory = tempfile::tempdir().unwrap();
    let _first = RocksEngine::open(directory.path(), &small()).unwrap();
    let second = RocksEngine::open(directory.path(), &small());
    assert!(matches!(second.err(), Some(EngineError::InUse { .. })));
}

/// Files are opened when they are first read, if there are many: most losses show long after the start.
#[test]
fn a_table_that_is_gone_is_damage_but_a_database_that_is_gone_is_not() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    let tables = 24_u32; // RocksDB opens 16 of them at the start
    for number in 0..tables {
        let mut batch = Batch::new();
        batch.put(Space::Cache, number.to_be_bytes().to_vec(), &b"v"[..]);
        engine.write(&batch, Persistence::Synced).unwrap();
        engine.flush().unwrap();
    }
    drop(engine);
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    for file in std::fs::read_dir(directory.path()).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|kind| kind == "sst") {
            std::fs::remove_file(path).unwrap();
        }
    }
    let failures = || -> Vec<_> {
        let read = |number: u32| engine.get(Space::Cache, &number.to_be_bytes());
        (0..tables)
            .filter_map(|number| read(number).err())
            .collect()
    };
    let is_damage = |error: &EngineError| matches!(error, EngineError::Corruption { .. });
    let found = failures();
    assert!(
        !found.is_empty() && found.iter().all(is_damage),
        "{found:?}"
    );
    std::fs::remove_file(directory.path().join("CURRENT")).unwrap();
    let found = failures();
    assert!(
        !found.is_empty() && !found.iter().any(is_damage),
        "{found:?}"
    );
}

#[test]
fn the_table_of_versions_names_the_rocksdb_that_is_linked() {
    let directory = tempfile::tempdir().unwrap();
    drop(RocksEngine::open(directory.path(), &small()).unwrap());
    let files = std::fs::read_dir(directory.path()).unwrap();
    let options = files
        .map(|file| file.unwrap())
        .find(|file| file.file_name().to_string_lossy().starts_with("OPTIONS-"));
    let options = std::fs::read_to_string(options.unwrap().path()).unwrap();
    let linked = format!("rocksdb_version={}\n", crate::versions::ROCKSDB);
    assert!(options.contains(&linked), "{linked}{options}");
}

#[test]
fn what_left_memory_is_not_taken_for_absent() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    let mut batch = Batch::new();
    batch.put(Space::Data, &b"k"[..], &b"v"[..]);
    engine.write(&batch, Persistence::Synced).unwrap();
    engine.flush().unwrap();
    drop(engine);
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    assert_eq!(
        engine.get_in_memory(Space::Data, b"k"),
        Ok(InMemory::NeedsDisk)
    );
    assert_eq!(
        engine.get(Space::Data, b"k").unwrap().as_deref(),
        Some(&b"v"[..])
    );
    let in_memory = engine.get_in_memory(Space::Data, b"k").unwrap();
    assert_eq!(in_memory, InMemory::Known(Some(Bytes::from_static(b"v"))));
}

/// Writes large values to several partitions, and then deletes some of them like replicas that are no longer
/// held.
#[test]
fn the_space_of_large_values_comes_back() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    let (partitions, kept, rounds) = (8_u16, 2_u16, 300_u32);
    for round in 0..rounds {
        let mut batch = Batch::new();
        for partition in 0..partitions {
            let prefix = key_encoding::partition_range(PartitionId(partition)).start;
            let key = [&prefix[..], &round.to_be_bytes()].concat();
            batch.put(Space::Data, key, noise(u64::from(round)));
        }
        engine.write(&batch, Persistence::Synced).unwrap();
    }
    engine.flush().unwrap();
    let full = used(directory.path());
    let deleted = (kept..partitions).map(|at| key_encoding::partition_range(PartitionId(at)));
    for range in deleted.clone() {
        let mut batch = Batch::new();
        let end = range.end.clone().unwrap();
        batch.delete_range(Space::Data, range.start.clone(), end);
        engine.write(&batch, Persistence::Synced).unwrap();
        engine.drop_files(Space::Data, &range).unwrap();
        engine.write(&batch, Persistence::Synced).unwrap();
    }
    let deleted: Vec<_> = deleted.collect();
    engine.compact(Space::Data, &deleted).unwrap();
    drop(engine); // waits for the deletion of obsolete files
    let left = used(directory.path());
    let fair = full * u64::from(kept) / u64::from(partitions);
    assert!(
        left < fair * 3 / 2,
        "{left} of {full} bytes are used, {fair} are needed"
    );
}

/// Writes or a placement wait for whoever drops files, and a large partition has thousands.
#[test]
fn whoever_drops_files_does_not_wait_for_their_deletion() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    let prefix = b"k";
    let mut batch = Batch::new();
    batch.put(Space::Data, prefix.to_vec(), &b"value"[..]);
    engine.write(&batch, Persistence::Synced).unwrap();
    let range = KeyRange::with_prefix(prefix);
    engine.compact_range(Space::Data, &range); // files on level 0 are never dropped
    let mut batch = Batch::new();
    batch.delete_range(Space::Data, prefix.to_vec(), range.end.clone().unwrap());
    engine.write(&batch, Persistence::Synced).unwrap();
    let full = used(directory.path());
    engine.drop_files(Space::Data, &range).unwrap();
    engine.drop_files(Space::Tree, &range).unwrap();
    assert_eq!(used(directory.path()), full);
    engine.trim_log().unwrap();
    assert_eq!(used(directory.path()), 0);
}

#[test]
fn universal_compaction_rewrites_the_data_once_for_many_ranges() {
    let directory = tempfile::tempdir().unwrap();
    let options = RocksOptions {
        compaction: Compaction::Universal,
        ..small()
    };
    let engine = RocksEngine::open(directory.path(), &options).unwrap();
    let mut batch = Batch::new();
    batch.put(Space::Data, &b"kept"[..], &b"value"[..]);
    engine.write(&batch, Persistence::Synced).unwrap();
    engine.flush().unwrap();
    // Each new file gets the next number.
    let number_of_table = || {
        let name = engine.db.live_files().unwrap().remove(0).name;
        let digits = name.trim_matches(|it: char| !it.is_ascii_digit());
        digits.parse::<u64>().unwrap()
    };
    let before = number_of_table();
    let deleted = (0..32).map(|at| key_encoding::partition_range(PartitionId(at)));
    let deleted: Vec<_> = deleted.collect();
    engine.compact(Space::Data, &deleted).unwrap();
    let written = number_of_table() - before;
    assert!(written < 8, "{written} files were written");
}

#[test]
fn universal_compaction_frees_a_range_that_was_deleted_after_the_last_flush() {
    let (directory, mut options) = (tempfile::tempdir().unwrap(), small());
    options.compaction = Compaction::Universal;
    let engine = RocksEngine::open(directory.path(), &options).unwrap();
    let deleted = [KeyRange::with_prefix(b"a"), KeyRange::with_prefix(b"k")];
    let mut batch = Batch::new();
    batch.put(Space::Data, &b"key"[..], &b"value"[..]);
    engine.write(&batch, Persistence::Synced).unwrap();
    engine.flush().unwrap();
    let mut batch = Batch::new();
    batch.delete_range(Space::Data, b"k".to_vec(), deleted[1].end.clone().unwrap());
    engine.write(&batch, Persistence::Synced).unwrap();
    engine.compact(Space::Data, &deleted).unwrap();
    let left = engine.figure(Space::Data, properties::LIVE_SST_FILES_SIZE);
    assert_eq!(left, 0);
}

#[test]
fn of_caches_what_was_written_first_goes_first_and_stays_away() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    let key = |round: u32| Bytes::copy_from_slice(&round.to_be_bytes());
    let write = |round: u32| {
        let mut batch = Batch::new();
        batch.put(Space::Cache, key(round), noise(u64::from(round)));
        batch.put(Space::Data, key(round), Bytes::new());
        engine.write(&batch, Persistence::Buffered).unwrap();
    };
    let has = |space, round| engine.get(space, &key(round)).unwrap().is_some();
    engine.limit_cache(4 << 20).unwrap();
    for round in 0..1000 {
        write(round);
    }
    engine.flush().unwrap();
    // RocksDB deletes files in the background.
    let patience = WaitForCompactOptions::default();
    engine.db.wait_for_compact(&patience).unwrap();
    assert!(engine.estimates().cache_bytes <= 4 << 20);
    assert!(!has(Space::Cache, 0) && has(Space::Cache, 999));
    assert!(has(Space::Data, 0), "other spaces keep what they have");
    drop(engine);
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    assert!(engine.get(Space::Cache, &key(999)).unwrap().is_some());
    assert!(engine.get(Space::Cache, &key(0)).unwrap().is_none());
}

#[test]
fn a_small_cache_does_not_lose_all_that_it_has_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    engine.limit_cache(1 << 20).unwrap();
    for round in 0..200_u32 {
        let mut batch = Batch::new();
        let key = round.to_be_bytes().to_vec();
        batch.put(Space::Cache, key, noise(u64::from(round)));
        engine.write(&batch, Persistence::Buffered).unwrap();
    }
    engine.flush().unwrap();
    let patience = WaitForCompactOptions::default();
    engine.db.wait_for_compact(&patience).unwrap();
    let has = |round: &u32| engine.get(Space::Cache, &round.to_be_bytes()).unwrap();
    let held = (0..200).filter(|round| has(round).is_some()).count();
    assert!((16..=32).contains(&held), "{held} of 32 that have room");
}

#[test]
fn data_that_is_only_in_the_log_counts_for_the_size() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), &RocksOptions::default()).unwrap();
    let mut batch = Batch::new();
    batch.put(Space::Data, &b"k"[..], noise(1));
    engine.write(&batch, Persistence::Synced).unwrap();
    assert!(engine.estimates().bytes >= 32 << 10);
}

#[test]
fn small_spaces_keep_no_old_log_files() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    let rounds = 0..640_u64; // 20 memtables
    for round in rounds.clone() {
        let (mut batch, key) = (Batch::new(), round.to_be_bytes().to_vec());
        batch.put(Space::Data, key.clone(), noise(round));
        for space in [Space::Meta, Space::Tree, Space::Hints] {
            batch.put(space, key.clone(), Bytes::new());
        }
        engine.write(&batch, Persistence::Buffered).unwrap();
        engine.trim_log().unwrap();
    }
    let patience = WaitForCompactOptions::default();
    engine.db.wait_for_compact(&patience).unwrap();
    drop(engine);
    let logged = size_of_files(directory.path(), &["log"]);
    assert!(logged < 3 << 20, "{logged} bytes of log");
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    for key in rounds.map(u64::to_be_bytes) {
        for space in [Space::Data, Space::Meta, Space::Tree, Space::Hints] {
            assert!(engine.get(space, &key).unwrap().is_some());
        }
    }
}

#[test]
fn a_range_that_is_written_again_causes_no_flush() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    let mut batch = Batch::new();
    batch.put(Space::Data, &b"key"[..], &b"value"[..]);
    engine.write(&batch, Persistence::Synced).unwrap();
    engine
        .compact(Space::Data, &[KeyRange::with_prefix(b"k")])
        .unwrap();
    assert_eq!(used(directory.path()), 0);
}

#[test]
fn only_scans_for_clients_fill_the_cache() {
    let engine = Temporary::open(&small());
    let mut batch = Batch::new();
    batch.put(Space::Data, &b"k"[..], &b"v"[..]);
    engine.write(&batch, Persistence::Synced).unwrap();
    engine.flush().unwrap();
    let (all, one) = (KeyRange::default(), ScanLimit::ONE);
    let cached = || engine.estimates().block_cache_bytes;
    let before = cached();
    engine.scan(Space::Data, &all, one).unwrap();
    assert_eq!(cached(), before);
    engine.scan_cached(&all, Direction::Forward, one).unwrap();
    assert!(cached() > before);
}

#[test]
fn deletes_alone_free_their_space_where_the_compaction_has_room() {
    // Every `kept`th value stays. Values of 32 KiB are in blob files.
    for (space, size, kept) in [
        (Space::Data, 32 << 10, 10),
        (Space::Data, 8 << 10, 10),
        (Space::Hints, 32 << 10, u64::MAX),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), &RocksOptions::default()).unwrap();
        let (mut puts, mut deletes) = (Batch::new(), Batch::new());
        for number in 1..=(12 << 20) / size as u64 {
            let key = number.to_be_bytes().to_vec();
            puts.put(space, key.clone(), noise(number)[..size].to_vec());
            if number % kept != 0 {
                deletes.delete(space, key);
                deletes.note_sizes(if space == Space::Data { size } else { 0 }, 0);
            }
        }
        engine.write(&puts, Persistence::Buffered).unwrap();
        engine.flush().unwrap();
        let full = used(directory.path());
        engine.write(&deletes, Persistence::Buffered).unwrap();
        if space == Space::Data {
            (0..2).for_each(|_| engine.shrink(&|| 1000).unwrap());
            assert_eq!(used(directory.path()), full, "there is no room");
        }
        engine.shrink(&|| 1 << 30).unwrap();
        let stays = engine.get(space, &10_u64.to_be_bytes()).unwrap();
        assert_eq!(stays.is_some(), kept == 10);
        drop(engine);
        let left = used(directory.path());
        assert!(left < full / 5, "{space:?}, {size}: {left} of {full} bytes");
    }
}

#[test]
fn blob_files_that_found_no_room_are_rewritten_later_also_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    let (mut puts, mut deletes) = (Batch::new(), Batch::new());
    for number in 0..600_u64 {
        puts.put(Space::Data, number.to_be_bytes().to_vec(), noise(number));
        if number % 3 != 0 {
            deletes.delete(Space::Data, number.to_be_bytes().to_vec());
            deletes.note_sizes(32 << 10, 0);
        }
    }
    engine.write(&puts, Persistence::Buffered).unwrap();
    engine.flush().unwrap();
    let full = engine.blob_bytes();
    engine.write(&deletes, Persistence::Buffered).unwrap();
    (0..3).for_each(|_| engine.shrink(&|| 8 << 20).unwrap());
    assert_eq!(engine.blob_bytes(), full);
    drop(engine);
    let engine = RocksEngine::open(directory.path(), &small()).unwrap();
    (0..2).for_each(|_| engine.shrink(&|| 1 << 30).unwrap());
    assert!(engine.blob_bytes() < full / 2);
}

#[test]
fn deletes_free_their_space_also_after_a_restart() {
    // The last thing that the engine does before a clean stop, and before a crash.
    for last in [RocksEngine::flush, RocksEngine::trim_log] {
        let directory = tempfile::tempdir().unwrap();
        let open = || RocksEngine::open(directory.path(), &RocksOptions::default()).unwrap();
        let (engine, size) = (open(), 8 << 10);
        let (mut puts, mut deletes) = (Batch::new(), Batch::new());
        for number in 0..1500_u64 {
            let key = number.to_be_bytes().to_vec();
            puts.put(Space::Data, key.clone(), noise(number)[..size].to_vec());
            deletes.put(Space::Data, key, &b"tombstone"[..]);
            deletes.note_sizes(size, 0);
        }
        engine.write(&puts, Persistence::Buffered).unwrap();
        engine.flush().unwrap();
        let full = used(directory.path());
        engine.write(&deletes, Persistence::Buffered).unwrap();
        last(&engine).unwrap();
        drop(engine);

        let engine = open();
        (0..2).for_each(|_| engine.shrink(&|| 1 << 30).unwrap());
        last(&engine).unwrap();
        drop(engine);
        let left = used(directory.path());
        assert!(left < full / 5, "{left} of {full} bytes");

        let engine = open();
        let mut batch = Batch::new();
        batch.put(Space::Data, &b"k"[..], noise(1));
        engine.write(&batch, Persistence::Buffered).unwrap();
        let before = used(directory.path());
        (0..2).for_each(|_| engine.shrink(&|| 1 << 30).unwrap());
        assert_eq!(used(directory.path()), before, "it is compacted only once");
    }
}

/// Returns 32 KiB that can't be compressed.
pub(super) fn noise(seed: u64) -> Vec<u8> {
    let mut state = seed;
    let words = std::iter::repeat_with(|| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 32) as u32
    });
    words.take(8 * 1024).flat_map(u32::to_be_bytes).collect()
}

/// Returns the size of all table and blob files, in bytes.
fn used(directory: &Path) -> u64 {
    size_of_files(directory, &["sst", "blob"])
}

/// Returns the size of the files with these extensions, in bytes. An open database may delete some meanwhile.
fn size_of_files(directory: &Path, extensions: &[&str]) -> u64 {
    let files = std::fs::read_dir(directory).unwrap().map(Result::unwrap);
    let chosen = files.filter(|file| {
        let name = file.path();
        name.extension()
            .is_some_and(|kind| extensions.iter().any(|it| kind == *it))
    });
    let sizes = chosen.map(|file| match file.metadata() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => 0,
        found => found.unwrap().len(),
    });
    sizes.sum()
}

#[test]
fn a_lookup_reads_little_of_filters_and_indexes_that_exceed_the_cache() {
    const KEYS: u32 = 200_000;
    let engine = Temporary::open(&RocksOptions {
        block_cache_bytes: 64 << 10,
        record_cache_bytes: 0,
        ..RocksOptions::default()
    });
    let mut batch = Batch::new();
    for number in 0..KEYS {
        batch.put(Space::Data, number.to_be_bytes().to_vec(), &b"value"[..]);
    }
    engine.write(&batch, Persistence::Buffered).unwrap();
    let (db, data) = (&engine.engine.db, engine.engine.family(Space::Data));
    db.compact_range_cf(data, None::<&[u8]>, None::<&[u8]>);
    // A table that was only moved down keeps what was pinned for it on level 0.
    engine.write(&batch, Persistence::Buffered).unwrap();
    db.compact_range_cf(data, None::<&[u8]>, None::<&[u8]>);
    rocksdb::perf::set_perf_stats(rocksdb::PerfStatsLevel::EnableCount);
    let mut counters = rocksdb::PerfContext::default();
    counters.reset();
    for number in (0..KEYS).step_by(KEYS as usize / 100) {
        assert!(
            engine
                .get(Space::Data, &number.to_be_bytes())
                .unwrap()
                .is_some()
        );
    }
    let bytes = counters.metric(rocksdb::PerfMetric::BlockReadByte) / 100;
    assert!((1..24 << 10).contains(&bytes), "{bytes} for each lookup");
}

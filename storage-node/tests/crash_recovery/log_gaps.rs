//! Writes that are missing before the end of the log, where the high-water mark alone can't show it.

use std::fs;
use std::path::{Path, PathBuf};

use annulus_replica::entropy::SystemRandomness;
use annulus_replica::storage::{
    Batch, DataDir, Persistence, RocksEngine, RocksOptions, Space, Store, StoreError, lost_database,
};
use uuid::Uuid;

use crate::files;
use crate::node::options;

const MEMTABLE_BYTES: usize = 1 << 20;

/// Size of the header of a record in a log or manifest: its checksum, two bytes of length, and its type.
const HEADER_BYTES: usize = 7;

fn small() -> RocksOptions {
    RocksOptions {
        memtable_bytes: MEMTABLE_BYTES,
        ..options()
    }
}

/// Opens a store like a node that has the only copy.
fn open_alone(directory: &Path) -> Result<Store, StoreError> {
    let data_dir = DataDir::open(directory, &SystemRandomness).unwrap();
    Store::open(&data_dir, &small())
}

/// Opens a store like a node whose partitions have other owners.
fn open_in_ring(directory: &Path) -> Result<Store, StoreError> {
    let data_dir = DataDir::open(directory, &SystemRandomness).unwrap();
    data_dir.join_cluster(Uuid::from_u128(9)).unwrap();
    lost_database::open_or_replace(&data_dir, &small(), 1_800_000_000_000)
}

fn put(store: &Store, key: &'static str, persistence: Persistence) {
    let mut batch = Batch::new();
    batch.put(Space::Data, key.as_bytes(), &b"value"[..]);
    store.engine.write(&batch, persistence).unwrap();
    if persistence == Persistence::Synced {
        let mark = store.high_water.as_ref().unwrap();
        mark.reached(store.engine.sequence());
    }
}

fn holds(store: &Store, key: &str) -> bool {
    let found = store.engine.get(Space::Data, key.as_bytes());
    found.unwrap().is_some()
}

/// Returns a new store whose next trim begins a log file, while its data stays in the earlier one.
fn about_to_trim(directory: &Path) -> Store {
    let store = open_alone(directory).unwrap();
    let mut batch = Batch::new();
    batch.put(Space::Hints, &b"hint"[..], vec![0_u8; MEMTABLE_BYTES]);
    store.engine.write(&batch, Persistence::Synced).unwrap();
    put(&store, "first", Persistence::Synced);
    store
}

fn manifest(directory: &Path) -> PathBuf {
    let database = directory.join("rocksdb");
    let name = fs::read_to_string(database.join("CURRENT")).unwrap();
    database.join(name.trim())
}

/// Returns the offsets at which the records of a short manifest end.
fn ends_of_records(manifest: &[u8]) -> Vec<usize> {
    let (mut ends, mut at) = (Vec::new(), 0);
    while at < manifest.len() {
        let length = u16::from_le_bytes([manifest[at + 4], manifest[at + 5]]);
        at += HEADER_BYTES + usize::from(length);
        ends.push(at);
    }
    ends
}

#[test]
fn a_manifest_that_lost_its_end_is_noticed() {
    // It names tables that the start has made of the last run's log, and maybe later ones.
    for flushes in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let store = open_alone(directory.path()).unwrap();
        put(&store, "first", Persistence::Synced);
        drop(store);
        let store = open_alone(directory.path()).unwrap();
        put(&store, "second", Persistence::Synced);
        if flushes {
            store.engine.flush().unwrap();
        }
        put(&store, "third", Persistence::Synced);
        drop(store);
        let whole = fs::read(manifest(directory.path())).unwrap();
        for end in ends_of_records(&whole) {
            let damaged = files::copy(directory.path());
            fs::write(manifest(damaged.path()), &whole[..end]).unwrap();
            let store = match open_in_ring(damaged.path()) {
                Ok(store) => store,
                Err(_) if end < whole.len() => continue,
                Err(error) => panic!("{error}"),
            };
            let recovered = store.recovered;
            let is_noticed = recovered.log_was_cut || recovered.data_lost;
            let keys = ["first", "second", "third"];
            let has_all = keys.iter().all(|key| holds(&store, key));
            assert!(is_noticed || has_all, "{end} of {} bytes", whole.len());
            assert!(!is_noticed || end < whole.len(), "nothing was lost");
        }
    }
}

#[test]
fn a_damaged_length_at_the_end_of_an_older_log_is_noticed() {
    let directory = tempfile::tempdir().unwrap();
    let store = about_to_trim(directory.path());
    let log = files::last_log(directory.path());
    let last_record = files::length(&log);
    put(&store, "second", Persistence::Synced);
    store.engine.trim_log().unwrap();
    put(&store, "third", Persistence::Synced);
    drop(store);
    assert_ne!(files::last_log(directory.path()), log);
    files::flip(&log, last_record + 5);
    let store = open_in_ring(directory.path()).unwrap();
    assert!(store.recovered.log_was_cut);
    assert!(holds(&store, "first") && holds(&store, "third"));
}

/// Closes a store that is about to trim. Returns a copy of its directory, in which a power cut has lost the key `second`.
fn with_a_gap(directory: &Path, store: Store) -> tempfile::TempDir {
    let crashed = files::copy(directory);
    put(&store, "second", Persistence::Buffered);
    store.engine.trim_log().unwrap();
    put(&store, "third", Persistence::Buffered);
    drop(store);
    // Of all that followed the last fsync, only the new log file has reached the disk.
    let log = files::last_log(directory);
    let name = log.strip_prefix(directory).unwrap();
    fs::copy(&log, crashed.path().join(name)).unwrap();
    crashed
}

#[test]
fn an_older_log_may_lack_what_was_never_synced() {
    let directory = tempfile::tempdir().unwrap();
    let crashed = with_a_gap(directory.path(), about_to_trim(directory.path()));
    let store = open_alone(crashed.path()).unwrap();
    assert!(holds(&store, "first") && !holds(&store, "second"));
}

/// Key of the time at which partition 3 was last scrubbed.
const SCRUBBED: &[u8] = b"scrubbed/\0\x03";

fn scrubbed_at_ms(store: &Store) -> u64 {
    let record = store.engine.get(Space::Meta, SCRUBBED).unwrap().unwrap();
    u64::from_le_bytes(record[..].try_into().unwrap())
}

/// Returns a directory like [`with_a_gap`], of a store that was last scrubbed at 77 ms.
fn scrubbed_before_a_gap(directory: &Path) -> tempfile::TempDir {
    let store = about_to_trim(directory);
    let mut batch = Batch::new();
    batch.put(Space::Meta, SCRUBBED, 77_u64.to_le_bytes().to_vec());
    store.engine.write(&batch, Persistence::Synced).unwrap();
    with_a_gap(directory, store)
}

#[test]
fn a_gap_makes_scrubs_due_although_its_mark_can_not_be_written() {
    let directory = tempfile::tempdir().unwrap();
    let crashed = scrubbed_before_a_gap(directory.path());
    fs::create_dir(crashed.path().join("log-had-gap.new")).unwrap();
    assert_eq!(scrubbed_at_ms(&open_alone(crashed.path()).unwrap()), 0);
}

#[test]
fn a_gap_that_a_power_cut_leaves_makes_scrubs_due() {
    let directory = tempfile::tempdir().unwrap();
    let crashed = scrubbed_before_a_gap(directory.path());
    assert_eq!(scrubbed_at_ms(&open_alone(directory.path()).unwrap()), 77);
    // The start that closes the gap gets no further, because it can't write the high-water mark.
    let obstacle = crashed.path().join("high-water.new");
    fs::create_dir(&obstacle).unwrap();
    assert!(open_alone(crashed.path()).is_err());
    fs::remove_dir(&obstacle).unwrap();
    let store = open_alone(crashed.path()).unwrap();
    assert!(!holds(&store, "second") && holds(&store, "third"));
    assert_eq!(scrubbed_at_ms(&store), 0);
}

#[test]
fn a_first_start_may_end_before_it_has_a_log() {
    let directory = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(directory.path(), &SystemRandomness).unwrap();
    drop(RocksEngine::open(&data_dir.database(), &small()).unwrap());
    fs::remove_file(files::last_log(directory.path())).unwrap();
    Store::open(&data_dir, &small()).unwrap();
}

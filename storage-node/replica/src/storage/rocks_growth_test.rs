//! Tests of what RocksDB does only with much data, or after a long time.

use std::sync::{Arc, mpsc};

use futures::FutureExt as _;
use prometheus_client::registry::Registry;
use rocksdb::{CompactionDecision, WaitForCompactOptions};

use super::*;
use crate::clock::{Clock, SystemClock};
use crate::entropy::SystemRandomness;
use crate::replica::{Replica, ReplicaOptions};
use crate::storage::Store;

/// Waits for what RocksDB's threads do. Returns false if it has not happened after a minute.
#[expect(clippy::disallowed_methods, reason = "RocksDB has real threads")]
fn comes_true(condition: impl Fn() -> bool) -> bool {
    (0..6000).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        condition()
    })
}

/// Writes tables with the same two keys, so that they have to be merged.
fn write_tables(db: &DB, space: Space, key: &[u8], tables: usize) {
    let family = db.cf_handle(space.as_str()).unwrap();
    for _ in 0..tables {
        db.put_cf(family, key, b"").unwrap();
        db.put_cf(family, b"z", b"").unwrap(); // tables of one key would only be moved
        db.flush_cf(family).unwrap();
    }
}

/// Opens a database whose data has four tables. Their compaction lasts until the sender is dropped.
fn with_long_compaction(directory: &Path) -> (DB, mpsc::Sender<()>) {
    let options = RocksOptions::default();
    let (begins, has_begun) = mpsc::channel();
    let (holding, released) = mpsc::channel::<()>();
    let hold = move |_: u32, _: &[u8], _: &[u8]| {
        let _ = begins.send(());
        let _ = released.recv(); // ends when the sender is dropped
        CompactionDecision::Keep
    };
    let mut spaces = options.spaces();
    let [(Space::Data, data), ..] = &mut spaces else {
        panic!("the data comes first");
    };
    data.set_compaction_filter("hold", hold);
    let spaces = spaces.map(|(space, it)| ColumnFamilyDescriptor::new(space.as_str(), it));
    let db = DB::open_cf_descriptors(&options.database(), directory, spaces).unwrap();
    write_tables(&db, Space::Data, b"k", 4);
    has_begun.recv_timeout(Duration::from_secs(60)).unwrap();
    (db, holding)
}

/// RocksDB slows all writes down once any space has 20 tables on level 0, and stops them at 36.
#[test]
fn a_long_compaction_does_not_hold_up_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let (db, holding) = with_long_compaction(directory.path());
    write_tables(&db, Space::Tree, b"k", 8);
    let were_merged = comes_true(|| {
        let tables = db.live_files().unwrap().into_iter();
        let of_trees = tables.filter(|it| it.column_family_name == Space::Tree.as_str());
        of_trees.count() < 8
    });
    drop(holding);
    assert!(were_merged, "the tables of hash trees pile up");
}

/// While level 0 is full, writes and flushes wait for a compaction. A pod has only a minute to stop.
#[tokio::test]
async fn a_clean_end_waits_for_no_compaction_while_writes_are_stopped() {
    let [replaced, directory] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut engine = RocksEngine::open(replaced.path(), &RocksOptions::default()).unwrap();
    let (db, holding) = with_long_compaction(directory.path());
    engine.db = db;
    let engine = Arc::new(engine);
    let store = Store::over(engine.clone()).unwrap();
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let (options, randomness) = (ReplicaOptions::default(), Arc::new(SystemRandomness));
    let mut registry = Registry::default();
    let replica = Replica::start(&options, store, &clock, randomness, &mut registry).unwrap();
    let at_four_tables = [
        ("level0_slowdown_writes_trigger", "4"),
        ("level0_stop_writes_trigger", "4"),
    ];
    engine.set_data_options(&at_four_tables).unwrap();
    let was_stalled = engine.estimates().write_stalled;

    // The stop has to wait for the write that is queued before it.
    let both = futures::future::join(replica.raise_generation(9), replica.stop());
    let ended = tokio::time::timeout(Duration::from_secs(60), both).await;
    drop(holding);
    assert!(was_stalled);
    assert_eq!(ended, Ok((Ok(()), Ok(()))));
}

/// A node ends if one of its log writes takes a minute, and the compaction would begin again after each start.
#[test]
fn a_start_waits_for_the_compaction_while_writes_are_stopped() {
    let [replaced, directory] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut engine = RocksEngine::open(replaced.path(), &RocksOptions::default()).unwrap();
    let (db, holding) = with_long_compaction(directory.path());
    engine.db = db;
    engine.defer_compactions();
    let at_four_tables = [
        ("level0_slowdown_writes_trigger", "4"),
        ("level0_stop_writes_trigger", "4"),
    ];
    engine.set_data_options(&at_four_tables).unwrap();
    let (ends, has_ended) = mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            engine.resume_compactions();
            ends.send(()).unwrap();
        });
        let early = has_ended.recv_timeout(Duration::from_millis(500));
        drop(holding);
        assert!(early.is_err(), "the node would serve, and take no writes");
    });
}

/// The manifest notes each table that is written, with its first and last key. A start reads all of it.
#[test]
fn the_manifest_does_not_grow_with_the_tables_that_are_gone() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), &RocksOptions::default()).unwrap();
    let (key, patience) = (vec![0; 64 << 10], WaitForCompactOptions::default());
    for _ in 0..64 {
        write_tables(&engine.db, Space::Meta, &key, 1);
        engine.db.wait_for_compact(&patience).unwrap();
    }
    drop(engine);
    let name = std::fs::read_to_string(directory.path().join("CURRENT")).unwrap();
    let manifest = directory.path().join(name.trim());
    let bytes = manifest.metadata().unwrap().len();
    assert!(bytes < 6 << 20, "{bytes} bytes of manifest");
    let engine = RocksEngine::open(directory.path(), &RocksOptions::default()).unwrap();
    assert!(engine.get(Space::Meta, &key).unwrap().is_some());
}

/// Both the manifest and each log file name log files, and a start refuses a database that lacks one.
#[test]
fn a_crash_after_a_new_manifest_loses_nothing() {
    let (directory, options) = (tempfile::tempdir().unwrap(), RocksOptions::default());
    let mut database = options.database();
    database.set_max_manifest_file_size(1);
    let engine = RocksEngine::open_as(&database, directory.path(), &options).unwrap();
    let current = || std::fs::read(directory.path().join("CURRENT")).unwrap();
    let first = current();
    for round in 0..24_u8 {
        let mut batch = Batch::new();
        batch.put(Space::Data, vec![round], vec![round]);
        engine.write(&batch, Persistence::Synced).unwrap();
        // The data stays in its log files, of which each flush begins another one.
        write_tables(&engine.db, Space::Meta, &[0; 1024], 1);
        let patience = WaitForCompactOptions::default();
        engine.db.wait_for_compact(&patience).unwrap();
        let crashed = tempfile::tempdir().unwrap();
        for file in directory.path().read_dir().unwrap().flatten() {
            // Obsolete files are deleted meanwhile.
            let _ = std::fs::copy(file.path(), crashed.path().join(file.file_name()));
        }
        let again = RocksEngine::open(crashed.path(), &options).unwrap();
        assert!((0..=round).all(|key| again.get(Space::Data, &[key]).unwrap().is_some()));
    }
    assert_ne!(current(), first);
}

/// RocksDB slows writes down long before it stops them, and a node that can't keep up stays in that state.
#[test]
fn writes_that_are_slowed_down_count_as_stalled() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), &RocksOptions::default()).unwrap();
    // No compaction ends this state, because tables of caches are never merged.
    let at_first_table = [("level0_slowdown_writes_trigger", "1")];
    let caches = engine.family(Space::Cache);
    engine.db.set_options_cf(caches, &at_first_table).unwrap();
    assert!(!engine.estimates().write_stalled);
    write_tables(&engine.db, Space::Cache, b"k", 1);
    assert!(comes_true(|| engine.estimates().write_stalled));
}

/// Lets a flush fail in RocksDB's own thread, after which it takes no writes.
fn fail_a_flush(engine: &RocksEngine) {
    for number in 1..100 {
        // A directory is in the way of each table.
        std::fs::create_dir_all(engine.db.path().join(format!("{number:06}.sst"))).unwrap();
    }
    let data = engine.family(Space::Data);
    engine.db.put_cf(data, b"k", b"").unwrap();
    assert!(engine.db.flush_cf(data).is_err());
    let is_counted = || engine.estimates().background_errors > 0;
    assert!(comes_true(is_counted), "the failure is not counted");
}

#[test]
fn a_flush_that_fails_is_counted() {
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::open(directory.path(), &RocksOptions::default()).unwrap();
    assert_eq!(engine.estimates().background_errors, 0);
    fail_a_flush(&engine);
}

#[tokio::test]
async fn a_flush_that_fails_ends_a_node_that_gets_no_writes() {
    let directory = tempfile::tempdir().unwrap();
    let engine = Arc::new(RocksEngine::open(directory.path(), &RocksOptions::default()).unwrap());
    let store = Store::over(engine.clone()).unwrap();
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let (options, randomness) = (ReplicaOptions::default(), Arc::new(SystemRandomness));
    let mut registry = Registry::default();
    let replica = Replica::start(&options, store, &clock, randomness, &mut registry).unwrap();
    fail_a_flush(&engine);
    replica.trim_log().await.unwrap();
    let reason = replica.fatal().now_or_never();
    let _ = replica.stop().await; // it can't be a clean one
    assert!(reason.is_some_and(|reason| reason.contains(".sst")));
}

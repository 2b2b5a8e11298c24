//! An unusable database is set aside, and its replacement knows that data is missing.

use std::path::Path;
use std::time::Duration;

use annulus_replica::entropy::SystemRandomness;
use annulus_replica::storage::{
    Batch, DataDir, Engine as _, EngineError, Persistence, RocksEngine, Space, Store, StoreError,
    lost_database,
};
use bytes::Bytes;
use uuid::Uuid;

use crate::files;
use crate::node::{TestNode, options};

const NOW_MS: u64 = 1_800_000_000_000;
const WEEK: Duration = Duration::from_hours(7 * 24);
const WEEK_MS: u64 = 7 * 24 * 3600 * 1000;

/// Returns the data directory of a cluster's node that was killed, with several writes in its log.
async fn killed() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let node = TestNode::open(directory.path()).await.unwrap();
    for n in 0..50 {
        let value = Bytes::from(vec![b'v'; 500]);
        node.put(&format!("key-{n}"), value).await.unwrap();
    }
    until_marked(directory.path(), node.replica.written()).await;
    let copied = files::copy(directory.path());
    let data_dir = DataDir::open(copied.path(), &SystemRandomness).unwrap();
    data_dir.join_cluster(Uuid::from_u128(9)).unwrap();
    copied
}

/// Waits until the high-water mark has reached this change.
async fn until_marked(directory: &Path, written: u64) {
    let marked = || {
        let mark = std::fs::read(directory.join("high-water")).unwrap();
        u64::from_le_bytes(mark[..8].try_into().unwrap())
    };
    let waiting = async {
        while marked() < written {
            tokio::time::sleep(Duration::from_millis(10)).await; // paced: between two looks
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(30), waiting).await;
    waited.expect("the mark follows the log");
}

fn open(
    directory: &Path,
    options: &annulus_replica::storage::RocksOptions,
) -> Result<Store, StoreError> {
    let data_dir = DataDir::open(directory, &SystemRandomness).unwrap();
    lost_database::open_or_replace(&data_dir, options, NOW_MS)
}

#[tokio::test]
async fn a_sound_database_stays() {
    let directory = killed().await;
    let store = open(directory.path(), &options()).unwrap();
    assert!(!store.recovered.data_lost);
    let aside = lost_database::set_aside_before(directory.path()).unwrap();
    assert!(aside.is_empty(), "{aside:?}");
}

#[tokio::test]
async fn a_damaged_log_costs_what_it_held_there_and_that_is_not_forgotten() {
    let directory = killed().await;
    let log = files::last_log(directory.path());
    files::flip(&log, files::length(&log) / 2);
    for _ in 0..2 {
        let store = open(directory.path(), &options()).unwrap();
        let recovered = store.recovered;
        assert!(
            recovered.log_was_cut && recovered.data_lost,
            "until the vnodes know, and for those without a record for ever"
        );
        assert!(store.engine.estimates().keys > 0);
    }
    let aside = lost_database::set_aside_before(directory.path()).unwrap();
    assert!(aside.is_empty(), "{aside:?}");
}

#[tokio::test]
async fn a_database_that_does_not_open_is_set_aside_and_that_is_not_forgotten() {
    let directory = killed().await;
    std::fs::write(directory.path().join("rocksdb/CURRENT"), "damaged").unwrap();
    for _ in 0..2 {
        let store = open(directory.path(), &options()).unwrap();
        assert!(store.recovered.data_lost);
        let aside = lost_database::set_aside_before(directory.path()).unwrap();
        assert_eq!(aside.len(), 1, "once: {aside:?}");
        let name = aside[0].file_name().unwrap().to_str().unwrap();
        assert_eq!(name, "rocksdb.damaged-2027-01-15T080000Z");
    }
}

#[tokio::test]
async fn so_is_one_that_lacks_a_file() {
    for lost in [".sst", "MANIFEST-"] {
        let directory = killed().await;
        let store = open(directory.path(), &options()).unwrap();
        store.engine.flush().unwrap();
        drop(store);
        for file in std::fs::read_dir(directory.path().join("rocksdb")).unwrap() {
            let file = file.unwrap();
            if file.file_name().to_string_lossy().contains(lost) {
                std::fs::remove_file(file.path()).unwrap();
            }
        }
        let store = open(directory.path(), &options()).unwrap();
        assert!(store.recovered.data_lost, "{lost}");
        let aside = lost_database::set_aside_before(directory.path()).unwrap();
        assert_eq!(aside.len(), 1, "{aside:?}");
    }
}

#[tokio::test]
async fn a_database_without_the_name_of_its_manifest_keeps_its_tables() {
    let directory = killed().await;
    let store = open(directory.path(), &options()).unwrap();
    store.engine.flush().unwrap();
    drop(store);
    let tables = files::with_extension(directory.path(), "sst");
    assert!(!tables.is_empty());
    std::fs::remove_file(directory.path().join("rocksdb/CURRENT")).unwrap();
    // Without a second copy, the node refuses to start, however often it is tried.
    for _ in 0..2 {
        let data_dir = DataDir::open(directory.path(), &SystemRandomness).unwrap();
        let is_refused = Store::open(&data_dir, &options()).is_err();
        assert_eq!(files::with_extension(directory.path(), "sst"), tables);
        assert!(is_refused);
    }
    let store = open(directory.path(), &options()).unwrap();
    assert!(store.recovered.data_lost);
    let aside = lost_database::set_aside_before(directory.path()).unwrap();
    assert_eq!(aside.len(), 1, "{aside:?}");
    for table in &tables {
        assert!(aside[0].join(table.file_name().unwrap()).exists());
    }
}

#[tokio::test]
async fn a_directory_that_took_the_place_of_another_gets_no_note() {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("node");
    let data_dir = DataDir::open(&path, &SystemRandomness).unwrap();
    std::fs::rename(&path, parent.path().join("moved")).unwrap();
    drop(DataDir::open(&path, &SystemRandomness).unwrap());
    let files = || std::fs::read_dir(&path).unwrap().count();
    let before = files();
    assert!(lost_database::note(&data_dir, "a table is missing").is_err());
    assert_eq!(files(), before);
}

#[tokio::test]
async fn lost_acknowledged_writes_cost_nothing_else_and_are_not_forgotten() {
    let directory = killed().await;
    let log = files::last_log(directory.path());
    files::cut(&log, files::length(&log) / 2);
    for _ in 0..2 {
        let store = open(directory.path(), &options()).unwrap();
        let recovered = store.recovered;
        assert!(
            recovered.log_was_cut && !recovered.data_lost,
            "until the vnodes know"
        );
        assert!(store.engine.estimates().keys > 0);
    }
    let aside = lost_database::set_aside_before(directory.path()).unwrap();
    assert!(aside.is_empty(), "{aside:?}");
}

#[tokio::test]
async fn a_newer_programs_record_costs_nothing() {
    let directory = killed().await;
    let engine = RocksEngine::open(&directory.path().join("rocksdb"), &options()).unwrap();
    let record = engine.get(Space::Meta, b"run").unwrap().unwrap();
    let newer = [&[2][..], &record[1..]].concat();
    let put = |engine: &RocksEngine, record: &[u8]| {
        let mut batch = Batch::new();
        batch.put(Space::Meta, &b"run"[..], record.to_vec());
        engine.write(&batch, Persistence::Synced).unwrap();
    };
    put(&engine, &newer);
    drop(engine);
    for _ in 0..2 {
        assert_is_newer(directory.path());
    }
    let engine = RocksEngine::open(&directory.path().join("rocksdb"), &options()).unwrap();
    put(&engine, &record);
    drop(engine);
    let store = open(directory.path(), &options()).unwrap();
    assert!(!store.recovered.data_lost, "the newer program goes on");
}

#[tokio::test]
async fn so_does_a_newer_rocksdbs_table() {
    let directory = killed().await;
    let store = open(directory.path(), &options()).unwrap();
    store.engine.flush().unwrap();
    drop(store);
    let table = files::with_extension(directory.path(), "sst")
        .pop()
        .unwrap();
    // Changes the format in the table's footer, which is stored before eight bytes of magic.
    files::overwrite(&table, files::length(&table) - 12, &99_u32.to_le_bytes());
    for _ in 0..2 {
        assert_is_newer(directory.path());
    }
}

fn assert_is_newer(directory: &Path) {
    let refused = open(directory, &options()).err().expect("it refuses");
    assert!(
        matches!(refused, StoreError::Engine(EngineError::Newer { .. })),
        "{refused}"
    );
    assert!(
        refused.to_string().contains("start the newer program"),
        "says what to do: {refused}"
    );
    let aside = lost_database::set_aside_before(directory).unwrap();
    assert!(aside.is_empty(), "{aside:?}");
}

#[tokio::test]
async fn a_second_loss_keeps_what_the_first_has_left() {
    let directory = killed().await;
    for lost in 1..=3 {
        let data_dir = DataDir::open(directory.path(), &SystemRandomness).unwrap();
        lost_database::note(&data_dir, "a compaction met damage").unwrap();
        drop(data_dir);
        drop(open(directory.path(), &options()).unwrap());
        let aside = lost_database::set_aside_before(directory.path()).unwrap();
        assert_eq!(aside.len(), lost, "{aside:?}");
    }
    let first = directory.path().join("rocksdb.damaged-2027-01-15T080000Z");
    let engine = RocksEngine::open(&first, &options()).unwrap();
    assert!(
        engine.estimates().keys > 0,
        "the first is the one with the data"
    );
    drop(engine);
    // All copies are complete: one database is kept for a while, the others are removed.
    let removed = lost_database::remove_unneeded(directory.path(), NOW_MS, Duration::from_secs(1));
    assert_eq!(removed.unwrap(), 2);
}

#[tokio::test]
async fn a_note_costs_the_database_once() {
    let directory = killed().await;
    let data_dir = DataDir::open(directory.path(), &SystemRandomness).unwrap();
    lost_database::note(&data_dir, "a compaction met damage").unwrap();
    drop(data_dir);
    let first = open(directory.path(), &options()).unwrap().recovered;
    assert!(first.data_lost && first.generation == 1);
    let second = open(directory.path(), &options()).unwrap().recovered;
    assert!(second.data_lost && second.generation == 2);
}

#[tokio::test]
async fn a_directory_of_no_cluster_is_left_as_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let node = TestNode::open(directory.path()).await.unwrap();
    node.put("key", Bytes::from(vec![b'v'; 5000]))
        .await
        .unwrap();
    let copied = files::copy(directory.path());
    let log = files::last_log(copied.path());
    files::flip(&log, 100);
    assert!(open(copied.path(), &options()).is_err());
    assert_eq!(
        lost_database::set_aside_before(copied.path())
            .unwrap()
            .len(),
        0
    );
}

#[tokio::test]
async fn what_was_set_aside_goes_after_a_week() {
    let directory = killed().await;
    let data_dir = DataDir::open(directory.path(), &SystemRandomness).unwrap();
    lost_database::note(&data_dir, "a compaction met damage").unwrap();
    drop(data_dir);
    drop(open(directory.path(), &options()).unwrap());
    std::fs::create_dir(directory.path().join("rocksdb.damaged-by-hand")).unwrap();
    let remove = |now_ms| lost_database::remove_unneeded(directory.path(), now_ms, WEEK).unwrap();
    let left = || {
        lost_database::set_aside_before(directory.path())
            .unwrap()
            .len()
    };
    assert_eq!((remove(NOW_MS + WEEK_MS - 1), left()), (0, 2));
    assert_eq!((remove(0), left()), (0, 2), "a clock that went back");
    assert_eq!(
        (remove(NOW_MS + WEEK_MS), left()),
        (1, 1),
        "what has no date stays"
    );
    let store = open(directory.path(), &options()).unwrap();
    assert!(store.recovered.data_lost, "the database itself stays");
}

#[tokio::test]
async fn so_does_what_was_set_aside_while_the_clock_was_wrong() {
    let directory = killed().await;
    let data_dir = DataDir::open(directory.path(), &SystemRandomness).unwrap();
    lost_database::note(&data_dir, "a compaction met damage").unwrap();
    let just_booted_ms = 10_000;
    drop(lost_database::open_or_replace(&data_dir, &options(), just_booted_ms).unwrap());
    let remove = |now_ms| lost_database::remove_unneeded(directory.path(), now_ms, WEEK).unwrap();
    let removed = [20_000, NOW_MS, NOW_MS + WEEK_MS - 1000].map(remove);
    assert_eq!(removed, [0, 0, 0], "its week begins with the right time");
    assert_eq!(remove(NOW_MS + WEEK_MS), 1);
}

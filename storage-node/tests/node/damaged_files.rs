//! Damage outside the clients' records, and damage that outlasts a rebuild: no person is needed, and it does not spread.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use annulus_replica::storage::{
    Batch, Engine as _, KeyRange, Persistence, RocksEngine, RocksOptions, ScanLimit, Space,
};
use nix::sys::signal::Signal;
use tokio::time::{Duration, sleep, timeout};

use crate::cluster::until;
use crate::mending::{
    MENDED_WITHIN, VICTIM, damage_database, files, flip_at, set_aside, until_mended, write_all,
};
use crate::trio::Trio;

/// A file whose first bytes can't be read (`EIO`), like one with a bad sector.
const UNREADABLE: &str = "/proc/self/mem";

fn find(path: &Path, text: &str) -> Option<u64> {
    let content = fs::read(path).unwrap();
    let mut windows = content.windows(text.len());
    let at = windows.position(|window| window == text.as_bytes());
    at.map(|at| at as u64)
}

/// Returns the largest table of a column family.
fn table_of(data: &Path, family: &str) -> PathBuf {
    // The end of the property `rocksdb.column.family.name`, and its value.
    let property = format!("name{family}");
    let tables = files(data, "sst").into_iter();
    let tables = tables.filter(|table| find(table, &property).is_some());
    let largest = tables.max_by_key(|table| fs::metadata(table).unwrap().len());
    largest.expect("the stop wrote it out")
}

fn damage_at(path: &Path, at: u64) {
    let file = fs::OpenOptions::new().read(true).write(true).open(path);
    flip_at(&file.unwrap(), at);
}

/// Writes the data of a stopped node into enough more tables that its next start has to merge them all.
fn make_compaction_due(data: &Path) {
    let engine = RocksEngine::open(&data.join("rocksdb"), &RocksOptions::default()).unwrap();
    engine.defer_compactions();
    let mut batch = Batch::new();
    for entry in engine
        .scan(Space::Data, &KeyRange::default(), ScanLimit::ALL)
        .unwrap()
    {
        batch.put(Space::Data, entry.key, entry.value);
    }
    for _ in 0..4 {
        engine.write(&batch, Persistence::Synced).unwrap();
        engine.flush().unwrap();
    }
}

/// Starts the nodes that end, until the condition holds.
async fn look_after_until(trio: &mut Trio, what: &str, holds: impl AsyncFn(&Trio) -> bool) {
    let looking = async {
        while !holds(trio).await {
            trio.look_after();
            sleep(Duration::from_millis(100)).await; // paced: between two looks
        }
    };
    timeout(MENDED_WITHIN, looking).await.expect(what);
}

async fn until_whole(trio: &mut Trio, what: &str) {
    look_after_until(trio, what, async |trio| trio.is_whole(VICTIM).await).await;
}

async fn status_of(trio: &Trio, node: usize, path: &str, put: Option<&str>) -> u16 {
    let url = format!("http://{}{path}", trio.addresses(node).http);
    let request = match put {
        Some(body) => trio.http.put(url).body(body.to_owned()),
        None => trio.http.get(url),
    };
    request.send().await.map_or(0, |it| it.status().as_u16())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_one_node_s_keyspaces_deletes_none() {
    let mut trio = Trio::start().await;
    let order = "/v1/keyspaces/orders/data/1";
    until(async || {
        status_of(
            &trio,
            VICTIM,
            "/v1/keyspaces/orders",
            Some(r#"{"conflict": "lww"}"#),
        )
        .await;
        status_of(&trio, 0, &format!("{order}?w=all"), Some(r#"{"value": 1}"#)).await == 200
    })
    .await;
    trio.end(VICTIM, Signal::SIGTERM).await;
    let file = trio.data_dir(VICTIM).join("keyspaces.json");
    let sound = fs::read_to_string(&file).unwrap();
    fs::write(&file, sound.replacen("orders", "osders", 1)).unwrap();
    until_whole(&mut trio, "it starts").await;
    for node in 0..3 {
        until(async || status_of(&trio, node, order, None).await == 200).await;
    }
    assert_eq!(find(&file, "osders"), None, "the file is mended");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_with_damage_in_its_identity_placement_and_keyspaces() {
    let mut trio = Trio::start().await;
    for percent in [0, 99] {
        trio.end(VICTIM, Signal::SIGTERM).await;
        for name in ["identity.json", "placement.json", "keyspaces.json"] {
            let file = trio.data_dir(VICTIM).join(name);
            damage_at(&file, fs::metadata(&file).unwrap().len() * percent / 100);
        }
        until_whole(&mut trio, "it starts as the same node").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_sector_in_a_file_that_is_read_at_the_start_is_mended() {
    let mut trio = Trio::start().await;
    until(async || trio.put(0, "key", "value", "all").await).await;
    let data = trio.data_dir(VICTIM).to_owned();
    for (name, databases_lost) in [("high-water", 0), ("log", 0), ("rocksdb/CURRENT", 1)] {
        trio.end(VICTIM, Signal::SIGKILL).await;
        let file = files(&data, name).pop().unwrap_or_else(|| data.join(name));
        fs::remove_file(&file).unwrap();
        symlink(UNREADABLE, &file).unwrap();
        until_whole(&mut trio, name).await;
        assert_eq!(set_aside(&data).len(), databases_lost, "{name}");
        until(async || trio.get(VICTIM, "key", "one").await == Some((200, "value".into()))).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_damaged_hints_serves_until_the_others_can_spare_its_database() {
    let mut trio = Trio::start().await;
    let (away, data) = (VICTIM + 1, trio.data_dir(VICTIM).to_owned());
    until(async || trio.put(VICTIM, "key", "value", "all").await).await;
    trio.signal(away, Signal::SIGSTOP);
    // A write with siblings is made by the node that is asked, so that one keeps the hint.
    let hinted = Some(r#"{"value": "dg=="}"#);
    until(async || (200..300).contains(&status_of(&trio, VICTIM, "/kv/hinted", hinted).await))
        .await;
    trio.end(VICTIM, Signal::SIGTERM).await;
    damage_at(&table_of(&data, "hints"), 0);
    trio.look_after();
    let value = Some((200, "value".into()));
    until(async || trio.get(0, "key", "quorum").await == value).await;
    assert!(set_aside(&data).is_empty());
    trio.signal(away, Signal::SIGCONT);
    let is_replaced = async |_: &Trio| !set_aside(&data).is_empty();
    look_after_until(&mut trio, "the database is replaced", is_replaced).await;
    until_whole(&mut trio, "it is filled").await;
    until(async || trio.get(VICTIM, "key", "one").await == value).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compaction_that_meets_damage_at_the_start_costs_no_database_that_the_others_need() {
    let mut trio = Trio::start().await;
    let (away, data) = (VICTIM + 1, trio.data_dir(VICTIM).to_owned());
    // Tables of one key would only be moved.
    for key in ["key", "other"] {
        until(async || trio.put(0, key, "value", "all").await).await;
    }
    trio.end(VICTIM, Signal::SIGTERM).await;
    let table = table_of(&data, "data");
    make_compaction_due(&data);
    damage_at(&table, 0);
    trio.signal(away, Signal::SIGSTOP);
    let has_started = async |trio: &Trio| trio.probe(VICTIM, "livez").await == Some(200);
    look_after_until(&mut trio, "it starts", has_started).await;
    assert!(set_aside(&data).is_empty());
    trio.signal(away, Signal::SIGCONT);
    look_after_until(&mut trio, "the database is replaced", async |trio| {
        trio.put(0, "later", "value", "quorum").await; // only a write ends the node
        !set_aside(&data).is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_block_that_partitions_share_outlasts_their_rebuild_and_costs_the_database() {
    let mut trio = Trio::start().await;
    for number in 0..50 {
        until(async || trio.put(0, &number.to_string(), "small", "all").await).await;
    }
    trio.end(VICTIM, Signal::SIGTERM).await;
    let data = trio.data_dir(VICTIM).to_owned();
    let table = table_of(&data, "data");
    damage_at(&table, 0);
    look_after_until(&mut trio, "the table goes", async |trio| {
        trio.get(VICTIM, "0", "all").await;
        !set_aside(&data).is_empty()
    })
    .await;
    until_whole(&mut trio, "it is filled").await;
    until(async || trio.get(VICTIM, "0", "one").await == Some((200, "small".into()))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_database_is_filled_although_a_source_has_a_damaged_block() {
    let mut trio = Trio::start().await;
    write_all(&trio, 1).await;
    let source = VICTIM + 1;
    for node in [VICTIM, source] {
        trio.end(node, Signal::SIGTERM).await;
    }
    damage_database(trio.data_dir(VICTIM));
    let table = table_of(trio.data_dir(source), "data");
    damage_at(&table, fs::metadata(&table).unwrap().len() / 2);
    until_whole(&mut trio, "it is filled").await;
    until_mended(&mut trio, 1).await;
}

//! A completely full disk: errors must be clear, no acknowledged write may be lost, and the node must continue when
//! there is space again.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use annulus_replica::entropy::SystemRandomness;
use annulus_replica::storage::free_space::disk_space;
use annulus_replica::storage::{
    Batch, DataDir, Persistence, RocksOptions, Space, lost_database, mirrored_file,
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::Uuid;

use crate::cluster::{SOON, until, until_within};
use crate::mending::{VICTIM, damage_database, set_aside};
use crate::plain_http;
use crate::process::{FREE_SPACE, Process};
use crate::trio::Trio;

const DISK_BYTES: u64 = 96 << 20;

/// Configuration for the small disk: writes are refused when 40 % are left, which a second of writes does not fill.
const CONFIG: &str = "storage: {memtable_bytes: 1048576, block_cache_bytes: 1048576, \
     free_space: {warn_percent: 60, background_percent: 50, values_percent: 40}}";

/// A separate file system. It is unmounted when this is dropped.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    /// Mounts a disk in memory; `None` if that is not permitted. The thresholds are also tested without a real disk, in
    /// `storage::free_space`.
    fn mount(bytes: u64) -> Option<Self> {
        let directory = tempfile::tempdir().unwrap();
        let size = format!("size={bytes}");
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
            .arg(directory.path())
            .status();
        mounted
            .is_ok_and(|status| status.success())
            .then_some(Self(directory))
    }

    /// Mounts a disk with ext4; `None` if that is not possible. There, an allocation that fails keeps what it has found.
    fn mount_ext4(bytes: u64) -> Option<Self> {
        let directory = tempfile::tempdir().unwrap();
        let image = tempfile::NamedTempFile::new().unwrap();
        image.as_file().set_len(bytes).unwrap();
        let succeeds = |command: &mut Command| command.status().is_ok_and(|ended| ended.success());
        let (mut make, mut mount) = (Command::new("mkfs.ext4"), Command::new("mount"));
        make.args(["-q", "-m", "0", "-b", "4096"]).arg(image.path());
        mount.args(["-o", "loop"]);
        mount.args([image.path(), directory.path()]);
        (succeeds(&mut make) && succeeds(&mut mount)).then_some(Self(directory))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Errors are ignored: a leftover mount disappears with the machine.
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}

/// Writes a file of this size, or until the disk is full.
fn fill(path: &Path, bytes: u64) {
    let mut file = fs::File::create(path).unwrap();
    for size in [1 << 20, 1 << 12, 1] {
        let chunk = vec![7; size];
        while file.metadata().unwrap().len() < bytes && file.write_all(&chunk).is_ok() {}
    }
}

/// Returns 20 KiB that hardly compress, so that they fill a disk.
fn value(number: u32) -> String {
    let parts = (0..320).map(|part| blake3::hash(format!("{number} {part}").as_bytes()));
    parts.map(|hash| hash.to_string()).collect()
}

struct Client<'a> {
    node: &'a Process,
    http: reqwest::Client,
}

impl<'a> Client<'a> {
    fn of(node: &'a Process, http: &reqwest::Client) -> Self {
        let http = http.clone();
        Self { node, http }
    }

    async fn put(&self, number: u32) -> Option<(u16, Value)> {
        let body = json!({"value": value(number)}).to_string();
        let url = self.node.data(&format!("k{number}"));
        let answer = self.http.put(url).body(body).send().await.ok()?;
        let status = answer.status().as_u16();
        Some((status, answer.json().await.ok()?))
    }

    /// Writes keys until one is refused for lack of space. Returns the others.
    async fn put_until_full(&self) -> BTreeSet<u32> {
        let mut number = 0;
        loop {
            let answer = self.put(number).await.expect("it is up");
            if answer.0 != 200 {
                assert_disk_full(&answer);
                return (0..number).collect();
            }
            number += 1;
            sleep(Duration::from_millis(2)).await; // paced: the node reuses what it has measured of its disk for 100 ms
        }
    }

    /// Whether the node says that it has room for values. One that has ended says nothing.
    async fn has_room_for_values(&self) -> bool {
        let url = format!("http://{}/v1/status", self.node.addresses().admin);
        let Ok(answer) = self.http.get(url).send().await else {
            return false;
        };
        let status = answer.json::<Value>().await;
        status.is_ok_and(|status| status["disk_room"] != "no_values")
    }

    async fn delete(&self, number: u32) -> bool {
        let url = self.node.data(&format!("k{number}"));
        let answer = self.http.delete(url).send().await;
        answer.is_ok_and(|answer| answer.status().is_success())
    }

    async fn get(&self, number: u32) -> Option<(u16, Value)> {
        let url = self.node.data(&format!("k{number}"));
        let answer = self.http.get(url).send().await.ok()?;
        let status = answer.status().as_u16();
        let mut body: Value = answer.json().await.unwrap_or_default();
        Some((status, body["value"].take()))
    }
}

fn assert_disk_full((status, body): &(u16, Value)) {
    assert_eq!(body["error"]["code"], "disk_full", "{status} {body}");
    assert_eq!(body["error"]["outcome"], "rejected", "{status} {body}");
}

#[test]
fn a_newer_program_opens_a_full_disk_with_the_help_of_the_reserve() {
    let Some(disk) = SmallDisk::mount(DISK_BYTES) else {
        println!("nobody may mount a file system here");
        return;
    };
    let open = || DataDir::open(&disk.file("data"), &SystemRandomness);
    drop(open().unwrap());
    let file = disk.file("data/identity.json");
    let mut identity: Value =
        serde_json::from_slice(&mirrored_file::read(&file).unwrap().unwrap()).unwrap();
    identity["program"] = json!("0.0.0");
    fs::write(&file, identity.to_string()).unwrap();
    fill(&disk.file("data/reserve"), 1 << 20);
    fill(&disk.file("filler"), u64::MAX);
    drop(open().unwrap());
    assert!(!disk.file("data/reserve").exists());
}

#[test]
fn a_damaged_database_on_a_full_disk_is_replaced_with_the_help_of_the_reserve() {
    let Some(disk) = SmallDisk::mount(16 << 20) else {
        println!("nobody may mount a file system here");
        return;
    };
    let data_dir = DataDir::open(&disk.file("data"), &SystemRandomness).unwrap();
    data_dir.join_cluster(Uuid::from_u128(9)).unwrap();
    fs::create_dir(data_dir.database()).unwrap();
    lost_database::note(&data_dir, "a compaction met damage").unwrap();
    fill(&disk.file("data/reserve"), 4 << 20);
    fill(&disk.file("filler"), u64::MAX);
    let store = lost_database::open_or_replace(&data_dir, &RocksOptions::default(), 0).unwrap();
    assert!(store.recovered.data_lost);
    assert_eq!(set_aside(data_dir.path()).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_space_that_a_start_allocates_for_the_log_keeps_no_value_out() {
    let Some(disk) = SmallDisk::mount(DISK_BYTES) else {
        println!("nobody may mount a file system here");
        return;
    };
    let node = Process::start_on(disk.file("data"), CONFIG).await;
    node.found().await;
    let answer = Client::of(&node, &plain_http::client()).put(0).await;
    assert!(matches!(answer, Some((200, _))), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_values_on_a_full_disk_do_not_wait_for_the_next_scan() {
    let Some(disk) = SmallDisk::mount(DISK_BYTES) else {
        println!("nobody may mount a file system here");
        return;
    };
    let config = format!("{CONFIG}\nreaping: {{interval: 2m, max_clock_skew: 1s}}");
    let node = Process::start_on(disk.file("data"), &config).await;
    node.found().await;
    let http = plain_http::client();
    let body = json!({"value": value(0), "ttl": 1}).to_string();
    let written = http.put(node.data("k")).body(body).send().await.unwrap();
    assert_eq!(written.status(), 200);
    fill(&disk.file("filler"), DISK_BYTES * 2 / 3);
    let url = format!("http://{}/metrics", node.addresses().admin);
    until(async || {
        let metrics = http.get(&url).send().await.unwrap().text().await.unwrap();
        metrics.contains("expired_values_dropped_total 1\n")
    })
    .await;
}

#[test]
fn a_store_opens_with_less_space_than_its_first_log_asks_for() {
    let Some(disk) = SmallDisk::mount_ext4(DISK_BYTES) else {
        println!("nobody may mount a file system here");
        return;
    };
    let data_dir = DataDir::open(&disk.file("data"), &SystemRandomness).unwrap();
    data_dir.join_cluster(Uuid::from_u128(9)).unwrap();
    let mut batch = Batch::new();
    batch.put(Space::Data, &b"key"[..], &b"value"[..]);
    for run in 0..3 {
        let store = lost_database::open_or_replace(&data_dir, &RocksOptions::default(), 0).unwrap();
        assert_eq!(store.recovered.log_was_cut, run == 2);
        store.engine.write(&batch, Persistence::Synced).unwrap();
        if run == 1 {
            // The next start takes the log for one that has lost its end.
            let mark = store.high_water.as_ref().unwrap();
            mark.reached(store.engine.sequence() + 100);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crashed_node_starts_in_the_space_that_its_log_had_allocated() {
    let Some(disk) = SmallDisk::mount(256 << 20) else {
        println!("nobody may mount a file system here");
        return;
    };
    // Without a reserve, and with a memtable that holds all that is written.
    let config = format!("storage: {{{FREE_SPACE}}}");
    let mut node = Process::start_on(disk.file("data"), &config).await;
    node.found().await;
    let http = plain_http::client();
    for number in 0..50 {
        assert_eq!(Client::of(&node, &http).put(number).await.unwrap().0, 200);
    }
    node.kill().await;
    fill(&disk.file("filler"), u64::MAX);
    node.restart().await;
    node.until_ready().await;
    for number in 0..50 {
        let found = Client::of(&node, &http).get(number).await;
        assert_eq!(found, Some((200, value(number).into())), "k{number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_filled_to_its_last_byte_loses_nothing_and_serves_again_with_space() {
    fill_to_the_last_byte(false).await;
}

/// A node ends by itself only if RocksDB needs space just then, which is rare.
#[tokio::test(flavor = "multi_thread")]
async fn so_does_one_whose_node_has_ended_meanwhile() {
    fill_to_the_last_byte(true).await;
}

async fn fill_to_the_last_byte(is_killed: bool) {
    let Some(disk) = SmallDisk::mount(DISK_BYTES) else {
        println!("nobody may mount a file system here");
        return;
    };
    fill(&disk.file("ballast"), DISK_BYTES * 3 / 10);
    let mut node = Process::start_on(disk.file("data"), CONFIG).await;
    node.found().await;
    let http = plain_http::client();
    let mut acknowledged = Client::of(&node, &http).put_until_full().await;
    assert!(acknowledged.len() > 100, "{}", acknowledged.len());
    assert!(Client::of(&node, &http).delete(0).await, "deletes go on");
    acknowledged.remove(&0);
    fill(&disk.file("filler"), u64::MAX);
    // The node may still go by a measurement that it took just after it had deleted a log.
    until(async || !Client::of(&node, &http).has_room_for_values().await).await;
    if let Some(answer) = Client::of(&node, &http).put(1_000_000).await {
        assert_disk_full(&answer);
    }
    let mut unknown = BTreeSet::new();
    for number in 1..50 {
        acknowledged.remove(&number);
        if !Client::of(&node, &http).delete(number).await {
            unknown.insert(number);
        }
    }
    if is_killed {
        node.kill().await;
    }
    fs::remove_file(disk.file("filler")).unwrap();
    fs::remove_file(disk.file("ballast")).unwrap();
    until(async || {
        node.start_again_if_ended();
        let answer = Client::of(&node, &http).put(2_000_000).await;
        answer.is_some_and(|(status, _)| status == 200)
    })
    .await;
    for number in acknowledged {
        let found = Client::of(&node, &http).get(number).await;
        assert_eq!(found, Some((200, value(number).into())), "k{number}");
    }
    for number in (0..50).filter(|number| !unknown.contains(number)) {
        let (status, _) = Client::of(&node, &http).get(number).await.unwrap();
        assert_eq!(status, 404, "the delete of k{number} was acknowledged");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_make_room_on_a_full_disk() {
    let bytes = 160 << 20;
    let Some(disk) = SmallDisk::mount(bytes) else {
        println!("nobody may mount a file system here");
        return;
    };
    let node = Process::start_on(disk.file("data"), CONFIG).await;
    node.found().await;
    let client = Client::of(&node, &plain_http::client());
    let written = client.put_until_full().await.into_iter();
    let (kept, deleted): (Vec<_>, _) = written.partition(|number| number % 20 == 0);
    assert!(deleted.len() > 100, "{}", deleted.len());
    for number in deleted {
        assert!(client.delete(number).await);
    }
    let free_bytes = || disk_space(disk.0.path()).unwrap().free_bytes;
    until_within(2 * SOON, async || free_bytes() > bytes * 2 / 3).await;
    until(async || client.put(1).await.is_some_and(|(status, _)| status == 200)).await;
    for number in kept {
        assert_eq!(client.get(number).await, Some((200, value(number).into())));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_database_makes_room_for_the_new_one() {
    let bytes = 512 << 20;
    let Some(disk) = SmallDisk::mount(bytes) else {
        println!("nobody may mount a file system here");
        return;
    };
    let mut trio = Trio::start().await;
    trio.end(VICTIM, Signal::SIGTERM).await;
    let (data, moved) = (trio.data_dir(VICTIM).to_owned(), disk.file("data"));
    assert!(
        Command::new("mv")
            .args([&data, &moved])
            .status()
            .unwrap()
            .success()
    );
    std::os::unix::fs::symlink(moved, &data).unwrap();
    damage_database(&data);
    let free_bytes = disk_space(&data).unwrap().free_bytes;
    // Copies are filled only while 3 % are free.
    fill(&data.join("rocksdb/ballast"), free_bytes - bytes / 40);
    trio.look_after();
    until_within(2 * SOON, async || trio.is_whole(VICTIM).await).await;
    assert!(set_aside(&data).is_empty());
}

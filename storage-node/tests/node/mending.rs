//! Flips bytes in the files of one of three nodes: no node may ever return a wrong value or deny an existing key, and
//! the damaged node must repair itself.

use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use annulus_proto::admin::v1::Vnode;
use futures::future::join_all;
use nix::sys::signal::Signal;
use tokio::sync::RwLock;
use tokio::time::{sleep, timeout};

use crate::clocks::Clocks;
use crate::cluster::until;
use crate::trio::Trio;

const KEYS: u64 = 160;

/// Number of concurrent writes when many are needed.
const AT_ONCE: usize = 16;

/// The node whose files are damaged.
pub(crate) const VICTIM: usize = 1;

/// Time that repairs may take on a busy machine.
pub(crate) const MENDED_WITHIN: Duration = Duration::from_secs(120);

fn key(number: u64) -> String {
    format!("key-{number}")
}

/// Returns the value of a version of a key: it begins with the version and can't be compressed.
fn value(number: u64, version: u64) -> String {
    let mut state = (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ (version + 1);
    let mut text = format!("{version} ");
    while text.len() < 8 * 1024 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        write!(text, "{state:016x}").unwrap();
    }
    text
}

pub(crate) fn files(data: &Path, extension: &str) -> Vec<PathBuf> {
    let listed = fs::read_dir(data.join("rocksdb")).into_iter().flatten();
    let paths = listed.map(|entry| entry.unwrap().path());
    let mut found: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .collect();
    found.sort();
    found
}

/// Flips one byte in each of `parts` equal parts of a file. Returns whether there was a byte to flip.
fn flip(path: &Path, parts: u64) -> bool {
    let opened = OpenOptions::new().read(true).write(true).open(path);
    let Ok(file) = opened else {
        return false; // a compaction was quicker
    };
    let length = file.metadata().unwrap().len();
    for part in 0..parts.min(length) {
        flip_at(&file, length * part / parts + length / parts / 2);
    }
    length > 0
}

pub(crate) fn flip_at(file: &File, at: u64) {
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 0x40], at).unwrap();
}

/// Damages the first record of each log, however short the log is: it begins with that record's checksum.
fn damage_logs(data: &Path) {
    for log in files(data, "log") {
        let file = OpenOptions::new().read(true).write(true).open(log);
        let file = file.unwrap();
        if file.metadata().unwrap().len() > 0 {
            flip_at(&file, 0);
        }
    }
}

/// Damages the database so that it does not open.
pub(crate) fn damage_database(data: &Path) {
    fs::write(data.join("rocksdb/CURRENT"), "damaged").unwrap();
}

/// Returns the databases that a node has set aside.
pub(crate) fn set_aside(data: &Path) -> Vec<PathBuf> {
    let listed = fs::read_dir(data).unwrap();
    let paths = listed.map(|entry| entry.unwrap().path());
    let is_aside = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy();
        name.starts_with("rocksdb.damaged-")
    };
    paths.filter(is_aside).collect()
}

/// Reads a key on every node, and panics if an answer is wrong. Returns whether every node returned the value.
async fn read_everywhere(
    trio: &Trio,
    number: u64,
    versions: std::ops::RangeInclusive<u64>,
) -> bool {
    let mut all = true;
    for node in 0..3 {
        for r in ["one", "quorum", "all"] {
            let Some((status, found)) = trio.get(node, &key(number), r).await else {
                all = false;
                continue;
            };
            assert_ne!(status, 404, "key-{number} at node {node} with r={r}");
            if status != 200 {
                all = false;
                continue;
            }
            let found = found.as_str().unwrap();
            let version: u64 = found.split(' ').next().unwrap().parse().unwrap();
            assert_eq!(found, value(number, version), "a value that nobody wrote");
            // A single owner may lack the last version, but a quorum must have it.
            assert!(
                r == "one" || versions.contains(&version),
                "{version} of {versions:?}"
            );
        }
    }
    all
}

/// Reads all keys repeatedly and restarts processes that end, until the damaged node is repaired and every read
/// succeeds. Returns the ids that its vnodes had then: damage that outlasts a rebuild may end it at any later moment.
pub(crate) async fn until_mended(trio: &mut Trio, version: u64) -> Vec<u64> {
    let mended = async {
        loop {
            trio.look_after();
            let mut all = true;
            for number in 0..KEYS {
                all &= read_everywhere(trio, number, version..=version).await;
            }
            if all && let Some(vnodes) = trio.whole_vnodes(VICTIM).await {
                return ids(vnodes);
            }
            sleep(Duration::from_millis(100)).await; // paced: between two looks
        }
    };
    timeout(MENDED_WITHIN, mended)
        .await
        .expect("the node mends itself")
}

pub(crate) async fn write_all(trio: &Trio, version: u64) {
    for number in 0..KEYS {
        let (key, value) = (key(number), value(number, version));
        until(async || trio.put(0, &key, &value, "all").await).await;
    }
}

async fn vnode_ids(trio: &Trio) -> Vec<u64> {
    ids(trio.vnodes(VICTIM).await.unwrap())
}

async fn victims_metrics(trio: &Trio) -> String {
    let url = format!("http://{}/metrics", trio.addresses(VICTIM).admin);
    let answer = trio.http.get(url).send().await.unwrap();
    answer.text().await.unwrap()
}

fn ids(vnodes: Vec<Vnode>) -> Vec<u64> {
    vnodes.into_iter().map(|vnode| vnode.vnode_id).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_damaged_at_rest_are_mended_under_new_ids() {
    let mut trio = Trio::start().await;
    write_all(&trio, 1).await;
    let before = vnode_ids(&trio).await;
    trio.end(VICTIM, Signal::SIGTERM).await;
    let tables = files(trio.data_dir(VICTIM), "sst");
    let largest = tables
        .iter()
        .max_by_key(|path| fs::metadata(path).unwrap().len());
    assert!(flip(largest.expect("the stop wrote it out"), 20));
    trio.look_after();
    let mut after = until_mended(&mut trio, 1).await;
    assert_ne!(before, after, "what lost data has another identity");
    // A compaction may read the rest of the damaged table. In that case the whole database is replaced, once.
    for _ in 0..3 {
        trio.end(VICTIM, Signal::SIGKILL).await;
        trio.look_after();
        let before = std::mem::replace(&mut after, until_mended(&mut trio, 1).await);
        if before == after {
            return;
        }
    }
    panic!("it does not stay mended");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sector_that_can_not_be_read_is_mended_like_damage() {
    let library = Clocks::build(); // a node that starts again loads it again
    let mut trio = Trio::start_with("", Some(&library)).await;
    write_all(&trio, 1).await;
    let before = vnode_ids(&trio).await;
    // After a restart, the node's keys are on disk only, not in memory.
    trio.end(VICTIM, Signal::SIGTERM).await;
    let tables = files(trio.data_dir(VICTIM), "sst");
    let length = |path: &&PathBuf| fs::metadata(path).map_or(0, |found| found.len());
    let largest = tables.iter().max_by_key(length).expect("there are some");
    trio.spoil_sector(VICTIM, largest);
    trio.look_after();
    // If reads find the damage, the affected vnodes are rebuilt. If a compaction finds it, the process ends and the
    // database is replaced.
    let noticed = async {
        while trio
            .vnodes(VICTIM)
            .await
            .is_none_or(|now| ids(now) == before)
        {
            trio.look_after();
            for number in 0..KEYS {
                read_everywhere(&trio, number, 1..=1).await;
            }
        }
    };
    timeout(MENDED_WITHIN, noticed)
        .await
        .expect("what can't be read is made anew");
    until_mended(&mut trio, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sector_that_a_compaction_can_not_read_costs_the_database_once() {
    let library = Clocks::build(); // a node that starts again loads it again
    let mut trio = Trio::start_with("", Some(&library)).await;
    write_all(&trio, 1).await;
    trio.end(VICTIM, Signal::SIGTERM).await;
    let data = trio.data_dir(VICTIM).to_owned();
    let tables = files(&data, "sst");
    let length = |path: &&PathBuf| fs::metadata(path).map_or(0, |found| found.len());
    let largest = tables.iter().max_by_key(length).expect("there are some");
    trio.spoil_sector(VICTIM, largest);
    trio.look_after();
    // The old keys are not read. Only new keys are written, until a compaction merges their files with the old ones.
    let merged = async {
        for first in (KEYS..).step_by(AT_ONCE) {
            trio.look_after();
            if !set_aside(&data).is_empty() {
                return;
            }
            let writer = &trio;
            let puts = (first..).take(AT_ONCE).map(|number| async move {
                let (key, value) = (key(number), value(number, 1));
                writer.put(0, &key, &value, "quorum").await
            });
            join_all(puts).await;
        }
    };
    timeout(MENDED_WITHIN, merged)
        .await
        .expect("the next start does without what can't be read");
    until_mended(&mut trio, 1).await;
    assert_eq!(set_aside(&data).len(), 1, "starts have an end");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_damaged_at_rest_costs_copies_new_ids_and_no_data() {
    let mut trio = Trio::start().await;
    write_all(&trio, 1).await;
    let before = vnode_ids(&trio).await;
    trio.end(VICTIM, Signal::SIGKILL).await;
    for log in files(trio.data_dir(VICTIM), "log") {
        flip(&log, 5);
    }
    trio.look_after();
    until_mended(&mut trio, 1).await;
    let after = vnode_ids(&trio).await;
    let changed = before.iter().zip(&after).all(|(one, other)| one != other);
    assert!(changed, "all of them lost something: {before:?}, {after:?}");
    assert!(set_aside(trio.data_dir(VICTIM)).is_empty());
    let metrics = victims_metrics(&trio).await;
    assert!(metrics.contains("annulus_node_logs_cut_total 1"));
    trio.end(VICTIM, Signal::SIGKILL).await;
    trio.look_after();
    trio.until_answers(VICTIM, "livez").await;
    let metrics = victims_metrics(&trio).await;
    let is_no_loss = metrics.contains("annulus_node_logs_cut_total 0");
    assert!(is_no_loss, "a mere crash does not count");
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_damaged_on_all_disks_at_once_cost_what_was_in_them_alone() {
    let mut trio = Trio::start().await;
    write_all(&trio, 1).await;
    for node in 0..3 {
        trio.end(node, Signal::SIGKILL).await;
    }
    for node in 0..3 {
        damage_logs(trio.data_dir(node));
    }
    trio.look_after();
    // An unreadable block costs 32 KiB of a log, and all logs have the same keys there.
    let lost_at_most = 20;
    let most_are_there = async || {
        let mut found = 0;
        for number in 0..KEYS {
            let read = trio.get(0, &key(number), "quorum").await;
            found += u64::from(read.is_some_and(|(status, _)| status == 200));
        }
        found >= KEYS - lost_at_most
    };
    until(most_are_there).await;
    for node in 0..3 {
        let aside = set_aside(trio.data_dir(node));
        assert!(aside.is_empty(), "nobody would have the data: {aside:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_comes_again_before_the_copies_are_whole_takes_nothing_away() {
    let mut trio = Trio::start().await;
    write_all(&trio, 1).await;
    // While another owner is down, lost copies can't be completed.
    let away = VICTIM + 1;
    trio.signal(away, Signal::SIGSTOP);
    let data = trio.data_dir(VICTIM).to_owned();
    for losses in 1..=2 {
        trio.end(VICTIM, Signal::SIGKILL).await;
        damage_database(&data);
        trio.look_after();
        trio.until_answers(VICTIM, "livez").await;
        assert_eq!(set_aside(&data).len(), losses);
        let metrics = victims_metrics(&trio).await;
        assert!(metrics.contains("annulus_node_databases_set_aside_total 1"));
    }
    let size = |path: &PathBuf| {
        let files = fs::read_dir(path).unwrap();
        let sizes = files.map(|file| file.unwrap().metadata().unwrap().len());
        sizes.sum::<u64>()
    };
    let largest = set_aside(&data).iter().map(size).max();
    assert!(largest > Some(KEYS * 2 * 1024), "the first has the data");
    trio.signal(away, Signal::SIGCONT);
    until_mended(&mut trio, 1).await;
}

/// Returns whether the last log file of each node has more than `bytes` bytes. A running node may have deleted it.
fn are_last_logs_long(trio: &Trio, bytes: u64) -> bool {
    (0..3).all(|node| {
        let log = files(trio.data_dir(node), "log").pop();
        log.is_some_and(|log| fs::metadata(log).is_ok_and(|found| found.len() > bytes))
    })
}

/// Writes the last keys again until the last log file of each node has more than `bytes` bytes.
async fn grow_last_logs(trio: &Trio, bytes: u64) {
    for _ in 0..10 {
        sleep(Duration::from_secs(2)).await; // paced: a node that trims its log begins a new file within a second
        if are_last_logs_long(trio, bytes) {
            return;
        }
        for number in KEYS - 12..KEYS {
            trio.put(0, &key(number), &value(number, 1), "all").await;
        }
    }
    panic!("the nodes keep beginning new logs");
}

/// Returns a node's high-water mark, which says what is on its disk.
fn mark(trio: &Trio, node: usize) -> u64 {
    let mark = fs::read(trio.data_dir(node).join("high-water")).unwrap();
    u64::from_le_bytes(mark[..8].try_into().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_that_a_power_cut_shortens_on_all_disks_cost_their_ends_alone() {
    let mut trio = Trio::start().await;
    write_all(&trio, 1).await;
    let cut_bytes = 10 * 8 * 1024;
    for tries in 1.. {
        grow_last_logs(&trio, cut_bytes).await;
        // The mark is updated with a short delay.
        for node in 0..3 {
            let mut last = 0;
            while std::mem::replace(&mut last, mark(&trio, node)) != last {
                sleep(Duration::from_millis(300)).await; // paced: longer than it lags
            }
        }
        for node in 0..3 {
            trio.end(node, Signal::SIGKILL).await;
        }
        // A node may begin a new log file until it is killed.
        if are_last_logs_long(&trio, cut_bytes) {
            break;
        }
        assert!(tries < 5, "the nodes keep beginning new logs");
        trio.look_after();
        for node in 0..3 {
            trio.until_answers(node, "readyz").await;
        }
    }
    for node in 0..3 {
        let log = files(trio.data_dir(node), "log").pop().unwrap();
        let file = OpenOptions::new().write(true).open(&log).unwrap();
        let length = file.metadata().unwrap().len();
        file.set_len(length - cut_bytes).unwrap();
    }
    trio.look_after();
    let last_surely_kept = KEYS - 30;
    let all_read = async || {
        for number in 0..last_surely_kept {
            let found = trio.get(0, &key(number), "all").await;
            if found.is_none_or(|(status, _)| status != 200) {
                return false;
            }
        }
        true
    };
    until(all_read).await;
    for node in 0..3 {
        let listed = fs::read_dir(trio.data_dir(node)).unwrap();
        let mut names = listed.map(|entry| entry.unwrap().file_name());
        assert!(
            names.all(|name| !name.to_string_lossy().contains("damaged")),
            "nothing is set aside"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_damaged_under_load_are_mended_and_lose_nothing() {
    let trio = Trio::start().await;
    write_all(&trio, 0).await;
    let trio = Arc::new(RwLock::new(trio));
    let stop = Arc::new(AtomicBool::new(false));
    // For each key, the last acknowledged version and the last attempted one.
    let versions: Arc<Vec<_>> = Arc::new(
        (0..KEYS)
            .map(|_| [(); 2].map(|()| AtomicU64::new(0)))
            .collect(),
    );
    let clients: Vec<_> = (0..4)
        .map(|client| {
            let (trio, stop, versions) = (trio.clone(), stop.clone(), versions.clone());
            tokio::spawn(async move {
                let mut number = client;
                while !stop.load(Ordering::SeqCst) {
                    use_key(
                        &*trio.read().await,
                        number,
                        &versions[usize::try_from(number).unwrap()],
                    )
                    .await;
                    number = (number + 4) % KEYS;
                }
            })
        })
        .collect();
    let acknowledged = || -> u64 {
        let acked = versions
            .iter()
            .map(|[acked, _]| acked.load(Ordering::SeqCst));
        acked.sum()
    };
    for round in 0..60 {
        // A slow disk needs more rounds for the same number of writes.
        if round >= 6 && acknowledged() > 50 {
            break;
        }
        let tables = files(trio.read().await.data_dir(VICTIM), "sst");
        for table in tables {
            flip(&table, 3 + round); // elsewhere than before, or that would be mended
        }
        sleep(Duration::from_secs(1)).await; // paced: load between the faults
        trio.write().await.look_after();
    }
    stop.store(true, Ordering::SeqCst);
    for client in clients {
        client.await.unwrap();
    }
    let mut trio = Arc::into_inner(trio).unwrap().into_inner();
    let acknowledged = acknowledged();
    assert!(acknowledged > 50, "{acknowledged} writes under load");
    // Writes one more version of each key, to replace those with an unknown outcome.
    let last = versions
        .iter()
        .map(|[_, tried]| tried.load(Ordering::SeqCst))
        .max();
    let last = last.unwrap() + 1;
    trio.look_after();
    for number in 0..KEYS {
        let written = async {
            while !trio
                .put(0, &key(number), &value(number, last), "quorum")
                .await
            {
                trio.look_after();
                sleep(Duration::from_millis(100)).await; // paced: between two tries
            }
        };
        timeout(MENDED_WITHIN, written).await.expect("writes go on");
    }
    until_mended(&mut trio, last).await;
}

/// Writes the next version of a key, then reads it: the result must be the last acknowledged version or a later
/// attempt.
async fn use_key(trio: &Trio, number: u64, [acked, tried]: &[AtomicU64; 2]) {
    let version = tried.fetch_add(1, Ordering::SeqCst) + 1;
    let node = usize::try_from(version % 3).unwrap();
    if trio
        .put(node, &key(number), &value(number, version), "quorum")
        .await
    {
        acked.store(version, Ordering::SeqCst);
    } else {
        // paced: two owners may stamp writes of the same millisecond the wrong way round
        sleep(Duration::from_millis(5)).await;
    }
    let (acked, tried) = (acked.load(Ordering::SeqCst), tried.load(Ordering::SeqCst));
    read_everywhere(trio, number, acked..=tried).await;
}

//! The part of `backup` that measures: a million keys are backed up under load, and restored into a ring of another
//! shape. `docs/benchmarks.md` says how to run it.

use std::future::ready;
use std::time::Duration;

use annulus_client::{Client, ClientOptions, GetOptions, Key, KeyspaceName, PutOptions};
use futures::stream::{self, StreamExt as _};
use tokio::time::{Instant, interval};
use tokio_util::sync::CancellationToken;

use crate::dev_process::{DevRing, PATIENCE};
use crate::{AT_ONCE, key};

const VALUE_BYTES: u32 = 1_000;

/// Time between two writes of the client whose latency is measured.
const WRITE_EVERY: Duration = Duration::from_millis(5);

/// Time for which that client is measured without a backup, before and after it.
const IDLE: Duration = Duration::from_secs(30);

/// Returns a key's value, which can't be compressed.
fn value(number: u32) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES as usize];
    let mut hasher = blake3::Hasher::new();
    hasher.update(&number.to_le_bytes());
    hasher.finalize_xof().fill(&mut value);
    value
}

async fn connect(ring: &DevRing) -> Client {
    let options = ClientOptions {
        timeout: PATIENCE,
        ..ClientOptions::default()
    };
    Client::connect([ring.endpoint(1)], options).await.unwrap()
}

/// Returns for how many of the keys this holds. Asks for several at a time.
async fn count(keys: u32, holds: impl AsyncFn(u32) -> bool) -> usize {
    let answers = stream::iter(0..keys).map(|number| holds(number));
    let answers = answers.buffer_unordered(AT_ONCE);
    answers.filter(|holds| ready(*holds)).count().await
}

/// Writes at a steady pace while `work` runs. Returns the p99 of the writes, each counted from when it was due.
async fn p99_beside<T>(client: &Client, work: impl Future<Output = T>) -> (Duration, T) {
    let (client, end) = (client.clone(), CancellationToken::new());
    let due = stream::unfold(interval(WRITE_EVERY), async |mut pace| {
        Some((pace.tick().await, pace))
    });
    let due = due
        .take_until(end.clone().cancelled_owned())
        .zip(stream::iter(0..));
    let writes = due.map(move |(due, number): (Instant, u32)| {
        let client = client.clone();
        async move {
            let key = Key::new(format!("busy-{}", number % 10_000)).unwrap();
            let options = PutOptions::of(KeyspaceName::data());
            client.put(&key, value(number), &options).await.unwrap();
            due.elapsed()
        }
    });
    let times = tokio::spawn(writes.buffer_unordered(AT_ONCE).collect::<Vec<_>>());
    let done = work.await;
    end.cancel();
    let mut times = times.await.unwrap();
    times.sort_unstable();
    (times[times.len() * 99 / 100], done)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures for many minutes, and needs a quiet machine"]
async fn a_million_keys_come_back_to_the_byte_and_clients_notice_little() {
    let keys = std::env::var("ANNULUS_BACKUP_KEYS").map_or(1_000_000, |it| it.parse().unwrap());
    let gigabytes = f64::from(keys) * f64::from(VALUE_BYTES) / 1e9;
    let report = |what: &str, began: Instant| {
        let seconds = began.elapsed().as_secs_f64();
        println!("{what}: {seconds:.0} s, {:.0} s a GB", seconds / gigabytes);
    };
    let [old, new, backups] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let place = backups.path().to_str().unwrap();

    let ring = DevRing::start(old.path(), 3, &["--partitions", "64"]);
    let (client, options, began) = (connect(&ring).await, PutOptions::default(), Instant::now());
    let write = async |number| {
        client
            .put(&key(number), value(number), &options)
            .await
            .is_ok()
    };
    assert_eq!(count(keys, write).await, keys as usize, "writes failed");
    report(&format!("{keys} keys written"), began);

    let idle = || tokio::time::sleep(IDLE); // paced: the time that is measured
    idle().await; // compactions end
    let (before, ()) = p99_beside(&client, idle()).await;
    let rate = std::env::var("ANNULUS_BACKUP_RATE").ok();
    let mut create = vec!["backup", "create", place, "-o", "json"];
    create.extend(rate.iter().flat_map(|rate| ["--rate", rate]));
    let began = Instant::now();
    let (during, backup) = p99_beside(&client, async { ring.annulus(1, &create) }).await;
    report("backed up", began);
    let bytes = backup.ok().json()["bytes"].as_f64().unwrap();
    println!("{:.2} bytes a byte of values", bytes / 1e9 / gigabytes);
    let (after, ()) = p99_beside(&client, idle()).await;
    println!("p99 of puts: {before:.2?} before, {during:.2?} during the backup, {after:.2?} after");
    ring.kill_everything();
    old.close().unwrap();

    let ring = DevRing::start(new.path(), 5, &["--partitions", "256"]);
    let began = Instant::now();
    ring.annulus(1, &["backup", "restore", place]).ok();
    report("restored", began);
    let (client, options) = (connect(&ring).await, GetOptions::default());
    let is_right = async |number| {
        let found = client.get(&key(number), &options).await.unwrap().values;
        matches!(&found[..], [one] if one.value == value(number))
    };
    assert_eq!(count(keys, is_right).await, keys as usize, "keys differ");
    println!("all {keys} keys are right");
    assert!(during <= before.max(after).mul_f64(1.5), "clients noticed");
}

//! Large backups under load, restored into a ring of another shape.

use std::process::Command;
use std::time::Duration;

use annulus_client::{Client, ClientOptions};
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::dev_process::{DevRing, program};
use crate::load::{
    VALUE_BYTES, door, fill, has_all, key, other_disk, p99, records, seconds, times_beside,
};

/// Writes a second of the client whose latency is measured.
const WRITES: u32 = 200;

/// Time for which that client is measured without a backup, before and after it.
const IDLE: Duration = Duration::from_secs(30);

/// A ring of three nodes with keys, and a place for its backups.
struct Filled {
    ring: DevRing,
    dir: TempDir,
    place: TempDir,
    keys: u32,
}

impl Filled {
    async fn with(keys: u32) -> Self {
        let (dir, place) = (TempDir::new().unwrap(), other_disk());
        let ring = DevRing::start(dir.path(), 3, &["--partitions", "64"]);
        let began = Instant::now();
        fill(door(&ring, 1).await, 0..keys).await;
        println!("{keys} keys written in {:.0?}", began.elapsed());
        Self {
            ring,
            dir,
            place,
            keys,
        }
    }

    /// Makes a backup beside steady writes. Returns its report, and the p99 of the writes.
    async fn back_up(&self, arguments: &[&str]) -> (Value, Duration) {
        let backup = async { self.create(arguments) };
        let (times, report) = times_beside((&door(&self.ring, 1).await, WRITES), backup).await;
        let gigabytes = f64::from(self.keys) * VALUE_BYTES as f64 / 1e9;
        let [took, bytes] = ["seconds", "bytes"].map(|it| report[it].as_f64().unwrap() / gigabytes);
        println!(
            "backed up with {arguments:?}: {took:.1} s and {:.2} GB for a GB of values",
            bytes / 1e9
        );
        (report, p99(times))
    }

    /// Makes a backup. The command gets the processors that others leave, since it would run on another machine.
    fn create(&self, arguments: &[&str]) -> Value {
        let mut create = Command::new("chrt");
        create.args(["--idle", "0"]).arg(program());
        create.args([
            "--endpoint",
            &self.ring.endpoint(1),
            "-o",
            "json",
            "backup",
            "create",
        ]);
        let made = create
            .arg(self.place.path())
            .args(arguments)
            .output()
            .unwrap();
        assert!(made.status.success(), "{made:?}");
        serde_json::from_slice(&made.stdout).unwrap()
    }

    /// Destroys the ring, restores its newest backup into five nodes, and compares every value. Returns how long the
    /// restore took.
    async fn restore(self, backup: &Value) -> Duration {
        self.ring.kill_everything();
        self.dir.close().unwrap();
        let dir = TempDir::new().unwrap();
        let ring = DevRing::start(dir.path(), 5, &["--partitions", "256"]);
        let (place, began) = (self.place.path().to_str().unwrap(), Instant::now());
        ring.annulus(1, &["backup", "restore", place]).ok();
        let took = began.elapsed();
        assert_eq!(records(&ring).await, 3 * backup["keys"].as_u64().unwrap());
        assert!(
            has_all(door(&ring, 1).await, self.keys).await,
            "keys differ"
        );
        println!("restored in {took:.0?}; all {} keys are right", self.keys);
        took
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures for many minutes, and needs a quiet machine"]
async fn a_million_keys_come_back_to_the_byte_and_clients_notice_little() {
    let keys = std::env::var("ANNULUS_BACKUP_KEYS").map_or(1_000_000, |it| it.parse().unwrap());
    let rate = std::env::var("ANNULUS_BACKUP_RATE").unwrap_or_else(|_| "10MiB".to_owned());
    let filled = Filled::with(keys).await;
    let client = (&door(&filled.ring, 1).await, WRITES);
    sleep(IDLE).await; // compactions end
    let (before, ()) = times_beside(client, sleep(IDLE)).await;
    let (backup, during) = filled.back_up(&["--rate", &rate]).await;
    let (after, ()) = times_beside(client, sleep(IDLE)).await;
    let [idle, before, after] = [[&before[..], &after].concat(), before, after].map(p99);
    let ratio = during.div_duration_f64(idle);
    println!(
        "p99 of puts: {during:.2?} during the backup, {ratio:.2} times that before ({before:.2?}) and after ({after:.2?})"
    );
    filled.restore(&backup).await;
    assert!(ratio <= 1.5, "clients noticed");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures for minutes, and needs a quiet machine"]
async fn a_backup_and_its_restore_take_less_than_a_minute_and_only_changes_are_copied_again() {
    let filled = Filled::with(200_000).await;
    let bytes = |report: &Value, which: &str| report[which].as_f64().unwrap();
    let (first, p99) = filled.back_up(&[]).await;
    println!("p99 of puts meanwhile: {p99:.2?}");
    assert!(bytes(&first, "seconds") <= 60.0);

    let client = Client::connect([filled.ring.endpoint(1)], ClientOptions::default());
    let ring = client.await.unwrap().ring().await.unwrap();
    let second = filled.create(&[]);
    let unchanged = bytes(&filled.create(&[]), "new_bytes");
    let in_one = (0..).filter(|it| ring.locate("data", &key(*it)).0.0 == 0);
    fill(door(&filled.ring, 1).await, in_one.take(100)).await;
    let last = filled.create(&[]);
    let pages = bytes(&last, "new_bytes") / (bytes(&second, "bytes") / 64.0);
    println!(
        "copied again: {unchanged} bytes without writes, {pages:.2} pages after 100 in one page"
    );
    assert!(unchanged < bytes(&first, "bytes") / 100.0 && pages > 0.0 && pages < 2.0);
    assert!(filled.restore(&last).await <= seconds(60));
}

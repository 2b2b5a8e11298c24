//! Large backups under load, restored into a ring of another shape.

use std::pin::pin;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use annulus_client::{Client, ClientOptions};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

use super::load::{
    FIRST_STEADY, VALUE_BYTES, count, door, fill, has_all, key, other_disk, p99, records, seconds,
    times_beside, value,
};
use crate::dev_process::{DevRing, program};

/// Number of partitions of the ring that is backed up.
const PARTITIONS: u64 = 64;

/// Writes a second of the client whose latency is measured.
const WRITES: u32 = 200;

/// Time in which the compactions end that filling has caused.
const SETTLE: Duration = Duration::from_secs(30);

/// Time for which that client is measured before a backup, and after it.
const IDLE: Duration = Duration::from_secs(20);

/// Time for which a measured backup runs, and then pauses.
const PHASE: Duration = Duration::from_secs(3);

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
        let ring = DevRing::start(dir.path(), 3, &["--partitions", &PARTITIONS.to_string()]);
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

    /// Makes a backup beside steady writes, and pauses the command for every other phase. Returns its report, and the
    /// times of the writes in each pair of phases: with the backup, and without.
    ///
    /// The machine's own p99 drifts by half within minutes. In turns, that affects both sides alike.
    async fn back_up_in_turns(&self, rate: &str) -> (Value, Vec<[Vec<Duration>; 2]>) {
        let mut command = tokio::process::Command::from(self.command(&["--rate", rate]));
        let command = command.stdout(Stdio::piped()).kill_on_drop(true);
        let running = command.spawn().unwrap();
        let pid = Pid::from_raw(running.id().unwrap().try_into().unwrap());
        let mut ended = pin!(running.wait_with_output());
        let client = (&door(&self.ring, 1).await, WRITES);
        let (mut pairs, mut ran) = (Vec::new(), Duration::ZERO);
        loop {
            let began = Instant::now();
            let (during, end) = times_beside(client, timeout(PHASE, ended.as_mut())).await;
            ran += began.elapsed();
            if let Ok(made) = end {
                let report = report_of(&made.unwrap());
                self.print_cost(&report, ran.as_secs_f64());
                return (report, pairs);
            }
            kill(pid, Signal::SIGSTOP).unwrap();
            let (idle, ()) = times_beside(client, sleep(PHASE)).await;
            kill(pid, Signal::SIGCONT).unwrap();
            pairs.push([during, idle]);
        }
    }

    fn print_cost(&self, report: &Value, seconds: f64) {
        let gigabytes = f64::from(self.keys) * VALUE_BYTES as f64 / 1e9;
        let bytes = report["bytes"].as_f64().unwrap() / 1e9;
        let [seconds, bytes] = [seconds, bytes].map(|it| it / gigabytes);
        println!("backed up: {seconds:.1} s and {bytes:.2} GB for a GB of values");
    }

    /// Makes a backup, and returns its report.
    fn create(&self) -> Value {
        report_of(&self.command(&[]).output().unwrap())
    }

    /// Returns the command for a backup. It gets the processors that others leave, since it would run on another machine.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut create = Command::new("chrt");
        create.args(["--idle", "0"]).arg(program());
        create.args(["--endpoint", &self.ring.endpoint(1), "-o", "json"]);
        create.args(["backup", "create"]).arg(self.place.path());
        create.args(arguments);
        create
    }

    /// Destroys the ring, restores its newest backup into five nodes, and compares every value: those that it was
    /// filled with, and those of the first `steady` writes beside them. Returns how long the restore took.
    async fn restore(self, backup: &Value, steady: u32) -> Duration {
        self.ring.kill_everything();
        self.dir.close().unwrap();
        let dir = TempDir::new().unwrap();
        let ring = DevRing::start(dir.path(), 5, &["--partitions", "256"]);
        let (place, began) = (self.place.path().to_str().unwrap(), Instant::now());
        ring.annulus(1, &["backup", "restore", place]).ok();
        let took = began.elapsed();
        // The restore's checkpoints, a key for each of the backup's partitions, stay until a scan removes them.
        let (keys, found) = (backup["keys"].as_u64().unwrap(), records(&ring).await);
        let expected = 3 * keys..=3 * (keys + PARTITIONS);
        assert!(expected.contains(&found), "{found} of {expected:?} records");
        assert!(
            has_all(door(&ring, 1).await, self.keys).await,
            "keys differ"
        );
        let latest = ("data", FIRST_STEADY..FIRST_STEADY + steady);
        let right = count(door(&ring, 1).await, latest, |it| vec![value(it)]);
        assert_eq!(right.await, steady, "the latest writes differ");
        let all = self.keys + steady;
        println!("restored in {took:.0?}; all {all} keys are right");
        took
    }
}

fn report_of(made: &Output) -> Value {
    assert!(made.status.success(), "{made:?}");
    serde_json::from_slice(&made.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures for many minutes, and needs a quiet machine"]
async fn a_million_keys_come_back_to_the_byte_and_clients_notice_little() {
    let keys = std::env::var("ANNULUS_BACKUP_KEYS").map_or(1_000_000, |it| it.parse().unwrap());
    let rate = std::env::var("ANNULUS_BACKUP_RATE").unwrap_or_else(|_| "10MiB".to_owned());
    let filled = Filled::with(keys).await;
    sleep(SETTLE).await;
    let client = (&door(&filled.ring, 1).await, WRITES);
    let (before, ()) = times_beside(client, sleep(IDLE)).await;
    let acknowledged = before.len().try_into().unwrap();
    let (backup, pairs) = filled.back_up_in_turns(&rate).await;
    // If the pauses are much slower than these, either the machine drifts or a paused backup still costs something.
    let (after, ()) = times_beside(client, sleep(IDLE)).await;
    let [before, after] = [before, after].map(p99);
    println!("p99 of puts: {before:.2?} before the backup, {after:.2?} after it");
    let all = |side: usize| pairs.iter().flat_map(|pair| pair[side].clone()).collect();
    let (during, idle) = (p99(all(0)), p99(all(1)));
    let ratio = during.div_duration_f64(idle);
    println!(
        "p99 of puts: {during:.2?} beside the backup, {idle:.2?} in its pauses: {ratio:.2} times"
    );
    let ratio_in = |[during, idle]: [_; 2]| p99(during).div_duration_f64(p99(idle));
    let mut ratios: Vec<_> = pairs.into_iter().map(ratio_in).collect();
    ratios.sort_by(f64::total_cmp);
    println!("in each pair of phases: {ratios:.2?}");
    filled.restore(&backup, acknowledged).await;
    assert!(ratio <= 1.5, "clients noticed");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures for minutes, and needs a quiet machine"]
async fn a_backup_and_its_restore_take_less_than_a_minute_and_only_changes_are_copied_again() {
    let filled = Filled::with(200_000).await;
    let bytes = |report: &Value, which: &str| report[which].as_f64().unwrap();
    let client = (&door(&filled.ring, 1).await, WRITES);
    let (times, first) = times_beside(client, async { filled.create() }).await;
    filled.print_cost(&first, bytes(&first, "seconds"));
    println!("p99 of puts meanwhile: {:.2?}", p99(times));
    assert!(bytes(&first, "seconds") <= 60.0);

    let client = Client::connect([filled.ring.endpoint(1)], ClientOptions::default());
    let ring = client.await.unwrap().ring().await.unwrap();
    let second = filled.create();
    let unchanged = bytes(&filled.create(), "new_bytes");
    let in_one = (0..).filter(|it| ring.locate("data", &key(*it)).0.0 == 0);
    fill(door(&filled.ring, 1).await, in_one.take(100)).await;
    let last = filled.create();
    let pages = bytes(&last, "new_bytes") / (bytes(&second, "bytes") / PARTITIONS as f64);
    println!(
        "copied again: {unchanged} bytes without writes, {pages:.2} pages after 100 in one page"
    );
    assert!(unchanged < bytes(&first, "bytes") / 100.0 && pages > 0.0 && pages < 2.0);
    assert!(filled.restore(&last, 0).await <= seconds(60));
}

//! Runs Redis's own benchmark on a local ring: plain, in pipelines, and as a cluster client; and the same on a single
//! Redis that also flushes each write to its disk. Compares the ring's Redis port with gRPC, too.

use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::agreed::{print_bar, rate};
use crate::bench::{self, PORT_OF_NODE_1, REDIS_OF_NODE_1};
use crate::in_turns::Spread;
use crate::steps::{now, output};

/// Connections and keys: those of `annulus bench`, for the comparison with gRPC.
const CLIENTS: &str = "64";
const KEYS: &str = "10000";

/// Bytes of a value for that comparison. Other tests write 3 bytes, as usual, because some read 600 values at once.
const VALUE_BYTES: &str = "1024";

/// Commands of each test: few, because some read 600 values each.
const COMMANDS: &str = "5000";

/// Commands of the tests whose rates are compared with the targets, and how often these are repeated, in turn.
const MANY_COMMANDS: &str = "50000";
const ROUNDS: usize = 3;

/// Ports of the ring's first node for cluster clients, and of the single Redis.
const CLUSTER: &str = "9705";
const SINGLE: &str = "16379";

/// Time after which a run of all tests is given up, in seconds.
const PATIENCE: &str = "600";

/// Longest time until the single Redis listens. Before that, `redis-benchmark` would try for ever.
const STARTS_WITHIN: Duration = Duration::from_secs(10);

/// Program of Debian's package `redis-tools` that is a Redis server if it is called by that name.
const SERVER: &str = "redis-check-rdb";

/// Runs all tests and prints a table. Fails if a command fails.
pub(crate) fn run(annulus: &Path) -> Result<()> {
    let mut single = single_redis()?;
    let measured = measure(annulus);
    single.kill().context("end the single Redis")?;
    single.wait().context("wait for the single Redis")?;
    measured
}

fn single_redis() -> Result<Child> {
    let data = bench::empty("bench-redis")?;
    std::fs::create_dir_all(&data)?;
    let mut redis = Command::new(SERVER);
    redis
        .arg0("redis-server")
        .args(["--port", SINGLE, "--save", "", "--dir"])
        .arg(&data)
        .args(["--appendonly", "yes", "--appendfsync", "always"]);
    let redis = redis.stdout(Stdio::null()).spawn();
    let redis = redis.context("start Redis")?;
    let began = now();
    while TcpStream::connect(format!("127.0.0.1:{SINGLE}")).is_err() {
        ensure!(began.elapsed() < STARTS_WITHIN, "Redis does not start");
        sleep(Duration::from_millis(50));
    }
    Ok(redis)
}

fn measure(annulus: &Path) -> Result<()> {
    let all = [
        ("Redis", benchmark(SINGLE, &[])?),
        ("Redis, -P 16", benchmark(SINGLE, &["-P", "16"])?),
        ("ring", benchmark(REDIS_OF_NODE_1, &[])?),
        ("ring, -P 16", benchmark(REDIS_OF_NODE_1, &["-P", "16"])?),
        ("ring, cluster", benchmark(CLUSTER, &["--cluster"])?),
    ];
    let names = all.iter().map(|(name, _)| format!("{name:>14}"));
    println!("{:34}{}", "commands a second", names.collect::<String>());
    for (at, row) in all[0].1.iter().enumerate() {
        let rates = all.iter().map(|(_, rows)| rows[at].rate);
        let rates = rates.map(|rate| format!("{rate:14.0}"));
        println!("{:34}{}", row.test, rates.collect::<String>());
    }
    println!("\n{:44} {:>9} {:>9}", "", "measured", "bar");
    for (test, mix) in [("set", "put"), ("get", "get")] {
        let [ratio, to_calls] = beside_grpc(annulus, test, mix)?;
        let what = format!("{test}, to gRPC with as many clients");
        print_bar(&what, ratio, 1.0, ratio >= 1.0);
        let what = format!("{test}, to single gRPC calls");
        println!("{what:44} {to_calls:9.2}");
    }
    for keys in ["1", KEYS] {
        let ratio = pipelined(keys)?;
        let what = format!("get of {keys} keys, with -P 16 to without");
        print_bar(&what, ratio, 3.0, ratio >= 3.0);
    }
    Ok(())
}

/// Returns the median ratio of the rate of `GET` in pipelines to that without. Left to itself, `redis-benchmark` reads
/// one key.
fn pipelined(keys: &str) -> Result<f64> {
    let get = ["-t", "get", "-n", MANY_COMMANDS, "-r", keys];
    let mut ratios = Vec::new();
    for _ in 0..ROUNDS {
        let alone = benchmark(REDIS_OF_NODE_1, &get)?;
        let piped = benchmark(REDIS_OF_NODE_1, &[&get[..], &["-P", "16"]].concat())?;
        ratios.push(piped[0].rate / alone[0].rate);
    }
    Ok(Spread::of(ratios).median)
}

/// Returns the median ratios of a command's rate to that of gRPC: with the client library's batches, and without.
fn beside_grpc(annulus: &Path, test: &str, mix: &str) -> Result<[f64; 2]> {
    let options = ["-d", VALUE_BYTES, "-t", test, "-n", MANY_COMMANDS];
    let mut ratios = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        let redis = benchmark(REDIS_OF_NODE_1, &options)?;
        for (ratios, option) in ratios.iter_mut().zip([None, Some("--no-batching")]) {
            let mut grpc = Command::new(annulus);
            grpc.args(["--endpoint", PORT_OF_NODE_1, "-o", "json", "bench"])
                .args(["--mix", mix, "--concurrency", CLIENTS])
                .args(option);
            ratios.push(redis[0].rate / rate(&output(&mut grpc)?)?);
        }
    }
    Ok(ratios.map(|ratios| Spread::of(ratios).median))
}

/// Result of one test.
pub(crate) struct Row {
    test: String,
    /// Commands per second.
    rate: f64,
    pub(crate) p99_ms: f64,
}

/// Runs `redis-benchmark` with these options, and maybe a command; without one it runs all of its default tests.
pub(crate) fn benchmark(port: &str, options: &[&str]) -> Result<Vec<Row>> {
    let mut tests = Command::new("timeout");
    tests
        .args([PATIENCE, "redis-benchmark"])
        .args(["--csv", "-p", port, "-c", CLIENTS, "-n", COMMANDS])
        .args(["-r", KEYS])
        .args(options);
    let ran = tests.output().context("start redis-benchmark")?;
    let said = String::from_utf8_lossy(&ran.stdout);
    let errors = String::from_utf8_lossy(&ran.stderr);
    ensure!(ran.status.success(), "{tests:?}: {errors}{said}");
    let rows: Vec<_> = said.lines().filter_map(read_row).collect();
    if rows.is_empty() || said.contains("rror from server") {
        bail!("{tests:?}: {errors}{said}");
    }
    Ok(rows)
}

/// Reads a row: `"SET","12345.67"`, and the average, minimum, p50, p95, p99 and maximum in milliseconds. `None`: it is a
/// title, or no row.
fn read_row(line: &str) -> Option<Row> {
    let mut cells = line.strip_prefix('"')?.split("\",\"");
    Some(Row {
        test: cells.next()?.to_owned(),
        rate: cells.next()?.parse().ok()?,
        p99_ms: cells.nth(4)?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_told_from_titles() {
        assert!(read_row("\"test\",\"rps\",\"a\",\"b\",\"c\",\"d\",\"e\",\"f\"").is_none());
        let row = "\"LPUSH (needed for LRANGE)\",\"5479.45\",\"0.3\",\"0.1\",\"0.2\",\"0.4\",\"0.9\",\"2.0\"";
        let row = read_row(row).unwrap();
        assert_eq!(row.test, "LPUSH (needed for LRANGE)");
        assert_eq!((row.rate, row.p99_ms), (5_479.45, 0.9));
    }
}

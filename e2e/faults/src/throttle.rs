//! Tests whether moves keep to their rate limit in bytes per second, as the network counts them, not as nodes report
//! them.
//!
//! A node joins, so everything that it receives passes its own port; then it leaves, and everything that it sends does.
//! There are no clients meanwhile. The limit is changed while moves are in progress.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use annulus_ring::Placement;
use anyhow::{Context as _, Result, ensure};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::admin;
use crate::fault::NodeOrdinal;
use crate::filling::fill;
use crate::isolation::Isolation;
use crate::network::{self, Traffic};
use crate::reshape::{Reshaped, reshape};
use crate::ring::Ring;
use crate::site::{Engine, Settings};

/// Number of members at first; one more node joins.
const MEMBERS: usize = 3;

const JOINS: NodeOrdinal = MEMBERS;

/// Limits that are tested in turn, in bytes per second, each with the duration of its measurement in seconds: long
/// enough that a page more or less makes little difference.
const LIMITS: [(u64, u64); 3] = [(5_000_000, 8), (20_000_000, 4), (50_000_000, 3)];

/// Pause between changing the limit and measuring, in which pages that were requested earlier arrive.
const SETTLES: Duration = Duration::from_secs(1);

/// Pause after clients have stopped, longer than nodes continue to give them priority.
const NO_CLIENTS: Duration = Duration::from_secs(12);

/// Number of keys; with their values, each node has 800 MB. Half of the copies of one zone move, and the measurements
/// take 350 MB of that.
const KEYS: u64 = 200_000;

const VALUE_BYTES: usize = 4_000;

/// Accepted deviation, as a fraction of the limit.
const TOLERANCE: f64 = 0.10;

/// Parameters of a run.
#[derive(Debug, Clone)]
pub struct Throttle {
    /// Directory for logs and data.
    pub dir: PathBuf,
}

/// Carries out a run and prints its table. Returns whether every limit was kept.
pub async fn run(terms: &Throttle, isolation: &Isolation) -> Result<bool> {
    ensure!(
        *isolation == Isolation::Namespaces,
        "bytes are counted at the nodes' own ports, which needs namespaces"
    );
    let settings = Settings {
        spares: 1,
        disk_mib: 4096,
        ..Settings::usual(Engine::Rocksdb)
    };
    let ring = Ring::start(&terms.dir, isolation, (MEMBERS + 1, 1), &settings).await?;
    ring.arena.closed[JOINS].store(true, Ordering::Relaxed);
    let written = fill(&ring, KEYS, VALUE_BYTES).await;
    ring.note(&format!(
        "{written} keys of {VALUE_BYTES} bytes are written"
    ));
    sleep(NO_CLIENTS).await; // paced: nodes notice that there is nobody to give way to any more

    println!(
        "{:24} {:>10} {:>13} {:>6}",
        "NODE-4", "LIMIT MB/S", "MEASURED MB/S", "RATIO"
    );
    set_limit(&ring, LIMITS[0].0).await?;
    let joining = begin(&ring, ring.placement.clone(), MEMBERS + 1);
    let taken = measure(&ring, "joins, and takes", |traffic| traffic.received).await?;
    let joined = joining.await.context("the change panicked")??;
    ring.note(&format!("it joined by {} moves", joined.moves));

    set_limit(&ring, LIMITS[0].0).await?;
    let leaving = begin(&ring, joined.placement, MEMBERS);
    let given = measure(&ring, "leaves, and gives", |traffic| traffic.sent).await?;
    let left = leaving.await.context("the change panicked")??;
    ring.note(&format!("it left by {} moves", left.moves));
    ring.stop().await;
    Ok(taken && given && ring.findings().is_empty())
}

fn begin(ring: &Arc<Ring>, from: Placement, members: usize) -> JoinHandle<Result<Reshaped>> {
    let ring = ring.clone();
    tokio::spawn(async move { reshape(&ring, &from, members).await })
}

/// Measures the traffic at the node's port for each limit. Returns whether all were about right.
async fn measure(ring: &Ring, what: &str, counted: impl Fn(Traffic) -> u64) -> Result<bool> {
    let traffic = || network::traffic(JOINS).map(&counted);
    let begun = traffic()?;
    let (first, _) = LIMITS[0];
    while traffic()? - begun < first / 2 {
        sleep(SETTLES / 10).await;
    }
    let mut kept = true;
    for (limit, seconds) in LIMITS {
        set_limit(ring, limit).await?;
        sleep(SETTLES).await; // paced: the limit before it does not count any more
        let (began, before) = (Instant::now(), traffic()?);
        sleep(Duration::from_secs(seconds)).await; // paced: so long is measured
        let passed = (traffic()? - before) as f64;
        let rate = passed / began.elapsed().as_secs_f64();
        let ratio = rate / limit as f64;
        let (limit_mb, rate_mb) = (limit / 1_000_000, rate / 1e6);
        println!("{what:24} {limit_mb:10} {rate_mb:13.2} {ratio:6.3}");
        kept &= (ratio - 1.0).abs() <= TOLERANCE;
    }
    Ok(kept)
}

async fn set_limit(ring: &Ring, bytes_per_second: u64) -> Result<()> {
    for node in 0..ring.size() {
        admin::set_stream_rate(&ring.site.addresses(node).admin, bytes_per_second).await?;
    }
    Ok(())
}

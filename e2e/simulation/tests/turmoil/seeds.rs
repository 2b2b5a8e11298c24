//! Tests with seeds: as many as fit into half a minute, a single one by its number, and some twice.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::outside::{number, stopwatch};
use crate::turmoil::plan::Plan;
use crate::turmoil::run::{Report, run};

/// Largest number of seeds in a normal test run; `ANNULUS_SEEDS` sets another number.
const SEEDS: u64 = 40;

/// Time limit for the seeds in a normal test run. It does not apply with `ANNULUS_SEEDS`.
const AT_MOST: Duration = Duration::from_secs(30);

/// Fails if the simulation found a violation; prints it with the command to reproduce it.
pub(crate) fn judge(plan: &Plan, report: &Report) {
    let Some(broken) = &report.broken else {
        return;
    };
    for line in &report.trace {
        println!("{line}");
    }
    println!("{plan:?}");
    println!(
        "again: cargo xtask simulate --layer turmoil --seed {}",
        plan.seed
    );
    panic!("seed {}: {broken}", plan.seed);
}

/// Results of many seeds.
#[derive(Default)]
struct Total {
    seeds: u64,
    events: u64,
    operations: u64,
    acknowledged: u64,
    simulated: Duration,
    /// First seed that broke a guarantee; no more seeds are started after it.
    failed: Option<(Plan, Report)>,
}

impl Total {
    fn add(&mut self, plan: Plan, report: Report) {
        self.seeds += 1;
        self.events += report.events;
        self.operations += report.operations;
        self.acknowledged += report.acknowledged;
        self.simulated += report.simulated;
        if report.broken.is_some() && self.failed.is_none() {
            self.failed = Some((plan, report));
        }
    }
}

#[test]
fn every_seed_keeps_the_promises() {
    let first = number("ANNULUS_FIRST_SEED").unwrap_or(1);
    let asked = number("ANNULUS_SEEDS");
    let end = first + asked.unwrap_or(SEEDS);
    let started = stopwatch();
    let is_late = || asked.is_none() && started.elapsed() > AT_MOST;
    let (next, total) = (AtomicU64::new(first), Mutex::new(Total::default()));
    // One thread per processor, each of which runs one seed at a time.
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while !is_late() && total.lock().failed.is_none() {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end {
                        break;
                    }
                    let plan = Plan::of(seed);
                    let report = run(&plan);
                    total.lock().add(plan, report);
                }
            });
        }
    });
    let total = total.into_inner();
    if let Some((plan, report)) = &total.failed {
        judge(plan, report);
    }
    let took = started.elapsed().as_secs_f64();
    let (operations, acknowledged) = (total.operations, total.acknowledged);
    assert!(
        acknowledged * 4 > operations,
        "faults leave nothing to judge: {acknowledged} of {operations} succeeded"
    );
    let simulated = total.simulated.as_secs_f64();
    println!(
        "{} seeds, {simulated:.0} simulated s in {took:.1} s = {:.0} a second; {} events, {operations} operations of which {acknowledged} succeeded",
        total.seeds,
        simulated / took,
        total.events,
    );
}

/// Runs one seed for `cargo xtask simulate --layer turmoil`. `ANNULUS_SEED`: the seed. `ANNULUS_SIMULATED_MINUTES`:
/// duration of the faults. `ANNULUS_TRACE`: prints the trace.
#[test]
#[ignore = "is told its seed: cargo xtask simulate --layer turmoil --seed 7"]
fn one_seed() {
    let mut plan = Plan::of(number("ANNULUS_SEED").unwrap_or(1));
    if let Some(minutes) = number("ANNULUS_SIMULATED_MINUTES") {
        plan.lasts = Duration::from_secs(60 * minutes);
    }
    let report = run(&plan);
    judge(&plan, &report);
    if std::env::var_os("ANNULUS_TRACE").is_some() {
        report.trace.iter().for_each(|line| println!("{line}"));
    }
    println!(
        "seed {}: {} nodes, {} clients, {} keys, {:.0} simulated s, {} events, {} operations of which {} succeeded, nothing broken",
        plan.seed,
        plan.nodes,
        plan.clients,
        plan.keys,
        report.simulated.as_secs_f64(),
        report.events,
        report.operations,
        report.acknowledged,
    );
    println!("hash {:016x}", report.hash);
}

/// Largest number of seeds that are run twice, to check that both runs are the same.
const MOST_TWICE: u64 = 8;

#[test]
fn a_seed_gives_the_same_events_every_time() {
    let first = number("ANNULUS_FIRST_SEED").unwrap_or(1);
    let seeds: Vec<u64> = match number("ANNULUS_SEEDS") {
        Some(count) => (first..first + count.min(MOST_TWICE)).collect(),
        None => vec![1, 6, 17], // the later ones once did not
    };
    for seed in seeds {
        let plan = Plan::of(seed);
        let (first, second) = (run(&plan), run(&plan));
        assert!(first.events > 100, "seed {seed}: {} events", first.events);
        let lines = first.trace.iter().zip(&second.trace);
        let different = lines.filter(|(one, other)| one != other).take(3);
        let different: Vec<_> = different.collect();
        assert_eq!(first.hash, second.hash, "seed {seed}: {different:#?}");
    }
}

#[test]
fn seeds_differ() {
    assert_ne!(run(&Plan::of(1)).hash, run(&Plan::of(2)).hash);
}

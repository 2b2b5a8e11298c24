//! Tests with seeds: many at once, a single one by its number, and one twice.

use std::time::Duration;

use annulus_checker::Coverage;

use crate::outside::number;
use crate::simulation::many::{Many, many};
use crate::simulation::plan::{MINUTES, Plan};
use crate::simulation::run::{Report, run, run_traced};
use crate::simulation::shrink::{
    self, Reproduction, wants_contenders, wants_rare_faults, wants_reshaped,
};

/// Number of seeds that a plain `cargo test` runs, and their duration in simulated minutes. `make test-all` sets
/// higher values.
const QUICK: (u64, u64) = (40, 1);

/// Returns the plan of a seed, with the rare faults, other replication factors and the contenders if the environment
/// requests them.
pub(crate) fn plan_of(seed: u64) -> Plan {
    let mut plan = Plan::of(seed);
    if wants_rare_faults() {
        plan = plan.with_rare_faults();
    }
    if wants_reshaped() {
        plan = plan.reshaped();
    }
    if wants_contenders() {
        plan = plan.contended();
    }
    plan
}

/// Returns the plan of a seed with the changes that the environment requests.
fn asked_plan(seed: u64, minutes: u64) -> Plan {
    let minutes = number("ANNULUS_SIMULATED_MINUTES").unwrap_or(minutes);
    Plan {
        lasts: Duration::from_secs(60 * minutes),
        ..plan_of(seed)
    }
}

/// Returns the plan of one of many seeds: every third has other replication factors than the usual ones.
pub(crate) fn varied_plan(seed: u64, minutes: u64) -> Plan {
    let plan = asked_plan(seed, minutes);
    if seed.is_multiple_of(3) && !wants_reshaped() {
        plan.reshaped()
    } else {
        plan
    }
}

/// Fails if the simulation found a violation; prints it with the command to reproduce it.
pub(crate) fn judge(plan: &Plan, report: &Report) {
    if report.broken.is_none() {
        return;
    }
    let report = run_traced(plan, false);
    let broken = report.broken.as_ref().expect("it breaks every time");
    for line in report.trace.iter().chain(&report.disks) {
        println!("{line}");
    }
    println!("{plan:?}");
    println!("again: {}", Reproduction(plan));
    panic!("seed {}: {broken}", plan.seed);
}

/// The quick tier runs this unoptimised.
#[test]
fn a_few_seeds_keep_the_promises() {
    for plan in [
        varied_plan(1, 1),
        varied_plan(2, 1).contended(),
        varied_plan(3, 1),
    ] {
        let report = run(&plan);
        judge(&plan, &report);
        assert!(report.acknowledged > 0, "seed {}", plan.seed);
    }
}

#[test]
fn every_seed_keeps_the_promises() {
    let first = number("ANNULUS_FIRST_SEED").unwrap_or(1);
    // The other half of the seeds is run with clients of `strong` keys, in `strong.rs`.
    let seeds = number("ANNULUS_SEEDS").map_or(QUICK.0, |asked| asked.div_ceil(2));
    let plan = |seed| varied_plan(seed, QUICK.1);
    let many = Many::until_seed(first, first + seeds);
    let total = many.run(plan);
    if let Some((plan, report)) = &total.failed {
        judge(plan, report);
    }
    println!("{total}");
    assert!(
        total.acknowledged * 3 > total.operations,
        "faults leave nothing to judge"
    );
    let Coverage { puts, bound } = total.coverage;
    assert!(
        seeds < 10 || bound * 10 > puts * 8,
        "of few values it is known that they have to be there: {}",
        total.coverage
    );
    assert!(seeds < 10 || total.reaped > 0, "nothing was reaped");
    assert!(seeds < 10 || total.scrubbed > 0, "nothing was scrubbed");
    assert!(total.moves.committed > 0, "nothing was moved");
    assert!(
        seeds < 10 || total.moves.called_off > 0,
        "nothing was called off"
    );
}

#[test]
#[ignore = "goes on for as long as it is told: cargo xtask soak"]
fn soak() {
    let first = number("ANNULUS_FIRST_SEED").unwrap_or(1);
    let minutes = number("ANNULUS_SOAK_MINUTES").unwrap_or(1);
    let many = Many::for_minutes(first, minutes);
    let total = many.run(|seed| match seed % 2 {
        0 => varied_plan(seed, MINUTES),
        _ => varied_plan(seed, MINUTES).contended(),
    });
    println!("{total}");
    if let Some((plan, report)) = &total.failed {
        judge(plan, report);
    }
}

/// Runs one seed for `cargo xtask simulate`, controlled by environment variables. `ANNULUS_SEED`: the seed.
/// `ANNULUS_SIMULATED_MINUTES`: the duration. `ANNULUS_ONLY_FAULTS`: numbers of the faults to carry out.
/// `ANNULUS_TRACE`: prints all events. `ANNULUS_LOG`: prints the nodes' logs, filtered as in `annulus=debug`.
/// `ANNULUS_RECORD`: a file for the history.
#[test]
#[ignore = "is told its seed: cargo xtask simulate --seed 7"]
fn one_seed() {
    if std::env::var_os("ANNULUS_LOG").is_some() {
        let filter = tracing_subscriber::EnvFilter::from_env("ANNULUS_LOG");
        tracing_subscriber::fmt().with_env_filter(filter).init();
    }
    let seed = number("ANNULUS_SEED");
    let only = std::env::var("ANNULUS_ONLY_FAULTS").ok();
    let plan = Plan {
        only: only.map(|numbers| shrink::numbers(&numbers)),
        ..asked_plan(seed.unwrap_or(1), if seed.is_some() { MINUTES } else { 1 })
    };
    let report = if std::env::var_os("ANNULUS_TRACE").is_some() {
        let report = run_traced(&plan, true);
        for line in report.trace.iter().chain(&report.disks) {
            println!("{line}");
        }
        report
    } else {
        run(&plan)
    };
    if plan.only.is_none()
        && let Some((_, text)) = shrink::shrunk(&plan, &report)
    {
        println!("{text}");
    }
    judge(&plan, &report);
    println!(
        "seed {}: {} nodes, {} clients, {} keys, {:.0} simulated s, {} events, {} operations of which {} succeeded, \
         {} faults, {:?}; {}; nothing broken",
        plan.seed,
        plan.nodes,
        plan.clients,
        plan.keys,
        report.simulated.as_secs_f64(),
        report.events,
        report.operations,
        report.acknowledged,
        report.faults.len(),
        report.moves,
        report.coverage,
    );
    println!("hash {:016x}", report.hash);
}

#[test]
fn a_seed_gives_the_same_events_every_time() {
    for seed in 10..=20 {
        let plan = Plan::short(seed);
        let (first, second) = (run(&plan), run_traced(&plan, false));
        assert!(first.events > 1000, "seed {seed}: {} events", first.events);
        assert_eq!(first.hash, second.hash, "seed {seed}");
    }
}

#[test]
fn a_seed_gives_the_same_events_on_every_thread() {
    let here = run(&Plan::short(3)).hash;
    let there = many(&[3, 3], Plan::short);
    assert_eq!(there, [here, here]);
}

#[test]
fn seeds_differ() {
    assert_ne!(run(&Plan::short(1)).hash, run(&Plan::short(2)).hash);
}

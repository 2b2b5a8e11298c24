//! Tests of `strong` keys, on whose value the owners agree, under all faults; and deliberate mistakes in their code.

use std::time::Duration;

use annulus_node::simulation::Mistake;

use crate::outside::number;
use crate::simulation::many::Many;
use crate::simulation::plan::{Fault, Plan};
use crate::simulation::run::run;
use crate::simulation::seeds::{judge, varied_plan};

/// Number of seeds that a plain `cargo test` runs, for one simulated minute each.
const QUICK: u64 = 20;

#[test]
fn every_answer_about_such_keys_has_its_place_in_one_order() {
    let first = number("ANNULUS_FIRST_SEED").unwrap_or(1);
    // Runs the second half of the requested seeds. The first half runs without these clients, in `seeds.rs`, and is
    // checked by the same rules.
    let half = number("ANNULUS_SEEDS").map(|asked| asked.div_ceil(2));
    let (first, seeds) = half.map_or((first, QUICK), |half| (first + half, half));
    let plan = |seed| varied_plan(seed, 1).contended();
    let total = Many::until_seed(first, first + seeds).run(plan);
    if let Some((plan, report)) = &total.failed {
        judge(plan, report);
    }
    println!("{total}");
}

#[test]
fn without_faults_requests_succeed() {
    let plan = Plan {
        faults: vec![Fault::OpenWays],
        lasts: Duration::from_secs(20),
        storm: Duration::from_secs(20),
        ..Plan::of(1).still().contended()
    };
    let report = run(&plan);
    judge(&plan, &report);
    let (all, told) = (report.operations, report.acknowledged);
    assert!(told * 10 > all * 9, "{told} of {all} requests");
}

/// Returns a plan with many clients of the same key, and the given faults.
fn contested(seed: u64, faults: &[Fault]) -> Plan {
    Plan {
        nodes: 3,
        clients: 1,
        contenders: 8,
        think_ms: 20,
        lasts: Duration::from_secs(60),
        storm: Duration::from_secs(60),
        calm_ms: (50, 800),
        faults: faults.to_vec(),
        ..Plan::of(seed)
    }
}

/// Mistakes with ballots take many seeds to find.
#[test]
#[ignore = "takes long: cargo test --workspace --config .cargo/optimized.toml --test simulation -- --ignored ballots"]
fn mistakes_with_ballots_are_found() {
    const WAYS: [Fault; 4] = [
        Fault::OneWay,
        Fault::LossyWay,
        Fault::SlowWay,
        Fault::OpenWays,
    ];
    let with = |more: &[Fault]| [&WAYS[..], more].concat();
    let crashes = with(&[Fault::Crash, Fault::Crash, Fault::CrashAll]);
    let losses = with(&[Fault::Wipe, Fault::Destroy, Fault::Crash]);
    let mut missed = Vec::new();
    for (mistake, faults) in [
        (Mistake::ChangesTwice, with(&[Fault::Reset])),
        (Mistake::RepairIgnoresPromises, crashes.clone()),
        (Mistake::PromisesForgotten, crashes),
        (Mistake::VotesWithoutData, losses),
        (Mistake::TwinVotes, vec![Fault::Twin]),
        (Mistake::OneSetDecides, with(&[Fault::NewEpoch])),
    ] {
        let most = number("ANNULUS_SEEDS").unwrap_or(300);
        let found = (1..=most).find_map(|seed| {
            let report = run(&contested(seed, &faults).with(mistake));
            Some((seed, report.broken?.rule))
        });
        match found {
            Some((seeds, rule)) => println!("| `{mistake:?}` | {rule} | {seeds} | {most} |"),
            None => missed.push(mistake),
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}

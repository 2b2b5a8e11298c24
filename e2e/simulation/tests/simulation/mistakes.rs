//! Deliberate mistakes in the code, with the number of seeds within which the simulation must find each.
//!
//! `cargo xtask simulate --mistakes` prints these numbers. `ANNULUS_MISTAKES` limits it
//! to the given mistakes, separated by commas.

use std::time::Duration;

use annulus_node::config::HintLimits;
use annulus_node::simulation::Mistake;

use crate::outside::number;
use crate::simulation::plan::{Fault, Plan, no_hints, usual_hints};
use crate::simulation::run::run;

/// Function that returns the plan for a seed, tuned to find a mistake.
type Tuned = fn(u64) -> Plan;

/// Mistakes, each with the plans for finding it and the largest number of seeds that may take.
const MISTAKES: [(Mistake, Tuned, u64); 45] = [
    (Mistake::AcknowledgeBeforeSync, Plan::short, 10),
    (Mistake::OneAckTooFew, Plan::short, 10),
    (Mistake::MintOnNonOwner, Plan::short, 10),
    (Mistake::NoFreshEpochWhenAbsent, forgetful, 100),
    (Mistake::NoEventAfterAmnesia, forgetful, 40),
    (Mistake::NoDistrustAfterUncleanStart, late_syncs, 40),
    (Mistake::OneCounterForVnode, late_syncs, 40),
    (Mistake::RepairMints, Plan::short, 20),
    (Mistake::FenceOnlyBefore, Plan::short, 60),
    (Mistake::RejectedThoughApplied, Plan::short, 10),
    (Mistake::ContextCoversUnseen, Plan::short, 20),
    (Mistake::DigestsIgnored, Plan::short, 20),
    (Mistake::DamageReadsAsAbsent, damaged, 20),
    (Mistake::UnreadableIsTheEnd, unreadable, 60),
    (Mistake::FailedSyncIgnored, Plan::short, 40),
    (Mistake::RetryMintsAgain, Plan::short, 20),
    (Mistake::MergeForgetsExpiry, Plan::short, 10),
    (Mistake::HintsNeverExpire, Plan::short, 40),
    (Mistake::ReplayMints, Plan::short, 20),
    (Mistake::HintRemovedBeforeSync, handing_over, 20),
    (Mistake::SloppyHintDropped, handing_over, 20),
    (Mistake::LateMergesApplied, Plan::short, 40),
    (Mistake::GossipEvicts, split_for_long, 10),
    (Mistake::TreeHashesValues, overlooking, 20),
    (Mistake::TreeInItsOwnBatch, Plan::short, 20),
    (Mistake::ExchangeMints, Plan::short, 20),
    (Mistake::ReapByAgeAlone, deleting, 20),
    (Mistake::RemoveWhatChanged, deleting, 20),
    (Mistake::ExpiryRemovesRecord, deleting, 20),
    (Mistake::RebuildingAnswersAbsent, mending, 20),
    (Mistake::RebuildFromOne, losing, 40),
    (Mistake::RebuiltUnderOldId, mending, 40),
    (Mistake::NoJointQuorum, moving, 20),
    (Mistake::SnapshotBeforeBarrier, moving, 20),
    (Mistake::NoBarrier, moving, 20),
    (Mistake::NoDrain, moving, 40),
    (Mistake::CleanupBeforeCommit, moving, 20),
    (Mistake::OldEpochsAreServed, left_behind, 20),
    (Mistake::MintsInDoubt, leaping, 20),
    (Mistake::DropsInDoubt, leaping, 40),
    (Mistake::OlderDiskServes, restoring, 20),
    (Mistake::TwinStays, twice, 10),
    (Mistake::AddsAreRepeated, adding, 40),
    (Mistake::SumsAreTakenOver, adding, 300),
    (Mistake::CutForgotten, Plan::short, 10),
];

/// Mistakes that the first seed does not find, with a seed that once did. `make test-all` tries this seed first, because
/// seeds that find nothing take longest.
const FOUND_LATER: [(Mistake, u64); 8] = [
    (Mistake::FenceOnlyBefore, 7),
    (Mistake::DamageReadsAsAbsent, 9),
    (Mistake::TreeInItsOwnBatch, 2),
    (Mistake::RemoveWhatChanged, 3),
    (Mistake::RebuildFromOne, 6),
    (Mistake::RebuiltUnderOldId, 3),
    (Mistake::SnapshotBeforeBarrier, 2),
    (Mistake::SumsAreTakenOver, 110),
];

/// Returns a plan in which nodes lose records but keep their vnodes, while writes reach few other nodes: the situation
/// for rules V3 and V4. There are no hints and no anti-entropy, which would restore the lost data before the node
/// writes again.
fn forgetful(seed: u64) -> Plan {
    let faults = vec![
        Fault::Forget,
        Fault::Forget,
        Fault::OneWay,
        Fault::Split,
        Fault::LossyWay,
        Fault::OpenWays,
    ];
    Plan {
        nodes: 3,
        keys: 64,
        clients: 8,
        think_ms: 10,
        lasts: Duration::from_secs(120),
        storm: Duration::from_secs(120),
        calm_ms: (50, 600),
        compared_every: None,
        faults,
        hints: no_hints(),
        ..Plan::of(seed).still()
    }
}

/// Returns a plan in which nodes crash before they sync data that others have already synced, and write again before
/// they read.
fn late_syncs(seed: u64) -> Plan {
    let faults = vec![
        Fault::Crash,
        Fault::Crash,
        Fault::SlowSyncs,
        Fault::SlowSyncs,
        Fault::OneWay,
        Fault::OpenWays,
    ];
    Plan {
        nodes: 3,
        keys: 24,
        clients: 8,
        think_ms: 30,
        lasts: Duration::from_secs(120),
        storm: Duration::from_secs(120),
        calm_ms: (50, 800),
        faults,
        ..Plan::of(seed).still()
    }
}

/// Returns a plan in which owners miss writes that clients have seen, and that nobody makes up for later: there are no
/// hints, and so many keys that they are seldom written again. Then the owners remember different requests.
fn overlooking(seed: u64) -> Plan {
    Plan {
        nodes: 3,
        keys: 50,
        clients: 6,
        updaters: 0,
        think_ms: 30,
        lasts: Duration::from_secs(100),
        storm: Duration::from_secs(20),
        calm_ms: (200, 1_500),
        faults: vec![Fault::OneWay, Fault::OneWay, Fault::OpenWays],
        hints: no_hints(),
        ..Plan::of(seed).still()
    }
}

/// Returns a plan like `late_syncs`, in which most clients change typed values.
fn adding(seed: u64) -> Plan {
    Plan {
        clients: 2,
        updaters: 8,
        ..late_syncs(seed)
    }
}

/// Returns a plan in which links stay cut until all nodes believe those behind them to be down.
fn split_for_long(seed: u64) -> Plan {
    Plan {
        nodes: 3,
        lasts: Duration::from_secs(180),
        storm: Duration::from_secs(180),
        calm_ms: (5_000, 25_000),
        faults: vec![Fault::Split, Fault::Crash, Fault::OpenWays],
        ..Plan::short(seed).still()
    }
}

/// Returns a plan in which records are damaged while links are cut. There are few records, so that clients find the
/// damage.
fn damaged(seed: u64) -> Plan {
    let faults = vec![
        Fault::Damage,
        Fault::Wipe,
        Fault::OneWay,
        Fault::Split,
        Fault::LossyWay,
    ];
    Plan {
        nodes: 3,
        keys: 1,
        updaters: 0,
        calm_ms: (50, 300),
        faults,
        ..Plan::short(seed).still()
    }
}

/// Returns a plan in which nodes miss writes all the time, but no disk loses any.
fn handing_over(seed: u64) -> Plan {
    let faults = vec![
        Fault::Crash,
        Fault::Crash,
        Fault::Split,
        Fault::OneWay,
        Fault::SlowSyncs,
        Fault::OpenWays,
    ];
    Plan {
        nodes: 5,
        calm_ms: (50, 1_000),
        faults,
        hints: HintLimits {
            max_sloppy_bytes: 400,
            replay_jitter: Duration::ZERO,
            ..usual_hints()
        },
        ..Plan::short(seed).still()
    }
}

/// Returns a plan that lasts long enough for tombstones to be removed several times.
fn deleting(seed: u64) -> Plan {
    let lasts = Duration::from_secs(180);
    Plan {
        lasts,
        storm: lasts,
        ..Plan::short(seed).still()
    }
}

/// Returns a plan in which nodes lose data and have time to recover, while writes reach few other nodes.
fn mending(seed: u64) -> Plan {
    let faults = vec![
        Fault::Damage,
        Fault::Damage,
        Fault::Wipe,
        Fault::OneWay,
        Fault::LossyWay,
        Fault::OpenWays,
        Fault::OpenWays,
    ];
    Plan {
        nodes: 3,
        keys: 4,
        updaters: 0,
        clients: 6,
        think_ms: 30,
        lasts: Duration::from_secs(90),
        storm: Duration::from_secs(90),
        calm_ms: (200, 1_500),
        faults,
        ..Plan::of(seed).still()
    }
}

/// Returns a plan in which nodes lose data and recover, while writes miss one node and another is down for a moment.
/// There are many keys, so that missed writes are not soon overwritten, and no hints, which would deliver them.
fn losing(seed: u64) -> Plan {
    let faults = vec![
        Fault::Damage,
        Fault::Wipe,
        Fault::Wipe,
        Fault::Crash,
        Fault::Crash,
        Fault::Crash,
        Fault::OneWay,
        Fault::OneWay,
        Fault::OpenWays,
    ];
    Plan {
        nodes: 3,
        keys: 50,
        clients: 6,
        think_ms: 30,
        lasts: Duration::from_secs(90),
        storm: Duration::from_secs(90),
        calm_ms: (200, 1_500),
        compared_every: None,
        faults,
        hints: no_hints(),
        ..Plan::of(seed).still()
    }
}

/// Returns a plan in which nodes join and leave while writes miss some of them and syncs are slow. No disk loses any
/// data.
fn moving(seed: u64) -> Plan {
    let faults = vec![
        Fault::Crash,
        Fault::SlowSyncs,
        Fault::SlowSyncs,
        Fault::SlowWay,
        Fault::OneWay,
        Fault::OpenWays,
        Fault::OpenWays,
        Fault::CutOperator,
    ];
    let lasts = Duration::from_secs(90);
    Plan {
        keys: 24,
        clients: 8,
        think_ms: 30,
        lasts,
        storm: lasts,
        calm_ms: (200, 1_500),
        compared_every: None,
        faults,
        hints: no_hints(),
        ..Plan::of(seed)
    }
}

/// Returns a plan in which sectors become unreadable while copies are read for moves. There are few clients and many
/// keys, so that moves find the bad sectors first.
fn unreadable(seed: u64) -> Plan {
    let faults = vec![
        Fault::BadSector,
        Fault::BadSector,
        Fault::BadSector,
        Fault::SlowWay,
        Fault::OpenWays,
    ];
    Plan {
        keys: 50,
        clients: 3,
        updaters: 0,
        think_ms: 500,
        faults,
        ..moving(seed)
    }
}

/// Returns a plan in which nodes are destroyed and their copies restored elsewhere, while writes miss one node and
/// another is down for a moment.
fn replacing(seed: u64) -> Plan {
    let faults = vec![
        Fault::Destroy,
        Fault::Crash,
        Fault::Crash,
        Fault::Crash,
        Fault::OneWay,
        Fault::OneWay,
        Fault::OpenWays,
    ];
    Plan {
        nodes: 3,
        spares: 2,
        keys: 100,
        updaters: 0,
        operators: 1,
        quorums_only: true,
        faults,
        ..moving(seed)
    }
}

/// Returns a plan in which partitions change owners while some nodes get no new epoch and continue under their old one.
fn left_behind(seed: u64) -> Plan {
    let faults = vec![
        Fault::OldEpoch,
        Fault::OldEpoch,
        Fault::OldEpoch,
        Fault::Crash,
        Fault::SlowWay,
        Fault::OpenWays,
    ];
    Plan {
        faults,
        ..moving(seed)
    }
}

/// Returns a plan in which wall clocks are wrong by minutes to days, even while their nodes start and hear from no
/// others.
fn leaping(seed: u64) -> Plan {
    let faults = vec![
        Fault::Leap,
        Fault::Leap,
        Fault::Crash,
        Fault::Crash,
        Fault::OneWay,
        Fault::OpenWays,
        Fault::OpenWays,
    ];
    let lasts = Duration::from_secs(90);
    Plan {
        nodes: 3,
        keys: 8,
        clients: 6,
        think_ms: 30,
        lasts,
        storm: lasts,
        calm_ms: (200, 1_500),
        faults,
        ..Plan::of(seed).still()
    }
}

/// Returns a plan in which disks are restored from snapshots while writes miss one node.
fn restoring(seed: u64) -> Plan {
    let faults = vec![
        Fault::OldDisk,
        Fault::OldDisk,
        Fault::OldDisk,
        Fault::Crash,
        Fault::OneWay,
        Fault::OpenWays,
        Fault::OpenWays,
    ];
    let lasts = Duration::from_secs(180);
    Plan {
        nodes: 3,
        keys: 8,
        clients: 6,
        think_ms: 30,
        lasts,
        storm: lasts,
        calm_ms: (200, 2_500),
        compared_every: None,
        faults,
        ..Plan::of(seed).still()
    }
}

/// Returns a plan in which nodes get second processes, without other faults.
fn twice(seed: u64) -> Plan {
    let lasts = Duration::from_secs(90);
    Plan {
        nodes: 3,
        keys: 8,
        clients: 6,
        think_ms: 30,
        lasts,
        storm: lasts,
        calm_ms: (200, 2_500),
        faults: vec![Fault::Twin],
        ..Plan::of(seed).still()
    }
}

/// Returns the first seed that finds a mistake, and the rule that was broken.
fn search(
    seeds: impl IntoIterator<Item = u64>,
    plan: impl Fn(u64) -> Plan,
) -> Option<(u64, String)> {
    let mut seeds = seeds.into_iter();
    seeds.find_map(|seed| Some((seed, run(&plan(seed)).broken?.rule)))
}

/// Returns the seed to try first for a mistake. `None` unless many seeds are requested: otherwise the test measures how
/// many it takes.
fn found_before(mistake: Mistake) -> Option<u64> {
    number("ANNULUS_SEEDS")?;
    let mut found = FOUND_LATER.iter();
    found.find(|(it, _)| *it == mistake).map(|(_, seed)| *seed)
}

#[test]
fn every_mistake_is_found() {
    println!("| mistake | found by | seeds | at most |");
    println!("|---|---|---|---|");
    let mut missed = Vec::new();
    let named = std::env::var("ANNULUS_MISTAKES").ok();
    let is_wanted = |mistake: Mistake| {
        let name = format!("{mistake:?}");
        named
            .as_ref()
            .is_none_or(|named| named.split(',').any(|one| one == name))
    };
    for (mistake, plan, most) in MISTAKES.into_iter().filter(|(it, ..)| is_wanted(*it)) {
        let first = number("ANNULUS_FIRST_SEED").unwrap_or(1);
        let seeds = found_before(mistake).into_iter().chain(first..=most);
        match search(seeds, |seed| plan(seed).with(mistake)) {
            Some((seeds, rule)) => println!("| `{mistake:?}` | {rule} | {seeds} | {most} |"),
            None => missed.push((mistake, most)),
        }
    }
    let forgets = |seed| Plan {
        forgets_tail: true,
        ..Plan::short(seed)
    };
    let (seeds, rule) = search(1..=20, forgets).expect("a lost tail is found");
    println!("| the end of the log is lost | {rule} | {seeds} | 20 |");
    assert!(missed.is_empty(), "not found: {missed:?}");
}

#[test]
fn plans_tuned_to_a_mistake_find_nothing_without_it() {
    for plan in [
        forgetful,
        late_syncs,
        overlooking,
        adding,
        damaged,
        handing_over,
        split_for_long,
        deleting,
        mending,
        losing,
        moving,
        replacing,
        leaping,
        restoring,
    ] {
        for seed in 1..=2 {
            let plan = plan(seed);
            crate::simulation::seeds::judge(&plan, &run(&plan));
        }
    }
}

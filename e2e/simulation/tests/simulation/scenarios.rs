//! Combinations of faults that random seeds may miss. Each scenario runs with a few seeds.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_node::simulation::{Mistake, TypedChange, Way};
use annulus_proto::model::Key;
use tokio::time::sleep;

use crate::broken::Broken;
use crate::simulation::plan::{Fault, Plan};
use crate::simulation::run::{arena, begin, in_simulation, run};
use crate::simulation::seeds::judge;
use crate::simulation::{calm, typed};

/// Returns a plan with these faults in quick succession.
fn plan(seed: u64, faults: &[Fault]) -> Plan {
    Plan {
        nodes: 3,
        keys: 2,
        lasts: Duration::from_secs(30),
        storm: Duration::from_secs(30),
        calm_ms: (100, 800),
        think_ms: 30,
        faults: faults.to_vec(),
        ..Plan::of(seed)
    }
}

fn holds(faults: &[Fault]) {
    for seed in 1..=3 {
        let report = run(&plan(seed, faults));
        assert!(report.operations > 100, "{} operations", report.operations);
        judge(&plan(seed, faults), &report);
    }
}

#[test]
fn killing_every_node_at_once_loses_no_acknowledged_write() {
    holds(&[Fault::CrashAll, Fault::SlowSyncs]);
}

#[test]
fn a_failed_sync_ends_the_process_and_not_the_data() {
    holds(&[Fault::FailSyncs, Fault::SlowSyncs]);
}

#[test]
fn epochs_that_follow_each_other_quickly_are_harmless() {
    holds(&[Fault::NewEpoch, Fault::SlowWay, Fault::Crash]);
}

#[test]
fn wrong_wall_clocks_break_no_promise() {
    holds(&[Fault::Skew, Fault::Jump, Fault::Crash, Fault::Stop]);
}

#[test]
fn a_clock_that_is_hours_off_loses_no_acknowledged_write() {
    holds(&[
        Fault::Leap,
        Fault::Leap,
        Fault::Crash,
        Fault::Split,
        Fault::OpenWays,
    ]);
}

#[test]
fn a_lost_disk_loses_no_acknowledged_write() {
    holds(&[Fault::Damage, Fault::Wipe, Fault::Crash, Fault::OneWay]);
}

#[test]
fn requests_that_come_late_or_twice_happen_once() {
    holds(&[
        Fault::LossyWay,
        Fault::LossyWay,
        Fault::SlowWay,
        Fault::Stall,
    ]);
}

/// Adds elements to a list through all nodes in turn, over links that lose or duplicate messages.
async fn push_over_lossy_ways(plan: &Plan) {
    let arena = arena(plan);
    begin(plan, &arena).await;
    sleep(Duration::from_secs(5)).await;
    let (nodes, network) = (arena.cluster.nodes(), arena.cluster.network());
    for from in nodes {
        for to in nodes.iter().filter(|to| to.id() != from.id()) {
            network.set_way(from.id(), to.id(), Way::Lossy(400));
        }
    }
    let key = Key::new("list").expect("a short key");
    for (number, node) in (0..60).zip(nodes.iter().cycle()) {
        let push = TypedChange::Push(format!("m{number}"));
        // A push that fails may still have had an effect.
        let _ = node.change(&key, &push, Duration::from_millis(500)).await;
    }
    network.open_all();
    sleep(Duration::from_secs(5)).await;
    let shown = typed::look(&arena, &key).await;
    let shown = shown.expect("all owners can be asked again");
    let different: BTreeSet<_> = shown.iter().collect();
    assert!(!shown.is_empty(), "nothing was added");
    assert_eq!(different.len(), shown.len(), "added twice: {shown:?}");
}

#[test]
fn an_element_that_is_added_over_lossy_ways_is_there_once() {
    for seed in 1..=3 {
        let plan = plan(seed, &[]).still();
        in_simulation(&plan, push_over_lossy_ways(&plan));
    }
}

#[test]
fn a_vnode_that_has_lost_records_gives_no_dot_twice() {
    holds(&[Fault::Forget, Fault::Forget, Fault::OneWay, Fault::Crash]);
}

#[test]
fn connections_that_break_leave_no_doubt_about_what_was_rejected() {
    holds(&[Fault::Reset, Fault::Reset, Fault::SlowWay, Fault::LossyWay]);
}

/// Seeds that once found bugs: a mark of lost hints that did not survive its copy (2), moves that went in circles for
/// lack of space (1), a move that never ended because its copy replaced a lost one (4), a leaving node that drained
/// before its own copy was repaired (8).
#[test]
fn a_minute_of_moves_in_seeds_that_once_broke() {
    for seed in [1, 2, 4, 8] {
        let plan = Plan {
            lasts: Duration::from_secs(60),
            ..Plan::of(seed)
        };
        let report = run(&plan);
        judge(&plan, &report);
        assert!(
            report.moves.committed > 0,
            "seed {seed}: {:?}",
            report.moves
        );
    }
}

/// Seeds with which soaks found faults, of the node or of the checks.
#[test]
#[ignore = "takes long, and runs only by name"]
fn ten_minutes_of_seeds_that_once_broke() {
    for plan in [
        Plan::of(1_798_506_752),
        Plan::of(1_798_517_112),
        Plan::of(1_798_518_464),
        Plan::of(1_798_536_206),
        Plan::of(1_798_538_696),
        Plan::of(1_798_691_345),
        Plan::of(1_798_761_221),
        Plan::of(1_798_858_394),
        Plan::of(1_798_865_132),
        Plan::of(1_798_874_965),
        Plan::of(1_798_945_410).reshaped(),
        Plan::of(1_798_957_263).reshaped().contended(),
        Plan::of(1_799_004_007).reshaped().contended(),
        Plan::of(1_798_957_344).reshaped(),
        Plan::of(1_798_974_726).reshaped(),
        Plan::of(1_798_974_740),
        Plan::of(1_799_051_957).contended(),
        Plan::of(1_799_053_529).contended(),
        Plan::of(1_799_066_315).contended(),
        Plan::of(1_799_090_882),
        Plan::of(1_799_091_452),
        Plan::of(1_799_091_814),
        Plan::of(1_799_137_087).contended(),
        Plan::of(1_799_150_235).reshaped().contended(),
    ] {
        let plan = Plan {
            lasts: Duration::from_secs(600),
            ..plan
        };
        judge(&plan, &run(&plan));
    }
}

/// A ring goes from two copies to one, and the holder of a sloppy hint becomes the only owner of its key.
#[test]
fn a_hint_may_end_at_the_node_that_kept_it() {
    let plan = Plan {
        lasts: Duration::from_secs(600),
        only: Some(vec![37, 49, 53, 54, 55]),
        ..Plan::of(1_798_945_377).reshaped().contended()
    };
    judge(&plan, &run(&plan));
}

/// One of two owners is destroyed in VERIFY, and the joining one refuses the other's copy of a `strong` key.
#[test]
fn a_strong_key_does_not_hold_up_the_replacement_of_one_of_two_owners() {
    let plan = Plan {
        lasts: Duration::from_secs(600),
        ..Plan::of(1_799_077_641).reshaped().contended()
    };
    judge(&plan, &run(&plan));
}

#[test]
fn a_healthy_cluster_serves_and_repairs_nothing() {
    // This fault has no effect, because all links are already open.
    let moved = |seed, mistake| {
        let plan = plan(seed, &[Fault::OpenWays]).still();
        let report = run(&Plan { mistake, ..plan });
        assert!(report.broken.is_none(), "{:?}", report.broken);
        let (asked, done) = (report.operations, report.acknowledged);
        assert!(done * 10 > asked * 9, "{done} of {asked} succeeded");
        report.repaired
    };
    for seed in 1..=3 {
        assert_eq!(moved(seed, None), (0, 0), "seed {seed}");
    }
    let unconfirmed = Some(Mistake::RepairUnconfirmed);
    let found = (1..=30).find(|seed| moved(*seed, unconfirmed).0 > 0);
    println!("without a second look keys move that are on their way: seed {found:?}");
    assert!(found.is_some(), "a second look makes no difference");
}

/// Crashes two of three nodes, then expects writes to succeed as after a storm. Returns the violation that this must
/// cause.
async fn write_without_a_quorum(plan: &Plan) -> Broken {
    let arena = arena(plan);
    begin(plan, &arena).await;
    sleep(Duration::from_secs(5)).await;
    for node in &arena.cluster.nodes()[1..] {
        node.crash();
    }
    let written = calm::write_all(&arena, 1).await;
    written.expect_err("no key has a quorum")
}

#[test]
fn a_cluster_that_refuses_writes_in_a_calm_breaks_a_rule() {
    let plan = plan(1, &[]).still();
    let broken = in_simulation(&plan, write_without_a_quorum(&plan));
    assert!(broken.rule.starts_with("L4"), "{broken}");
}

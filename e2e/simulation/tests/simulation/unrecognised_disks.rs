//! Nodes start on older disks while the only one that knows it is cut off. Their writes must not take the dots of those
//! that they have forgotten (V1). Nor may what an older disk remembers put a sound one in doubt.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_node::simulation::{Chance, Mistake, SimNode, Terms};
use annulus_proto::model::{Consistency, Key, KeyspaceName};
use bytes::Bytes;
use tokio::time::sleep;

use crate::simulation::many_copies::cut_off;
use crate::simulation::operator::Operators;
use crate::simulation::plan::Plan;
use crate::simulation::replaced::{AMPLE, terms, write_all};
use crate::simulation::run::{arena, begin, in_simulation};
use crate::simulation::two_losses::{self, HEARD, outdated_snapshot, restore, start, wipe};

fn key() -> (KeyspaceName, Key) {
    let space = KeyspaceName::new("kv").expect("a name");
    (space, Key::new("k").expect("a key"))
}

fn at(level: Consistency) -> Terms {
    Terms {
        read: Some(level),
        write: Some(level),
        ..terms()
    }
}

async fn write(node: &SimNode, value: &'static str, level: Consistency) {
    let ((space, key), terms) = (key(), at(level));
    let written = node.put(&space, &key, Bytes::from(value), &terms).await;
    written.expect("enough owners take it");
}

async fn read(node: &SimNode) -> BTreeSet<Bytes> {
    let (space, key) = key();
    let found = node.get(&space, &key, &at(Consistency::All)).await;
    let found = found.expect("all owners serve");
    let siblings = found.state.siblings().iter();
    let values = siblings.filter_map(|sibling| sibling.value(found.now_ms));
    values.cloned().collect()
}

/// Returns the values that are left of a write before the disks are restored, and of one after it. `restarts`: the
/// first run on a restored disk ends before it serves.
fn values_in_the_end(mistake: Option<Mistake>, restarts: bool) -> BTreeSet<Bytes> {
    let plan = Plan::three_at_rest(mistake);
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        let (older, sound) = arena.cluster.nodes().split_at(2);
        let snapshots: Vec<_> = older.iter().map(|node| node.snapshot()).collect();
        for node in older {
            node.crash();
            start(node).await;
            sleep(HEARD).await;
        }
        write(&older[0], "before", Consistency::All).await;
        cut_off(&arena, &sound[0], older);
        for node in older {
            node.crash();
        }
        for (node, snapshot) in older.iter().zip(snapshots) {
            arena.invariants.restored(node.id());
            restore(node, snapshot).await;
        }
        if restarts {
            sleep(Duration::from_secs(2)).await;
            older[0].crash();
            start(&older[0]).await;
        }
        sleep(HEARD).await;
        write(&older[0], "after", Consistency::Quorum).await;
        arena.cluster.network().open_all();
        sleep(2 * AMPLE).await;
        read(&sound[0]).await
    })
}

#[test]
fn writes_on_older_disks_that_nobody_has_recognised_replace_no_others() {
    let both = BTreeSet::from(["before", "after"].map(Bytes::from));
    assert_eq!(values_in_the_end(None, false), both);
    assert_eq!(values_in_the_end(None, true), both);
    let under_old_ids = values_in_the_end(Some(Mistake::UnwitnessedKeepsIds), false);
    assert_eq!(under_old_ids.len(), 1, "{under_old_ids:?}");
}

#[test]
fn a_node_that_has_missed_a_whole_run_does_not_make_an_older_disk_the_latest() {
    let plan = Plan::three_at_rest(None);
    let values = in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        let (nodes, network) = (arena.cluster.nodes(), arena.cluster.network());
        let [missed, older, sound] = nodes else {
            panic!("the plan has three nodes");
        };
        sleep(HEARD).await;
        cut_off(&arena, missed, &nodes[1..]);
        let snapshot = outdated_snapshot(older).await;
        write(older, "before", Consistency::Quorum).await;
        older.crash();
        network.open_all();
        cut_off(&arena, sound, &nodes[..2]);
        arena.invariants.restored(older.id());
        restore(older, snapshot).await;
        sleep(HEARD).await;
        write(older, "after", Consistency::Quorum).await;
        network.open_all();
        sleep(2 * AMPLE).await;
        read(sound).await
    });
    assert_eq!(values, BTreeSet::from(["before", "after"].map(Bytes::from)));
}

#[test]
fn a_snapshot_does_not_put_a_node_in_doubt_that_has_joined_again_with_a_new_database() {
    let plan = Plan {
        spares: 1,
        ..two_losses::plan()
    };
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        let nodes = arena.cluster.nodes();
        let (older, returns) = (&nodes[0], &nodes[3]);
        let _operators = Operators::start(&plan, &arena, 0);
        let has_moved = async |is_member: bool| {
            sleep(5 * AMPLE).await;
            let place = arena.api.recorded().index_of(returns.id());
            assert_eq!(place.is_some(), is_member);
        };
        arena.wishes.lock().begin(&Chance::new(plan.seed, "join"));
        has_moved(true).await;
        for _ in 0..3 {
            outdated_snapshot(returns).await;
        }
        write_all(older).await; // also brings to its disk what it remembers
        let snapshot = older.snapshot();
        arena.wishes.lock().undo();
        has_moved(false).await;
        arena.invariants.forgot(returns.id());
        wipe(returns).await;
        arena.wishes.lock().undo();
        has_moved(true).await;

        cut_off(&arena, returns, &nodes[1..3]);
        returns.crash();
        arena.invariants.restored(older.id());
        restore(older, snapshot).await;
        start(returns).await;
        sleep(HEARD).await;
        let vnodes = returns.vnodes();
        assert!(returns.vouches() && !vnodes.is_empty());
        assert!(vnodes.iter().all(|it| it.rebuilding.is_none()));
    });
}

/// A node writes while the third is down, and its disk at once goes back to the moment before. Returns what a quorum of
/// these two reads then, if it answers, and what all hold in the end.
fn values_after_a_rollback(mistake: Option<Mistake>) -> (Option<usize>, BTreeSet<Bytes>) {
    let plan = Plan::three_at_rest(mistake);
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        let [older, witness, away] = arena.cluster.nodes() else {
            panic!("the plan has three nodes");
        };
        sleep(HEARD).await;
        away.crash();
        let snapshot = older.snapshot();
        write(older, "acknowledged", Consistency::Quorum).await;
        arena.invariants.restored(older.id());
        restore(older, snapshot).await;
        sleep(Duration::from_secs(4)).await;
        cut_off(&arena, witness, &[older.clone(), away.clone()]);
        start(away).await;
        sleep(HEARD).await;
        let (space, key) = key();
        let found = away.get(&space, &key, &at(Consistency::Quorum)).await;
        arena.cluster.network().open_all();
        sleep(2 * AMPLE).await;
        let found = found.ok().map(|found| found.state.siblings().len());
        (found, read(older).await)
    })
}

#[test]
fn a_disk_that_goes_back_by_one_write_counts_in_no_quorum() {
    let all = BTreeSet::from([Bytes::from("acknowledged")]);
    assert_eq!(values_after_a_rollback(None), (None, all));
    let (found, _) = values_after_a_rollback(Some(Mistake::OwnCopyUnwitnessed));
    assert_eq!(
        found,
        Some(0),
        "without a witness the read misses the write"
    );
}

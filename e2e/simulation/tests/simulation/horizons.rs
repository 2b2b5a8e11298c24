//! Keys are deleted, their tombstones are removed, and then a disk or a hint from before returns. No key comes back.

use std::time::Duration;

use annulus_node::simulation::{Mistake, REAP_AGE, SimNode, Terms};
use annulus_proto::model::Consistency;
use tokio::time::sleep;

use crate::simulation::plan::Plan;
use crate::simulation::replaced::{AMPLE, KEYS, keys, read_all, terms, write_all};
use crate::simulation::run::{arena, begin, in_simulation};
use crate::simulation::two_losses::{self, HEARD, outdated_snapshot, restore, start, wipe};
use crate::simulation::workload::Arena;

/// Deletes the first keys at all owners, and waits until their tombstones are gone.
async fn delete_for_good(arena: &Arena, node: &SimNode, count: usize) {
    let everywhere = Terms {
        write: Some(Consistency::All),
        ..terms()
    };
    for (space, key) in keys().take(count) {
        let deleted = node.delete(&space, &key, &everywhere).await;
        deleted.expect("all owners run");
    }
    sleep(REAP_AGE + AMPLE).await;
    assert_eq!(arena.invariants.reaped(), 3 * count as u64);
}

/// Deletes half of the keys. Then two owners go back to before that, or one does while the other loses its database.
/// Returns which keys have a value.
fn after_two_losses(are_both_older: bool, mistake: Option<Mistake>) -> Vec<bool> {
    let plan = Plan {
        mistake,
        ..two_losses::plan().still()
    };
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        sleep(HEARD).await;
        let [one, other, sound] = arena.cluster.nodes() else {
            panic!("the plan has three nodes");
        };
        write_all(sound).await;
        sleep(Duration::from_secs(1)).await;
        let snapshots = (outdated_snapshot(one).await, outdated_snapshot(other).await);
        delete_for_good(&arena, sound, KEYS / 2).await;
        // The horizon outlasts a restart, and passes to a copy that is filled anew.
        wipe(sound).await;
        sleep(AMPLE).await;
        sound.crash();
        start(sound).await;
        sleep(HEARD).await;
        for node in [one, other] {
            node.crash();
            arena.invariants.restored(node.id());
        }
        restore(one, snapshots.0).await;
        if are_both_older {
            restore(other, snapshots.1).await;
        } else {
            wipe(other).await;
        }
        sleep(2 * AMPLE).await;
        sound.crash();
        read_all(one).await
    })
}

#[test]
fn older_disks_that_are_filled_from_all_that_is_left_bring_no_key_back() {
    let expected: Vec<_> = (0..KEYS).map(|at| at >= KEYS / 2).collect();
    for are_both_older in [true, false] {
        assert_eq!(after_two_losses(are_both_older, None), expected);
        let mistake = Some(Mistake::DiskBehindHorizon);
        assert_eq!(after_two_losses(are_both_older, mistake), [true; KEYS]);
    }
}

/// A node stands in for an owner, and later goes back to when it had that hint. Returns whether the key is back.
fn is_back_by_a_hint(mistake: Option<Mistake>) -> bool {
    let usual = Plan::three_at_rest(mistake);
    let mut plan = Plan { nodes: 4, ..usual };
    plan.hints.max_sloppy_bytes = 1 << 20;
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        sleep(HEARD).await;
        let (space, key) = keys().next().expect("there are keys");
        let (owners, _) = arena.cluster.locate(&space, &key);
        let mut nodes = arena.cluster.nodes().iter();
        let stand_in = nodes.find(|node| owners.iter().all(|it| it.id() != node.id()));
        let stand_in = stand_in.expect("one of four owns nothing of the key");
        owners[2].crash();
        sleep(HEARD).await;
        let sloppy = Terms {
            sloppy: true,
            write: Some(Consistency::All),
            ..terms()
        };
        let written = owners[0].put(&space, &key, "v".into(), &sloppy).await;
        written.expect("a node stands in");
        let snapshot = stand_in.snapshot();
        start(&owners[2]).await;
        sleep(HEARD).await;
        delete_for_good(&arena, &owners[0], 1).await;
        arena.invariants.restored(stand_in.id());
        restore(stand_in, snapshot).await;
        assert_eq!(stand_in.hints_pending(), 1);
        sleep(AMPLE).await;
        assert_eq!(stand_in.hints_pending(), 0);
        let all = Terms {
            read: Some(Consistency::All),
            ..terms()
        };
        let found = owners[0].get(&space, &key, &all).await.expect("all run");
        !found.state.is_deleted(found.now_ms)
    })
}

#[test]
fn a_sloppy_hint_on_a_restored_disk_brings_no_key_back() {
    assert!(!is_back_by_a_hint(None));
    assert!(is_back_by_a_hint(Some(Mistake::HintBehindHorizon)));
}

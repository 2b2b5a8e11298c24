//! One copy is lost, and another has damage that nobody has met yet. The lost copy is made anew if the third one has
//! what the damaged one can't read, and only then.

use annulus_node::simulation::Way;
use tokio::time::sleep;

use crate::simulation::operator::Operators;
use crate::simulation::plan::Plan;
use crate::simulation::replaced::{AMPLE, KEYS, read_all, replace_destroyed, write_all};
use crate::simulation::run::{arena, begin, in_simulation};
use crate::simulation::two_losses::{HEARD, Loss, plan, start, wipe};

/// Damages records of one node, and has another suffer the loss. Returns whether the damage was mended in the end.
/// `is_behind`: the third node has missed all writes.
async fn is_mended(plan: &Plan, loss: Loss, is_behind: bool) -> bool {
    let arena = arena(plan);
    begin(plan, &arena).await;
    sleep(HEARD).await;
    let [lost, damaged, third, ..] = arena.cluster.nodes() else {
        panic!("the plan has five nodes");
    };
    if is_behind {
        third.crash();
    }
    write_all(lost).await;
    if is_behind {
        start(third).await;
    }
    sleep(HEARD).await;
    for _ in 0..5 {
        assert!(damaged.disk().damage_a_record());
    }
    for node in [lost, damaged] {
        arena.invariants.restored(node.id());
    }
    let _operators = Operators::start(plan, &arena, 0);
    if loss == Loss::Database {
        wipe(lost).await;
    } else {
        lost.crash();
        replace_destroyed(plan, &arena, lost);
    }
    sleep(3 * AMPLE).await;
    let found = read_all(third).await;
    assert!(!found.contains(&false), "an acknowledged write is denied");
    if damaged.disk().has_damage() {
        return false;
    }
    third.crash();
    assert_eq!(read_all(damaged).await, [true; KEYS]);
    true
}

#[test]
fn a_lost_copy_is_filled_past_damage_if_the_third_copy_has_the_same_there() {
    for loss in [Loss::Database, Loss::Machine] {
        let plan = plan();
        let is_mended = in_simulation(&plan, is_mended(&plan, loss, false));
        assert!(is_mended, "{loss:?}");
    }
}

#[test]
fn a_lost_copy_waits_if_only_the_damaged_one_had_a_write() {
    for loss in [Loss::Database, Loss::Machine] {
        let plan = plan();
        let is_mended = in_simulation(&plan, is_mended(&plan, loss, true));
        assert!(!is_mended, "{loss:?}");
    }
}

#[test]
fn a_third_copy_that_catches_up_after_it_was_read_is_asked_again() {
    let plan = plan();
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        sleep(HEARD).await;
        let [lost, damaged, third, ..] = arena.cluster.nodes() else {
            panic!("the plan has five nodes");
        };
        third.crash();
        write_all(lost).await;
        start(third).await;
        let network = arena.cluster.network();
        network.set_way(lost.id(), damaged.id(), Way::Cut);
        arena.invariants.restored(lost.id());
        wipe(lost).await;
        sleep(5 * AMPLE).await;
        assert_eq!(read_all(third).await, [true; KEYS], "this repairs it");
        sleep(HEARD).await;
        assert!(damaged.disk().damage_a_record());
        arena.invariants.restored(damaged.id());
        network.open_all();
        sleep(2 * AMPLE).await;
        assert!(!damaged.disk().has_damage());
        third.crash();
        assert_eq!(read_all(lost).await, [true; KEYS]);
    });
}

//! One copy is lost, and another has damage that nobody has met yet. The lost copy is made anew; it refuses the keys that
//! only the damaged one may have, until a person accepts their loss.

use std::sync::Arc;

use annulus_node::simulation::{Mistake, Way};
use tokio::time::sleep;

use crate::simulation::operator::Operators;
use crate::simulation::plan::Plan;
use crate::simulation::replaced::{AMPLE, KEYS, read_all, replace_destroyed, write_all};
use crate::simulation::run::{arena, begin, in_simulation};
use crate::simulation::two_losses::{HEARD, Loss, accept_all, plan, start, wipe};
use crate::simulation::workload::Arena;

/// Number of records that are damaged.
const DAMAGED: usize = 5;

/// Damages records of one node, has another suffer the loss, and waits for the moves to end. `is_behind`: the third node
/// has missed all writes.
async fn suffer(plan: &Plan, loss: Loss, is_behind: bool) -> Arc<Arena> {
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
    for _ in 0..DAMAGED {
        assert!(damaged.disk().damage_a_record());
    }
    for node in [lost, damaged] {
        arena.invariants.restored(node.id());
    }
    let operators = Operators::start(plan, &arena, 0);
    if loss == Loss::Database {
        wipe(lost).await;
    } else {
        lost.crash();
        replace_destroyed(plan, &arena, lost);
    }
    sleep(3 * AMPLE).await;
    operators.finish(&arena).await.expect("the moves end");
    arena
}

#[test]
fn a_lost_copy_is_filled_past_damage_if_the_third_copy_has_the_same_there() {
    for loss in [Loss::Database, Loss::Machine] {
        let plan = plan();
        in_simulation(&plan, async {
            let arena = suffer(&plan, loss, false).await;
            let nodes = arena.cluster.nodes();
            assert!(!nodes[1].disk().has_damage(), "{loss:?}");
            nodes[2].crash();
            assert_eq!(read_all(&nodes[1]).await, [true; KEYS], "{loss:?}");
        });
    }
}

#[test]
fn what_only_the_damaged_copy_had_fails_alone_until_its_loss_is_accepted() {
    for loss in [Loss::Database, Loss::Machine] {
        let plan = plan();
        in_simulation(&plan, async {
            let arena = suffer(&plan, loss, true).await;
            let nodes = arena.cluster.nodes();
            assert_eq!(
                read_all(&nodes[2]).await,
                [true; KEYS - DAMAGED],
                "{loss:?}"
            );
            let accepted = accept_all(&arena).await;
            let missing: u64 = accepted.iter().map(|it| it.missing).sum();
            assert_eq!(missing, DAMAGED as u64, "{accepted:?}");
            sleep(AMPLE).await;
            assert!(!nodes[1].disk().has_damage(), "{loss:?}");
            let found = read_all(&nodes[2]).await;
            let absent = found.iter().filter(|it| !**it).count();
            assert_eq!((found.len(), absent), (KEYS, DAMAGED), "{loss:?}");
        });
    }
}

#[test]
fn a_copy_that_answers_for_what_it_was_not_given_is_found() {
    let plan = plan().with(Mistake::UnprovenServes);
    in_simulation(&plan, async {
        let arena = suffer(&plan, Loss::Database, true).await;
        assert!(read_all(&arena.cluster.nodes()[2]).await.contains(&false));
    });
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

//! Two owners of three lose data at once. That is more than writes are promised to survive, but the ring must serve
//! again, with all that the remaining disks have: by itself, or after what `docs/operations/recovery.md` asks of people.

use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::rebuild;
use annulus_node::simulation::{Chance, SimNode, Snapshot, Way};
use annulus_ring::Stage;
use tokio::time::{sleep, timeout};

use crate::simulation::operator::Operators;
use crate::simulation::plan::{Plan, no_hints};
use crate::simulation::replaced::{AMPLE, KEYS, read_all, replace_destroyed, write_all};
use crate::simulation::run::{arena, begin, in_simulation};
use crate::simulation::workload::Arena;

/// Time in which all nodes hear of a new run of another.
pub(crate) const HEARD: Duration = Duration::from_secs(20);

/// What happens to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    Nothing,
    /// The node's disk is restored from a snapshot of its run before.
    Older,
    /// The node loses its database, and keeps its identity.
    Database,
    /// The node never comes back, and a spare node takes its place.
    Machine,
    /// A person accepts the losses of all nodes.
    Accepted,
}

pub(crate) fn plan() -> Plan {
    Plan {
        spares: 2,
        operators: 1,
        quorums_only: true,
        compared_every: None,
        hints: no_hints(),
        ..Plan::three_at_rest(None)
    }
}

pub(crate) async fn start(node: &Arc<SimNode>) {
    node.start().await.expect("its disk opens");
}

/// Takes a snapshot of a node's disk, and has the others hear of a later run.
pub(crate) async fn outdated_snapshot(node: &Arc<SimNode>) -> Snapshot {
    let snapshot = node.snapshot();
    node.crash();
    start(node).await;
    sleep(HEARD).await;
    snapshot
}

pub(crate) async fn restore(node: &Arc<SimNode>, snapshot: Snapshot) {
    node.crash();
    node.restore(snapshot);
    start(node).await;
}

pub(crate) async fn wipe(node: &Arc<SimNode>) {
    node.crash();
    node.disk().wipe();
    start(node).await;
}

/// Accepts the losses of all nodes that run, and returns them.
pub(crate) async fn accept_all(arena: &Arena) -> Vec<rebuild::Loss> {
    let mut accepted = Vec::new();
    for node in arena.cluster.members().iter().filter(|it| it.is_up()) {
        accepted.extend(node.accept_losses().await.expect("it has its placement"));
    }
    accepted
}

/// Writes all keys while the node `behind` is down. Then the first two nodes suffer the losses of each round. Returns
/// for each round whether all keys can be read after it. Until then, none may be.
async fn serves_after(plan: &Plan, behind: usize, rounds: &[[Loss; 2]]) -> Vec<bool> {
    let arena = arena(plan);
    begin(plan, &arena).await;
    sleep(HEARD).await;
    let nodes = arena.cluster.nodes();
    nodes[behind].crash();
    write_all(&nodes[(behind + 1) % 3]).await;
    start(&nodes[behind]).await;
    let mut snapshots = Vec::new();
    for node in &nodes[..2] {
        snapshots.push(Some(outdated_snapshot(node).await));
    }
    let _operators = Operators::start(plan, &arena, 0);
    let mut serves = Vec::new();
    for losses in rounds {
        if losses.contains(&Loss::Accepted) {
            assert!(!accept_all(&arena).await.is_empty());
        } else {
            nodes[..2].iter().for_each(|node| node.crash());
        }
        for ((node, loss), snapshot) in nodes.iter().zip(losses).zip(&mut snapshots) {
            arena.invariants.restored(node.id());
            match loss {
                Loss::Nothing | Loss::Accepted => {}
                Loss::Older => restore(node, snapshot.take().expect("it is used once")).await,
                Loss::Database => wipe(node).await,
                Loss::Machine => replace_destroyed(plan, &arena, node),
            }
        }
        sleep(2 * AMPLE).await;
        let found = read_all(&nodes[2]).await;
        assert!(found.is_empty() || found == [true; KEYS], "{found:?}");
        serves.push(!found.is_empty());
    }
    serves
}

#[test]
fn an_older_disk_beside_another_loss_is_mended_with_all_that_is_left() {
    for other in [Loss::Older, Loss::Database] {
        // The keys are missing on the older disk, or on the sound one.
        for behind in [0, 2] {
            let (plan, rounds) = (plan(), [[Loss::Older, other]]);
            let serves = in_simulation(&plan, serves_after(&plan, behind, &rounds));
            assert_eq!(serves, [true], "{other:?}, node {behind} is behind");
        }
    }
}

#[test]
fn other_losses_wait_until_people_give_both_disks_up() {
    use Loss::{Database, Machine, Nothing, Older};
    for rounds in [
        [[Database, Database], [Machine, Machine]],
        [[Database, Machine], [Machine, Nothing]],
        [[Older, Machine], [Machine, Nothing]],
    ] {
        let plan = plan();
        let serves = in_simulation(&plan, serves_after(&plan, 0, &rounds));
        assert_eq!(serves, [false, true], "{rounds:?}");
    }
}

#[test]
fn or_until_people_accept_them() {
    use Loss::{Accepted, Database, Machine, Older};
    for losses in [[Database, Database], [Database, Machine], [Older, Machine]] {
        let (plan, rounds) = (plan(), [losses, [Accepted; 2]]);
        let serves = in_simulation(&plan, serves_after(&plan, 0, &rounds));
        assert_eq!(serves, [false, true], "{losses:?}");
    }
}

#[test]
fn the_successors_of_all_owners_refuse_the_keys_until_people_accept_their_loss() {
    let plan = Plan {
        spares: 3,
        ..plan()
    };
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        sleep(HEARD).await;
        let (owners, spares) = arena.cluster.nodes().split_at(3);
        write_all(&owners[0]).await;
        let operators = Operators::start(&plan, &arena, 0);
        for node in owners {
            node.crash();
            arena.invariants.restored(node.id());
            replace_destroyed(&plan, &arena, node);
        }
        operators.finish(&arena).await.expect("the moves end");
        sleep(HEARD).await;
        assert!(read_all(&spares[0]).await.is_empty());
        accept_all(&arena).await;
        assert_eq!(read_all(&spares[0]).await, [false; KEYS]);
    });
}

#[test]
fn nodes_that_once_lost_their_databases_replace_two_destroyed_ones() {
    let plan = plan();
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        sleep(HEARD).await;
        let [one, other, sound, spares @ ..] = arena.cluster.nodes() else {
            panic!("the plan has five nodes");
        };
        write_all(sound).await;
        for spare in spares {
            // A node without a placement has had no data to lose.
            spare.install((*arena.api.recorded()).clone()).await;
            wipe(spare).await;
        }
        sleep(HEARD).await;
        let operators = Operators::start(&plan, &arena, 0);
        for node in [one, other] {
            node.crash();
            arena.invariants.restored(node.id());
            replace_destroyed(&plan, &arena, node);
        }
        operators.finish(&arena).await.expect("the moves end");
        sound.crash();
        assert_eq!(read_all(&spares[0]).await, [true; KEYS]);
    });
}

#[test]
fn an_older_disk_waits_for_a_lost_copy_that_has_read_it_before_the_restore() {
    let plan = plan();
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        let [older, lost, sound, ..] = arena.cluster.nodes() else {
            panic!("the plan has five nodes");
        };
        let snapshot = outdated_snapshot(older).await;
        write_all(sound).await;
        let network = arena.cluster.network();
        network.set_way(lost.id(), sound.id(), Way::Cut);
        wipe(lost).await;
        sleep(5 * AMPLE).await;
        restore(older, snapshot).await;
        sleep(AMPLE).await;
        // It would bring back keys that were deleted since the snapshot.
        assert!(older.vnodes().iter().all(|it| it.rebuilding.is_some()));
        network.open_all();
        sleep(AMPLE).await;
        sound.crash();
        assert_eq!(read_all(older).await, [true; KEYS]);
    });
}

#[test]
fn an_older_disk_takes_what_only_the_leaver_of_a_move_still_has() {
    let plan = Plan {
        spares: 1,
        ..plan()
    };
    in_simulation(&plan, async {
        let arena = arena(&plan);
        begin(&plan, &arena).await;
        let [leaver, older, behind, joining] = arena.cluster.nodes() else {
            panic!("the plan has four nodes");
        };
        let snapshot = outdated_snapshot(older).await;
        behind.crash();
        write_all(leaver).await;
        start(behind).await;
        sleep(HEARD).await;
        let _operators = Operators::start(&plan, &arena, 0);
        let has_left = || {
            let ring = arena.api.recorded();
            let mut moves = ring.moves().iter();
            moves.any(|mv| mv.stage == Stage::ReadNew && mv.remove == ring.index_of(leaver.id()))
        };
        let leaves = async {
            while !has_left() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        arena.wishes.lock().begin(&Chance::new(plan.seed, "join"));
        timeout(AMPLE, leaves).await.expect("it gives some away");
        arena.api.go_away(5 * AMPLE);
        leaver.install((*arena.api.recorded()).clone()).await;
        sleep(HEARD).await;
        wipe(joining).await;
        restore(older, snapshot).await;
        sleep(AMPLE).await;
        assert_eq!(read_all(behind).await, [true; KEYS]);
    });
}

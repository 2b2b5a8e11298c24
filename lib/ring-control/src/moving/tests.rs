//! A ring that changes: nodes that do at once what a stage asks of them, and whatever may go wrong
//! around them. What stages need is the ring's own to test.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_ring::{MoveLimits, NodeId, NodeState, Placement, RingEpoch};
use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::*;
use crate::{
    Finding, HeldPlacement, MovesReport, NodeReport, ObservedNode, Plan, Step, found, next,
};

const PARTITIONS: u32 = 32;
const REPLACE_AFTER: Duration = Duration::from_mins(15);
/// Limit on the rounds of a test. No change needs nearly as many.
const MAX_ROUNDS: usize = 400;

mod any_events;
mod ending_claims;
mod leavers;
mod liveness;
mod lost_disks;
mod machines;
mod manual;
mod pools;
mod several_losses;
mod world;

use world::World;

fn name(node: usize) -> String {
    format!("orders-default-{node}")
}

#[test]
fn at_rest_nothing_is_done() {
    let plan = World::new(5, 1).plan();
    assert_eq!(
        (plan.step, plan.moving, plan.findings),
        (Step::Hold, None, vec![])
    );
}

#[test]
fn new_nodes_join_and_get_their_share() {
    let mut world = World::new(3, 1);
    world.scale(5);
    assert_eq!(world.moving().kind, Kind::ScaleOut);
    world.settle();
    world.is_as_desired();
    let share = PARTITIONS as usize * 3 / 5;
    assert!(
        world
            .vnodes()
            .iter()
            .all(|vnodes| vnodes.abs_diff(share) <= 1)
    );
}

#[test]
fn a_new_node_gets_nothing_before_all_members_see_it_and_it_sees_them() {
    let mut world = World::new(3, 1);
    world.scale(4);
    world.unseen.insert(name(1));
    world.rounds(5);
    let moving = world.moving();
    assert_eq!(
        (moving.phase, moving.kind),
        (Phase::Joining, Kind::ScaleOut)
    );
    assert!(
        moving.waits[0].contains("does not see"),
        "{:?}",
        moving.waits
    );
    assert_eq!(
        world.members().len(),
        4,
        "a member, for only members gossip"
    );
    assert_eq!(
        world.vnodes().iter().filter(|vnodes| **vnodes == 0).count(),
        1
    );
    world.unseen.clear();
    world.settle();
    world.is_as_desired();
}

#[test]
fn a_node_that_does_not_start_is_waited_for_and_named() {
    let mut world = World::new(3, 1);
    world.scale(4);
    world.disk(3).up = false;
    world.rounds(3);
    let moving = world.moving();
    assert_eq!(moving.phase, Phase::StartingNodes);
    assert!(moving.waits[0].contains(&name(3)), "{:?}", moving.waits);
    assert_eq!(world.ring.epoch(), RingEpoch::FIRST);
}

#[test]
fn the_last_node_leaves_when_it_owns_nothing_and_its_pod_after_that() {
    let mut world = World::new(5, 1);
    world.scale(4);
    assert_eq!(world.moving().kind, Kind::ScaleIn);
    world.settle();
    world.is_as_desired();
    assert_eq!(world.removed, [name(4)]);
}

#[test]
fn a_leaver_with_hints_stays_until_they_are_delivered() {
    let mut world = World::new(4, 1);
    world.disk(3).hints = 7;
    world.scale(3);
    world.rounds(60);
    assert_eq!(world.members().len(), 4);
    let moving = world.moving();
    assert_eq!(moving.phase, Phase::Leaving);
    assert!(moving.waits[0].contains("7 hints"), "{:?}", moving.waits);
    world.disk(3).hints = 0;
    world.settle();
    world.is_as_desired();
}

#[test]
fn who_has_only_to_leave_may_stay_after_all() {
    let mut world = World::new(4, 1);
    world.disk(3).hints = 7;
    world.scale(3);
    world.rounds(60);
    assert_eq!(world.moving().phase, Phase::Leaving);
    world.scale(4);
    world.settle();
    world.is_as_desired();
    assert!(world.members().contains(&name(3)) && world.removed.is_empty());
    let index = world.ring.index_of(world.disks[&name(3)].id).unwrap();
    assert!(world.ring.partitions_of(index).count() > 0);
}

#[test]
fn a_leaver_that_does_not_answer_is_not_forgotten() {
    let mut world = World::new(5, 1);
    world.scale(4);
    world.disk(4).up = false;
    world.rounds(60);
    assert!(world.members().contains(&name(4)));
    world.disk(4).up = true;
    world.settle();
    world.is_as_desired();
}

#[test]
fn a_change_of_mind_at_any_point_ends_as_last_asked_for() {
    for (from, to, back) in [(5, 4, 5), (4, 3, 4), (3, 5, 3), (4, 5, 3)] {
        for rounds in 0..24 {
            let mut world = World::new(from, 1);
            world.scale(to);
            world.rounds(rounds);
            world.scale(back);
            world.settle();
            world.is_as_desired();
        }
    }
}

#[test]
fn killed_after_any_number_of_writes_it_goes_on() {
    for writes in 1..4 {
        let mut world = World::new(4, 1);
        world.scale(5);
        for _ in 0..30 {
            world.round(writes);
        }
        world.scale(3);
        for _ in 0..30 {
            world.round(writes);
        }
        world.settle();
        world.is_as_desired();
    }
}

#[test]
fn a_newcomer_that_dies_in_mid_stream_is_called_off_after_its_time() {
    let mut world = World::new(4, 1);
    world.scale(5);
    world.idle.insert(name(4));
    world.rounds(8);
    assert!(!world.ring.moves().is_empty());
    world.disk(4).up = false;
    world.scale(4);
    world.wait(REPLACE_AFTER);
    world.settle();
    world.is_as_desired();
}

#[test]
fn nothing_moves_before_it_is_approved_and_the_name_of_the_plan_stays() {
    let mut world = World::new(3, 1);
    world.desired.begins_by_itself = false;
    world.scale(4);
    world.rounds(3);
    assert_eq!(world.ring.epoch(), RingEpoch::FIRST);
    let moving = world.moving();
    assert_eq!(moving.phase, Phase::AwaitingApproval);
    let plan = moving.plan.expect("there is something to approve");
    let share = PARTITIONS as usize * 3 / 4;
    assert!(plan.moves.abs_diff(share) <= 1, "{plan:?}");
    assert_eq!(plan.bytes, plan.moves as u64 * 1_000);
    assert!(plan.pairs.iter().all(|(_, to, _)| *to == name(3)));

    world.approved = Some("other".into());
    world.rounds(1);
    assert_eq!(world.ring.epoch(), RingEpoch::FIRST);
    world.approved = Some(moving.plan_id.clone());
    for _ in 0..MAX_ROUNDS {
        world.round(usize::MAX);
        let Some(moving) = world.plan().moving else {
            break;
        };
        assert_eq!(Some(moving.plan_id), world.approved);
    }
    world.is_as_desired();

    world.scale(3);
    assert_eq!(
        world.moving().phase,
        Phase::AwaitingApproval,
        "that was another plan"
    );
}

#[test]
fn an_annotated_node_is_emptied_and_stays() {
    let mut world = World::new(5, 1);
    world.disk(2).drain = true;
    assert_eq!(world.moving().kind, Kind::Drain);
    world.settle();
    assert_eq!(world.members().len(), 5);
    let index = world.ring.index_of(world.disks[&name(2)].id).unwrap();
    assert!(world.ring.is_unused(index));
    world.disk(2).drain = false;
    world.settle();
    world.is_as_desired();
}

#[test]
fn all_nodes_may_be_drained_while_as_many_new_ones_join() {
    let mut world = World::new(3, 1);
    world.scale(6);
    (0..3).for_each(|node| world.disk(node).drain = true);
    world.settle();
    for node in 0..3 {
        let index = world.ring.index_of(world.disks[&name(node)].id).unwrap();
        assert!(world.ring.is_unused(index), "{}", name(node));
    }
}

#[test]
fn draining_more_than_can_be_spared_is_refused_in_words() {
    let mut world = World::new(3, 1);
    world.disk(2).drain = true;
    world.rounds(2);
    let moving = world.moving();
    assert_eq!(moving.phase, Phase::Blocked);
    assert!(
        moving
            .problem
            .unwrap()
            .to_string()
            .contains("active nodes for 3 replicas")
    );
}

#[test]
fn weights_and_copies_may_change() {
    let mut world = World::new(5, 1);
    world.desired.nodes.get_mut(&name(0)).unwrap().capacity = 2;
    world.settle();
    let index = world.ring.index_of(world.disks[&name(0)].id).unwrap();
    assert_eq!(world.ring.partitions_of(index).count(), PARTITIONS as usize);
    for copies in [5, 2, 3] {
        world.desired.replication_factor = copies;
        world.settle();
        world.is_as_desired();
        assert_eq!(world.ring.replication_factor().get(), copies);
    }
}

#[test]
fn copies_may_grow_with_the_nodes() {
    for (nodes, copies) in [(1, 3), (2, 3), (2, 4)] {
        let mut world = World::new(5, 1);
        world.desired.replication_factor = u8::try_from(nodes).unwrap();
        world.settle();
        world.scale(nodes);
        world.settle();
        world.desired.replication_factor = copies;
        world.scale(usize::from(copies));
        world.settle();
        world.is_as_desired();
        assert_eq!(world.ring.replication_factor().get(), copies);
    }
}

#[test]
fn who_drains_is_given_no_copies_while_their_number_grows() {
    let mut world = World::new(4, 1);
    world.disk(3).drain = true;
    let leaver = world.disks[&name(3)].id;
    world.desired.replication_factor = 4;
    world.scale(5);
    for _ in 0..MAX_ROUNDS {
        if !world.round(usize::MAX) {
            break;
        }
        let index = world.ring.index_of(leaver);
        let mut given = world.ring.moves().iter().map(|it| it.add);
        assert!(index.is_none() || given.all(|add| add != index));
    }
    world.settle();
    assert_eq!(world.ring.replication_factor().get(), 4);
}

#[test]
fn what_is_left_goes_down_to_nothing() {
    let mut world = World::new(4, 1);
    world.scale(5);
    let mut left = usize::MAX;
    for _ in 0..MAX_ROUNDS {
        world.round(usize::MAX);
        let Some(moving) = world.plan().moving else {
            break;
        };
        if moving.phase == Phase::Moving {
            assert!(moving.remaining.moves <= left);
            assert!(moving.remaining.bytes <= 1_000 * moving.remaining.moves as u64);
            left = moving.remaining.moves;
        }
    }
    assert!(left < usize::MAX, "it was told");
    world.is_as_desired();
}

#[test]
fn an_old_record_removes_no_node() {
    let mut world = World::new(3, 1);
    let old = world.ring.clone();
    world.scale(4);
    world.settle();
    world.ring = old;
    world.scale(3);
    for disk in world.disks.values_mut() {
        disk.up = false;
    }
    assert_eq!(world.plan().step, Step::Hold, "nobody confirms the record");
    for disk in 0..3 {
        world.disk(disk).up = true;
    }
    assert!(matches!(world.plan().step, Step::RecordHeld(_)));
}

//! Tests of members that own nothing, are to leave, and do not answer.

use super::*;

#[test]
fn growth_can_be_taken_back_though_several_new_nodes_have_died() {
    let mut world = World::new(3, 1);
    world.scale(5);
    world.idle = [name(3), name(4)].into();
    world.rounds(8);
    assert_eq!(world.members().len(), 5);
    world.disk(3).up = false;
    world.disk(4).up = false;
    world.scale(3);
    world.wait(REPLACE_AFTER);
    world.settle();
    world.is_as_desired();
}

#[test]
fn a_lost_disk_and_a_silent_leaver_do_not_wait_for_each_other() {
    let mut world = World::new(4, 1);
    world.disk(3).hints = 7;
    world.scale(3);
    world.rounds(60);
    assert_eq!(world.moving().phase, Phase::Leaving);
    world.disk(3).up = false;
    world.wipe(1);
    world.wait(REPLACE_AFTER);
    world.settle();
    world.is_as_desired();
}

/// Returns a ring of three that a fourth node joins. Its moves have begun, and do not go on.
fn with_moves_to_a_fourth() -> World {
    let mut world = World::new(3, 1);
    world.scale(4);
    world.idle = [name(3)].into();
    world.rounds(8);
    world
}

/// Runs the operator eight times. The fourth node answers, but takes no placement, and so sees no new member.
fn run_without_hand_overs_to_the_fourth(world: &mut World) {
    let offered = [name(3)].into();
    let held = world.disk(3).holds.clone().unwrap();
    for _ in 0..8 {
        let mut observed = world.observed(&offered);
        let fourth = observed.nodes.get_mut(&name(3)).unwrap();
        let sees = &mut fourth.report.as_mut().unwrap().sees;
        sees.retain(|id| held.node_by_id(*id).is_some());
        if let Step::Record(placement) = next(&observed, &world.desired).step {
            world.ring = *placement;
            for node in 0..3 {
                world.disk(node).holds = Some(world.ring.clone());
            }
        }
    }
}

#[test]
fn a_leaver_stays_until_it_has_heard_that_its_moves_are_called_off() {
    let mut world = with_moves_to_a_fourth();
    let with_moves = world.disk(3).holds.clone();
    world.scale(3);
    run_without_hand_overs_to_the_fourth(&mut world);
    assert_eq!(world.disk(3).holds, with_moves);
    assert!(world.ring.moves().is_empty());
    assert_eq!(world.members().len(), 4, "only members get placements");
    let waits = world.moving().waits;
    assert!(waits[0].contains("has not taken"), "{waits:?}");
    world.settle();
    world.is_as_desired();
}

/// A member that lags behind may still pass it the placement with those moves, and nobody would pass it a later one.
#[test]
fn a_leaver_stays_although_it_has_not_even_heard_that_its_moves_began() {
    let mut world = World::new(3, 1);
    world.scale(4);
    world.idle = [name(3)].into();
    while world.disk(3).holds.is_none() {
        world.rounds(1);
    }
    run_without_hand_overs_to_the_fourth(&mut world);
    assert!(!world.ring.moves().is_empty());
    world.scale(3);
    run_without_hand_overs_to_the_fourth(&mut world);
    assert!(world.disk(3).holds.as_ref().unwrap().moves().is_empty());
    assert_eq!(world.members().len(), 4, "only members get placements");
    world.settle();
    world.is_as_desired();
}

#[test]
fn a_lost_disk_is_replaced_although_a_leaver_takes_no_placement() {
    let mut world = with_moves_to_a_fourth();
    world.scale(3);
    run_without_hand_overs_to_the_fourth(&mut world);
    world.wipe(1);
    world.wait(REPLACE_AFTER);
    run_without_hand_overs_to_the_fourth(&mut world);
    let empty = world.disk(1).id;
    assert!(is_owner(empty, &world.ring), "{:?}", world.moving().waits);
    world.settle();
    world.is_as_desired();
}

/// The placement still asks for five copies, and only four members stay, so there is no plan without the new node.
#[test]
fn a_node_joins_after_a_change_to_fewer_copies_was_taken_back() {
    let mut world = World::new(5, 1);
    world.desired.replication_factor = 5;
    world.settle();
    world.desired.replication_factor = 3;
    world.scale(3);
    while world
        .ring
        .nodes()
        .iter()
        .all(|it| it.state == NodeState::Active)
    {
        world.rounds(1);
    }
    world.desired.replication_factor = 5;
    world.scale(6);
    world.desired.nodes.remove(&name(4));
    world.settle();
    world.is_as_desired();
}

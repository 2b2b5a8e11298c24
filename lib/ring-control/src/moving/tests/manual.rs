//! Tests of what needs no approval where a person approves each plan.

use super::*;

#[test]
fn moves_are_called_off_without_an_approval() {
    let mut world = World::new(3, 1);
    world.desired.begins_by_itself = false;
    world.scale(4);
    world.approved = Some(world.moving().plan_id);
    world.idle.insert(name(3));
    world.rounds(8);
    assert!(!world.ring.moves().is_empty());

    world.scale(3);
    world.rounds(8);
    assert!(world.ring.moves().is_empty());
    let moving = world.moving();
    assert_eq!(moving.phase, Phase::AwaitingApproval, "a member leaves");
    world.approved = Some(moving.plan_id);
    world.settle();
    world.is_as_desired();
}

#[test]
fn zones_that_move_nothing_are_recorded_without_an_approval() {
    let mut world = World::new(3, 1);
    world.desired.begins_by_itself = false;
    for node in 0..3 {
        world.disk(node).zone = format!("z{node}");
    }
    world.settle();
    assert_eq!(crate::zone_spread(&world.ring).zones, 3);
}

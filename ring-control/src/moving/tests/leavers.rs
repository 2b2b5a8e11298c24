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

#[test]
fn a_leaver_stays_until_it_has_heard_that_its_moves_are_called_off() {
    let mut world = World::new(3, 1);
    world.scale(4);
    world.idle = [name(3)].into();
    world.rounds(8);
    let with_moves = world.disk(3).holds.clone();
    world.scale(3);
    // The node answers, but each hand-over to it fails.
    let offered = [name(3)].into();
    for _ in 0..8 {
        let plan = next(&world.observed(&offered), &world.desired);
        if let Step::Record(placement) = plan.step {
            world.ring = *placement;
            for node in 0..3 {
                world.disk(node).holds = Some(world.ring.clone());
            }
        }
    }
    assert_eq!(world.disk(3).holds, with_moves);
    assert!(world.ring.moves().is_empty());
    assert_eq!(world.members().len(), 4, "only members get placements");
    let waits = world.moving().waits;
    assert!(waits[0].contains("has not taken"), "{waits:?}");
    world.settle();
    world.is_as_desired();
}

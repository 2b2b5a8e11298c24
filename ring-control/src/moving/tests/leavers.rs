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

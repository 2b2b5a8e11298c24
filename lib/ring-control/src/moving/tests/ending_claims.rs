//! Tests of nodes whose volume claims are being deleted.

use super::*;

#[test]
fn a_new_node_on_a_disk_that_is_about_to_go_does_not_join() {
    let mut world = World::new(3, 1);
    world.scale(4);
    world.ending.insert(name(3));
    world.rounds(5);
    assert_eq!(world.ring.epoch(), RingEpoch::FIRST);
    let waits = world.moving().waits;
    assert!(waits[0].contains("gets another disk first"), "{waits:?}");
    world.ending.clear();
    world.wipe(3);
    world.settle();
    world.is_as_desired();
}

#[test]
fn a_member_without_vnodes_gets_none_on_a_disk_that_is_about_to_go() {
    let mut world = World::new(3, 1);
    world.scale(4);
    world.round(usize::MAX);
    assert_eq!(world.members().len(), 4, "it has joined");
    world.ending.insert(name(3));
    world.rounds(60);
    assert_eq!(world.vnodes().iter().min(), Some(&0));
    world.ending.clear();
    world.wipe(3);
    world.settle();
    world.is_as_desired();
}

#[test]
fn no_copy_leaves_a_lasting_disk_for_one_that_is_about_to_go() {
    let mut world = World::new(6, 1);
    let before = world.vnodes();
    world.ending.extend((0..3).map(name));
    world.scale(3);
    world.rounds(60);
    assert_eq!(world.vnodes(), before);
    let waits = world.moving().waits;
    assert!(waits[0].contains("its claim is being deleted"), "{waits:?}");
}

#[test]
fn no_lasting_copy_is_dropped_beside_one_that_is_about_to_go() {
    let mut world = World::new(3, 1);
    world.ending.insert(name(0));
    world.desired.replication_factor = 1;
    world.rounds(100);
    let ending = world.disk(0).id;
    for partition in world.ring.partitions().ids() {
        assert!(world.ring.owner_ids(partition).any(|id| id != ending));
    }
    assert!(world.moving().waits[0].contains(&name(0)));
    world.disk(0).drain = true;
    world.settle();
    assert_eq!(world.ring.replication_factor().get(), 1);
}

#[test]
fn disks_that_are_all_about_to_go_can_be_emptied_in_turn() {
    let mut world = World::new(4, 1);
    world.ending.extend((0..4).map(name));
    for node in 0..4 {
        world.disk(node).drain = true;
        world.rounds(100);
        let id = world.disk(node).id;
        let index = world.ring.index_of(id).unwrap();
        assert!(world.ring.is_unused(index), "{node}");
        world.ending.remove(&name(node));
        world.wipe(node);
        world.disk(node).drain = false;
        world.rounds(100);
    }
    world.settle();
    world.is_as_desired();
}

#[test]
fn a_lost_copy_is_made_anew_even_on_a_disk_that_is_about_to_go() {
    let mut world = World::new(4, 1);
    world.ending.extend((1..4).map(name));
    (world.disk(0).up, world.disk(0).gone) = (false, true);
    world.wait(REPLACE_AFTER);
    world.rounds(100);
    assert_eq!(world.members().len(), 3);
}

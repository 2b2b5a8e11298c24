//! Tests of disks that are lost while another is being replaced: nothing waits for what waits for it.

use super::*;

/// Names the node's disk as destroyed. No empty node starts in its place until it is wiped.
fn destroy(world: &mut World, node: usize) {
    let disk = world.disk(node);
    (disk.up, disk.gone) = (false, true);
    let id = disk.id;
    world.destroyed.insert(id);
}

/// Starts an empty node in the place of a destroyed disk.
fn restart(world: &mut World, node: usize) {
    world.wipe(node);
    world.disk(node).gone = false;
}

#[test]
fn a_lost_disk_does_not_wait_for_a_replacement_that_needs_its_node() {
    for nodes in [4, 3] {
        let mut world = World::new(nodes, 1);
        let second = world.disk(1).id;
        destroy(&mut world, 0);
        destroy(&mut world, 1);
        restart(&mut world, 1);
        world.rounds(MAX_ROUNDS / 2);
        assert_eq!(world.ring.node_by_id(second), None, "of {nodes} nodes");
        restart(&mut world, 0);
        world.settle();
        world.is_as_desired();
    }
}

#[test]
fn a_lost_disk_is_passed_over_although_another_is_needed_for_the_plan() {
    let mut world = World::new(4, 3);
    for node in [0, 1, 3] {
        destroy(&mut world, node);
        restart(&mut world, node);
    }
    world.disk(0).zone = "z1".to_owned();
    world.settle();
    world.is_as_desired();
}

#[test]
fn a_replacement_that_loses_its_disk_before_it_has_vnodes_is_replaced_too() {
    let mut world = World::new(3, 1);
    for _ in 0..2 {
        destroy(&mut world, 0);
        world.rounds(10);
        restart(&mut world, 0);
        world.rounds(3);
    }
    world.settle();
    world.is_as_desired();
}

#[test]
fn a_replacement_joins_although_the_lost_member_is_recorded_as_draining() {
    let mut world = World::new(3, 1);
    world.desired.replication_factor = 2;
    destroy(&mut world, 0);
    world.rounds(1);
    world.desired.replication_factor = 3;
    restart(&mut world, 0);
    world.settle();
    world.is_as_desired();
}

#[test]
fn a_newcomer_whose_machine_is_gone_waits_for_no_replacement() {
    let mut world = World::new(4, 1);
    destroy(&mut world, 0);
    restart(&mut world, 0);
    world.scale(5);
    world.rounds(1);
    world.disk(0).drain = true;
    destroy(&mut world, 4);
    (world.disk(4).gone, world.disk(4).without_machine) = (false, Some(world.now));
    world.rounds(MAX_ROUNDS / 2);
    let (node, wait) = (name(4), None);
    assert_eq!(world.plan().findings, [Finding::MachineGone { node, wait }]);
}

#[test]
fn a_second_lost_disk_that_moves_wait_for_has_to_be_named() {
    for is_first_named in [true, false] {
        let mut world = World::new(5, 1);
        let (first, second) = (world.disk(0).id, world.disk(1).id);
        world.destroyed.extend(is_first_named.then_some(first));
        for node in [0, 1] {
            world.wipe(node);
            world.wait(REPLACE_AFTER);
            world.rounds(2);
        }
        world.rounds(MAX_ROUNDS / 4);
        let waits = world.moving().waits;
        let asks = format!("{second} will never return, name it as destroyed");
        assert!(waits.iter().any(|it| it.ends_with(&asks)), "{waits:#?}");
        world.destroyed = [first, second].into();
        world.settle();
        world.is_as_desired();
    }
}

#[test]
fn a_partition_whose_owners_are_all_destroyed_gets_new_ones() {
    let mut world = World::new(6, 1);
    let first = world.ring.partitions().ids().next().unwrap();
    let lost: BTreeSet<NodeId> = world.ring.owner_ids(first).collect();
    for node in 0..6 {
        if lost.contains(&world.disk(node).id) {
            destroy(&mut world, node);
            restart(&mut world, node);
        }
    }
    world.settle();
    world.is_as_desired();
}

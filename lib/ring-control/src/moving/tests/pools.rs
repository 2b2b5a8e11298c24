//! Tests of a pool that replaces another one.

use super::*;
use crate::Seat;

/// Returns a ring of six nodes that six others are to replace, three of which do not start.
fn half_replaced() -> World {
    let mut world = World::new(6, 1);
    let seats = std::mem::take(&mut world.desired.nodes).into_iter();
    let other = |(name, seat): (String, Seat)| (name.replace("default", "fast"), seat);
    world.desired.nodes = seats.map(other).collect();
    world.start_pods();
    for node in 3..6 {
        let disk = world.disks.get_mut(&format!("orders-fast-{node}")).unwrap();
        (disk.up, disk.claim_made) = (false, Some(world.now));
    }
    world.rounds(120);
    world
}

#[test]
fn the_first_new_nodes_do_not_get_the_data_of_all() {
    let mut world = half_replaced();
    let share = PARTITIONS as usize * 3 / 6;
    assert_eq!(world.vnodes().len(), 6, "{:?}", world.members());
    let mut vnodes = world.vnodes().into_iter();
    assert!(vnodes.all(|vnodes| vnodes.abs_diff(share) <= 1));
    world.disks.values_mut().for_each(|disk| disk.up = true);
    world.settle();
    world.is_as_desired();
}

#[test]
fn who_leaves_does_not_wait_for_ever_for_who_never_comes() {
    let mut world = half_replaced();
    world.wait(REPLACE_AFTER);
    world.rounds(120);
    assert_eq!(world.members().len(), 3);
}

#[test]
fn a_new_node_that_could_not_be_made_yet_is_waited_for() {
    let mut world = World::new(4, 1);
    let seat = world.desired.nodes.remove(&name(3)).unwrap();
    world.desired.nodes.insert("orders-fast-0".into(), seat);
    assert_eq!(world.plan().step, Step::Hold);
}

#[test]
fn a_zone_keeps_its_copies_while_its_new_nodes_start() {
    let mut world = World::new(6, 3);
    let seats = std::mem::take(&mut world.desired.nodes).into_iter();
    let other = |(name, seat): (String, Seat)| (name.replace("default", "fast"), seat);
    world.desired.nodes = seats.map(other).collect();
    world.start_pods();
    for late in ["orders-fast-2", "orders-fast-5"] {
        let disk = world.disks.get_mut(late).unwrap();
        assert_eq!(disk.zone, "z2");
        (disk.up, disk.claim_made) = (false, Some(world.now));
    }
    world.rounds(120);
    let spread = crate::zone_spread(&world.ring);
    assert_eq!((spread.zones, spread.crowded), (3, 0));
    world.disks.values_mut().for_each(|disk| disk.up = true);
    world.settle();
    world.is_as_desired();
}

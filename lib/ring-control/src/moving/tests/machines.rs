//! Tests of machines that come and go: which disks are lost with them, and in which zone nodes count.

use super::*;

impl World {
    /// Removes the machine of a node, and its disk with it.
    fn strand(&mut self, node: usize) {
        let now = self.now;
        let disk = self.disk(node);
        (disk.up, disk.without_machine) = (false, Some(now));
    }

    /// Returns the reason why a node whose machine is gone keeps its claim; `None` if the claim is to be given up now.
    fn kept(&self, node: usize) -> Option<String> {
        let observed = self.observed(&BTreeSet::new());
        let mut stranded = losses(&self.ring, &observed, &self.desired).stranded;
        stranded.remove(&name(node)).expect("its machine is gone")
    }
}

#[test]
fn a_disk_whose_data_others_may_lack_is_given_up_by_a_person_alone() {
    let mut world = World::new(5, 1);
    world.desired.replication_factor = 1;
    world.settle();
    world.strand(1);
    world.wait(REPLACE_AFTER * 100);
    let kept = world.kept(1).expect("it has the only copies");
    assert!(kept.contains("others may lack something"), "{kept}");
    world.destroyed = [world.disk(1).id].into();
    assert_eq!(world.kept(1), None);
}

#[test]
fn while_a_copy_is_away_or_mended_no_disk_with_another_one_is_given_up() {
    // Two zones: one of them has two copies of some partitions.
    let mut world = World::new(6, 2);
    world.strand(0);
    world.wait(REPLACE_AFTER);
    assert_eq!(world.kept(0), None);
    world.disk(2).up = false;
    assert!(world.kept(0).is_some(), "away");
    world.disk(2).up = true;
    let mut observed = world.observed(&BTreeSet::new());
    let nodes = observed.nodes.values_mut();
    let reports = nodes.filter_map(|node| node.report.as_mut());
    reports.for_each(|report| report.mending = 1);
    let stranded = losses(&world.ring, &observed, &world.desired).stranded;
    assert!(stranded[&name(0)].is_some(), "mended");
}

#[test]
fn where_people_approve_what_moves_they_give_disks_up_as_well() {
    let mut world = World::new(5, 1);
    world.desired.begins_by_itself = false;
    world.strand(1);
    world.wait(REPLACE_AFTER);
    assert!(world.kept(1).unwrap().contains("Manual"));
    world.destroyed = [world.disk(1).id].into();
    assert_eq!(world.kept(1), None);
}

#[test]
fn the_next_disk_is_given_up_when_the_last_one_is_replaced() {
    // Three nodes in each zone, which has one copy of everything.
    let mut world = World::new(9, 3);
    world.strand(0);
    world.strand(3);
    world.wait(REPLACE_AFTER);
    assert_eq!((world.kept(0), world.kept(3).is_some()), (None, true));
    // For example, the claim of the later one was deleted first, and its node starts elsewhere.
    (world.disk(3).without_machine, world.disk(3).gone) = (None, true);
    assert!(world.kept(0).is_some());
}

#[test]
fn nobody_takes_over_from_a_node_that_is_to_get_another_disk() {
    let mut world = World::new(5, 1);
    world.scale(6);
    while world.ring.moves().is_empty() {
        world.round(usize::MAX);
    }
    let leaver = world.ring.moves()[0].remove.unwrap();
    let leaver = world.ring.node(leaver).clone();
    let disk = world.disks.get_mut(&leaver.name).unwrap();
    (disk.up, disk.without_machine) = (false, Some(world.now));
    world.wait(REPLACE_AFTER);
    world.rounds(60);
    let index = world.ring.index_of(leaver.id).expect("it is a member");
    assert!(world.ring.partitions_of(index).count() > 0);
}

#[test]
fn a_disk_that_is_lost_while_it_replaces_another_one_is_replaced_as_well() {
    let mut world = World::new(5, 1);
    world.wipe(1);
    world.wait(REPLACE_AFTER);
    world.rounds(12);
    assert!(!world.ring.moves().is_empty());
    world.wipe(1);
    world.wait(REPLACE_AFTER);
    world.settle();
    world.is_as_desired();
}

#[test]
fn a_node_counts_in_another_zone_when_it_has_settled_there() {
    let world = World::new(6, 3);
    let mut observed = world.observed(&BTreeSet::new());
    let node = observed.nodes.get_mut(&name(0)).unwrap();
    (node.zone, node.placed_since) = (Some("z1".into()), Some(world.now));
    let plan = next(&observed, &world.desired);
    assert_eq!(plan.step, Step::Hold, "it may be gone again soon");
    observed.now += SignedDuration::from_secs(900);
    let plan = next(&observed, &world.desired);
    assert!(matches!(plan.step, Step::Record(_)));
}

#[test]
fn a_node_without_a_zone_counts_in_its_first_one_at_once() {
    let mut world = World::new(6, 3);
    world.disk(0).zone = crate::NO_ZONE.to_owned();
    world.settle();
    let mut observed = world.observed(&BTreeSet::new());
    let node = observed.nodes.get_mut(&name(0)).unwrap();
    (node.zone, node.placed_since) = (Some("z1".into()), Some(world.now));
    let plan = next(&observed, &world.desired);
    assert!(matches!(plan.step, Step::Record(_)));
}

#[test]
fn the_last_machine_to_return_from_an_outage_keeps_its_disk() {
    let mut world = World::new(5, 1);
    world.strand(1);
    world.strand(2);
    world.wait(REPLACE_AFTER * 4);
    assert!(world.kept(1).is_some());
    (world.disk(2).up, world.disk(2).without_machine) = (true, None);
    let mut observed = world.observed(&BTreeSet::new());
    observed.nodes.get_mut(&name(2)).unwrap().placed_since = Some(world.now);
    let is_kept =
        |seen: &Observed| losses(&world.ring, seen, &world.desired).stranded[&name(1)].is_some();
    assert!(is_kept(&observed), "machines are just coming back");
    observed.now += REPLACE_AFTER;
    assert!(!is_kept(&observed));
}

#[test]
fn a_member_that_is_being_replaced_is_no_stranger() {
    let mut world = World::new(5, 1);
    world.wipe(1);
    world.wait(REPLACE_AFTER);
    world.rounds(12);
    assert!(world.ring.nodes().iter().any(is_displaced));
    let strangers = crate::strangers(&world.ring, |it| world.disks.contains_key(it));
    assert_eq!(strangers, None);
}

#[test]
fn copies_wait_for_a_replacement_whose_machine_is_gone_for_a_moment() {
    // The nodes 0 and 3 share a zone.
    let mut world = World::new(6, 3);
    let owned = |world: &World, node: usize| {
        let index = world.ring.index_of(world.disks[&name(node)].id);
        index.map_or(0, |it| world.ring.partitions_of(it).count())
    };
    let before = owned(&world, 3);
    world.wipe(0);
    world.wait(REPLACE_AFTER);
    while owned(&world, 0) == 0 {
        world.round(usize::MAX);
    }
    world.strand(0);
    world.rounds(60);
    assert_eq!(owned(&world, 3), before, "the machine may return");
    (world.disk(0).up, world.disk(0).without_machine) = (true, None);
    world.settle();
    world.is_as_desired();
}

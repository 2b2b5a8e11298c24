//! Tests of members whose disks are lost: when they are replaced, and when the brake holds.

use super::*;

#[test]
fn a_lost_disk_is_replaced_after_its_time_and_not_before() {
    let mut world = World::new(4, 4);
    let old = world.disk(1).id;
    world.wipe(1);
    world.wait(REPLACE_AFTER / 2);
    world.rounds(5);
    assert_eq!(world.ring.epoch(), RingEpoch::FIRST, "it may come back");
    let plan = world.plan();
    let (node, lost, after) = (name(1), old, REPLACE_AFTER.as_secs());
    let observed = world.observed(&BTreeSet::new());
    let waits = losses(&world.ring, &observed, &world.desired).named_waits(&world.ring);
    let sentence = format!("{node} lost its disk; it is replaced {after} s after that");
    assert_eq!(waits, [sentence]);
    let wait = Some(format!("it is replaced {after} s after that"));
    assert_eq!(plan.findings, [Finding::Replaced { node, lost, wait }]);
    world.wait(REPLACE_AFTER);
    assert_eq!(world.moving().kind, Kind::Replace);
    world.settle();
    world.is_as_desired();
    assert_eq!(world.ring.node_by_id(old), None);
    assert_eq!(world.plan().findings, []);
}

#[test]
fn with_as_many_nodes_as_copies_a_lost_disk_is_replaced_too() {
    let mut world = World::new(3, 3);
    world.wipe(2);
    world.wait(REPLACE_AFTER);
    world.settle();
    world.is_as_desired();
}

#[test]
fn with_as_many_nodes_as_copies_a_new_node_may_take_the_place_of_a_lost_one() {
    let mut world = World::new(3, 1);
    let lost = world.disk(0).id;
    world.destroyed.insert(lost);
    world.disk(0).up = false;
    world.scale(4);
    world.desired.nodes.remove(&name(0));
    world.rounds(MAX_ROUNDS / 2);
    assert_eq!(world.members(), [name(1), name(2), name(3)].into());
    assert!(world.ring.moves().is_empty());
}

#[test]
fn a_disk_that_is_lost_while_nothing_takes_its_place_is_replaced_by_the_others() {
    let mut world = World::new(5, 1);
    (world.disk(1).up, world.disk(1).gone) = (false, true);
    world.wait(REPLACE_AFTER);
    world.rounds(80);
    assert_eq!(world.members().len(), 4);
    world.wipe(1);
    world.disk(1).gone = false;
    world.settle();
    world.is_as_desired();
}

#[test]
fn a_silent_node_whose_disk_is_there_is_never_replaced() {
    let mut world = World::new(4, 1);
    world.disk(1).up = false;
    world.wait(REPLACE_AFTER * 100);
    world.rounds(5);
    assert_eq!(world.ring.epoch(), RingEpoch::FIRST);
}

#[test]
fn a_disk_that_went_with_its_machine_is_given_up_after_its_time() {
    let mut world = World::new(5, 1);
    world.disk(1).up = false;
    world.wait(REPLACE_AFTER * 2);
    let waits = |world: &World| {
        let mut findings = world.plan().findings;
        let Some(Finding::MachineGone { node, wait }) = findings.pop() else {
            panic!("nothing is found")
        };
        assert_eq!((node, findings), (name(1), vec![]));
        wait
    };
    world.disk(1).without_machine = Some(world.now);
    assert!(waits(&world).is_some(), "the machine may come back");
    world.wait(REPLACE_AFTER);
    assert_eq!(waits(&world), None);
    world.rounds(5);
    assert_eq!(world.ring.epoch(), RingEpoch::FIRST, "its claim goes first");
    world.disk(1).without_machine = None;
    world.wipe(1);
    world.settle();
    world.is_as_desired();
}

#[test]
fn the_others_take_over_only_when_a_new_disk_had_time_to_start() {
    let mut world = World::new(5, 1);
    (world.disk(1).up, world.disk(1).gone) = (false, true);
    world.wait(REPLACE_AFTER);
    let mut observed = world.observed(&BTreeSet::new());
    observed.nodes.get_mut(&name(1)).unwrap().claim_made = Some(world.now);
    let plan = next(&observed, &world.desired);
    assert_eq!(plan.step, Step::Hold);
    observed.now += SignedDuration::try_from(REPLACE_AFTER).unwrap();
    let plan = next(&observed, &world.desired);
    assert!(matches!(plan.step, Step::Record(_)));
}

#[test]
fn the_brake_holds_while_more_than_one_domain_looks_unhealthy() {
    let mut world = World::new(6, 3);
    world.wipe(0);
    world.disk(1).up = false;
    world.wait(REPLACE_AFTER * 2);
    world.rounds(5);
    assert_eq!(world.ring.epoch(), RingEpoch::FIRST);
    let waits = losses(
        &world.ring,
        &world.observed(&BTreeSet::new()),
        &world.desired,
    )
    .waits;
    assert!(
        waits
            .values()
            .next()
            .unwrap()
            .contains("more than one failure domain"),
        "{waits:?}"
    );
    world.disk(1).up = true;
    world.settle();
    world.is_as_desired();
}

#[test]
fn a_whole_zone_that_is_away_is_waited_for() {
    let mut world = World::new(6, 3);
    for node in [0, 3] {
        (world.disk(node).up, world.disk(node).gone) = (false, true);
    }
    world.wait(REPLACE_AFTER * 100);
    world.rounds(5);
    assert_eq!(world.ring.epoch(), RingEpoch::FIRST);
}

#[test]
fn an_operator_that_has_just_come_back_gives_nobody_up() {
    let mut world = World::new(4, 1);
    world.wipe(1);
    world.wait(REPLACE_AFTER * 2);
    let mut observed = world.observed(&BTreeSet::new());
    observed.watched_since = world.now - SignedDuration::from_secs(30);
    assert_eq!(next(&observed, &world.desired).step, Step::Hold);
    observed.watched_since = world.now - SignedDuration::from_secs(60);
    assert!(matches!(
        next(&observed, &world.desired).step,
        Step::Record(_)
    ));
}

#[test]
fn two_lost_disks_are_replaced_one_after_the_other_when_a_person_says_so() {
    let mut world = World::new(5, 1);
    world.destroyed = [world.disk(0).id, world.disk(3).id].into();
    world.wipe(0);
    world.wipe(3);
    for _ in 0..MAX_ROUNDS {
        let displaced = world
            .ring
            .nodes()
            .iter()
            .filter(|node| node.name == node.id.to_string());
        assert!(displaced.count() <= 1, "one at a time");
        if !world.round(usize::MAX) && world.plan().moving.is_none() {
            break;
        }
    }
    world.is_as_desired();
}

#[test]
fn a_disk_that_the_brake_holds_back_is_told_with_the_way_out() {
    let mut world = World::new(6, 3);
    let lost = world.disk(0).id;
    world.wipe(0);
    world.wipe(1);
    world.wait(REPLACE_AFTER * 2);
    world.rounds(5);
    let observed = world.observed(&BTreeSet::new());
    let waits = losses(&world.ring, &observed, &world.desired).waits;
    let advice = format!("name {lost} as destroyed");
    assert!(waits[&lost].ends_with(&advice), "{waits:?}");
}

#[test]
fn with_quorums_of_one_a_lost_disk_has_to_be_named() {
    let mut world = World::new(4, 1);
    world.desired.rules.read_min = 1;
    let lost = world.disk(1).id;
    world.wipe(1);
    world.wait(REPLACE_AFTER);
    world.rounds(20);
    assert!(world.moving().waits[0].contains("name it as destroyed"));
    world.destroyed.insert(lost);
    world.settle();
    assert_eq!(world.ring.node_by_id(lost), None);
}

#[test]
fn a_silent_newcomer_holds_up_no_replacement() {
    let mut world = World::new(3, 1);
    world.scale(4);
    world.round(usize::MAX);
    world.disk(3).up = false;
    let lost = world.disk(1).id;
    world.destroyed.insert(lost);
    world.wipe(1);
    world.rounds(MAX_ROUNDS / 2);
    assert_eq!(world.ring.node_by_id(lost), None);
}

#[test]
fn the_disks_of_a_zone_that_is_lost_for_good_are_replaced_in_the_other_zones() {
    let mut world = World::new(6, 3);
    world.destroyed = [world.disk(0).id, world.disk(3).id].into();
    for (node, zone) in [(0, "z1"), (3, "z2")] {
        world.wipe(node);
        world.disk(node).zone = zone.to_owned();
    }
    world.settle();
    world.is_as_desired();
}

#[test]
fn a_named_disk_is_said_to_wait_for_its_turn_alone() {
    let mut world = World::new(6, 3);
    world.destroyed = [world.disk(0).id, world.disk(3).id].into();
    world.wipe(0);
    world.wipe(3);
    for time in [Duration::ZERO, REPLACE_AFTER] {
        world.wait(time);
        let observed = world.observed(&BTreeSet::new());
        let waits = losses(&world.ring, &observed, &world.desired).waits;
        let wait = waits.values().next().expect("one of the two waits");
        assert!(wait.ends_with("the one that is being replaced"), "{wait}");
    }
}

#[test]
fn a_disk_that_may_hold_the_only_copy_of_a_write_keeps_its_place_until_it_is_named() {
    let mut world = World::new(4, 1);
    world.desired.rules.write_min = 1;
    let own = world.disk(1).clone();
    let lose = |world: &mut World| {
        world.wipe(1);
        world.wait(REPLACE_AFTER * 2);
        world.rounds(20);
    };
    lose(&mut world);
    *world.disk(1) = own.clone();
    assert_eq!(world.plan().findings, [], "it is no foreign disk");
    world.settle();
    world.is_as_desired();

    lose(&mut world);
    let told = format!("{:?}", world.plan().findings);
    assert!(told.contains("name it as destroyed"), "{told}");
    world.destroyed.insert(own.id);
    world.settle();
    world.is_as_desired();
}

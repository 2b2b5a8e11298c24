//! Tests of the rules of founding, and of what could go wrong with it.

use std::collections::{BTreeMap, BTreeSet};

use annulus_ring::{NodeId, Placement, RingEpoch};
use proptest::prelude::*;
use uuid::Uuid;

use super::*;

fn name(node: usize) -> String {
    format!("orders-default-{node}")
}

/// A simulated API server and disks, as far as founding needs them.
#[derive(Clone, Default)]
struct World {
    record: Option<Placement>,
    founded_before: bool,
    disks: BTreeMap<String, Disk>,
    /// Nodes that do not answer.
    silent: Vec<String>,
    desired: usize,
    next_id: u128,
    foundings: u32,
}

#[derive(Clone)]
struct Disk {
    id: NodeId,
    placement: Option<Placement>,
}

impl World {
    fn new(nodes: usize) -> Self {
        let mut world = Self {
            desired: nodes,
            next_id: 100,
            ..Self::default()
        };
        (0..nodes).for_each(|node| world.wipe(node));
        world
    }

    /// Replaces a node's disk by an empty one, with an identity of its own.
    fn wipe(&mut self, node: usize) {
        self.next_id += 1;
        let disk = Disk {
            id: NodeId(Uuid::from_u128(self.next_id)),
            placement: None,
        };
        self.disks.insert(name(node), disk);
    }

    fn desired(&self) -> Desired {
        fixtures::desired(self.desired)
    }

    fn observed(&self) -> Observed {
        let nodes = self.disks.iter().map(|(name, disk)| {
            let report = (!self.silent.contains(name)).then(|| report(disk));
            (
                name.clone(),
                ObservedNode {
                    zone: Some("a".into()),
                    recorded: Some(disk.id),
                    report,
                    ..ObservedNode::default()
                },
            )
        });
        Observed {
            ring: self.record.clone(),
            founded_before: self.founded_before,
            nodes: nodes.collect(),
            ..Observed::default()
        }
    }

    fn plan(&self) -> Plan {
        next(&self.observed(), &self.desired())
    }

    /// Carries out at most `writes` single writes of a step: then the operator is killed.
    fn take(&mut self, step: &Step, writes: usize) {
        match step {
            Step::RemoveSurplus(nodes) => {
                for node in nodes.iter().take(writes) {
                    self.disks.remove(node);
                }
            }
            Step::Found(founders) if writes > 0 => {
                let id = Uuid::from_u128(7 + u128::from(self.foundings));
                let ring = found(founders, &self.desired(), id, 5).unwrap();
                self.record = Some(ring);
                self.foundings += 1;
            }
            Step::RecordHeld(holder) if writes > 0 => {
                self.record = self.disks[holder].placement.clone();
            }
            Step::Record(next) if writes > 0 => self.record = Some(Placement::clone(next)),
            Step::HandOver(nodes) => {
                for node in nodes.iter().take(writes) {
                    let ring = self.record.clone();
                    self.disks.get_mut(node).unwrap().placement = ring;
                }
            }
            _ => {}
        }
    }

    /// Runs until nothing changes, and returns the last plan.
    fn settle(&mut self) -> Plan {
        for _ in 0..32 {
            let plan = self.plan();
            if matches!(
                plan.step,
                Step::AwaitNodes(_) | Step::Hold | Step::Blocked(_)
            ) {
                return plan;
            }
            self.take(&plan.step, usize::MAX);
        }
        panic!("does not settle: {:?}", self.plan());
    }

    fn founded(nodes: usize) -> Self {
        let mut world = Self::new(nodes);
        assert_eq!(world.settle().step, Step::Hold);
        world.founded_before = true;
        world
    }
}

fn report(disk: &Disk) -> NodeReport {
    NodeReport {
        id: disk.id,
        holds: disk.placement.as_ref().map(HeldPlacement::from),
        vnodes: 0,
        data_bytes: 0,
        sees: BTreeSet::new(),
        hints: 0,
        mending: 0,
    }
}

/// Returns the same ring at the next epoch.
fn later(ring: &Placement) -> Placement {
    let mut document = annulus_ring::PlacementDocument::from(ring);
    document.epoch = RingEpoch(ring.epoch().0 + 1);
    document.fingerprint = None;
    Placement::try_from(document).unwrap()
}

#[test]
fn a_ring_is_founded_when_all_nodes_have_said_who_they_are() {
    let mut world = World::new(3);
    world.silent = vec![name(2)];
    assert_eq!(world.plan().step, Step::AwaitNodes(vec![name(2)]));
    world.silent.clear();
    assert!(matches!(world.plan().step, Step::Found(founders) if founders.len() == 3));
    let plan = world.settle();
    assert_eq!((plan.step, plan.findings), (Step::Hold, vec![]));
    let ring = world.record.unwrap();
    assert_eq!(ring.epoch(), RingEpoch::FIRST);
    assert!(
        world
            .disks
            .values()
            .all(|disk| disk.placement.as_ref() == Some(&ring))
    );
    let address = &ring.nodes()[0].addresses.peer;
    assert_eq!(address, "orders-default-0.orders-peers.shop.svc:9602");
}

#[test]
fn a_node_without_a_known_zone_is_waited_for() {
    let world = World::new(3);
    let mut observed = world.observed();
    observed.nodes.get_mut(&name(1)).unwrap().zone = None;
    assert_eq!(
        next(&observed, &world.desired()).step,
        Step::AwaitNodes(vec![name(1)])
    );
}

#[test]
fn no_ring_is_founded_on_a_disk_that_is_about_to_go() {
    let world = World::new(3);
    let mut observed = world.observed();
    observed.nodes.get_mut(&name(1)).unwrap().claim_ends = true;
    assert_eq!(
        next(&observed, &world.desired()).step,
        Step::AwaitNodes(vec![name(1)])
    );
}

#[test]
fn killed_between_any_two_writes_it_goes_on_and_founds_once() {
    for kill_at in 0..=4 {
        let mut world = World::new(3);
        let mut writes = kill_at;
        loop {
            let plan = world.plan();
            let step_writes = match &plan.step {
                Step::HandOver(nodes) => nodes.len(),
                Step::Found(_) => 1,
                _ => 0,
            };
            world.take(&plan.step, writes);
            if step_writes >= writes || step_writes == 0 {
                break;
            }
            writes -= step_writes;
        }
        assert_eq!(
            world.settle().step,
            Step::Hold,
            "killed after {kill_at} writes"
        );
        assert_eq!(world.foundings, 1, "killed after {kill_at} writes");
    }
}

#[test]
fn an_empty_node_0_never_founds_a_second_ring() {
    let mut world = World::founded(3);
    world.wipe(0);
    let plan = world.settle();
    assert_eq!(plan.step, Step::Hold);
    assert!(matches!(&plan.findings[..], [Finding::Replaced { node, .. }] if *node == name(0)));
    assert_eq!(
        world.disks[&name(0)].placement,
        None,
        "it is given no placement"
    );
    assert_eq!(world.foundings, 1);
}

#[test]
fn a_deleted_record_is_rebuilt_from_the_nodes() {
    let mut world = World::founded(3);
    let before = world.record.take();
    world.founded_before = false;
    assert!(matches!(world.plan().step, Step::RecordHeld(_)));
    assert_eq!(world.settle().step, Step::Hold);
    assert_eq!((world.record, world.foundings), (before, 1));
}

#[test]
fn a_deleted_record_and_an_empty_node_still_found_nothing() {
    let mut world = World::founded(3);
    world.record = None;
    world.wipe(0);
    world.wipe(1);
    assert_eq!(world.settle().step, Step::Hold);
    assert_eq!(world.foundings, 1);
}

#[test]
fn a_record_is_not_rebuilt_from_a_minority() {
    let mut world = World::founded(3);
    world.record = None;
    world.silent = vec![name(0), name(1)];
    assert_eq!(world.plan().step, Step::AwaitNodes(vec![name(0), name(1)]));
}

#[test]
fn all_pods_deleted_at_once_is_waited_out() {
    let mut world = World::founded(3);
    world.silent = (0..3).map(name).collect();
    assert_eq!(world.plan().step, Step::Hold);
    world.record = None;
    assert!(matches!(world.plan().step, Step::AwaitNodes(_)));
    world.silent.clear();
    assert_eq!(world.settle().step, Step::Hold);
    assert_eq!(world.foundings, 1);
}

#[test]
fn when_everything_is_lost_a_person_decides() {
    let mut world = World::founded(3);
    world.record = None;
    (0..3).for_each(|node| world.wipe(node));
    assert_eq!(world.settle().step, Step::Blocked(Blocked::RingLost));
}

#[test]
fn an_old_record_gives_way_to_a_newer_placement_on_a_node() {
    let mut world = World::founded(3);
    let newer = later(world.record.as_ref().unwrap());
    for node in [1, 2] {
        world.disks.get_mut(&name(node)).unwrap().placement = Some(newer.clone());
    }
    assert!(matches!(world.plan().step, Step::RecordHeld(_)));
    assert_eq!(world.settle().step, Step::Hold);
    assert_eq!(world.record, Some(newer));
}

#[test]
fn what_one_node_alone_holds_is_not_spread_to_the_others() {
    let mut world = World::founded(3);
    let newer = later(world.record.as_ref().unwrap());
    world.disks.get_mut(&name(1)).unwrap().placement = Some(newer);
    let before = world.record.clone();
    let step = world.settle().step;
    assert!(
        matches!(step, Step::Blocked(Blocked::Unconfirmed(_))),
        "{step:?}"
    );
    assert_eq!(world.record, before);
    // A node that does not answer may hold a placement as well.
    world.silent = vec![name(2)];
    assert_eq!(world.plan().step, Step::AwaitNodes(vec![name(2)]));
}

#[test]
fn nodes_of_a_placement_that_the_cluster_does_not_have_are_named() {
    let ring = World::founded(3).record.unwrap();
    assert_eq!(strangers(&ring, |_| true), None);
    let blocked = strangers(&ring, |known| known != name(2));
    let text =
        "the nodes hold a placement of epoch 1 with orders-default-2, of which there is no KVNode";
    assert_eq!(blocked, Some(Blocked::Unconfirmed(text.into())));
}

#[test]
fn two_rings_or_two_truths_of_one_epoch_block() {
    let (mut world, mut other) = (World::founded(3), World::new(3));
    other.foundings = 9;
    other.settle();
    world.record = None;
    world.disks.get_mut(&name(2)).unwrap().placement = other.record.clone();
    assert!(matches!(
        world.plan().step,
        Step::Blocked(Blocked::RingConflict(_))
    ));

    let mut foreign = World::founded(3);
    foreign.disks.get_mut(&name(2)).unwrap().placement = other.record;
    assert_eq!(
        foreign.plan().findings,
        vec![Finding::ForeignDisk { node: name(2) }]
    );
    assert_eq!(foreign.plan().step, Step::Hold);
}

#[test]
fn a_conflict_says_how_many_members_contradict_the_record() {
    let mut world = World::founded(3);
    let ring = world.record.clone().unwrap();
    let other = found(ring.nodes(), &world.desired(), ring.cluster_id(), 6).unwrap();
    for node in [1, 2] {
        world.disks.get_mut(&name(node)).unwrap().placement = Some(other.clone());
    }
    let step = format!("{:?}", world.plan().step);
    assert!(step.contains("; 2 of 3 members do"), "{step}");
}

#[test]
fn a_disk_in_anothers_place_is_given_nothing() {
    let mut world = World::founded(3);
    let mut swapped = world.disks[&name(0)].clone();
    swapped.placement = None;
    world.disks.insert(name(1), swapped);
    let plan = world.plan();
    assert_eq!(plan.findings, vec![Finding::ForeignDisk { node: name(1) }]);
    assert_eq!(plan.step, Step::Hold);
}

#[test]
fn a_copied_disk_blocks_the_founding() {
    let mut world = World::new(3);
    let copy = world.disks[&name(0)].clone();
    world.disks.insert(name(2), copy);
    let twins = Blocked::DuplicateIdentity(name(0), name(2));
    assert_eq!(world.plan().step, Step::Blocked(twins));
}

#[test]
fn before_the_founding_a_changed_mind_removes_what_is_empty() {
    let mut world = World::new(5);
    world.desired = 3;
    assert_eq!(
        world.plan().step,
        Step::RemoveSurplus(vec![name(3), name(4)])
    );
    assert_eq!(world.settle().step, Step::Hold);
    assert_eq!(world.record.unwrap().nodes().len(), 3);
}

#[test]
fn a_surplus_node_that_may_hold_something_is_waited_for() {
    let mut world = World::new(4);
    world.desired = 3;
    world.silent = vec![name(3)];
    assert_eq!(world.plan().step, Step::AwaitNodes(vec![name(3)]));
}

#[test]
fn a_surplus_node_that_held_nothing_when_it_was_last_heard_is_not_waited_for() {
    let mut world = World::new(4);
    world.desired = 3;
    world.silent = vec![name(3)];
    let mut observed = world.observed();
    for (epoch, step) in [
        (0, Step::RemoveSurplus(vec![name(3)])),
        (1, Step::AwaitNodes(vec![name(3)])),
    ] {
        observed.nodes.get_mut(&name(3)).unwrap().last_held = Some(RingEpoch(epoch));
        assert_eq!(next(&observed, &world.desired()).step, step);
    }
}

#[test]
fn a_node_that_missed_the_handover_gets_it_later() {
    let mut world = World::new(3);
    world.take(&world.plan().step.clone(), 1);
    world.silent = vec![name(1)];
    let plan = world.settle();
    assert_eq!(plan.step, Step::Hold, "nobody else is waited for");
    assert_eq!(world.disks[&name(1)].placement, None);
    world.silent.clear();
    assert_eq!(world.plan().step, Step::HandOver(vec![name(1)]));
}

#[derive(Clone, Debug)]
enum Event {
    Wipe(usize),
    Silence(usize),
    Return(usize),
    DeleteRecord,
    Step { writes: usize },
    Scale(usize),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        1 => (0..3_usize).prop_map(Event::Wipe),
        3 => (0..3_usize).prop_map(Event::Silence),
        4 => (0..3_usize).prop_map(Event::Return),
        1 => Just(Event::DeleteRecord),
        8 => (0..4_usize).prop_map(|writes| Event::Step { writes }),
        1 => (3..5_usize).prop_map(Event::Scale),
    ]
}

proptest! {
    /// Whatever happens to pods, records and disks, and wherever the operator is killed: once a
    /// node holds a placement, no node of that ring is ever given one of another.
    #[test]
    fn there_is_never_a_second_ring(events in prop::collection::vec(event(), 1..60)) {
        let mut world = World::new(3);
        for event in events {
            match event {
                Event::Wipe(node) => world.wipe(node),
                Event::Silence(node) => world.silent.push(name(node)),
                Event::Return(node) => world.silent.retain(|silent| *silent != name(node)),
                Event::DeleteRecord => {
                    world.founded_before |= world.record.is_some();
                    world.record = None;
                }
                Event::Step { writes } => {
                    let step = world.plan().step;
                    world.take(&step, writes);
                    world.founded_before |= world.record.is_some();
                }
                Event::Scale(nodes) => world.desired = nodes,
            }
            prop_assert!(world.foundings <= 1);
            if let Some(ring) = &world.record {
                for (node, disk) in &world.disks {
                    let member = ring.node_by_id(disk.id).is_some();
                    prop_assert!(disk.placement.is_none() || member, "{} is a stranger", node);
                }
            }
        }
    }
}

#[test]
fn the_ring_says_what_absent_nodes_cost() {
    let world = World::founded(3);
    let ring = world.record.unwrap();
    let all: std::collections::BTreeSet<NodeId> = ring.nodes().iter().map(|node| node.id).collect();
    let full = Availability {
        partitions: 16,
        below_quorum: 0,
        below_full: 0,
    };
    assert_eq!(availability(&ring, &all, |_| 2, 3), full);
    let two = all.iter().copied().take(2).collect();
    assert_eq!(
        availability(&ring, &two, |_| 2, 3),
        Availability {
            below_full: 16,
            ..full
        }
    );
    let one = all.into_iter().take(1).collect();
    let lost = Availability {
        below_full: 16,
        below_quorum: 16,
        ..full
    };
    assert_eq!(availability(&ring, &one, |_| 2, 3), lost);
}

#[test]
fn crowded_zones_are_counted() {
    let mut world = World::new(4);
    let mut observed = world.observed();
    for (at, node) in observed.nodes.values_mut().enumerate() {
        node.zone = Some(["a", "b", "c", "c"][at].into());
    }
    let Step::Found(founders) = next(&observed, &world.desired()).step else {
        panic!("no founding")
    };
    let id = Uuid::from_u128(1);
    let ring = found(&founders, &world.desired(), id, 5).unwrap();
    assert_eq!(
        zone_spread(&ring),
        ZoneSpread {
            zones: 3,
            crowded: 0,
            exposed: 0
        }
    );
    assert_eq!(world.settle().step, Step::Hold);
    assert_eq!(
        zone_spread(&world.record.unwrap()),
        ZoneSpread {
            zones: 1,
            crowded: 0,
            exposed: ring.partitions().ids().len()
        }
    );
}

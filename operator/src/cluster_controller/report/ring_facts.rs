//! Gathers the facts about the ring: which partitions have their quorum, and where the members are. Pure.

use std::collections::{BTreeMap, BTreeSet};

use annulus_ring::{Node, NodeId, NodeIndex, PartitionId, Placement};
use annulus_ring_control::{
    availability, is_displaced, machine_spread, partitions_short, zone_spread,
};

use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::report::reach::reach;
use crate::cluster_controller::report::silence::{silent, unheard};
use crate::cluster_controller::spec::validate::{ValidCluster, copies_among};
use crate::names::NO_ZONE;
use crate::status::{Ailment, Ailments, RingFacts};

/// Returns the state of a ring in which the members named in `ready` serve.
pub(crate) fn ring_facts(
    ring: &Placement,
    valid: Option<&ValidCluster>,
    world: &ObservedCluster,
    ready: &[String],
    ailments: &Ailments,
) -> RingFacts {
    let members = ring.nodes().iter();
    let serving: BTreeSet<NodeId> = members
        .clone()
        .filter(|node| ready.contains(&node.name))
        .map(|node| node.id)
        .collect();
    let levels = valid.map(|it| [&*it.consistency.read, &*it.consistency.write]);
    let [read, write] = levels.unwrap_or(["quorum"; 2]);
    let writes = |owners| copies_among(write, owners);
    let quorum = |owners| copies_among(read, owners).max(writes(owners));
    let copies = valid.map_or(ring.replication_factor().get(), |it| it.replication_factor);
    let pending = members.filter(|node| {
        let view = world.nodes.get(&node.name);
        !view.is_some_and(|view| holds(ring, node.id, view))
    });
    let is_full = |name: &str| {
        let ailments = ailments.get(name);
        ailments.is_some_and(|all| all.contains(&Ailment::DiskFull))
    };
    let with_room = ring.nodes().iter().filter(|node| !is_full(&node.name));
    let with_room = with_room.map(|node| node.id);
    let with_room: BTreeSet<NodeId> = with_room.filter(|id| serving.contains(id)).collect();
    let is_overdue = |name: &&String| {
        let report = world.report(name);
        report.is_some_and(|report| report.comparisons_overdue > 0)
    };
    let without_zone = ring.nodes().iter().filter(|node| node.zone.0 == NO_ZONE);
    RingFacts {
        overdue: ready.iter().filter(is_overdue).cloned().collect(),
        unheard: unheard(ring, world),
        epoch: ring.epoch(),
        availability: availability(ring, &serving, quorum, copies),
        refusing: partitions_short(ring, &with_room, writes),
        doubtful: doubtful(ring, world, &serving, quorum),
        reach: reach(ring, world, &serving, quorum),
        spread: zone_spread(ring),
        without_zone: without_zone.map(|node| node.name.clone()).collect(),
        machines: machine_spread(ring, |name| world.nodes.get(name)?.machine()),
        zones_away: zones_away(ring, world, &serving),
        pending: pending.map(|node| node.name.clone()).collect(),
    }
}

/// Returns the zones in which no member serves or answers, each with the number of its members. Returns none if no
/// member serves at all, because the zones are then not the cause.
fn zones_away(
    ring: &Placement,
    world: &ObservedCluster,
    serving: &BTreeSet<NodeId>,
) -> BTreeMap<String, usize> {
    let mut zones: BTreeMap<String, usize> = BTreeMap::new();
    if serving.is_empty() {
        return zones;
    }
    let members = ring.nodes().iter();
    for member in members.clone().filter(|node| !is_displaced(node)) {
        *zones.entry(member.zone.0.clone()).or_default() += 1;
    }
    let answers = |node: &Node| world.report(&node.name).is_some();
    for member in members.filter(|node| serving.contains(&node.id) || answers(node)) {
        zones.remove(&member.zone.0);
    }
    zones.remove(NO_ZONE);
    zones
}

/// Counts the partitions whose quorum is not certain: without nodes that do not answer the operator, and without copies
/// that are being mended, too few are left.
fn doubtful(
    ring: &Placement,
    world: &ObservedCluster,
    serving: &BTreeSet<NodeId>,
    quorum: impl Fn(usize) -> usize,
) -> usize {
    let (silent, none) = (silent(world), BTreeSet::new());
    // What each member mends; `None`: none of its copies is certain.
    let mended = |node: &Node| {
        if !serving.contains(&node.id) || silent.contains_key(&node.name) {
            return None;
        }
        Some(world.report(&node.name).map_or(&none, |it| &it.mends))
    };
    let mended: Vec<_> = ring.nodes().iter().map(mended).collect();
    let is_doubtful = |partition: &PartitionId| {
        let answers = |owner: &NodeIndex| {
            mended[usize::from(owner.0)].is_some_and(|mended| !mended.contains(partition))
        };
        let mut sets = ring.write_sets(*partition).iter();
        sets.any(|owners| owners.iter().filter(answers).count() < quorum(owners.len()))
    };
    ring.partitions().ids().filter(is_doubtful).count()
}

/// Whether the member holds the recorded placement: it reports so, or it did when it last answered and has served
/// since.
fn holds(ring: &Placement, id: NodeId, view: &NodeView) -> bool {
    if let Some(report) = &view.report {
        return report.id == id
            && report.holds.is_some_and(|held| {
                held.epoch == ring.epoch() && held.fingerprint == ring.fingerprint()
            });
    }
    view.serves() && view.last_held() == Some(ring.epoch())
}

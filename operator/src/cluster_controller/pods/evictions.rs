//! Decides which nodes may be evicted now, whoever asks. Pure.
//!
//! The answer is published as the cluster's PodDisruptionBudget, which drains, autoscalers and people have to respect.
//! While no operator runs, its last answer stands.
//!
//! One node may be evicted if, without it and without all nodes that can't be relied on, every partition has as many
//! copies left as a request needs. Kubernetes itself counts pods that are not ready. What it can't see is a node that
//! is ready and lacks data: one on an empty disk, one that repairs its copies, one that has not yet received all the
//! writes that it missed, or one that was away for so long that nobody kept them. Nor does it see that a node would
//! lose its disk, because the claim is being deleted.

use std::collections::BTreeSet;

use annulus_ring::{Node, NodeId, Placement, partitions_below};
use annulus_ring_control::is_displaced;

use crate::cluster_controller::disks::growth::needs_restart;
use crate::cluster_controller::observe::{NodeView, ObservedCluster, RingView};
use crate::cluster_controller::pods::cut_off::{is_left_out, may_be_withheld};
use crate::cluster_controller::report::repairs::repairs_awaited;
use crate::cluster_controller::ring::rules::rules;
use crate::cluster_controller::spec::validate::{ValidCluster, copies_among};
use crate::names;
use crate::node_client::Room;
use crate::status::listed;

/// Which nodes may be evicted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Evictions {
    /// Names of the ring's members.
    pub(crate) members: BTreeSet<String>,
    /// Names of the members that have given all their data away.
    emptied: BTreeSet<String>,
    /// Reason why no member may be evicted; `None` if one may be, as long as all are ready.
    pub(crate) refused: Option<String>,
    /// Members that can't be relied on, because they lack data.
    lacking: Vec<NodeId>,
    /// Whether no member may ever be evicted, because requests need every copy.
    never: bool,
    /// Whether a node would lose its disk with its pod.
    pub(crate) risks_disk: bool,
}

impl Evictions {
    /// Returns the nodes that the budget protects. All others own nothing, and may be evicted.
    pub(crate) fn protected(&self) -> Vec<String> {
        self.members.difference(&self.emptied).cloned().collect()
    }

    /// Returns how many of the protected nodes must stay.
    pub(crate) fn must_stay(&self) -> usize {
        let spare = usize::from(self.refused.is_none());
        self.protected().len().saturating_sub(spare)
    }
}

/// Decides which nodes may be evicted now.
pub(crate) fn evictions(cluster: &ValidCluster, world: &ObservedCluster) -> Evictions {
    let Some(ring) = world.ring.placement() else {
        return without_ring(cluster, world);
    };
    let members = ring.nodes().iter().filter(|member| !is_displaced(member));
    let (lacking, mut why) = lacking(ring, world);
    let needed = needed(cluster, world);
    // Asks for one copy more than a request needs, because one node may go.
    let short = |absent: &[NodeId]| {
        let short = partitions_below(ring, absent, |owners| needed(owners) + 1);
        short.count()
    };
    let never = short(&[]) > 0;
    let is_whole = lacking.is_empty();
    let (ending, why_ending) = ending(ring, world);
    why.extend(why_ending);
    let risks_disk = !ending.is_empty();
    let short = short(&[&lacking[..], &ending].concat());
    let why = if never && is_whole {
        "requests need every replica".to_owned()
    } else {
        listed(&why)
    };
    let all = ring.partitions().get();
    let emptied = members.clone().filter(|member| {
        let is_unused = ring
            .index_of(member.id)
            .is_some_and(|it| ring.is_unused(it));
        is_unused && world.nodes.get(&member.name).is_some_and(NodeView::drains)
    });
    Evictions {
        members: members.map(|member| member.name.clone()).collect(),
        emptied: emptied.map(|member| member.name.clone()).collect(),
        refused: (short > 0)
            .then(|| format!("{short} of {all} partitions have no replica to spare: {why}"))
            .or(risks_disk.then_some(why)),
        lacking,
        never,
        risks_disk,
    }
}

/// Whether the operator may restart this node with another pod. It is the same question for one certain node, which a
/// budget cannot express. A node that lacks data itself may be restarted when others may not. If requests always need
/// every copy, the restart is allowed although it interrupts them. A node that is cut off from the rest is not missed,
/// and may need the restart to reach them again.
pub(crate) fn can_spare(
    cluster: &ValidCluster,
    world: &ObservedCluster,
    evictions: &Evictions,
    name: &str,
) -> bool {
    let needed = needed(cluster, world);
    let lacking = awaited(world, evictions, name);
    let is_enough = others_hold(world, (evictions, &lacking), name, needed);
    let is_enough = is_enough.unwrap_or(true); // who is no member owns nothing
    is_enough || is_waiting_futile(world, evictions, name) || is_left_out(name, world)
}

/// Returns the members that count as lacking for the restart of this node.
///
/// Full nodes take no hints until they have grown. So one that needs the restart for that waits neither for itself nor
/// for others like it, which still serve reads.
fn awaited(world: &ObservedCluster, evictions: &Evictions, name: &str) -> Vec<NodeId> {
    let view = world.nodes.get(name);
    let needs_room = view.is_some_and(|view| is_full(view) && needs_restart(view, world.seen));
    let lacking = evictions.lacking.iter().copied();
    let awaited = lacking.filter(|id| !(needs_room && is_only_full(*id, world)));
    awaited.collect()
}

fn is_full(view: &NodeView) -> bool {
    let report = view.report.as_ref();
    report.is_some_and(|report| report.health.room == Room::Full)
}

/// Whether a member's disk is full, and nothing is wrong with it but the writes that it has missed.
fn is_only_full(id: NodeId, world: &ObservedCluster) -> bool {
    let member = world.ring.placement().and_then(|ring| ring.node_by_id(id));
    let view = member.and_then(|member| world.nodes.get(&member.name));
    member.zip(view).is_some_and(|(member, view)| {
        is_full(view) && view.serves() && ails(member, view, world).is_none()
    })
}

/// Whether requests need every copy, and the restart of this node has no member's recovery to wait for.
///
/// The node's own recovery is not waited for if it does not serve, does not answer, or lacks room that a restart
/// gives: it may need the restart.
pub(crate) fn is_waiting_futile(
    world: &ObservedCluster,
    evictions: &Evictions,
    name: &str,
) -> bool {
    let view = world.nodes.get(name);
    let is_unwell = view.is_some_and(|view| {
        let lacks_room = view.report.iter().any(|it| it.health.room != Room::Enough);
        !view.serves() || view.is_silent() || (lacks_room && needs_restart(view, world.seen))
    });
    let is_excused = |id: &NodeId| {
        let member = world.ring.placement().and_then(|ring| ring.node_by_id(*id));
        is_unwell && member.is_some_and(|member| member.name == name)
    };
    evictions.never && awaited(world, evictions, name).iter().all(is_excused)
}

/// Whether the ring can do without this node's disk for good. The others must have as many copies as requests need, or
/// all others if requests need every copy. What may be the last copy of a write is never given up.
pub(crate) fn can_lose(
    cluster: &ValidCluster,
    world: &ObservedCluster,
    evictions: &Evictions,
    name: &str,
) -> bool {
    let needed = needed(cluster, world);
    let written = usize::from(rules(cluster, world).write_min);
    let least = |owners: usize| {
        let serving = needed(owners).min(owners.saturating_sub(1));
        serving.max((owners + 1).saturating_sub(written)).max(1)
    };
    let is_enough = others_hold(world, (evictions, &evictions.lacking), name, least);
    is_enough.unwrap_or(false) // the disk of who is no member is that of another one
}

/// Whether the members besides this one and those `lacking` hold enough copies of each partition.
///
/// `least`: how many are enough, by the number of
/// owners. `None`: the node is no member.
fn others_hold(
    world: &ObservedCluster,
    (evictions, lacking): (&Evictions, &[NodeId]),
    name: &str,
    least: impl Fn(usize) -> usize,
) -> Option<bool> {
    let Some(ring) = world.ring.placement() else {
        return Some(evictions.refused.is_none());
    };
    let absent = [lacking, &[world.ring.member(name)?.id]].concat();
    Some(partitions_below(ring, &absent, least).next().is_none())
}

/// Decides about evictions when no placement is recorded. Before the founding there is nothing to lose. If only the
/// record was lost, the ring still is on the disks.
fn without_ring(cluster: &ValidCluster, world: &ObservedCluster) -> Evictions {
    let is_held = world.reports().any(|report| report.holds.is_some());
    let is_unreadable = matches!(world.ring, RingView::Unreadable(_));
    if !is_unreadable && !cluster.founded_before && !is_held {
        return Evictions::default();
    }
    Evictions {
        members: world.nodes.keys().cloned().collect(),
        refused: Some("the KVRing can't be read".to_owned()),
        risks_disk: world.nodes.values().any(NodeView::loses_disk_with_pod),
        ..Evictions::default()
    }
}

/// Returns the members that can't be relied on, and what each lacks.
fn lacking(ring: &Placement, world: &ObservedCluster) -> (Vec<NodeId>, Vec<String>) {
    let members = ring.nodes().iter();
    let lacking = members.filter_map(|member| Some((member.id, lacks(member, world)?)));
    lacking.unzip()
}

/// Returns the members that would lose their disk if they were evicted, and what to say of each. They have all of their
/// data, so others can be restarted meanwhile; but a budget can't tell which node may go.
fn ending(ring: &Placement, world: &ObservedCluster) -> (Vec<NodeId>, Vec<String>) {
    let ending = ring.nodes().iter().filter(|member| {
        let view = world.nodes.get(&member.name);
        view.is_some_and(NodeView::loses_disk_with_pod)
    });
    let told = ending.map(|member| {
        let name = &member.name;
        let text = format!("the claim of {name} is being deleted, and its disk goes with its pod");
        (member.id, text)
    });
    told.unzip()
}

/// Returns a function that says how many copies a request needs of a partition with a given number of owners.
///
/// `strong` keyspaces need a majority whatever the levels are. It counts unless it would never let a node go.
pub(crate) fn needed(cluster: &ValidCluster, world: &ObservedCluster) -> impl Fn(usize) -> usize {
    let levels = levels(cluster, world);
    move |owners| {
        let of = levels.iter().map(|level| copies_among(level, owners));
        let majority = (owners / 2 + 1).min(owners.saturating_sub(1));
        of.max().unwrap_or(owners).max(majority)
    }
}

/// Returns the consistency levels of requests: those of the spec, and those that nodes still use.
fn levels(cluster: &ValidCluster, world: &ObservedCluster) -> BTreeSet<String> {
    let wanted = [&cluster.consistency.read, &cluster.consistency.write];
    let told = world.reports().flat_map(|report| &report.levels);
    let all = wanted.into_iter().chain(told);
    all.filter(|level| !level.is_empty()).cloned().collect()
}

/// Returns a description of the data that a member lacks and that Kubernetes can't see; `None` if it lacks none.
fn lacks(member: &Node, world: &ObservedCluster) -> Option<String> {
    if is_displaced(member) {
        let name = names::of_node_address(&member.addresses.peer);
        let name = name.map_or(member.name.as_str(), |(node, _)| node);
        return Some(format!(
            "the replicas on the lost disk of {name} are being rebuilt"
        ));
    }
    let name = &member.name;
    // Members that are away count, too: when they come back, the budget has already taken them into account.
    let owed = world.reports().filter_map(|it| it.owes.get(&member.id));
    let owed = owed.fold(0, |sum: u64, hints| sum.saturating_add(*hints));
    if owed > 0 {
        return Some(format!(
            "{name} has yet to receive {owed} writes that it missed"
        ));
    }
    let view = world.nodes.get(name);
    let repairs = repairs_awaited(member.id, view, world);
    if repairs > 0 {
        return Some(format!(
            "{name} lacks writes for which there are no hints: {repairs} comparisons are to be made"
        ));
    }
    ails(member, view?, world)
}

/// Returns what is wrong with a member itself, whatever writes it has missed; `None` if nothing is.
fn ails(member: &Node, view: &NodeView, world: &ObservedCluster) -> Option<String> {
    let name = &member.name;
    let Some(report) = &view.report else {
        return view
            .serves()
            .then(|| format!("{name} does not answer the operator"));
    };
    if report.id != member.id {
        return Some(format!("{name} runs on another disk than its own"));
    }
    if report.mending > 0 {
        return Some(format!("{name} repairs {} of its replicas", report.mending));
    }
    // It is ready again if the operator stops, and the last budget then stands.
    if may_be_withheld(view) {
        return Some(format!("{name} reaches no other node"));
    }
    let other = out_of_reach(member, world).filter(|_| view.serves())?;
    Some(format!("{other} does not reach {name} yet"))
}

/// Returns the name of a member that serves but is not connected to this one, as for seconds after a restart. For
/// requests to that member, this copy is missing.
fn out_of_reach<'a>(member: &Node, world: &'a ObservedCluster) -> Option<&'a str> {
    let ring = world.ring.placement()?;
    let is_blind = |view: &NodeView| {
        let report = view.report.as_ref().filter(|_| view.serves());
        report.is_some_and(|report| {
            let is_other = report.id != member.id && ring.node_by_id(report.id).is_some();
            is_other && !report.sees.contains(&member.id)
        })
    };
    let mut nodes = world.nodes.iter();
    let (name, _) = nodes.find(|(_, view)| is_blind(view))?;
    Some(name)
}

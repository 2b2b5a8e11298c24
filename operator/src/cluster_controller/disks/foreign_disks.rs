//! Stops nodes that run on a disk of another ring, or of another node.
//!
//! A pod names the ring of the KVRing, and its node serves no other. That is not enough for a pod that was made without
//! a KVRing, for an earlier image, or for the disk of another member. Only without a pod is such a node out of all
//! Services, the headless one included, and rid of the connections that clients have already.
//!
//! A stopped node can't be asked, so its KVNode notes which ring was found on which claim. Each run decides anew from
//! that note: the node starts again when it has another claim, or when its ring has become the cluster's.

use std::collections::BTreeMap;

use annulus_ring::{Node, Placement};
use itertools::Itertools as _;
use k8s_openapi::api::core::v1::Pod;
use kube::api::Api;
use kube::{Client, ResourceExt};
use serde_json::json;
use uuid::Uuid;

use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::writes::apply::{delete, merge};
use crate::cluster_controller::writes::write_error::WriteError;
use crate::crd::KVNode;
use crate::names::{CLUSTER_ID_ANNOTATION, FOREIGN_DISK_ANNOTATION};
use crate::status::{Reason, listed};

/// Tells why a disk does not belong where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Foreign {
    /// The disk holds another ring than the cluster's.
    OtherRing,
    /// The disk holds one of several rings, and nothing says which is the cluster's.
    Disputed,
    /// The disk belongs to another member.
    OtherMember,
    /// The disk holds another ring than the KVRing, and the KVRing is what looks wrong.
    Unrecorded,
    /// The disk belongs to another member, but holds no placement, or that member has no node here.
    Misplaced,
}

impl Foreign {
    /// Whether the node must not run.
    pub(crate) fn stops(self) -> bool {
        !matches!(self, Self::Unrecorded | Self::Misplaced)
    }

    /// Returns the cause and the ways out, for people.
    pub(crate) fn in_words(self, world: &ObservedCluster) -> String {
        match self {
            Self::OtherRing => String::from(
                "stopped, because the disk holds another ring. To keep the cluster's ring, take the node out of the \
                 spec, or give it a new claim with its own volume or an empty one. To go on with the other ring, set \
                 storage.whenDeleted to Retain, delete the KVCluster, and create \
                 it with only the pools of that ring",
            ),
            Self::Disputed => format!(
                "stopped, because the disks hold different rings and no KVRing decides between them ({}). {} \
                 storage.whenDeleted to Retain, delete the KVCluster, and create \
                 it with only the pools of one ring, or delete the claims of the other ring",
                holders(world),
                advice_to_wait(world).map_or_else(
                    || "Set".to_owned(),
                    |wait| wait + ". If that decides nothing, set"
                ),
            ),
            Self::OtherMember => format!(
                "stopped, because the disk is that of another node, or a copy of it ({}). Have the volume kept, and \
                 give the node a new claim with its own volume",
                owners(world, self),
            ),
            Self::Misplaced => format!(
                "the disk is that of another member of the ring ({}). Have the volume kept, and give the node a new \
                 claim with its own volume",
                owners(world, self),
            ),
            Self::Unrecorded => String::from(
                "the disk holds another ring than the KVRing, whose disks are all gone. To go on with the ring on \
                 the disks, delete the KVRing",
            ),
        }
    }
}

/// Describes which nodes hold which ring.
fn holders(world: &ObservedCluster) -> String {
    let mut by_ring: BTreeMap<Uuid, Vec<&String>> = BTreeMap::new();
    for (name, view) in &world.nodes {
        if let Some(ring) = held_ring(view) {
            by_ring.entry(ring).or_default().push(name);
        }
    }
    let describe = |(ring, names)| format!("ring {ring} is on {}", listed(names));
    by_ring.into_iter().map(describe).join("; ")
}

/// Names the nodes whose disks may still decide between the rings; `None` if all have answered.
fn advice_to_wait(world: &ObservedCluster) -> Option<String> {
    let is_unheard = |view: &NodeView| {
        let has_a_disk = view.node.is_some() && view.claim.is_some();
        has_a_disk && view.report.is_none() && held_ring(view).is_none()
    };
    let unheard = world.nodes.iter().filter(|(_, view)| is_unheard(view));
    let names: Vec<&String> = unheard.map(|(name, _)| name).collect();
    (!names.is_empty()).then(|| {
        format!(
            "No answer yet from {}: wait for it before you delete anything, because the ring on the most disks goes \
             on by itself",
            listed(&names)
        )
    })
}

/// Describes whose disks the nodes have that are on the disk of another member.
fn owners(world: &ObservedCluster, cause: Foreign) -> String {
    let whose = |name: &str, view: &NodeView| -> Option<String> {
        let owner = &world.ring.placement()?.node_by_id(view.id()?)?.name;
        Some(format!("{name} has the disk of {owner}"))
    };
    let nodes = world.nodes.iter();
    let foreign = nodes.filter(|(_, view)| view.foreign == Some(cause));
    listed(foreign.filter_map(|(name, view)| whose(name, view)))
}

/// Finds the nodes whose disks do not belong where they are.
///
/// `is_brought`: the ring has the names of another cluster, until it is relocated.
pub(crate) fn find_foreign_disks(
    nodes: &mut BTreeMap<String, NodeView>,
    ring: Option<&Placement>,
    is_brought: bool,
) {
    let recorded = ring.filter(|ring| may_have_a_disk(ring, nodes));
    let meant = recorded
        .map(Placement::cluster_id)
        .or_else(|| most_held(nodes));
    let judge = |name: &str, view: &NodeView| -> Option<Foreign> {
        let held = held_ring(view);
        match (held, meant) {
            (None, _) if view.report.is_none() => return None,
            (Some(_), None) => return Some(Foreign::Disputed),
            (Some(held), Some(meant)) if meant != held => return Some(Foreign::OtherRing),
            _ => {}
        }
        let ring = ring?;
        if held.is_some_and(|held| held != ring.cluster_id()) {
            return Some(Foreign::Unrecorded);
        }
        let owner = &ring.node_by_id(view.id()?)?.name;
        if owner == name {
            None
        } else if held.is_some() && nodes.contains_key(owner) {
            Some(Foreign::OtherMember)
        } else {
            (!is_brought).then_some(Foreign::Misplaced)
        }
    };
    let found: Vec<Option<Foreign>> = nodes.iter().map(|(name, view)| judge(name, view)).collect();
    for (view, foreign) in nodes.values_mut().zip(found) {
        view.foreign = foreign;
    }
}

/// Whether any member may still have its disk. If none has, the record must not stop the nodes that have the data.
fn may_have_a_disk(ring: &Placement, nodes: &BTreeMap<String, NodeView>) -> bool {
    let may_have = |member: &Node| {
        nodes.get(&member.name).is_some_and(|view| {
            view.id().is_none_or(|id| id == member.id)
                && held_ring(view).is_none_or(|held| held == ring.cluster_id())
        })
    };
    ring.nodes().iter().any(may_have)
}

/// Returns the ring that more disks hold than any other; `None` if there is none.
fn most_held(nodes: &BTreeMap<String, NodeView>) -> Option<Uuid> {
    let disks = nodes.values().filter_map(held_ring).counts();
    let most = disks.keys().max_set_by_key(|ring| disks[*ring]);
    most.into_iter().copied().exactly_one().ok()
}

/// Returns the ring on a node's disk: as the node reports, or as was noted for its present claim.
fn held_ring(view: &NodeView) -> Option<Uuid> {
    let node = view.node.as_deref()?;
    if let Some(report) = &view.report {
        return report.holds.map(|held| held.cluster_id);
    }
    let note = node.annotations().get(FOREIGN_DISK_ANNOTATION)?;
    let (claim, ring) = note.split_once(' ')?;
    let is_present = view.claim.as_deref()?.uid()? == claim;
    Uuid::parse_str(ring).ok().filter(|_| is_present)
}

/// Returns the ring that new pods name; `None` if there is no KVRing, or if nodes are to run against it.
pub(crate) fn ring_for_pods(world: &ObservedCluster) -> Option<Uuid> {
    let is_unrecorded = |view: &NodeView| view.foreign == Some(Foreign::Unrecorded);
    let recorded = world.ring.placement().map(Placement::cluster_id);
    recorded.filter(|_| !world.nodes.values().any(is_unrecorded))
}

/// Whether the node does not serve, and its pod names another ring than its disk holds. Only another pod can serve it.
fn refuses_its_disk(view: &NodeView) -> bool {
    let pod = view.pod.as_deref().filter(|_| !view.serves());
    let named = pod.and_then(|pod| pod.annotations().get(CLUSTER_ID_ANNOTATION));
    let both = named.zip(held_ring(view));
    both.is_some_and(|(named, held)| *named != held.to_string())
}

/// Notes what is on foreign disks, and deletes the pods that must not or can't serve theirs. Returns the errors.
pub(crate) async fn stop_foreign_nodes(
    world: &ObservedCluster,
    client: &Client,
) -> Vec<WriteError> {
    let mut errors = Vec::new();
    for view in world.nodes.values() {
        errors.extend(write_note(view, client).await.err());
        let goes = (view.is_stopped() || refuses_its_disk(view)) && !view.loses_disk_with_pod();
        let pod = view.pod.as_deref();
        if let Some(pod) = pod.filter(|pod| goes && pod.metadata.deletion_timestamp.is_none()) {
            let namespace = pod.namespace().unwrap_or_default();
            let pods: Api<Pod> = Api::namespaced(client.clone(), &namespace);
            errors.extend(delete(&pods, pod).await.err());
        }
    }
    errors
}

/// Writes the note of a node that answers, or removes it if its disk is not foreign.
async fn write_note(view: &NodeView, client: &Client) -> Result<(), WriteError> {
    let Some(node) = view.node.as_deref().filter(|_| view.report.is_some()) else {
        return Ok(());
    };
    let claim = view.claim.as_deref().and_then(ResourceExt::uid);
    let found = claim
        .zip(held_ring(view))
        .filter(|_| view.foreign.is_some());
    let note = found.map(|(claim, ring)| format!("{claim} {ring}"));
    if node.annotations().get(FOREIGN_DISK_ANNOTATION) == note.as_ref() {
        return Ok(());
    }
    let nodes: Api<KVNode> = Api::namespaced(client.clone(), &node.namespace().unwrap_or_default());
    let patch = json!({"metadata": {"annotations": {FOREIGN_DISK_ANNOTATION: note}}});
    merge(&nodes, node, patch).await
}

/// Describes the disks that do not belong where they are, and the ways out; `None` if there are none.
pub(crate) fn foreign_disks(world: &ObservedCluster) -> Option<(Reason, String)> {
    let mut by_cause: BTreeMap<Foreign, Vec<&String>> = BTreeMap::new();
    for (name, view) in &world.nodes {
        if let Some(cause) = view.foreign {
            by_cause.entry(cause).or_default().push(name);
        }
    }
    let mut texts: Vec<String> = by_cause
        .into_iter()
        .map(|(cause, names)| format!("{}: {}", listed(&names), cause.in_words(world)))
        .collect();
    let views = || world.nodes.values();
    if views().any(NodeView::is_stopped) && views().any(|view| view.outdated && view.serves()) {
        texts
            .push("A rollout is not finished, and may be waiting for the stopped nodes".to_owned());
    }
    (!texts.is_empty()).then(|| (Reason::ForeignDisk, texts.join(". ")))
}

//! Keeps disks that are still there from counting as destroyed, though a person has named them.
//!
//! A named disk is given up as soon as its node is missing, without any wait or brake, and moves no longer ask for the
//! writes that only it has. So a name must not stay until the next restart of a node that has shown it to be wrong.

use std::collections::BTreeSet;

use annulus_ring::NodeId;
use kube::{Api, Client, ResourceExt};
use serde_json::json;

use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::spec::amend::amend;
use crate::cluster_controller::spec::validate::{ValidCluster, destroyed};
use crate::context::Context;
use crate::crd::KVCluster;
use crate::names::DESTROYED_ANNOTATION;
use crate::status::{Reason, listed};

/// Takes the members that answer out of the annotation that names destroyed disks.
///
/// Returns the event that says so. If the write fails, the next run tries and tells it again.
pub(crate) async fn unname_live_disks<N>(
    cluster: &KVCluster,
    world: &ObservedCluster,
    context: &Context<N>,
) -> Option<(Reason, String)> {
    let named = cluster.annotations().get(DESTROYED_ANNOTATION)?;
    let (mut live, mut others) = (Vec::new(), Vec::new());
    for id in named.split(',').map(str::trim).filter(|id| !id.is_empty()) {
        match answering_member(id, world) {
            Some(name) => live.push(format!("{name} ({id})")),
            None => others.push(id),
        }
    }
    if live.is_empty() {
        return None;
    }
    let left = (!others.is_empty()).then(|| others.join(","));
    let patch = json!({"metadata": {"annotations": {DESTROYED_ANNOTATION: left}}});
    amend(cluster, patch, DESTROYED_ANNOTATION, context).await;
    let text = format!(
        "disks that answer are not destroyed, and are taken out of {DESTROYED_ANNOTATION}: {}",
        listed(&live)
    );
    Some((Reason::DiskAnswers, text))
}

/// Returns the name of the member with this identity, if it answers in its own place.
///
/// A member whose name has passed to its replacement has no place any more, and so stays named until it has left.
fn answering_member<'a>(id: &str, world: &'a ObservedCluster) -> Option<&'a str> {
    let id: NodeId = id.parse().ok()?;
    let member = world.ring.placement()?.node_by_id(id)?;
    let report = world.report(&member.name)?;
    (report.id == id).then_some(member.name.as_str())
}

/// Keeps only the disks that the API server still names, or none if it does not answer. The watch may show a name that
/// an earlier run has taken out.
pub(crate) async fn confirm_named(cluster: &mut ValidCluster, client: &Client) {
    if cluster.destroyed.is_empty() {
        return;
    }
    let clusters: Api<KVCluster> = Api::namespaced(client.clone(), &cluster.namespace);
    let live = clusters.get(&cluster.name).await.ok();
    let named = live
        .and_then(|live| destroyed(&live).ok())
        .unwrap_or_default();
    cluster.destroyed.retain(|id| named.contains(id));
}

/// Returns the named disks that count as destroyed now.
///
/// One whose pod is ready does not: it may take writes, though it does not answer the operator. It stays named, because
/// the pod of a dead machine is ready for a while, too.
pub(crate) fn destroyed_now(named: &BTreeSet<NodeId>, world: &ObservedCluster) -> BTreeSet<NodeId> {
    let may_serve = |view: &&NodeView| view.is_silent() && !view.claim_changed();
    let serving = world.nodes.values().filter(may_serve);
    let serving: BTreeSet<NodeId> = serving.filter_map(NodeView::recorded).collect();
    named - &serving
}

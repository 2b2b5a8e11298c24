//! Writes what a run has found and done into the statuses, if it has changed.

use annulus_ring::Node;
use futures::{StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::Api;
use kube::runtime::reflector::ObjectRef;
use kube::{Client, ResourceExt};

use crate::cluster_controller::ReconcileError;
use crate::cluster_controller::disks::lost_machines::DiskPlace;
use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::pods::pod_state::OUT_OF_MEMORY;
use crate::cluster_controller::report::repairs::{
    is_any_member_unheard, is_progress, repairs_needed,
};
use crate::cluster_controller::security::encryption_progress::went_by;
use crate::context::Context;
use crate::crd::{KVCluster, KVClusterStatus, KVNode, KVNodeStatus, NodePhase, int64};
use crate::events;
use crate::lookup::Lookup as _;
use crate::names;
use crate::node_client::{NodeClient, NodeReport};
use crate::objects::apply_status;
use crate::status::{EventLevel, Facts, Reason, changes_to_tell, is_news, milestones, report};

const MIB_64: u64 = 64 << 20;
const GIB: u64 = 1 << 30;
/// Number of nodes whose statuses are written at the same time.
const CONCURRENT_WRITES: usize = 16;

/// Writes the statuses of the cluster and its nodes, and publishes events.
pub(crate) async fn update_status<N: NodeClient>(
    cluster: &KVCluster,
    world: &ObservedCluster,
    facts: &Facts,
    context: &Context<N>,
) -> Result<(), ReconcileError> {
    let old = cluster.status.as_ref();
    let now = Time((context.now)());
    let new = report(&cluster.name_any(), facts, old, &now);
    context.metrics.conditions(cluster, &new.conditions);
    let figures_are_due = context
        .figures
        .are_due(&ObjectRef::from_obj(cluster), now.0);
    let before = old.map_or_default(|old| old.conditions.as_slice());
    let is_untold = |text: &&String| !before.iter().any(|it| it.message.contains(*text));
    let unknown_disks = facts.unknown_disks.as_ref().filter(is_untold);
    let is_news = unknown_disks.is_some() || is_news(old, &new, figures_are_due, &now);
    publish_kills(cluster, (world, facts), context).await;
    // A refused write of a node's status must not prevent that of the cluster.
    let nodes = update_nodes(cluster, (world, facts), figures_are_due, context).await;
    if old != Some(&new) && is_news {
        let written = write_status(cluster, &new, &context.client).await;
        if !written.map_err(ReconcileError::WriteStatus)? {
            return Ok(());
        }
    }
    for (reason, message) in &facts.events {
        publish(cluster, *reason, message, context).await;
    }
    if !is_news {
        return nodes;
    }
    if let Some(text) = unknown_disks {
        publish(cluster, Reason::UnknownDisk, text, context).await;
    }
    let milestones = milestones(cluster.operation(), new.operation.as_ref());
    for (reason, message) in milestones.into_iter().chain(changes_to_tell(old, &new)) {
        publish(cluster, reason, &message, context).await;
    }
    nodes
}

/// Writes the cluster's status. Returns false if the cluster is gone.
async fn write_status(
    cluster: &KVCluster,
    new: &KVClusterStatus,
    client: &Client,
) -> kube::Result<bool> {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let clusters: Api<KVCluster> = Api::namespaced(client.clone(), &namespace);
    let now = clusters.find(&name).await?;
    // A successor of the same name would take this one's ring and accepted spec for its own.
    if now.is_none_or(|now| now.uid() != cluster.uid()) {
        return Ok(false);
    }
    apply_status(&clusters, &name, new).await
}

/// Publishes an event for each node that was killed for memory, unless its status says so already.
async fn publish_kills<N>(
    cluster: &KVCluster,
    (world, facts): (&ObservedCluster, &Facts),
    context: &Context<N>,
) {
    for (name, view) in &world.nodes {
        let before = view.status().and_then(|status| status.problem.as_ref());
        if tells_kill(facts.problems.get(name)) && !tells_kill(before) {
            let text = format!("{name}: {OUT_OF_MEMORY}");
            publish(cluster, Reason::OutOfMemory, &text, context).await;
        }
    }
}

/// Whether a node's problem says that it was killed for memory.
fn tells_kill(problem: Option<&String>) -> bool {
    problem.is_some_and(|problem| problem.contains(OUT_OF_MEMORY))
}

async fn publish<N>(cluster: &KVCluster, reason: Reason, message: &str, context: &Context<N>) {
    let is_warning = reason.level() == EventLevel::Warning;
    events::publish(
        &context.recorder,
        cluster,
        (reason.as_str(), is_warning),
        message,
    )
    .await;
}

/// Writes the statuses of nodes that have news. If figures are due, writes those of all nodes.
async fn update_nodes<N>(
    cluster: &KVCluster,
    (world, facts): (&ObservedCluster, &Facts),
    figures_are_due: bool,
    context: &Context<N>,
) -> Result<(), ReconcileError> {
    let (cluster, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let now = Time((context.now)());
    let earliest = context.waits_count_from();
    let is_any_unheard = is_any_member_unheard(world);
    let mut news = Vec::new();
    for (name, view) in &world.nodes {
        let Some(node) = view.node.as_deref() else {
            continue;
        };
        let address = names::node_host(&cluster, &namespace, name);
        let old = node.status.clone().unwrap_or_default();
        let mut new = node_status(old.clone(), address, view);
        let member = world.ring.member(name);
        let is_missing = member.is_some_and(|it| is_missing(it, view, &old));
        // A time in the future was written before a clock was set back. One from before the clock was set forward would
        // make seconds look like hours.
        let lasts = |is_so: bool, since: Option<&Time>| {
            let since = since.map_or(now.0, |since| since.0.max(earliest).min(now.0));
            is_so.then_some(Time(since))
        };
        new.missing_since = lasts(is_missing, old.missing_since.as_ref());
        new.silent_since = lasts(view.is_silent(), old.silent_since.as_ref());
        new.machine_gone_since = machine_gone_since(view, &old, now.0);
        new.disk_bytes = view.disk_bytes().map(int64);
        new.problem = facts.problems.get(name).cloned();
        new.certificates = view.issue().map(|issue| issue.to_string());
        new.certificates_used = went_by(view).map(|issue| issue.to_string());
        new.served_revision = view.served_revision().map(str::to_owned);
        let repairs = view.id().map(|id| repairs_needed(id, world));
        new.repairs_needed = int64(repairs.unwrap_or_default());
        // The node that knows of the need may be restarting.
        let needs_repairs =
            new.repairs_needed > 0 || (old.repairs_since.is_some() && is_any_unheard);
        let gets_on = figures_are_due && !is_any_unheard && is_progress(new.repairs_needed, &old);
        let stands_since = old.repairs_since.as_ref().filter(|_| !gets_on);
        new.repairs_since = lasts(needs_repairs, stands_since);
        let fewest = gets_on.then_some(new.repairs_needed).or(old.repairs_fewest);
        new.repairs_fewest = fewest.filter(|_| needs_repairs && view.serves());
        // The status remembers that a kill has had its event.
        let is_kill_noted = tells_kill(new.problem.as_ref()) == tells_kill(old.problem.as_ref());
        let can_wait = !figures_are_due
            && is_kill_noted
            && without_figures(&new, world) == without_figures(&old, world);
        if node.status.as_ref() != Some(&new) && !can_wait {
            news.push((name.clone(), new));
        }
    }
    let nodes: Api<KVNode> = context.api(&namespace);
    let nodes = &nodes;
    // A node that was deleted in the meantime is made anew by the next run.
    let written: Vec<_> = stream::iter(news)
        .map(|(name, status)| async move { apply_status(nodes, &name, &status).await.map(drop) })
        .buffer_unordered(CONCURRENT_WRITES)
        .collect()
        .await;
    let written: kube::Result<()> = written.into_iter().collect();
    written.map_err(ReconcileError::WriteStatus)
}

/// Returns the parts of a node's status that are written at once: everything but figures and the text of a problem.
/// While data moves, epochs and vnodes count as figures, too.
fn without_figures(status: &KVNodeStatus, world: &ObservedCluster) -> KVNodeStatus {
    let moves = world.ring.moves();
    KVNodeStatus {
        data_bytes: 0,
        disk_free_bytes: 0,
        vnodes_unsound: 0,
        repairs_needed: 0,
        ring_epoch: if moves { 0 } else { status.ring_epoch },
        vnodes: if moves { 0 } else { status.vnodes },
        problem: status.problem.as_ref().map(|_| String::new()),
        ..status.clone()
    }
}

fn machine_gone_since(view: &NodeView, old: &KVNodeStatus, now: Timestamp) -> Option<Time> {
    match view.disk_place {
        DiskPlace::Unknown | DiskPlace::Hidden => old.machine_gone_since.clone(),
        DiskPlace::There => None,
        DiskPlace::Gone => view.machine_gone_since(now).map(Time),
    }
}

/// Whether a member of the ring is missing. A node that serves and did not answer a single request is not.
fn is_missing(member: &Node, view: &NodeView, old: &KVNodeStatus) -> bool {
    match &view.report {
        Some(report) => report.id != member.id,
        None => !view.serves() || old.missing_since.is_some(),
    }
}

/// Returns the node's status. A node that serves but did not answer this time keeps its last status.
fn node_status(old: KVNodeStatus, address: String, view: &NodeView) -> KVNodeStatus {
    match &view.report {
        Some(report) => reported(address, report, old),
        None if view.serves() => KVNodeStatus { address, ..old },
        None => KVNodeStatus {
            address,
            phase: NodePhase::Unreachable,
            ..old
        },
    }
}

/// Returns the status with the fields that a node reports about itself. [`update_nodes`] sets all others.
fn reported(address: String, report: &NodeReport, old: KVNodeStatus) -> KVNodeStatus {
    KVNodeStatus {
        address,
        phase: report.phase,
        ring_epoch: report.holds.map_or(0, |held| int64(held.epoch.0)),
        vnodes: i64::from(report.vnodes),
        vnodes_unsound: i64::from(report.health.unsound),
        data_bytes: coarse(report.data_bytes, old.data_bytes, MIB_64),
        disk_free_bytes: coarse(report.disk_free_bytes, old.disk_free_bytes, GIB),
        generation: int64(report.generation),
        version: report.version.clone(),
        ..old
    }
}

/// Rounds a size down to whole units. If it is less than a unit away from the last value, that is returned: otherwise a
/// size that moves around a boundary would cause a write at each run.
fn coarse(bytes: u64, old: i64, unit: u64) -> i64 {
    if int64(bytes).abs_diff(old) < unit {
        return old;
    }
    int64(bytes / unit * unit)
}

#[cfg(test)]
mod tests {
    use super::{GIB, coarse, int64};

    #[test]
    fn a_size_that_swings_around_a_boundary_stays_as_it_was_said() {
        let said = coarse(5 * GIB + 1, 0, GIB);
        assert_eq!(said, int64(5 * GIB));
        assert_eq!(coarse(5 * GIB - 1, said, GIB), said);
        assert_eq!(coarse(6 * GIB, said, GIB), int64(6 * GIB));
        assert_eq!(coarse(4 * GIB - 1, said, GIB), int64(3 * GIB));
    }
}

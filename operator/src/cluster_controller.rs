//! The reconcile loop of a KVCluster: it observes, plans, executes and reports. `docs/architecture.md` has the steps.
//!
//! The loop is level-triggered: each run starts from what the API and the nodes report. What `Context` remembers
//! between runs may be lost at any time. If a write fails or is refused, the other objects are written nevertheless. If
//! a part of the spec cannot be carried out, the other parts are carried out nevertheless (see `accept`).

mod accept;
mod admitted;
mod adoption;
mod ailments;
mod amend;
mod apply;
mod auto_grow;
mod backups;
mod blank_claims;
mod build;
mod certify;
mod clashes;
mod connections;
mod context_keys;
mod covers;
mod cut_off;
mod deletion;
mod dereference;
mod destroyed_disks;
mod drive_membership;
mod earlier_claims;
mod encryption_progress;
mod ending_claims;
mod evictions;
mod execute;
mod foreign_disks;
mod former_pools;
mod gather_facts;
mod given_up;
mod growth;
mod lost_labels;
mod lost_machines;
mod make_room;
mod missing_pools;
mod new_nodes;
mod node_record;
mod orphaned_pods;
mod ownership;
mod plan;
mod pod_state;
mod pod_templates;
mod reach;
mod relocating;
mod repairs;
mod restored_pods;
mod retained_volumes;
mod revisions;
mod ring_facts;
mod ring_first;
mod rollout;
mod rollout_first;
mod rules;
mod safe;
mod scale;
mod secrets;
mod silence;
mod site_joining;
mod sites;
mod spelling;
mod stuck_jobs;
mod token_keys;
mod unheard_owners;
mod units;
mod update_status;
mod user_secrets;
mod users;
mod validate;
mod write_error;
mod zones;

use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::runtime::controller::Action;
use kube::runtime::reflector::ObjectRef;
use thiserror::Error;
use tokio::time::Instant;

pub(crate) use crate::cluster_controller::admitted::Admitted;
use crate::cluster_controller::amend::end_approval;
use crate::cluster_controller::backups::explain_missing_backup;
pub(crate) use crate::cluster_controller::certify::node_address;
use crate::cluster_controller::deletion::finish_deletion;
use crate::cluster_controller::dereference::{ObservedCluster, observe, observe_with};
use crate::cluster_controller::execute::execute;
use crate::cluster_controller::gather_facts::{PassResults, gather_facts};
pub(crate) use crate::cluster_controller::ownership::is_left_over;
use crate::cluster_controller::plan::{Plan, plan};
use crate::cluster_controller::retained_volumes::release_volumes;
pub(crate) use crate::cluster_controller::safe::Safe;
pub(crate) use crate::cluster_controller::token_keys::TokenKeys;
use crate::cluster_controller::update_status::update_status;
use crate::cluster_controller::users::revoke_rights;
pub(crate) use crate::cluster_controller::users::{no_cluster, refuse_users};
pub(crate) use crate::cluster_controller::validate::NodeDefaults;
pub(crate) use crate::cluster_controller::zones::Zones;
use crate::context::Context;
use crate::crd::KVCluster;
use crate::node_client::NodeClient;
use crate::status::Facts;
use crate::watches::NotSynced;

/// Time until a changing cluster is reconciled again.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Time until a cluster in which data moves is reconciled again. Each run may bring a stage change.
const MOVING_INTERVAL: Duration = Duration::from_secs(1);
/// Time without progress after which a change no longer makes the cluster be reconciled more often.
const STANDSTILL: SignedDuration = SignedDuration::from_secs(60);
/// Time until a cluster at rest is reconciled again, if no watch reports a change sooner.
const STEADY_INTERVAL: Duration = Duration::from_secs(15);

/// Reason why a run failed as a whole. It is tried again, with a growing delay.
#[derive(Debug, Error)]
pub(crate) enum ReconcileError {
    /// The caches of the watches are not filled yet.
    #[error(transparent)]
    NotSynced(#[from] NotSynced),
    /// The ring could not be read.
    #[error("read the KVRing: {0}")]
    ReadRing(#[source] kube::Error),
    /// The status could not be written.
    #[error("write the status: {0}")]
    WriteStatus(#[source] kube::Error),
    /// Some write failed for the moment; the text is also in the cluster's status.
    #[error("{0}")]
    Retrying(String),
}

impl ReconcileError {
    /// Whether the run failed before it could observe the cluster. Failed writes do not count, as they come after that.
    fn is_blind(&self) -> bool {
        match self {
            Self::NotSynced(_) | Self::ReadRing(_) => true,
            Self::WriteStatus(_) | Self::Retrying(_) => false,
        }
    }
}

/// Runs the reconcile loop of one cluster once, which brings it a step nearer to its spec.
pub(crate) async fn reconcile<N: NodeClient>(
    cluster: Arc<KVCluster>,
    context: Arc<Context<N>>,
) -> Result<Action, ReconcileError> {
    if cluster.metadata.deletion_timestamp.is_some() {
        let finished = Box::pin(finish_deletion(&cluster, &context)).await;
        finished.map_err(|error| ReconcileError::Retrying(error.to_string()))?;
        context.forget(
            &cluster.name_any(),
            &cluster.namespace().unwrap_or_default(),
        );
        return Ok(Action::await_change());
    }
    let started = Instant::now();
    let result = run(&cluster, &context).await;
    if matches!(result, Err(ReconcileError::ReadRing(_))) {
        Box::pin(revoke_without_ring(&cluster, &context)).await;
    }
    context
        .metrics
        .reconciled(started.elapsed(), result.is_ok(), (context.now)());
    let look_again_in = result?;
    context.backoff.succeeded(&ObjectRef::from_obj(&*cluster));
    Ok(Action::requeue(look_again_in))
}

/// Carries out the steps of one run. Returns the delay until the next one.
async fn run<N: NodeClient>(
    cluster: &KVCluster,
    context: &Context<N>,
) -> Result<Duration, ReconcileError> {
    let mut world = observe(cluster, context).await?;
    let mut plan = plan(cluster, &world, &context.defaults);
    let results = Box::pin(execute(cluster, &mut plan, &mut world, context)).await;
    let facts = Box::pin(report(cluster, (&plan, &results), &world, context)).await?;
    match facts.retrying.clone() {
        Some(message) => Err(ReconcileError::Retrying(message)),
        None if facts.is_moving() && !stands_still(cluster, world.seen) => Ok(MOVING_INTERVAL),
        // No watch reports that a site has joined.
        None if facts.steady() && facts.site_joining.is_none() => Ok(STEADY_INTERVAL),
        None => Ok(POLL_INTERVAL),
    }
}

/// Judges the cluster, ends what was kept until it is at rest, and writes statuses and events.
async fn report<N: NodeClient>(
    cluster: &KVCluster,
    (plan, results): (&Plan, &PassResults),
    world: &ObservedCluster,
    context: &Context<N>,
) -> Result<Facts, ReconcileError> {
    let mut facts = gather_facts(cluster, plan, world, results);
    explain_missing_backup(&mut facts, cluster, &context.client).await;
    if let Some(valid) = plan.cluster.as_ref().filter(|_| facts.steady()) {
        end_approval(cluster, valid.approval, context).await;
        release_volumes(cluster, &facts, &context.client).await;
    }
    update_status(cluster, world, &facts, context).await?;
    Ok(facts)
}

/// Takes rights away from users while the KVRing can't be read. All other steps need it.
async fn revoke_without_ring<N: NodeClient>(cluster: &KVCluster, context: &Context<N>) {
    let world = observe_with(cluster, None, context).await;
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    revoke_rights((&name, &namespace), &world, context).await;
}

/// Whether the operation in progress has made no progress for a while.
fn stands_still(cluster: &KVCluster, now: Timestamp) -> bool {
    let updated = cluster.operation().and_then(|it| it.updated.as_ref());
    updated.is_some_and(|updated| now.duration_since(updated.0) >= STANDSTILL)
}

/// Returns when a failed run is tried again: with a growing delay, but soon while the cluster changes.
#[expect(
    clippy::needless_pass_by_value,
    reason = "the signature that kube's Controller asks for"
)]
pub(crate) fn on_error<N: NodeClient>(
    cluster: Arc<KVCluster>,
    error: &ReconcileError,
    context: Arc<Context<N>>,
) -> Action {
    let reference = ObjectRef::from_obj(&*cluster);
    if error.is_blind() {
        context.watching.interrupted(&reference);
        // The last conditions would pass for current ones, and hide that nobody looks after this cluster.
        let namespace = cluster.namespace().unwrap_or_default();
        context.metrics.forget(&cluster.name_any(), &namespace);
    }
    let longest = if cluster.operation().is_some() {
        POLL_INTERVAL
    } else {
        Duration::MAX
    };
    let delay = context.backoff.failed(&reference).min(longest);
    tracing::warn!(
        cluster = cluster.name_any(),
        namespace = cluster.namespace(),
        %error,
        retry_in_seconds = delay.as_secs(),
        "reconcile failed"
    );
    Action::requeue(delay)
}

#[cfg(test)]
mod tests;

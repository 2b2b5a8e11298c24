//! The reconcile loop of a KVCluster: it observes, plans, executes and reports. `docs/architecture.md` has the steps.
//!
//! The loop is level-triggered: each run starts from what the API and the nodes report. What `Context` remembers
//! between runs may be lost at any time. If a write fails or is refused, the other objects are written nevertheless. If
//! a part of the spec cannot be carried out, the other parts are carried out nevertheless (see `accept`).

mod backups;
mod build;
mod disks;
mod execute;
mod observe;
mod plan;
mod pods;
mod report;
mod ring;
mod security;
mod spec;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use kube::runtime::controller::Action;
use kube::runtime::reflector::ObjectRef;
use thiserror::Error;
use tokio::time::Instant;

use crate::cluster_controller::backups::schedule::explain_missing_backup;
use crate::cluster_controller::disks::retained_volumes::release_volumes;
use crate::cluster_controller::execute::execute;
use crate::cluster_controller::observe::{ObservedCluster, observe, observe_with};
use crate::cluster_controller::plan::{Plan, plan};
use crate::cluster_controller::report::gather_facts::{PassResults, gather_facts};
use crate::cluster_controller::report::update_status::update_status;
pub(crate) use crate::cluster_controller::ring::zones::Zones;
pub(crate) use crate::cluster_controller::security::certify::node_address;
pub(crate) use crate::cluster_controller::security::safe::Safe;
pub(crate) use crate::cluster_controller::security::token_keys::TokenKeys;
use crate::cluster_controller::security::users::revoke_rights;
pub(crate) use crate::cluster_controller::security::users::{no_cluster, refuse_users};
use crate::cluster_controller::spec::amend::end_approval;
pub(crate) use crate::cluster_controller::spec::validate::NodeDefaults;
pub(crate) use crate::cluster_controller::writes::admitted::Admitted;
use crate::cluster_controller::writes::deletion::finish_deletion;
pub(crate) use crate::cluster_controller::writes::ownership::is_left_over;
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

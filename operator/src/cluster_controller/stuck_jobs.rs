//! Deletes a scheduled Job of backups that would never end, since no further backup begins until it has.
//!
//! Invariants: a Job is left alone while its pod runs, however long that takes. So are Jobs that people have made, such
//! as restores: the CronJob does not list them as active.
//!
//! Leaves to others: a backup that runs without progress ends by the timeouts of the `annulus` command.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, DeleteParams, ListParams};
use kube::{Client, ResourceExt as _};

use crate::cluster_controller::apply::if_unchanged;
use crate::cluster_controller::ownership::is_owned_by;
use crate::cluster_controller::pod_state::phase;
use crate::lookup::Lookup as _;
use crate::names;
use crate::status::Reason;

/// Time that a Job gets to start a pod, and to end once its result is known.
const PATIENCE: SignedDuration = SignedDuration::from_secs(600);

/// Label that Kubernetes gives the pods of a Job: the Job's uid.
const JOB_LABEL: &str = "batch.kubernetes.io/controller-uid";

/// Deletes the active Jobs of a CronJob that are stuck. Returns an event for each.
///
/// Failures are only logged, because a cluster must not count as stalled if the operator lacks the rights for Jobs.
pub(super) async fn delete_stuck_jobs(
    schedule: &CronJob,
    client: &Client,
    now: Timestamp,
) -> Vec<(Reason, String)> {
    let status = schedule.status.as_ref();
    let active = status.and_then(|status| status.active.as_deref());
    let mut events = Vec::new();
    for job in active.unwrap_or_default() {
        let Some(name) = job.name.as_deref() else {
            continue;
        };
        match delete_if_stuck(schedule, name, client, now).await {
            Ok(Some(why)) => events.push((Reason::BackupJobDeleted, format!("{name}: {why}"))),
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(job = name, %error, "a Job of backups is not deleted if it is stuck");
            }
        }
    }
    events
}

/// Deletes a Job if it is stuck. Returns why it was deleted; `None` if it was not.
async fn delete_if_stuck(
    schedule: &CronJob,
    name: &str,
    client: &Client,
    now: Timestamp,
) -> Result<Option<&'static str>, kube::Error> {
    let namespace = schedule.namespace().unwrap_or_default();
    let jobs: Api<Job> = Api::namespaced(client.clone(), &namespace);
    let job = jobs.find(name).await?;
    let Some(job) = job.filter(|job| job.metadata.deletion_timestamp.is_none()) else {
        return Ok(None);
    };
    let why = if lingers(&job, now) {
        "it is over, but one of its pods does not end"
    } else if is_outdated(&job, schedule) {
        let pods = pods_of(&job, Api::namespaced(client.clone(), &namespace)).await?;
        if !fails_to_start(&job, &pods, now) {
            return Ok(None);
        }
        "its pod does not start, and the spec has changed since"
    } else {
        return Ok(None);
    };
    let unchanged = DeleteParams {
        preconditions: if_unchanged(&job).preconditions,
        // By default, the pods of a Job would stay.
        ..DeleteParams::background()
    };
    jobs.delete(name, &unchanged).await?;
    tracing::info!(job = name, %namespace, "a Job of backups is deleted: {why}");
    Ok(Some(why))
}

/// Returns the pods of a Job that are not being deleted. The cache has only those of nodes.
async fn pods_of(job: &Job, api: Api<Pod>) -> Result<Vec<Pod>, kube::Error> {
    let uid = job.uid().unwrap_or_default();
    let labelled = ListParams::default().labels(&format!("{JOB_LABEL}={uid}"));
    let mut pods = api.list(&labelled).await?.items;
    pods.retain(|pod| is_owned_by(pod, &uid) && pod.metadata.deletion_timestamp.is_none());
    Ok(pods)
}

/// Returns whether the result of a Job has long been known.
///
/// Kubernetes ends a Job only after all its pods, and one on a lost machine never ends.
fn lingers(job: &Job, now: Timestamp) -> bool {
    let status = job.status.as_ref();
    let conditions = status.and_then(|status| status.conditions.as_deref());
    conditions.unwrap_or_default().iter().any(|it| {
        matches!(it.type_.as_str(), "SuccessCriteriaMet" | "FailureTarget")
            && it.status == "True"
            && is_long_ago(it.last_transition_time.as_ref(), now)
    })
}

/// Returns whether the CronJob would make another Job by now.
fn is_outdated(job: &Job, schedule: &CronJob) -> bool {
    let spec = schedule.spec.as_ref();
    let template = spec.and_then(|spec| spec.job_template.metadata.as_ref());
    let wanted = template.and_then(|it| it.annotations.as_ref()?.get(names::REVISION));
    job.annotations().get(names::REVISION) != wanted
}

/// Returns whether a Job has long waited for its pod to start, or for its first pod to be admitted.
///
/// A Job that pauses between two attempts does neither.
fn fails_to_start(job: &Job, pods: &[Pod], now: Timestamp) -> bool {
    if pods.is_empty() {
        let failed = job.status.as_ref().and_then(|status| status.failed);
        let made = job.metadata.creation_timestamp.as_ref();
        return failed.unwrap_or(0) == 0 && is_long_ago(made, now);
    }
    pods.iter().any(|pod| {
        phase(pod) == Some("Pending") && is_long_ago(pod.metadata.creation_timestamp.as_ref(), now)
    })
}

fn is_long_ago(time: Option<&Time>, now: Timestamp) -> bool {
    time.is_some_and(|time| now.duration_since(time.0) >= PATIENCE)
}

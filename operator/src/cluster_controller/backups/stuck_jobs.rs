//! Finds a scheduled Job of backups that can't start, and deletes one that would never end, since no further backup begins
//! until it has.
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

use crate::cluster_controller::pods::pod_state::{is_idle, is_over, not_started, problem};
use crate::cluster_controller::writes::apply::if_unchanged;
use crate::cluster_controller::writes::ownership::is_owned_by;
use crate::lookup::Lookup as _;
use crate::names;
use crate::status::Reason;

/// Time that a Job gets to end once its result is known.
const ENDS_WITHIN: SignedDuration = SignedDuration::from_secs(600);
/// Time that a Job gets to have a pod, and the pod to find a machine and its image.
const STARTS_WITHIN: SignedDuration = SignedDuration::from_secs(30);

/// Label that Kubernetes gives the pods of a Job: the Job's uid.
const JOB_LABEL: &str = "batch.kubernetes.io/controller-uid";

/// Looks after the active Jobs of a CronJob. Returns what is wrong with each: it was deleted, or can't start.
///
/// Failures are only logged, because a cluster must not count as stalled if the operator lacks the rights for Jobs.
pub(crate) async fn tend_jobs(
    schedule: &CronJob,
    client: &Client,
    now: Timestamp,
) -> Vec<(Reason, String)> {
    let status = schedule.status.as_ref();
    let active = status.and_then(|status| status.active.as_deref());
    let mut faults = Vec::new();
    for job in active.unwrap_or_default() {
        let Some(name) = job.name.as_deref() else {
            continue;
        };
        match tend(schedule, name, client, now).await {
            Ok(fault) => {
                faults.extend(fault.map(|(reason, why)| (reason, format!("{name}: {why}"))));
            }
            Err(error) => tracing::warn!(job = name, %error, "cannot look after a Job of backups"),
        }
    }
    faults
}

async fn tend(
    schedule: &CronJob,
    name: &str,
    client: &Client,
    now: Timestamp,
) -> Result<Option<(Reason, String)>, kube::Error> {
    let namespace = schedule.namespace().unwrap_or_default();
    let jobs: Api<Job> = Api::namespaced(client.clone(), &namespace);
    let job = jobs.find(name).await?;
    let Some(job) = job.filter(|job| job.metadata.deletion_timestamp.is_none()) else {
        return Ok(None);
    };
    let why = if lingers(&job, now) {
        "it is over, but one of its pods does not end"
    } else {
        let pods = pods_of(&job, Api::namespaced(client.clone(), &namespace)).await?;
        match obstacle(&job, &pods, now) {
            Some(_) if is_outdated(&job, schedule) => {
                "its pod does not start, and the spec has changed since"
            }
            obstacle => return Ok(obstacle.map(|why| (Reason::BackupCannotStart, why))),
        }
    };
    let unchanged = DeleteParams {
        preconditions: if_unchanged(&job).preconditions,
        // By default, the pods of a Job would stay.
        ..DeleteParams::background()
    };
    jobs.delete(name, &unchanged).await?;
    tracing::info!(job = name, %namespace, "a Job of backups is deleted: {why}");
    Ok(Some((Reason::BackupJobDeleted, why.to_owned())))
}

/// Returns the pods of a Job that are not being deleted. The cache has only those of nodes.
pub(super) async fn pods_of(job: &Job, api: Api<Pod>) -> Result<Vec<Pod>, kube::Error> {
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
            && has_passed(ENDS_WITHIN, it.last_transition_time.as_ref(), now)
    })
}

/// Returns whether the CronJob would make another Job by now.
fn is_outdated(job: &Job, schedule: &CronJob) -> bool {
    let spec = schedule.spec.as_ref();
    let template = spec.and_then(|spec| spec.job_template.metadata.as_ref());
    let wanted = template.and_then(|it| it.annotations.as_ref()?.get(names::REVISION));
    job.annotations().get(names::REVISION) != wanted
}

/// Returns why a Job's pod does not start, or that it has none; `None` if it may yet start, or pauses between attempts.
pub(super) fn obstacle(job: &Job, pods: &[Pod], now: Timestamp) -> Option<String> {
    let is_due = |made: Option<Time>| has_passed(STARTS_WITHIN, made.as_ref(), now);
    if pods.is_empty() {
        let status = job.status.clone().unwrap_or_default();
        let has_tried = status.failed.max(status.succeeded).unwrap_or(0) > 0;
        let text = format!(
            "it has no pod: see `kubectl describe job {}`",
            job.name_any()
        );
        return (!has_tried && is_due(job.creation_timestamp())).then_some(text);
    }
    let mut waiting = pods
        .iter()
        .filter(|pod| is_idle(pod) && !is_over(pod) && is_due(pod.creation_timestamp()));
    waiting.find_map(|pod| problem(pod).or_else(|| not_started(pod, now)))
}

fn has_passed(time: SignedDuration, since: Option<&Time>, now: Timestamp) -> bool {
    since.is_some_and(|since| now.duration_since(since.0) >= time)
}

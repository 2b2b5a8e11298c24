//! The CronJob for backups: it exists if the spec asks for backups, and is deleted otherwise.
//!
//! Its status tells whether backups fail, or get no Job. Leaves to Kubernetes: the exact times of a schedule.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};

use crate::cluster_controller::backups::stuck_jobs::tend_jobs;
use crate::cluster_controller::build::backups;
use crate::cluster_controller::observe::ObservedCluster;
use crate::cluster_controller::pods::pod_state::failed_end;
use crate::cluster_controller::pods::revisions::usual_image;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::cluster_controller::writes::apply::Applier;
use crate::cluster_controller::writes::write_error::WriteError;
use crate::context::Context;
use crate::crd::{Backups, KVCluster, claim_of};
use crate::lookup::Lookup as _;
use crate::names;
use crate::status::{Facts, Reason};

/// Time after which a backup counts as missing although its Job has not ended. The alert waits as long.
const ENDS_WITHIN: SignedDuration = SignedDuration::from_hours(12);

/// Longest time that a Job is taken to have run when it is first seen. It leaves room for clocks that differ.
const SEEN_WITHIN: SignedDuration = SignedDuration::from_hours(1);

/// Creates, updates or deletes the CronJob for backups. Returns the events.
pub(crate) async fn apply_backups<N>(
    cluster: &ValidCluster,
    world: &mut ObservedCluster,
    context: &Context<N>,
    errors: &mut Vec<WriteError>,
) -> Vec<(Reason, String)> {
    let seen = &context.cache.cron_jobs;
    let to = Applier::new(cluster, context);
    if let Some(asked) = &cluster.backup {
        // A backup of a cluster that is still empty would count among those to keep.
        let is_unfilled =
            world.awaits_restore || (cluster.restore.is_some() && world.ring_uid.is_none());
        let asked = &Backups {
            suspended: asked.suspended || is_unfilled,
            ..asked.clone()
        };
        let desired = backups(cluster, asked, &usual_image(cluster, world));
        world.backups = to.apply(seen, &desired, errors).await;
        let mut faults =
            Vec::from_iter(missing_claim(asked, context.api(&cluster.namespace)).await);
        if let Some(live) = &world.backups {
            faults.extend(tend_jobs(live, &context.client, world.seen).await);
        }
        let is_event = |(reason, _): &(Reason, String)| *reason == Reason::BackupJobDeleted;
        world.backup_obstacle = faults.iter().find(|it| !is_event(it)).cloned();
        faults.retain(is_event);
        return faults;
    }
    let name = names::backups(&cluster.name);
    errors.extend(to.remove(seen, &name).await.err());
    Vec::new()
}

/// Tells if backups are to be made into a claim that does not exist.
async fn missing_claim(
    asked: &Backups,
    claims: Api<PersistentVolumeClaim>,
) -> Option<(Reason, String)> {
    let (name, _) = claim_of(&asked.to).filter(|_| !asked.suspended)?;
    let is_missing = matches!(claims.find_metadata(name).await, Ok(None));
    let text =
        format!("there is no claim {name} in this namespace: create it, or correct spec.backup.to");
    is_missing.then_some((Reason::BackupCannotStart, text))
}

/// What a CronJob says of its Jobs.
struct Jobs {
    /// Time for which the last one was scheduled.
    scheduled: Option<Timestamp>,
    /// Time when one last ended well.
    succeeded: Option<Timestamp>,
    /// Whether a scheduled one has not ended yet.
    is_active: bool,
    /// Time by which the next one is due at the latest, if that is known.
    next_by: Option<Timestamp>,
    /// Whether no further one is to be made.
    is_suspended: bool,
}

impl Jobs {
    fn of(schedule: &CronJob) -> Self {
        let status = schedule.status.clone().unwrap_or_default();
        let scheduled = status.last_schedule_time.map(|time| time.0);
        let succeeded = status.last_successful_time.map(|time| time.0);
        let created = schedule.metadata.creation_timestamp.as_ref();
        let last = scheduled.max(succeeded).or(created.map(|time| time.0));
        let spec = schedule.spec.as_ref();
        let gap = spec.and_then(|spec| longest_gap(&spec.schedule));
        Self {
            scheduled,
            succeeded,
            is_active: status.active.is_some_and(|jobs| !jobs.is_empty()),
            next_by: last.and_then(|last| last.checked_add(gap?).ok()),
            is_suspended: spec.is_some_and(|spec| spec.suspend == Some(true)),
        }
    }

    /// Returns whether Kubernetes should have made a further Job by this time.
    fn lacks_one_at(&self, time: Timestamp) -> bool {
        !self.is_active && self.next_by.is_some_and(|next_by| next_by <= time)
    }
}

/// Returns a span in which a schedule is due at least once; `None` if it leaves out months, or has another form.
fn longest_gap(schedule: &str) -> Option<SignedDuration> {
    let fields: Vec<&str> = schedule.split_whitespace().collect();
    let days = match fields[..] {
        [_, _, "*", "*", "*"] | ["@hourly" | "@daily" | "@midnight"] => 1,
        [_, _, "*", "*", _] | ["@weekly"] => 7,
        [_, _, _, "*", _] | ["@monthly"] => 62, // a month may lack the day
        _ => return None,
    };
    Some(SignedDuration::from_hours(24 * days))
}

/// Returns since when a backup has been due, and none has ended well; `None` if none is due.
///
/// The cluster's status remembers that time, because the CronJob forgets a failed Job when it makes the next one.
pub(crate) fn backup_due_since(cluster: &KVCluster, world: &ObservedCluster) -> Option<Timestamp> {
    let status = cluster.status.as_ref();
    let noted = status.and_then(|status| Some(status.backup_due_since.as_ref()?.0));
    // A time from a clock that was ahead would hide all failures until it has come.
    let noted = noted.filter(|due| !is_to_come(*due, world));
    let Some(jobs) = world.backups.as_deref().map(Jobs::of) else {
        return noted.filter(|_| cluster.spec.backup.is_some());
    };
    let latest = if jobs.is_active {
        // A Job begins later than scheduled if it has to wait for the one before, or for a suspension to end.
        let begun = world.seen.checked_sub(SEEN_WITHIN).ok();
        jobs.scheduled.max(jobs.succeeded).max(begun)
    } else {
        // A Job that is lacking counts from now, because its schedule may just have been resumed or changed.
        let is_lacking = !jobs.is_suspended && jobs.lacks_one_at(world.seen);
        let failed = jobs.scheduled.filter(|due| Some(*due) > jobs.succeeded);
        failed.or(is_lacking.then_some(world.seen))
    };
    noted.filter(|due| Some(*due) >= jobs.succeeded).or(latest)
}

/// Returns whether a time is further in the future than clocks may differ.
fn is_to_come(time: Timestamp, world: &ObservedCluster) -> bool {
    time.duration_since(world.seen) > SEEN_WITHIN
}

/// Returns whether a backup is missing, as a reason with a message; `None` if the CronJob was not seen.
///
/// `due_since` is the result of [`backup_due_since`].
pub(crate) fn state_of_backups(
    cluster: &KVCluster,
    world: &ObservedCluster,
    due_since: Option<Timestamp>,
) -> Option<(Reason, String)> {
    let Some(schedule) = world.backups.as_deref() else {
        let unasked = (Reason::AsDesired, "the spec asks for no backups".to_owned());
        return cluster.spec.backup.is_none().then_some(unasked);
    };
    if world.backup_obstacle.is_some() {
        return world.backup_obstacle.clone();
    }
    let (jobs, name) = (Jobs::of(schedule), schedule.name_any());
    let last = jobs.scheduled.max(jobs.succeeded);
    if let Some(last) = last.filter(|last| is_to_come(*last, world)) {
        let text = format!(
            "the last backup is dated {last}, so further ones may be left out until then: correct the clocks, \
             and delete the CronJob {name} while none of its Jobs runs; it is recreated"
        );
        return Some((Reason::BackupMissing, text));
    }
    let is_missing = |due: &Timestamp| {
        // Jobs don't overlap, so the one that was due is over if a later one has begun.
        let is_over = !jobs.is_active || jobs.scheduled > Some(*due);
        (is_over && !jobs.lacks_one_at(*due)) || world.seen.duration_since(*due) >= ENDS_WITHIN
    };
    if let Some(due) = due_since.filter(is_missing) {
        let text = if jobs.lacks_one_at(due) {
            format!(
                "a backup was due by {due}, and Kubernetes has made no Job for it: see why with `kubectl describe cronjob {name}`"
            )
        } else {
            format!(
                "a backup was due at {due}, and none has succeeded since: see the Jobs of the CronJob {name}"
            )
        };
        return Some((Reason::BackupMissing, text));
    }
    let text = match jobs.succeeded {
        Some(time) => format!("a backup last succeeded at {time}"),
        None => "no backup has ended yet".to_owned(),
    };
    Some((Reason::AsDesired, text))
}

/// Adds to the text of a missing backup how the last pod failed, if Kubernetes still has that pod.
pub(crate) async fn explain_missing_backup(
    facts: &mut Facts,
    cluster: &KVCluster,
    client: &Client,
) {
    let Some((Reason::BackupMissing, text)) = &mut facts.backups else {
        return;
    };
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let labelled = ListParams::default().labels(&names::backup_selector_text(&name));
    let api: Api<Pod> = Api::namespaced(client.clone(), &namespace);
    let Ok(pods) = api.list(&labelled).await else {
        return; // the text says where to look
    };
    // Jobs that people have made, such as restores, may have the same labels.
    let scheduled = format!("{}-", names::backups(&name));
    let pods = pods
        .items
        .iter()
        .filter(|pod| pod.name_any().starts_with(&scheduled));
    let last = pods.filter_map(failed_end).max();
    if let Some((_, how)) = last.filter(|(at, _)| Some(*at) >= facts.backup_due_since) {
        *text = format!("{text}. The pod {how}");
    }
}

//! Fills a new cluster from the backup that `spec.restore` names, by a Job.
//!
//! The KVRing notes that when it is founded, in the same write, until the Job has succeeded. So a ring that comes from
//! kept disks is never restored into, and a new one is never called ready while it lacks keys.

use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams};

use crate::cluster_controller::backups::stuck_jobs::{obstacle, pods_of};
use crate::cluster_controller::build;
use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::pods::pod_state::failed_end;
use crate::cluster_controller::pods::revisions::usual_image;
use crate::cluster_controller::ring::drive_membership::note_restored;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::cluster_controller::writes::apply::{create, refuse_foreign};
use crate::cluster_controller::writes::ownership::is_owned_by;
use crate::cluster_controller::writes::write_error::{ObjectName, WriteError};
use crate::context::Context;
use crate::lookup::{Lookup as _, found};
use crate::names;
use crate::status::Reason;

/// Takes the restore a step further, if the ring awaits one. Returns what is to be said of its Job.
pub(crate) async fn restore<N>(
    cluster: &ValidCluster,
    world: &mut ObservedCluster,
    context: &Context<N>,
) -> Result<Option<(Reason, String)>, WriteError> {
    if !world.awaits_restore || world.ring.placement().is_none() {
        return Ok(None);
    }
    let name = names::restore(&cluster.name);
    let failed = |error: kube::Error| WriteError::new(ObjectName::new("Job", &name), &error);
    let jobs: Api<Job> = context.api(&cluster.namespace);
    let live = jobs.find(&name).await.map_err(failed)?;
    live.iter()
        .try_for_each(|live| refuse_foreign(live, cluster))?;
    let asked = cluster.restore.as_ref();
    let wanted = asked.map(|asked| build::restore(cluster, asked, &usual_image(cluster, world)));
    let revision = |job: &Job| job.annotations().get(names::REVISION).cloned();
    // The Job of an earlier cluster of this name says nothing of this one.
    let is_current = |live: &Job| {
        is_owned_by(live, &cluster.uid) && revision(live) == wanted.as_ref().and_then(revision)
    };
    match (live, &wanted) {
        (Some(live), _) if has(&live, "Complete") && is_current(&live) => {
            note_restored(cluster, world, context).await?;
        }
        (Some(live), _) if is_current(&live) => {
            let pods = pods_of(&live, context.api(&cluster.namespace)).await;
            let pods = pods.map_err(failed)?;
            let ended = pods.iter().filter_map(failed_end).max();
            let why = obstacle(&live, &pods, world.seen).or(ended.map(|(_, how)| how));
            let reason = if has(&live, "Failed") {
                Reason::RestoreFailed
            } else {
                Reason::Restoring
            };
            let why = why.map_or_default(|why| format!(": {why}"));
            return Ok(Some((
                reason,
                format!("see `kubectl logs job/{name}`{why}"),
            )));
        }
        (Some(_), _) => {
            found(jobs.delete(&name, &DeleteParams::background()).await).map_err(failed)?;
        }
        (None, Some(wanted)) if all_serve(world) => drop(create(&jobs, wanted).await?),
        (None, Some(_)) => {}
        (None, None) => note_restored(cluster, world, context).await?,
    }
    Ok(None)
}

fn all_serve(world: &ObservedCluster) -> bool {
    let mut members = world.ring.members().iter();
    members.all(|member| world.nodes.get(&member.name).is_some_and(NodeView::serves))
}

/// Whether a condition of a Job is true.
fn has(job: &Job, kind: &str) -> bool {
    let mut conditions = job
        .status
        .iter()
        .flat_map(|it| it.conditions.iter().flatten());
    conditions.any(|it| it.type_ == kind && it.status == "True")
}

//! The CronJob for backups: it exists if the spec asks for backups, and is deleted otherwise.

use k8s_openapi::api::batch::v1::CronJob;
use kube::api::Api;
use kube::runtime::reflector::ObjectRef;

use crate::cluster_controller::apply::{Applier, delete, refuse_foreign};
use crate::cluster_controller::build::backups;
use crate::cluster_controller::dereference::ObservedCluster;
use crate::cluster_controller::revisions::usual_image;
use crate::cluster_controller::stuck_jobs::delete_stuck_jobs;
use crate::cluster_controller::validate::ValidCluster;
use crate::cluster_controller::write_error::WriteError;
use crate::context::Context;
use crate::names;
use crate::status::Reason;

/// Creates, updates or deletes the CronJob for backups. Returns the events.
pub(super) async fn apply_backups<N>(
    cluster: &ValidCluster,
    world: &ObservedCluster,
    context: &Context<N>,
    errors: &mut Vec<WriteError>,
) -> Vec<(Reason, String)> {
    let seen = &context.cache.cron_jobs;
    if let Some(asked) = &cluster.backup {
        let desired = backups(cluster, asked, &usual_image(cluster, world));
        let to = Applier::new(cluster, context);
        return match to.apply(seen, &desired, errors).await {
            Some(live) => delete_stuck_jobs(&live, &context.client, world.seen).await,
            None => Vec::new(),
        };
    }
    let name = names::backups(&cluster.name);
    let live = seen.get(&ObjectRef::new(&name).within(&cluster.namespace));
    if let Some(live) = live.filter(|live| refuse_foreign(&**live, cluster).is_ok()) {
        let jobs: Api<CronJob> = Api::namespaced(context.client.clone(), &cluster.namespace);
        errors.extend(delete(&jobs, &*live).await.err());
    }
    Vec::new()
}

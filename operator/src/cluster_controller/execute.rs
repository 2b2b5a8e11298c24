//! Makes the writes of a run, in the order that protects data and clients. One that fails does not stop the others.

use kube::ResourceExt as _;

use crate::cluster_controller::backups::restore::restore;
use crate::cluster_controller::disks::auto_grow::grown;
use crate::cluster_controller::disks::destroyed_disks::{confirm_named, unname_live_disks};
use crate::cluster_controller::disks::foreign_disks::stop_foreign_nodes;
use crate::cluster_controller::observe::ObservedCluster;
use crate::cluster_controller::plan::Plan;
use crate::cluster_controller::pods::cut_off::withhold_readiness;
use crate::cluster_controller::pods::evictions::evictions;
use crate::cluster_controller::report::gather_facts::PassResults;
use crate::cluster_controller::ring::drive_membership::drive_membership;
use crate::cluster_controller::security::certify::certify;
use crate::cluster_controller::security::users::{admit_users, refer_users, revoke_rights};
use crate::cluster_controller::spec::scale::note_scale;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::cluster_controller::writes::apply::apply;
use crate::cluster_controller::writes::deletion::prepare_deletion;
use crate::context::Context;
use crate::crd::KVCluster;
use crate::node_client::NodeClient;

/// Brings the cluster a step nearer to the plan. `world` follows the writes.
pub(super) async fn execute<N: NodeClient>(
    cluster: &KVCluster,
    plan: &mut Plan,
    world: &mut ObservedCluster,
    context: &Context<N>,
) -> PassResults {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let mut results = PassResults::default();
    if plan.is_paused {
        revoke_rights((&name, &namespace), world, context).await;
        return results;
    }
    results.unnamed = unname_live_disks(cluster, world, context).await;
    results.errors = stop_foreign_nodes(world, &context.client).await;
    note_scale(cluster, context).await;
    results
        .errors
        .extend(prepare_deletion(cluster, world, context).await);
    // Objects of a deleted cluster of the same name must be garbage-collected first: see `ownership`.
    if let Some(valid) = plan.cluster.as_mut().filter(|_| world.left_over.is_empty()) {
        confirm_named(valid, &context.client).await;
        carry_out(valid, world, &mut results, context).await;
    } else {
        results
            .errors
            .extend(refer_users((&name, &namespace), world, context).await);
    }
    withhold_readiness(world, context).await;
    results
}

/// Carries a valid spec out: certificates, objects and pods, the ring, users, and a restore.
async fn carry_out<N: NodeClient>(
    cluster: &mut ValidCluster,
    world: &mut ObservedCluster,
    results: &mut PassResults,
    context: &Context<N>,
) {
    match certify(cluster, world, context).await {
        Ok(certified) => results.certified = certified,
        Err(error) => results.errors.push(error),
    }
    let evictions = evictions(cluster, world);
    let grown = grown(cluster, world);
    let applied = Box::pin(apply(&grown.cluster, world, &evictions, context)).await;
    results.applied = [grown.events(world), applied.events].concat();
    results.errors.extend(applied.errors);
    // There are members, too, if the KVRing is lost.
    results.key_lost = applied.key_made && !evictions.members.is_empty();
    results.evictions = Some(evictions);
    results.membership = Some(drive_membership(cluster, world, context).await);
    results
        .errors
        .extend(admit_users(cluster, world, context).await);
    match restore(cluster, world, context).await {
        Ok(said) => results.restore = said,
        Err(error) => results.errors.push(error),
    }
}

//! Changes of the KVCluster itself, beside its status: of what people and the operator both write.
//!
//! The loop never depends on them. If one fails, the next run decides the same again.

use kube::ResourceExt;
use kube::api::{Api, Patch};
use serde_json::{Value, json};

use crate::cluster_controller::writes::apply::patch_params;
use crate::context::Context;
use crate::crd::{Approval, KVCluster};
use crate::lookup::is_absent;
use crate::names::APPROVE_ANNOTATION;

/// Merges a patch into the cluster, unless the cluster has changed since it was read. `what` names the patched field
/// for people.
pub(crate) async fn amend<N>(
    cluster: &KVCluster,
    mut patch: Value,
    what: &str,
    context: &Context<N>,
) {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let clusters: Api<KVCluster> = context.api(&namespace);
    patch["metadata"]["resourceVersion"] = json!(cluster.resource_version());
    let params = patch_params();
    match clusters.patch(&name, &params, &Patch::Merge(patch)).await {
        Ok(_) => {}
        // The object was changed or deleted in the meantime: the next run decides again.
        Err(kube::Error::Api(status)) if is_absent(&status) || status.code == 409 => {}
        Err(error) => tracing::warn!(cluster = name, namespace, %error, "cannot write {what}"),
    }
}

/// Removes a person's approval from a cluster at rest. The identifier of a plan depends on the desired nodes alone. So
/// a later change with the same nodes, such as one for other zones, would begin without being asked for. Where changes
/// begin by themselves, an approval does nothing, and stays: a tool may apply it again and again.
pub(crate) async fn end_approval<N>(cluster: &KVCluster, approval: Approval, context: &Context<N>) {
    let is_approved = cluster.annotations().contains_key(APPROVE_ANNOTATION);
    if is_approved && approval == Approval::Manual {
        let patch = json!({"metadata": {"annotations": {APPROVE_ANNOTATION: null}}});
        amend(cluster, patch, APPROVE_ANNOTATION, context).await;
    }
}

//! What becomes of the data when a KVCluster is deleted.
//!
//! Claims and the first user have no owner, so Kubernetes never deletes them with the cluster. If a pool says
//! `whenDeleted: Delete`, a finalizer keeps the KVCluster until the operator has deleted them, by the spec that it has
//! then. A pool that has left the spec keeps its claims. Whatever goes wrong, it leaves data and loses none.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use kube::api::{Api, ListParams};
use kube::runtime::reflector::ObjectRef;
use serde_json::json;

use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::writes::apply::{delete, merge};
use crate::cluster_controller::writes::ownership::is_owned_by;
use crate::cluster_controller::writes::write_error::WriteError;
use crate::context::Context;
use crate::crd::{KVCluster, KVNode, KVUser, Pool, RetentionPolicy};
use crate::lookup::Lookup as _;
use crate::names::{self, CLAIMS_FINALIZER, CLUSTER_LABEL, POOL_LABEL, USED_BY_ANNOTATION};
use crate::objects::{Namespaced, has_finalizer, set_finalizer};

/// Finalizer by which Kubernetes carries out `--cascade=orphan`.
const ORPHAN: &str = "orphan";

fn goes_with_cluster(pool: &Pool) -> bool {
    pool.storage.when_deleted == RetentionPolicy::Delete
}

/// Gives the cluster the finalizer if it needs one, and takes it from the owners of its claims and its first user.
pub(crate) async fn prepare_deletion<N>(
    cluster: &KVCluster,
    world: &ObservedCluster,
    context: &Context<N>,
) -> Vec<WriteError> {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let mut errors = Vec::new();
    for claim in world.nodes.values().filter_map(|it| it.claim.as_deref()) {
        errors.extend(disown(claim, cluster, context).await.err());
    }
    let user = ObjectRef::new(&names::first_user(&name)).within(&namespace);
    if let Some(user) = context.cache.users.get(&user) {
        errors.extend(disown(&*user, cluster, context).await.err());
    }
    let is_wanted = cluster.spec.pools.iter().any(goes_with_cluster);
    match set_finalizer(
        &context.api(&namespace),
        cluster,
        CLAIMS_FINALIZER,
        is_wanted,
    )
    .await
    {
        // The cluster has changed in the meantime: the next run decides again.
        Err(kube::Error::Api(status)) if status.code == 409 => {}
        written => errors.extend(written.err().map(|error| WriteError::of(cluster, &error))),
    }
    errors
}

/// Replaces a reference to the cluster as an object's owner with a note that the cluster uses it.
async fn disown<K: Namespaced, N>(
    object: &K,
    cluster: &KVCluster,
    context: &Context<N>,
) -> Result<(), WriteError> {
    let uid = cluster.uid().unwrap_or_default();
    if !is_owned_by(object, &uid) {
        return Ok(());
    }
    let mut owners = object.owner_references().to_vec();
    owners.retain(|owner| owner.uid != uid);
    let mut annotations = names::never_pruned();
    annotations.insert(USED_BY_ANNOTATION.to_owned(), uid);
    let patch = json!({"metadata": {"ownerReferences": owners, "annotations": annotations}});
    let api = context.api(&object.namespace().unwrap_or_default());
    merge(&api, object, patch).await
}

/// Deletes what goes with a deleted cluster, and lets it go. Nothing is read from the watches, which may lag.
pub(crate) async fn finish_deletion<N>(
    seen: &KVCluster,
    context: &Context<N>,
) -> Result<(), WriteError> {
    if !has_finalizer(seen, CLAIMS_FINALIZER) {
        return Ok(());
    }
    let failed = |error: kube::Error| WriteError::of(seen, &error);
    let (name, namespace) = (seen.name_any(), seen.namespace().unwrap_or_default());
    let clusters: Api<KVCluster> = context.api(&namespace);
    let cluster = clusters.find(&name).await.map_err(failed)?;
    let is_held = |it: &KVCluster| it.uid() == seen.uid() && has_finalizer(it, CLAIMS_FINALIZER);
    let Some(cluster) = cluster.filter(is_held) else {
        return Ok(());
    };
    let nodes: Vec<KVNode> = labelled(&cluster, context).await.map_err(failed)?;
    if !leaves_orphans(&cluster, &nodes) {
        let claims: Vec<PersistentVolumeClaim> =
            labelled(&cluster, context).await.map_err(failed)?;
        for claim in claims.iter().filter(|claim| is_to_go(claim, &cluster)) {
            delete(&context.api(&namespace), claim).await?;
        }
        if claims.iter().all(|claim| is_to_go(claim, &cluster)) {
            let users: Vec<KVUser> = labelled(&cluster, context).await.map_err(failed)?;
            for user in users
                .iter()
                .filter(|it| it.name_any() == names::first_user(&name))
            {
                delete(&context.api(&namespace), user).await?;
            }
        }
    }
    let released = set_finalizer(&clusters, &cluster, CLAIMS_FINALIZER, false).await;
    released.map_err(failed)
}

/// Asks the API server for the objects of a kind that have the cluster's label.
async fn labelled<K: Namespaced, N>(
    cluster: &KVCluster,
    context: &Context<N>,
) -> kube::Result<Vec<K>> {
    let own = ListParams::default().labels(&format!("{CLUSTER_LABEL}={}", cluster.name_any()));
    let api: Api<K> = context.api(&cluster.namespace().unwrap_or_default());
    Ok(api.list(&own).await?.items)
}

/// Whether the cluster's nodes are to go on without it. Once Kubernetes has removed its finalizer, only they show that.
fn leaves_orphans(cluster: &KVCluster, nodes: &[KVNode]) -> bool {
    let uid = cluster.uid().unwrap_or_default();
    has_finalizer(cluster, ORPHAN) || nodes.iter().any(|node| !is_owned_by(node, &uid))
}

/// Whether a claim is deleted with the cluster. One that it has never used may hold the data of an earlier one.
fn is_to_go(claim: &PersistentVolumeClaim, cluster: &KVCluster) -> bool {
    let mut pools = cluster
        .spec
        .pools
        .iter()
        .filter(|pool| goes_with_cluster(pool));
    is_used_by(claim, cluster)
        && pools.any(|pool| claim.labels().get(POOL_LABEL) == Some(&pool.name))
}

fn is_used_by(claim: &PersistentVolumeClaim, cluster: &KVCluster) -> bool {
    claim.annotations().get(USED_BY_ANNOTATION) == cluster.metadata.uid.as_ref()
}

/// Whether a pod of a deleted cluster of this name still runs on a disk that goes with it. Its ring must not be taken up.
pub(crate) fn is_last_run(view: &NodeView, cluster: &KVCluster) -> bool {
    let is_of_another = view.claim.iter().any(|claim| !is_used_by(claim, cluster));
    view.node.is_none() && view.pod.is_some() && view.claim_ends() && is_of_another
}

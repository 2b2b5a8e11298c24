//! `spec.nodes`: the number of nodes that `kubectl scale` and autoscalers read and set.
//!
//! Most manifests give the number in `pools[].nodes` instead, where the API server can't find it. So while only one
//! pool has nodes, the operator copies its number to `spec.nodes`, and records the pool's number in an annotation. If
//! the pool later has another number than the annotation, the pool was changed last, and its number counts. Number and
//! annotation are written together: until that succeeds, each run decides the same.

use itertools::Itertools as _;
use kube::ResourceExt;
use serde_json::json;

use crate::cluster_controller::spec::amend::amend;
use crate::context::Context;
use crate::crd::KVCluster;
use crate::names::POOL_NODES_ANNOTATION;

/// Returns the cluster with the valid number in `spec.nodes`.
pub(crate) fn scaled(cluster: &KVCluster) -> KVCluster {
    let mut scaled = cluster.clone();
    scaled.spec.nodes = in_step(cluster).map(|(nodes, _)| nodes);
    scaled
}

/// Writes the valid number into `spec.nodes`. If that fails, only programs that read the field are affected.
pub(crate) async fn note_scale<N>(cluster: &KVCluster, context: &Context<N>) {
    let (nodes, of_pool) = in_step(cluster).unzip();
    if nodes == cluster.spec.nodes && of_pool == noted(cluster) {
        return;
    }
    let note = of_pool.map(|nodes| nodes.to_string());
    let patch = json!({
        "metadata": {"annotations": {POOL_NODES_ANNOTATION: note}},
        "spec": {"nodes": nodes},
    });
    amend(cluster, patch, "spec.nodes", context).await;
}

/// Returns the valid number of nodes, and the number in the pool. `None` if several pools have nodes: then each pool's
/// own number counts.
fn in_step(cluster: &KVCluster) -> Option<(i32, i32)> {
    let with_nodes = cluster.spec.pools.iter().filter(|pool| pool.nodes > 0);
    let pool = with_nodes.exactly_one().ok()?;
    let is_unchanged = noted(cluster).is_none_or(|noted| noted == pool.nodes);
    let scaled = cluster.spec.nodes.filter(|_| is_unchanged);
    Some((scaled.unwrap_or(pool.nodes), pool.nodes))
}

fn noted(cluster: &KVCluster) -> Option<i32> {
    let note = cluster.annotations().get(POOL_NODES_ANNOTATION)?;
    note.parse().ok()
}

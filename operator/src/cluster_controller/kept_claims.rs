//! Keeps the claims of nodes that have left from being deleted with the cluster, once their pool says `Retain`.
//!
//! No node has such a claim, so it is not applied any more, and would keep the owner that it got under `Delete`. It is
//! never given an owner: a claim that was kept may hold the data of an older cluster.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, Patch};
use kube::{Client, ResourceExt};
use serde_json::json;

use crate::cluster_controller::apply::{described, patch_params};
use crate::cluster_controller::dereference::ObservedCluster;
use crate::cluster_controller::validate::{NodeSeat, ValidCluster};
use crate::cluster_controller::write_error::WriteError;
use crate::crd::RetentionPolicy;

/// Removes the cluster from the owners of the claims that are to outlive it, and that no node of `seats` has.
pub(super) async fn release_kept_claims(
    cluster: &ValidCluster,
    seats: &BTreeMap<String, NodeSeat>,
    world: &ObservedCluster,
    client: &Client,
) -> Vec<WriteError> {
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &cluster.namespace);
    let mut errors = Vec::new();
    for (name, view) in &world.nodes {
        let is_kept = !seats.contains_key(name) && !view.claim_ends();
        let Some(claim) = view.claim.as_deref().filter(|_| is_kept) else {
            continue;
        };
        let seat = cluster.seat_of(name);
        let pool = seat.and_then(|seat| cluster.pools.get(&seat.pool));
        let outlives = pool.is_some_and(|it| it.storage.when_deleted == RetentionPolicy::Retain);
        let mut owners = claim.owner_references().to_vec();
        owners.retain(|owner| owner.uid != cluster.uid);
        if outlives && owners != claim.owner_references() {
            let patch = Patch::Merge(json!({"metadata": {"ownerReferences": owners}}));
            if let Err(error) = claims.patch(name, &patch_params(), &patch).await {
                errors.push(WriteError::new(described(claim), &error));
            }
        }
    }
    errors
}

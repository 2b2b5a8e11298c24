//! Keeps claims from being deleted with the cluster, once their pool says `Retain` or has left the spec.
//!
//! The claim of a node that has left is not applied any more, and would keep the owner that it got under `Delete`. It
//! is never given an owner: a claim that was kept may hold the data of an older cluster.
//!
//! The status names a pool from before its claims get the owner until they have lost it. An admission policy in the
//! operator's chart compares these pools with the spec, and refuses a deletion that comes too early.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::Api;
use kube::{Client, ResourceExt};
use serde_json::json;

use crate::cluster_controller::apply::merge;
use crate::cluster_controller::dereference::ObservedCluster;
use crate::cluster_controller::ownership::is_owned_by;
use crate::cluster_controller::update_status::write_status;
use crate::cluster_controller::validate::{NodeSeat, ValidCluster};
use crate::cluster_controller::write_error::WriteError;
use crate::crd::{KVCluster, KVClusterStatus, RetentionPolicy};
use crate::lookup::Lookup as _;
use crate::names::POOL_LABEL;

/// Returns the pools with claims that the cluster owns, or is about to own.
pub(super) fn pools_with_owned_claims(
    cluster: &KVCluster,
    valid: Option<&ValidCluster>,
    world: &ObservedCluster,
) -> BTreeSet<String> {
    if !world.left_over.is_empty() {
        // This run has seen no claim, and released none.
        return named_so_far(cluster).cloned().collect();
    }
    let uid = cluster.uid().unwrap_or_default();
    let views = world.nodes.values().filter(|view| !view.claim_ends());
    let seen = views
        .filter_map(|view| view.claim.as_deref())
        .filter(|claim| is_owned_by(*claim, &uid))
        .filter_map(|claim| claim.labels().get(POOL_LABEL));
    // The watch does not show an owner yet that this run has written.
    let asked = valid.into_iter().flat_map(owning_pools);
    seen.chain(asked).cloned().collect()
}

/// Returns the pools that the status names so far.
fn named_so_far(cluster: &KVCluster) -> impl Iterator<Item = &String> {
    let status = cluster.status.iter();
    status.flat_map(|it| &it.pools_with_owned_claims)
}

/// Returns the pools whose claims are to be deleted with the cluster.
fn owning_pools(cluster: &ValidCluster) -> impl Iterator<Item = &String> {
    let pools = cluster.pools.iter();
    let owning = pools.filter(|(_, pool)| pool.storage.when_deleted == RetentionPolicy::Delete);
    owning.map(|(name, _)| name)
}

/// Names the pools in the status whose claims are about to get the owner: the run may end before it writes its status. If
/// that fails, these pools count as `Retain` for this run.
pub(super) async fn name_before_owning(
    cluster: &KVCluster,
    valid: &mut ValidCluster,
    client: &Client,
) -> Result<(), WriteError> {
    let named: BTreeSet<&String> = named_so_far(cluster).collect();
    let lacking = owning_pools(valid).filter(|pool| !named.contains(pool));
    let lacking: BTreeSet<String> = lacking.cloned().collect();
    if lacking.is_empty() {
        return Ok(());
    }
    let with_them = |mut status: KVClusterStatus| {
        let named = &mut status.pools_with_owned_claims;
        named.retain(|pool| !lacking.contains(pool));
        named.extend(lacking.iter().cloned());
        status
    };
    let Err(error) = write_status(cluster, with_them, client).await else {
        return Ok(());
    };
    for (name, pool) in &mut valid.pools {
        if lacking.contains(name) {
            pool.storage.when_deleted = RetentionPolicy::Retain;
        }
    }
    Err(WriteError::of(cluster, &error))
}

/// Adds the pools to `named` that the status names so far, unless the API server confirms that their claims have no
/// owner. The watch may not show an owner yet that an earlier run has written.
pub(super) async fn name_until_released(
    named: &mut BTreeSet<String>,
    cluster: &KVCluster,
    world: &ObservedCluster,
    client: &Client,
) {
    let before: Vec<_> = named_so_far(cluster).collect();
    let namespace = cluster.namespace().unwrap_or_default();
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &namespace);
    let uid = cluster.uid().unwrap_or_default();
    let views = world.nodes.values().filter(|view| !view.claim_ends());
    for claim in views.filter_map(|view| view.claim.as_deref()) {
        let pool = claim.labels().get(POOL_LABEL);
        let Some(pool) = pool.filter(|pool| before.contains(pool) && !named.contains(*pool)) else {
            continue;
        };
        let live = claims.find(&claim.name_any()).await;
        if !live.is_ok_and(|live| live.is_none_or(|live| !is_owned_by(&live, &uid))) {
            named.insert(pool.clone());
        }
    }
}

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
        let pool = cluster.pool_of(name);
        let outlives = pool.is_none_or(|it| it.storage.when_deleted == RetentionPolicy::Retain);
        if outlives && is_owned_by(claim, &cluster.uid) {
            let mut owners = claim.owner_references().to_vec();
            owners.retain(|owner| owner.uid != cluster.uid);
            let patch = json!({"metadata": {"ownerReferences": owners}});
            errors.extend(merge(&claims, claim, patch).await.err());
        }
    }
    errors
}

//! Finds kept claims of an earlier cluster of this name, beside which no ring is founded. Pure.
//!
//! They may hold the ring that people expect, while the spec names another pool by mistake. Only a node could tell what
//! is on them, so a person decides. A ring that is rebuilt from the disks of the spec does not depend on them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;

use crate::cluster_controller::build::is_pending;
use crate::cluster_controller::observe::ObservedCluster;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::names;
use crate::status::listed;

/// Describes the claims that forbid a founding, and the ways out; `None` if there are none.
///
/// A claim does not count if it is being deleted, if it has no disk, or if it is no older than the KVCluster: that one
/// was made for a node which was taken out of the spec before the founding.
pub(crate) fn earlier_claims(cluster: &ValidCluster, world: &ObservedCluster) -> Option<String> {
    let created = world.created?;
    let may_have_data = |claim: &PersistentVolumeClaim| {
        let is_older = claim
            .creation_timestamp()
            .is_some_and(|made| made.0 < created);
        is_older && !is_pending(claim) && claim.metadata.deletion_timestamp.is_none()
    };
    let mut claims: Vec<&String> = Vec::new();
    let mut pools: BTreeMap<&str, i32> = BTreeMap::new();
    for (name, view) in &world.nodes {
        if !cluster.nodes.contains_key(name)
            && view.claim.as_deref().is_some_and(may_have_data)
            && let Some((pool, ordinal)) = names::pool_and_ordinal(&cluster.name, name)
        {
            claims.push(name);
            let nodes = pools.entry(pool).or_default();
            *nodes = ordinal.saturating_add(1).max(*nodes);
        }
    }
    let pools = pools.iter();
    let pools = pools.map(|(pool, nodes)| format!("pool {pool} with {nodes} nodes"));
    (!claims.is_empty()).then(|| {
        format!(
            "no ring is founded, because an earlier cluster of this name has left claims that no node of the spec \
             uses: {}. To go on with their data, name their pools in the spec ({}). To start empty, delete these claims",
            listed(&claims),
            listed(pools)
        )
    })
}

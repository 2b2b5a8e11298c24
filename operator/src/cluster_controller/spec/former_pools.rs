//! Pools that were removed from the spec while they had nodes. Pure.
//!
//! They are treated as if they said `nodes: 0`: their nodes leave after their data has moved, and until then lost pods
//! are replaced. The settings of such a pool come from the spec that was carried out last. Once it has no node, it is
//! forgotten. If that spec is lost, see `missing_pools`.
//!
//! Only `whenDeleted` is always `Retain`: the pool may have said so last, in a spec that the operator never saw.

use std::collections::BTreeSet;

use kube::ResourceExt;

use crate::cluster_controller::observe::ObservedCluster;
use crate::crd::{KVCluster, Pool, RetentionPolicy};
use crate::names;

/// Returns the cluster with the removed pools that still have nodes added to its spec.
pub(crate) fn with_former_pools(cluster: &KVCluster, world: &ObservedCluster) -> KVCluster {
    let name = cluster.name_any();
    let nodes = world.nodes.values().filter_map(|view| view.node.as_deref());
    let members = world.ring.members().iter();
    let of_members = members.filter_map(|member| names::pool_and_ordinal(&name, &member.name));
    let mut with_nodes: BTreeSet<&str> = nodes.map(|node| node.spec.pool.as_str()).collect();
    with_nodes.extend(of_members.map(|(pool, _)| pool));

    let mut asked = cluster.clone();
    let is_former = |pool: &Pool| {
        let mut present = cluster.spec.pools.iter();
        with_nodes.contains(pool.name.as_str()) && present.all(|it| it.name != pool.name)
    };
    let before = cluster.accepted_spec().map(|spec| spec.pools);
    let former = before.into_iter().flatten().filter(is_former);
    for mut pool in former {
        pool.nodes = 0;
        pool.storage.when_deleted = RetentionPolicy::Retain;
        asked.spec.pools.push(pool);
    }
    asked
}

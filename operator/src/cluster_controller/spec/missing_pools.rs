//! Finds members of the ring whose pools are neither in the spec nor remembered in the status. Pure.
//!
//! A KVCluster that is made anew may lack such a pool. Its nodes are not started: only the pool says where
//! their pods may run and what they need, and the spec may be an outdated one, to which no data is to move.

use std::collections::BTreeSet;

use annulus_ring::Node;
use annulus_ring_control::is_displaced;

use crate::cluster_controller::observe::ObservedCluster;
use crate::cluster_controller::ring::relocating::relocated;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::names;
use crate::status::{Reason, listed};

/// Returns the members whose pools are not known.
pub(crate) fn without_pool<'a>(
    cluster: &ValidCluster,
    world: &'a ObservedCluster,
) -> Vec<&'a Node> {
    let Some(ring) = world.ring.placement() else {
        return Vec::new();
    };
    // The members of a ring from another cluster have still to get their names.
    if relocated(ring, &cluster.name, &cluster.namespace).is_some() {
        return Vec::new();
    }
    let lacks_pool =
        |member: &&Node| !is_displaced(member) && cluster.seat_of(&member.name).is_none();
    ring.nodes().iter().filter(lacks_pool).collect()
}

/// Describes the pools that the spec needs for members to get a pod, and the way out; `None` if there are none.
pub(crate) fn missing_pools(
    cluster: &ValidCluster,
    world: &ObservedCluster,
) -> Option<(Reason, String)> {
    let (mut members, mut pools) = (Vec::new(), BTreeSet::new());
    for member in without_pool(cluster, world) {
        let view = world.nodes.get(&member.name);
        if view.is_none_or(|view| view.pod.is_none())
            && !cluster.destroyed.contains(&member.id)
            && let Some((pool, _)) = names::pool_and_ordinal(&cluster.name, &member.name)
        {
            members.push(member.name.as_str());
            pools.insert(format!("pool {pool}"));
        }
    }
    members.sort_unstable();
    (!members.is_empty()).then(|| {
        let text = format!(
            "the ring has members that are not started, because the spec lacks their pools: {}. Add {} to spec.pools: \
             with as many nodes as there were to keep them, or with `nodes: 0` to move their data to the other pools. \
             Do not delete their claims",
            listed(&members),
            listed(&pools)
        );
        (Reason::PoolMissing, text)
    })
}

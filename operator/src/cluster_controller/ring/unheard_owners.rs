//! Holds changes of the ring back until most owners have answered for the first time. Pure.
//!
//! A ring that was read from the disks of nodes which had left is an old one, and only its owners can tell. Another
//! epoch on top of it would contradict the one that they hold, or take its place.

use annulus_ring::Node;
use annulus_ring_control::{Plan, Step, is_displaced, is_owner};

use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::status::listed;

/// Returns the plan, without its next epoch if that has to wait.
pub(crate) fn held_back(mut plan: Plan, cluster: &ValidCluster, world: &ObservedCluster) -> Plan {
    if matches!(plan.step, Step::Record(_))
        && let Some(unheard) = awaited_owners(cluster, world)
    {
        if let Some(moving) = &mut plan.moving {
            let wait = format!(
                "the ring stays as it is until more of these have answered: {}",
                listed(&unheard)
            );
            moving.waits.insert(0, wait);
        }
        plan.step = Step::AwaitNodes(unheard);
    }
    plan
}

/// Returns the owners that have never answered under their present KVNodes; `None` if most have. Those whose disks are
/// known to be lost do not count.
fn awaited_owners(cluster: &ValidCluster, world: &ObservedCluster) -> Option<Vec<String>> {
    let ring = world.ring.placement()?;
    let counts = |member: &&Node| {
        is_owner(member.id, ring)
            && !is_displaced(member)
            && !cluster.destroyed.contains(&member.id)
    };
    let owners = ring.nodes().iter().filter(counts);
    let owners: Vec<&String> = owners.map(|member| &member.name).collect();
    let is_unheard = |name: &&String| world.nodes.get(*name).and_then(NodeView::id).is_none();
    let mut unheard: Vec<String> = owners.iter().copied().filter(is_unheard).cloned().collect();
    unheard.sort_unstable();
    (!unheard.is_empty() && unheard.len() * 2 >= owners.len()).then_some(unheard)
}

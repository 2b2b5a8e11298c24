//! Keeps copies that are to be dropped until a rollout is over, if requests need every copy afterwards. Pure.
//!
//! Nothing is kept while the rollout is paused, once copies are being dropped, or while a lost disk is replaced. Nor
//! while a node that is to leave does not serve, unless it has just been restarted: the rollout waits until that node
//! has left. A node that is drained because its claim is being deleted counts as leaving: it is never restarted.

use annulus_ring::{Node, Placement};
use annulus_ring_control::{Kind, Plan, Step};

use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::pods::evictions::needed;
use crate::cluster_controller::pods::pod_state::is_late;
use crate::cluster_controller::spec::validate::ValidCluster;

/// Returns the plan, without its next epoch if nodes are to restart first.
pub(crate) fn after_rollout(
    mut plan: Plan,
    cluster: &ValidCluster,
    world: &ObservedCluster,
) -> Plan {
    if matches!(plan.step, Step::Record(_))
        && let Some(moving) = &mut plan.moving
        && moving.kind == Kind::ChangeReplicationFactor
        && let Some(ring) = world.ring.placement()
        && drops_spare_copy(ring, cluster, world)
        && restarts_are_left(ring, cluster, world)
    {
        let wait = "replicas are dropped once the rollout is over, or paused";
        moving.waits.insert(0, wait.to_owned());
        plan.step = Step::Hold;
    }
    plan
}

/// Whether no data moves and a node can be spared now, but none can with as many copies as the spec asks for.
fn drops_spare_copy(ring: &Placement, cluster: &ValidCluster, world: &ObservedCluster) -> bool {
    let needed = needed(cluster, world);
    let has_spare = |copies: u8| needed(usize::from(copies)) < usize::from(copies);
    ring.moves().is_empty()
        && has_spare(ring.fewest_owners())
        && !has_spare(cluster.replication_factor)
}

/// Whether members that stay have still to restart, and don't wait for one that leaves.
fn restarts_are_left(ring: &Placement, cluster: &ValidCluster, world: &ObservedCluster) -> bool {
    let view = |member: &Node| world.nodes.get(&member.name);
    let gives_up_disk = |view: &NodeView| view.drains() && view.loses_disk_with_pod();
    let stays = |member: &Node| {
        cluster.nodes.contains_key(&member.name) && !view(member).is_some_and(gives_up_disk)
    };
    let restarts = |view: &NodeView| view.outdated || view.is_on_trial();
    let is_overdue = |view: &NodeView| {
        view.pod
            .as_deref()
            .is_some_and(|pod| is_late(pod, world.seen))
    };
    let is_there = |view: &NodeView| view.serves() || (view.is_on_trial() && !is_overdue(view));
    let members = || ring.nodes().iter();
    !cluster.rollout.paused
        && members().any(|member| stays(member) && view(member).is_some_and(restarts))
        && members().all(|member| stays(member) || view(member).is_some_and(is_there))
}

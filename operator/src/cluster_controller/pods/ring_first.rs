//! Decides whether the restart of a node that serves waits for a change of the ring. Pure.
//!
//! No node is restarted while the ring takes a step, because moves would begin without it. A restart that interrupts
//! requests also waits for a change that makes it harmless or needless: one that adds copies, or takes the node away.
//!
//! But the change may need the restart, for example for a corrected image, or to free a machine for a new node. So the
//! wait for new nodes has an end, and no restart waits for a change that is blocked.

use annulus_ring_control::{Phase, Plan, Step};
use jiff::SignedDuration;

use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::cluster_controller::pods::evictions::{Evictions, is_waiting_futile};
use crate::cluster_controller::spec::validate::ValidCluster;

/// Time in which a new node has to join the ring. After it, restarts no longer wait for the node.
const JOINS_WITHIN: SignedDuration = SignedDuration::from_secs(600);

/// Whether the restart of this node waits for the ring. `plan` says what the ring does next.
pub(crate) fn waits_for_ring(
    cluster: &ValidCluster,
    world: &ObservedCluster,
    evictions: &Evictions,
    plan: &Plan,
    name: &str,
) -> bool {
    if !world.nodes.get(name).is_some_and(NodeView::serves) {
        return false;
    }
    if matches!(plan.step, Step::Record(_)) {
        return true;
    }
    let is_coming = match plan.moving.as_ref().map(|moving| moving.phase) {
        Some(Phase::AwaitingApproval) => true,
        Some(Phase::StartingNodes | Phase::Joining) => has_new_node(cluster, world),
        Some(Phase::Blocked | Phase::Moving | Phase::Leaving) | None => false,
    };
    let ring = world.ring.placement();
    let adds_copies = ring.is_some_and(|ring| ring.fewest_owners() < cluster.replication_factor);
    let leaves = !cluster.nodes.contains_key(name);
    is_waiting_futile(world, evictions, name) && is_coming && (adds_copies || leaves)
}

/// Whether a node of the spec was made a short time ago, or has still to be made.
fn has_new_node(cluster: &ValidCluster, world: &ObservedCluster) -> bool {
    cluster.nodes.keys().any(|name| {
        let made = world.nodes.get(name).and_then(NodeView::claim_made);
        // If the clock was set back, the time may be in the future, which must not prolong the wait.
        made.is_none_or(|made| world.seen.duration_since(made).abs() < JOINS_WITHIN)
    })
}

//! Takes members that reach no other member out of the Services, as long as others can take their clients.
//!
//! A node can't tell whether it is cut off or the last one alive. The operator hears both sides, and tells it.
//!
//! Invariants:
//! - a node is told so only while a ready member reaches a majority, so the Services always keep that member;
//! - that decision does not depend on the node's own readiness, so it does not undo itself;
//! - the node is ready again by itself, with its first connection or when the operator says nothing for a while.

use std::collections::BTreeSet;

use annulus_ring::{NodeId, Placement};
use annulus_ring_control::partitions_short;
use futures::StreamExt;
use futures::stream;

use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::context::Context;
use crate::crd::NodePhase;
use crate::node_client::{NodeAddress, NodeClient, NodeReport};

/// Time in seconds for which a node withholds its readiness: twice the longest pause between two runs.
const WITHHELD_SECONDS: u32 = 120;
/// Time in seconds for which a node that has just started withholds its readiness. Most are connected a moment later.
const STARTING_SECONDS: u32 = 15;
/// Number of nodes that are told at the same time.
const CONCURRENT_CALLS: usize = 32;

/// Tells the members that are cut off whether to withhold their readiness. The next run tells them again.
pub(crate) async fn withhold_readiness<N: NodeClient>(
    world: &ObservedCluster,
    context: &Context<N>,
) {
    stream::iter(to_tell(world))
        .for_each_concurrent(CONCURRENT_CALLS, |(address, seconds)| async move {
            if let Err(error) = context.nodes.withhold_readiness(&address, seconds).await {
                tracing::debug!(%address, %error, "cannot tell a node that it is cut off");
            }
        })
        .await;
}

/// Whether the node is not ready and reaches no other member, also if it has just started.
pub(crate) fn may_be_withheld(view: &NodeView) -> bool {
    !view.serves() && view.report.as_ref().is_some_and(is_alone)
}

/// Whether the node is not ready and reaches no other member, though it has had time to find them.
pub(crate) fn is_withheld(view: &NodeView) -> bool {
    !view.serves() && view.report.as_ref().is_some_and(is_cut_off)
}

/// Whether the node of this name is cut off while others reach each other. None of their requests can use its copies.
pub(crate) fn is_left_out(name: &str, world: &ObservedCluster) -> bool {
    let Some(own) = world.report(name).filter(|own| is_cut_off(own)) else {
        return false;
    };
    let reports = world.reports();
    reports.flat_map(|it| &it.sees).any(|id| *id != own.id)
}

/// Whether the node is alone, though it has had time to find the others.
pub(crate) fn is_cut_off(report: &NodeReport) -> bool {
    report.health.has_settled && is_alone(report)
}

/// Whether the node has other members and reaches none.
fn is_alone(report: &NodeReport) -> bool {
    report.phase == NodePhase::Serving
        && report.sees.is_empty()
        && !report.health.disconnected.is_empty()
}

/// Returns the nodes to tell, each with the seconds for which it is to withhold its readiness.
fn to_tell(world: &ObservedCluster) -> Vec<(NodeAddress, u32)> {
    let Some(ring) = world.ring.placement() else {
        return Vec::new();
    };
    let members = ring.nodes().iter().filter_map(|member| {
        let view = world.nodes.get(&member.name)?;
        let report = view.report.as_ref().filter(|it| it.id == member.id)?;
        Some((view, report))
    });
    let (cut_off, others): (Vec<_>, Vec<_>) = members.partition(|(_, report)| is_alone(report));
    if cut_off.is_empty() {
        return Vec::new();
    }
    let others_serve = others.iter().any(|(view, report)| {
        let reached = report.sees.iter().copied().chain([report.id]).collect();
        view.serves() && are_enough(ring, &reached)
    });
    let told = cut_off.iter().filter_map(|(view, report)| {
        let seconds = match (others_serve, view.serves()) {
            (true, _) if report.health.has_settled => WITHHELD_SECONDS,
            (true, _) => STARTING_SECONDS,
            (false, false) => 0,
            (false, true) => return None,
        };
        Some((view.admin_address()?, seconds))
    });
    told.collect()
}

/// Whether these nodes are most of the members, and hold a copy of every partition.
///
/// They then answer all that a node could answer alone, reads from a single copy included.
fn are_enough(ring: &Placement, reached: &BTreeSet<NodeId>) -> bool {
    let members = ring.nodes().iter().filter(|it| reached.contains(&it.id));
    2 * members.count() > ring.nodes().len() && partitions_short(ring, reached, |_| 1) == 0
}

#[cfg(test)]
mod tests {
    use annulus_ring_control::fixtures::{desired, members};
    use annulus_ring_control::{Desired, found};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn only_a_majority_with_a_copy_of_everything_takes_the_clients_of_others() {
        let suffice = |nodes: usize, replication_factor, reached: usize| {
            let desired = Desired {
                replication_factor,
                ..desired(nodes)
            };
            let ring = found(&members(nodes, 1), &desired, Uuid::from_u128(9), 7).unwrap();
            let reached = ring.nodes().iter().take(reached).map(|it| it.id);
            are_enough(&ring, &reached.collect())
        };
        assert!(suffice(3, 3, 2));
        assert!(suffice(5, 3, 3));
        assert!(!suffice(3, 3, 1));
        assert!(!suffice(4, 3, 2), "half is no majority");
        assert!(!suffice(3, 1, 2), "the third has the only copies");
    }
}

//! Finds members that serve but do not reach each other. Kubernetes can't see that: their pods are ready. Pure.

use std::collections::{BTreeMap, BTreeSet};

use annulus_ring::{NodeId, Placement};
use annulus_ring_control::availability;

use crate::cluster_controller::dereference::ObservedCluster;
use crate::crd::NodePhase;
use crate::node_client::NodeReport;
use crate::status::Reach;

/// Returns how the `serving` members reach each other. Only those count that answer the operator: of the others, it is
/// not known whether they run.
pub(super) fn reach(
    ring: &Placement,
    world: &ObservedCluster,
    serving: &BTreeSet<NodeId>,
    quorum: usize,
) -> Reach {
    let reports = world.nodes.values().filter_map(|view| view.report.as_ref());
    let running = reports.filter(|it| it.phase == NodePhase::Serving && serving.contains(&it.id));
    let running: BTreeMap<NodeId, &NodeReport> = running.map(|it| (it.id, it)).collect();
    let (mut connecting, mut apart) = (Vec::new(), Vec::new());
    for node in running.values() {
        let missed = node.health.disconnected.iter();
        let missed = missed.filter_map(|id| running.get(id).copied());
        let (lasting, early): (Vec<_>, Vec<_>) =
            missed.partition(|other| node.health.has_settled && other.health.has_settled);
        connecting.extend(in_words(node, &early));
        apart.push((*node, lasting));
    }
    connecting.sort();
    // Who misses most others comes first: the fault is likely to be there.
    apart.sort_by_key(|(node, missed)| (std::cmp::Reverse(missed.len()), &node.name));
    let best = apart.last().filter(|(_, missed)| !missed.is_empty());
    let below_quorum = best.map_or(0, |(_, missed)| {
        let missed: BTreeSet<NodeId> = missed.iter().map(|other| other.id).collect();
        availability(ring, &(serving - &missed), quorum).below_quorum
    });
    let apart = apart.iter();
    let apart = apart.filter_map(|(node, missed)| in_words(node, missed));
    Reach {
        connecting,
        apart: apart.collect(),
        below_quorum,
    }
}

/// Says whom a node does not reach; `None`: it misses nobody.
fn in_words(node: &NodeReport, missed: &[&NodeReport]) -> Option<String> {
    let first = missed.iter().map(|other| &other.name).min()?;
    Some(match missed.len() {
        1 => format!("{} does not reach {first}", node.name),
        count => format!("{} does not reach {count} nodes", node.name),
    })
}

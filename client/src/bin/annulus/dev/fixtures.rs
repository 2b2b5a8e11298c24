//! Placements and node reports for tests.

use std::collections::BTreeSet;
use std::path::Path;

use annulus_ring::{NodeId, Placement};
use annulus_ring_control::fixtures::moves_done;
use annulus_ring_control::{HeldPlacement, NodeReport, Step};
use uuid::Uuid;

use super::layout::{Layout, NodeOrdinal};
use super::local_ring::{LocalRing, PARTITIONS, Report, Reports, Shape};
use super::wanted::Wanted;

/// Returns the placement of a local ring of `nodes` nodes in three zones, with ids 1, 2, …
pub(crate) fn founded(nodes: u16) -> Placement {
    founded_in(nodes, 3)
}

/// Returns the placement of a local ring of `nodes` nodes in `zones` zones.
pub(crate) fn founded_in(nodes: u16, zones: u16) -> Placement {
    let wanted = Wanted {
        nodes: (0..nodes).collect(),
        ..Wanted::default()
    };
    let local = LocalRing {
        placement: None,
        layout: &Layout::new(Path::new("/d"), 9600, nodes).unwrap(),
        shape: Shape {
            zones,
            partitions: PARTITIONS,
        },
        wanted: &wanted,
        reports: &reports(None, nodes),
        ended: &BTreeSet::new(),
    };
    let Step::Found(members) = local.plan(&BTreeSet::new()).step else {
        panic!("all nodes are there")
    };
    local.found(&members, Uuid::from_u128(9), 7).unwrap()
}

/// Returns the id of a node.
pub(crate) fn id(node: NodeOrdinal) -> NodeId {
    NodeId(Uuid::from_u128(u128::from(node) + 1))
}

/// Returns reports of nodes that hold the given placement, if any, and have nothing left to do.
pub(crate) fn reports(ring: Option<&Placement>, nodes: u16) -> Reports {
    let members = ring.into_iter().flat_map(Placement::nodes);
    let members: BTreeSet<NodeId> = members.map(|member| member.id).collect();
    let report = |node: NodeOrdinal| Report {
        serving: ring.is_some(),
        reads_placements: 1,
        access: String::new(),
        node: NodeReport {
            id: id(node),
            holds: ring.map(HeldPlacement::from),
            vnodes: 0,
            data_bytes: 0,
            sees: members.clone(),
            hints: 0,
            mending: 0,
        },
        moves: ring.map(|ring| moves_done(ring, id(node))),
    };
    (0..nodes).map(|node| (node, Some(report(node)))).collect()
}

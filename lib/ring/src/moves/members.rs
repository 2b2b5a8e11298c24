//! Members of the ring while it changes into the desired one.
//!
//! A node that drains stops being a member when no row and no move names it, and it has heard of that. Only members get
//! placements, so it would otherwise keep the replicas of cancelled moves.

use std::collections::BTreeSet;

use super::change::Change;
use crate::node::{Node, NodeState};
use crate::placement::Placement;

/// Returns the change of members for the next epoch; `None` if they stay the same.
///
/// The next members are the desired nodes, and those current members that still own vnodes or take part in a move,
/// which are marked as draining. If a desired node has taken over the name of such a member (its disk was wiped), the
/// member is renamed to its id.
pub fn next_members(placement: &Placement, desired: &[Node]) -> Option<Change> {
    let mut nodes = desired.to_vec();
    let names: BTreeSet<&str> = desired.iter().map(|node| node.name.as_str()).collect();
    for index in placement.node_indexes() {
        let node = placement.node(index);
        let leaves = desired.iter().all(|other| other.id != node.id);
        if leaves && !placement.is_unused(index) {
            let mut node = node.clone();
            node.state = NodeState::Draining;
            if names.contains(node.name.as_str()) {
                node.name = node.id.to_string();
            }
            nodes.push(node);
        }
    }
    nodes.sort_by_key(|node| node.id);
    (nodes != placement.nodes()).then_some(Change::Members(nodes))
}

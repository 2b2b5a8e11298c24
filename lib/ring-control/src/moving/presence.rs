//! Whether a member answers, is silent, or has lost its disk.

use annulus_ring::{Node, NodeId, Placement};

use crate::report::NodeReport;
use crate::view::Observed;

/// Presence of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    /// The member answers.
    Present,
    /// The member does not answer. As far as is known, its disk is still there.
    Silent,
    /// The member's disk is gone: its claim is gone or was replaced, another disk answers in its place, or the disk was
    /// lost with its machine.
    DiskLost,
}

/// Returns the presence of a member.
pub(super) fn presence(member: &Node, observed: &Observed) -> Presence {
    if is_displaced(member) {
        return Presence::DiskLost;
    }
    let Some(node) = observed.nodes.get(&member.name) else {
        return Presence::Silent;
    };
    match &node.report {
        Some(report) if report.id == member.id => Presence::Present,
        Some(_) => Presence::DiskLost,
        None if node.recorded.is_some_and(|id| id != member.id) => Presence::DiskLost,
        None if node.recorded.is_some() && node.claim_changed => Presence::DiskLost,
        None if node.machine_gone_since.is_some() => Presence::DiskLost,
        None => Presence::Silent,
    }
}

/// Whether the member's name was given to the node that replaces it. The placement itself shows that, as only a
/// replacement that has begun renames a member to its id.
pub fn is_displaced(member: &Node) -> bool {
    member.name == member.id.to_string()
}

/// Whether the ring has given partitions to the node, or is moving some to it or from it.
pub fn is_owner(id: NodeId, ring: &Placement) -> bool {
    let index = ring.index_of(id);
    index.is_some_and(|index| !ring.is_unused(index))
}

/// Whether a node that owns nothing may keep copies, because it has not taken the recorded placement.
///
/// A node without copies counts, too: another node may still pass it a placement in between, which gives it some.
pub(super) fn missed_its_release(report: &NodeReport, ring: &Placement) -> bool {
    let is_behind = report.holds.is_some_and(|held| held.epoch < ring.epoch());
    is_behind && !is_owner(report.id, ring)
}

/// Whether the node owns every partition, so that no plan can give it another.
pub(super) fn owns_all(id: NodeId, ring: &Placement) -> bool {
    let mut partitions = ring.partitions().ids();
    partitions.all(|partition| ring.owner_ids(partition).any(|owner| owner == id))
}

/// Returns the member, renamed to its id to make room for the node that replaces it.
pub(super) fn displaced(member: &Node) -> Node {
    Node {
        name: member.id.to_string(),
        ..member.clone()
    }
}

//! Keeps copies from moving off lasting disks onto those whose claims are being deleted.
//!
//! Such a disk is lost with its pod. It still gets copies that have no better place: those of lost disks, additional
//! ones, and those of other disks that are about to go. So all disks of a ring can be emptied in turn.

use std::collections::{BTreeMap, BTreeSet};

use annulus_ring::{Desired as RingDesired, Node, NodeId, Placement, PlannedMove, outline};

use crate::view::Observed;

/// The members whose claims are being deleted, with their names.
pub(super) struct EndingDisks<'a>(BTreeMap<NodeId, &'a str>);

impl<'a> EndingDisks<'a> {
    /// Finds them among the members of the ring.
    pub(super) fn of(ring: &'a Placement, observed: &Observed) -> Self {
        let ends = |member: &&Node| {
            let node = observed.nodes.get(&member.name);
            node.is_some_and(|node| node.claim_ends)
        };
        let members = ring.nodes().iter().filter(ends);
        Self(members.map(|it| (it.id, it.name.as_str())).collect())
    }

    /// Whether the move would take a copy off a lasting disk, and put it on one of these.
    pub(super) fn endanger(&self, planned: &PlannedMove) -> bool {
        let ends = |node: NodeId| self.0.contains_key(&node);
        let leaves_lasting = !planned.lost && planned.remove.is_some_and(|node| !ends(node));
        leaves_lasting && planned.add.is_some_and(ends)
    }

    /// Names those that moves towards `desired` wait for.
    pub(super) fn waits(&self, ring: &Placement, desired: &RingDesired<'_>) -> Vec<String> {
        if self.0.is_empty() {
            return Vec::new(); // saves a plan
        }
        let planned = outline(ring, desired).unwrap_or_default();
        let held = planned.iter().filter(|it| self.endanger(it));
        let names: BTreeSet<&str> = held.filter_map(|it| Some(self.0[&it.add?])).collect();
        let wait =
            |name| format!("{name} gets no copies of lasting disks: its claim is being deleted");
        names.into_iter().map(wait).collect()
    }
}

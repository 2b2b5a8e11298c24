//! Keeps moves from giving up a copy on a lasting disk for one on a disk whose claim is being deleted.
//!
//! Such a disk is lost with its pod. It still gets copies that have no better place: those of lost disks, additional
//! ones, and those of other disks that are about to go. So all disks of a ring can be emptied in turn.

use std::collections::{BTreeMap, BTreeSet};

use annulus_ring::{Desired as RingDesired, Node, NodeId, Placement, PlannedMove, outline};

use crate::view::Observed;

/// The members of a ring whose claims are being deleted.
pub(super) struct EndingDisks<'a> {
    ring: &'a Placement,
    names: BTreeMap<NodeId, &'a str>,
}

impl<'a> EndingDisks<'a> {
    /// Finds them among the members of the ring.
    pub(super) fn of(ring: &'a Placement, observed: &Observed) -> Self {
        let ends = |member: &&Node| observed.is(&member.name, |node| node.claim_ends);
        let members = ring.nodes().iter().filter(ends);
        let names = members.map(|it| (it.id, it.name.as_str())).collect();
        Self { ring, names }
    }

    /// Returns the one of them that a move has to wait for, if it takes a copy off a lasting disk: the new owner, or
    /// one that stays if the copy is only dropped.
    pub(super) fn awaited_by(&self, planned: &PlannedMove) -> Option<&'a str> {
        let ending = |node: NodeId| self.names.get(&node).copied();
        if planned.lost || ending(planned.remove?).is_some() {
            return None;
        }
        match planned.add {
            Some(node) => ending(node),
            None => self.ring.owner_ids(planned.partition).find_map(ending),
        }
    }

    /// Names those that moves towards `desired` wait for.
    pub(super) fn waits(&self, desired: &RingDesired<'_>) -> Vec<String> {
        if self.names.is_empty() {
            return Vec::new(); // saves a plan
        }
        let planned = outline(self.ring, desired).unwrap_or_default();
        let names: BTreeSet<&str> = planned
            .iter()
            .filter_map(|it| self.awaited_by(it))
            .collect();
        let wait = |name| {
            format!("no lasting replica is given up for one on {name}: its claim is being deleted")
        };
        names.into_iter().map(wait).collect()
    }
}

//! Claims that are being deleted while their nodes run. Pure.
//!
//! Kubernetes keeps such a claim as long as the node's pod exists, and no new pod can use it: the disk is lost with the
//! pod. If the disk is empty, the pod is deleted at once, so that the node gets another claim. If the ring counts on
//! it, the operator deletes no pod that runs, and lets nobody evict it: people decide when the copies are moved away or
//! made anew. A pod that has ended is replaced as soon as the ring can do without the disk (see `rollout`). Any other disk
//! is neither hurried nor protected.

use std::collections::BTreeMap;

use annulus_ring::{NodeId, Placement};
use annulus_ring_control::{HeldPlacement, is_owner};

use crate::cluster_controller::observe::NodeView;

/// Tells what is on a disk whose claim is being deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// Nothing that anybody needs.
    Empty,
    /// Copies that the ring counts on.
    InUse,
    /// Not known: the ring does not count on it, but the node does not report that it is empty.
    Unknown,
}

/// Finds the claims that are being deleted, and what is on their disks.
pub(crate) fn find_ending_claims(nodes: &mut BTreeMap<String, NodeView>, ring: Option<&Placement>) {
    for view in nodes.values_mut() {
        view.ending = view.claim_ends().then(|| ending(view, ring));
    }
}

fn ending(view: &NodeView, ring: Option<&Placement>) -> Ending {
    // While no placement is recorded, any disk that a node has used may have the ring's data.
    let is_needed = |id| ring.is_none_or(|ring| is_owner(id, ring));
    if is_empty(view, ring) {
        Ending::Empty
    } else if disk_id(view).is_some_and(is_needed) {
        Ending::InUse
    } else {
        Ending::Unknown
    }
}

/// Returns the identity of the disk that the node's present claim has, if known.
fn disk_id(view: &NodeView) -> Option<NodeId> {
    let reported = view.report.as_ref().map(|report| report.id);
    let recorded = || view.recorded().filter(|_| !view.claim_changed());
    reported.or_else(recorded)
}

/// Whether a disk can be deleted: the node reports that it is empty, and the ring, if there is one, does not count on
/// it. A node that never ran may have a claim that was kept from an older cluster, with all its data. A disk of another
/// ring is never deleted.
pub(crate) fn is_empty(view: &NodeView, ring: Option<&Placement>) -> bool {
    let Some(report) = &view.report else {
        return false;
    };
    // A node without a placement may have data, too: people can remove its `placement.json`.
    let has_data = report.vnodes > 0 || report.copies_aside > 0 || report.hints > 0;
    let is_recorded = |held: HeldPlacement| {
        ring.is_some_and(|ring| held.cluster_id == ring.cluster_id() && held.epoch <= ring.epoch())
    };
    let is_needed = ring.is_some_and(|ring| is_owner(report.id, ring));
    !has_data && !is_needed && report.holds.is_none_or(is_recorded)
}

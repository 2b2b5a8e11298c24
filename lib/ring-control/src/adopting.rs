//! Decides whether a placement that nodes hold, and that is newer than the recorded one, is recorded in its place.
//! Pure.
//!
//! The operator records a placement before it hands it to nodes, so a newer one on a node means that the record was
//! restored from a backup. Then most nodes hold the newer one, too. A placement that only a few nodes hold did not come
//! from an operator: recording it would spread it to all. A node that owns nothing does not speak against it: it may
//! have left since, and is given no later placement then.

use annulus_ring::{Node, Placement, RingEpoch};
use itertools::Itertools as _;

use crate::moving::{is_displaced, is_owner};
use crate::step::{Blocked, Step};
use crate::view::{Observed, ObservedNode};

/// Returns the step to take when some nodes hold a newer placement than the recorded one.
pub(super) fn adopt(ring: &Placement, observed: &Observed) -> Step {
    let of_ring = |node: &ObservedNode| {
        let report = node.report.as_ref()?;
        let held = report.holds?;
        let counts = is_owner(report.id, ring) || held.epoch > ring.epoch();
        (counts && held.cluster_id == ring.cluster_id()).then_some(held)
    };
    let nodes = observed.nodes.iter();
    let mut held: Vec<(RingEpoch, &String)> = nodes
        .filter_map(|(name, node)| Some((of_ring(node)?.epoch, name)))
        .collect();
    let silent = observed.nodes.iter();
    let silent = silent.filter(|(_, node)| node.report.is_none());
    let silent: Vec<String> = silent.map(|(name, _)| name.clone()).collect();
    // Finds the newest epoch that a majority of the nodes has reached.
    held.sort_unstable_by(|one, other| other.cmp(one));
    let voices = held.len() + silent.len();
    let most = voices / 2 + 1;
    let ahead = held.partition_point(|(epoch, _)| *epoch > ring.epoch());
    match held[..ahead].get(most - 1) {
        Some((_, holder)) => Step::RecordHeld((*holder).clone()),
        None if ahead + silent.len() >= most => Step::AwaitNodes(silent),
        None => Step::Blocked(Blocked::Unconfirmed(unconfirmed(ring, &held[..ahead]))),
    }
}

fn unconfirmed(ring: &Placement, ahead: &[(RingEpoch, &String)]) -> String {
    let holder = |(epoch, name): &(_, _)| format!("{name} (epoch {epoch})");
    format!(
        "{} hold a newer placement than the recorded one of epoch {}, and most nodes do not",
        ahead.iter().map(holder).join(", "),
        ring.epoch()
    )
}

/// Returns an error that names the placement's nodes that the cluster does not have; `None` if it has all. Such a
/// placement is not recorded in the place of another one.
pub fn strangers(placement: &Placement, is_known: impl Fn(&str) -> bool) -> Option<Blocked> {
    let nodes = placement.nodes();
    // A member whose disk is being replaced has left its name to the one at its address.
    let has_successor = |node: &Node| {
        let succeeds = |next: &Node| next.addresses == node.addresses && is_known(&next.name);
        is_displaced(node) && nodes.iter().any(succeeds)
    };
    let strangers = nodes.iter().filter(|node| !has_successor(node));
    let strangers = strangers.map(|node| node.name.as_str());
    let strangers: Vec<_> = strangers.filter(|name| !is_known(name)).collect();
    (!strangers.is_empty()).then(|| {
        let epoch = placement.epoch();
        let strangers = strangers.join(", ");
        Blocked::Unconfirmed(format!(
            "the nodes hold a placement of epoch {epoch} with {strangers}, of which there is no KVNode"
        ))
    })
}

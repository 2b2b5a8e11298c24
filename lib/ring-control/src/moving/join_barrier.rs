//! The join barrier: the condition for a new member to be given vnodes.
//!
//! A node first becomes a member without vnodes, because only members gossip. It gets vnodes when every member that
//! answers sees it, and it sees every one of them. A node that only some can reach would count for quorums that the
//! others cannot collect.
//!
//! While all members answer, its pod has to be ready, too. Otherwise it may have too few to compare its clock with, and
//! then becomes ready only once it has data.

use annulus_ring::{Node, NodeState, Placement};

use crate::moving::presence::{is_displaced, missed_its_release};
use crate::view::{Observed, ObservedNode};

/// Checks that all live members see `joins`, that it sees them, and that its disk is there to stay. The error says what
/// is missing.
pub(super) fn passes(ring: &Placement, observed: &Observed, joins: &Node) -> Result<(), String> {
    let seen = observed.nodes.get(&joins.name);
    if let Some(wait) = seen.and_then(|node| awaits_disk(&joins.name, node)) {
        return Err(wait);
    }
    let Some(newcomer) = observed.report_of(joins) else {
        return Err(format!("{} does not answer", joins.name));
    };
    let others = ring.nodes().iter();
    let others = others.filter(|node| node.id != joins.id && !is_displaced(node));
    for member in others {
        let Some(report) = observed.report_of(member) else {
            continue;
        };
        // This member counts for no quorum, and can't see a node that its old placement does not name.
        if member.state == NodeState::Draining && missed_its_release(report, ring) {
            continue;
        }
        if !report.sees.contains(&joins.id) {
            return Err(format!("{} does not see {} yet", member.name, joins.name));
        }
        if !newcomer.sees.contains(&member.id) {
            return Err(format!("{} does not see {} yet", joins.name, member.name));
        }
    }
    let answers = |member: &Node| observed.report_of(member).is_some();
    if seen.is_some_and(|node| node.is_unready) && ring.nodes().iter().all(answers) {
        return Err(format!("{} is not ready yet", joins.name));
    }
    Ok(())
}

/// Returns a text if the node has to get another disk before it may be given anything; `None` if it has not.
pub(super) fn awaits_disk(name: &str, node: &ObservedNode) -> Option<String> {
    let wait = || format!("{name} gets another disk first: its claim is being deleted");
    node.claim_ends.then(wait)
}

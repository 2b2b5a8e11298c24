//! The barrier between stages: when requests that are still coordinated under an older epoch can do no harm.
//!
//! A replica that acknowledged an epoch refuses requests that are stamped with an older one. O and Nw (the owners
//! without and with the move) differ by one node: if the leaver refuses, all that a stale request still gets of O comes
//! from nodes that are in Nw as well, and R replies or W acknowledgements of those are a quorum of Nw. The same holds
//! the other way round for the joining owner. So whoever joins or leaves must have acknowledged. Of a node that was
//! given up, and that nobody can prove to be stopped, this is not known: then fewer than min(R, W) nodes of its set,
//! itself counted, may be left that could take a stale request, so that none collects a quorum there.
//!
//! Where nobody leaves, the quorums grow with the set: a majority of O, or all of O, need not be one of Nw. So READ_NEW
//! lasts until no majority of O is left that could answer a stale read. Stale writes have ended before: the N-W+1
//! sources refuse them.

use super::evidence::Evidence;
use super::record::Move;
use super::stage::Stage;
use crate::node::{NodeId, NodeIndex};
use crate::placement::Placement;

/// The smallest read and write quorums for which consistency is promised: the minimum over all keyspaces whose R and W
/// overlap, and over every number of owners that they are counted of. Requests that ask for less are promised nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Smallest number of replies that a read needs (R).
    pub read_min: u8,
    /// Smallest number of acknowledgements that a write needs (W).
    pub write_min: u8,
}

impl Rules {
    /// Returns the rules of a cluster in which every request needs a majority of the partition's owners, and in which
    /// no partition is to get fewer owners than now.
    pub fn of_majorities(placement: &Placement) -> Self {
        let majority = placement.fewest_owners() / 2 + 1;
        Self {
            read_min: majority,
            write_min: majority,
        }
    }

    /// Number of owners behind the current epoch with which a stale request could still succeed. Fewer must be behind.
    pub(crate) fn too_many_behind(self) -> usize {
        usize::from(self.read_min.min(self.write_min)).max(1)
    }
}

/// Returns the nodes whose acknowledgement of the move's stage is missing; empty if the barrier holds.
pub(crate) fn missing_acks(
    placement: &Placement,
    mv: &Move,
    evidence: &Evidence,
    rules: Rules,
) -> Vec<NodeId> {
    let id_of = |node: NodeIndex| placement.node(node).id;
    let behind = |node: &NodeId| {
        !evidence.has_acknowledged(*node, mv.since) && !evidence.standing(*node).cannot_answer()
    };
    let needed = |node: &NodeId| {
        let lost = mv.lost && mv.remove.map(id_of) == Some(*node);
        behind(node) && !lost && !evidence.standing(*node).is_given_up()
    };
    let mut missing: Vec<NodeId> = mv.add.into_iter().chain(mv.remove).map(id_of).collect();
    missing.retain(needed);
    for (owners, alone) in [
        (placement.old_owners(mv.partition()), mv.remove),
        (placement.new_owners(mv.partition()), mv.add),
    ] {
        let left: Vec<NodeId> = owners.iter().map(id_of).filter(behind).collect();
        let unknown = alone
            .map(id_of)
            .is_some_and(|node| behind(&node) && !needed(&node));
        if unknown && left.len() >= rules.too_many_behind() {
            missing.extend(left);
        }
    }
    if mv.remove.is_none() && mv.stage == Stage::ReadNew {
        let old = placement.old_owners(mv.partition());
        let left: Vec<NodeId> = old.iter().map(id_of).filter(behind).collect();
        if 2 * left.len() > old.len() {
            missing.extend(left);
        }
    }
    missing.sort_unstable();
    missing.dedup();
    missing
}

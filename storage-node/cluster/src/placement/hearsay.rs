//! Which epochs the other nodes report for their placements: pure.
//!
//! A node that was away may be offered a placement that is many epochs ahead, and can't check how it came about. But if
//! the node hears from most others, at least one of them must hold that placement or one close to it. Otherwise the
//! placement is not the ring's.
//!
//! Invariant: the number of reports is limited, although a message can name any sender.
//!
//! The bound is wider for owners that the very next epoch could have: moves wait for nodes, but each change of the spec
//! makes an epoch, even while the operator reaches no node. A node that hears from nobody accepts what it is offered.

use std::collections::{BTreeMap, BTreeSet};

use annulus_ring::{NodeId, Placement, RingEpoch};

/// Most reports that are kept: several times as many as the largest ring has nodes.
const MOST_REPORTS: usize = 4096;

/// The epoch that each node last reported for itself.
#[derive(Debug, Default)]
pub struct Hearsay {
    reports: BTreeMap<NodeId, RingEpoch>,
    /// Members of the last placement that was refused for lack of reports.
    awaited: BTreeSet<NodeId>,
}

impl Hearsay {
    /// Notes which epoch a node says it holds. Once there are too many reports, only those of members stay: of the held
    /// placement, and of the one that waits for reports.
    pub(super) fn heard(&mut self, from: NodeId, epoch: RingEpoch, held: Option<&Placement>) {
        if self.reports.len() >= MOST_REPORTS {
            let is_member = |node: NodeId| held.is_some_and(|held| held.index_of(node).is_some());
            let counts = |node: NodeId| is_member(node) || self.awaited.contains(&node);
            self.reports.retain(|node, _| counts(*node));
        }
        self.reports.insert(from, epoch);
    }

    /// Notes that a placement was refused for lack of reports. Those of its members count when it is offered again.
    pub(super) fn wait_for(&mut self, offered: &Placement) {
        self.awaited = offered.nodes().iter().map(|node| node.id).collect();
    }

    /// Keeps only the reports of nodes that this node still hears from.
    pub(super) fn keep(&mut self, is_heard: impl Fn(NodeId) -> bool) {
        self.reports.retain(|node, _| is_heard(*node));
    }

    /// Returns the newest epoch that two members of the placement have reached, or the only one that was reported.
    /// `None`: this node and those that reported are not a majority.
    ///
    /// A single node may have been given a placement that is not the ring's. But no move proceeds with fewer than two
    /// nodes. Those that only the offered placement names count among the two: otherwise members that were away
    /// together, while others joined, would keep each other from ever catching up.
    pub(super) fn newest(&self, held: &Placement, offered: &Placement) -> Option<RingEpoch> {
        let is_member = |node: NodeId| held.index_of(node).is_some();
        let of_members = self.newest_first(is_member);
        let of_all = self.newest_first(|node| is_member(node) || offered.index_of(node).is_some());
        let are_most = (of_members.len() + 1) * 2 > held.nodes().len();
        let newest = of_members.get(1).or(of_members.first())?;
        let newest = of_all.get(1).map_or(newest, |second| newest.max(second));
        are_most.then_some(*newest)
    }

    fn newest_first(&self, counts: impl Fn(NodeId) -> bool) -> Vec<RingEpoch> {
        let counted = self.reports.iter().filter(|(node, _)| counts(**node));
        let mut epochs: Vec<_> = counted.map(|(_, epoch)| *epoch).collect();
        epochs.sort_unstable_by(|one, other| other.cmp(one));
        epochs
    }
}

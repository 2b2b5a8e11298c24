//! The believed liveness of the other nodes, as the rest of the node reads it: a lookup without allocation, and without
//! a lock that is held for long.
//!
//! Invariant: a node of which nothing is known is [`Liveness::Alive`], so the nodes of a new placement get requests
//! before there is any gossip about them.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use annulus_replica::watched::Watched;
use annulus_ring::NodeId;
use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::absence::Absence;
use super::unreached::Unreached;

/// The believed state of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, strum::FromRepr)]
#[repr(u8)]
pub enum Liveness {
    /// The node answers, or nothing is known of it.
    #[default]
    Alive,
    /// Some node got no answer from it. It still gets writes, and reads when other replicas don't suffice.
    Suspect,
    /// The node did not refute the suspicion in time. Requests to it would be a waste of time.
    Down,
}

impl Liveness {
    /// Returns the state's name, for people.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Down => "down",
        }
    }
}

/// The believed liveness of all other nodes. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct MembershipView(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    nodes: ArcSwap<HashMap<NodeId, Arc<AtomicU8>>>,
    changes: Watched<u64>,
    absence: Mutex<Absence>,
    unreached: Mutex<Unreached>,
    mending: ArcSwap<Vec<NodeId>>,
}

impl Default for Inner {
    fn default() -> Self {
        Self {
            nodes: ArcSwap::default(),
            changes: Watched::new(0),
            absence: Mutex::default(),
            unreached: Mutex::default(),
            mending: ArcSwap::default(),
        }
    }
}

impl MembershipView {
    /// Returns the believed liveness of a node; [`Liveness::Alive`] when nothing is known.
    pub fn liveness(&self, node: NodeId) -> Liveness {
        let nodes = self.0.nodes.load();
        let seen = nodes.get(&node).map(|seen| seen.load(Ordering::Acquire));
        seen.and_then(Liveness::from_repr).unwrap_or_default()
    }

    /// Returns whether the node counts as down, so that requests to it would be a waste of time.
    pub fn is_down(&self, node: NodeId) -> bool {
        self.liveness(node) == Liveness::Down
    }

    /// Returns whether the node last reported copies that are damaged or incomplete.
    pub(crate) fn is_mending(&self, node: NodeId) -> bool {
        self.0.mending.load().contains(&node)
    }

    /// Sets the nodes that report copies that are damaged or incomplete.
    pub(super) fn set_mending(&self, nodes: Vec<NodeId>) {
        self.0.mending.store(Arc::new(nodes));
    }

    /// Locks what is known of this node's own last absence.
    pub(crate) fn absence(&self) -> MutexGuard<'_, Absence> {
        self.0.absence.lock()
    }

    /// Notes which nodes this one can't connect to though they do not count as down. They may be making changes that
    /// it misses.
    pub(crate) fn set_unreached(&self, nodes: impl Iterator<Item = NodeId>, now: Instant) {
        if self.0.unreached.lock().note(nodes, now) {
            self.absence().may_miss(now);
        }
        if !self.cut_off_from(now).is_empty() {
            self.absence().ended(now); // after a long cut, senders of hints are in long pauses
        }
    }

    /// Returns the nodes that this one has not reached for 20 s though they run.
    pub fn cut_off_from(&self, now: Instant) -> Vec<NodeId> {
        self.0.unreached.lock().lasting(now)
    }

    /// Returns a counter that grows whenever the liveness of any node changes.
    pub fn changes(&self) -> u64 {
        self.0.changes.get()
    }

    /// Waits until the counter of changes differs from `seen`. Waiters are woken in the order in which they came.
    pub async fn changed_since(&self, seen: u64) {
        self.0.changes.wait_for(|count| count != seen).await;
    }

    /// Replaces the members. What was known about nodes that left the placement is forgotten. Must not be called
    /// concurrently.
    pub(super) fn set_members(&self, members: &[NodeId]) {
        let known = self.0.nodes.load_full();
        let keep = |node: &NodeId| (*node, known.get(node).cloned().unwrap_or_default());
        self.0
            .nodes
            .store(Arc::new(members.iter().map(keep).collect()));
    }

    /// Sets the believed liveness of a member. Nodes that are no members are ignored.
    pub(super) fn set_liveness(&self, node: NodeId, liveness: Liveness) {
        let nodes = self.0.nodes.load();
        let Some(seen) = nodes.get(&node) else {
            return;
        };
        let before = seen.swap(liveness as u8, Ordering::AcqRel);
        if before != liveness as u8 {
            self.0.changes.change(|count| count + 1);
        }
    }

    /// Sets the liveness of a node without any gossip, for tests and simulations.
    #[cfg(any(test, feature = "simulation"))]
    pub fn assume(&self, node: NodeId, liveness: Liveness) {
        let mut members: Vec<_> = self.0.nodes.load().keys().copied().collect();
        members.push(node);
        self.set_members(&members);
        self.set_liveness(node, liveness);
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn node(number: u128) -> NodeId {
        NodeId(Uuid::from_u128(number))
    }

    #[test]
    fn a_node_of_which_nothing_is_known_is_alive() {
        let view = MembershipView::default();
        assert_eq!(view.liveness(node(1)), Liveness::Alive);
    }

    #[test]
    fn a_change_is_told_once_and_a_stranger_is_not_noted() {
        let view = MembershipView::default();
        let before = view.changes();
        view.set_members(&[node(1), node(2)]);
        view.set_liveness(node(1), Liveness::Down);
        let after = view.changes();
        assert_ne!(before, after);
        view.set_liveness(node(1), Liveness::Down);
        view.set_liveness(node(3), Liveness::Down);
        assert_eq!(view.changes(), after);
        assert!(view.clone().is_down(node(1)));
        assert!(!view.is_down(node(3)));
    }

    #[test]
    fn who_leaves_the_placement_is_forgotten_and_who_stays_is_not() {
        let view = MembershipView::default();
        view.set_members(&[node(1), node(2)]);
        view.set_liveness(node(1), Liveness::Down);
        view.set_liveness(node(2), Liveness::Suspect);
        view.set_members(&[node(2), node(3)]);
        assert_eq!(view.liveness(node(1)), Liveness::Alive);
        assert_eq!(view.liveness(node(2)), Liveness::Suspect);
    }
}

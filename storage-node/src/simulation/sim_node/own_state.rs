//! Gossip of a simulated node, and what it reports about itself.

use std::collections::BTreeSet;

use annulus_cluster::membership::{
    GossipOptions, Liveness, Membership, MembershipMetrics, MembershipParts, OwnState,
};
use annulus_cluster::parts::NodeParts;
use annulus_ring::NodeId;
use tokio_util::task::TaskTracker;

use super::SimNode;
use crate::node::own_state::own_state;
use crate::node::vouching::Verdicts;

impl SimNode {
    /// Returns the members that the node has heard from directly and believes to be alive; empty while it is down.
    pub fn sees(&self) -> BTreeSet<NodeId> {
        let running = self.running.lock().clone();
        let sightings = running.map(|running| running.membership.sightings());
        let seen = sightings.into_iter().flatten();
        seen.filter(|it| it.heard_ago.is_some() && it.liveness == Liveness::Alive)
            .map(|it| it.node)
            .collect()
    }

    pub(super) fn membership(&self, parts: &NodeParts, verdicts: Verdicts) -> Membership {
        let disk = self.disk.clone();
        let own = OwnState {
            // Real nodes read this from a file next to the log; the simulated disk knows it.
            written: Box::new(move || disk.written()),
            ..own_state(
                &parts.replica,
                &parts.hints,
                &self.keyspaces,
                || 0,
                verdicts,
            )
        };
        Membership::new(MembershipParts {
            options: GossipOptions::default(),
            placement: parts.placement.clone(),
            peers: parts.peers.clone(),
            view: parts.membership.clone(),
            own,
            clock: self.compared_clock(),
            randomness: parts.randomness.clone(),
            // These tasks end by their deadlines, and nobody waits for them.
            tasks: TaskTracker::new(),
            metrics: MembershipMetrics::default(),
        })
    }
}

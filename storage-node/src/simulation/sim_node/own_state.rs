//! Gossip of a simulated node, and what it reports about itself.

use std::collections::BTreeSet;

use annulus_cluster::membership::{Liveness, OwnState};
use annulus_cluster::parts::NodeParts;
use annulus_ring::NodeId;

use super::SimNode;
use crate::node::own_state::own_state;
use crate::node::vouching::Verdicts;

impl SimNode {
    /// Returns the members that the node has heard from directly and believes to be alive; empty while it is down.
    pub fn sees(&self) -> BTreeSet<NodeId> {
        let running = self.running.lock().clone();
        let sightings = running.map(|running| running.components.membership.sightings());
        let seen = sightings.into_iter().flatten();
        seen.filter(|it| it.heard_ago.is_some() && it.liveness == Liveness::Alive)
            .map(|it| it.node)
            .collect()
    }

    pub(super) fn own_state(&self, parts: &NodeParts, verdicts: Verdicts) -> OwnState {
        let (replica, hints) = (&parts.replica, &parts.hints);
        own_state(replica, hints, &self.keyspaces, || 0, verdicts)
    }
}

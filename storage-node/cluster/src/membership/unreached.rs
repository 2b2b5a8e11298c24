//! Finds the nodes that run, but that this node can't connect to: pure.
//!
//! Gossip counts a node as alive if anybody reaches it. So a cut between two nodes, or in one direction, shows only
//! here.
//!
//! A path that drops only full packets (a wrong MTU) counts as cut too, because greetings are padded to 3,000 bytes in
//! both directions.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_ring::NodeId;
use tokio::time::Instant;

/// Time after which a node that has died counts as down, by default. One that does not by then is taken to run.
const LASTING: Duration = Duration::from_secs(20);

/// The nodes that are not reached and do not count as down, each with the time since when.
#[derive(Debug, Default)]
pub(crate) struct Unreached(BTreeMap<NodeId, Instant>);

impl Unreached {
    /// Notes which nodes these are now. Returns whether there are any.
    pub(crate) fn note(&mut self, nodes: impl Iterator<Item = NodeId>, now: Instant) -> bool {
        let since = |node| (node, self.0.get(&node).copied().unwrap_or(now));
        self.0 = nodes.map(since).collect();
        !self.0.is_empty()
    }

    /// Returns those that have been so for too long to have died.
    pub(crate) fn lasting(&self, now: Instant) -> Vec<NodeId> {
        let lasting = self.0.iter().filter(|(_, since)| now >= **since + LASTING);
        lasting.map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_cut_lasts_if_it_has_had_no_break() {
        let (mut unreached, now) = (Unreached::default(), Instant::now());
        let [a, b] = [1, 2].map(|number| NodeId(Uuid::from_u128(number)));
        assert!(unreached.note([a, b].into_iter(), now));
        assert_eq!(unreached.lasting(now), []);
        unreached.note([a].into_iter(), now + LASTING / 2);
        unreached.note([a, b].into_iter(), now + LASTING);
        assert_eq!(unreached.lasting(now + LASTING), [a]);
        assert!(!unreached.note([].into_iter(), now + LASTING));
    }
}

//! The parts of a node that all of its components work with.

use std::sync::Arc;
use std::time::Duration;

use annulus_replica::clock::Clock;
use annulus_replica::entropy::Randomness;
use annulus_replica::keyspace::Keyspaces;
use annulus_replica::replica::Replica;
use annulus_ring::NodeId;

use crate::hints::Hints;
use crate::membership::MembershipView;
use crate::overload::{BackgroundClass, Overload, Pacer, RateLimiter};
use crate::peer::{Peers, Reachability};
use crate::placement::PlacementStore;
use crate::site_notes::SiteNotes;
use crate::tasks::Tasks;

/// The parts of a node that all of its components work with. Clones share the same parts.
#[derive(Debug, Clone)]
pub struct NodeParts {
    /// The placement, which says which nodes own which partitions.
    pub placement: PlacementStore,
    /// All keyspaces and their rules.
    pub keyspaces: Arc<Keyspaces>,
    /// This node's own copies.
    pub replica: Replica,
    /// Connections to the other nodes.
    pub peers: Peers,
    /// Which of the other nodes are alive.
    pub membership: MembershipView,
    /// Writes that are kept for owners that missed them.
    pub hints: Hints,
    /// Which keyspaces are shared with other sites, and what those lack.
    pub site_notes: SiteNotes,
    /// Decides how far background work gives way to clients' requests.
    pub overload: Overload,
    /// Tracks the tasks, and stops them.
    pub tasks: Tasks,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
    /// Source of randomness.
    pub randomness: Arc<dyn Randomness>,
}

impl NodeParts {
    /// Returns whether it makes sense to send a request to a node.
    pub(crate) fn is_live(&self, node: NodeId) -> bool {
        node == self.placement.node()
            || (!self.membership.is_down(node)
                && self.peers.reachability(node) != Reachability::Unreachable)
    }

    /// Creates the pacer of one kind of background work. Its unused rate accumulates for `saves` at most.
    pub(crate) fn pacer(
        &self,
        class: BackgroundClass,
        bytes_per_second: u64,
        saves: Duration,
    ) -> Pacer {
        Pacer {
            class,
            limiter: RateLimiter::new(bytes_per_second, saves, self.clock.now()).into(),
            overload: self.overload.clone(),
            clock: self.clock.clone(),
        }
    }
}

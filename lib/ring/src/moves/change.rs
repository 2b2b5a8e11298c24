//! Changes that lead to the next epoch. Nodes are named by their ids, because their indexes may differ between epochs.

use super::id::MoveId;
use super::stage::Stage;
use crate::node::{Node, NodeId};
use crate::partition::{PartitionId, ReplicationFactor};

/// A move that is to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PlannedMove {
    /// The partition whose owners change.
    pub partition: PartitionId,
    /// Node that joins the owners; `None` if the move only removes one.
    pub add: Option<NodeId>,
    /// Node that leaves the owners; `None` if the move only adds one.
    pub remove: Option<NodeId>,
    /// Whether the leaving node is given up, so that its data has to come from the other owners.
    pub lost: bool,
}

/// One change between a placement and that of the next epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Replaces the list of members. Every node that owns vnodes or takes part in a move must be in the new list.
    Members(Vec<Node>),
    /// Sets the replication factor (N). Each partition gets vacant places, or loses vacant ones.
    ReplicationFactor(ReplicationFactor),
    /// Begins a move, in a partition that has none.
    Start(PlannedMove),
    /// Moves on to another stage.
    Enter {
        /// The move.
        id: MoveId,
        /// The stage that it enters.
        stage: Stage,
    },
    /// Gives a move's leaver up: the move no longer waits for it.
    GiveUpLeaver {
        /// The move.
        id: MoveId,
    },
    /// Ends a move: it is complete, or is called off before READ_NEW.
    Close {
        /// The move.
        id: MoveId,
    },
}

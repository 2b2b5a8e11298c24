//! The record of a move in a placement.

use serde::{Deserialize, Serialize};

use super::id::MoveId;
use super::stage::Stage;
use crate::epoch::RingEpoch;
use crate::node::NodeIndex;
use crate::partition::PartitionId;

/// A change of one partition's owners: one node is exchanged, added (no `remove`) or removed (no `add`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Move {
    /// Identity of the move and of its session; holds the partition.
    pub id: MoveId,
    /// Node that joins the owners; called D in the protocol's documentation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub add: Option<NodeIndex>,
    /// Node that leaves the owners; called A in the protocol's documentation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remove: Option<NodeIndex>,
    /// Current stage of the move.
    pub stage: Stage,
    /// Epoch at which the move entered its stage. The barrier waits until nodes have acknowledged it, and requests
    /// stamped with an older epoch are refused in this partition.
    pub since: RingEpoch,
    /// Whether the leaver was given up: it is no longer waited for, and the joining owner copies from the other owners.
    /// Never taken back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost: bool,
}

impl Move {
    /// Returns the partition whose owners change.
    pub fn partition(&self) -> PartitionId {
        self.id.partition
    }

    /// Returns the node of the move that the partition's row does not list: the joining owner until it serves reads,
    /// then the leaver.
    pub(crate) fn beside_row(&self) -> Option<NodeIndex> {
        if self.stage.serves_new() {
            self.remove
        } else {
            self.add
        }
    }

    /// Returns the node of the move that the partition's row lists, but the other set of owners does not.
    pub(crate) fn only_in_row(&self) -> Option<NodeIndex> {
        if self.stage.serves_new() {
            self.add
        } else {
            self.remove
        }
    }

    /// Whether the move adds or removes this node.
    pub fn names(&self, node: NodeIndex) -> bool {
        self.add == Some(node) || self.remove == Some(node)
    }
}

//! What nodes report of themselves, as far as decisions depend on it.

use std::collections::BTreeSet;

use annulus_ring::{MoveReport, NodeId, Placement, RingEpoch};
use uuid::Uuid;

/// Report of a node about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReport {
    /// Identity of the node, which is stored on its disk.
    pub id: NodeId,
    /// The placement that it holds, if it has one.
    pub holds: Option<HeldPlacement>,
    /// Number of partitions that it holds a copy of.
    pub vnodes: u32,
    /// Size of its data in bytes.
    pub data_bytes: u64,
    /// Other members that it is connected to and believes to be alive.
    pub sees: BTreeSet<NodeId>,
    /// Number of hints: writes that it keeps for owners that are away.
    pub hints: u64,
    /// Number of its copies that were complete once, and are being repaired or filled again.
    pub mending: u32,
}

/// Identifies the placement that a node holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldPlacement {
    /// Identity of the ring.
    pub cluster_id: Uuid,
    /// Version of the placement.
    pub epoch: RingEpoch,
    /// Checksum of the placement.
    pub fingerprint: u64,
}

impl From<&Placement> for HeldPlacement {
    fn from(held: &Placement) -> Self {
        Self {
            cluster_id: held.cluster_id(),
            epoch: held.epoch(),
            fingerprint: held.fingerprint(),
        }
    }
}

/// Report of a node about the moves that it takes part in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MovesReport {
    /// Epoch of the latest placement that it has acknowledged.
    pub acknowledged: RingEpoch,
    /// Reports of the individual moves.
    pub moves: Vec<MoveProgress>,
}

/// Progress of one move, as reported by a node that takes part in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveProgress {
    /// The part of the report that stage changes are decided by.
    pub report: MoveReport,
    /// Number of bytes to receive; 0 if not known.
    pub expected_bytes: u64,
    /// Reason why the move does not go on, for people to read; empty if there is none.
    pub problem: String,
}

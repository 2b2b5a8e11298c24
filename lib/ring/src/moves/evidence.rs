//! What nodes report of their moves, and whether they are alive: the input of all decisions on stages.

use std::collections::BTreeMap;

use super::id::MoveId;
use crate::epoch::RingEpoch;
use crate::node::NodeId;

/// State of a node, as far as it is known: alive, silent, given up, or stopped for certain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// The node answers.
    Alive,
    /// The node does not answer; it is waited for.
    #[default]
    Silent,
    /// The node has not answered for long enough that it is no longer waited for. It may still run, and answer others.
    GivenUp,
    /// The node provably does not run, and is not started again unless this state is taken back first. Its data may
    /// return.
    Fenced,
    /// The node provably does not run, and its data will never return.
    Destroyed,
}

impl Standing {
    /// Whether the node is no longer waited for.
    pub fn is_given_up(self) -> bool {
        matches!(self, Self::GivenUp | Self::Fenced | Self::Destroyed)
    }

    /// Whether the node provably does not run, so that it cannot answer requests of any epoch.
    pub fn cannot_answer(self) -> bool {
        matches!(self, Self::Fenced | Self::Destroyed)
    }
}

/// Progress of a joining owner in copying its data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Streamed {
    /// Bytes received and merged.
    pub bytes: u64,
    /// Keys received and merged.
    pub keys: u64,
    /// The sources whose snapshots were merged to the end. A snapshot counts only if its source had
    /// acknowledged the epoch of the move's STREAM before it took it.
    pub from: Vec<NodeId>,
}

/// What a node reports of one move. The report belongs to the vnode: if the vnode is created anew, its report starts
/// again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveReport {
    /// The move that the report is about.
    pub id: MoveId,
    /// Whether the joining owner has created its vnode.
    pub ready: bool,
    /// Data that the joining owner has copied.
    pub streamed: Streamed,
    /// Nodes whose copies compared equal with this node's, confirmed by a second comparison. Reported by nodes that
    /// synchronise.
    pub verified: Vec<NodeId>,
    /// New owners that have all the data of this node, the leaver. Counted only after it acknowledged the epoch of
    /// COMMIT.
    pub drained: Vec<NodeId>,
    /// Whether the leaver has deleted its copy.
    pub cleaned: bool,
}

impl MoveReport {
    /// Returns the report of a move for which nothing is done yet.
    pub fn new(id: MoveId) -> Self {
        Self {
            id,
            ready: false,
            streamed: Streamed::default(),
            verified: Vec::new(),
            drained: Vec::new(),
            cleaned: false,
        }
    }
}

/// Reports of a node about its moves, and whether it is alive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeEvidence {
    /// Whether the node is alive.
    pub standing: Standing,
    /// Latest epoch that the node has acknowledged: it has persisted that placement, every write that it admitted under
    /// an older one has ended, and in partitions that changed it refuses requests of older epochs.
    pub acknowledged: RingEpoch,
    /// Reports of the moves that the node takes part in, as a joining or leaving owner or as a source.
    pub moves: Vec<MoveReport>,
}

/// The reports of all nodes. A node without a report counts as silent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evidence(pub BTreeMap<NodeId, NodeEvidence>);

impl Evidence {
    /// Returns what is known about whether the node is alive; without a report, that it is silent.
    pub fn standing(&self, node: NodeId) -> Standing {
        self.0
            .get(&node)
            .map_or(Standing::Silent, |report| report.standing)
    }

    pub(crate) fn has_acknowledged(&self, node: NodeId, epoch: RingEpoch) -> bool {
        self.0
            .get(&node)
            .is_some_and(|report| report.acknowledged >= epoch)
    }

    pub(crate) fn of_move(&self, node: NodeId, id: MoveId) -> Option<&MoveReport> {
        let reports = &self.0.get(&node)?.moves;
        reports.iter().find(|report| report.id == id)
    }
}

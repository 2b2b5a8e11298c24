//! Validation of the moves in a placement document.

use thiserror::Error;

use super::id::MoveId;
use super::record::Move;
use crate::document::PlacementDocument;
use crate::epoch::RingEpoch;
use crate::node::NodeIndex;
use crate::placement::MAX_MOVES;

/// Reason why the moves of a document are refused. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MoveError {
    /// More moves than a placement can hold.
    #[error("{0} moves: at most {MAX_MOVES} can be under way")]
    TooMany(usize),
    /// The moves are not in ascending order of partitions, or a partition has two.
    #[error("move {0}: moves are not ascending by partition, or this partition has two")]
    Order(MoveId),
    /// The move's partition does not exist.
    #[error("move {0}: there is no such partition")]
    Partition(MoveId),
    /// The move neither adds nor removes a node, or adds and removes the same one.
    #[error("move {0}: it needs a node to add or a node to remove, and not the same")]
    Nodes(MoveId),
    /// The move names a node that is not a member.
    #[error("move {id}: node {} is not a node, there are {nodes}", node.0)]
    UnknownNode {
        /// The move.
        id: MoveId,
        /// The index that is out of range.
        node: NodeIndex,
        /// The number of members.
        nodes: usize,
    },
    /// The partition's owners do not fit the stage of its move.
    #[error(
        "move {id}: at stage {stage} the partition's owners must include who leaves before \
         READ_NEW, who joins from READ_NEW on, never both, and leave a place for the other",
        stage = .stage
    )]
    Row {
        /// The move.
        id: MoveId,
        /// Stage of the move.
        stage: super::Stage,
    },
    /// The move's epochs contradict each other or that of the document.
    #[error("move {id}: it is of epoch {}, at its stage since {since}, in a placement of {epoch}", id.epoch)]
    Epochs {
        /// The move.
        id: MoveId,
        /// Epoch at which it entered its stage.
        since: RingEpoch,
        /// Epoch of the document.
        epoch: RingEpoch,
    },
    /// The move says that its leaver is lost, but has no leaver.
    #[error("move {0}: its leaver is lost, but it has none")]
    NobodyLost(MoveId),
    /// The move is at a stage that it has to skip, as it only adds or only removes a node.
    #[error("move {id}: a move that only adds or only removes has no stage {stage}")]
    NoSuchStage {
        /// The move.
        id: MoveId,
        /// Stage of the move.
        stage: super::Stage,
    },
}

/// Checks that the moves of a document are valid. Its owners must have been checked before.
pub(crate) fn check_moves(document: &PlacementDocument) -> Result<(), MoveError> {
    let moves = &document.moves;
    if moves.len() > MAX_MOVES {
        return Err(MoveError::TooMany(moves.len()));
    }
    let out_of_order = |[one, next]: &&[Move; 2]| one.partition() >= next.partition();
    if let Some([_, next]) = moves.array_windows().find(out_of_order) {
        return Err(MoveError::Order(next.id));
    }
    moves.iter().try_for_each(|it| check_move(it, document))
}

fn check_move(mv: &Move, document: &PlacementDocument) -> Result<(), MoveError> {
    let id = mv.id;
    if mv.partition().at() >= document.partitions.len() {
        return Err(MoveError::Partition(id));
    }
    if mv.add == mv.remove {
        return Err(MoveError::Nodes(id));
    }
    let nodes = document.nodes.len();
    let stranger = |node: &NodeIndex| node.at() >= nodes;
    if let Some(node) = mv.add.into_iter().chain(mv.remove).find(stranger) {
        return Err(MoveError::UnknownNode { id, node, nodes });
    }
    let (since, epoch) = (mv.since, document.epoch);
    if id.epoch > since || since > epoch {
        return Err(MoveError::Epochs { id, since, epoch });
    }
    if mv.lost && mv.remove.is_none() {
        return Err(MoveError::NobodyLost(id));
    }
    let stage = mv.stage;
    let skipped = (stage == super::Stage::Stream && mv.add.is_none())
        || (stage == super::Stage::Cleanup && mv.remove.is_none());
    if skipped {
        return Err(MoveError::NoSuchStage { id, stage });
    }
    let row = document.owners_of(mv.partition());
    let (inside, beside) = (mv.only_in_row(), mv.beside_row());
    let other_len = row.len() + usize::from(beside.is_some()) - usize::from(inside.is_some());
    let fits = inside.is_none_or(|node| row.contains(&node))
        && beside.is_none_or(|node| !row.contains(&node))
        && (1..=document.replication_factor.len()).contains(&other_len);
    if fits {
        Ok(())
    } else {
        Err(MoveError::Row { id, stage })
    }
}

//! Conversion of moves between the wire and the ring's own types.

use annulus_ring::{Move, RingEpoch, Stage};

use super::node_index;
use crate::model::FieldRefused;
use crate::ring::v1 as wire;

impl From<&Move> for wire::Move {
    fn from(mv: &Move) -> Self {
        Self {
            id: mv.id.to_string(),
            add: mv.add.map(|node| node.0.into()),
            remove: mv.remove.map(|node| node.0.into()),
            stage: wire::MoveStage::from(mv.stage).into(),
            since: mv.since.0,
            lost: mv.lost,
        }
    }
}

impl TryFrom<wire::Move> for Move {
    type Error = FieldRefused;

    fn try_from(mv: wire::Move) -> Result<Self, Self::Error> {
        let stage = stage(mv.stage())
            .ok_or_else(|| FieldRefused::invalid("moves.stage", "is not given or not known"))?;
        let id = mv.id.parse().map_err(|refused| {
            FieldRefused::invalid("moves.id", format!("is refused: {refused}"))
        })?;
        let node = |field, node: Option<u32>| node.map(|node| node_index(field, node)).transpose();
        Ok(Self {
            id,
            add: node("moves.add", mv.add)?,
            remove: node("moves.remove", mv.remove)?,
            stage,
            since: RingEpoch(mv.since),
            lost: mv.lost,
        })
    }
}

impl From<Stage> for wire::MoveStage {
    fn from(stage: Stage) -> Self {
        match stage {
            Stage::Prepare => Self::Prepare,
            Stage::Dual => Self::Dual,
            Stage::Stream => Self::Stream,
            Stage::Verify => Self::Verify,
            Stage::ReadNew => Self::ReadNew,
            Stage::Commit => Self::Commit,
            Stage::Cleanup => Self::Cleanup,
        }
    }
}

/// Converts the stage of a move; `None` if it is missing or unknown.
fn stage(stage: wire::MoveStage) -> Option<Stage> {
    match stage {
        wire::MoveStage::Unspecified => None,
        wire::MoveStage::Prepare => Some(Stage::Prepare),
        wire::MoveStage::Dual => Some(Stage::Dual),
        wire::MoveStage::Stream => Some(Stage::Stream),
        wire::MoveStage::Verify => Some(Stage::Verify),
        wire::MoveStage::ReadNew => Some(Stage::ReadNew),
        wire::MoveStage::Commit => Some(Stage::Commit),
        wire::MoveStage::Cleanup => Some(Stage::Cleanup),
    }
}

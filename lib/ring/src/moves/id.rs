//! Identifiers of moves.

use std::str::FromStr;

use derive_more::Display;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::epoch::RingEpoch;
use crate::partition::PartitionId;

/// Identity of a move, never reused: the epoch at which the move first appeared, and its partition, which has at most
/// one move at an epoch. As text, `e12-p7`.
///
/// It names the session of the move's background traffic as well: when the placement has no such
/// move any more, whatever arrives under this name is refused.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[serde(try_from = "String", into = "String")]
#[display("e{epoch}-p{partition}")]
pub struct MoveId {
    /// First epoch whose placement has the move.
    pub epoch: RingEpoch,
    /// The partition whose owners change.
    pub partition: PartitionId,
}

/// Error for a text that is not a move's id.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0:?} names no move: expected an epoch and a partition, such as e12-p7")]
pub struct InvalidMoveId(pub String);

impl FromStr for MoveId {
    type Err = InvalidMoveId;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parsed = text
            .strip_prefix('e')
            .and_then(|rest| rest.split_once("-p"))
            .and_then(|(epoch, partition)| {
                Some(Self {
                    epoch: RingEpoch(epoch.parse().ok()?),
                    partition: PartitionId(partition.parse().ok()?),
                })
            });
        // Only the canonical spelling is accepted: `+1` and `007` parse as numbers, but are refused.
        parsed
            .filter(|id| id.to_string() == text)
            .ok_or_else(|| InvalidMoveId(text.to_owned()))
    }
}

impl TryFrom<String> for MoveId {
    type Error = InvalidMoveId;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<MoveId> for String {
    fn from(id: MoveId) -> Self {
        id.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_its_text_in_one_spelling() {
        let id = MoveId {
            epoch: RingEpoch(12),
            partition: PartitionId(7),
        };
        assert_eq!(id.to_string(), "e12-p7");
        assert_eq!("e12-p7".parse(), Ok(id));
        assert_eq!(serde_json::to_string(&id).unwrap(), "\"e12-p7\"");
        assert_eq!(serde_json::from_str::<MoveId>("\"e12-p7\"").unwrap(), id);
        for bad in [
            "",
            "12-7",
            "e12p7",
            "e12-p70000",
            "e+12-p7",
            "e012-p7",
            "e-p",
        ] {
            assert_eq!(
                bad.parse::<MoveId>(),
                Err(InvalidMoveId(bad.into())),
                "{bad}"
            );
        }
    }
}

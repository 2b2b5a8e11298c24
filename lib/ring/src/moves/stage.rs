//! The stages of a move, and which may follow which.
//!
//! "O" is the partition's owners without the move, "Nw" those with it.
//!
//! | stage | writes need | reads and mints | left when |
//! |---|---|---|---|
//! | PREPARE | W of O | O | the joining owner has made its vnode |
//! | DUAL | W of O and W of Nw | O | barrier |
//! | STREAM | same | O | the joining owner has merged its sources' snapshots |
//! | VERIFY | same | O | it compared equal with its sources |
//! | READ_NEW | same | Nw | barrier |
//! | COMMIT | W of Nw | Nw | barrier, then the leaver has pushed what the others lack |
//! | CLEANUP | W of Nw | Nw | the leaver has deleted its copy |
//!
//! A partition without a move is STABLE. A move without a joining owner skips STREAM; one without
//! a leaver skips CLEANUP.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Stage of a move, in the order in which the stages follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Stage {
    /// The joining owner creates its vnode.
    Prepare,
    /// Writes need quorums of both the old and the new owners, but not all nodes may know so yet.
    Dual,
    /// Every write from before DUAL is settled, and the joining owner copies the existing data.
    Stream,
    /// The joining owner compares its copy with those of its sources.
    Verify,
    /// The new owners serve reads and mint versions; writes still need quorums of both sets.
    ReadNew,
    /// The old owners are no longer needed; the leaver pushes data that only it may have.
    Commit,
    /// The leaver deletes its copy.
    Cleanup,
}

/// Error for a text that is not the name of a stage.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "{0:?} names no stage of a move: expected one of PREPARE, DUAL, STREAM, VERIFY, READ_NEW, COMMIT, CLEANUP"
)]
pub struct InvalidStage(pub String);

impl Stage {
    /// All stages, in order.
    pub const ALL: [Self; 7] = [
        Self::Prepare,
        Self::Dual,
        Self::Stream,
        Self::Verify,
        Self::ReadNew,
        Self::Commit,
        Self::Cleanup,
    ];

    /// Returns the stage's name in documents and messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Prepare => "PREPARE",
            Self::Dual => "DUAL",
            Self::Stream => "STREAM",
            Self::Verify => "VERIFY",
            Self::ReadNew => "READ_NEW",
            Self::Commit => "COMMIT",
            Self::Cleanup => "CLEANUP",
        }
    }

    /// Whether the new owners serve reads and mint versions. The partition's row then lists the new owners.
    pub fn serves_new(self) -> bool {
        self >= Self::ReadNew
    }

    /// Whether a write needs W of the old owners and W of the new ones.
    pub fn writes_both(self) -> bool {
        (Self::Dual..=Self::ReadNew).contains(&self)
    }

    /// Whether the move can still be cancelled, because the old owners have all data.
    pub fn can_be_cancelled(self) -> bool {
        self <= Self::ReadNew
    }

    /// Whether a move may pass from this stage to `next`. `joins` and `leaves` say whether it has a joining owner and a
    /// leaver. The way back from READ_NEW to VERIFY begins a cancellation; that from COMMIT to READ_NEW is taken when
    /// too few new owners are left.
    pub fn may_enter(self, next: Self, joins: bool, leaves: bool) -> bool {
        match (self, next) {
            (Self::Prepare, Self::Dual)
            | (Self::Verify | Self::Commit, Self::ReadNew)
            | (Self::ReadNew, Self::Commit | Self::Verify) => true,
            (Self::Dual, Self::Stream) | (Self::Stream, Self::Verify) => joins,
            (Self::Dual, Self::Verify) => !joins,
            (Self::Commit, Self::Cleanup) => leaves,
            _ => false,
        }
    }

    /// Whether a placement may drop the move at this stage: cancelled before READ_NEW, or complete.
    pub fn may_close(self, leaves: bool) -> bool {
        match self {
            Self::Prepare | Self::Dual | Self::Stream | Self::Verify | Self::Cleanup => true,
            Self::ReadNew => false,
            Self::Commit => !leaves,
        }
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Stage {
    type Err = InvalidStage;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|stage| stage.name() == text);
        found.ok_or_else(|| InvalidStage(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_is_its_name_everywhere() {
        for stage in Stage::ALL {
            assert_eq!(stage.name().parse(), Ok(stage));
            let json = serde_json::to_string(&stage).unwrap();
            assert_eq!(json, format!("\"{stage}\""));
        }
        assert!("dual".parse::<Stage>().is_err());
        assert!(Stage::ALL.is_sorted());
    }

    /// Every kind of move passes all of its stages to the end. The only ways back are those of a cancelled move.
    #[test]
    fn stages_follow_one_another() {
        for (joins, leaves) in [(true, true), (true, false), (false, true)] {
            let mut stage = Stage::Prepare;
            let mut seen = vec![stage];
            while let Some(next) = Stage::ALL
                .into_iter()
                .find(|next| *next > stage && stage.may_enter(*next, joins, leaves))
            {
                stage = next;
                seen.push(stage);
            }
            assert!(stage.may_close(leaves));
            assert_eq!(seen.contains(&Stage::Stream), joins);
            assert_eq!(seen.contains(&Stage::Cleanup), leaves);
            let back = Stage::ALL
                .into_iter()
                .flat_map(|from| Stage::ALL.map(|to| (from, to)).into_iter());
            let back: Vec<_> = back
                .filter(|(from, to)| to <= from && from.may_enter(*to, joins, leaves))
                .collect();
            let abort = [
                (Stage::ReadNew, Stage::Verify),
                (Stage::Commit, Stage::ReadNew),
            ];
            assert_eq!(back, abort);
        }
    }
}

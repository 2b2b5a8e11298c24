//! The errors of a replica.

use std::time::Duration;

use annulus_causality::{EpochError, HlcError, MintError};
use annulus_proto::model::{ErrorCode, Outcome, RequestError};
use annulus_ring::{PartitionId, RingEpoch};

use crate::clock::ClockDoubt;
use crate::storage::EngineError;

/// Suggested wait before a retry when a queue was full. After a few group commits there is room again.
const RETRY_AFTER_FULL: Duration = Duration::from_millis(50);

/// The error of a replica that did not complete an operation. [`ReplicaError::outcome`] tells whether the operation
/// may have been applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaError {
    /// This node does not own the partition, as far as it knows.
    #[error("this node does not own partition {partition}")]
    NotOwner {
        /// The partition.
        partition: PartitionId,
        /// Whether the operation had been applied before ownership ended.
        applied: bool,
    },
    /// The request was made under an old placement, whose epoch is no longer served.
    #[error("partition {partition} is fenced at epoch {fence}, the request was made under {epoch}")]
    StaleEpoch {
        /// The partition.
        partition: PartitionId,
        /// The epoch under which the request was made.
        epoch: RingEpoch,
        /// The lowest epoch that is still served.
        fence: RingEpoch,
        /// Whether the operation had been applied before the fence rose.
        applied: bool,
    },
    /// A queue is full.
    #[error("too many {what} are waiting on this node")]
    Overloaded {
        /// The kind of operations in that queue.
        what: &'static str,
    },
    /// The disk is nearly full. New values are refused, deletes are not.
    #[error("this node's disk is nearly full; delete data or add space")]
    DiskFull,
    /// The deadline passed while the operation waited its turn.
    #[error("the deadline passed before the operation's turn came")]
    DeadlinePassed,
    /// The write could not become an event: the key has too many siblings, or the client knows more than this vnode.
    #[error(transparent)]
    NotMinted(MintError),
    /// The vnode's own record contradicts what other owners know of the vnode.
    #[error("partition {partition}: {error}")]
    VnodeUnsound {
        /// The partition.
        partition: PartitionId,
        /// What is wrong.
        error: EpochError,
    },
    /// The wall clock of some node is wrong.
    #[error(transparent)]
    ClockSkew(#[from] HlcError),
    /// This node's own clock may be wrong. Until it is not, the node accepts no new writes and drops no expired data.
    #[error(transparent)]
    ClockInDoubt(#[from] ClockDoubt),
    /// A collection's deletion covers what this vnode would stamp now. Another owner may take the change.
    #[error(
        "the collection was deleted or has expired, and the clocks were set back: this node can change its members again in {ahead_ms} ms; use another key until then"
    )]
    CutAhead {
        /// Milliseconds by which the cut is ahead of this node's wall time.
        ahead_ms: u64,
    },
    /// The key's record is damaged. Other replicas may have it.
    #[error("partition {partition}: a stored record is damaged: {detail}")]
    Corrupt {
        /// The partition.
        partition: PartitionId,
        /// The details of the damage.
        detail: String,
    },
    /// The vnode is being filled from other owners, and does not have all its data yet.
    #[error(
        "partition {partition} is being rebuilt on this node, if other owners have its data; if that lasts, see `annulus accept-loss --dry-run`"
    )]
    Rebuilding {
        /// The partition.
        partition: PartitionId,
    },
    /// The vnode's sources could not give it the key's part of the partition.
    #[error(
        "partition {partition}: this node may lack the latest write of the key, which too few other owners can give; if that lasts, see `annulus accept-loss`"
    )]
    Unproven {
        /// The partition.
        partition: PartitionId,
    },
    /// The node was started or alone, and does not know yet whether its disk is the latest copy, and whether a second node
    /// runs on a copy of it.
    #[error(
        "partition {partition}: this node asks the others whether its disk is the latest, and does not know yet"
    )]
    Unrecognised {
        /// The partition.
        partition: PartitionId,
    },
    /// A state that another owner has to fill the vnode with is not valid here.
    #[error("partition {partition}: a state from another owner can't be taken: {detail}")]
    NotTaken {
        /// The partition.
        partition: PartitionId,
        /// What is wrong.
        detail: String,
    },
    /// A late copy of a key was refused, because a later ballot may have been promised for the key.
    #[error(
        "partition {partition}: the key may be changing; what it was is not taken, and the owners agree on it again"
    )]
    Promised {
        /// The partition.
        partition: PartitionId,
    },
    /// The state that other owners sent for the key is larger than normal writes can have made it.
    #[error(
        "the key would have {bytes} bytes in {siblings} concurrent values and a clock of {actors} actors, more than a key can have: \
         read it with r=one and write or delete it with that context, or find out who sent that"
    )]
    TooLarge {
        /// Size of its values, in bytes.
        bytes: usize,
        /// Number of its values.
        siblings: usize,
        /// Number of entries in its clock.
        actors: usize,
    },
    /// The storage engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The log write failed. The data may or may not be on disk; the node stops.
    #[error("the log could not be written, this node stops: {0}")]
    LogFailed(EngineError),
    /// The node is stopping, or has stopped after its disk failed.
    #[error("this node's storage is stopping")]
    Stopped {
        /// Whether the operation may have been applied.
        applied: bool,
    },
}

impl ReplicaError {
    /// Returns whether the operation may have been applied.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::NotOwner { applied: true, .. }
            | Self::StaleEpoch { applied: true, .. }
            | Self::Stopped { applied: true }
            | Self::NotMinted(MintError::FirstTryForgotten)
            | Self::LogFailed(_) => Outcome::Unknown,
            _ => Outcome::Rejected,
        }
    }

    /// Returns the error code for clients and other nodes.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::StaleEpoch { .. } => ErrorCode::StaleEpoch,
            Self::Overloaded { .. } => ErrorCode::Overloaded,
            Self::DeadlinePassed => ErrorCode::Timeout,
            Self::NotMinted(
                MintError::SiblingLimit { .. }
                | MintError::ContextAhead
                | MintError::FirstTryForgotten,
            ) => ErrorCode::Conflict,
            Self::DiskFull
            | Self::Engine(EngineError::NoSpace { .. })
            | Self::LogFailed(EngineError::NoSpace { .. }) => ErrorCode::DiskFull,
            Self::TooLarge { .. } => ErrorCode::TooLarge,
            Self::NotMinted(MintError::RequestIdUsed) => ErrorCode::InvalidArgument,
            Self::NotMinted(MintError::StampTooLow { .. } | MintError::NeedsBallot) => {
                ErrorCode::Internal
            }
            Self::NotOwner { .. }
            | Self::NotMinted(MintError::Epoch(_))
            | Self::VnodeUnsound { .. }
            | Self::ClockSkew(_)
            | Self::ClockInDoubt(_)
            | Self::CutAhead { .. }
            | Self::Corrupt { .. }
            | Self::Rebuilding { .. }
            | Self::Unproven { .. }
            | Self::Unrecognised { .. }
            | Self::NotTaken { .. }
            | Self::Promised { .. }
            | Self::Engine(_)
            | Self::LogFailed(_)
            | Self::Stopped { .. } => ErrorCode::Unavailable,
        }
    }

    /// Returns the message for the caller. It leaves out the storage engine's own message, which names files of this
    /// node and is in its log.
    fn told(&self) -> String {
        match self {
            Self::Corrupt { partition, .. } => {
                format!(
                    "partition {partition}: a record is damaged on this node; it is repaired if another owner has it"
                )
            }
            Self::Engine(EngineError::NoSpace { .. })
            | Self::LogFailed(EngineError::NoSpace { .. }) => {
                "no space is left on this node's disk; delete data or add space".to_owned()
            }
            Self::Engine(_) => "this node's storage failed; its log says why".to_owned(),
            Self::LogFailed(_) => {
                "this node could not write to its disk, and stops; its log says why".to_owned()
            }
            error => error.to_string(),
        }
    }
}

impl From<ReplicaError> for RequestError {
    fn from(error: ReplicaError) -> Self {
        // Damage and fatal errors were logged where they occurred.
        if let ReplicaError::Engine(error) = &error {
            tracing::warn!(%error, "a request failed");
        }
        let retry_after =
            matches!(error, ReplicaError::Overloaded { .. }).then_some(RETRY_AFTER_FULL);
        let outcome = error.outcome();
        Self {
            outcome,
            retry_after,
            ..Self::rejected(error.code(), error.told())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asks_is_not_told_of_files() {
        let detail = || "While pread: /data/rocksdb/000048.sst: Input/output error".to_owned();
        let failed = || EngineError::Io {
            operation: "read a key",
            detail: detail(),
        };
        let full = EngineError::NoSpace {
            operation: "write a batch",
            detail: detail(),
        };
        let partition = PartitionId(5);
        for error in [
            ReplicaError::Corrupt {
                partition,
                detail: detail(),
            },
            ReplicaError::Engine(failed()),
            ReplicaError::Engine(full),
            ReplicaError::LogFailed(failed()),
        ] {
            assert!(error.to_string().contains("rocksdb"), "for the log");
            let told = RequestError::from(error).message;
            assert!(!told.contains("000048"), "{told}");
        }
    }
}

//! This node's part in moving partitions between nodes.
//!
//! The operator decides on moves, and the placement tells the stage of each. A node does what its placement asks of it,
//! and reports the results ([`MoveReport`]). The stages, their order and the reasons are in `docs/design/ring.md`.
//!
//! | module | owns |
//! |---|---|
//! | [`duty`] | what a move requires of this node at its present stage (pure) |
//! | [`findings`] | the results so far |
//! | [`report`] | what the operator is shown |
//! | [`pace`] | rate limit in bytes per second for all moves together, in and out |
//! | [`driver`] | runs the duties |
//! | [`ending`] | deletes replicas that this node no longer holds |
//! | [`space`] | when the disk space of deleted replicas is given back (pure) |
//! | [`filling`], [`comparing`] | the duties of a node that joins, and of one that leaves |
//! | `metrics` | metrics |
//!
//! Invariants:
//! - every duty is idempotent: it may be done again after a restart, or under a later placement that still asks for it;
//! - every request to other nodes carries the move's id, and they refuse it if their placement has no such move; merges
//!   on this node are fenced by the placement under which they were requested;
//! - a source sends nothing before it has acknowledged the epoch from which all writes go to both the old and the new
//!   owners: the data that it has then, together with all later writes, is what the joining owner gets;
//! - findings about one replica are never applied to a later replica of the same partition;
//! - only replicas that the placement in use does not assign to this node are deleted, and only once most of the
//!   partition's owners confirm that they have the data.
//!
//! Leaves to others: the replicas (`replica`), fetching pages (`rebuild`), comparing trees (`antientropy`), barriers
//! and fences (`placement`).

mod comparing;
mod driver;
mod duty;
mod ending;
mod filling;
mod findings;
mod metrics;
mod pace;
mod report;
mod space;

use std::time::Duration;

use annulus_replica::replica::ReplicaError;
use annulus_ring::NodeId;

use crate::antientropy::ComparisonError;

pub use driver::Moves;
pub use metrics::MoveMetrics;
pub use pace::{Direction, MovePace};
pub use report::MoveReport;

/// Settings for moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MoveOptions {
    /// Most partitions that this node fills at a time, and as many that other nodes copy from it.
    pub streams: usize,
    /// Most bytes of states in one page.
    pub page_bytes: u64,
    /// Pause before a failed attempt is repeated.
    pub retry: Duration,
    /// Pause between two listings of keys that differ.
    pub confirm_after: Duration,
    /// Longest time that any request may take.
    pub longest_request: Duration,
    /// Time that a node has to give the space of deleted replicas back, before the next node begins with that.
    pub space_turn: Duration,
}

/// Why this node can't do its part in a move at the moment. It retries by itself.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    /// This node has not created a replica for the move yet.
    #[error("this node has not made a replica for the move yet")]
    NoCopy,
    /// The disk has no room for another replica.
    #[error(
        "this node's disk has no free space for the replica ({room}): free some space, or move another partition"
    )]
    NoRoom {
        /// How much space is free, in words.
        room: &'static str,
    },
    /// The replica was damaged, and was emptied to start over.
    #[error("the replica was damaged, and begins again")]
    Damaged,
    /// The replica lost data, and requests that relied on it may still be running.
    #[error("waiting for requests to end that counted on what the replica lost")]
    NotQuiet,
    /// Writes that this node admitted before this stage are not settled yet.
    #[error("waiting for older writes on this node to end")]
    NotSettled,
    /// A source does not send its data.
    #[error("node {node}: {why}")]
    Source {
        /// The node that the data should come from.
        node: NodeId,
        /// The reason, for people.
        why: String,
    },
    /// The replicas still differ after the largest number of comparisons.
    #[error("the replica on node {node} still differs after {rounds} comparisons")]
    StillDiffers {
        /// The node whose replica was compared with this node's.
        node: NodeId,
        /// Number of comparisons.
        rounds: usize,
    },
    /// A comparison with another node's replica ended early.
    #[error("comparison with node {node}: {error}")]
    Comparison {
        /// The node whose replica was compared with this node's.
        node: NodeId,
        /// The error that ended it.
        error: ComparisonError,
    },
    /// This node no longer holds a replica, but too few owners confirm that they have its data.
    #[error(
        "this node's replica is kept aside: {found} of the partition's owners serve what it holds, {needed} have to"
    )]
    Unproven {
        /// Number of owners that confirm it.
        found: usize,
        /// Number of owners that have to.
        needed: usize,
    },
    /// This node no longer holds a replica, but it contains writes that were never sent to another owner.
    #[error(
        "this node's replica is kept aside: it holds writes of clients, and nothing that shows who else has them"
    )]
    OnlyCopy,
    /// This node's own replica failed.
    #[error(transparent)]
    Replica(#[from] ReplicaError),
}

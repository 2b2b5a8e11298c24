//! Founding: the first placement of a cluster.

use annulus_ring::{
    HashSeed, InvalidPartitionCount, InvalidReplicationFactor, Node, PartitionCount, Placement,
    PlanError, ReplicationFactor,
};
use thiserror::Error;
use uuid::Uuid;

use crate::view::Desired;

/// Reason why no ring can be founded. Nothing was changed.
#[derive(Debug, Error)]
pub enum FoundingError {
    /// The number of partitions is invalid.
    #[error(transparent)]
    Partitions(#[from] InvalidPartitionCount),
    /// The replication factor is invalid.
    #[error(transparent)]
    Copies(#[from] InvalidReplicationFactor),
    /// The nodes are invalid, or too few for such a ring.
    #[error(transparent)]
    Plan(#[from] PlanError),
}

/// Makes the first placement, with these nodes as members. `cluster_id` and `seed` must be random.
pub fn found(
    nodes: &[Node],
    desired: &Desired,
    cluster_id: Uuid,
    seed: u64,
) -> Result<Placement, FoundingError> {
    Ok(annulus_ring::found(
        cluster_id,
        HashSeed(seed),
        PartitionCount::new(desired.partitions)?,
        ReplicationFactor::new(desired.replication_factor)?,
        nodes,
    )?)
}

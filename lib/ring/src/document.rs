//! The placement as a serializable document, as `KVRing`, `GetRing` and the files of `annulus dev` hold it.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::epoch::RingEpoch;
use crate::moves::Move;
use crate::node::{Node, NodeIndex};
use crate::partition::{PartitionCount, PartitionId, ReplicationFactor};
use crate::token::HashSeed;

/// Serializable content of a [`Placement`](crate::Placement): camelCase in JSON, not yet validated as a whole.
/// `Placement::try_from(document)` is the only way to a placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PlacementDocument {
    /// The cluster that the placement belongs to.
    pub cluster_id: Uuid,
    /// Version of the placement.
    pub epoch: RingEpoch,
    /// Secret seed of the hash that maps keys to partitions.
    pub hash_seed: HashSeed,
    /// Number of partitions (Q).
    pub partitions: PartitionCount,
    /// Replication factor (N): the number of owners of each partition.
    pub replication_factor: ReplicationFactor,
    /// The members, ascending by id.
    pub nodes: Vec<Node>,
    /// Owners as positions in `nodes`: N for partition 0, then N for partition 1, and so on. A partition with fewer
    /// than N owners has [`NodeIndex::VACANT`] in its last places.
    pub owners: Vec<NodeIndex>,
    /// The moves under way, ascending by partition.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<Move>,
    /// Version of the format that the document is written in, which says what the fingerprint covers. A version later
    /// than [`FINGERPRINT_FORMAT`](crate::FINGERPRINT_FORMAT) is refused. 0 stands for the first version.
    #[serde(default)]
    pub format: u32,
    /// Checksum of the content ([`Placement::fingerprint`](crate::Placement::fingerprint)). Where present it is
    /// checked, which reveals an edited or damaged document.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        with = "crate::fingerprint::hex64::option"
    )]
    pub fingerprint: Option<u64>,
}

impl PlacementDocument {
    /// Returns a partition's owners, without the vacant places at the end of its row.
    pub(crate) fn owners_of(&self, partition: PartitionId) -> &[NodeIndex] {
        let n = self.replication_factor.len();
        let row = &self.owners[partition.at() * n..(partition.at() + 1) * n];
        let last = row.iter().rposition(|owner| *owner != NodeIndex::VACANT);
        &row[..last.map_or(0, |last| last + 1)]
    }

    /// Returns all N places of a partition.
    pub(crate) fn row_mut(&mut self, partition: PartitionId) -> &mut [NodeIndex] {
        let n = self.replication_factor.len();
        &mut self.owners[partition.at() * n..(partition.at() + 1) * n]
    }
}

//! Records that a recording consists of, one per line: operations, and facts about the cluster that rules need.

use annulus_causality::{Content, Dot, KeyState, VersionVector};
use annulus_ring::{NodeId, PlacementDocument, RingEpoch};
use serde::{Deserialize, Serialize};

use crate::causality_text;
use crate::operation::{KeyName, Operation, Policy, ValueId};
use crate::strong::StrongOperation;

/// One line of a recording.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Record {
    /// A client's operation with its answer.
    Operation(Operation),
    /// A client's operation on a key of a `strong` keyspace, whose owners agree on each change.
    Strong(StrongOperation),
    /// State of a key on one node at rest: faults are healed, no request is in progress, and the copies have converged.
    FinalState(FinalState),
    /// A placement that was in force; placements are recorded in the order of their epochs.
    Placement(Box<PlacementDocument>),
    /// Epoch at which a node was seen; the records of one node are in the order in which it was seen.
    NodeEpoch(NodeEpoch),
    /// Guarantees of a keyspace, if they are weaker than usual.
    Keyspace(KeyspacePromise),
}

/// Guarantees of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyspacePromise {
    /// Name of the keyspace.
    pub keyspace: String,
    /// Whether acknowledged writes may be lost, because they don't wait for the disk (`durability: async`) and
    /// processes crashed. Rules then ignore what became of acknowledged writes.
    pub may_lose_acknowledged: bool,
}

/// State of a key on one node at rest: at the end of the run, or between two phases with faults. All owners must be
/// recorded, also those without a record of the key (`state: None`), and no other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FinalState {
    /// Id of the node.
    pub node: NodeId,
    /// The key.
    pub key: KeyName,
    /// The keyspace's conflict policy.
    pub policy: Policy,
    /// Time at which the key's owners were read, in microseconds of the recorder's clock: the same for all states that
    /// are to be compared.
    pub at_us: u64,
    /// State of the key; none if the node has no record of it.
    pub state: Option<HeldState>,
}

/// State of a key on one node, without its memory of requests: replicas need not agree on that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeldState {
    /// Clock with all events that the node knows of the key.
    #[serde(with = "causality_text::clock")]
    pub clock: VersionVector,
    /// All siblings by ascending dot, including tombstones, expired values and duplicates from retries.
    pub siblings: Vec<HeldSibling>,
}

/// One sibling as a node holds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeldSibling {
    /// Dot of the event that wrote it.
    #[serde(with = "causality_text::dot")]
    pub dot: Dot,
    /// The value; none for a tombstone.
    pub value: Option<ValueId>,
    /// Stamp of the hybrid logical clock.
    pub stamp: u64,
    /// Time of expiry on the wall clock, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
}

impl From<&KeyState> for HeldState {
    fn from(state: &KeyState) -> Self {
        let siblings = state.siblings().iter().map(|sibling| HeldSibling {
            dot: sibling.dot,
            value: match &sibling.content {
                Content::Value(bytes) => Some(ValueId::of(bytes)),
                Content::Tombstone | Content::Sum(_) => None,
            },
            stamp: sibling.stamp.0,
            expires_at_ms: sibling.expires_at_ms,
        });
        Self {
            clock: state.clock().clone(),
            siblings: siblings.collect(),
        }
    }
}

/// Epoch at which a node was seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeEpoch {
    /// Id of the node.
    pub node: NodeId,
    /// Time of the observation, in microseconds of the recorder's clock.
    pub at_us: u64,
    /// Epoch of the node's placement.
    pub epoch: RingEpoch,
    /// Fingerprint of the node's placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<u64>,
}

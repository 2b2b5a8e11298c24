//! The members of a placement: identity, addresses, zone and capacity.

use std::num::NonZeroU32;
use std::str::FromStr;

use derive_more::Display;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Identity of a node: created with its data directory, so a wiped disk is a new node.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[serde(transparent)]
pub struct NodeId(pub Uuid);

impl FromStr for NodeId {
    type Err = uuid::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Uuid::from_str(text).map(Self)
    }
}

/// Index of a node in [`Placement::nodes`](crate::Placement::nodes). Valid only together with its placement: the next
/// epoch may number the nodes differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeIndex(pub u16);

impl NodeIndex {
    /// Marks a vacant place in a document, at the end of a partition's row.
    pub const VACANT: Self = Self(u16::MAX);

    pub(crate) fn at(self) -> usize {
        usize::from(self.0)
    }

    /// Returns the index of the node with this id among nodes that ascend by id; `None` if there is none.
    pub(crate) fn among(nodes: &[Node], id: NodeId) -> Option<Self> {
        let found = nodes.binary_search_by_key(&id, |node| node.id);
        found.ok().map(Self::from_at)
    }

    pub(crate) fn from_at(at: usize) -> Self {
        Self(u16::try_from(at).expect("a placement has at most 1024 nodes"))
    }
}

/// A failure domain, whose nodes may fail together: a rack, a datacenter room, a cloud's availability zone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(transparent)]
pub struct Zone(pub String);

impl From<&str> for Zone {
    fn from(name: &str) -> Self {
        Self(name.to_owned())
    }
}

/// Weight of a node: nodes own vnodes in proportion to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Capacity(pub NonZeroU32);

impl Capacity {
    /// Capacity of every node in a cluster of equal nodes.
    pub const ONE: Self = Self(NonZeroU32::MIN);

    /// Returns the capacity as a number.
    pub fn get(self) -> u32 {
        self.0.get()
    }
}

/// Whether a node is to own vnodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NodeState {
    /// The node owns its share of the vnodes.
    Active,
    /// The node gives its vnodes away and takes no new ones.
    Draining,
}

/// Addresses of a node's services, each as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeAddresses {
    /// Address for other nodes: replica traffic, gossip, streams.
    pub peer: String,
    /// Address for clients that speak gRPC.
    pub grpc: String,
    /// Address for clients that speak HTTP.
    pub http: String,
    /// Address for the operator.
    pub admin: String,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    /// Identity of the node; never reused.
    pub id: NodeId,
    /// Name for people and Kubernetes objects; unique in a placement.
    pub name: String,
    /// Addresses of the node's services.
    pub addresses: NodeAddresses,
    /// Failure domain that the node is in.
    pub zone: Zone,
    /// Weight by which the node gets its share of the vnodes.
    pub capacity: Capacity,
    /// Whether the node takes vnodes or gives them away.
    pub state: NodeState,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_its_uuid_as_text() {
        let id = NodeId(Uuid::from_u128(0xabc));
        let text = "00000000-0000-0000-0000-000000000abc";
        assert_eq!(id.to_string(), text);
        assert_eq!(text.parse::<NodeId>().unwrap(), id);
        assert_eq!(serde_json::to_string(&id).unwrap(), format!("\"{text}\""));
        assert!("node-1".parse::<NodeId>().is_err());
    }

    #[test]
    fn a_capacity_of_zero_is_refused() {
        assert!(serde_json::from_str::<Capacity>("0").is_err());
    }
}

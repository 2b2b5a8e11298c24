//! The placement: which nodes own which partitions at one epoch.
//!
//! Invariants, checked once when a placement is made and relied on everywhere:
//! - every partition has at least one and at most N owners, which are distinct members; it has fewer than N only while
//!   N is being changed;
//! - every partition has at most one move, which fits its owners (`moves/check.rs`);
//! - members are ascending by id, with unique ids and names, at most [`MAX_NODES`];
//! - the [fingerprint](Placement::fingerprint) is that of the content.
//!
//! Balance and the spread over zones are not checked here. The planner aims for them (`claim.rs`), but a placement in
//! the middle of a change does not have them.

mod format;

use std::borrow::Cow;
use std::collections::HashSet;

use thiserror::Error;
use uuid::Uuid;

use crate::document::PlacementDocument;
use crate::epoch::RingEpoch;
use crate::fingerprint::{self, FINGERPRINT_FORMAT};
use crate::moves::{Move, MoveError, check_moves};
use crate::node::{Node, NodeId, NodeIndex};
use crate::partition::{PartitionCount, PartitionId, ReplicationFactor};
use crate::token::{HashSeed, Token};

/// Largest number of nodes in a placement.
pub const MAX_NODES: usize = 1024;

/// Largest number of moves under way at the same time.
pub const MAX_MOVES: usize = 2048;

/// Placement: the owners of every partition at one epoch. Immutable; share it behind an `Arc`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The content, with its fingerprint, and with a format from 1.
    document: PlacementDocument,
    fingerprint: u64,
}

/// Reason why a document is not a valid placement. Nothing was changed; correct the named field.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PlacementError {
    /// The document's format is newer than what this program reads.
    #[error("format {0} is of a newer program; this one reads up to {FINGERPRINT_FORMAT}")]
    Format(u32),
    /// The epoch is larger than any ring can reach.
    #[error("epoch {0} is beyond {last}, the last one", last = RingEpoch::LAST)]
    Epoch(RingEpoch),
    /// More members than a placement can hold.
    #[error("{0} nodes: at most {MAX_NODES} are supported")]
    TooManyNodes(usize),
    /// The members are not in ascending order of ids, or an id occurs twice.
    #[error("node {0} is listed twice or not in ascending order of ids")]
    NodeOrder(NodeId),
    /// Two members share a name.
    #[error("node {id}: the name {name:?} is taken by another node")]
    DuplicateName {
        /// The second of the two.
        id: NodeId,
        /// The shared name.
        name: String,
    },
    /// A field of a member is empty or not of the form `host:port`.
    #[error("node {id}: {field} is {value:?}, expected {expected}")]
    NodeField {
        /// The member.
        id: NodeId,
        /// The field's name in the document.
        field: &'static str,
        /// The invalid value.
        value: String,
        /// Description of a valid value.
        expected: &'static str,
    },
    /// The list of owners does not have N places for each partition.
    #[error("{actual} owners: expected {expected}, the replication factor for each partition")]
    OwnerCount {
        /// Expected length: N times the number of partitions.
        expected: usize,
        /// Actual length of the list.
        actual: usize,
    },
    /// An owner's index is not that of a member.
    #[error("partition {partition}: owner {} is not a node, there are {nodes}", owner.0)]
    UnknownOwner {
        /// Partition whose owner is unknown.
        partition: PartitionId,
        /// The index that is out of range.
        owner: NodeIndex,
        /// The number of members.
        nodes: usize,
    },
    /// A member owns the same partition twice.
    #[error("partition {partition}: node {node} is listed twice among its owners")]
    RepeatedOwner {
        /// Partition whose owners are wrong.
        partition: PartitionId,
        /// The member that is listed twice.
        node: NodeId,
    },
    /// A partition has no owner, or a vacant place before an owner.
    #[error("partition {0}: it needs an owner, and vacant places only at the end of its row")]
    Vacancy(PartitionId),
    /// A move is not valid.
    #[error(transparent)]
    Move(#[from] MoveError),
    /// The fingerprint in the document does not match its content.
    #[error(
        "the fingerprint is {actual:016x}, but the document states {stated:016x}: it was \
             edited, damaged, or written by a newer version"
    )]
    Fingerprint {
        /// Fingerprint that the document states.
        stated: u64,
        /// Fingerprint computed from the content.
        actual: u64,
    },
}

impl TryFrom<PlacementDocument> for Placement {
    type Error = PlacementError;

    fn try_from(mut document: PlacementDocument) -> Result<Self, Self::Error> {
        if document.format > FINGERPRINT_FORMAT {
            return Err(PlacementError::Format(document.format));
        }
        if document.epoch > RingEpoch::LAST {
            return Err(PlacementError::Epoch(document.epoch));
        }
        check_nodes(&document.nodes)?;
        check_owners(&document)?;
        check_moves(&document)?;
        let actual = fingerprint::of(&document);
        if let Some(stated) = document.fingerprint.filter(|stated| *stated != actual) {
            return Err(PlacementError::Fingerprint { stated, actual });
        }
        document.format = document.format.max(1);
        document.fingerprint = Some(actual);
        Ok(Self {
            document,
            fingerprint: actual,
        })
    }
}

impl From<&Placement> for PlacementDocument {
    fn from(placement: &Placement) -> Self {
        placement.document.clone()
    }
}

impl From<Placement> for PlacementDocument {
    fn from(placement: Placement) -> Self {
        placement.document
    }
}

impl Placement {
    /// Returns the cluster that the placement belongs to.
    pub fn cluster_id(&self) -> Uuid {
        self.document.cluster_id
    }

    /// Returns the version of the placement.
    pub fn epoch(&self) -> RingEpoch {
        self.document.epoch
    }

    /// Returns the secret seed of the hash that maps keys to partitions.
    pub fn hash_seed(&self) -> HashSeed {
        self.document.hash_seed
    }

    /// Returns the number of partitions (Q).
    pub fn partitions(&self) -> PartitionCount {
        self.document.partitions
    }

    /// Returns the replication factor (N): the number of owners of each partition. While it is being changed, some
    /// partitions have fewer owners; the quorums W and R are counted of the owners that a partition has.
    pub fn replication_factor(&self) -> ReplicationFactor {
        self.document.replication_factor
    }

    /// Returns the hash of the whole content (encoding: `fingerprint.rs`). Two nodes at the same epoch with different
    /// fingerprints hold different placements: refuse both.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// Returns the members, ascending by id.
    pub fn nodes(&self) -> &[Node] {
        &self.document.nodes
    }

    /// Returns the indexes of all members.
    pub fn node_indexes(&self) -> impl ExactSizeIterator<Item = NodeIndex> + use<> {
        (0..self.document.nodes.len()).map(NodeIndex::from_at)
    }

    /// Returns the member with this index.
    ///
    /// # Panics
    /// If the index is of another placement and too large for this one.
    pub fn node(&self, index: NodeIndex) -> &Node {
        &self.document.nodes[index.at()]
    }

    /// Returns the member with this id; `None` if there is none.
    pub fn node_by_id(&self, id: NodeId) -> Option<&Node> {
        self.index_of(id).map(|index| self.node(index))
    }

    /// Returns the index of the member with this id; `None` if there is none.
    pub fn index_of(&self, id: NodeId) -> Option<NodeIndex> {
        NodeIndex::among(self.nodes(), id)
    }

    /// Returns the owners of a partition, the preferred one first. They answer reads and mint versions. During a move
    /// these are the old owners until it reaches READ_NEW, then the new ones.
    ///
    /// # Panics
    /// If the partition is not below [`Placement::partitions`].
    pub fn owners(&self, partition: PartitionId) -> &[NodeIndex] {
        self.document.owners_of(partition)
    }

    /// Returns the ids of the partition's [owners](Self::owners). Unlike indexes, they mean the same in every placement.
    pub fn owner_ids(&self, partition: PartitionId) -> impl Iterator<Item = NodeId> + '_ {
        let owners = self.owners(partition).iter();
        owners.map(|owner| self.node(*owner).id)
    }

    /// Whether the node owns the partition.
    pub fn is_owner(&self, partition: PartitionId, node: NodeIndex) -> bool {
        self.owners(partition).contains(&node)
    }

    /// Returns the partition of a key, and its owners.
    pub fn locate(&self, keyspace: &str, key: &[u8]) -> (PartitionId, &[NodeIndex]) {
        let token = Token::of(self.hash_seed(), keyspace, key);
        let partition = self.partitions().of(token);
        (partition, self.owners(partition))
    }

    /// Returns the partitions that a node owns (its vnodes), ascending.
    pub fn partitions_of(&self, node: NodeIndex) -> impl Iterator<Item = PartitionId> + '_ {
        self.partitions()
            .ids()
            .filter(move |partition| self.is_owner(*partition, node))
    }

    /// Returns the moves under way, ascending by partition.
    pub fn moves(&self) -> &[Move] {
        &self.document.moves
    }

    /// Returns the placement as if its moves were over: complete where `done` says so, else cancelled. It has the same
    /// epoch and fingerprint, and serves for planning only.
    pub(crate) fn settled(&self, done: impl Fn(&Move) -> bool) -> Cow<'_, Self> {
        if self.moves().is_empty() {
            return Cow::Borrowed(self);
        }
        let mut settled = self.clone();
        for mv in self.moves() {
            let partition = mv.partition();
            let owners = if done(mv) {
                self.new_owners(partition)
            } else {
                self.old_owners(partition)
            };
            let mut owners = owners.iter();
            let row = settled.document.row_mut(partition);
            row.fill_with(|| owners.next().unwrap_or(NodeIndex::VACANT));
        }
        settled.document.moves.clear();
        Cow::Owned(settled)
    }

    /// Whether the node owns no partition and takes part in no move. Only then may it stop being a member.
    pub fn is_unused(&self, node: NodeIndex) -> bool {
        !self.document.owners.contains(&node) && !self.moves().iter().any(|it| it.names(node))
    }
}

/// Checks that the nodes can be the members of a placement, in this order.
pub(crate) fn check_nodes(nodes: &[Node]) -> Result<(), PlacementError> {
    if nodes.len() > MAX_NODES {
        return Err(PlacementError::TooManyNodes(nodes.len()));
    }
    if let Some([_, next]) = nodes.array_windows().find(|[one, next]| one.id >= next.id) {
        return Err(PlacementError::NodeOrder(next.id));
    }
    let mut names = HashSet::with_capacity(nodes.len());
    for node in nodes {
        check_fields(node)?;
        if !names.insert(node.name.as_str()) {
            return Err(PlacementError::DuplicateName {
                id: node.id,
                name: node.name.clone(),
            });
        }
    }
    Ok(())
}

fn check_fields(node: &Node) -> Result<(), PlacementError> {
    let error = |field, value: &str, expected| {
        Err(PlacementError::NodeField {
            id: node.id,
            field,
            value: value.to_owned(),
            expected,
        })
    };
    for (field, value) in [("name", &node.name), ("zone", &node.zone.0)] {
        if value.is_empty() {
            return error(field, value, "some text");
        }
    }
    let addresses = &node.addresses;
    for (field, value) in [
        ("addresses.peer", &addresses.peer),
        ("addresses.grpc", &addresses.grpc),
        ("addresses.http", &addresses.http),
        ("addresses.admin", &addresses.admin),
    ] {
        let parts = value.rsplit_once(':');
        if !parts.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok()) {
            return error(field, value, "host:port");
        }
    }
    Ok(())
}

fn check_owners(document: &PlacementDocument) -> Result<(), PlacementError> {
    let expected = document.partitions.len() * document.replication_factor.len();
    let (nodes, actual) = (&document.nodes, document.owners.len());
    if actual != expected {
        return Err(PlacementError::OwnerCount { expected, actual });
    }
    for partition in document.partitions.ids() {
        let row = document.owners_of(partition);
        if row.is_empty() || row.contains(&NodeIndex::VACANT) {
            return Err(PlacementError::Vacancy(partition));
        }
        for (position, &owner) in row.iter().enumerate() {
            let Some(node) = nodes.get(owner.at()) else {
                let nodes = nodes.len();
                return Err(PlacementError::UnknownOwner {
                    partition,
                    owner,
                    nodes,
                });
            };
            if row[..position].contains(&owner) {
                return Err(PlacementError::RepeatedOwner {
                    partition,
                    node: node.id,
                });
            }
        }
    }
    Ok(())
}

#[cfg(test)]
pub(crate) mod tests;

//! The place of a key on the ring and on disk.

use std::sync::Arc;

use annulus_proto::model::Key;
use annulus_ring::{PartitionId, Placement, Token};
use bytes::Bytes;

use crate::hash_tree::Leaf;
use crate::keyspace::{ConflictPolicy, Keyspace};
use crate::storage::Space;
use crate::storage::key_encoding::{self, Member};

/// A key with its place on the ring and on disk. Cheap to clone.
#[derive(Debug, Clone)]
pub struct KeyAddress {
    partition: PartitionId,
    keyspace: Arc<Keyspace>,
    key: Key,
    member: Option<Member>,
    stored: Bytes,
    leaf: Leaf,
}

impl KeyAddress {
    /// Computes a key's address. It never changes, because a cluster's hash seed and number of partitions are fixed.
    pub fn of(placement: &Placement, keyspace: Arc<Keyspace>, key: Key) -> Self {
        let token = Token::of(
            placement.hash_seed(),
            keyspace.name.as_str(),
            key.as_bytes(),
        );
        let partition = placement.partitions().of(token);
        let stored = key_encoding::encode(partition, token, &keyspace.name, &key);
        Self {
            partition,
            keyspace,
            key,
            member: None,
            stored,
            leaf: Leaf::of(placement.partitions(), token),
        }
    }

    /// Turns a key's own address into that of one of its members; `None` leaves it as it is.
    #[must_use]
    pub fn with_member(self, member: Option<Member>) -> Self {
        let Some(named) = &member else {
            return self;
        };
        Self {
            stored: key_encoding::encode_member(&self.stored, named),
            member,
            ..self
        }
    }

    /// Returns the address of another member of the same key. `stored` is that member's encoded key.
    pub(super) fn of_other_member(&self, member: Member, stored: Bytes) -> Self {
        Self {
            member: Some(member),
            stored,
            ..self.clone()
        }
    }

    /// Returns the same address for keeping: its key and member no longer share their memory with a whole message.
    #[must_use]
    pub fn detached(&self) -> Self {
        let mut address = self.clone();
        if let Some(decoded) = key_encoding::decode(&self.stored) {
            (address.key, address.member) = (decoded.key, decoded.member);
        }
        address
    }

    /// Returns the partition.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Returns the keyspace with its rules.
    pub fn keyspace(&self) -> &Arc<Keyspace> {
        &self.keyspace
    }

    /// Returns the key.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// Returns the member that the record belongs to; `None`: the record is the key's own.
    pub fn member(&self) -> Option<&Member> {
        self.member.as_ref()
    }

    /// Returns whether records of members can belong to this record: it is a key's own, in a keyspace of types.
    pub fn may_have_members(&self) -> bool {
        self.member.is_none() && self.keyspace.conflict == ConflictPolicy::Types
    }

    /// Returns the encoded key in the storage engine, for other modules that store records by it or inspect disks.
    pub fn stored_bytes(&self) -> &Bytes {
        &self.stored
    }

    /// Returns the key space of the engine that holds the record.
    pub(super) fn space(&self) -> Space {
        if self.keyspace.is_cache() {
            Space::Cache
        } else {
            Space::Data
        }
    }

    /// Returns the leaf of the vnode's hash tree that covers the key.
    pub fn leaf(&self) -> Leaf {
        self.leaf
    }

    /// Returns the encoded key in the storage engine.
    pub(super) fn stored(&self) -> &Bytes {
        &self.stored
    }
}

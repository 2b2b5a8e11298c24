//! A write as its owner gets it, on this node or from another, and the answer that its client gets.

use annulus_causality::{RequestId, VersionVector};
use annulus_proto::model::{Key, KeyspaceName, TimeToLive};
use bytes::Bytes;

use super::Quorum;

/// A write that an owner is to coordinate.
#[derive(Debug, Clone)]
pub struct QuorumWrite {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// The value; `None`: the key is deleted.
    pub value: Option<Bytes>,
    /// The versions that the client has seen.
    pub context: VersionVector,
    /// Time to live; `None`: the keyspace's default.
    pub ttl: Option<TimeToLive>,
    /// Number of owners that must hold the write.
    pub write_quorum: Quorum,
    /// Number of owners that a delete reads from first.
    pub read_quorum: Quorum,
    /// The client's identifier of the write, which is the same for retries.
    pub request_id: RequestId,
    /// Wall time of the first try, the client's or this one, in milliseconds since 1970; 0 if it is not known.
    pub first_tried_ms: u64,
    /// Whether an earlier try, the client's or the coordinator's, may have been made.
    pub is_retry: bool,
    /// Whether fallback nodes may stand in for owners that are down (a sloppy quorum).
    pub sloppy: bool,
}

impl QuorumWrite {
    /// Returns the time of the first try if this is a retry.
    pub fn retry_since_ms(&self) -> Option<u64> {
        self.is_retry.then_some(self.first_tried_ms)
    }
}

/// Answer to a successful write or delete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Written {
    /// The versions that the client has now seen.
    pub clock: VersionVector,
    /// Version of the key, in `lww` and `strong` keyspaces.
    pub version: u64,
    /// Whether it was a delete that found anything to delete.
    pub existed: bool,
    /// Whether fewer owners than asked for hold the write, and fallback nodes keep it for the others.
    pub sloppy: bool,
}

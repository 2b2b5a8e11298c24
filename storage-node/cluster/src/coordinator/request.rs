//! Requests to a coordinator and their answers. Their fields were validated where the client's request came in.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{KeyState, RequestId, VersionVector};
use annulus_proto::model::{Condition, Consistency, Key, KeyspaceName, TimeToLive};
use annulus_replica::keyspace::Keyspace;
use bytes::Bytes;
use tokio::time::Instant;

/// Request to read a key.
#[derive(Debug, Clone)]
pub struct Get {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// Consistency level: how many owners must answer. `None`: the keyspace's default.
    pub read: Option<Consistency>,
    /// Version vector that the answer must cover, so that the client sees at least this; `None`: no requirement.
    pub min_context: Option<VersionVector>,
    /// When the caller gives up.
    pub deadline: Instant,
}

impl Get {
    /// Returns a read that takes whatever the owners hold.
    pub(super) fn new(
        keyspace: &KeyspaceName,
        key: &Key,
        read: Option<Consistency>,
        deadline: Instant,
    ) -> Self {
        Self {
            keyspace: keyspace.clone(),
            key: key.clone(),
            read,
            min_context: None,
            deadline,
        }
    }
}

/// Answer to a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// Merged state of the owners that answered; has no siblings if they know nothing of the key. It may hold
    /// tombstones and expired values: show only [`KeyState::live`].
    pub state: KeyState,
    /// Wall time of the answer, in milliseconds since 1970; decides which values have expired.
    pub now_ms: u64,
}

/// Request to write or delete a key.
#[derive(Debug, Clone)]
pub struct WriteRequest {
    /// The keyspace, with the rules that hold for the whole request.
    pub keyspace: Arc<Keyspace>,
    /// The key.
    pub key: Key,
    /// The value; `None`: the key is deleted.
    pub value: Option<Bytes>,
    /// Version vector of what the client has read, already verified; the write replaces that. If it is empty, a value is
    /// written blindly, and a delete removes what a read shows now.
    pub context: VersionVector,
    /// Time to live of the value; `None`: the keyspace's default.
    pub ttl: Option<TimeToLive>,
    /// Consistency level of the read that a delete without context begins with; `None`: the keyspace's default.
    pub read: Option<Consistency>,
    /// Consistency level: how many owners must hold the write. `None`: the keyspace's default.
    pub write: Option<Consistency>,
    /// Condition under which the write is made; only `strong` keyspaces take one. `None`: always.
    pub condition: Option<Condition>,
    /// Id that the client gave the write, the same in each retry; `None`: a random one is drawn.
    pub request_id: Option<RequestId>,
    /// Time since the first attempt, if an earlier attempt may have had an effect; `None` otherwise.
    pub tried_for: Option<Duration>,
    /// Whether other nodes may keep the write for owners that are away (sloppy quorum).
    pub sloppy: bool,
    /// When the caller gives up.
    pub deadline: Instant,
}

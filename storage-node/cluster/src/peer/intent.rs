//! A client's request about a key on whose value the owners agree by consensus, on its way to the owner that proposes
//! it, and the result.

use std::sync::Arc;

use annulus_causality::{KeyState, RequestId};
use annulus_proto::model::{Condition, Key, KeyspaceName, TimeToLive};
use bytes::Bytes;
use tokio::time::Instant;

/// A request about a key on whose value its owners agree by consensus.
#[derive(Debug, Clone)]
pub struct Wanted {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// What the client wants.
    pub intent: Intent,
    /// Time of the first attempt that may have had an effect; the present attempt counts.
    pub tried: Instant,
    /// Whether there was such an attempt before the present one.
    pub is_again: bool,
}

/// What a request wants of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Intent {
    /// Read the value.
    Look,
    /// Make all owners hold the same state, under a ballot that all of them can take. Clients never ask for this.
    Settle,
    /// Change the value.
    Change(Change),
}

/// A write or a delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The new value; `None`: the key is deleted.
    pub value: Option<Bytes>,
    /// Time to live; `None`: the value stays until it is replaced.
    pub ttl: Option<TimeToLive>,
    /// Expiry time in milliseconds since 1970, instead of a time to live; for example that of the value that is
    /// replaced.
    pub ends_at_ms: Option<u64>,
    /// Condition that the present value must meet; `None`: the change is unconditional.
    pub condition: Option<Condition>,
    /// The client's identifier of the change, which is the same for retries.
    pub request_id: RequestId,
}

/// The result of a request that the owners agreed on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Agreed {
    /// The state that the key holds. It is empty if the key was never written.
    Holds(Arc<KeyState>),
    /// The key was changed, by this request or by an earlier attempt of it.
    Changed {
        /// Version of the key after the change; 0: there was nothing to delete, and nothing changed.
        version: u64,
        /// Whether the key had a value before.
        existed: bool,
    },
    /// The condition was not met, and nothing was changed.
    Unmet {
        /// The key's present version; `None`: it has no value.
        version: Option<u64>,
    },
}

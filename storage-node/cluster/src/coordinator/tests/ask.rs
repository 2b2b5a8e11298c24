//! What tests ask of a node, and how they see what it finds.

use std::time::Duration;

use super::node::keyspaces;
use annulus_causality::{RequestId, VersionVector};
use annulus_proto::model::{Condition, Consistency, Key, KeyspaceName};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::keyspace::{ConflictPolicy, Eviction, Keyspace};
use bytes::Bytes;

use crate::coordinator::{Found, WriteRequest};

/// Time for which a repeated request is said to have been tried.
const TRIED_FOR: Duration = Duration::from_secs(1);

pub(super) fn strong_keyspace() -> KeyspaceName {
    KeyspaceName::new("locks").unwrap()
}

pub(super) fn cache() -> Keyspace {
    Keyspace {
        evict: Some(Eviction::Lru),
        ..Keyspace::new(KeyspaceName::new("pages").unwrap(), ConflictPolicy::Lww)
    }
}

/// A keyspace whose reads ask all owners: it names four, as if the ring once had more copies.
pub(super) fn careful() -> Keyspace {
    Keyspace {
        read: "4".parse::<Consistency>().unwrap(),
        ..Keyspace::new(KeyspaceName::new("careful").unwrap(), ConflictPolicy::Lww)
    }
}

/// A keyspace whose reads ask only one owner.
pub(super) fn hasty() -> Keyspace {
    Keyspace {
        read: Consistency::One,
        ..Keyspace::new(KeyspaceName::new("hasty").unwrap(), ConflictPolicy::Lww)
    }
}

/// The parameters of a request, at their defaults but for what a test is about.
#[derive(Debug, Clone)]
pub struct Ask {
    pub keyspace: KeyspaceName,
    pub key: Key,
    pub read: Option<Consistency>,
    pub write: Option<Consistency>,
    pub context: Option<VersionVector>,
    pub condition: Option<Condition>,
    pub request_id: Option<RequestId>,
    /// Time for which the request is said to have been tried before; `None`: this is its first try.
    pub tried_for: Option<Duration>,
    pub sloppy: bool,
    pub timeout: Duration,
}

impl Ask {
    pub fn key(key: &str) -> Self {
        Self {
            keyspace: KeyspaceName::kv(),
            key: Key::new(key.to_owned()).unwrap(),
            read: None,
            write: None,
            context: None,
            condition: None,
            request_id: None,
            tried_for: None,
            sloppy: false,
            timeout: Duration::from_secs(5),
        }
    }

    pub fn lww(self) -> Self {
        Self {
            keyspace: KeyspaceName::data(),
            ..self
        }
    }

    /// Sends the request to the `strong` keyspace, whose owners agree on each change.
    pub fn strong(self) -> Self {
        Self {
            keyspace: strong_keyspace(),
            ..self
        }
    }

    /// Sends the request to the keyspace for values with types.
    pub fn typed(self) -> Self {
        let keyspace = KeyspaceName::types();
        Self { keyspace, ..self }
    }

    /// Sends the request to the keyspace that is a cache.
    pub fn cached(self) -> Self {
        let keyspace = cache().name;
        Self { keyspace, ..self }
    }

    pub fn when(self, condition: Condition) -> Self {
        Self {
            condition: Some(condition),
            ..self
        }
    }

    pub fn again(self) -> Self {
        self.again_after(TRIED_FOR)
    }

    pub fn again_after(self, time: Duration) -> Self {
        Self {
            tried_for: Some(time),
            ..self
        }
    }

    pub fn r(self, level: &str) -> Self {
        Self {
            read: Some(level.parse().unwrap()),
            ..self
        }
    }

    pub fn w(self, level: &str) -> Self {
        Self {
            write: Some(level.parse().unwrap()),
            ..self
        }
    }

    pub fn context(self, context: &VersionVector) -> Self {
        Self {
            context: Some(context.clone()),
            ..self
        }
    }

    pub fn id(self, sequence: u64) -> Self {
        Self {
            request_id: Some(RequestId {
                client: 99,
                sequence,
            }),
            ..self
        }
    }

    pub fn sloppy(self) -> Self {
        Self {
            sloppy: true,
            ..self
        }
    }

    pub fn within_ms(self, ms: u64) -> Self {
        Self {
            timeout: Duration::from_millis(ms),
            ..self
        }
    }
}

pub fn put_of(ask: &Ask, value: &str) -> WriteRequest {
    WriteRequest {
        value: Some(Bytes::from(value.to_owned())),
        read: None,
        ..delete_of(ask)
    }
}

pub fn delete_of(ask: &Ask) -> WriteRequest {
    WriteRequest {
        keyspace: keyspaces().get(&ask.keyspace).unwrap(),
        key: ask.key.clone(),
        value: None,
        context: ask.context.clone().unwrap_or_default(),
        ttl: None,
        read: ask.read,
        write: ask.write,
        condition: ask.condition.clone(),
        request_id: ask.request_id,
        tried_for: ask.tried_for,
        sloppy: ask.sloppy,
        deadline: SystemClock.now() + ask.timeout,
    }
}

/// The values that are live, as text.
pub fn shown(found: &Found) -> Vec<String> {
    let value = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    let live = found.state.live(found.now_ms);
    live.filter_map(|sibling| sibling.value(found.now_ms))
        .map(value)
        .collect()
}

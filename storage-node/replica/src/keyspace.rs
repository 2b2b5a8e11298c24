//! Keyspaces: groups of keys that share one set of rules.
//!
//! | module | owns |
//! |---|---|
//! | `rules` | the rules that users can set |
//! | `document` | the document that lists all keyspaces of a ring, with its version |
//! | `change` | changes of that document (pure) |
//! | `history` | which other sites a keyspace may exchange keys with (pure) |
//! | `known` | the keyspaces that this node knows, for fast lookup by requests |
//! | `examples` | documents for tests |
//!
//! Invariants: a keyspace's conflict policy never changes; a keyspace that is created again under the name of a
//! deleted one is a different keyspace, with a different stored name on nodes and disks.
//!
//! Not here: how nodes agree on the next version of the document, and where it is stored (`agreement`).

pub mod change;
pub mod document;
#[cfg(any(test, feature = "simulation"))]
pub mod examples;
pub mod history;
mod known;
mod rules;

use std::sync::Arc;

use annulus_proto::model::{Consistency, KeyspaceName, TimeToLive};

use self::history::History;
pub use annulus_causality::ConflictPolicy;
pub use known::Keyspaces;
pub use rules::KeyspaceRules;
pub use rules::{Levels, MAX_VALUE_BYTES};

/// Default limit for the size of a value, in bytes.
pub const DEFAULT_MAX_VALUE_BYTES: usize = 1024 * 1024;

/// What an acknowledged write guarantees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// The write is on disk (fsync) on as many replicas as the request asked for.
    Sync,
    /// The write is in memory on as many replicas as the request asked for, and on its way to disk: if all of them
    /// crash, the last moments may be lost.
    Async,
}

/// Which keys a full cache evicts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Eviction {
    /// The least recently used keys.
    Lru,
    /// The least frequently used keys.
    Lfu,
}

/// A keyspace with all its rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keyspace {
    /// The name by which nodes know the keyspace: see [`KeyspaceName::stored`].
    pub name: KeyspaceName,
    /// How concurrent writes are resolved.
    pub conflict: ConflictPolicy,
    /// Number of replicas that must answer a read, unless the request sets another.
    pub read: Consistency,
    /// Number of replicas that must hold a write, unless the request sets another.
    pub write: Consistency,
    /// Time to live of a write, unless the request sets another. `None`: values don't expire.
    pub default_ttl: Option<TimeToLive>,
    /// What an acknowledged write guarantees.
    pub durability: Durability,
    /// Limit for the size of a value, in bytes.
    pub max_value_bytes: usize,
    /// Whether requests may ask for a sloppy quorum, in which other nodes stand in for owners that are unavailable.
    pub allow_sloppy: bool,
    /// Eviction policy, which makes the keyspace a cache. `None`: nothing is evicted.
    pub evict: Option<Eviction>,
    /// For a cache: limit for its size on one node, in bytes. 0: as much as the disk has to spare.
    pub max_bytes: u64,
    /// Which other sites it has exchanged keys with.
    pub history: Arc<History>,
}

impl Keyspace {
    /// Creates the default rules under this name: quorum reads and writes, synced, no time to live.
    pub fn new(name: KeyspaceName, conflict: ConflictPolicy) -> Self {
        Self {
            name,
            conflict,
            read: Consistency::Quorum,
            write: Consistency::Quorum,
            default_ttl: None,
            durability: Durability::Sync,
            max_value_bytes: DEFAULT_MAX_VALUE_BYTES,
            allow_sloppy: false,
            evict: None,
            max_bytes: 0,
            history: Arc::default(),
        }
    }

    /// Returns whether a majority of the owners agrees on each change.
    pub fn is_strong(&self) -> bool {
        self.conflict == ConflictPolicy::Strong
    }

    /// Returns whether the keyspace is a cache, which evicts keys when it is full. Each replica decides for itself
    /// which keys it keeps, so keys that only some replicas have are not repaired.
    pub fn is_cache(&self) -> bool {
        self.evict.is_some()
    }
}

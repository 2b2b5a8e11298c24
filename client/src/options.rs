//! Options of a client and of its requests.

use std::time::Duration;

use annulus_proto::model::{Condition, Consistency, KeyspaceName, TimeToLive};
use bytes::Bytes;

use crate::context::Context;
use crate::login::Login;
use crate::retry::RetryPolicy;
use crate::tls::Tls;

/// Choice of the nodes that requests are sent to first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Routing {
    /// Straight to an owner of the key, according to the placement; to other nodes if owners fail.
    #[default]
    Owner,
    /// Only to the given endpoints; the node that answers is the coordinator. Use it for a single request, or where
    /// only the endpoints are reachable (a forwarded port).
    Endpoint,
}

/// Options of a client.
#[derive(Debug, Clone)]
pub struct ClientOptions {
    /// Nodes that requests are sent to first.
    pub routing: Routing,
    /// Timeout of a request, all attempts together. Default 5 s.
    pub timeout: Duration,
    /// Timeout of one attempt. Default 2 s. Changes that can't be repeated, such as adding to a counter, have the whole
    /// time of the request instead.
    pub attempt_timeout: Duration,
    /// Timeout for setting up a connection. Default 1 s.
    pub connect_timeout: Duration,
    /// Number of connections to each node, shared by all requests. Default 1, at most 64.
    pub connections_per_node: usize,
    /// Whether small gets, puts and deletes share a stream while many are under way to one node. That takes less CPU
    /// time on both sides. None is held back to fill a batch. Default `true`.
    pub batching: bool,
    /// Policy for retrying failed attempts.
    pub retry: RetryPolicy,
    /// TLS configuration. Default `None`: connections are not encrypted.
    pub tls: Option<Tls>,
    /// Credentials, for clusters that authenticate clients. Default `None`: none are sent.
    pub login: Option<Login>,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            routing: Routing::Owner,
            timeout: Duration::from_secs(5),
            attempt_timeout: Duration::from_secs(2),
            connect_timeout: Duration::from_secs(1),
            connections_per_node: 1,
            batching: true,
            retry: RetryPolicy::default(),
            tls: None,
            login: None,
        }
    }
}

/// Options of a read.
#[derive(Debug, Clone)]
pub struct GetOptions {
    /// Keyspace; `kv` by default.
    pub keyspace: KeyspaceName,
    /// Replicas that must answer; the keyspace's default by default.
    pub consistency: Option<Consistency>,
    /// Timeout of the request, all attempts together; the client's timeout by default.
    pub timeout: Option<Duration>,
    /// Causal context that the answer must include: the read returns a state at least as new.
    pub min_context: Option<Context>,
}

/// Options of a write.
#[derive(Debug, Clone)]
pub struct PutOptions {
    /// Keyspace; `kv` by default.
    pub keyspace: KeyspaceName,
    /// Replicas that must hold the write; the keyspace's default by default. [`Consistency::EachQuorum`] also waits for
    /// all other sites.
    pub consistency: Option<Consistency>,
    /// Timeout of the request, all attempts together; the client's timeout by default.
    pub timeout: Option<Duration>,
    /// Time to live of the value; the keyspace's default by default.
    pub ttl: Option<TimeToLive>,
    /// Causal context of the values that this write replaces. `None`: a blind write.
    pub context: Option<Context>,
    /// Whether other nodes may hold the write for owners that are down (sloppy quorum), if the keyspace allows it.
    /// Default `false`.
    pub sloppy: bool,
    /// Condition of the write, for `strong` keyspaces (whose owners agree on each change). If it does not hold, the
    /// write fails with a conflict that carries the [`current`](crate::ClientError::current) version.
    pub condition: Option<Condition>,
}

/// Options of a delete.
#[derive(Debug, Clone)]
pub struct DeleteOptions {
    /// Keyspace; `kv` by default.
    pub keyspace: KeyspaceName,
    /// Replicas that must answer the read that a delete without context makes first; the keyspace's default by default.
    pub read_consistency: Option<Consistency>,
    /// Replicas that must hold the delete; the keyspace's default by default.
    pub write_consistency: Option<Consistency>,
    /// Timeout of the request, all attempts together; the client's timeout by default.
    pub timeout: Option<Duration>,
    /// Causal context of the values to delete. `None`: the values that a read shows now.
    pub context: Option<Context>,
    /// Whether other nodes may hold the delete for owners that are down, as in [`PutOptions`].
    pub sloppy: bool,
    /// Condition of the delete, as in [`PutOptions`].
    pub condition: Option<Condition>,
}

/// Options of one page of a listing.
#[derive(Debug, Clone)]
pub struct ListOptions {
    /// Keyspace; `kv` by default.
    pub keyspace: KeyspaceName,
    /// Prefix of the listed keys; empty by default, which lists all keys.
    pub prefix: Bytes,
    /// Largest number of keys in the page, up to 10,000; 1,000 by default.
    pub limit: Option<u32>,
    /// Replicas of each partition that are read; the keyspace's default by default.
    pub consistency: Option<Consistency>,
    /// Timeout of the request, all attempts together; the client's timeout by default.
    pub timeout: Option<Duration>,
}

impl GetOptions {
    /// Returns the default options for this keyspace.
    pub fn of(keyspace: KeyspaceName) -> Self {
        Self {
            keyspace,
            consistency: None,
            timeout: None,
            min_context: None,
        }
    }
}

impl PutOptions {
    /// Returns the default options for this keyspace.
    pub fn of(keyspace: KeyspaceName) -> Self {
        Self {
            keyspace,
            consistency: None,
            timeout: None,
            ttl: None,
            context: None,
            sloppy: false,
            condition: None,
        }
    }
}

impl DeleteOptions {
    /// Returns the default options for this keyspace.
    pub fn of(keyspace: KeyspaceName) -> Self {
        Self {
            keyspace,
            read_consistency: None,
            write_consistency: None,
            timeout: None,
            context: None,
            sloppy: false,
            condition: None,
        }
    }
}

impl ListOptions {
    /// Returns the default options for this keyspace.
    pub fn of(keyspace: KeyspaceName) -> Self {
        Self {
            keyspace,
            prefix: Bytes::new(),
            limit: None,
            consistency: None,
            timeout: None,
        }
    }
}

impl Default for ListOptions {
    fn default() -> Self {
        Self::of(KeyspaceName::kv())
    }
}

impl Default for GetOptions {
    fn default() -> Self {
        Self::of(KeyspaceName::kv())
    }
}

impl Default for PutOptions {
    fn default() -> Self {
        Self::of(KeyspaceName::kv())
    }
}

impl Default for DeleteOptions {
    fn default() -> Self {
        Self::of(KeyspaceName::kv())
    }
}

//! Client library of Annulus: finds a key's owners, retries what is safe, keeps sessions, merges
//! siblings.
//!
//! Owns: the routing of a request ([`Routing`]), its attempts, deadline and retry budget
//! ([`RetryPolicy`]), the pool of connections, batches of concurrent requests, the ids that make a
//! write's retries safe, [`Session`]s (read your writes, monotonic reads), and [`Lock`]s that are renewed.
//!
//! Invariants: all attempts of one write carry the same request id, so it takes effect at most once. Changes of typed
//! values ([`Types`]) have no such id: those that would do harm twice are not retried. An error says `rejected` only if
//! no attempt can have taken effect.
//!
//! Cancellation: a write whose future is dropped may still take effect, as if its outcome were `unknown`. Limit a
//! request with the `timeout` of its options instead: only then does the client learn to avoid a node that hangs.
//!
//! Leaves to others: placement (`annulus-ring`), the wire (`annulus-proto`), quorums (the nodes).
//!
//! ```no_run
//! use annulus_client::{Client, ClientOptions, GetOptions, Key, PutOptions};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(["127.0.0.1:9600"], ClientOptions::default()).await?;
//! let key = Key::new("greeting")?;
//! client.put(&key, "hello", &PutOptions::default()).await?;
//! let reading = client.get(&key, &GetOptions::default()).await?;
//! assert_eq!(&reading.values[0].value[..], b"hello");
//! # Ok(())
//! # }
//! ```
#![forbid(unsafe_code)]

mod answer;
mod attempts;
mod batch;
mod budget;
mod client;
mod clock;
mod connecting;
mod context;
mod environment;
mod error;
#[cfg(test)]
mod fixtures;
mod lock;
mod login;
mod operation;
mod options;
mod pool;
mod retry;
mod ring_view;
mod route;
mod session;
mod tls;
mod types;
mod update;

pub use annulus_proto::cluster::v1::State as ClusterState;
pub use annulus_proto::kv::v1::{Keyspace, KeyspaceRules};
pub use annulus_proto::model::{
    Condition, Consistency, ErrorCode, FieldRefused, Key, KeyspaceName, Outcome, TimeToLive,
};

pub use answer::{Cursor, KeyPage, Reading, Removal, Sibling, Writing};
pub use client::Client;
pub use context::Context;
pub use error::ClientError;
pub use lock::{LOCK_MIN_TTL_SECONDS, Lock, LockLost, LockOptions};
pub use login::Login;
pub use options::{ClientOptions, DeleteOptions, GetOptions, ListOptions, PutOptions, Routing};
pub use retry::RetryPolicy;
pub use session::{SESSION_MAX_KEYS, Session};
pub use tls::Tls;
pub use types::{End, Typed, Types, TypesOptions, Value};
pub use update::{UPDATE_MAX_ROUNDS, UpdateOptions};

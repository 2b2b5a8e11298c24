//! Requests to other nodes: what may be asked of them, and how it is transported.
//!
//! | module | owns |
//! |---|---|
//! | [`transport`] | the trait that sends one request to one node, and what a failure means |
//! | [`peers`] | the requests, in the node's own types; what the caller does about differing epochs |
//! | [`cluster_name`] | tells a copy of a ring from its original |
//! | `quorum` | the number of owners that a request needs |
//! | [`quorum_write`] | a write that is forwarded to an owner, which assigns its dot |
//! | [`intent`], [`ballot_calls`] | requests about keys with consensus; asking owners for their votes |
//! | [`hint_calls`] | requests and answers about hints |
//! | [`latency`] | estimates of how long peers take to answer (pure) |
//! | [`outbox`] | the requests on one link: queued, in flight, answered |
//! | [`link`] | the stream to one peer: connects, greets, carries requests, reconnects |
//! | [`tonic_transport`] | the transport over gRPC: a link to every other node |
//! | [`reclaiming`] | requests between owners to remove tombstones |
//! | [`types_calls`] | requests and answers about values with types |
//! | [`wire`], [`tree_wire`] | converts the node's own types to and from messages |
//!
//! Invariants: a failed call tells whether it was never written to the stream or may have arrived; every queue is
//! bounded.
//!
//! To add a request, follow `CountHints`: the messages in `peer.proto`, a method of `Peer` whose caller handles
//! `unsupported`, its size in `outbox`, and its arms in `responder`. The compiler does not notice if `keyspace_of`
//! lacks it, if a request that coordinates a write is fenced, or if one that must be served under any placement is
//! missing in `respond_by`.
//!
//! Leaves to others: which nodes to ask and how many (`coordinator`), answering them (`responder`).

pub mod ballot_calls;
mod cluster_name;
pub mod hint_calls;
pub mod intent;
mod latency;
mod link;
pub mod outbox;
mod peers;
mod quorum;
mod quorum_write;
pub mod reclaiming;
mod tonic_transport;
mod transport;
pub mod tree_wire;
pub mod types_calls;
pub mod wire;
mod witness;

pub use cluster_name::ClusterName;
pub use hint_calls::{DeliveredHint, Grant, HintReceipt};
pub(crate) use link::endpoint;
pub use link::{MAX_MESSAGE_BYTES, WINDOW_BYTES};
pub use peers::{Peer, PeerFailure, Peers};
pub use quorum::Quorum;
pub use quorum_write::{QuorumWrite, Written};
pub use reclaiming::{MAX_TOMBSTONES, NamedTombstone};
pub use tonic_transport::TonicTransport;
pub use transport::Reachability;
#[cfg(any(test, feature = "simulation"))]
pub use transport::{Call, PeerCallError, Replied, Transport};
pub use witness::Witness;

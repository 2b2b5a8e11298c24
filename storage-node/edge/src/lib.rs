//! What the node's client protocols share: HTTP, gRPC and Redis are built on it.
//!
//! | module | owns |
//! |---|---|
//! | [`listener`] | sockets: who may connect, and how many |
//! | [`client_edge`] | admission, deadlines and rights of requests, and their way to the coordinator |
//! | [`request_bytes`], [`answer_bytes`] | memory budgets for requests and responses |
//! | [`contexts`] | signing and verifying causal contexts |
//! | [`headers`] | response headers: the node that answered, and the epoch of its placement |
//! | [`phase`] | the phase of the node's life |
//! | `request_metrics`, `lately`, `traces` | metrics and traces of requests |
//! | `limits` | the configured limits |
//!
//! Leaves to others: decoding and encoding, and carrying requests out (`annulus-cluster`).
#![forbid(unsafe_code)]
// The iteration order of a hash map is random, which would break the repetition of a simulation from its seed.
#![warn(clippy::iter_over_hash_type)]

pub mod answer_bytes;
pub mod client_edge;
pub mod contexts;
pub mod headers;
mod lately;
mod limits;
pub mod listener;
pub mod phase;
pub mod request_bytes;
mod request_metrics;
mod traces;

pub use lately::{Lately, ROW_TIME, Row};
pub use limits::{LEAST_BYTES, Limits};
pub use request_metrics::{Counted, Operation, RequestMetrics};
pub use traces::{Parent, Span, Traces};

//! The node's ports: gRPC and HTTP for clients, Redis, admin, other nodes and other sites, and the sockets behind them.
//!
//! | module | owns |
//! |---|---|
//! | [`listener`] | sockets and connections: limits on their number, timeouts, closing |
//! | [`client_edge`] | what all client protocols share: admission, deadlines, limits, metrics |
//! | `listing` | parsing of requests that list keys |
//! | [`request_bytes`], [`answer_bytes`] | limits on the memory for client requests and answers |
//! | `backlog` | the limit on the memory that unread frames of batch streams keep |
//! | [`contexts`] | signing and verifying causal contexts |
//! | [`http`] | `/kv/…`, `/v1/data/…`, `/v1/types/…` and `/v1/keyspaces` |
//! | [`overview`] | the state of the cluster as this node sees it, as one document |
//! | [`console`] | pages for a browser |
//! | [`grpc`] | `KeyValue`, `Types`, `Ring`, `Keyspaces`, `Cluster`, health, reflection |
//! | [`redis`] | the Redis protocol |
//! | [`admin`] | the operator's service, metrics, liveness, readiness |
//! | [`peer`] | the service for other nodes |
//! | [`sites`] | the service for nodes of other sites |
//! | [`headers`] | headers of answers: the node that answered, and the epoch of its placement |
//! | [`served`] | the service behind a port, and what all client requests have in common |
//! | [`reflection`], [`unserved`] | the list of a port's gRPC services, and the answer to unknown paths |
//! | [`phase`] | the phase of the node's life |
//!
//! Invariant: every request is validated here, once, with errors that name the field; the code behind the ports never
//! sees an invalid request.
//!
//! Leaves to others: carrying requests out (`coordinator`).

pub(crate) mod admin;
pub(crate) mod answer_bytes;
mod backlog;
pub(crate) mod client_edge;
mod console;
pub(crate) mod contexts;
pub(crate) mod grpc;
pub(crate) mod headers;
pub(crate) mod http;
pub(crate) mod listener;
mod listing;
pub(crate) mod overview;
pub(crate) mod peer;
pub(crate) mod phase;
pub(crate) mod redis;
mod reflection;
pub(crate) mod request_bytes;
pub(crate) mod served;
pub(crate) mod sites;
mod unserved;

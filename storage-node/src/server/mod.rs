//! The node's ports: gRPC and HTTP for clients, admin, other nodes and other sites.
//!
//! | module | owns |
//! |---|---|
//! | [`connections`] | HTTP and gRPC connections: timeouts, closing |
//! | `listing` | parsing of requests that list keys |
//! | `backlog` | the limit on the memory that unread frames of batch streams keep |
//! | [`frame_age`] | how long a frame or a batched request was delayed on its way (no I/O) |
//! | [`http`] | `/kv/…`, `/v1/data/…`, `/v1/types/…` and `/v1/keyspaces` |
//! | [`overview`] | the state of the cluster as this node sees it, as one document |
//! | [`console`] | pages for a browser |
//! | [`grpc`] | `KeyValue`, `Types`, `Ring`, `Keyspaces`, `Cluster`, health, reflection |
//! | [`admin`] | the operator's service, metrics, liveness, readiness |
//! | [`peer`] | the service for other nodes |
//! | [`sites`] | the service for nodes of other sites |
//! | [`served`] | the service behind a port, and what all client requests have in common |
//! | [`reflection`], [`unserved`] | the list of a port's gRPC services, and the answer to unknown paths |
//!
//! Invariant: every request is validated here, once, with errors that name the field; the code behind the ports never
//! sees an invalid request.
//!
//! Leaves to others: carrying requests out (`coordinator`).

pub(crate) mod admin;
mod backlog;
pub(crate) mod connections;
mod console;
pub(crate) mod frame_age;
pub(crate) mod grpc;
pub(crate) mod http;
mod listing;
pub(crate) mod overview;
pub(crate) mod peer;
mod reflection;
pub(crate) mod served;
pub(crate) mod sites;
mod unserved;

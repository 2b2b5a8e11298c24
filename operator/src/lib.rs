//! The Annulus operator. It turns a KVCluster into pods, claims, services and a founded ring, and a KVKeyspace into
//! requests to the nodes of its cluster.
//!
//! Owns the custom resources ([`crd`]), the reconcile loops, and the writing of the placement. The operator is the only
//! writer of the placement; with it or the API server down, reads and writes go on. What a placement means is left to
//! `annulus-ring`, when it changes to `annulus-ring-control`, what nodes do to `annulus-node`: the operator sees them
//! through their admin gRPC only.
//!
//! Invariants: it keeps no state but what is in the API and in the nodes; a ring is founded at most once; by itself it
//! deletes no data. It deletes the volume claim of an empty node, if that is wanted, and of a disk that was lost with
//! its machine.
#![forbid(unsafe_code)]

mod api_requests;
mod args;
mod certificates;
mod clock;
mod cluster_controller;
mod context;
pub mod crd;
mod entropy;
#[cfg(test)]
mod fake_api;
#[cfg(test)]
mod fake_clock;
#[cfg(test)]
mod fixtures;
mod generated;
mod http;
mod keyspace_controller;
mod leader_election;
mod lookup;
mod metrics;
pub mod names;
mod node_client;
mod objects;
mod run;
mod status;
mod telemetry;
mod watches;

pub use args::{Args, Command, LogFormat, RunArgs};
pub use generated::generated_files;
pub use run::run;

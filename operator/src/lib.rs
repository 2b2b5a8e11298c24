//! The Annulus operator. It turns a KVCluster into pods, claims, services and a founded ring, and a KVKeyspace into
//! requests to the nodes of its cluster.
//!
//! Owns the custom resources ([`crd`]), the reconcile loops, and the writing of the placement. The operator is the only
//! writer of the placement; with it or the API server down, reads and writes go on. What a placement means is left to
//! `annulus-ring`, when it changes to `annulus-ring-control`, what nodes do to `annulus-node`: the operator sees them
//! through their admin gRPC only.
//!
//! Invariants: it keeps no state but what is in the API and in the nodes; a ring is founded at most once; by itself it
//! deletes no data. It deletes claims and keyspaces where a spec says `Delete`, and the claim of a disk that was lost with
//! its machine, whose volume it retains.
#![forbid(unsafe_code)]

mod api_requests;
mod args;
mod certificates;
mod clock;
mod cluster_controller;
mod context;
pub mod crd;
mod entropy;
mod events;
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
mod role_binding;
mod run;
mod status;
mod telemetry;
mod watches;

pub use args::{Args, Command, LogFormat, RunArgs};
pub use generated::generated_files;
pub use run::run;

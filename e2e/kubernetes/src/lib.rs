//! Tools for the scenarios: black-box tests of Annulus on a real Kubernetes.
//!
//! A scenario (one file in `tests/scenarios/`) sees what a user sees: objects through the API server, keys through a
//! node's HTTP port. So this crate uses none of the project's own types for these: if a field is renamed by accident, a
//! scenario fails. Recorded histories are checked by the same checker as those of the simulations.
//!
//! - [`api_requests`]: counts the operator's requests to the API server.
//! - [`application`]: pods that use a cluster.
//! - [`cluster`]: a Kubernetes to run on (kind, or the network-namespace lab in `lab/`).
//! - [`installation`]: installs images and chart.
//! - [`namespace`]: a separate namespace for every scenario, and evidence when it fails.
//! - [`conditions`]: waits for conditions, with a deadline.
//! - [`kvcluster`]: a `KVCluster` as its user handles it.
//! - [`large_values`]: data that takes a while to move.
//! - [`network_disks`]: disks that outlive their machine.
//! - [`operator`]: finds and kills the operator's pods.
//! - [`picture`]: snapshot of what an operator must not change on its own.
//! - [`plain_http`]: HTTP clients without TLS.
//! - [`programs`]: runs `kubectl`, `helm` and `annulus`, as people do.
//! - [`recorded`]: load whose answers are recorded for the checker.
//! - [`ring`]: the owners of partitions.
//! - [`scaling`]: changes the size of a cluster.
//! - [`upgrade`]: upgrades the operator to other defaults, and sets them back.
//! - [`user`]: applications that use TLS and authenticate.
//! - [`workload`]: writers and readers that keep track of acknowledged writes.
//!
//! Invariant: nothing here waits by sleeping for a fixed time; every wait names a condition and a deadline. Errors are
//! `anyhow`, because only people read them.

pub mod api_requests;
pub mod application;
pub mod artifacts;
pub mod cluster;
pub mod conditions;
pub mod example;
pub mod installation;
pub mod kvcluster;
pub mod large_values;
pub mod namespace;
pub mod network_disks;
pub mod operator;
pub mod picture;
pub mod plain_http;
pub mod programs;
pub mod recorded;
pub mod ring;
pub mod scaling;
pub mod upgrade;
pub mod user;
pub mod workload;

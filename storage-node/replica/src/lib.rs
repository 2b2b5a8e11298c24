//! The parts of a storage node that need no other node: its replicas of keys, its disk, and its clock.
//!
//! | module | owns |
//! |---|---|
//! | [`replica`] | this node's replicas: reads, writes and merges on local storage |
//! | [`types`] | typed values: the operations on them, and their format on disk |
//! | [`hash_tree`] | checksums over a vnode's keys, by which replicas are compared |
//! | [`storage`] | the storage engine and the data directory |
//! | [`keyspace`] | keyspaces: groups of keys with the same rules |
//! | [`clock`], [`entropy`] | time and randomness, passed in so that tests and simulations control them |
//! | [`metrics`](mod@metrics) | how components declare their metrics |
//! | [`latencies`] | the histogram from which all percentiles are taken |
//! | [`watched`] | values whose changes can be awaited |
//! | [`config_fields`] | parsers for single fields of the configuration |
//! | [`versions`] | versions of the data format and of the protocol between nodes |
//! | [`disk_meter`] | measured disk latency |
//! | [`mistake`], [`witness`] | bugs that simulations inject on purpose, and events that are reported to them |
//!
//! Not here: which node owns which replica, and communication with other nodes (`annulus-cluster`).
#![forbid(unsafe_code)]
// The iteration order of a hash map differs between runs, so a simulation could not be repeated from its seed.
#![warn(clippy::iter_over_hash_type)]
#![allow(
    missing_docs,
    unreachable_pub,
    clippy::len_without_is_empty,
    clippy::new_without_default,
    clippy::return_self_not_must_use,
    reason = "the crates of the storage node are one program: nobody else uses this one"
)]

pub mod clock;
pub mod config_fields;
pub mod disk_meter;
pub mod entropy;
pub mod hash_tree;
pub mod keyspace;
pub mod latencies;
pub mod metrics;
pub mod mistake;
pub mod replica;
pub mod storage;
pub mod types;
pub mod versions;
pub mod watched;
pub mod witness;

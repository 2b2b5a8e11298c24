//! How storage nodes work together: everything between the requests that a node accepts and the data on its own disk.
//!
//! | module | owns |
//! |---|---|
//! | [`agreement`] | how nodes agree on the ring's keyspaces, and on which nodes hold each keyspace |
//! | [`hints`] | hinted handoff: writes kept for owners that are down, and their delivery |
//! | [`access`] | authentication and authorization: who may do what |
//! | [`overload`] | admission control: how many requests are let in, and how far background work gives way |
//! | [`coordinator`] | carrying out a request with a quorum of owners |
//! | [`slow_disk`] | detecting disks that work, but slowly |
//! | [`moves`] | this node's part in moving partitions between nodes |
//! | [`membership`] | which other nodes are alive, as far as this one knows |
//! | [`parts`], [`components`] | the parts of a node that all of these work with; how they are assembled |
//! | [`tasks`] | the tasks of a node, and how they are stopped |
//! | [`peer`] | sending requests to other nodes |
//! | [`placement`] | which node owns which partitions in each epoch, kept on this node's disk |
//! | [`responder`] | answering requests from other nodes |
//! | [`reaping`] | removing tombstones and expired values for good |
//! | [`sites`], [`site_notes`] | replication to clusters in other places; what those still lack |
//! | [`rebuild`] | refilling replicas that lost their data from the other owners |
//! | [`antientropy`] | finding and repairing differences between the replicas of a partition |
//! | `backoff` | pauses that double with each failure |
//! | [`net`] | network connections, injected so that simulations can replace them |
//!
//! Leaves to others: what lies on this node's disk (`annulus-replica`); clients, settings and the order in which a node
//! starts and stops (`annulus-node`).
#![forbid(unsafe_code)]
// A hash map's iteration order differs between runs of a simulation with the same seed.
#![warn(clippy::iter_over_hash_type)]
#![allow(
    missing_docs,
    unreachable_pub,
    clippy::len_without_is_empty,
    clippy::new_without_default,
    clippy::return_self_not_must_use,
    reason = "the crates of the storage node are one program: nobody else uses this one"
)]

pub mod access;
pub mod agreement;
pub mod antientropy;
mod backoff;
pub mod components;
pub mod coordinator;
pub mod hints;
pub mod membership;
pub mod moves;
pub mod net;
pub mod overload;
pub mod parts;
pub mod peer;
pub mod placement;
pub mod reaping;
pub mod rebuild;
pub mod responder;
pub mod site_notes;
pub mod sites;
pub mod slow_disk;
pub mod tasks;

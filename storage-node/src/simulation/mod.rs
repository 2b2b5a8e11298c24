//! Simulation of whole clusters in one process and one thread, reproducible from a seed: the real coordinators,
//! replicas and minting rules over simulated disks, clocks and a simulated network.
//!
//! | module | owns |
//! |---|---|
//! | [`chance`] | random numbers that are reproducible from a seed |
//! | [`sim_clock`] | clocks that may be wrong |
//! | [`disk`] | disks: written, synced, lost and damaged data |
//! | [`network`] | links: delayed, lost and duplicated messages, partitions |
//! | [`sim_node`] | a node: its parts, its crashes and restarts |
//! | [`layout`] | owners of keys, and what their disks hold |
//! | [`cluster`] | several nodes under one placement |
//! | [`gossip_ring`] | gossip alone, for rings and durations that are too large for whole nodes |
//! | [`reclaiming`] | ages at which tombstones are removed |
//! | [`observer`] | events that invariants observe |
//! | [`timeline`] | the time since a simulation began |
//! | [`trace`] | the events of a run, for people and as a hash |
//!
//! Invariant: everything runs on one thread, in paused runtimes, and draws random numbers from the seed alone. So a
//! seed produces the same events every time.
//!
//! Leaves to others: the clients, the schedule of faults, the checks, and whole nodes ([`Simulated`]) over a simulated
//! TCP. They are in `e2e/simulation`; `docs/development/simulation.md` explains how to use them.

pub mod chance;
pub mod cluster;
pub mod disk;
pub mod gossip_ring;
pub mod layout;
pub mod network;
pub mod observer;
pub mod reclaiming;
pub mod sim_clock;
pub mod sim_node;
pub mod timeline;
pub mod trace;

pub use crate::node::Simulated;
pub use annulus_cluster::net::{SimulatedAcceptor, SimulatedConnection, SimulatedNetwork};
pub use annulus_cluster::placement::SimFile;
pub use annulus_replica::mistake::{Mistake, Seeded, make};
pub use annulus_replica::witness::{Listening, MintedEvent, late_merges, listen, take_minted};
pub use chance::Chance;
pub use cluster::SimCluster;
pub use disk::{SimDisk, SimEngine, SyncTakes};
pub use gossip_ring::{GossipRing, RingFigures};
pub use layout::{Layout, STRONG_KEYSPACE, UNSYNCED_KEYSPACE, id_of, member, turned};
pub use network::{Network, Way};
pub use observer::{
    Answered, Erased, HintRemoved, HintTaken, Observer, Removed, Served, Unobserved, Wrote,
};
pub use reclaiming::REAP_AGE;
pub use sim_clock::{DRIFTS_BY_AT_MOST_MS, SimClock};
// Under other names, because the checker has a `Found` and a `Written`, too.
pub use annulus_cluster::coordinator::{Found as Seen, Written as Done};
pub use sim_node::{SimNode, Snapshot, Terms, TypedChange};
pub use timeline::Timeline;
pub use trace::Trace;

//! The placement that this node holds: which node owns which partition, in each epoch.
//!
//! | module | owns |
//! |---|---|
//! | [`decision`] | whether an offered placement is accepted (pure) |
//! | [`hearsay`] | which epochs the other nodes report (pure) |
//! | [`fences`] | the oldest epoch that requests about each partition may have (pure) |
//! | [`holding`] | which replicas a node holds, and which have to be equal, during moves (pure) |
//! | [`mod@file`] | the document on disk |
//! | [`storage`] | where the placement is stored durably |
//! | `sim_file` | where a simulated node stores it |
//! | [`mistaken`] | wrong behaviour of the store, for simulations |
//! | `examples` | placements for tests |
//! | [`store`] | the current placement, its installation, and waiting for the next one |
//!
//! Invariants: the epoch held never decreases, not even across a restart. A placement is durable, and the vnodes that
//! it gives this node exist, before anything acts on it. One epoch has one content. An epoch is acknowledged once
//! nothing can be applied here any more that was admitted under an older one, in partitions where the two differ.
//!
//! Leaves to others: making placements (the operator), and spreading them (`peer`, `membership`).

mod decision;
#[cfg(any(test, feature = "simulation"))]
pub mod examples;
mod fences;
mod file;
mod hearsay;
mod holding;
mod mistaken;
#[cfg(feature = "simulation")]
mod sim_file;
mod storage;
mod store;

pub use decision::PlacementRefused;
pub use file::has_other_owners;
pub use holding::{comparable, takes_writes};
#[cfg(feature = "simulation")]
pub use sim_file::SimFile;
pub use storage::PlacementStorage;
pub use store::{InUse, InstallError, PlacementStore};

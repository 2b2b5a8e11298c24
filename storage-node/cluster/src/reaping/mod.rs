//! Reaping: removes tombstones once nothing can bring the deleted keys back, and the bytes of expired values; deletes
//! keys whose members are all removed. The rules, and why they are sufficient: `docs/design/replication.md`.
//!
//! | module | owns |
//! |---|---|
//! | [`turn`] | which owner handles a tombstone (pure) |
//! | [`candidate`] | groups tombstones that are handled together (pure) |
//! | [`phases`] | what the owners' answers permit, and when (pure) |
//! | [`waiting`] | the rounds between their two phases (pure) |
//! | [`unfinished`] | continues partitions with much to do, without keeping the others waiting (pure) |
//! | [`whole_passes`] | which passes read all data, and not only where something may be found (pure) |
//! | [`tally`] | counts what could be removed, and what prevents it |
//! | [`reaper`] | the driver: scans this node's vnodes, and carries out the two phases |
//! | [`emptied`] | deletes keys whose members are all removed |
//! | [`owners`] | one owner's part of a phase, on this node or another |
//! | [`site_phases`] | what the answers of other sites permit, and when (pure) |
//! | [`with_sites`], [`for_sites`] | the two phases at other sites: asking them; answering them |
//! | [`histories`] | records which sites take part, so that the others are refused later |
//! | [`metrics`] | metrics for monitoring |
//!
//! Invariants:
//! - an owner removes a tombstone only after all owners held the same one durably, under one placement, and after every
//!   request that was running then has ended; in a shared keyspace, these are the owners and requests of all sites;
//! - reaping itself creates no versions: keys without members are deleted by the coordinator, as for a client; the dot
//!   of an expired value stays until its key is removed;
//! - reaping is limited in bytes and keys per second, and in the memory of rounds that wait.
//!
//! Leaves to others: the steps on the local replica (`replica`), the messages (`peer`), which nodes are alive
//! (`membership`), and whether a key really has no members (`coordinator`).

mod candidate;
mod emptied;
mod for_sites;
mod histories;
mod metrics;
mod owners;
mod phases;
mod reaper;
mod site_phases;
mod tally;
pub mod turn;
mod unfinished;
mod waiting;
mod whole_passes;
mod with_sites;

#[cfg(test)]
mod lives_test;
#[cfg(test)]
mod site_lives_test;

pub use for_sites::ForSites;
pub use metrics::ReapingMetrics;
pub use reaper::{Pace, Reaper};
pub use tally::{ReapingReport, ReapingStatus};

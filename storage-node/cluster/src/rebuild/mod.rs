//! Rebuilds replicas: a vnode that lost its data, is damaged or is new is filled from the partition's other owners. It
//! serves once it has everything that it should hold.
//!
//! | module | owns |
//! |---|---|
//! | `driver` | rebuilds one vnode after the other, as long as any needs it |
//! | `fetch` | copies another node's states page by page; also used by `moves` |
//! | `job` | a vnode that is repaired, and the owners that it needs |
//! | `around_damage` | skips what a source can't read; those leaves are unproven unless this node has the same already |
//! | `proving` | gets unproven leaves from other owners |
//! | `losses` | what can't be repaired, and a person's decision to do without it |
//! | `horizon` | keeps deleted keys of older disks out |
//! | `spared` | checks whether the other owners have everything that a damaged database holds |
//!
//! When a replica is complete is decided in `replica::rebuilding` (pure); the changes on disk are in `replica::stage`.
//!
//! Invariants:
//! - a vnode gives up damaged data only while N-W+1 other owners serve. They are asked after the vnode has stopped
//!   serving: if two vnodes try this at the same time, each sees that the other has stopped, and neither gives up what
//!   the other needs. Until then only the damaged keys are unavailable;
//! - if more than [`RebuildOptions::most_damaged`] vnodes are damaged at a time, the disk counts as lost, and all
//!   vnodes give up their data, each by the same rule;
//! - nothing is copied from other owners before every request has ended that may have relied on the lost data: its
//!   writes are then on the other owners, or were never acknowledged;
//! - a page counts as copied once its states are merged and in the log. A key that can't be read or merged holds up no
//!   other: the vnode refuses only its leaf;
//! - copying gives way to this node's clients ([`BackgroundClass::Stream`](crate::overload::BackgroundClass)), but
//!   never stops entirely.
//!
//! A `new` vnode does not wait for earlier requests, because none counted on it. It may also serve after it has read
//! all other owners, even if these are new too: this is how a ring begins whose nodes missed its first epoch. Only a
//! `new` or `older` vnode merges states of a source that does not serve, because those may have been deleted since.
//! Each source is read in full, equal leaves included: trees leave out values, and the first source may have dropped
//! some by a wrong clock.
//!
//! An `older` vnode that finds too few serving owners adds what all the others have to its own data, that of a move's
//! leaver included. It waits for an owner that never answers, even one that was given up, because that disk may return
//! with writes that only it has. An owner that has met damage does not count as serving, so two damaged replicas never
//! rely on each other. A damaged vnode keeps its data while its disk has no space to fill it again, because most of it
//! is still served; an `older` one does not, because it answers nothing.
//!
//! Leaves to others: detecting damage (`replica`), lost databases (`storage::lost_database`).

mod around_damage;
mod driver;
mod fetch;
mod horizon;
mod job;
mod losses;
mod proving;
mod spared;

use std::sync::Arc;
use std::time::Duration;

use annulus_replica::metrics;
use annulus_ring::{PartitionId, Placement};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

pub use driver::Rebuilder;
pub use fetch::{CopyFetcher, Fetched};
pub use job::Repairs;
pub use losses::Loss;
pub use spared::OtherCopies;

/// Settings for rebuilding vnodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RebuildOptions {
    /// Rate limit for states that are copied from other nodes, in bytes per second.
    pub bytes_per_second: u64,
    /// Most bytes of states in one page.
    pub page_bytes: u64,
    /// Average pause before a failed attempt is repeated.
    pub retry: Duration,
    /// Longest time that any request may take.
    pub longest_request: Duration,
    /// Most damaged vnodes at a time. With more, the whole disk counts as lost.
    pub most_damaged: usize,
}

/// A replica that is being filled, under one placement.
#[derive(Debug, Clone)]
pub struct CopyId {
    pub placement: Arc<Placement>,
    pub partition: PartitionId,
    pub incarnation: u64,
}

metrics! {
    /// Metrics of rebuilding. Clones share the same values.
    pub struct RebuildMetrics {
        /// Vnodes that are damaged, or being rebuilt, and do not answer for all of their keys.
        unsound: Gauge as "vnodes_unsound",
        /// Vnodes that gave up damaged data.
        given_up: Counter as "vnodes_given_up",
        /// Times that the number of damaged vnodes made the node rebuild all of them.
        disks_lost: Counter as "disks_lost",
        /// Vnodes that serve after they were rebuilt.
        made_whole: Counter as "vnodes_made_whole",
        /// Keys taken from other owners.
        keys: Counter as "rebuild_keys",
        /// Bytes of states taken from other owners.
        bytes: Counter as "rebuild" in Bytes,
    }
}

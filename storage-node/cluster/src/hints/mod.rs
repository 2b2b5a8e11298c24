//! Hinted handoff and the sloppy quorum: writes that are kept for owners that are down, and their delivery.
//!
//! | module | owns |
//! |---|---|
//! | [`record`] | a hint on disk: its key, its format, when it expires (pure) |
//! | [`backlog`] | how much is kept for each target, and which hints are dropped (pure) |
//! | [`credit`] | the receiver's permission to send hints, in bytes (pure) |
//! | [`attempts`] | when to try to deliver to an owner (pure) |
//! | `sweeps` | when the hints for a target that is away are read (pure) |
//! | [`mod@fallbacks`] | which nodes stand in for an owner (pure) |
//! | [`marks`] | partitions at other nodes that lack writes for which there is no hint (pure) |
//! | [`limits`] | limits on the hints' size, age and rate of delivery |
//! | [`store`] | the driver that stores and removes hints, and sets marks |
//! | [`receiver`] | the driver that accepts hints from other nodes |
//! | [`replayer`], [`delivery`] | the driver that delivers hints: one task per target; one page of its hints |
//! | [`mistaken`] | wrong behaviour of sender and receiver, for simulations |
//! | [`metrics`] | metrics for monitoring |
//!
//! A hint is the full state of one key for one target node. A later hint for the same key replaces it. Hints are stored
//! in the engine, and written by the partition's committer under the group's fsync
//! (`docs/design/decisions.md`).
//!
//! Invariants:
//! - an ordinary hint is optional: it may be dropped, and then its partition is marked as in need of repair at that
//!   target; a sloppy one was counted for an acknowledgement, and is dropped only once a later tombstone was removed;
//! - the receiver accepts no ordinary hint whose write is older than the time to live, by the write's own timestamp;
//! - a delivery only merges states, under a deadline and the placement's epoch; it never creates versions;
//! - a hint is removed once it is durable at its target, and only if it was not replaced since it was sent.
//!
//! Leaves to others: which nodes are alive (`membership`), comparing replicas (anti-entropy).

mod attempts;
mod backlog;
mod credit;
mod delivery;
mod fallbacks;
mod limits;
mod marks;
mod metrics;
mod mistaken;
mod receiver;
mod record;
mod replayer;
mod store;
mod sweeps;

pub use backlog::TargetBacklog;
pub use fallbacks::fallbacks;
pub use limits::HintLimits;
pub use marks::MarkNumber;
pub use metrics::HintMetrics;
#[cfg(feature = "simulation")]
pub use record::{Hint, hint_target};
pub use replayer::Replayer;
pub use store::{HintParts, Hints, KeepFor};

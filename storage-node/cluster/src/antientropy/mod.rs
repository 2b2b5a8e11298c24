//! Anti-entropy: finds and repairs differences between the replicas of a partition, whatever caused them.
//!
//! | module | owns |
//! |---|---|
//! | [`exchange`] | one comparison of two replicas, step by step (pure) |
//! | `schedule` | which comparison is due next (pure) |
//! | `comparison` | the driver of one exchange |
//! | `parts` | finds differences in a leaf with very many keys (pure) |
//! | `runner` | the driver of the schedule: one comparison at a time |
//! | `scrub` | reads stored data, and compares it with its hash tree |
//! | `settings` | how often comparisons and scrubs run, and how fast |
//! | `mistaken` | wrong behaviour of a comparison, for simulations |
//! | `metrics` | metrics for monitoring |
//!
//! Invariants:
//! - the stored hash tree matches the stored data after any crash (I18): both change in one batch (`replica`);
//! - the tree covers only clocks and dots, so values and expiry times never make replicas differ (I20);
//! - only keys that differ in the same way twice are repaired; repairs use the same merge as every replica write, under
//!   the partition's epoch and a deadline, and never create versions;
//! - it uses at most the configured bytes per second, and runs one comparison at a time;
//! - partitions for which hints were dropped (`hints`) are compared at once, and stay marked until that succeeds.
//!
//! A node that is asked works on four requests at a time. Further ones wait, and are refused only after half of their
//! time, because a refusal ends the whole comparison. Once a full disk has refused a value, the exchange sends it only
//! tombstones, and a full node fetches only keys that it has.
//!
//! Leaves to others: the tree (`hash_tree`) and its storage (`replica`), the messages and which nodes can be reached
//! (`peer`).

pub mod exchange;

mod comparison;
mod metrics;
mod mistaken;
mod parts;
mod runner;
mod schedule;
mod scrub;
mod settings;

pub use comparison::{Comparison, ComparisonError, Purpose};
pub use metrics::AntiEntropyMetrics;
pub use runner::AntiEntropy;
pub use schedule::{ComparisonStatus, Reason};
pub use scrub::{Scrub, ScrubMetrics, ScrubSettings};
pub use settings::Settings;

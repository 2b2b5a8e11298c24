//! Decides who belongs to a ring and what has to be done next, for the operator and for programs that play its part.
//!
//! [`next`] looks at what is recorded and what the nodes report *now*, and names one step. It remembers nothing: if the
//! process is killed between any two writes, its successor continues in the same way. Everything here is a function of
//! its arguments: no I/O, and no time but the one handed in.
//!
//! Invariant: a ring is founded at most once. It is founded only when every node that is to belong to it says itself
//! that it holds no placement, and only through the creation of the record, which succeeds once. A placement that any
//! node holds wins over founding, and a ring that was founded before wins over an empty disk. How a founded ring
//! changes is decided in `moving`.

#![forbid(unsafe_code)]
// The iteration order of a hash map differs between runs, even with the same simulation seed.
#![warn(clippy::iter_over_hash_type)]

mod adopting;
mod availability;
mod cuts;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
mod founding;
mod machine_spread;
mod moving;
mod report;
mod step;
mod view;

pub use adopting::strangers;
pub use availability::{
    Availability, NO_ZONE, ZoneSpread, availability, partitions_short, zone_spread,
};
pub use cuts::Cuts;
pub use founding::{FoundingError, found};
pub use machine_spread::{MachineSpread, machine_spread};
pub use moving::{
    Kind, Losses, Moving, Phase, PlanSummary, Remaining, is_displaced, is_owner, losses,
};
pub use report::{HeldPlacement, MoveProgress, MovesReport, NodeReport};
pub use step::{Blocked, Finding, Plan, Step, next};
pub use view::{Desired, Observed, ObservedNode, Seat};

#[cfg(test)]
mod tests;

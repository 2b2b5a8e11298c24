//! Checks recorded histories of operations against the guarantees of the store.
//!
//! | module | owns |
//! |---|---|
//! | [`Operation`], [`Record`] | recorded data: operations with their attempts, states at rest, placements, epochs |
//! | [`StrongOperation`] | operations on keys of `strong` keyspaces, whose owners agree on each change |
//! | [`json_lines`] | recordings as files |
//! | [`History`] | a validated recording, with its tolerances |
//! | [`rules`] | the guarantees, one per file; [`check_all`] |
//! | [`Coverage`] | how much of a history the rules can judge |
//! | [`report`] | violations for people |
//! | [`copies`] | whether the owners of a key hold the same |
//!
//! Soundness first: a rule reports a violation only if no correct run could have produced the recording. An operation
//! with the outcome `unknown` may take effect at any later time or never; a request may have become two events; clocks
//! are wrong by up to the [`Tolerance`]. Facts that the recording leaves out (a dot, a context, an owner's state) are
//! not judged. `docs/development/simulation.md` describes the rules.
//!
//! The crate is pure: no clock, no network, no randomness. Others record the histories and cause the faults.

#![forbid(unsafe_code)]

mod as_of;
mod causality_text;
pub mod copies;
mod coverage;
mod due;
mod history;
pub mod json_lines;
mod key_history;
mod look;
mod operation;
mod record;
mod removed;
mod replacement;
pub mod report;
pub mod rules;
mod strong;
mod violation;

pub use coverage::Coverage;
pub use history::{History, HistoryError, Tolerance};
pub use operation::{
    Attempt, Consistency, Deleted, Event, Found, KeyName, Kind, Operation, OperationId, Outcome,
    Policy, RequestName, Shown, ValueId, Verdict, Written, minted_dot,
};
pub use record::{FinalState, HeldSibling, HeldState, KeyspacePromise, NodeEpoch, Record};
pub use report::Report;
pub use rules::{check_all, check_and_count};
pub use strong::{ChangeOutcome, StrongCondition, StrongKind, StrongOperation};
pub use violation::{Rule, Violation};

//! Simulations of whole nodes as in production (gRPC to clients, gRPC between nodes, admin port) over a simulated TCP
//! (turmoil), with simulated disks and clocks, in one thread from one seed. Slower than `tests/simulation`, but closer
//! to production: connections really break, hang and come back. See `docs/simulation.md`.
//!
//! | file | owns |
//! |---|---|
//! | [`plan`] | parameters of a run, drawn from its seed |
//! | [`wire`] | the nodes' connections over turmoil |
//! | [`machine`] | the machine of one node: its runs, its disk |
//! | [`world`] | all machines, the network and time |
//! | [`operator`] | a model of the operator, which distributes placements |
//! | [`clients`], [`calls`] | the clients; their gRPC |
//! | [`faults`] | the schedule of faults |
//! | [`convergence`] | checks that the copies become equal after the faults |
//! | [`still_clock`] | stops the system's clock |
//! | [`panics`] | detects panics, which would end a real process |
//! | [`run`] | runs one simulation from its plan to the result |
//! | [`seeds`], [`scenarios`], [`mistakes`] | the tests |
//! | [`sites`] | the same for several clusters that share keyspaces |
//! | [`backups`] | the same for backups, and their restore into another cluster |
//!
//! Requests, recording, checks and invariants are those of `tests/simulation`, from the same files.

#![warn(clippy::iter_over_hash_type)]

#[path = "../simulation/asking.rs"]
mod asking;
mod backups;
#[path = "../simulation/broken.rs"]
mod broken;
mod calls;
mod clients;
mod convergence;
#[path = "../simulation/copies.rs"]
mod copies;
mod faults;
#[path = "../simulation/invariants/mod.rs"]
mod invariants;
#[path = "../simulation/judgement.rs"]
mod judgement;
mod machine;
mod mistakes;
mod operator;
#[path = "../simulation/outside.rs"]
mod outside;
mod panics;
mod plan;
#[path = "../simulation/recording.rs"]
mod recording;
mod run;
mod scenarios;
mod seeds;
#[path = "../simulation/session.rs"]
mod session;
mod sites;
mod still_clock;
mod wire;
mod world;

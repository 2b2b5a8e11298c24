//! Simulations of whole nodes as in production (gRPC to clients, gRPC between nodes, admin port) over a simulated TCP
//! (turmoil), with simulated disks and clocks, in one thread from one seed. Slower than `tests/simulation`, but closer
//! to production: connections really break, hang and come back. See `docs/development/simulation.md`.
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

mod backups;
mod calls;
mod clients;
mod convergence;
mod faults;
mod machine;
mod mistakes;
mod operator;
mod panics;
mod plan;
mod run;
mod scenarios;
mod seeds;
mod sites;
mod still_clock;
mod wire;
mod world;

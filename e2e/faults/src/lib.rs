//! Runs real node processes under real faults, and checks their history with the same checker as the simulations.
//!
//! | module | owns |
//! |---|---|
//! | [`plan`], [`fault`], [`chance`] | the schedule of faults, drawn from a seed; pure |
//! | [`run`] | a complete run: setup, clients and faults, healing, judgement |
//! | [`beside`] | how much background work slows down clients |
//! | [`throttle`] | whether moves keep to their rate limit |
//! | [`increments`] | counters that clients increment while nodes are killed and one joins |
//! | [`outage`] | a long outage of one node, and how its copies recover |
//! | `conductor` | starts and ends faults at their times |
//! | `damage`, `disk`, `rebuild` | damaged, full and replaced disks |
//! | `network`, `wall_clock`, `node_process` | the targets of faults: links, clocks and processes |
//! | [`isolation`], `site`, `view`, `founding`, `ring`, `reshape` | namespaces, addresses, the ring and its members |
//! | `workload`, `filling`, `values`, `recording` | clients and their recorded answers |
//! | `convergence`, `copies`, `count`, [`judge`] | the nodes' final copies; the rules |
//! | `admin`, `command`, `clock` | calls to the nodes' admin ports; programs of the system; the time |
//!
//! Invariants: everything that a run creates is inside its own namespaces. Every fault ends. Everything that depends on
//! the seed is decided before anything runs; what happens then also depends on the machine, so a seed repeats the plan
//! of a run exactly, but not its events.
//!
//! Leaves to others: the rules (`annulus-checker`), how a ring is founded and changed (`annulus-ring-control`), and
//! finer, reproducible faults (the simulation).

#![forbid(unsafe_code)]

mod admin;
pub mod beside;
pub mod chance;
mod clock;
mod command;
mod conductor;
mod convergence;
mod copies;
mod count;
mod damage;
mod disk;
pub mod fault;
mod filling;
mod founding;
pub mod increments;
pub mod isolation;
pub mod judge;
mod network;
mod node_process;
pub mod outage;
pub mod plan;
mod rebuild;
mod recording;
mod reshape;
mod ring;
pub mod run;
mod site;
pub mod throttle;
mod values;
mod view;
mod wall_clock;
mod workload;

pub use site::Engine;

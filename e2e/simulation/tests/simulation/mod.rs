//! Simulations of whole clusters in one thread from one seed: real node code under faults, checked while it runs and at
//! its end. `docs/development/simulation.md` explains how to write a scenario and read a failure.
//!
//! | file | owns |
//! |---|---|
//! | [`plan`] | parameters of a run, drawn from its seed |
//! | `run` | one run from its plan to its result |
//! | [`workload`] | the clients |
//! | [`cold_keys`] | a client of keys that are left alone for a while |
//! | [`contenders`] | clients of `strong` keys, on whose value the owners agree |
//! | [`typed`] | clients of counters, sets and lists |
//! | [`faults`], [`losses`] | the schedule of faults; faults that lose data |
//! | [`wishes`] | the ring's spec, which people change |
//! | [`operator`], [`api_server`] | models of the operator and of the API server |
//! | [`convergence`], [`calm`] | checks that the cluster recovers after the faults |
//! | [`minted`] | the dots that were minted, for the history |
//! | [`seeds`], [`many`] | tests with many seeds, one seed, or one seed twice |
//! | [`shrink`] | reduces a failure to fewer faults |
//! | [`scenarios`] | combinations of faults that random seeds may miss |
//! | `damaged_source`, `replaced`, `two_losses` | tests of a lost copy beside damage, a cut, or a second loss |
//! | `many_copies` | tests of two lost disks at once among four or five copies |
//! | `unrecognised_disks` | tests of older disks that serve while the node that knows better is cut off |
//! | `horizons` | tests that old disks and hints bring no key back whose tombstone is gone |
//! | `lost_answers` | tests that a write takes effect once although its owner's answer is lost |
//! | `partial_cut` | tests of two owners that do not reach each other |
//! | [`gossip`] | gossip alone, for a day or in large rings |
//! | [`slow_disks`] | tests that nodes find out which disk is slow |
//! | [`hung_disk`] | tests that a hanging disk delays no other node |
//! | [`narrow_ways`] | tests that a node behind a slow link is not declared dead |
//! | [`mistakes`] | tests that deliberate mistakes are found |
//! | [`strong`] | runs with `strong` keys, and deliberate mistakes in their code |

mod api_server;
mod calm;
mod cold_keys;
mod contenders;
mod convergence;
mod damaged_source;
mod faults;
mod gossip;
mod horizons;
mod hung_disk;
mod losses;
mod lost_answers;
mod many;
mod many_copies;
mod minted;
mod mistakes;
mod narrow_ways;
mod operator;
mod partial_cut;
mod plan;
mod replaced;
mod run;
mod scenarios;
mod seeds;
mod shrink;
mod slow_disks;
mod strong;
mod two_losses;
mod typed;
mod unrecognised_disks;
mod wishes;
mod workload;

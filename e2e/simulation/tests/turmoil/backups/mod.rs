//! Simulations of backups. The code of the `annulus` command copies whole nodes into a place in memory, and restores them
//! into a cluster of another shape.
//!
//! | file | owns |
//! |---|---|
//! | [`place`] | a place for backups that is slow, and fails |
//! | [`tool`] | making, reading and restoring backups over the simulated network |
//! | [`promises`] | what must hold of backups |
//! | [`storms`] | runs from seeds, with the faults of a single cluster |
//! | [`scenarios`] | fixed sequences, each with the mistakes that it must find |

mod place;
mod promises;
mod scenarios;
mod storms;
mod tool;

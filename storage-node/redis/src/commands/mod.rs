//! The commands on data, one file for each kind of value. `table` describes each command and names its function.
//! Commands that differ only in an end, a unit or the like share a function, which gets that from the table.
//!
//! If a command reads a value first and then writes it, the write only happens if nobody has changed the value
//! meanwhile (`Store::rewrite`), or a comment explains why this is not needed.

pub(super) mod bits;
pub(super) mod expiry;
pub(super) mod hashes;
pub(super) mod keys;
pub(super) mod lists;
pub(super) mod members;
pub(super) mod pops;
mod samples;
pub(super) mod scans;
pub(super) mod scripts;
pub(super) mod sets;
pub(super) mod sorted_sets;
pub(super) mod strings;
pub(super) mod waiting;

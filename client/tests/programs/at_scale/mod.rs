//! Sites and backups on real processes, with the sizes, times and limits that they are designed for.
//!
//! These tests take minutes and measure, so they only run when asked for: `cargo xtask bench sites backups`. They print
//! their figures, and fail if one misses its limit. See `docs/performance.md`.
//!
//! | file | owns |
//! |---|---|
//! | [`load`] | writing and reading many keys; a steady client |
//! | [`group`] | local rings that are sites of each other |
//! | [`sites`], [`backups`], [`failing_backups`] | the tests |
#![allow(clippy::disallowed_methods, reason = "these measure real time")]

mod backups;
mod failing_backups;
mod group;
mod load;
mod sites;

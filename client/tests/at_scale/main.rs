//! Sites and backups on real processes, with the sizes, times and limits that they are designed for.
//!
//! These tests take minutes and measure, so they only run when asked for: `cargo xtask bench sites backups`. They print
//! their figures, and fail if one misses its limit. See `docs/benchmarks.md`.
//!
//! | file | owns |
//! |---|---|
//! | [`load`] | writing and reading many keys; a steady client |
//! | [`group`] | local rings that are sites of each other |
//! | [`sites`], [`backups`], [`failing_backups`] | the tests |
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, in its helpers too; these measure real time"
)]

mod backups;
#[path = "../dev_process/mod.rs"]
mod dev_process;
mod failing_backups;
mod group;
mod load;
#[path = "../../../e2e/kubernetes/src/long_way.rs"]
#[allow(unreachable_pub, reason = "it is a part of a library there")]
mod long_way;
mod sites;

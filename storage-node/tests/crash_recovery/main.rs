//! Tests of crashes, torn logs and damaged files, with real processes, real files and RocksDB.
#![expect(clippy::unwrap_used, reason = "a test ends where it can't go on")]

mod child;
mod damaged_files;
mod files;
mod killed;
mod log_gaps;
mod lost_database;
mod node;
mod torn_log;

annulus_test_support::no_destructors!();

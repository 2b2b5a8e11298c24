//! Tests of crashes, torn logs and damaged files, with real processes, real files and RocksDB.
#![expect(clippy::unwrap_used, reason = "a test ends where it can't go on")]

mod child;
mod damaged_files;
mod files;
mod killed;
mod log_gaps;
mod lost_database;
#[path = "../no_destructors/mod.rs"]
mod no_destructors;
mod node;
#[path = "../one_node/mod.rs"]
mod one_node;
mod torn_log;

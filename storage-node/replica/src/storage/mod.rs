//! Storage: the engine, the data directory, and recovery after crashes.
//!
//! | module | owns |
//! |---|---|
//! | [`engine`] | the trait of a storage engine, and its guarantees |
//! | [`rocks`], [`rocks_options`] | RocksDB behind that trait, and its options |
//! | `rocks_error` | what RocksDB's errors mean |
//! | `record_cache` | records that were used lately, which are found without RocksDB |
//! | [`memory`] | an engine without a disk, for tests and trials |
//! | `test_engine` | an engine whose log waits or fails as a test says |
//! | `conformance` | the test suite that every engine passes |
//! | [`key_encoding`] | the stored form of keys: ordered by partition, then by hash |
//! | `per_partition` | the keys of the node's own records of which each partition has one |
//! | [`sum_block`] | blocks of hash trees, and how an engine merges changes into them |
//! | [`data_dir`] | the directory: its lock, its format version, the node's identity |
//! | [`atomic_file`] | small files that are replaced atomically |
//! | [`mirrored_file`] | such files with two checksummed copies of their content |
//! | `cursor` | reads a long range in pages |
//! | [`recovery`] | whether the last run ended cleanly; the restart count |
//! | [`high_water`] | a mark of how much of the log was on disk, to detect a later loss |
//! | [`free_space`], `reserve` | free space on the disk, and what the node stops when it runs out |
//! | [`lost_database`] | replaces a database that is damaged, and keeps the old one |
//! | [`store`] | all of these, opened together |
//! | [`bounded_queue`] | the queue between async callers and storage threads |
//! | [`io_pool`] | threads for blocking reads, with a bounded queue |
//! | `pace` | the speed of a simulated disk (simulation only) |
//!
//! Invariant: no code outside this folder uses RocksDB directly, and nobody calls an engine from an async worker,
//! except for lookups that stay in memory.
//!
//! Not here: the meaning of the values (`replica`).

pub mod atomic_file;
pub mod bounded_queue;
#[cfg(any(test, feature = "simulation"))]
pub mod conformance;
mod cursor;
pub mod data_dir;
pub mod engine;
pub mod free_space;
pub mod high_water;
pub mod io_pool;
pub mod key_encoding;
pub(crate) mod log_history;
pub mod lost_database;
pub mod memory;
pub mod mirrored_file;
#[cfg(feature = "simulation")]
pub mod pace;
mod per_partition;
mod record_cache;
pub mod recovery;
mod reserve;
pub mod rocks;
mod rocks_error;
pub mod rocks_options;
pub mod store;
pub mod sum_block;
#[cfg(any(test, feature = "simulation"))]
pub mod test_engine;

pub use atomic_file::FileError;
pub(crate) use cursor::Cursor;
pub use data_dir::{DataDir, DataDirError};
pub use engine::{
    Batch, Change, Direction, Engine, EngineError, EngineEstimates, Entry, InMemory, KeyRange,
    Persistence, ScanLimit, Space,
};
pub use log_history::LogPosition;
pub use memory::MemoryEngine;
pub(crate) use per_partition::PerPartition;
pub use rocks::RocksEngine;
pub use rocks_options::{Compaction, RocksOptions};
pub use store::{Store, StoreError};
pub use sum_block::{Sum, SumBlock};

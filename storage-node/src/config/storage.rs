//! Settings of the storage engine, of rebuilding lost copies and of detecting a slow disk.

use std::time::Duration;

use annulus_cluster::overload::within_memory_limit;
use annulus_cluster::rebuild::RebuildOptions;
use annulus_cluster::slow_disk::SlowDiskRules;
use annulus_replica::storage::free_space::FreeSpaceSteps;
use annulus_replica::storage::{Compaction, RocksOptions};
use serde::Deserialize;

use super::{ConfigError, fields, refuse};

/// Largest page of states in bytes; only a page with a single larger state exceeds it.
const MAX_PAGE_BYTES: u64 = 4 << 20;

/// Settings of the storage engine, of rebuilding lost copies and of detecting a slow disk.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Storage {
    /// Storage engine. Default `rocksdb`.
    pub engine: EngineKind,
    /// RocksDB's compaction style. Default `leveled`; `universal` needs more than half of the disk free.
    pub compaction: Compaction,
    /// Size of RocksDB's write buffer in bytes. Default 64 MiB. Each start takes up to a quarter less, so that nodes
    /// flush at different times.
    pub memtable_bytes: usize,
    /// Size of RocksDB's block cache in bytes. Default 256 MiB.
    pub block_cache_bytes: usize,
    /// Size of the cache of records that were read or written lately, in bytes. Default 192 MiB; 0 keeps none.
    pub record_cache_bytes: usize,
    /// Smallest value, in bytes, that is kept in a blob file. Default 16 KiB; null keeps all values in the LSM tree.
    pub blob_min_bytes: Option<u64>,
    /// Steps of free disk space below which the node stops certain work.
    pub free_space: FreeSpaceSteps,
    /// Rebuilding of copies that lost their data.
    pub rebuild: Rebuild,
    /// Rules by which this node's disk counts as slow compared with the others.
    pub slow_disk: SlowDiskRules,
}

/// Rebuilding of copies that lost their data, from other owners.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Rebuild {
    /// Bytes of states fetched per second, for all vnodes together. Default 32 MiB.
    pub bytes_per_second: u64,
    /// Size of one page of states in bytes; 4 MiB at most. Default 1 MiB.
    pub page_bytes: u64,
    /// Pause before a failed attempt is retried. Default 1s.
    #[serde(deserialize_with = "fields::duration")]
    pub retry: Duration,
    /// Most damaged vnodes at a time that are rebuilt one by one; with more, the whole disk counts as lost. Default 3.
    pub most_damaged: usize,
    /// How long a damaged database that was set aside is kept; longer while any copy is incomplete, unless that needs
    /// its space. Default 7d.
    #[serde(deserialize_with = "fields::duration")]
    pub keep_damaged: Duration,
}

impl Default for Rebuild {
    fn default() -> Self {
        Self {
            bytes_per_second: 32 << 20,
            page_bytes: 1 << 20,
            retry: Duration::from_secs(1),
            most_damaged: 3,
            keep_damaged: Duration::from_hours(7 * 24),
        }
    }
}

/// Storage engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EngineKind {
    /// RocksDB, on disk.
    Rocksdb,
    /// In memory, for tests: the data is lost when the process ends.
    Memory,
}

impl Default for Storage {
    fn default() -> Self {
        let usual = RocksOptions::default();
        Self {
            engine: EngineKind::Rocksdb,
            compaction: usual.compaction,
            memtable_bytes: within_memory_limit(usual.memtable_bytes >> 20),
            block_cache_bytes: within_memory_limit(usual.block_cache_bytes >> 20),
            record_cache_bytes: within_memory_limit(usual.record_cache_bytes >> 20),
            blob_min_bytes: usual.blob_min_bytes,
            free_space: usual.free_space,
            rebuild: Rebuild::default(),
            slow_disk: SlowDiskRules::default(),
        }
    }
}

impl Storage {
    /// Returns the options for rebuilding copies. `longest_request` is the longest timeout that a request may have.
    pub(crate) fn rebuild_options(&self, longest_request: Duration) -> RebuildOptions {
        RebuildOptions {
            bytes_per_second: self.rebuild.bytes_per_second,
            page_bytes: self.rebuild.page_bytes,
            retry: self.rebuild.retry,
            longest_request,
            most_damaged: self.rebuild.most_damaged,
        }
    }

    pub(crate) fn rocks_options(&self) -> RocksOptions {
        RocksOptions {
            compaction: self.compaction,
            memtable_bytes: self.memtable_bytes,
            block_cache_bytes: self.block_cache_bytes,
            record_cache_bytes: self.record_cache_bytes,
            blob_min_bytes: self.blob_min_bytes,
            free_space: self.free_space,
            ..RocksOptions::default()
        }
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if self.memtable_bytes < 1 << 20 {
            return refuse("storage.memtable_bytes", "must be 1 MiB or more");
        }
        if self.block_cache_bytes < 1 << 20 {
            return refuse("storage.block_cache_bytes", "must be 1 MiB or more");
        }
        if !self.free_space.are_in_order() {
            let reason = "its percentages must fall from one step to the next, and end above 0";
            return refuse("storage.free_space", reason);
        }
        let rebuild = self.rebuild;
        let has_pages = (1..=MAX_PAGE_BYTES).contains(&rebuild.page_bytes);
        if rebuild.bytes_per_second == 0 || !has_pages || rebuild.retry.is_zero() {
            let reason = "rate and retry must be more than 0, page_bytes 1 to 4194304";
            return refuse("storage.rebuild", reason);
        }
        if self.slow_disk.factor < 2 || self.slow_disk.every.is_zero() {
            let reason = "factor must be 2 or more, every more than 0";
            return refuse("storage.slow_disk", reason);
        }
        Ok(())
    }
}

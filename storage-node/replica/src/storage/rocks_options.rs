//! The options of RocksDB, with reasons. `docs/design/storage.md` decides everything about the log.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ChecksumType, DBCompactionStyle,
    DBCompressionType, DBRecoveryMode, FifoCompactOptions, LogLevel, MergeOperands, Options,
};

use super::engine::Space;
use super::free_space::FreeSpaceSteps;
use super::sum_block;

/// Filter bits per key: for about 1 % of lookups of absent keys, a block is read for nothing.
const FILTER_BITS_PER_KEY: f64 = 10.0;
/// Share of a memtable spent on a filter for lookups of absent keys.
const MEMTABLE_FILTER_RATIO: f64 = 0.02;
/// Size of data blocks, in bytes; 16 KiB halves the index at a small cost per cached lookup.
const BLOCK_BYTES: usize = 16 * 1024;
/// Version of RocksDB's table format. A later RocksDB would choose a later one, which earlier ones can't read.
const TABLE_FORMAT: i32 = 7;
/// Level of Zstandard for the last level of tables. On blocks of JSON, 1 is half as fast again as the usual 3, and
/// its output is 0.3 % larger.
const ZSTD_LEVEL: i32 = 1;
/// RocksDB's default for a setting of zlib, which has to be given together with the level.
const ZSTD_WINDOW_BITS: i32 = -14;

/// Number of threads for flushes and compactions: one flushes, three compact.
///
/// RocksDB runs one compaction at a time until it falls behind. Without more threads, a long compaction lets level 0 of
/// all spaces fill up, which stops all writes.
const BACKGROUND_JOBS: u32 = 4;
/// Number of bytes after which background writes are synced, so that no burst of them delays the log.
const BYTES_PER_SYNC: u64 = 1024 * 1024;
/// Size of a file of RocksDB's own text log, in bytes. `TEXT_LOGS` of them are kept.
const TEXT_LOG_BYTES: usize = 16 * 1024 * 1024;
const TEXT_LOGS: usize = 5;
/// Size from which the manifest is written anew, in bytes. RocksDB raises it to six times the size of a new one.
const MANIFEST_BYTES: usize = 4 * 1024 * 1024;
/// Number of files that are kept open; each one keeps its index in memory.
const OPEN_FILES_MAX: i32 = 4096;
/// Smallest value that is stored in blob files, in bytes. Measured with `benches/committer.rs`: with blob files,
/// overwriting 4 KiB values is 6 % slower and takes ten times the space; from 16 KiB on it is 40 % faster in about
/// the same space.
const BLOB_MIN_BYTES: u64 = 16 * 1024;
/// Size at which a blob file ends, in bytes: about that of a flush. The largest file decides how many may be copied at
/// once. With RocksDB's 256 MiB, that is too few to keep up with overwrites on a small disk.
const BLOB_FILE_BYTES: u64 = 64 * 1024 * 1024;
/// RocksDB's name for the limit on the input of one compaction.
pub(super) const COMPACTION_BYTES: &str = "max_compaction_bytes";
/// RocksDB's default for that limit, in bytes: 25 tables.
pub(super) const COMPACTION_BYTES_MAX: u64 = 25 * 64 * 1024 * 1024;
/// Size of a memtable for the node's own records, which are few, in bytes.
const META_MEMTABLE_BYTES: usize = 4 * 1024 * 1024;
/// Size of a memtable for hints, in bytes: most hints are delivered soon and never reach a file.
const HINTS_MEMTABLE_BYTES: usize = 16 * 1024 * 1024;
/// A window of neighbouring hints, and the number of deletions in it that causes an immediate compaction of the file.
/// Delivered hints are stored where the next delivery begins to search, which would otherwise step over all their
/// deletions.
const HINTS_DELETIONS: (usize, usize) = (1024, 512);
/// Size of a memtable for hash trees, in bytes: it holds changes of a few bytes, which are merged into blocks when it
/// is flushed.
const TREE_MEMTABLE_BYTES: usize = 16 * 1024 * 1024;
/// Filter bits per key for caches: their files are never merged, so each lookup checks all of them.
const CACHE_FILTER_BITS_PER_KEY: f64 = 15.0;

/// Size of the largest memtable for caches, in normal memtables. It is larger because it becomes a file, and few
/// files are better.
const CACHE_MEMTABLE_TIMES: usize = 2;

/// Smallest number of files in full caches.
pub(super) const CACHE_FILES: u64 = 8;

/// Size of the smallest memtable for caches, in bytes.
pub(super) const CACHE_MEMTABLE_LEAST: usize = 128 * 1024;

/// Size of the memory blocks that memtables of caches allocate, in bytes. RocksDB flushes a memtable when the next
/// block would exceed its limit, so blocks must be small compared with small memtables.
const CACHE_ARENA_BYTES: usize = 16 * 1024;

/// RocksDB's name for the size of a memtable.
pub(super) const MEMTABLE_BYTES: &str = "write_buffer_size";

/// RocksDB's name for the size limit of the files of caches.
pub(super) const LIMIT_CACHE: &str = "compaction_options_fifo";

/// Name of the merge operator. It is stored in the database, which does not open with another name.
const COMBINE_NAME: &std::ffi::CStr = c"annulus.sum_block";

/// The way in which sorted files are merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Compaction {
    /// Needs the least space and gives steady reads, but rewrites more bytes.
    Leveled,
    /// Rewrites fewer bytes, but sometimes needs up to twice the space.
    Universal,
}

/// The options of RocksDB that a node's configuration can set.
#[derive(Debug, Clone, PartialEq)]
pub struct RocksOptions {
    /// How sorted files are merged.
    pub compaction: Compaction,
    /// Size of one memtable, in bytes.
    pub memtable_bytes: usize,
    /// Most memtables; when all are full, writes wait.
    pub memtables_max: u32,
    /// Size of the block cache, in bytes.
    pub block_cache_bytes: usize,
    /// Size of the record cache, in bytes; with 0 it keeps nothing.
    pub record_cache_bytes: usize,
    /// Records of at least this size, in bytes, are stored in blob files, outside of compaction. `None`: no record
    /// is.
    pub blob_min_bytes: Option<u64>,
    /// Number of threads for flushes and compactions.
    pub background_jobs: u32,
    /// Size of the log files after which memtables are flushed, in bytes.
    pub log_bytes_max: u64,
    /// Whether files allocate their space in advance. A store decides that when it opens.
    pub preallocates: bool,
    /// Whether compactions wait for [`Engine::resume_compactions`](super::Engine::resume_compactions).
    pub defers_compactions: bool,
    /// Thresholds of free space at which the node stops adding data.
    pub free_space: FreeSpaceSteps,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            compaction: Compaction::Leveled,
            memtable_bytes: 64 * 1024 * 1024,
            memtables_max: 4,
            block_cache_bytes: 256 * 1024 * 1024,
            record_cache_bytes: 192 * 1024 * 1024,
            blob_min_bytes: Some(BLOB_MIN_BYTES),
            background_jobs: BACKGROUND_JOBS,
            log_bytes_max: 512 * 1024 * 1024,
            preallocates: true,
            defers_compactions: false,
            free_space: FreeSpaceSteps::default(),
        }
    }
}

impl RocksOptions {
    /// Returns these options with memtable and log smaller by up to a quarter, as the random number `lot` decides.
    ///
    /// Owners get the same writes. With equal memtables they would all flush at once, and no quorum would be quick.
    #[must_use]
    pub fn staggered(mut self, lot: u64) -> Self {
        let [steps, ..] = lot.to_le_bytes();
        self.memtable_bytes -= self.memtable_bytes / 1024 * usize::from(steps);
        self.log_bytes_max -= self.log_bytes_max / 1024 * u64::from(steps);
        self
    }

    /// Returns the options of the whole database.
    pub(super) fn database(&self) -> Options {
        // Each log file tells how the one before it ended.
        with_text(self.ignoring_gaps(), "track_and_verify_wals=true")
    }

    /// Returns the options of the whole database, without the check that each log file continues the one before it.
    pub(super) fn ignoring_gaps(&self) -> Options {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        // A torn last record is normal after a crash; damage before it must not be skipped silently.
        options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
        options.set_recycle_log_file_num(0);
        options.set_track_and_verify_wals_in_manifest(true);
        options.set_paranoid_checks(true);
        options.set_max_total_wal_size(self.log_bytes_max);
        options.set_max_background_jobs(clamped(self.background_jobs));
        options.set_bytes_per_sync(BYTES_PER_SYNC);
        options.set_max_open_files(OPEN_FILES_MAX);
        options.set_max_manifest_file_size(MANIFEST_BYTES);
        // Deleting obsolete files takes long, so a lookup should not have to do it.
        options.set_avoid_unnecessary_blocking_io(true);
        options.set_log_level(LogLevel::Warn);
        options.set_max_log_file_size(TEXT_LOG_BYTES);
        options.set_keep_log_file_num(TEXT_LOGS);
        with_text(options, &format!("allow_fallocate={}", self.preallocates))
    }

    /// Returns the options for a database whose log is damaged: every readable log record is used, and log files may
    /// be missing.
    pub(super) fn salvaging(&self) -> Options {
        // The disk may be nearly full, and so short a run gains nothing from allocating.
        let frugal = Self {
            preallocates: false,
            ..self.clone()
        };
        let mut options = frugal.ignoring_gaps();
        options.set_wal_recovery_mode(DBRecoveryMode::SkipAnyCorruptedRecord);
        options.set_track_and_verify_wals_in_manifest(false);
        options
    }

    /// Returns the options of each key space, in the order of [`Space::ALL`].
    pub(super) fn spaces(&self) -> [(Space, Options); 5] {
        let cache = Cache::new_hyper_clock_cache(self.block_cache_bytes, 0);
        Space::ALL.map(|space| (space, self.space(space, &cache)))
    }

    /// Returns the size of the largest memtable for caches, in bytes.
    pub(super) fn cache_memtable_bytes(&self) -> usize {
        (CACHE_MEMTABLE_TIMES * self.memtable_bytes).max(CACHE_MEMTABLE_LEAST)
    }

    fn space(&self, space: Space, cache: &Cache) -> Options {
        let mut options = Options::default();
        options.set_block_based_table_factory(&block_options(cache, space));
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_bottommost_compression_type(DBCompressionType::Zstd);
        options.set_bottommost_compression_options(ZSTD_WINDOW_BITS, ZSTD_LEVEL, 0, 0, true);
        options.set_compaction_style(match self.compaction {
            Compaction::Leveled => DBCompactionStyle::Level,
            Compaction::Universal => DBCompactionStyle::Universal,
        });
        options.set_level_compaction_dynamic_level_bytes(true);
        // Compactions of caches read nothing: they only delete files.
        options.set_disable_auto_compactions(self.defers_compactions && space != Space::Cache);
        match space {
            Space::Meta => options.set_write_buffer_size(META_MEMTABLE_BYTES),
            Space::Hints => {
                options.set_write_buffer_size(HINTS_MEMTABLE_BYTES);
                let (window, deletions) = HINTS_DELETIONS;
                options.add_compact_on_deletion_collector_factory(window, deletions, 0.5);
            }
            Space::Tree => {
                options.set_write_buffer_size(TREE_MEMTABLE_BYTES);
                options.set_merge_operator_associative(COMBINE_NAME, combine);
            }
            Space::Cache => {
                options.set_write_buffer_size(self.cache_memtable_bytes());
                options.set_arena_block_size(CACHE_ARENA_BYTES);
                options.set_compaction_style(DBCompactionStyle::Fifo);
                // Nothing is evicted before a size limit is set.
                let mut oldest_first = FifoCompactOptions::default();
                oldest_first.set_max_table_files_size(u64::MAX / 2);
                options.set_fifo_compaction_options(&oldest_first);
                // Values have their own expiry. Files with a time to live would all have to stay open.
                options.set_ttl(0);
            }
            Space::Data => {
                options.set_write_buffer_size(self.memtable_bytes);
                options.set_max_write_buffer_number(clamped(self.memtables_max));
                options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO);
                options.set_memtable_whole_key_filtering(true);
                self.separate_blobs(&mut options, cache);
            }
        }
        options
    }

    fn separate_blobs(&self, options: &mut Options, cache: &Cache) {
        if let Some(bytes) = self.blob_min_bytes {
            options.set_enable_blob_files(true);
            options.set_min_blob_size(bytes);
            options.set_blob_file_size(BLOB_FILE_BYTES);
            options.set_blob_compression_type(DBCompressionType::Lz4);
        }
        // An earlier run may have left blob files, even if this one makes none.
        options.set_blob_cache(cache);
        options.set_enable_blob_gc(true);
        options.set_blob_gc_age_cutoff(0.0); // until there is garbage: `rocks/blobs.rs`
    }
}

#[expect(clippy::unnecessary_wraps, reason = "RocksDB's callback may fail")]
fn combine(_: &[u8], stored: Option<&[u8]>, changes: &MergeOperands) -> Option<Vec<u8>> {
    Some(sum_block::combine(stored, changes))
}

fn block_options(cache: &Cache, space: Space) -> BlockBasedOptions {
    let is_cache = space == Space::Cache;
    let filter_bits = if is_cache {
        CACHE_FILTER_BITS_PER_KEY
    } else {
        FILTER_BITS_PER_KEY
    };
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_block_size(BLOCK_BYTES);
    blocks.set_format_version(TABLE_FORMAT);
    blocks.set_checksum_type(ChecksumType::XXH3);
    blocks.set_hybrid_ribbon_filter(filter_bits, 1);
    blocks.set_optimize_filters_for_memory(true);
    // Indexes and filters count as part of the block cache, so that one limit covers all of this memory.
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_cache_index_and_filter_blocks_with_high_priority(true);
    if space == Space::Data {
        // They outgrow the cache at some hundred million keys. In parts, a miss costs 4 KiB of each instead of all of a table's.
        blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        blocks.set_partition_filters(true);
    }
    // All files of caches are on level 0, so pinning would keep all their indexes in memory.
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(!is_cache);
    blocks
}

/// Adds an option for which the Rust library has no setter.
fn with_text(mut options: Options, option: &str) -> Options {
    let added = options.get_options_from_string(option);
    added.expect("the linked RocksDB has this option")
}

fn clamped(count: u32) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

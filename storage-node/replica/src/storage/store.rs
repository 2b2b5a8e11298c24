//! An open store: the storage engine, the findings about the last run, the high-water mark, and the disk's free
//! space.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::atomic_file;
use super::data_dir::DataDir;
use super::engine::{Engine, EngineError};
use super::free_space::{FreeSpace, disk_space};
use super::high_water::{HighWater, HighWaterError};
use super::memory::MemoryEngine;
use super::recovery::{self, Recovered};
use super::rocks::RocksEngine;
use super::rocks_error::is_gap_of_a_crash;
use super::rocks_options::RocksOptions;

/// The reason why a store can't be opened. Its data must not be served.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The storage engine could not open the database.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// Acknowledged writes are lost, or it is not known whether they are.
    #[error(transparent)]
    HighWater(#[from] HighWaterError),
}

/// An open store.
pub struct Store {
    pub engine: Arc<dyn Engine>,
    pub recovered: Recovered,
    pub high_water: Option<HighWater>,
    pub free_space: Option<FreeSpace>,
}

impl Store {
    /// Opens the database of a data directory. Blocks while the log is replayed.
    pub fn open(data_dir: &DataDir, options: &RocksOptions) -> Result<Self, StoreError> {
        Self::open_database(data_dir, options, |_, error| Err(error.into()))
    }

    /// Opens the database like [`Self::open`], even if the log has lost its end or other parts. Only those writes are
    /// missing: this is noted in the database, whose replicas must then be completed.
    pub(super) fn open_cut(data_dir: &DataDir, options: &RocksOptions) -> Result<Self, StoreError> {
        Self::open_database(data_dir, options, |engine, error| {
            tracing::error!(%error, "the log has lost writes: the database is kept, and its replicas are repaired");
            if matches!(error, HighWaterError::LogDamaged) {
                recovery::note_gaps(engine)?;
            }
            recovery::note_cut(engine)?;
            let mark = Self::high_water_mark(data_dir);
            Ok(HighWater::begin(&mark, engine.sequence())?)
        })
    }

    /// Opens a database with a damaged log like [`Self::open_cut`]. Only the unreadable records are missing.
    pub(super) fn open_damaged(
        data_dir: &DataDir,
        options: &RocksOptions,
    ) -> Result<Self, StoreError> {
        // This mark is written first, because to the next start a salvaged log looks complete.
        HighWater::note_damage(&Self::high_water_mark(data_dir))?;
        RocksEngine::salvage(&data_dir.database(), options)?;
        Self::open_cut(data_dir, options)
    }

    fn open_database(
        data_dir: &DataDir,
        options: &RocksOptions,
        when_cut: impl FnOnce(&RocksEngine, HighWaterError) -> Result<HighWater, StoreError>,
    ) -> Result<Self, StoreError> {
        // This comes first, because it may free the space that opening the database needs.
        let free_space = FreeSpace::of(data_dir.path(), options.free_space);
        if free_space.is_short() {
            release_log_space(&data_dir.database());
        }
        let options = RocksOptions {
            preallocates: !free_space.is_short() && fits_first_log(data_dir, options),
            ..options.clone()
        };
        let mark = Self::high_water_mark(data_dir);
        let gap_mark = data_dir.path().join("log-had-gap");
        let marked = HighWater::read(&mark)?;
        let (engine, had_gap) = open_engine(&data_dir.database(), &options, marked, &gap_mark)?;
        let had_writes = engine.sequence() > 0;
        let high_water = match HighWater::open(&mark, engine.sequence()) {
            Err(error @ (HighWaterError::DataLost { .. } | HighWaterError::LogDamaged)) => {
                when_cut(&engine, error)?
            }
            opened => opened?,
        };
        // A node that knows its cluster has held data, or may have.
        let recovered = recovery::begin(&engine, data_dir.cluster_id().is_some())?;
        // A write behind the gap replaces a lost record, but only adds to the hash tree. The scrub corrects the sums.
        if had_gap {
            if let Err(error) = recovery::make_scrubs_due(&engine) {
                tracing::warn!(%error, "Merkle trees may have wrong hashes until their next scrub");
            } else {
                let _ = fs::remove_file(&gap_mark); // if it stays, it costs one more scrub
            }
        }
        // What the first log file has allocated is free afterwards. Values may be refused for lack of just this space.
        if (had_writes || free_space.is_short())
            && let Err(error) = engine.leave_first_log()
        {
            tracing::warn!(%error, "the first log file of this run stays until the next flush");
        }
        Ok(Self {
            engine: Arc::new(engine),
            recovered,
            high_water: Some(high_water),
            free_space: Some(free_space),
        })
    }

    pub(super) fn high_water_mark(data_dir: &DataDir) -> PathBuf {
        data_dir.path().join("high-water")
    }

    /// Creates an empty store in memory, for tests and trials.
    pub fn in_memory() -> Self {
        Self::over(Arc::new(MemoryEngine::new())).expect("memory has no disk that could fail")
    }

    /// Creates a store over any engine, without a high-water mark.
    pub fn over(engine: Arc<dyn Engine>) -> Result<Self, StoreError> {
        Self::over_disk_of_node(engine, false)
    }

    /// Creates a store like `over`. `had_data`: the node had data before.
    pub fn over_disk_of_node(engine: Arc<dyn Engine>, had_data: bool) -> Result<Self, StoreError> {
        let recovered = recovery::begin(engine.as_ref(), had_data)?;
        Ok(Self {
            engine,
            recovered,
            high_water: None,
            free_space: None,
        })
    }

    /// Returns the same store with another measurement of free space.
    #[must_use]
    pub fn with_free_space(self, free_space: FreeSpace) -> Self {
        Self {
            free_space: Some(free_space),
            ..self
        }
    }
}

/// Returns whether the disk has more room than the first log file allocates, which is 2.2 memtables.
///
/// On ext4, an allocation that fails keeps all free space, and then the next log file could not even begin.
fn fits_first_log(data_dir: &DataDir, options: &RocksOptions) -> bool {
    let needed = 3 * options.memtable_bytes as u64;
    disk_space(data_dir.path()).is_ok_and(|space| space.free_bytes >= needed)
}

/// Opens the database, also if its log has a gap that an ordinary crash can leave. `marked`: the high-water mark.
///
/// Makes the file `gap_mark` before it closes such a gap, because to the next start the log looks complete. Also
/// returns whether it closed a gap, or found the mark of an earlier start.
fn open_engine(
    database: &Path,
    options: &RocksOptions,
    marked: Option<u64>,
    gap_mark: &Path,
) -> Result<(RocksEngine, bool), EngineError> {
    match RocksEngine::open(database, options) {
        Err(EngineError::Corruption { detail, .. }) if is_gap_of_a_crash(&detail, marked) => {
            if let Err(error) = atomic_file::replace(gap_mark, &[]) {
                tracing::warn!(%error, "a gap in the log can't be marked: it is forgotten if this start fails");
            }
            RocksEngine::close_gaps(database, options)?;
            Ok((RocksEngine::open(database, options)?, true))
        }
        opened => Ok((opened?, gap_mark.exists())),
    }
}

/// Frees the space that a crashed run had allocated behind the ends of its log files. RocksDB does that only after it
/// has written their content to tables, which needs space. The database must be closed. Errors are left to its opening.
fn release_log_space(database: &Path) {
    let files = fs::read_dir(database).into_iter().flatten().flatten();
    let paths = files.map(|file| file.path());
    for log in paths.filter(|path| path.extension().is_some_and(|kind| kind == "log")) {
        let opened = File::options().write(true).open(log);
        let _ = opened.and_then(|log| log.set_len(log.metadata()?.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn salvaging_allocates_no_space_in_advance() {
        let directory = tempfile::tempdir().unwrap();
        RocksEngine::salvage(directory.path(), &RocksOptions::default()).unwrap();
        // RocksDB notes the options of each run in a file.
        let mut files = fs::read_dir(directory.path()).unwrap().flatten();
        let noted = files.find(|file| file.file_name().to_string_lossy().starts_with("OPTIONS-"));
        let noted = fs::read_to_string(noted.unwrap().path()).unwrap();
        assert!(noted.contains("allow_fallocate=false"));
    }
}

//! Replaces a database that can't be used any more by an empty one, which is filled from the other owners. The old
//! one is kept under another name.
//!
//! A database is replaced if damage keeps it from opening, or if the engine found damage that stopped its writes. A
//! compaction would find that again after every start, so the node leaves a note before it exits. A database is kept
//! if only its log is damaged, or ends before what was known to be on disk ([`super::high_water`]): it lacks only
//! some of the last writes, and after a power cut all disks of a ring may lack them.
//!
//! Invariants: a database is replaced only if its directory belongs to a node of a cluster, and never because the
//! disk is full or fails to answer, or because a newer program wrote the data. The old database is kept until all
//! replicas of the node are complete again, unless they need its space. The note is written before anything is moved,
//! and deleted last, so that the next start finishes the work after a crash.
//!
//! Not here: whether other nodes hold replicas (the caller), and remembering that data was lost
//! ([`super::recovery`]).

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::atomic_file;
use super::data_dir::DataDir;
use super::engine::EngineError;
use super::rocks_options::RocksOptions;
use super::store::{Store, StoreError};

/// Name of the note. If the file exists, the next start replaces the database.
const NOTE: &str = "database-is-damaged";

/// Prefix for the name of a replaced database; its date follows.
const ASIDE_PREFIX: &str = "rocksdb.damaged-";

/// The time 2024-01-01T00:00:00Z, as a duration since 1970. A clock that shows an earlier one is wrong.
const EARLIEST: Duration = Duration::from_hours(19_723 * 24);

/// Leaves the note that the database must be replaced, with the reason. On disk when this returns. If another directory
/// is in this one's place, it gets no note, because its database may be sound.
pub fn note(data_dir: &DataDir, reason: &str) -> io::Result<()> {
    if !data_dir.is_in_place() {
        let path = data_dir.path().display();
        let moved = format!("the data directory {path} was deleted or moved away");
        return Err(io::Error::new(io::ErrorKind::NotFound, moved));
    }
    atomic_file::replace(&note_of(data_dir), reason.as_bytes())
}

/// Opens a store like [`Store::open`], but replaces the database if it is lost. Must be called only for a node whose
/// partitions have other owners. `now_ms` is the wall time, for the name of the old database.
pub fn open_or_replace(
    data_dir: &DataDir,
    options: &RocksOptions,
    now_ms: u64,
) -> Result<Store, StoreError> {
    if data_dir.cluster_id().is_none() {
        return Store::open(data_dir, options);
    }
    let noted = atomic_file::read(&note_of(data_dir)).map_err(|error| aside_error(&error))?;
    let reason = match noted {
        // The note is not written again: the disk may be full until the store gives up its reserve.
        Some(reason) => String::from_utf8_lossy(&reason).into_owned(),
        None => match open_damaged(data_dir, options) {
            Err(error @ StoreError::Engine(EngineError::Corruption { .. })) => {
                let reason = error.to_string();
                note(data_dir, &reason).map_err(|error| aside_error(&error))?;
                reason
            }
            opened => return opened,
        },
    };
    set_aside(data_dir, now_ms).map_err(|error| aside_error(&error))?;
    tracing::error!(
        reason,
        "the database is set aside, an empty one is rebuilt from the other owners"
    );
    Store::open(data_dir, options)
}

/// Opens a database that may be damaged. If only the log is damaged, only the writes that it has lost are missing.
fn open_damaged(data_dir: &DataDir, options: &RocksOptions) -> Result<Store, StoreError> {
    match Store::open_cut(data_dir, options) {
        Err(StoreError::Engine(error @ EngineError::Corruption { .. })) => {
            tracing::error!(%error, "the database is damaged: what can be read of its log is kept");
            Store::open_damaged(data_dir, options)
        }
        opened => opened,
    }
}

/// Moves the database away. The note must exist. Each step may have been done already by a start that then crashed.
fn set_aside(data_dir: &DataDir, now_ms: u64) -> io::Result<()> {
    let (directory, database) = (data_dir.path(), data_dir.database());
    remove_if_there(fs::remove_file(Store::high_water_mark(data_dir)))?;
    if database.exists() {
        fs::rename(database, free_name(directory, now_ms))?;
        atomic_file::sync_directory(directory)?;
    }
    remove_if_there(fs::remove_file(note_of(data_dir)))?;
    atomic_file::sync_directory(directory)
}

/// Returns an unused name. It ends with the date, and with a number if two databases are replaced within one second.
fn free_name(directory: &Path, now_ms: u64) -> PathBuf {
    let date = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(now_ms));
    let name = format!("{ASIDE_PREFIX}{date}").replace(':', "");
    let numbered = (2..).map(|number| directory.join(format!("{name}-{number}")));
    let mut names = std::iter::once(directory.join(&name)).chain(numbered);
    names
        .find(|name| !name.exists())
        .expect("there is always another number")
}

/// Returns the databases that were replaced earlier and are still kept.
pub fn set_aside_before(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with(ASIDE_PREFIX)
        {
            found.push(entry.path());
        }
    }
    Ok(found)
}

/// Deletes replaced databases that nothing is needed from: the last one if it is older than `keep`,
/// the others at once. Returns how many were deleted. Directories without a date in their name stay.
pub fn remove_unneeded(directory: &Path, now_ms: u64, keep: Duration) -> io::Result<usize> {
    correct_dates(directory, now_ms)?;
    let now = UNIX_EPOCH + Duration::from_millis(now_ms);
    let mut dated: Vec<_> = set_aside_before(directory)?
        .into_iter()
        .filter_map(|aside| Some((set_aside_at(&aside)?, aside)))
        .collect();
    dated.sort();
    let last = dated.pop();
    let is_old = |at: SystemTime| now.duration_since(at).unwrap_or_default() >= keep;
    dated.extend(last.filter(|(at, _)| is_old(*at)));
    for (_, aside) in &dated {
        fs::remove_dir_all(aside)?;
    }
    Ok(dated.len())
}

/// Gives the present date to databases that were replaced while the clock was obviously wrong. Some machines start with
/// such a clock, and ask for the time later. With their first date, these databases would look old at once.
fn correct_dates(directory: &Path, now_ms: u64) -> io::Result<()> {
    if Duration::from_millis(now_ms) < EARLIEST {
        return Ok(());
    }
    for aside in set_aside_before(directory)? {
        if set_aside_at(&aside).is_some_and(|at| at < UNIX_EPOCH + EARLIEST) {
            fs::rename(&aside, free_name(directory, now_ms))?;
        }
    }
    Ok(())
}

/// Returns the date in a replaced database's name, where the time of day has no colons.
fn set_aside_at(aside: &Path) -> Option<SystemTime> {
    let date = aside.file_name()?.to_str()?.strip_prefix(ASIDE_PREFIX)?;
    let (hour, minute, rest) = (date.get(..13)?, date.get(13..15)?, date.get(15..18)?);
    humantime::parse_rfc3339(&format!("{hour}:{minute}:{rest}")).ok()
}

fn note_of(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join(NOTE)
}

fn remove_if_there(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn aside_error(error: &io::Error) -> StoreError {
    StoreError::Engine(EngineError::Io {
        operation: "set a damaged database aside",
        detail: error.to_string(),
    })
}

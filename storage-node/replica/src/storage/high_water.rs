//! The high-water mark: a separate file that records how much of the log was on disk, so that the next start detects
//! the loss of acknowledged writes.
//!
//! RocksDB opens in both of these cases: after a torn tail (a crash in the middle of a write that was not
//! acknowledged), and after the loss of a tail that had been on disk. The mark tells them apart, except for the last
//! moments before a crash.
//!
//! Invariant: the mark is never ahead of what was on disk when it was written.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::atomic_file::{self, FileError};

/// Longest time by which the mark is behind what [`HighWater::reached`] was told.
pub const INTERVAL: Duration = Duration::from_millis(100);

/// Size of the mark: a sequence number and its CRC32C, written with one small `pwrite` inside one sector.
const RECORD_BYTES: usize = 12;

/// Value of the mark if the log was damaged, so that any of its changes may be missing. No change has such a high
/// number.
const LOG_DAMAGED: u64 = u64::MAX;

/// What has failed if the file can't be used; its path follows.
const KEEP: &str = "keep the high-water mark in";

/// What to do about lost writes. Only a node with the only copy refuses to start, so its data must not be given up.
const WAY_OUT: &str = "the rest is kept. Other owners bring the writes back by themselves; if there are none, keep \
                       this directory, and restore a backup into a new cluster";

/// The reason why the data can't be trusted, or the mark can't be written.
#[derive(Debug, thiserror::Error)]
pub enum HighWaterError {
    /// Acknowledged writes are gone.
    #[error(
        "acknowledged writes are lost: the log was on disk up to change {marked}, but the \
         database ends at {found}; {WAY_OUT}"
    )]
    DataLost {
        /// Number of the last change that was on disk.
        marked: u64,
        /// Number of the last change in the database now.
        found: u64,
    },
    /// Acknowledged writes may be lost, from anywhere in the log.
    #[error("the log was damaged: what could not be read of it is left out; {WAY_OUT}")]
    LogDamaged,
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] FileError),
}

/// Writes the mark, on its own thread. When dropped, it writes a last mark and stops.
#[derive(Debug)]
pub struct HighWater {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    reached: u64,
    /// Number that no acknowledged change exceeds.
    buffered: u64,
    /// Whether the thread waits for news. Otherwise it looks again by itself, and need not be woken.
    is_idle: bool,
    stopped: bool,
}

impl HighWater {
    /// Compares the mark in `path` with the end of the database, and continues from there.
    pub fn open(path: &Path, found: u64) -> Result<Self, HighWaterError> {
        let marked = Self::read(path)?;
        if marked == Some(LOG_DAMAGED) {
            return Err(HighWaterError::LogDamaged);
        }
        if let Some(marked) = marked.filter(|&marked| marked > found) {
            return Err(HighWaterError::DataLost { marked, found });
        }
        Self::begin(path, found)
    }

    /// Reads the mark in `path`; `None` if it is missing or damaged.
    pub(super) fn read(path: &Path) -> Result<Option<u64>, HighWaterError> {
        match atomic_file::read(path) {
            Ok(record) => Ok(record.and_then(|record| decode(&record))),
            // A bad sector says as little as wrong bytes. If the whole disk fails, so does the write of the new mark.
            Err(error) if error.raw_os_error() == Some(nix::libc::EIO) => Ok(None),
            Err(error) => Err(FileError::of(KEEP, path)(error).into()),
        }
    }

    /// Records that the log was damaged. Every later [`Self::open`] reports it, until the mark is started again.
    pub(super) fn note_damage(path: &Path) -> Result<(), HighWaterError> {
        let noted = atomic_file::replace(path, &encode(LOG_DAMAGED));
        Ok(noted.map_err(FileError::of(KEEP, path))?)
    }

    /// Starts the mark again, whatever it was before.
    pub(super) fn begin(path: &Path, found: u64) -> Result<Self, HighWaterError> {
        let io = FileError::of(KEEP, path);
        // The file is first written as a whole, so that later marks can overwrite it in place.
        atomic_file::replace(path, &encode(found)).map_err(io)?;
        let file = OpenOptions::new().write(true).open(path).map_err(io)?;
        let shared = Arc::new(Shared::default());
        shared.state.lock().reached = found;
        let keep = {
            let shared = shared.clone();
            move || keep_mark(&shared, &file, found)
        };
        #[expect(
            clippy::disallowed_methods,
            reason = "the mark is written beside the log's thread; simulations have no mark"
        )]
        let thread = std::thread::Builder::new()
            .name("high-water".into())
            .spawn(keep)
            .map_err(io)?;
        Ok(Self {
            shared,
            thread: Some(thread),
        })
    }

    /// Returns the number of the last change that is surely on disk.
    pub fn get(&self) -> u64 {
        self.shared.state.lock().reached
    }

    /// Notes that the changes up to `sequence` are in the log, but perhaps not on disk.
    pub fn buffered(&self, sequence: u64) {
        let mut state = self.shared.state.lock();
        state.buffered = state.buffered.max(sequence);
    }

    /// Returns whether a change that [`Self::buffered`] was told of is beyond the mark.
    pub fn is_behind(&self) -> bool {
        let state = self.shared.state.lock();
        state.buffered > state.reached
    }

    /// Notes that all changes up to `sequence` are on disk.
    pub fn reached(&self, sequence: u64) {
        let mut state = self.shared.state.lock();
        if sequence > state.reached {
            state.reached = sequence;
            if std::mem::take(&mut state.is_idle) {
                self.shared.changed.notify_one();
            }
        }
    }
}

impl Drop for HighWater {
    fn drop(&mut self) {
        self.shared.state.lock().stopped = true;
        self.shared.changed.notify_one();
        if self
            .thread
            .take()
            .is_some_and(|thread| thread.join().is_err())
        {
            tracing::error!("the high-water thread has panicked");
        }
    }
}

fn keep_mark(shared: &Shared, file: &File, mut written: u64) {
    loop {
        let (reached, stopped) = wait_for_news(shared, written);
        if reached > written {
            let marked = file
                .write_all_at(&encode(reached), 0)
                .and_then(|()| file.sync_data());
            match marked {
                Ok(()) => written = reached,
                // An old mark is safe, only less exact. If the log fails too, that stops the node.
                Err(error) => {
                    tracing::error!(%error, "write the high-water mark");
                    return;
                }
            }
        }
        if stopped {
            return;
        }
    }
}

/// Waits until there is something new to record, and then for the rest of the interval.
fn wait_for_news(shared: &Shared, written: u64) -> (u64, bool) {
    let mut state = shared.state.lock();
    while state.reached <= written && !state.stopped {
        state.is_idle = true;
        shared.changed.wait(&mut state);
    }
    if !state.stopped {
        shared
            .changed
            .wait_while_for(&mut state, |state| !state.stopped, INTERVAL);
    }
    (state.reached, state.stopped)
}

fn encode(sequence: u64) -> [u8; RECORD_BYTES] {
    let mut record = [0; RECORD_BYTES];
    record[..8].copy_from_slice(&sequence.to_le_bytes());
    let crc = crc32c::crc32c(&record[..8]);
    record[8..].copy_from_slice(&crc.to_le_bytes());
    record
}

/// Decodes a mark; `None` if it is torn, which counts like a missing one.
fn decode(record: &[u8]) -> Option<u64> {
    let (sequence, crc) = record.split_first_chunk::<8>()?;
    let intact = crc == crc32c::crc32c(sequence).to_le_bytes();
    intact.then(|| u64::from_le_bytes(*sequence))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_that_ends_before_the_mark_has_lost_writes() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mark");
        let mark = HighWater::open(&path, 5).unwrap();
        mark.reached(9);
        mark.reached(7);
        drop(mark);
        let lost = HighWater::open(&path, 8).unwrap_err();
        assert!(matches!(
            lost,
            HighWaterError::DataLost {
                marked: 9,
                found: 8
            }
        ));
        drop(HighWater::open(&path, 9).unwrap());
        drop(HighWater::open(&path, 12).unwrap());
    }

    #[test]
    fn the_mark_follows_again_after_each_rest() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mark");
        let mark = HighWater::open(&path, 0).unwrap();
        for sequence in 1..=3 {
            mark.reached(sequence);
            let rests = (0..300).any(|_| {
                std::thread::park_timeout(INTERVAL);
                mark.shared.state.lock().is_idle
            });
            assert!(rests);
            assert_eq!(decode(&std::fs::read(&path).unwrap()), Some(sequence));
        }
    }

    #[test]
    fn damage_is_not_forgotten_before_the_mark_begins_anew() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mark");
        drop(HighWater::open(&path, 5).unwrap());
        HighWater::note_damage(&path).unwrap();
        for _ in 0..2 {
            let refused = HighWater::open(&path, 9).unwrap_err();
            assert!(matches!(refused, HighWaterError::LogDamaged), "{refused}");
        }
        drop(HighWater::begin(&path, 9).unwrap());
        drop(HighWater::open(&path, 9).unwrap());
    }

    #[test]
    fn a_torn_mark_tells_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mark");
        std::fs::write(&path, [9; RECORD_BYTES]).unwrap();
        drop(HighWater::open(&path, 1).unwrap());
        std::fs::write(&path, [9; 3]).unwrap();
        drop(HighWater::open(&path, 1).unwrap());
    }
}

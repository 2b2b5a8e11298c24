//! Records whether the last run ended cleanly, and the restart count.
//!
//! A record in [`Space::Meta`] contains both. It is set to "open" on disk before anything else happens. It is set to
//! "clean" in one batch with the node's last records, after everything else is on disk. So the next run detects a run
//! that did not get that far.

use bytes::Bytes;

use super::engine::{Batch, Engine, EngineError, Persistence, Space};
use super::log_history::LogHistory;
use super::per_partition::PerPartition;

const KEY: &[u8] = b"run";
/// Key of a mark: an earlier database of this node was lost.
const LOST_KEY: &[u8] = b"data-lost";
/// Key of a mark: the log has lost writes, or the disk is an older copy, and not all vnodes have been put in doubt
/// yet.
const CUT_KEY: &[u8] = b"log-was-cut";
/// Key of a mark: records of the node itself may be missing from the middle of the log, although the data that they
/// describe still exists.
const GAPS_KEY: &[u8] = b"log-had-gaps";
/// The time of the last scrub, in milliseconds since 1970, little-endian.
///
/// During a long scrub, the block of leaves at which it goes on follows the time. Earlier programs ignore such a record.
pub(crate) const SCRUBBED: PerPartition = PerPartition(b"scrubbed/");
const FORMAT: u8 = 1;
const OPEN: u8 = 0;
const CLEAN: u8 = 1;

/// The findings about earlier runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recovered {
    /// Restart count of this run: higher than that of each earlier one with this data.
    pub generation: u64,
    /// Whether the last run, if any, ended after everything was on disk.
    pub clean: bool,
    /// Whether an earlier database of the same node was lost, so that missing keys must not count as absent.
    pub data_lost: bool,
    /// Whether the log has lost writes, so that recent keys that are missing must not count as absent.
    pub log_was_cut: bool,
}

/// Reads how the last run ended, and records that a new one has begun; on disk when this returns.
///
/// `had_data`: the node had a database before. If this one is empty, the earlier one was lost, which is remembered as
/// long as this one exists.
pub fn begin(engine: &dyn Engine, had_data: bool) -> Result<Recovered, EngineError> {
    let last = match engine.get(Space::Meta, KEY)? {
        None => Recovered {
            generation: 0,
            clean: true,
            data_lost: had_data,
            log_was_cut: false,
        },
        Some(record) => decode(&record)
            .ok_or_else(|| unreadable("read the record of the last run", &record, FORMAT))?,
    };
    let generation = last.generation.saturating_add(1);
    let data_lost = last.data_lost || engine.get(Space::Meta, LOST_KEY)?.is_some();
    let mut batch = Batch::new();
    batch.put(Space::Meta, KEY, encode(generation, OPEN));
    let mut history = match last.generation {
        0 => LogHistory::default(),
        _ => LogHistory::load(engine)?,
    };
    history.end_run(engine.sequence());
    history.put(&mut batch);
    if data_lost {
        batch.put(Space::Meta, LOST_KEY, Bytes::new());
    }
    engine.write(&batch, Persistence::Synced)?;
    Ok(Recovered {
        generation,
        clean: last.clean,
        data_lost,
        log_was_cut: engine.get(Space::Meta, CUT_KEY)?.is_some(),
    })
}

/// Records that the database has lost its last writes; on disk when this returns.
pub fn note_cut(engine: &dyn Engine) -> Result<(), EngineError> {
    engine.write(&Batch::of_meta(CUT_KEY, Bytes::new()), Persistence::Synced)
}

/// Records that writes are missing from the middle of the log, so that a vnode without a record is not necessarily
/// new. On disk when this returns, and kept as long as the database exists.
pub fn note_gaps(engine: &dyn Engine) -> Result<(), EngineError> {
    let mut batch = Batch::new();
    batch.put(Space::Meta, LOST_KEY, Bytes::new());
    batch.put(Space::Meta, GAPS_KEY, Bytes::new());
    engine.write(&batch, Persistence::Synced)
}

/// Makes a whole scrub of each vnode due; on disk when this returns.
pub(super) fn make_scrubs_due(engine: &dyn Engine) -> Result<(), EngineError> {
    let mut batch = Batch::new();
    for record in SCRUBBED.all(engine)? {
        batch.put(Space::Meta, record.key, 0_u64.to_le_bytes().to_vec());
    }
    engine.write(&batch, Persistence::Synced)
}

/// Returns whether there may be data of vnodes that have no record.
pub fn had_gaps(engine: &dyn Engine) -> Result<bool, EngineError> {
    Ok(engine.get(Space::Meta, GAPS_KEY)?.is_some())
}

/// Removes the mark of `note_cut`, after all vnodes have been put in doubt.
pub fn forget_cut(engine: &dyn Engine) -> Result<(), EngineError> {
    let mut batch = Batch::new();
    batch.delete(Space::Meta, CUT_KEY);
    engine.write(&batch, Persistence::Synced)
}

/// Sets the restart count of the current run; on disk when this returns.
pub fn raise(engine: &dyn Engine, generation: u64) -> Result<(), EngineError> {
    let batch = Batch::of_meta(KEY, encode(generation, OPEN));
    engine.write(&batch, Persistence::Synced)
}

/// Records a clean end, in one batch with `shutdown_batch`. Nothing may be written afterwards.
pub fn end(
    engine: &dyn Engine,
    generation: u64,
    mut shutdown_batch: Batch,
) -> Result<(), EngineError> {
    shutdown_batch.put(Space::Meta, KEY, encode(generation, CLEAN));
    engine.write(&shutdown_batch, Persistence::Synced)
}

fn encode(generation: u64, end: u8) -> Bytes {
    let mut record = vec![FORMAT, end];
    record.extend_from_slice(&generation.to_le_bytes());
    record.into()
}

fn decode(record: &[u8]) -> Option<Recovered> {
    let ([FORMAT, end @ (OPEN | CLEAN)], generation) = record.split_first_chunk()? else {
        return None;
    };
    let generation = u64::from_le_bytes(generation.try_into().ok()?);
    Some(Recovered {
        generation,
        clean: *end == CLEAN,
        data_lost: false,
        log_was_cut: false,
    })
}

/// Returns the error for an unreadable record that begins with its format. The engine's checksums were right, so an
/// unknown format means a newer program, not damage.
pub fn unreadable(operation: &'static str, record: &[u8], known: u8) -> EngineError {
    match record.first() {
        Some(&found) if found > known => EngineError::Newer {
            operation,
            detail: format!("format {found}, known is {known}"),
        },
        _ => EngineError::Corruption {
            operation,
            detail: format!("{record:02x?} is no such record"),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::memory::MemoryEngine;

    #[test]
    fn only_a_run_that_said_so_ended_clean() {
        let engine = MemoryEngine::new();
        assert_eq!(
            begin(&engine, false),
            Ok(Recovered {
                generation: 1,
                clean: true,
                data_lost: false,
                log_was_cut: false
            }),
            "nothing was lost"
        );
        assert_eq!(
            begin(&engine, false),
            Ok(Recovered {
                generation: 2,
                clean: false,
                data_lost: false,
                log_was_cut: false
            })
        );
        let mut words = Batch::new();
        words.put(Space::Meta, &b"word"[..], &b"x"[..]);
        end(&engine, 2, words).unwrap();
        assert!(engine.get(Space::Meta, b"word").unwrap().is_some());
        assert_eq!(
            begin(&engine, false),
            Ok(Recovered {
                generation: 3,
                clean: true,
                data_lost: false,
                log_was_cut: false
            })
        );
        assert_eq!(
            begin(&engine, false),
            Ok(Recovered {
                generation: 4,
                clean: false,
                data_lost: false,
                log_was_cut: false
            })
        );
    }

    #[test]
    fn a_raised_restart_count_begins_a_log_of_its_own() {
        let engine = MemoryEngine::new();
        begin(&engine, true).unwrap();
        raise(&engine, 8).unwrap();
        assert_eq!(begin(&engine, true).unwrap().generation, 9);
    }

    #[test]
    fn an_empty_database_of_a_node_that_had_data_says_so_for_ever() {
        let engine = MemoryEngine::new();
        assert!(begin(&engine, true).unwrap().data_lost);
        assert!(
            begin(&engine, true).unwrap().data_lost,
            "not made whole by a restart"
        );
        let engine = MemoryEngine::new();
        assert!(!begin(&engine, false).unwrap().data_lost);
        assert!(
            !begin(&engine, true).unwrap().data_lost,
            "it is the one that it had"
        );
    }

    #[test]
    fn a_damaged_record_is_damage() {
        let engine = MemoryEngine::new();
        let mut batch = Batch::new();
        batch.put(Space::Meta, KEY, &b"\x01\x07aaaaaaaa"[..]);
        engine.write(&batch, Persistence::Synced).unwrap();
        assert!(matches!(
            begin(&engine, false),
            Err(EngineError::Corruption { .. })
        ));
    }
}

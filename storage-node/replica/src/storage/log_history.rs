//! The runs that wrote a database's log, and where each ended: what a position in the log is checked against.
//!
//! A node names its log position in its replies, and the others remember the latest. A database that does not contain
//! such a position has lost writes: it is an older copy. PostgreSQL's timeline history serves the same purpose.

use bytes::Bytes;

use super::{Batch, Engine, EngineError, Space};

/// Key of the record: the run and the end of each entry, little-endian.
const KEY: &[u8] = b"log-history";

/// End of a run that has not ended.
const OPEN: u64 = u64::MAX;

/// Most runs in a history. Positions of earlier ones are not checked.
const MOST_RUNS: usize = 256;

/// Number of random bits below the milliseconds in a run's id. They tell apart runs that began on copies of one disk.
const RANDOM_BITS: u32 = 20;

/// Time by which a run may have begun after the present, by a clock that was wrong: ten years, in milliseconds.
const MOST_AHEAD_MS: u64 = 10 * 365 * 86_400_000;

/// A position in a node's log. Of two positions of a node, the later one is larger.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// Id of the process that wrote the log: a hybrid timestamp of its start.
    pub run: u64,
    /// Number of the last change that is on disk.
    pub written: u64,
}

impl LogPosition {
    /// Encodes the position for a record on disk.
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.run) << 64 | u128::from(self.written)).to_le_bytes()
    }

    /// Decodes what [`Self::to_bytes`] returned.
    #[expect(clippy::cast_possible_truncation, reason = "it takes the halves apart")]
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        let both = u128::from_le_bytes(bytes);
        let (run, written) = ((both >> 64) as u64, both as u64);
        Self { run, written }
    }
}

/// The last position of each run, in ascending order. All that runs before the first have lost is made up for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LogHistory(Vec<LogPosition>);

impl LogHistory {
    /// Reads the history. A database without the record was written by runs that named no positions.
    pub(crate) fn load(engine: &dyn Engine) -> Result<Self, EngineError> {
        let Some(record) = engine.get(Space::Meta, KEY)? else {
            return Ok(Self(vec![LogPosition::default()]));
        };
        let (entries, _) = record.as_chunks();
        let entries = entries.iter().copied().map(LogPosition::from_bytes);
        Ok(Self(entries.collect()))
    }

    pub(crate) fn put(&self, batch: &mut Batch) {
        let record: Bytes = self.0.iter().flat_map(|end| end.to_bytes()).collect();
        batch.put(Space::Meta, KEY, record);
    }

    /// Notes where the last run has ended, unless that is known.
    pub(crate) fn end_run(&mut self, written: u64) {
        if let Some(last) = self.0.last_mut() {
            last.written = last.written.min(written);
        }
    }

    /// Adds a run whose id is above `above` and all earlier ones.
    pub(crate) fn begin_run(&mut self, above: u64, wall_ms: u64, random: u64) {
        let next_ms = (above.max(self.run()) >> RANDOM_BITS) + 1;
        let ms = wall_ms.max(next_ms).min(u64::MAX >> RANDOM_BITS);
        let run = ms << RANDOM_BITS | random >> (u64::BITS - RANDOM_BITS);
        self.0.push(LogPosition { run, written: OPEN });
        self.0.drain(..self.0.len().saturating_sub(MOST_RUNS));
    }

    /// Forgets all runs but the present one, because what they may have lost is made up for.
    pub(crate) fn forget_earlier_runs(&mut self) {
        self.0.drain(..self.0.len().saturating_sub(1));
    }

    /// Returns the id of the present run.
    pub(crate) fn run(&self) -> u64 {
        self.0.last().map_or(0, |last| last.run)
    }

    /// Whether the present run answers for no earlier one: the database is new, or its vnodes were put in doubt.
    pub(crate) fn begins_anew(&self) -> bool {
        self.0.len() == 1
    }

    /// Whether a run can have this id. One message with a larger one could otherwise use up all ids.
    pub(crate) fn is_possible(&self, run: u64, wall_ms: u64) -> bool {
        let now_ms = wall_ms.max(self.run() >> RANDOM_BITS);
        run >> RANDOM_BITS <= now_ms.saturating_add(MOST_AHEAD_MS)
    }

    /// Whether the database has all that its node had written at this position, or has made up for it.
    pub(crate) fn contains(&self, position: LogPosition) -> bool {
        match self.0.binary_search_by_key(&position.run, |end| end.run) {
            Ok(at) => position.written <= self.0[at].written,
            Err(at) => at == 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs on a disk until the log has this length. Returns the position that others know then.
    fn run(disk: &mut LogHistory, wall_ms: u64, written: u64) -> LogPosition {
        disk.begin_run(0, wall_ms, written << 48);
        disk.end_run(written);
        let run = disk.run();
        LogPosition { run, written }
    }

    #[test]
    fn a_snapshot_lacks_later_changes_and_later_runs_however_often_it_starts() {
        let mut disk = LogHistory::default();
        disk.begin_run(0, 1_000, 0);
        let mut snapshot = disk.clone();
        disk.end_run(51);
        let (run, written) = (disk.run(), 51);
        // The clock does not move, so only the random bits tell the runs apart.
        let lost = [
            LogPosition { run, written },
            self::run(&mut disk, 1_000, 70),
        ];
        assert!(lost.iter().all(|position| disk.contains(*position)));

        snapshot.end_run(50);
        for written in 100..103 {
            self::run(&mut snapshot, 1_000, written);
            assert!(snapshot.contains(LogPosition { run, written: 50 }));
            assert!(!lost.iter().any(|position| snapshot.contains(*position)));
        }
    }

    #[test]
    fn a_loss_is_made_up_for_once_even_if_the_clock_was_ahead() {
        let mut snapshot = LogHistory::default();
        run(&mut snapshot, 1_000, 5);
        let lost = run(&mut snapshot.clone(), 9_000, 70);
        snapshot.begin_run(lost.run, 2_000, 0);
        assert!(!snapshot.contains(lost) && !snapshot.begins_anew());
        snapshot.forget_earlier_runs();
        assert!(snapshot.contains(lost) && snapshot.begins_anew());
    }

    #[test]
    fn a_snapshot_without_a_history_lacks_every_run_that_named_a_position() {
        let engine = crate::storage::MemoryEngine::default();
        let mut snapshot = LogHistory::load(&engine).unwrap();
        let lost = run(&mut snapshot.clone(), 1_000, 70);
        snapshot.begin_run(0, 2_000, 0);
        assert!(!snapshot.contains(lost));
    }
}

//! Tracks how far RocksDB's log is on disk, which RocksDB does not say.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::storage::{Batch, Persistence};

/// The number of a change that is on disk, with all before it.
#[derive(Debug, Default)]
pub(super) struct DurableMark {
    mark: AtomicU64,
    buffered_begun: AtomicU64,
    buffered_ended: AtomicU64,
}

impl DurableMark {
    pub(super) fn get(&self) -> u64 {
        self.mark.load(Ordering::SeqCst)
    }

    /// Makes a write, and raises the mark if it is synced. `sequence` returns the number of the last visible change.
    ///
    /// A synced change becomes visible after its sync. So all visible changes are on disk, unless a buffered write ran
    /// beside this one. Then only the earliest place that the batch can have is certain.
    pub(super) fn write<E>(
        &self,
        batch: &Batch,
        persistence: Persistence,
        sequence: impl Fn() -> u64,
        write: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        if persistence == Persistence::Buffered || batch.is_empty() {
            self.buffered_begun.fetch_add(1, Ordering::SeqCst);
            let written = write();
            self.buffered_ended.fetch_add(1, Ordering::SeqCst);
            return written;
        }
        let ended = self.buffered_ended.load(Ordering::SeqCst);
        let earliest = sequence() + batch.changes().len() as u64;
        write()?;
        let visible = sequence();
        let is_all_synced = self.buffered_begun.load(Ordering::SeqCst) == ended;
        let durable = if is_all_synced { visible } else { earliest };
        self.mark.fetch_max(durable, Ordering::SeqCst);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn the_mark_covers_synced_writes_of_others_and_no_buffered_ones() {
        let batch = Batch::of_meta("key", "value");
        for (beside, expected) in [(Persistence::Synced, 2), (Persistence::Buffered, 1)] {
            let (mark, sequence) = (DurableMark::default(), Cell::new(0));
            let append = || {
                sequence.set(sequence.get() + 1);
                Ok::<_, ()>(())
            };
            let both = || append().and(mark.write(&batch, beside, || sequence.get(), append));
            mark.write(&batch, Persistence::Synced, || sequence.get(), both)
                .unwrap();
            assert_eq!(mark.get(), expected);
        }
    }
}

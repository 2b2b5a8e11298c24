//! Wrong behaviour of a committer, which simulations inject and must detect.

use crate::storage::{Batch, Change, Engine, EngineError, Persistence};

/// Writes the changes of hash trees after the data, and without an fsync. This is the injected bug
/// [`TreeInItsOwnBatch`](crate::mistake::Mistake::TreeInItsOwnBatch).
pub(super) fn write_trees_apart(
    engine: &dyn Engine,
    batch: &Batch,
    persistence: Persistence,
) -> Result<(), EngineError> {
    let (mut data, mut trees) = (Batch::new(), Batch::new());
    for change in batch.changes().iter().cloned() {
        match change {
            Change::Put(space, key, value) => data.put(space, key, value),
            Change::Delete(space, key) => data.delete(space, key),
            Change::DeleteRange(space, start, end) => data.delete_range(space, start, end),
            Change::Combine(key, change) => trees.combine(key, change),
        }
    }
    engine.write(&data, persistence)?;
    if trees.is_empty() {
        return Ok(());
    }
    engine.write(&trees, Persistence::Buffered)
}

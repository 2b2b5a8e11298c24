//! The clean end of a replica, and the long work that must not delay it.

use std::sync::atomic::Ordering;

use super::{Replica, Shared};
use crate::replica::{ReplicaError, stored_memos};
use crate::storage::recovery;

impl Replica {
    /// Stops cleanly: applies what is queued, flushes everything to disk, and records a clean end. All later requests
    /// are refused.
    pub async fn stop(&self) -> Result<(), ReplicaError> {
        let shared = self.shared.clone();
        shared.queues.iter().for_each(|queue| queue.close());
        shared.workers.tasks_ended().await;
        if !shared.workers.may_block() {
            return shared.stop();
        }
        #[expect(
            clippy::disallowed_methods,
            reason = "joining threads blocks; simulations have none"
        )]
        let stopped = tokio::task::spawn_blocking(move || shared.stop()).await;
        stopped.unwrap_or(Err(ReplicaError::Stopped { applied: true }))
    }

    /// Runs work on the disk that may take minutes. It is not in the I/O pool, because a clean end waits for all jobs
    /// there.
    pub(in crate::replica) async fn on_disk_at_length<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ReplicaError> {
        if !self.shared.workers.may_block() {
            return self.on_disk(work).await;
        }
        #[expect(
            clippy::disallowed_methods,
            reason = "the work blocks; simulations have none"
        )]
        let worked = tokio::task::spawn_blocking(work).await;
        worked.map_err(|_| ReplicaError::Stopped { applied: false })
    }
}

impl Shared {
    /// Finishes a stop after the queues are closed. Blocks.
    fn stop(&self) -> Result<(), ReplicaError> {
        // This comes first, because the committers and the I/O pool may be waiting for a compaction already.
        self.engine.defer_compactions();
        if !self.workers.join() {
            return Err(ReplicaError::Stopped { applied: true });
        }
        self.io.stop();
        if self.fatal.is_raised() {
            return Err(ReplicaError::Stopped { applied: true });
        }
        // The last high-water mark must be written before the record of the clean end.
        drop(self.high_water.lock().take());
        self.engine.flush()?;
        let mut shutdown_batch = self.vnodes.shutdown_batch();
        self.caches.shutdown_batch(&mut shutdown_batch);
        let generation = self.generation.load(Ordering::Acquire);
        stored_memos::put(&mut shutdown_batch, &self.vnodes, generation);
        recovery::end(self.engine.as_ref(), generation, shutdown_batch)?;
        self.engine.end_compactions();
        Ok(())
    }
}

//! Operations of a replica on records that are stored next to the data, such as hints.

use annulus_ring::PartitionId;
use bytes::Bytes;
use tokio::sync::oneshot;

use super::Replica;
use crate::replica::ReplicaError;
use crate::replica::aside::{Aside, SideRecords};
use crate::replica::queued::Operation;
use crate::storage::{EngineError, Entry, InMemory, KeyRange, ScanLimit, Space};

impl Replica {
    /// Runs work on records next to the data, on the partition's committer, and returns its result once its changes
    /// are on disk. `grows`: it adds data, and is refused on a disk that is nearly full.
    ///
    /// Dropping the future cancels the work only if the committer has not reached it yet; after that, it is still done.
    pub async fn write_aside<T: Send + 'static>(
        &self,
        partition: PartitionId,
        (bytes, grows): (usize, bool),
        work: impl FnOnce(&mut SideRecords<'_>) -> Result<T, ReplicaError> + Send + 'static,
    ) -> Result<T, ReplicaError> {
        let (result, found) = oneshot::channel();
        let work = Box::new(move |records: &mut SideRecords<'_>| {
            let _ = result.send(work(records)?); // whoever has stopped waiting is not told
            Ok(())
        });
        let aside = Aside { bytes, grows, work };
        let (reply, durable) = oneshot::channel();
        let queued = self
            .shared
            .enqueue(partition, Operation::Aside(aside, reply));
        let stopped = ReplicaError::Stopped { applied: true };
        let written = async {
            queued?;
            durable.await.unwrap_or(Err(stopped.clone()))?;
            found.await.map_err(|_| stopped)
        };
        self.shared.metrics.counted("aside", written.await)
    }

    /// Reads a record next to the data into memory, so that the committer need not wait for the disk when work reads it.
    pub async fn warm_aside(&self, space: Space, key: &Bytes) {
        if let Ok(InMemory::NeedsDisk) = self.shared.engine.get_in_memory(space, key) {
            let (engine, key) = (self.shared.engine.clone(), key.clone());
            let _ = self.on_disk(move || engine.get(space, &key)).await; // the work reads it again, and reports any error
        }
    }

    /// Returns records that are stored next to the data, in the order of their keys.
    pub async fn scan_aside(
        &self,
        space: Space,
        range: KeyRange,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, ReplicaError> {
        self.on_engine(move |engine| engine.scan(space, &range, limit))
            .await
    }

    /// Returns the same records as [`Self::scan_aside`], but blocks; for the node's start.
    pub fn scan_at_start(
        &self,
        space: Space,
        range: &KeyRange,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, EngineError> {
        self.shared.engine.scan(space, range, limit)
    }
}

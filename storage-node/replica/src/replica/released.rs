//! Replicas that this node no longer holds, and their deletion.
//!
//! Invariants: nothing of a replica is deleted while an operation is in progress that was admitted when it was held.
//! All of it is deleted at once, with its identity, so that a replica that is created later starts as a new one,
//! empty (rule V1).
//!
//! Not here: whether a replica may be deleted (`moves::ending`).

use annulus_ring::{PartitionId, RingEpoch};

use super::error::ReplicaError;
use super::handle::{Replica, patiently};
use super::operation::VnodeStatus;
use super::queued::Operation;
use super::stage;
use crate::hash_tree::tree_range;
use crate::storage::{KeyRange, ScanLimit, Space, key_encoding};

impl Replica {
    /// Returns the status of a vnode that this node holds; `None`: it does not hold it.
    pub fn vnode(&self, partition: PartitionId) -> Option<VnodeStatus> {
        self.shared.vnodes.status(partition)
    }

    /// Returns the partitions whose replicas are on disk, although this node no longer holds them.
    pub fn released(&self) -> Vec<PartitionId> {
        self.shared.vnodes.released()
    }

    /// Deletes a replica that this node no longer holds. On disk when this returns; files that contained nothing else
    /// go with the next [`Self::trim_log`]. Returns false if there is none, or if it is held again.
    /// [`Self::give_space_back`] frees the rest of its space.
    pub async fn erase(&self, partition: PartitionId) -> Result<bool, ReplicaError> {
        let Some(tenure) = self.shared.vnodes.ended_tenure(partition) else {
            return Ok(false);
        };
        self.settled().await?;
        let shared = self.shared.clone();
        let erased = self.on_disk(move || {
            let (engine, randomness) = (shared.engine.as_ref(), shared.randomness.as_ref());
            let (which, now_ms) = ((partition, tenure), shared.clock.wall_ms());
            let erased = shared.vnodes.erase(engine, randomness, which, now_ms);
            erased.inspect_err(|error| shared.fatal.raise_for(error))
        });
        let erased = erased.await??;
        if erased {
            self.shared.erased.lock().push(partition);
            tracing::info!(%partition, "a replica that is not held any more was deleted");
        }
        Ok(erased)
    }

    /// Returns whether a replica has only what clients wrote since it was created, although the partition had other
    /// owners before: see [`StatesPage::began_empty`](super::StatesPage::began_empty).
    pub async fn began_empty(&self, partition: PartitionId) -> Result<bool, ReplicaError> {
        self.on_engine(move |engine| stage::began_empty(engine, partition))
            .await
    }

    /// Returns whether a replica that this node no longer holds contains no keys.
    pub async fn is_empty(&self, partition: PartitionId) -> Result<bool, ReplicaError> {
        let range = key_encoding::partition_range(partition);
        let read = self.on_engine(move |engine| engine.scan(Space::Data, &range, ScanLimit::ONE));
        Ok(read.await?.is_empty())
    }

    /// Returns how many deleted replicas still take space, in files that also contain other data.
    pub fn taking_space(&self) -> usize {
        self.shared.erased.lock().len()
    }

    /// Rewrites the files in which deleted replicas still take space. It handles all replicas in one call, because the
    /// engine first flushes its memory to disk, which delays writes. If it fails, a later compaction frees the space.
    ///
    /// A restart before this call changes nothing, but one during it ends the attempt: a compaction that fills the disk
    /// or meets damage must not stop the node again after each start.
    pub async fn give_space_back(&self) {
        let erased = std::mem::take(&mut *self.shared.erased.lock());
        let (shared, marked) = (self.shared.clone(), erased.clone());
        let unmarked = self.on_disk(move || {
            let written = stage::unmark_erased(shared.engine.as_ref(), &marked);
            shared.fatal.raise_unless_damaged(written);
        });
        let _ = unmarked.await; // marks that stay cost one more attempt after the next start
        let engine = self.shared.engine.clone();
        let compacted = self.on_disk_at_length(move || {
            let ranges = |of: fn(PartitionId) -> KeyRange| -> Vec<_> {
                erased.iter().map(|partition| of(*partition)).collect()
            };
            engine.compact(Space::Data, &ranges(key_encoding::partition_range))?;
            engine.compact(Space::Tree, &ranges(tree_range))
        });
        let failed = match compacted.await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.into(),
            Err(error) => error,
        };
        tracing::warn!(error = %failed, "space of deleted replicas is not free yet");
    }

    /// Returns an error if the partition is no longer served under this epoch, so that the result of a finished
    /// request must not be used.
    pub fn check_fence(
        &self,
        partition: PartitionId,
        epoch: RingEpoch,
    ) -> Result<(), ReplicaError> {
        self.shared.vnode(partition)?.check_fence(epoch, false)
    }

    /// Waits until every operation that was admitted before this call was refused, or was applied and is in the log.
    pub async fn settled(&self) -> Result<(), ReplicaError> {
        let committers = u16::try_from(self.shared.committers()).unwrap_or(u16::MAX);
        for number in 0..committers {
            let partition = PartitionId(number); // the first that this committer writes
            self.settled_in(partition).await?;
        }
        Ok(())
    }

    /// Waits like [`Self::settled`], but only for the committer of one partition.
    pub async fn settled_in(&self, partition: PartitionId) -> Result<(), ReplicaError> {
        patiently(|| self.in_turn(partition, Operation::Settle)).await
    }
}

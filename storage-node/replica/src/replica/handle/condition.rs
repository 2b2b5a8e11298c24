//! The state of the disk and of the replicas on it, and the shutdown of a node that can't continue with them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use annulus_ring::PartitionId;
use bytes::Bytes;

use super::{Replica, Shared};
use crate::disk_meter::{DiskPace, HANGS_AFTER};
use crate::mistake::{self, Mistake};
use crate::replica::vnode::Vnode;
use crate::replica::{KeyAddress, ReplicaError, VnodeStatus};
use crate::storage::free_space::Room;
use crate::storage::{Batch, EngineError, EngineEstimates, Persistence, Space, recovery};

/// Key of the record with what this node knows about other nodes' disks.
const OTHERS_KEY: &[u8] = b"others-disks";

impl Shared {
    /// Returns a vnode that this node owns. After a failed log write there is none: nobody knows which of the records
    /// are on disk, so nothing may be said about them.
    pub(in crate::replica) fn vnode(
        &self,
        partition: PartitionId,
    ) -> Result<Arc<Vnode>, ReplicaError> {
        if self.fatal.is_raised() {
            return Err(ReplicaError::Stopped { applied: false });
        }
        self.vnodes.get(partition)
    }

    /// Brings `async` writes to the disk, and the high-water mark to the log's end, if no other write has done so.
    /// May block.
    fn sync_buffered(&self) {
        let high_water = self.high_water.lock().clone();
        let Some(mark) = high_water.filter(|mark| mark.is_behind() && !self.fatal.is_raised())
        else {
            return;
        };
        let written = self.engine.sequence();
        match self.engine.sync_log() {
            Ok(()) => mark.reached(written),
            Err(error) => self.fatal.raise_for(&error),
        }
    }

    /// Ends the node if a failed flush or compaction has stopped all writes, which only a write shows. May block.
    fn end_if_writes_fail(&self) {
        if self.engine.estimates().background_errors == 0 {
            return;
        }
        let written = self.engine.write(&Batch::new(), Persistence::Buffered);
        self.fatal.raise_unless_damaged(written);
    }
}

impl Replica {
    /// Returns the vnodes that this node owns, by partition.
    pub fn vnodes(&self) -> Vec<VnodeStatus> {
        self.shared.vnodes.statuses()
    }

    /// Returns how much free space the disk has.
    pub fn room(&self) -> Room {
        let now = self.shared.clock.now();
        let space = self.shared.free_space.as_ref();
        space.map_or(Room::Plenty, |space| space.room(now))
    }

    /// Returns whether there is enough free space for background work that adds data.
    pub fn has_room_for_background(&self) -> bool {
        self.room() < Room::NoBackground
    }

    /// Returns the current latencies of the disk.
    pub fn disk_pace(&self, now: tokio::time::Instant) -> DiskPace {
        self.shared.meter.pace(now)
    }

    /// Returns how long the oldest log write in progress has been running.
    pub fn disk_waits(&self) -> std::time::Duration {
        self.shared.meter.waits(self.shared.clock.now())
    }

    /// Returns whether the disk hangs: it has not answered for long enough that other nodes take over this node's work.
    pub fn disk_hangs(&self) -> bool {
        self.disk_waits() >= HANGS_AFTER && !mistake::is_made(Mistake::HangsInSilence)
    }

    /// Returns the storage engine's estimates of its sizes.
    pub fn estimates(&self) -> EngineEstimates {
        self.shared.engine.estimates()
    }

    /// Lets the storage engine delete old parts of its log, and dropped files; call it about once a second.
    ///
    /// The call also brings `async` writes to the disk, and ends the node if the engine takes no writes any more.
    pub async fn trim_log(&self) -> Result<(), ReplicaError> {
        let shared = self.shared.clone();
        let trimmed = self.on_disk_patiently(move || {
            shared.end_if_writes_fail();
            shared.sync_buffered();
            shared.engine.trim_log()
        });
        Ok(trimmed.await??)
    }

    /// Frees the space of deleted data, if that is worth it; call it every few seconds. It may take minutes.
    /// `free_bytes` measures the disk's free space.
    ///
    /// The call also creates the reserve file again, once there is room for it.
    pub async fn shrink(
        &self,
        free_bytes: impl Fn() -> u64 + Send + 'static,
    ) -> Result<(), ReplicaError> {
        let (engine, space) = (self.shared.engine.clone(), self.shared.free_space.clone());
        let shrunk = self.on_disk_at_length(move || {
            if let Some(space) = space {
                space.make_reserve();
            }
            engine.shrink(&free_bytes)
        });
        Ok(shrunk.await??)
    }

    /// Returns the restart count: it rises with each start, and by much after a lost or restored disk.
    pub fn generation(&self) -> u64 {
        self.shared.generation.load(Ordering::Acquire)
    }

    /// Raises the restart count, because other nodes know of a later run of this node. On disk when this returns.
    pub async fn raise_generation(&self, generation: u64) -> Result<(), ReplicaError> {
        let shared = self.shared.clone();
        let raised = self.on_disk_patiently(move || {
            shared.generation.fetch_max(generation, Ordering::AcqRel);
            recovery::raise(shared.engine.as_ref(), generation)
        });
        Ok(raised.await??)
    }

    /// Sets whether this is known to be the only process that runs as this node. Another one could run on a copy of
    /// its disk. Until it is known, this node does not vote on keys whose owners agree on each change.
    pub fn set_sole(&self, is_sole: bool) {
        self.shared.is_sole.store(is_sole, Ordering::Release);
    }

    /// Returns an error for keys whose owners agree on each change, while [`Self::set_sole`] is false. Otherwise each
    /// of two processes could form a majority with another owner.
    pub(in crate::replica) fn check_sole(&self, address: &KeyAddress) -> Result<(), ReplicaError> {
        // The wait until this is known outlasts all ballots that an earlier run promised, and so would hide these two
        // injected bugs.
        let votes_at_once = [Mistake::TwinVotes, Mistake::PromisesForgotten];
        if !address.keyspace().is_strong()
            || self.shared.is_sole.load(Ordering::Acquire)
            || votes_at_once.into_iter().any(mistake::is_made)
        {
            return Ok(());
        }
        let partition = address.partition();
        Err(ReplicaError::Unrecognised { partition })
    }

    /// Returns whether the log has lost its end since the last run, or that run ended while it doubted its disk. Then
    /// [`Self::doubt_disk`] must be called before anything is served.
    pub fn log_was_cut(&self) -> bool {
        self.shared.log_was_cut
    }

    /// Returns how much of the log is surely on disk, as a number of changes; 0: not known.
    pub fn written(&self) -> u64 {
        let high_water = self.shared.high_water.lock();
        high_water.as_ref().map_or(0, |mark| mark.get())
    }

    /// Returns the record that `remember` stored in an earlier run; empty: there is none.
    pub fn remembered(&self) -> Bytes {
        let found = self.shared.engine.get(Space::Meta, OTHERS_KEY);
        found
            .unwrap_or_else(|error| {
                tracing::warn!(%error, "what was known of the others' disks can't be read");
                None
            })
            .unwrap_or_default()
    }

    /// Stores what this node knows about other nodes' disks. It is on disk after the next [`Self::trim_log`].
    pub async fn remember(&self, record: Bytes) -> Result<(), ReplicaError> {
        let batch = Batch::of_meta(OTHERS_KEY, record);
        self.on_engine(move |engine| engine.write(&batch, Persistence::Buffered))
            .await?;
        if let Some(mark) = &*self.shared.high_water.lock() {
            mark.buffered(self.shared.engine.sequence());
        }
        Ok(())
    }

    /// Shuts the node down for this reason, although nothing is wrong with its disk.
    pub fn end(&self, reason: &str) {
        self.shared.fatal.raise(reason);
    }

    /// Shuts the node down after this error: as a failed write does if it is damage, and otherwise for `reason`.
    pub fn end_for(&self, error: &ReplicaError, reason: &str) {
        match error {
            ReplicaError::Engine(damage @ EngineError::Corruption { .. }) => {
                self.shared.fatal.raise_for(damage);
            }
            _ => self.end(reason),
        }
    }

    /// Waits until the disk can't be trusted any more, and returns the reason. The process must then exit at once
    /// with an error.
    pub async fn fatal(&self) -> String {
        self.shared.fatal.wait().await
    }
}

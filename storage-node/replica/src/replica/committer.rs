//! The committer: the thread that writes some of the partitions. It takes queued operations, applies them in order,
//! writes the log once for all of them, and then answers their callers.
//!
//! While a group's fsync runs, the next group gathers in the queue; no group waits until it is full. A group's new
//! writes are handed out together before the log is written, so that the other owners' fsyncs run at the same time;
//! rule V5 makes that safe.

use std::sync::Arc;

use annulus_causality::VnodeClock;
use annulus_ring::{PartitionCount, RingEpoch};
use tokio::time::Instant;

use super::ancestries::Ancestries;
use super::aside::{Aside, SideRecords};
use super::caches::Caches;
use super::changed_leaves::LeafWatch;
use super::commit_batch::{CommitBatch, LogWrite, Waiter};
use super::damage::intact;
use super::error::ReplicaError;
use super::fatal::Fatal;
use super::metrics::ReplicaMetrics;
use super::mistaken;
use super::operation::{Admitted, Merge, Merged, Reply};
use super::queued::{Asked, Operation};
use super::request_ids::RequestIds;
use super::round_lease;
use super::stage::{self, StageChange};
use super::stored_tree::{self, Checked};
use super::tombstones::TombstoneRule;
use super::vnode::Vnode;
use super::voting::Votes;
use crate::clock::Clock;
use crate::disk_meter::DiskMeter;
use crate::hash_tree::Block;
use crate::keyspace::Durability;
use crate::mistake::{self, Mistake};
use crate::storage::bounded_queue::BoundedQueue;
use crate::storage::free_space::{FreeSpace, Room};
use crate::storage::high_water::HighWater;
use crate::storage::{Batch, Engine, EngineError, Persistence, SumBlock};

/// Applies the operations of some partitions in order, and writes them to the log in groups.
pub(super) struct Committer {
    pub(super) queue: Arc<BoundedQueue<Operation>>,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) high_water: Option<Arc<HighWater>>,
    pub(super) free_space: Option<Arc<FreeSpace>>,
    pub(super) clock: Arc<dyn Clock>,
    /// Most operations in one group commit.
    pub(super) group_operations: usize,
    /// Most bytes in one group commit; a larger operation forms its own group.
    pub(super) group_bytes: usize,
    pub(super) tombstones: TombstoneRule,
    pub(super) votes: Votes,
    pub(super) caches: Arc<Caches>,
    pub(super) ancestries: Arc<Ancestries>,
    pub(super) request_ids: Arc<RequestIds>,
    pub(super) watch: LeafWatch,
    pub(super) metrics: ReplicaMetrics,
    pub(super) meter: DiskMeter,
    pub(super) fatal: Fatal,
    /// Whether it has written the log without an fsync, and not with one since.
    pub(super) is_unsynced: bool,
}

/// Stops the node if the committer thread panics, because its keys would then have no writer.
struct PanicGuard(Fatal);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.raise("a committer thread panicked");
        }
    }
}

impl Committer {
    /// Runs until the queue is closed and empty.
    pub(super) fn run(mut self) {
        let _guard = PanicGuard(self.fatal.clone());
        while let Some(first) = self.queue.pop() {
            let batch = self.apply_group(first);
            self.commit(batch);
        }
        self.end_votes();
    }

    /// Applies `first` and the operations that are queued behind it, as one group. Nothing is written yet.
    pub(super) fn apply_group(&mut self, first: Operation) -> CommitBatch {
        let group = self.gather(first);
        self.votes.next_group();
        self.metrics.group_operations.observe(group.len() as f64);
        let mut batch = CommitBatch::at(self.caches.place(), self.watch.clone());
        for operation in group {
            self.apply(operation, &mut batch);
        }
        self.is_unsynced = batch.sync_what_was_found(self.is_unsynced);
        batch.seal()
    }

    fn gather(&self, first: Operation) -> Vec<Operation> {
        let (is_alone, mut operations, mut bytes) = (first.goes_alone(), 1, first.bytes());
        let fits = |next: &Operation| {
            if is_alone || next.goes_alone() {
                return false;
            }
            (operations, bytes) = (operations + 1, bytes.saturating_add(next.bytes()));
            operations <= self.group_operations && bytes <= self.group_bytes
        };
        let mut group = vec![first];
        self.queue.pop_while(fits, |next| group.push(next));
        group
    }

    /// Applies one operation. `None`: it was not due.
    ///
    /// Each arm must pass its reply through [`Self::if_due`] first: nothing may be applied after a failed fsync.
    fn apply(&mut self, operation: Operation, batch: &mut CommitBatch) -> Option<()> {
        match operation {
            Operation::Mint(asked, reply) => {
                let reply = self.if_due(reply)?;
                let minted = self.apply_write(&asked, batch);
                batch.answer(reply, minted);
            }
            Operation::Update(asked, reply) => {
                let reply = self.if_due(reply)?;
                let applied = self.apply_update(&asked, batch);
                batch.answer(reply, applied);
            }
            Operation::Merge(asked, reply) => self.answer_merge(asked, self.if_due(reply)?, batch),
            Operation::Vote(asked, reply) => self.vote(asked, self.if_due(reply)?, batch),
            Operation::Reclaim(reclaim, vnode, reply) => {
                self.reclaim(&reclaim, vnode, self.if_due(reply)?, batch);
            }
            Operation::Aside(aside, reply) => {
                let reply = self.if_due(reply)?;
                match self.aside(aside, batch) {
                    Ok(()) => batch.wait(Durability::Sync, Waiter::Aside(reply)),
                    Err(error) => _ = reply.send(Err(error)),
                }
            }
            Operation::Settle(reply) => {
                batch.wait(Durability::Sync, Waiter::Aside(self.if_due(reply)?));
            }
            Operation::Errand(_, errand) => errand(self),
        }
        Some(())
    }

    /// Returns an operation's reply if the operation is to be applied.
    ///
    /// One whose caller no longer waits is passed over. Once the node has to stop, all others are refused.
    pub(super) fn if_due<T>(&self, reply: Reply<T>) -> Option<Reply<T>> {
        if reply.is_closed() {
            return None;
        }
        if self.fatal.is_raised() {
            let _ = reply.send(Err(ReplicaError::Stopped { applied: false })); // it may have left by now
            return None;
        }
        Some(reply)
    }

    /// Applies a merge. If it succeeds, its caller is answered after the log is written.
    fn answer_merge(
        &mut self,
        asked: Asked<Merge>,
        reply: Reply<Option<Merged>>,
        batch: &mut CommitBatch,
    ) {
        match self.merge(&asked, batch) {
            Ok(Some(merged)) => {
                let durability = batch.durability(asked.request.address.keyspace());
                let admitted = Admitted(asked.vnode, asked.request.fence);
                batch.wait(durability, Waiter::Merged(reply, merged, admitted));
            }
            not_merged => _ = reply.send(not_merged),
        }
    }

    /// Reads the root block of a vnode's hash tree, which is then kept in memory.
    ///
    /// Only the committer knows a moment at which the engine and the tree in memory agree. Changes of this group are not
    /// in the engine yet; they are added to the root when they are written.
    pub(super) fn read_root(&self, vnode: &Vnode) -> Result<SumBlock, ReplicaError> {
        if let Some(root) = vnode.root() {
            return Ok(root);
        }
        let root = stored_tree::root(self.engine.as_ref(), vnode.partition());
        let root = intact(vnode, root, &self.metrics)?;
        vnode.set_root(root.clone());
        Ok(root)
    }

    /// Compares a block of a vnode's hash tree with the data, and repairs it.
    ///
    /// Changes of this group are not in the engine yet; they are added later, to the data and to the tree alike.
    pub(super) fn mend_tree(
        &self,
        vnode: &Vnode,
        partitions: PartitionCount,
        block: Block,
    ) -> Result<Checked, ReplicaError> {
        let (engine, mut mends) = (self.engine.as_ref(), Batch::new());
        let partition = vnode.partition();
        let checked = stored_tree::check(engine, partitions, partition, block, &mut mends);
        let checked = intact(vnode, checked, &self.metrics)?;
        if !mends.is_empty() {
            let written = engine.write(&mends, Persistence::Buffered);
            written.map_err(|error| self.log_failed(error))?;
            if vnode.root().is_some() {
                vnode.set_root(stored_tree::root(engine, partition)?);
            }
        }
        Ok(checked)
    }

    fn aside(&self, aside: Aside, batch: &mut CommitBatch) -> Result<(), ReplicaError> {
        if aside.grows {
            // When space runs out, a node stops storing data for other nodes first.
            self.check_room(self.clock.now(), Room::NoBackground)?;
        }
        let engine = self.engine.as_ref();
        (aside.work)(&mut SideRecords { engine, batch })
    }

    /// Changes a vnode's stage. The change is refused if the vnode's incarnation is another one by now.
    pub(super) fn change(
        &mut self,
        change: StageChange,
        incarnation: u64,
        vnode: &Vnode,
    ) -> Result<(), ReplicaError> {
        let is_page = matches!(change, StageChange::Fill(_));
        // A page may come after a person has made the vnode serve.
        if vnode.incarnation() != incarnation || (is_page && vnode.rebuilding().is_none()) {
            let partition = vnode.partition();
            return Err(ReplicaError::Rebuilding { partition });
        }
        // A change must not bring back the records of a vnode that was erased meanwhile.
        let is_erased = vnode.is_erased.lock();
        if *is_erased {
            return Ok(());
        }
        let inherits =
            matches!(change, StageChange::Serve) && round_lease::inherited(vnode).is_some();
        if inherits || matches!(change, StageChange::Rename(_)) {
            self.votes.forget(vnode.partition());
        }
        // While a vnode is filled, this may be the only fsync by which a disk that hangs can be noticed.
        let _under_way = is_page.then(|| self.meter.begin(self.clock.now()));
        stage::make(self.engine.as_ref(), vnode, change).map_err(|error| self.log_failed(error))
    }

    /// Stops the node after a failed log write, and returns the error for those who wait for it.
    fn log_failed(&self, error: EngineError) -> ReplicaError {
        self.fatal.raise_for(&error);
        ReplicaError::LogFailed(error)
    }

    /// Uses a vnode's clock for up to `events` new events. If the lease for them can't be written, the node stops, as
    /// after any failed log write.
    pub(super) fn leased<T>(
        &self,
        vnode: &Vnode,
        events: usize,
        work: impl FnOnce(&mut VnodeClock) -> T,
    ) -> Result<T, ReplicaError> {
        let worked = vnode.with_clock((self.engine.as_ref(), events), work);
        worked.map_err(|error| {
            self.fatal.raise_for(&error);
            ReplicaError::Stopped { applied: false }
        })
    }

    /// Returns an error for an operation that may not be applied, before anything has happened. `grows`: it adds
    /// values.
    pub(super) fn admit(
        &self,
        deadline: Instant,
        vnode: &Vnode,
        epoch: RingEpoch,
        grows: bool,
    ) -> Result<(), ReplicaError> {
        let now = self.clock.now();
        if now >= deadline && !mistake::is_made(Mistake::LateMergesApplied) {
            return Err(ReplicaError::DeadlinePassed);
        }
        if grows {
            self.check_room(now, Room::NoValues)?;
        }
        vnode.check_fence(epoch, false)
    }

    /// Returns the wall time, or an error while the clock may be wrong. A planted `mistake` ignores that error.
    pub(super) fn trusted_ms(&self, mistake: Mistake) -> Result<u64, ReplicaError> {
        if mistake::is_made(mistake) {
            return Ok(self.clock.wall_ms());
        }
        Ok(self.clock.trusted_ms()?)
    }

    /// Returns an error if the free disk space is at this level or worse.
    pub(super) fn check_room(&self, now: Instant, too_little: Room) -> Result<(), ReplicaError> {
        let full = |space: &Arc<FreeSpace>| space.room(now) >= too_little;
        if self.free_space.as_ref().is_some_and(full) {
            return Err(ReplicaError::DiskFull);
        }
        Ok(())
    }

    fn commit(&self, batch: CommitBatch) {
        // The write without an fsync goes first, so that it does not wait for the other one.
        for (log, persistence) in [
            (batch.buffered, Persistence::Buffered),
            (batch.synced, Persistence::Synced),
        ] {
            self.write_log(log, persistence, self.clock.now());
        }
    }

    /// Writes the log and answers the callers. `begun` is when the write became the disk's next one.
    pub(super) fn write_log(&self, log: LogWrite, persistence: Persistence, begun: Instant) {
        let outcome = match self.try_write_log(&log, persistence, begun) {
            _ if mistake::is_made(Mistake::FailedSyncIgnored) => Ok(()),
            Err(error) => Err(self.log_failed(error)),
            // The log of another committer has failed meanwhile: it is the same file.
            Ok(()) if self.fatal.is_raised() => Err(ReplicaError::Stopped { applied: true }),
            Ok(()) => Ok(()),
        };
        for waiter in log.waiters {
            waiter.answer(outcome.clone());
        }
    }

    fn try_write_log(
        &self,
        log: &LogWrite,
        persistence: Persistence,
        begun: Instant,
    ) -> Result<(), EngineError> {
        if log.batch.is_empty() {
            return Ok(());
        }
        self.metrics.log_bytes.inc_by(log.batch.bytes() as u64);
        let before = self.engine.sequence();
        let under_way = self.meter.begin(begun);
        if mistake::is_made(Mistake::TreeInItsOwnBatch) {
            mistaken::write_trees_apart(self.engine.as_ref(), &log.batch, persistence)?;
        } else {
            self.engine.write(&log.batch, persistence)?;
        }
        drop(under_way);
        log.written();
        self.caches.wrote(log.cached_bytes);
        if persistence == Persistence::Synced {
            let now = self.clock.now();
            let took = now.saturating_duration_since(begun);
            self.metrics.log_sync_seconds.observe(took.as_secs_f64());
            self.meter.synced(now, took);
        }
        if let Some(high_water) = &self.high_water {
            // Other committers may have written in between, so the batch ends somewhere between these two numbers.
            if persistence == Persistence::Synced {
                high_water.reached(before + log.batch.changes().len() as u64);
            }
            high_water.buffered(self.engine.sequence());
        }
        Ok(())
    }
}

//! The committer: the thread that writes some of the partitions. It takes queued operations, applies them in order,
//! writes the log once for all of them, and then answers their callers.
//!
//! While a group's fsync runs, the next group gathers in the queue; no group waits until it is full. A group's new
//! writes are handed out together before the log is written, so that the other owners' fsyncs run at the same time;
//! rule V5 makes that safe.

use std::sync::Arc;

use annulus_causality::VnodeClock;
use annulus_ring::{PartitionCount, RingEpoch};
use bytes::Bytes;
use tokio::sync::oneshot;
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
use super::operation::{Merge, Merged, Minted, Write};
use super::round_lease;
use super::stage::{self, StageChange};
use super::stored_tree::{self, Checked};
use super::tombstones::{Reclaim, Reclaimed, TombstoneRule};
use super::updating::OfTypes;
use super::vnode::Vnode;
use super::voting::{Proposal, Vote, Votes};
use crate::clock::Clock;
use crate::disk_meter::DiskMeter;
use crate::hash_tree::Block;
use crate::keyspace::Durability;
use crate::mistake::{self, Mistake};
use crate::storage::bounded_queue::BoundedQueue;
use crate::storage::free_space::{FreeSpace, Room};
use crate::storage::high_water::HighWater;
use crate::storage::{Batch, Engine, EngineError, Persistence, SumBlock};

/// Limits for one group commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct GroupLimit {
    /// Most operations.
    pub(super) operations: usize,
    /// Most bytes; a larger operation forms its own group.
    pub(super) bytes: usize,
}

/// An operation in a committer's queue.
pub(super) enum Operation {
    /// A new write. The reply is `None` if nothing happened because the key's record is only on disk. The caller then
    /// reads it there and sends the operation again with `was_read`.
    Mint {
        write: Arc<Write>,
        was_read: bool,
        vnode: Arc<Vnode>,
        reply: oneshot::Sender<Result<Option<Minted>, ReplicaError>>,
    },
    /// A merge of another owner's state. The reply may be `None`, as for [`Self::Mint`].
    Merge {
        merge: Arc<Merge>,
        was_read: bool,
        vnode: Arc<Vnode>,
        reply: oneshot::Sender<Result<Option<Merged>, ReplicaError>>,
    },
    Aside {
        aside: Aside,
        reply: oneshot::Sender<Result<(), ReplicaError>>,
    },
    /// Reads the root block of a vnode's hash tree, which is then kept in memory. Only the committer knows a moment
    /// at which the engine and the tree in memory agree.
    ReadRoot {
        vnode: Arc<Vnode>,
        reply: oneshot::Sender<Result<SumBlock, ReplicaError>>,
    },
    /// Compares a block of a vnode's hash tree with the data and repairs it. The committer does this because nothing
    /// else writes the vnode meanwhile.
    MendTree {
        vnode: Arc<Vnode>,
        partitions: PartitionCount,
        block: Block,
        reply: oneshot::Sender<Result<Checked, ReplicaError>>,
    },
    Reclaim {
        reclaim: Reclaim,
        vnode: Arc<Vnode>,
        reply: oneshot::Sender<Result<Reclaimed, ReplicaError>>,
    },
    /// One step of a ballot. The reply may be `None`, as for [`Self::Mint`].
    Vote {
        proposal: Arc<Proposal>,
        was_read: bool,
        vnode: Arc<Vnode>,
        reply: oneshot::Sender<Result<Option<Vote>, ReplicaError>>,
    },
    /// Reads how far a vnode's promises go.
    ReadPromises {
        vnode: Arc<Vnode>,
        reply: oneshot::Sender<Result<u64, ReplicaError>>,
    },
    /// A barrier: answered once all earlier operations are in the log.
    Settle {
        reply: oneshot::Sender<Result<(), ReplicaError>>,
    },
    /// An operation on typed values.
    Types(OfTypes),
    /// A change of the vnode's stage. It is refused if the vnode's incarnation has changed since.
    Change {
        change: StageChange,
        incarnation: u64,
        vnode: Arc<Vnode>,
        reply: oneshot::Sender<Result<(), ReplicaError>>,
    },
}

/// Estimated size of an operation without its values, in bytes.
const OPERATION_BYTES: usize = 512;

impl Operation {
    /// Returns its size for the limits of the queue and of a group, in bytes.
    pub(super) fn bytes(&self) -> usize {
        OPERATION_BYTES
            + match self {
                Self::Mint { write, .. } => write.content.as_ref().map_or(0, Bytes::len),
                Self::Merge { merge, .. } => merge.state.value_bytes(),
                Self::Aside { aside, .. } => aside.bytes,
                Self::Types(turn) => turn.bytes(),
                Self::Reclaim { reclaim, .. } => reclaim.bytes(),
                Self::Vote { proposal, .. } => proposal.step.bytes(),
                Self::ReadRoot { .. }
                | Self::ReadPromises { .. }
                | Self::MendTree { .. }
                | Self::Change { .. }
                | Self::Settle { .. } => 0,
            }
    }

    fn refuse(self, error: ReplicaError) {
        // A caller that no longer waits is not told.
        match self {
            Self::Mint { reply, .. } => _ = reply.send(Err(error)),
            Self::Merge { reply, .. } => _ = reply.send(Err(error)),
            Self::Aside { reply, .. } | Self::Change { reply, .. } | Self::Settle { reply } => {
                let _ = reply.send(Err(error));
            }
            Self::ReadRoot { reply, .. } => _ = reply.send(Err(error)),
            Self::ReadPromises { reply, .. } => _ = reply.send(Err(error)),
            Self::MendTree { reply, .. } => _ = reply.send(Err(error)),
            Self::Reclaim { reply, .. } => _ = reply.send(Err(error)),
            Self::Types(turn) => turn.refuse(error),
            Self::Vote { reply, .. } => _ = reply.send(Err(error)),
        }
    }

    fn is_abandoned(&self) -> bool {
        match self {
            Self::Mint { reply, .. } => reply.is_closed(),
            Self::Merge { reply, .. } => reply.is_closed(),
            Self::Aside { reply, .. } | Self::Change { reply, .. } | Self::Settle { reply } => {
                reply.is_closed()
            }
            Self::ReadRoot { reply, .. } => reply.is_closed(),
            Self::ReadPromises { reply, .. } => reply.is_closed(),
            Self::MendTree { reply, .. } => reply.is_closed(),
            Self::Reclaim { reply, .. } => reply.is_closed(),
            Self::Types(turn) => turn.is_abandoned(),
            Self::Vote { reply, .. } => reply.is_closed(),
        }
    }
}

/// Applies the operations of some partitions in order, and writes them to the log in groups.
pub(super) struct Committer {
    pub(super) queue: Arc<BoundedQueue<Operation>>,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) high_water: Option<Arc<HighWater>>,
    pub(super) free_space: Option<Arc<FreeSpace>>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) limit: GroupLimit,
    pub(super) tombstones: TombstoneRule,
    pub(super) votes: Votes,
    pub(super) caches: Arc<Caches>,
    pub(super) ancestries: Arc<Ancestries>,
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
        let mut bytes = first.bytes();
        let mut group = vec![first];
        let room = std::cell::Cell::new(self.limit.operations.saturating_sub(1));
        let is_change = |operation: &Operation| match operation {
            Operation::Change { .. } => true,
            Operation::Types(turn) => turn.goes_alone(),
            _ => false,
        };
        let alone = is_change(&group[0]);
        // A change of the vnode itself forms its own group, after everything that came before it.
        let more = |next: &Operation| {
            if alone || is_change(next) {
                return false;
            }
            bytes = bytes.saturating_add(next.bytes());
            bytes <= self.limit.bytes && room.get() > 0
        };
        self.queue.pop_while(more, |operation| {
            room.set(room.get() - 1);
            group.push(operation);
        });
        group
    }

    fn apply(&mut self, operation: Operation, batch: &mut CommitBatch) {
        if operation.is_abandoned() {
            return;
        }
        if self.fatal.is_raised() {
            return operation.refuse(ReplicaError::Stopped { applied: false });
        }
        match operation {
            Operation::Mint {
                write,
                was_read,
                vnode,
                reply,
            } => self.answer_mint((&write, was_read), &vnode, reply, batch),
            Operation::Merge {
                merge,
                was_read,
                vnode,
                reply,
            } => self.answer_merge((&merge, was_read), vnode, reply, batch),
            Operation::Aside { aside, reply } => match self.aside(aside, batch) {
                Ok(()) => batch.wait(Durability::Sync, Waiter::Aside(reply)),
                Err(error) => _ = reply.send(Err(error)),
            },
            Operation::Settle { reply } => batch.wait(Durability::Sync, Waiter::Aside(reply)),
            Operation::ReadRoot { vnode, reply } => _ = reply.send(self.read_root(&vnode)),
            Operation::ReadPromises { vnode, reply } => _ = reply.send(self.promised_below(&vnode)),
            Operation::MendTree {
                vnode,
                partitions,
                block,
                reply,
            } => _ = reply.send(self.mend_tree(&vnode, partitions, block)),
            Operation::Reclaim {
                reclaim,
                vnode,
                reply,
            } => self.reclaim(&reclaim, vnode, reply, batch),
            Operation::Types(turn) => self.take_turn(turn, batch),
            Operation::Vote {
                proposal,
                was_read,
                vnode,
                reply,
            } => self.vote((&proposal, was_read), vnode, reply, batch),
            Operation::Change {
                change,
                incarnation,
                vnode,
                reply,
            } => _ = reply.send(self.change(change, incarnation, &vnode)),
        }
    }

    /// Applies a client's write. Its caller is answered before the log is written.
    fn answer_mint(
        &mut self,
        (write, was_read): (&Write, bool),
        vnode: &Arc<Vnode>,
        reply: oneshot::Sender<Result<Option<Minted>, ReplicaError>>,
        batch: &mut CommitBatch,
    ) {
        let (done, waits) = oneshot::channel();
        let minted = self.mint((write, was_read), vnode, waits, batch);
        if let Ok(Some(_)) = minted {
            let durability = batch.durability(write.address.keyspace());
            batch.wait(durability, Waiter::Minted(done));
        }
        batch.answer(reply, minted);
    }

    /// Applies a merge. If it succeeds, its caller is answered after the log is written.
    fn answer_merge(
        &mut self,
        (merge, was_read): (&Merge, bool),
        vnode: Arc<Vnode>,
        reply: oneshot::Sender<Result<Option<Merged>, ReplicaError>>,
        batch: &mut CommitBatch,
    ) {
        match self.merge((merge, was_read), &vnode, batch) {
            Ok(None) => _ = reply.send(Ok(None)),
            Ok(Some(merged)) => {
                let waiter = Waiter::Merged {
                    reply,
                    merged,
                    vnode,
                    epoch: merge.fence,
                };
                batch.wait(batch.durability(merge.address.keyspace()), waiter);
            }
            Err(error) => _ = reply.send(Err(error)),
        }
    }

    /// Changes of this group are not in the engine yet; they are added to the root when they are written.
    fn read_root(&self, vnode: &Vnode) -> Result<SumBlock, ReplicaError> {
        if let Some(root) = vnode.root() {
            return Ok(root);
        }
        let root = stored_tree::root(self.engine.as_ref(), vnode.partition());
        let root = intact(vnode, root, &self.metrics)?;
        vnode.set_root(root.clone());
        Ok(root)
    }

    /// Changes of this group are not in the engine yet; they are added later, to the data and to the tree alike.
    fn mend_tree(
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
            written.map_err(|error| {
                self.fatal.raise_for(&error);
                ReplicaError::LogFailed(error)
            })?;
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

    fn change(
        &mut self,
        change: StageChange,
        incarnation: u64,
        vnode: &Vnode,
    ) -> Result<(), ReplicaError> {
        if vnode.incarnation() != incarnation {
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
        let is_page = matches!(change, StageChange::Fill(_));
        let _under_way = is_page.then(|| self.meter.begin(self.clock.now()));
        stage::make(self.engine.as_ref(), vnode, change).map_err(|error| {
            self.fatal.raise_for(&error);
            ReplicaError::LogFailed(error)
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
        let written = self.try_write_log(&log, persistence, begun);
        if mistake::is_made(Mistake::FailedSyncIgnored) {
            return log.waiters.into_iter().for_each(Waiter::held);
        }
        let failed = match written {
            Err(error) => {
                self.fatal.raise_for(&error);
                ReplicaError::LogFailed(error)
            }
            // The log of another committer has failed meanwhile: it is the same file.
            Ok(()) if self.fatal.is_raised() => ReplicaError::Stopped { applied: true },
            Ok(()) => return log.waiters.into_iter().for_each(Waiter::held),
        };
        let waiters = log.waiters.into_iter();
        waiters.for_each(|waiter| waiter.failed(failed.clone()));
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

/// Uses a vnode's clock for up to `events` new events. If the lease for them can't be written, the node stops, as
/// after any failed log write.
pub(super) fn leased<T>(
    fatal: &Fatal,
    engine: &dyn Engine,
    vnode: &Vnode,
    events: usize,
    work: impl FnOnce(&mut VnodeClock) -> T,
) -> Result<T, ReplicaError> {
    vnode.with_clock((engine, events), work).map_err(|error| {
        fatal.raise_for(&error);
        ReplicaError::Stopped { applied: false }
    })
}

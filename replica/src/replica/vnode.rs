//! The vnodes of this node: the identity of each replica of a partition, its supply of key epochs, its epoch fence,
//! and the root block of its hash tree.
//!
//! Invariants: a vnode's record is on disk before the vnode is used, and so is every lease of key epochs (rule V2);
//! the fence never falls while the node runs; a vnode that may lack data that it acknowledged, or should hold, does
//! not serve ([`super::stage`] changes that).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use annulus_causality::{VnodeClock, VnodeId};
use annulus_ring::{MoveId, PartitionId, RingEpoch};
use parking_lot::{Mutex, MutexGuard, RwLock};

use super::crowds::Crowds;
use super::deleted::DeletedKeys;
use super::error::ReplicaError;
use super::operation::{Held, VnodeStatus};
use super::rebuilding::Rebuilding;
use super::stage::{self, Founding, Newcomer};
use super::vnode_record::{self, KEY_PREFIX, decode_record, lease_all, leave_out_rule, put_record};
use crate::entropy::Randomness;
use crate::mistake::{self, Mistake};
use crate::storage::{
    Batch, Engine, EngineError, KeyRange, Persistence, ScanLimit, Space, SumBlock,
};
use crate::watched::Watched;

/// Value of the fence while this node does not own the partition: no epoch passes.
const NOT_OWNED: u64 = u64::MAX;

/// No limit in practice: there are at most 16,384 partitions, so one scan reads all records.
const ALL_RECORDS: ScanLimit = ScanLimit {
    entries: 1 << 16,
    bytes: usize::MAX,
};

/// One vnode: this node's replica of a partition.
pub(super) struct Vnode {
    partition: PartitionId,
    fence: AtomicU64,
    /// The source of new events. Only the partition's committer uses it; others may only read it.
    clock: Mutex<VnodeClock>,
    /// The root block of the hash tree, as on disk; `None`: not read yet. Only the partition's committer changes it.
    root: Mutex<Option<SumBlock>>,
    deleted: Mutex<DeletedKeys>,
    /// Member counts of keys.
    pub(super) crowds: Mutex<Crowds>,
    /// A counter, from 1, that rises whenever the vnode's data is dropped or put in doubt.
    incarnation: AtomicU64,
    /// The incarnation that may answer requests; [`SERVES_NOT`] if none may.
    serving: AtomicU64,
    /// Progress of filling the vnode; `None`: it is complete.
    rebuilding: Mutex<Option<Rebuilding>>,
    /// Whether it must be rebuilt, because damage was found in this incarnation or its disk counts as lost.
    damaged: AtomicBool,
    /// Whether damage was found in this incarnation.
    met_damage: AtomicBool,
    /// The partition move that it was created for; `None`: none.
    joined: Option<MoveId>,
    /// Whether that move is still in progress and responsible for this replica; the node is no owner yet.
    joining: AtomicBool,
    /// Number of times that this node began to hold the vnode since the process started.
    tenures: AtomicU64,
    node: Arc<OfNode>,
}

/// Data that all vnodes of a node share.
#[derive(Debug)]
pub(super) struct OfNode {
    /// Counts how often vnodes have lost data, or were created incomplete.
    losses: Watched<u64>,
    /// Whether this node vouches for its disk. While it does not, no vnode answers.
    vouches: AtomicBool,
}

/// Value of `serving` while no incarnation may answer.
const SERVES_NOT: u64 = 0;

impl fmt::Debug for Vnode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Vnode")
            .field("partition", &self.partition)
            .finish_non_exhaustive()
    }
}

impl Vnode {
    fn new(newcomer: Newcomer, clock: VnodeClock, node: Arc<OfNode>) -> Arc<Self> {
        let Newcomer {
            partition,
            rebuilding,
            joined,
        } = newcomer;
        let first = 1;
        let serving = if rebuilding.is_some() {
            SERVES_NOT
        } else {
            first
        };
        Arc::new(Self {
            partition,
            fence: AtomicU64::new(NOT_OWNED),
            clock: Mutex::new(clock),
            root: Mutex::default(),
            deleted: Mutex::default(),
            crowds: Mutex::default(),
            incarnation: AtomicU64::new(first),
            serving: AtomicU64::new(serving),
            rebuilding: Mutex::new(rebuilding),
            damaged: AtomicBool::new(false),
            met_damage: AtomicBool::new(false),
            joined,
            joining: AtomicBool::new(false),
            tenures: AtomicU64::new(0),
            node,
        })
    }

    /// Returns the identifier of this replica's data.
    pub(super) fn vnode_id(&self) -> VnodeId {
        self.clock.lock().vnode_id()
    }

    pub(super) fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Returns the root block of the vnode's hash tree, if it was read already.
    pub(super) fn root(&self) -> Option<SumBlock> {
        self.root.lock().clone()
    }

    /// Returns the number of keys in the hash tree, tombstones included, if the root block was read already.
    pub(super) fn tree_keys(&self) -> Option<u32> {
        self.root.lock().as_ref().map(|root| root.total().keys)
    }

    /// Returns the count of the vnode's tombstones.
    pub(super) fn deleted(&self) -> MutexGuard<'_, DeletedKeys> {
        self.deleted.lock()
    }

    /// Sets the root block to what the engine holds now.
    pub(super) fn set_root(&self, root: SumBlock) {
        *self.root.lock() = Some(root);
    }

    /// Changes the root block, if it is known, after the engine has written the changes.
    pub(super) fn change_root(&self, change: impl FnOnce(&mut SumBlock)) {
        if let Some(root) = &mut *self.root.lock() {
            change(root);
        }
    }

    pub(super) fn incarnation(&self) -> u64 {
        self.incarnation.load(Ordering::Acquire)
    }

    /// Returns the incarnation that may answer. A read must call this again when it ends: data that the vnode dropped
    /// meanwhile must not look absent.
    pub(super) fn serving(&self) -> Result<u64, ReplicaError> {
        let partition = self.partition;
        if !self.node.vouches.load(Ordering::Acquire) {
            return Err(ReplicaError::Unrecognised { partition });
        }
        match self.serving.load(Ordering::Acquire) {
            SERVES_NOT => Err(ReplicaError::Rebuilding { partition }),
            incarnation => Ok(incarnation),
        }
    }

    /// Returns the same as [`Self::serving`], for reads.
    pub(super) fn readable(&self) -> Result<u64, ReplicaError> {
        if mistake::is_made(Mistake::RebuildingAnswersAbsent) {
            return Ok(1);
        }
        self.serving()
    }

    /// Returns an error if a read that began in this incarnation may have missed data.
    pub(super) fn still_readable(&self, since: u64) -> Result<(), ReplicaError> {
        let partition = self.partition;
        if self.readable()? == since {
            Ok(())
        } else {
            Err(ReplicaError::Rebuilding { partition })
        }
    }

    pub(super) fn rebuilding(&self) -> Option<Rebuilding> {
        self.rebuilding.lock().clone()
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Acquire)
    }

    fn is_unsound(&self) -> bool {
        self.is_owned()
            && !self.joining.load(Ordering::Acquire)
            && (self.is_damaged() || self.rebuilding.lock().is_some())
    }

    /// Returns whether some of its data could not be read, so that other nodes must not rely on it.
    pub(super) fn has_met_damage(&self) -> bool {
        self.met_damage.load(Ordering::Acquire)
    }

    /// Notes that damage was found. The vnode is rebuilt when the other owners allow it.
    pub(super) fn note_damage(&self) {
        self.met_damage.store(true, Ordering::Release);
        self.distrust();
    }

    /// Marks the vnode for a rebuild, whatever it holds. It happens when the other owners allow it.
    pub(super) fn distrust(&self) {
        if !self.damaged.swap(true, Ordering::AcqRel) {
            self.node.losses.change(|count| count + 1);
        }
    }

    /// Stops answering until the vnode is changed or [`Self::resume`]d. Its data stays.
    pub(super) fn suspend(&self) {
        self.serving.store(SERVES_NOT, Ordering::Release);
    }

    /// Answers requests again, if the vnode is complete.
    pub(super) fn resume(&self) {
        let rebuilding = self.rebuilding.lock();
        if rebuilding.is_none() {
            self.serving.store(self.incarnation(), Ordering::Release);
        }
    }

    /// Starts a new incarnation, after the data was dropped or turned out to lack acknowledged writes.
    pub(super) fn begin_again(&self, clock: VnodeClock, rebuilding: Rebuilding) {
        *self.rebuilding.lock() = Some(rebuilding);
        *self.clock.lock() = clock;
        *self.crowds.lock() = Crowds::default();
        self.damaged.store(false, Ordering::Release);
        self.met_damage.store(false, Ordering::Release);
        self.incarnation.fetch_add(1, Ordering::AcqRel);
        self.node.losses.change(|count| count + 1);
    }

    /// Sets the progress of filling the vnode; `None`: it is complete and serves.
    pub(super) fn filled(&self, rebuilding: Option<Rebuilding>) {
        let is_whole = rebuilding.is_none();
        *self.rebuilding.lock() = rebuilding;
        if is_whole {
            self.resume();
        }
    }

    /// Returns an error if operations of this epoch are no longer served.
    pub(super) fn check_fence(&self, epoch: RingEpoch, applied: bool) -> Result<(), ReplicaError> {
        let partition = self.partition;
        if applied && mistake::is_made(Mistake::FenceOnlyBefore) {
            return Ok(());
        }
        match self.fence.load(Ordering::Acquire) {
            NOT_OWNED => Err(ReplicaError::NotOwner { partition, applied }),
            fence if epoch.0 < fence => Err(ReplicaError::StaleEpoch {
                partition,
                epoch,
                fence: RingEpoch(fence),
                applied,
            }),
            _ => Ok(()),
        }
    }

    /// Raises the fence. Must be called under the lock [`Vnodes::changing`].
    fn raise_fence(&self, epoch: RingEpoch) {
        let held = self.fence.load(Ordering::Acquire);
        if held == NOT_OWNED {
            self.tenures.fetch_add(1, Ordering::AcqRel);
        }
        if held == NOT_OWNED || held < epoch.0 {
            self.fence.store(epoch.0, Ordering::Release);
        }
    }

    /// Ends the ownership. Must be called under the lock [`Vnodes::changing`].
    fn release(&self) {
        self.fence.store(NOT_OWNED, Ordering::Release);
    }

    /// Returns whether the node joins the partition by a move but has this replica from before, which the move does
    /// not fill.
    fn is_leftover(&self, held: &Held) -> bool {
        held.joins.is_some() && self.joined != held.joins
    }

    fn is_owned(&self) -> bool {
        self.fence.load(Ordering::Acquire) != NOT_OWNED
    }

    /// Lets a committer create up to `events` events, with a durable lease. Writes the log if a new lease is due;
    /// others who read the clock do not wait for that.
    pub(super) fn with_clock<T>(
        &self,
        (engine, events): (&dyn Engine, usize),
        work: impl FnOnce(&mut VnodeClock) -> T,
    ) -> Result<T, EngineError> {
        let lease = self.clock.lock().needs_lease_for(events);
        if let Some(lease) = &lease {
            let mut batch = Batch::new();
            put_record(&mut batch, self.partition, lease);
            engine.write(&batch, Persistence::Synced)?;
        }
        let mut clock = self.clock.lock();
        if let Some(lease) = &lease {
            clock.lease_granted(lease);
            leave_out_rule(&mut clock);
        }
        Ok(work(&mut clock))
    }
}

/// The partitions that this node holds according to the current placement.
#[derive(Default)]
struct Wanted {
    held: Vec<Held>,
    /// Epoch of that placement; `None`: there was none yet.
    epoch: Option<RingEpoch>,
}

/// All vnodes whose data is on this node.
pub(super) struct Vnodes {
    by_partition: RwLock<BTreeMap<PartitionId, Arc<Vnode>>>,
    /// The wanted partitions; locked while ownership changes.
    changing: Mutex<Wanted>,
    founding: Founding,
    node: Arc<OfNode>,
}

impl Vnodes {
    /// Loads the records of all vnodes; none is owned yet. `clean`: whether the last run ended cleanly. The first
    /// lease of each vnode is on disk when this returns.
    pub(super) fn load(
        engine: &dyn Engine,
        clean: bool,
        founding: Founding,
    ) -> Result<Self, EngineError> {
        let node = Arc::new(OfNode {
            losses: Watched::new(0),
            vouches: AtomicBool::new(true),
        });
        let mut rebuilding = stage::load(engine)?;
        if !rebuilding.is_empty() {
            node.losses.change(|count| count + 1);
        }
        let mut clocks = Vec::new();
        for entry in engine.scan(Space::Meta, &KeyRange::with_prefix(KEY_PREFIX), ALL_RECORDS)? {
            let (partition, record) = decode_record(&entry.key, &entry.value)?;
            clocks.push((partition, VnodeClock::open(record, clean)));
        }
        lease_all(engine, &mut clocks)?;
        let mut joined = stage::load_joined(engine)?;
        let vnodes = clocks.into_iter().map(|(partition, clock)| {
            let found = Newcomer {
                partition,
                rebuilding: rebuilding.remove(&partition),
                joined: joined.remove(&partition),
            };
            (partition, Vnode::new(found, clock, node.clone()))
        });
        Ok(Self {
            by_partition: RwLock::new(vnodes.collect()),
            changing: Mutex::default(),
            founding,
            node,
        })
    }

    /// Returns the number of losses so far, whose changes can be awaited.
    pub(super) fn losses(&self) -> &Watched<u64> {
        &self.node.losses
    }

    /// Sets whether vnodes may answer at all.
    pub(super) fn set_vouches(&self, vouches: bool) {
        self.node.vouches.store(vouches, Ordering::Release);
    }

    /// Returns what [`Self::set_vouches`] has set.
    pub(super) fn vouches(&self) -> bool {
        self.node.vouches.load(Ordering::Acquire)
    }

    /// Returns all vnodes on disk, held or not.
    pub(super) fn all(&self) -> Vec<Arc<Vnode>> {
        self.by_partition.read().values().cloned().collect()
    }

    /// Marks every vnode that is owned and has data for a rebuild, because the disk can't be trusted.
    pub(super) fn distrust(&self) {
        let vnodes = self.by_partition.read();
        let holding = |vnode: &&Arc<Vnode>| vnode.is_owned() && vnode.rebuilding.lock().is_none();
        vnodes
            .values()
            .filter(holding)
            .for_each(|vnode| vnode.distrust());
    }

    /// Returns the owned vnodes that are damaged or not complete.
    pub(super) fn unsound(&self) -> Vec<Arc<Vnode>> {
        let vnodes = self.by_partition.read();
        let unsound = |vnode: &&Arc<Vnode>| vnode.is_unsound();
        vnodes.values().filter(unsound).cloned().collect()
    }

    /// Returns whether [`Self::unsound`] would return any vnodes.
    pub(super) fn has_unsound(&self) -> bool {
        let vnodes = self.by_partition.read();
        vnodes.values().any(|vnode| vnode.is_unsound())
    }

    /// Makes this node hold exactly these partitions. The records of new vnodes are on disk when this returns. New
    /// vnodes must be filled, unless the ring begins.
    ///
    /// If a node joins a partition by a move but has an old replica of it, that one is released. The replica for the
    /// move is created after the old one is erased: see [`Self::erase`].
    pub(super) fn hold(
        &self,
        engine: &dyn Engine,
        randomness: &dyn Randomness,
        held: Vec<Held>,
        epoch: RingEpoch,
        now_ms: u64,
    ) -> Result<(), EngineError> {
        let mut wanted = self.changing.lock();
        let is_first = wanted.epoch.is_none() && self.by_partition.read().is_empty();
        wanted.epoch = Some(epoch);
        wanted.held = held;
        let wanted = &*wanted;
        self.make_missing(engine, randomness, wanted, (is_first, now_ms))?;
        let held: BTreeMap<_, _> = wanted.held.iter().map(|it| (it.partition, it)).collect();
        for (partition, vnode) in self.by_partition.read().iter() {
            match held.get(partition) {
                Some(held) if !vnode.is_leftover(held) => {
                    vnode.joining.store(held.joins.is_some(), Ordering::Release);
                    vnode.raise_fence(held.fence);
                }
                _ => vnode.release(),
            }
        }
        Ok(())
    }

    /// Creates the vnodes that are wanted and do not exist. They are not owned until their fence is raised.
    fn make_missing(
        &self,
        engine: &dyn Engine,
        randomness: &dyn Randomness,
        wanted: &Wanted,
        (is_first, now_ms): (bool, u64),
    ) -> Result<(), EngineError> {
        let epoch = wanted.epoch.unwrap_or_default();
        let missing: Vec<Newcomer> = {
            let known = self.by_partition.read();
            let absent = wanted.held.iter();
            let absent = absent.filter(|held| !known.contains_key(&held.partition));
            absent
                .map(|held| self.newcomer(held, epoch, (is_first, now_ms)))
                .collect()
        };
        stage::found(engine, self.founding, &missing)?;
        let create = |new: &Newcomer| vnode_record::first_clock(new.partition, randomness);
        let mut clocks: Vec<_> = missing.iter().map(create).collect();
        lease_all(engine, &mut clocks)?;
        if missing.iter().any(|new| new.rebuilding.is_some()) {
            self.node.losses.change(|count| count + 1);
        }
        let made = missing.into_iter().zip(clocks);
        let made = made.map(|(new, (partition, clock))| {
            let vnode = Vnode::new(new, clock, self.node.clone());
            *vnode.deleted() = DeletedKeys::none();
            (partition, vnode)
        });
        self.by_partition.write().extend(made);
        Ok(())
    }

    fn newcomer(&self, held: &Held, epoch: RingEpoch, (is_first, now_ms): (bool, u64)) -> Newcomer {
        let origin = self.founding.origin(epoch, held.joins.is_some());
        Newcomer {
            partition: held.partition,
            rebuilding: origin.map(|origin| Rebuilding {
                founds: is_first,
                ..Rebuilding::begin(origin, now_ms)
            }),
            joined: held.joins,
        }
    }

    /// Returns the vnodes that are on disk but not held.
    pub(super) fn released(&self) -> Vec<PartitionId> {
        let vnodes = self.by_partition.read();
        let released = vnodes.iter().filter(|(_, vnode)| !vnode.is_owned());
        released.map(|(partition, _)| *partition).collect()
    }

    /// Returns the number of the tenure that has ended, if the vnode is not held.
    pub(super) fn ended_tenure(&self, partition: PartitionId) -> Option<u64> {
        let vnodes = self.by_partition.read();
        let vnode = vnodes.get(&partition).filter(|vnode| !vnode.is_owned());
        vnode.map(|vnode| vnode.tenures.load(Ordering::Acquire))
    }

    /// Deletes a vnode, unless it was held again after that tenure ended. Returns whether it did. If the old vnode
    /// was in the way of a partition move, this creates the vnode for the move.
    pub(super) fn erase(
        &self,
        engine: &dyn Engine,
        randomness: &dyn Randomness,
        (partition, tenure): (PartitionId, u64),
        now_ms: u64,
    ) -> Result<bool, EngineError> {
        let wanted = self.changing.lock();
        if self.ended_tenure(partition) != Some(tenure) {
            return Ok(false);
        }
        stage::erase(engine, partition)?;
        self.by_partition.write().remove(&partition);
        let waiting = wanted.held.iter().find(|held| held.partition == partition);
        if let Some(waiting) = waiting {
            self.make_missing(engine, randomness, &wanted, (false, now_ms))?;
            if let Some(vnode) = self.by_partition.read().get(&partition) {
                vnode
                    .joining
                    .store(waiting.joins.is_some(), Ordering::Release);
                vnode.raise_fence(waiting.fence);
            }
        }
        Ok(true)
    }

    /// Returns a vnode that is owned, or an error.
    pub(super) fn get(&self, partition: PartitionId) -> Result<Arc<Vnode>, ReplicaError> {
        let found = self.by_partition.read().get(&partition).cloned();
        let owned = found.filter(|vnode| vnode.is_owned());
        owned.ok_or(ReplicaError::NotOwner {
            partition,
            applied: false,
        })
    }

    /// Returns all vnodes that are owned.
    pub(super) fn owned(&self) -> Vec<Arc<Vnode>> {
        let vnodes = self.by_partition.read();
        let owned = vnodes.values().filter(|vnode| vnode.is_owned());
        owned.cloned().collect()
    }

    /// Returns the status of a vnode that is owned.
    pub(super) fn status(&self, partition: PartitionId) -> Option<VnodeStatus> {
        self.get(partition).ok().map(|vnode| status(&vnode))
    }

    /// Returns the status of all vnodes that are owned, by partition.
    pub(super) fn statuses(&self) -> Vec<VnodeStatus> {
        let mut statuses: Vec<_> = self.owned().iter().map(|vnode| status(vnode)).collect();
        statuses.sort_unstable_by_key(|status| status.partition);
        statuses
    }

    /// Returns the records to write at a clean stop.
    pub(super) fn last_words(&self) -> Batch {
        let mut batch = Batch::new();
        for vnode in self.by_partition.read().values() {
            put_record(
                &mut batch,
                vnode.partition,
                &vnode.clock.lock().clone().close(),
            );
        }
        batch
    }
}

fn status(vnode: &Vnode) -> VnodeStatus {
    let record = vnode.clock.lock().clone().close();
    VnodeStatus {
        partition: vnode.partition,
        incarnation: vnode.incarnation(),
        joined: vnode.joined,
        vnode_id: record.vnode_id,
        min_valid_epoch: record.min_valid_epoch,
        epochs_left: u32::MAX - record.next_key_epoch,
        is_serving: vnode.serving().is_ok(),
        is_damaged: vnode.is_damaged(),
        rebuilding: vnode.rebuilding(),
    }
}

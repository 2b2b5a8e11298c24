//! A vnode of this node: the identity of its replica of a partition, its supply of key epochs, its epoch fence, and
//! the root block of its hash tree.
//!
//! Invariants: a vnode's record is on disk before the vnode is used, and so is every lease of key epochs (rule V2);
//! the fence never falls while the node runs; a vnode that may lack data that it acknowledged, or should hold, does
//! not serve ([`super::stage`] changes that).

mod all;
mod state;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use annulus_causality::{VnodeClock, VnodeId};
use annulus_ring::{MoveId, PartitionId, RingEpoch};
use parking_lot::{Mutex, MutexGuard};

pub(super) use self::all::Vnodes;
use self::state::{Damage, VnodeState};
use super::address::KeyAddress;
use super::crowds::Crowds;
use super::deleted::DeletedKeys;
use super::error::ReplicaError;
use super::gaps::GapMemory;
use super::horizons::Horizons;
use super::operation::HeldPartition;
use super::rebuilding::Rebuilding;
use super::reclaimable::Reclaimable;
use super::stage::NewVnode;
use super::vnode_record::{leave_out_rule, put_record};
use crate::hash_tree::Leaves;
use crate::mistake::{self, Mistake};
use crate::storage::{Batch, Engine, EngineError, Persistence, SumBlock};
use crate::watched::Watched;

/// Value of the fence while this node does not own the partition: no epoch passes.
const NOT_OWNED: u64 = u64::MAX;

/// One vnode: this node's replica of a partition.
#[derive(derive_more::Debug)]
#[debug("Vnode {{ partition: {partition:?}, .. }}")]
pub(super) struct Vnode {
    partition: PartitionId,
    fence: AtomicU64,
    /// The source of new events. Only the partition's committer uses it; others may only read it.
    clock: Mutex<VnodeClock>,
    /// The root block of the hash tree, as on disk; `None`: not read yet. Only the partition's committer changes it.
    root: Mutex<Option<SumBlock>>,
    deleted: Mutex<DeletedKeys>,
    /// Where the next scan for tombstones and expired values has to read.
    pub(super) reclaimable: Mutex<Reclaimable>,
    /// Member counts of keys.
    pub(super) crowds: Mutex<Crowds>,
    state: Mutex<VnodeState>,
    /// What [`VnodeState::serving`] returns, or [`SERVES_NOT`], so that reads need no lock.
    serving: AtomicU64,
    /// Whether the state has unproven leaves, for the same reason.
    has_unproven: AtomicBool,
    /// How far its tombstones were removed. Only the partition's committer changes this.
    pub(super) horizons: Mutex<Horizons>,
    /// The partition move that it was created for; `None`: none.
    joined: Option<MoveId>,
    /// Whether that move is still in progress and responsible for this replica; the node is no owner yet.
    joining: AtomicBool,
    /// Number of times that this node began to hold the vnode since the process started.
    tenures: AtomicU64,
    /// Whether its records were deleted; locked while they are deleted, or its stage changes.
    pub(super) is_erased: Mutex<bool>,
    /// When it last forgot its caches, in milliseconds since 1970; 0: not since the process started.
    pub(super) forgot_caches_ms: AtomicU64,
    node: Arc<OfNode>,
}

/// Data that all vnodes of a node share.
#[derive(Debug)]
pub(super) struct OfNode {
    /// Counts how often vnodes have lost data, or were created incomplete.
    losses: Watched<u64>,
    /// Whether this node vouches for its disk. While it does not, no vnode answers.
    vouches: AtomicBool,
    /// Whether the disk has turned out to be an older copy. No vnode answers until all are in doubt.
    is_older: AtomicBool,
    gap_memory: Arc<GapMemory>,
}

impl OfNode {
    fn vouches(&self) -> bool {
        self.vouches.load(Ordering::Acquire) && !self.is_older.load(Ordering::Acquire)
    }
}

/// Value of `serving` while no incarnation may answer.
const SERVES_NOT: u64 = 0;

impl Vnode {
    fn new(new_vnode: NewVnode, clock: VnodeClock, node: Arc<OfNode>) -> Arc<Self> {
        let NewVnode {
            partition,
            rebuilding,
            joined,
        } = new_vnode;
        let state = VnodeState::new(rebuilding);
        Arc::new(Self {
            partition,
            fence: AtomicU64::new(NOT_OWNED),
            clock: Mutex::new(clock),
            root: Mutex::default(),
            deleted: Mutex::default(),
            reclaimable: Mutex::new(Reclaimable::anywhere()),
            crowds: Mutex::new(Crowds::new(node.gap_memory.clone())),
            serving: AtomicU64::new(state.serving().unwrap_or(SERVES_NOT)),
            has_unproven: AtomicBool::new(false),
            horizons: Mutex::default(),
            state: Mutex::new(state),
            joined,
            joining: AtomicBool::new(false),
            tenures: AtomicU64::new(0),
            is_erased: Mutex::new(false),
            forgot_caches_ms: AtomicU64::new(0),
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
        self.state.lock().incarnation()
    }

    /// Returns an error while this node does not vouch for its disk.
    pub(super) fn check_vouched(&self) -> Result<(), ReplicaError> {
        if self.node.vouches() {
            return Ok(());
        }
        let partition = self.partition;
        Err(ReplicaError::Unrecognised { partition })
    }

    /// Returns the incarnation that may answer. A read must call this again when it ends: data that the vnode dropped
    /// meanwhile must not look absent.
    pub(super) fn serving(&self) -> Result<u64, ReplicaError> {
        self.check_vouched()?;
        let partition = self.partition;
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

    /// Returns an error unless the vnode serves and has every acknowledged write of a key.
    pub(super) fn serves_key(&self, address: &KeyAddress) -> Result<(), ReplicaError> {
        self.serving()?;
        self.check_proven(|unproven| unproven.contains(address.leaf().number()))
    }

    /// Returns the same as [`Self::readable`], for a read of one key.
    pub(super) fn key_readable(&self, address: &KeyAddress) -> Result<u64, ReplicaError> {
        let since = self.readable()?;
        self.check_proven(|unproven| unproven.contains(address.leaf().number()))?;
        Ok(since)
    }

    /// Returns the same as [`Self::readable`], for a read that takes the keys that it does not find for absent.
    pub(super) fn all_readable(&self) -> Result<u64, ReplicaError> {
        let since = self.readable()?;
        self.check_proven(|_| true)?;
        Ok(since)
    }

    fn check_proven(&self, meets: impl FnOnce(&Leaves) -> bool) -> Result<(), ReplicaError> {
        let counts = self.has_unproven() && !mistake::is_made(Mistake::UnprovenServes);
        if counts && meets(&self.state.lock().unproven) {
            let partition = self.partition;
            return Err(ReplicaError::Unproven { partition });
        }
        Ok(())
    }

    pub(super) fn has_unproven(&self) -> bool {
        self.has_unproven.load(Ordering::Acquire)
    }

    /// Returns the leaves in which the vnode may lack acknowledged writes.
    pub(super) fn unproven(&self) -> Leaves {
        self.state.lock().unproven.clone()
    }

    pub(super) fn set_unproven(&self, leaves: Leaves) {
        self.change(|state| state.unproven = leaves);
        self.node.losses.change(|count| count + 1);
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

    /// Changes the state. Reads see the result when this returns.
    fn change<T>(&self, change: impl FnOnce(&mut VnodeState) -> T) -> T {
        let mut state = self.state.lock();
        let changed = change(&mut state);
        let serving = state.serving().unwrap_or(SERVES_NOT);
        let has_unproven = !state.unproven.is_empty();
        self.has_unproven.store(has_unproven, Ordering::Release);
        self.serving.store(serving, Ordering::Release);
        changed
    }

    pub(super) fn rebuilding(&self) -> Option<Rebuilding> {
        self.state.lock().rebuilding().cloned()
    }

    fn is_complete(&self) -> bool {
        self.state.lock().rebuilding().is_none()
    }

    /// Returns whether it must be rebuilt, because damage was found or its disk counts as lost.
    pub(super) fn is_damaged(&self) -> bool {
        self.state.lock().damage() != Damage::None
    }

    /// Returns whether a partition move fills it, because its node is no owner yet.
    pub(super) fn is_joining(&self) -> bool {
        self.joining.load(Ordering::Acquire)
    }

    fn is_unsound(&self) -> bool {
        let lacks_keys = || self.is_damaged() || !self.is_complete() || self.has_unproven();
        self.is_owned() && !self.is_joining() && lacks_keys()
    }

    /// Returns whether some of its data could not be read, so that other nodes must not rely on it.
    pub(super) fn has_met_damage(&self) -> bool {
        self.state.lock().damage() == Damage::Found
    }

    /// Notes that damage was found. The vnode is rebuilt when the other owners allow it.
    pub(super) fn note_damage(&self) {
        self.note(Damage::Found);
    }

    /// Marks the vnode for a rebuild, whatever it holds. It happens when the other owners allow it.
    pub(super) fn mark_for_rebuild(&self) {
        self.note(Damage::Suspected);
    }

    fn note(&self, damage: Damage) {
        if self.change(|state| state.note(damage)) {
            self.node.losses.change(|count| count + 1);
        }
    }

    /// Stops answering until the vnode is changed or [`Self::resume`]d. Its data stays.
    pub(super) fn suspend(&self) {
        self.change(VnodeState::suspend);
    }

    /// Answers requests again, if the vnode is complete.
    pub(super) fn resume(&self) {
        self.change(VnodeState::resume);
    }

    /// Starts a new incarnation, after the data was dropped or turned out to lack acknowledged writes.
    pub(super) fn reset_for_rebuild(&self, clock: VnodeClock, rebuilding: Rebuilding) {
        // Whoever sees the new id must see that it is being filled; whoever sees the new incarnation, the new id.
        self.change(|state| state.fill(rebuilding));
        *self.clock.lock() = clock;
        self.crowds.lock().clear();
        self.change(VnodeState::renew);
        self.node.losses.change(|count| count + 1);
    }

    /// Names events by this clock from now on.
    pub(super) fn rename(&self, clock: VnodeClock) {
        *self.clock.lock() = clock;
    }

    /// Sets the progress of filling the vnode; `None`: it is complete and serves.
    pub(super) fn filled(&self, rebuilding: Option<Rebuilding>) {
        self.change(|state| match rebuilding {
            Some(rebuilding) => state.fill(rebuilding),
            None => state.serve(),
        });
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

    /// Holds the vnode as a placement says, and raises the fence. Must be called under the lock `Vnodes::changing`.
    fn hold(&self, wanted: &HeldPartition) {
        self.joining
            .store(wanted.joins.is_some(), Ordering::Release);
        let held = self.fence.load(Ordering::Acquire);
        if held == NOT_OWNED {
            self.tenures.fetch_add(1, Ordering::AcqRel);
        }
        if held == NOT_OWNED || held < wanted.fence.0 {
            self.fence.store(wanted.fence.0, Ordering::Release);
        }
    }

    /// Ends the ownership. Must be called under the lock `Vnodes::changing`.
    fn release(&self) {
        self.fence.store(NOT_OWNED, Ordering::Release);
    }

    /// Returns whether the node joins the partition by a move but has this replica from before, which the move does
    /// not fill.
    fn is_leftover(&self, held: &HeldPartition) -> bool {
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

//! All vnodes on this node's disk: loads them, and creates, releases and erases them as placements change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use annulus_causality::VnodeClock;
use annulus_ring::{PartitionId, RingEpoch};
use parking_lot::{Mutex, RwLock};

use super::{OfNode, Vnode};
use crate::entropy::Randomness;
use crate::replica::deleted::DeletedKeys;
use crate::replica::error::ReplicaError;
use crate::replica::operation::{HeldPartition, VnodeStatus};
use crate::replica::rebuilding::{Origin, Rebuilding};
use crate::replica::stage::{self, DatabaseCondition, NewVnode};
use crate::replica::vnode_record::{self, VNODES, decode_record, lease_all, put_record};
use crate::replica::{horizons, unproven};
use crate::storage::{Batch, Engine, EngineError};
use crate::watched::Watched;

/// The partitions that this node holds according to the current placement, and what their new vnodes begin with.
struct Wanted {
    held: Vec<HeldPartition>,
    /// Epoch of that placement; `None`: there was none yet.
    epoch: Option<RingEpoch>,
    database: DatabaseCondition,
}

impl Wanted {
    fn new_vnode(&self, held: &HeldPartition, (is_first, now_ms): (bool, u64)) -> NewVnode {
        let epoch = self.epoch.unwrap_or_default();
        let origin = self.database.origin(epoch, held.joins.is_some());
        NewVnode {
            partition: held.partition,
            rebuilding: origin.map(|origin| Rebuilding {
                founds: is_first,
                is_blank: origin == Origin::Older && !self.database.has_leftovers && !is_first,
                predates_stream: held.is_before_stream,
                ..Rebuilding::begin(origin, now_ms)
            }),
            joined: held.joins,
        }
    }
}

/// All vnodes whose data is on this node.
pub(in crate::replica) struct Vnodes {
    by_partition: RwLock<BTreeMap<PartitionId, Arc<Vnode>>>,
    /// The wanted partitions; locked while ownership changes.
    changing: Mutex<Wanted>,
    node: Arc<OfNode>,
}

impl Vnodes {
    /// Loads the records of all vnodes; none is owned yet. `clean`: whether the last run ended cleanly. The first
    /// lease of each vnode is on disk when this returns.
    pub(in crate::replica) fn load(
        engine: &dyn Engine,
        clean: bool,
        database: DatabaseCondition,
    ) -> Result<Self, EngineError> {
        let node = Arc::new(OfNode {
            losses: Watched::new(0),
            vouches: AtomicBool::new(true),
            is_older: AtomicBool::new(false),
            gap_memory: Arc::default(),
        });
        let mut rebuilding = stage::load(engine)?;
        if !rebuilding.is_empty() {
            node.losses.change(|count| count + 1);
        }
        let mut clocks = Vec::new();
        for entry in VNODES.all(engine)? {
            let (partition, record) = decode_record(&entry)?;
            clocks.push((partition, VnodeClock::open(record, clean)));
        }
        lease_all(engine, &mut clocks)?;
        let mut joined = stage::load_joined(engine)?;
        let vnodes = clocks.into_iter().map(|(partition, clock)| {
            let found = NewVnode {
                partition,
                rebuilding: rebuilding.remove(&partition),
                joined: joined.remove(&partition),
            };
            (partition, Vnode::new(found, clock, node.clone()))
        });
        let vnodes: BTreeMap<_, _> = vnodes.collect();
        unproven::load(engine, &vnodes)?;
        horizons::load(engine, &vnodes)?;
        Ok(Self {
            by_partition: RwLock::new(vnodes),
            changing: Mutex::new(Wanted {
                held: Vec::new(),
                epoch: None,
                database,
            }),
            node,
        })
    }

    /// Returns the number of losses so far, whose changes can be awaited.
    pub(in crate::replica) fn losses(&self) -> &Watched<u64> {
        &self.node.losses
    }

    /// Sets whether vnodes may answer at all.
    pub(in crate::replica) fn set_vouches(&self, vouches: bool) {
        self.node.vouches.store(vouches, Ordering::Release);
    }

    /// Returns what [`Self::set_vouches`] has set.
    pub(in crate::replica) fn vouches(&self) -> bool {
        self.node.vouches()
    }

    pub(in crate::replica) fn set_older(&self, is_older: bool) {
        self.node.is_older.store(is_older, Ordering::Release);
    }

    pub(in crate::replica) fn is_older(&self) -> bool {
        self.node.is_older.load(Ordering::Acquire)
    }

    /// Returns all vnodes on disk, held or not.
    pub(in crate::replica) fn all(&self) -> Vec<Arc<Vnode>> {
        self.by_partition.read().values().cloned().collect()
    }

    /// Forgets the gaps that are worth least, if their memory is short. The caller must not hold a lock of any vnode.
    pub(in crate::replica) fn make_room_for_gaps(&self) {
        self.node.gap_memory.make_room(|| {
            for vnode in self.all() {
                vnode.crowds.lock().gaps.age();
            }
        });
    }

    /// Notes that the disk is an older copy, for vnodes that are created from now on. Returns those that exist already.
    /// Blocks while ownership changes.
    pub(in crate::replica) fn note_older_disk(&self) -> Vec<Arc<Vnode>> {
        let mut wanted = self.changing.lock();
        wanted.database.is_older = true;
        self.all()
    }

    /// Marks every vnode that is owned and has data for a rebuild, because the disk can't be trusted.
    pub(in crate::replica) fn mark_for_rebuild(&self) {
        let vnodes = self.by_partition.read();
        let holding = |vnode: &&Arc<Vnode>| vnode.is_owned() && vnode.is_complete();
        vnodes
            .values()
            .filter(holding)
            .for_each(|vnode| vnode.mark_for_rebuild());
    }

    /// Returns the owned vnodes that are damaged or not complete.
    pub(in crate::replica) fn unsound(&self) -> Vec<Arc<Vnode>> {
        let vnodes = self.by_partition.read();
        let unsound = |vnode: &&Arc<Vnode>| vnode.is_unsound();
        vnodes.values().filter(unsound).cloned().collect()
    }

    /// Returns whether [`Self::unsound`] would return any vnodes.
    pub(in crate::replica) fn has_unsound(&self) -> bool {
        let vnodes = self.by_partition.read();
        vnodes.values().any(|vnode| vnode.is_unsound())
    }

    /// Makes this node hold exactly these partitions. The records of new vnodes are on disk when this returns. New
    /// vnodes must be filled, unless the ring begins.
    ///
    /// If a node joins a partition by a move but has an old replica of it, that one is released. The replica for the
    /// move is created after the old one is erased: see [`Self::erase`].
    pub(in crate::replica) fn set_partitions(
        &self,
        engine: &dyn Engine,
        randomness: &dyn Randomness,
        held: Vec<HeldPartition>,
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
                Some(held) if !vnode.is_leftover(held) => vnode.hold(held),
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
        let missing: Vec<NewVnode> = {
            let known = self.by_partition.read();
            let absent = wanted.held.iter();
            let absent = absent.filter(|held| !known.contains_key(&held.partition));
            absent
                .map(|held| wanted.new_vnode(held, (is_first, now_ms)))
                .collect()
        };
        stage::found(engine, wanted.database, &missing)?;
        let create = |new: &NewVnode| vnode_record::first_clock(new.partition, randomness);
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

    /// Returns the vnodes that are on disk but not held.
    pub(in crate::replica) fn released(&self) -> Vec<PartitionId> {
        let vnodes = self.by_partition.read();
        let released = vnodes.iter().filter(|(_, vnode)| !vnode.is_owned());
        released.map(|(partition, _)| *partition).collect()
    }

    /// Returns the number of the tenure that has ended, if the vnode is not held.
    pub(in crate::replica) fn ended_tenure(&self, partition: PartitionId) -> Option<u64> {
        let vnodes = self.by_partition.read();
        let vnode = vnodes.get(&partition).filter(|vnode| !vnode.is_owned());
        vnode.map(|vnode| vnode.tenures.load(Ordering::Acquire))
    }

    /// Deletes a vnode, unless it was held again after that tenure ended. Returns whether it did. If the old vnode
    /// was in the way of a partition move, this creates the vnode for the move.
    pub(in crate::replica) fn erase(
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
        if let Some(vnode) = self.on_disk(partition) {
            let mut is_erased = vnode.is_erased.lock();
            stage::erase(engine, partition)?;
            *is_erased = true;
        }
        self.by_partition.write().remove(&partition);
        let waiting = wanted.held.iter().find(|held| held.partition == partition);
        if let Some(waiting) = waiting {
            self.make_missing(engine, randomness, &wanted, (false, now_ms))?;
            if let Some(vnode) = self.by_partition.read().get(&partition) {
                vnode.hold(waiting);
            }
        }
        Ok(true)
    }

    /// Returns a vnode, held or not.
    pub(in crate::replica) fn on_disk(&self, partition: PartitionId) -> Option<Arc<Vnode>> {
        self.by_partition.read().get(&partition).cloned()
    }

    /// Returns a vnode that is owned, or an error.
    pub(in crate::replica) fn get(
        &self,
        partition: PartitionId,
    ) -> Result<Arc<Vnode>, ReplicaError> {
        let owned = self.on_disk(partition).filter(|vnode| vnode.is_owned());
        owned.ok_or(ReplicaError::NotOwner {
            partition,
            applied: false,
        })
    }

    /// Returns all vnodes that are owned, by partition.
    pub(in crate::replica) fn owned(&self) -> Vec<Arc<Vnode>> {
        let vnodes = self.by_partition.read();
        let owned = vnodes.values().filter(|vnode| vnode.is_owned());
        owned.cloned().collect()
    }

    /// Returns the status of a vnode that is owned.
    pub(in crate::replica) fn status(&self, partition: PartitionId) -> Option<VnodeStatus> {
        self.get(partition).ok().map(|vnode| status(&vnode))
    }

    /// Returns the status of all vnodes that are owned, by partition.
    pub(in crate::replica) fn statuses(&self) -> Vec<VnodeStatus> {
        self.owned().iter().map(|vnode| status(vnode)).collect()
    }

    /// Returns the records to write at a clean stop.
    pub(in crate::replica) fn shutdown_batch(&self) -> Batch {
        let mut batch = Batch::new();
        for vnode in self.by_partition.read().values() {
            let record = vnode.clock.lock().clone().close();
            put_record(&mut batch, vnode.partition, &record);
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
        has_unproven: vnode.has_unproven(),
        rebuilding: vnode.rebuilding(),
    }
}

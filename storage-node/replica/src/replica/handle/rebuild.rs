//! Operations of a replica for rebuilding vnodes, on this node and on others.

use std::sync::Arc;

use annulus_causality::VnodeId;
use annulus_ring::{NodeId, PartitionId};
use bytes::Bytes;

use super::{Replica, patiently};
use crate::replica::committer::Committer;
use crate::replica::error::ReplicaError;
use crate::replica::horizons::Horizons;
use crate::replica::operation::{StatesPage, StoredState, UnsoundVnode};
use crate::replica::queued::Group;
use crate::replica::rebuilding::{Origin, Rebuilding};
use crate::replica::record;
use crate::replica::stage::{self, StageChange};
use crate::replica::vnode::Vnode;
use crate::storage::{Engine, Entry, ScanLimit, recovery};

/// Most states in one page.
const STATES_PAGE_ENTRIES: usize = 4096;

impl Replica {
    /// Returns a page of a vnode's states, for another owner that has lost its own: begin with `None`, continue with
    /// [`StatesPage::last`]. With `bytes` = 0 it returns only data about the vnode. Vnodes that serve answer, and
    /// also new ones, which have everything that they ever held, and older ones, whose data may still be needed.
    pub async fn states(
        &self,
        partition: PartitionId,
        after: Option<Bytes>,
        bytes: usize,
    ) -> Result<StatesPage, ReplicaError> {
        self.states_for(None, partition, after, bytes).await
    }

    /// Returns a page like [`Self::states`]. `older`: the owner that asks, if its disk is an older copy. A vnode that
    /// has lost its data may then answer, too: see [`Rebuilding::answers`].
    pub async fn states_for(
        &self,
        older: Option<NodeId>,
        partition: PartitionId,
        after: Option<Bytes>,
        bytes: usize,
    ) -> Result<StatesPage, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        let condition = VnodeCondition::of(&vnode, older)?;
        // Before the states: a leaf may be proven by what is merged after they are read.
        let unproven = vnode.unproven();
        let limit = ScanLimit {
            entries: STATES_PAGE_ENTRIES,
            bytes,
        };
        let (found, copy_bytes, began_empty) = if bytes == 0 {
            let copy_bytes = self.copy_bytes(partition).await;
            let began_empty = brings_nothing(&vnode) || self.began_empty(partition).await?;
            (Vec::new(), copy_bytes, began_empty)
        } else {
            let with_mark = move |engine: &dyn Engine, found| {
                // Damage in the node's own records must not keep sound states from an owner that has lost them.
                let mark = stage::began_empty(engine, partition);
                (found, mark.unwrap_or(false))
            };
            let (found, began_empty) = self.scan(&vnode, after, limit, with_mark).await?;
            (found, 0, began_empty)
        };
        let states = found.iter().map(|entry| self.stored_state(&vnode, entry));
        let states = states.collect::<Result<_, _>>()?;
        if VnodeCondition::of(&vnode, older)? != condition {
            return Err(ReplicaError::Rebuilding { partition });
        }
        Ok(StatesPage {
            vnode: condition.vnode,
            // A caller that requests no states wants to know which owners it can rely on.
            serving: condition.serving && (bytes > 0 || !vnode.has_met_damage()),
            states,
            last: found.last().map(|entry| entry.key.clone()),
            copy_bytes,
            began_empty,
            promised_below: 0,
            unproven,
            horizons: vnode.horizons.lock().clone(),
        })
    }

    /// Returns the states that a vnode holds after a stored key, each with its stored key, even while it is filled. They
    /// show what the vnode has, but not what it lacks. `bytes`: approximate limit on their size.
    pub async fn states_so_far(
        &self,
        partition: PartitionId,
        after: Bytes,
        bytes: usize,
    ) -> Result<Vec<(Bytes, StoredState)>, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        let limit = ScanLimit {
            entries: STATES_PAGE_ENTRIES,
            bytes,
        };
        let after = Some(after).filter(|after| !after.is_empty());
        let found = self.scan(&vnode, after, limit, |_, found| found).await?;
        let read = |entry: &Entry| Ok((entry.key.clone(), self.stored_state(&vnode, entry)?));
        found.iter().map(read).collect()
    }

    /// Returns the horizons of a vnode's own data, without those of the sources that it is being filled from.
    pub fn horizons_so_far(&self, partition: PartitionId) -> Result<Horizons, ReplicaError> {
        Ok(self.shared.vnode(partition)?.horizons.lock().clone())
    }

    /// Estimates the size of a partition's data from its share of the keys, in bytes; 0: not known.
    async fn copy_bytes(&self, partition: PartitionId) -> u64 {
        let estimates = self.estimates();
        let Ok(tree) = self.tree_root(partition).await else {
            return 0;
        };
        let keys = u64::from(tree.keys).min(estimates.keys);
        estimates.bytes / estimates.keys.max(1) * keys
    }

    /// Returns how often vnodes have lost data, or were created incomplete, since this node started.
    pub fn losses(&self) -> u64 {
        self.shared.vnodes.losses().get()
    }

    /// Waits until the number of losses differs from `seen`: then there may be something new to fill.
    pub async fn losses_after(&self, seen: u64) {
        let losses = self.shared.vnodes.losses();
        losses.wait_for(|count| count != seen).await;
    }

    /// Returns the vnodes that this node owns and that are damaged or not completely filled.
    pub fn unsound(&self) -> Vec<UnsoundVnode> {
        let unsound = self.shared.vnodes.unsound().into_iter();
        let unsound = unsound.map(|vnode| UnsoundVnode {
            partition: vnode.partition(),
            incarnation: vnode.incarnation(),
            is_damaged: vnode.is_damaged(),
            rebuilding: vnode.rebuilding(),
        });
        unsound.collect()
    }

    /// Returns whether [`Self::unsound`] would return any vnodes.
    pub fn has_unsound(&self) -> bool {
        self.shared.vnodes.has_unsound()
    }

    /// Marks all vnodes for a rebuild, because the whole disk can't be trusted.
    pub fn distrust_disk(&self) {
        self.shared.vnodes.mark_for_rebuild();
    }

    /// Puts all vnodes in doubt, because this node's disk is an older copy or its log has lost writes. They get new
    /// ids (rule V1), keep their data, and answer nothing until they are complete again. On disk when this returns;
    /// if the node stops before that, [`Self::log_was_cut`] is true after its next start.
    pub async fn doubt_disk(&self) -> Result<(), ReplicaError> {
        let (shared, now_ms) = (self.shared.clone(), self.shared.clock.wall_ms());
        for vnode in shared.vnodes.all() {
            vnode.suspend();
        }
        // This mark is written first: there may be thousands of vnodes, and if the node stops in between, none of
        // them may count as up to date.
        let noted = self.on_disk_patiently(move || {
            let (engine, vnodes) = (shared.engine.as_ref(), shared.vnodes.note_older_disk());
            recovery::note_cut(engine)?;
            recovery::had_gaps(engine).map(|had_gaps| (vnodes, had_gaps))
        });
        let (vnodes, had_gaps) = noted.await??;
        for vnode in vnodes {
            if had_gaps {
                // A later write replaces a lost record, but only adds to the hash tree. The scrub corrects the sums.
                self.set_scrubbed_at_ms(vnode.partition(), 0).await?;
            }
            let vnode_id = VnodeId(self.shared.randomness.u64());
            let joins = vnode
                .rebuilding()
                .is_some_and(|rebuilding| rebuilding.origin == Origin::Joining);
            let change = if joins {
                // The sources of the partition move have all the data that this vnode should have.
                StageChange::GiveUp(vnode_id, Rebuilding::begin(Origin::Damaged, now_ms))
            } else {
                let rebuilding = Rebuilding {
                    is_blank: brings_nothing(&vnode),
                    ..Rebuilding::begin(Origin::Older, now_ms)
                };
                StageChange::Doubt(vnode_id, rebuilding)
            };
            self.change_patiently(&vnode, change).await?;
        }
        let shared = self.shared.clone();
        self.on_disk_patiently(move || shared.restart_history())
            .await??;
        patiently(|| self.on_engine(recovery::forget_cut)).await
    }

    /// Sets whether this node vouches for its disk. While it does not, its vnodes answer no requests. They accept
    /// merges, except those with events of their own that they don't know.
    pub fn set_vouches(&self, vouches: bool) {
        self.shared.vnodes.set_vouches(vouches);
    }

    /// Returns what [`Self::set_vouches`] has set.
    pub fn vouches(&self) -> bool {
        self.shared.vnodes.vouches()
    }

    /// Treats a vnode as if a read had found damage in it.
    #[cfg(any(test, feature = "simulation"))]
    pub fn assume_damaged(&self, partition: PartitionId) {
        let vnode = self.shared.vnode(partition);
        vnode.expect("an owned partition").note_damage();
    }

    /// Suspends or resumes a vnode. While it is suspended it answers no requests, but keeps its data.
    pub fn set_suspended(&self, partition: PartitionId, suspended: bool) {
        if let Ok(vnode) = self.shared.vnode(partition) {
            if suspended {
                vnode.suspend();
            } else {
                vnode.resume();
            }
        }
    }

    /// Makes a vnode drop its data and start again under a new id, to be filled by other owners (rule V1). On disk
    /// when this returns.
    pub async fn give_up(
        &self,
        partition: PartitionId,
        incarnation: u64,
    ) -> Result<(), ReplicaError> {
        let now_ms = self.shared.clock.wall_ms();
        let vnode_id = VnodeId(self.shared.randomness.u64());
        let change = StageChange::GiveUp(vnode_id, Rebuilding::begin(Origin::Damaged, now_ms));
        self.change(partition, incarnation, change).await
    }

    /// Records how far a vnode has been filled. The merges of those states must have been answered. On disk when this
    /// returns, and the states with it.
    pub async fn fill(
        &self,
        partition: PartitionId,
        incarnation: u64,
        rebuilding: Rebuilding,
    ) -> Result<(), ReplicaError> {
        let change = StageChange::Fill(rebuilding);
        self.change(partition, incarnation, change).await
    }

    /// Makes a vnode serve, because it has all the data that it should hold.
    pub async fn serve(
        &self,
        partition: PartitionId,
        incarnation: u64,
    ) -> Result<(), ReplicaError> {
        self.change(partition, incarnation, StageChange::Serve)
            .await
    }

    pub(in crate::replica) async fn change(
        &self,
        partition: PartitionId,
        incarnation: u64,
        change: StageChange,
    ) -> Result<(), ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        self.change_vnode(vnode, incarnation, change).await
    }

    /// Changes a vnode, owned or not. The change runs alone in its group, after everything that came before it.
    pub(in crate::replica) async fn change_vnode(
        &self,
        vnode: Arc<Vnode>,
        incarnation: u64,
        change: StageChange,
    ) -> Result<(), ReplicaError> {
        let partition = vnode.partition();
        let make = move |committer: &mut Committer| committer.change(change, incarnation, &vnode);
        self.on_committer(partition, Group::Own, make).await
    }

    /// Changes a vnode, owned or not. Waits while its committer's queue is full.
    pub(super) async fn change_patiently(
        &self,
        vnode: &Arc<Vnode>,
        change: StageChange,
    ) -> Result<(), ReplicaError> {
        let incarnation = vnode.incarnation();
        patiently(|| self.change_vnode(vnode.clone(), incarnation, change.clone())).await
    }

    /// Returns whether the reason of [`Self::fatal`] is damage that the engine would find again after every start.
    pub fn database_is_damaged(&self) -> bool {
        self.shared.fatal.is_damage()
    }

    /// Returns whether damage was found that only a new database is rid of.
    pub fn has_lasting_damage(&self) -> bool {
        self.shared.engine.lasting_damage().is_some()
    }

    /// Ends the node because of that damage, as if a compaction had met it.
    pub fn end_for_lasting_damage(&self) {
        if let Some(damage) = self.shared.engine.lasting_damage() {
            self.shared.fatal.raise_for(&damage);
        }
    }

    fn stored_state(&self, vnode: &Vnode, entry: &Entry) -> Result<StoredState, ReplicaError> {
        let key = self.key_of(vnode, entry)?;
        let state = self.intact(vnode, record::intact_state(&entry.key, &entry.value))?;
        Ok(StoredState::of(key, state))
    }
}

fn brings_nothing(vnode: &Vnode) -> bool {
    vnode.rebuilding().is_some_and(|it| it.brings_nothing())
}

/// The condition of a vnode that another owner reads.
#[derive(Debug, PartialEq, Eq)]
struct VnodeCondition {
    vnode: VnodeId,
    serving: bool,
    incarnation: u64,
}

impl VnodeCondition {
    fn of(vnode: &Vnode, older: Option<NodeId>) -> Result<Self, ReplicaError> {
        let serving = vnode.serving();
        let gives_all_it_has = vnode.rebuilding().is_some_and(|it| it.answers(older));
        if !gives_all_it_has {
            serving.clone()?;
        }
        Ok(Self {
            vnode: vnode.vnode_id(),
            serving: serving.is_ok(),
            incarnation: vnode.incarnation(),
        })
    }
}

//! Invariants: rules that must hold at every moment of a simulation, one per file.
//!
//! | file | invariant |
//! |---|---|
//! | [`dots_are_unique`] | I1: a dot names at most one value, for ever |
//! | [`clocks_never_shrink`] | I3: a key's clock on a node never shrinks |
//! | [`only_owners_mint`] | I4: only owners of a key mint for it |
//! | [`reaped_was_everywhere`] | I6: a removed tombstone is on the disks of all owners, or was |
//! | [`acknowledged_is_on_disk`] | I8, I21: an acknowledged write is on the disks of W owners, and survives a crash |
//! | [`rejected_is_invisible`] | I9: a rejected write is on no disk, at no time |
//! | [`damage_is_unavailable`] | I10: a node with a damaged record answers neither with a value nor with "not found" |
//! | [`hints_have_an_age`] | I7: no hint is accepted that is too old; nothing is merged after its deadline |
//! | [`hints_end_at_their_targets`] | I17: a hint is removed when its target has it; a sloppy one only then |
//! | [`epochs_are_fenced`] | I12: a request is never answered under another epoch than its own |
//! | [`tree_is_of_data`] | I18: the stored hash tree matches the stored data, even after a crash |
//! | [`placements_follow`] | I11: barriers hold; I13: two epochs differ in one owner of a partition at most |
//! | [`sources_are_settled`] | I11: the source of a copy has completed all earlier writes |
//! | [`copies_end_late`] | I14: a leaving node's copy is deleted only when the new owners have everything |
//! | [`no_ack_after_failed_sync`] | I22: after a failed fsync nothing is acknowledged |
//! | [`epochs_never_fall`] | I25: a node's epoch never falls; I16, I24: an epoch has only one placement |
//! | [`values_live_out_their_time`] | I26: a value's bytes are dropped only after its time to live |
//!
//! Where all other invariants are checked: `docs/development/simulation.md`.

pub(crate) mod acknowledged_is_on_disk;
mod clocks_never_shrink;
mod copies_end_late;
mod damage_is_unavailable;
mod dots_are_unique;
mod epochs_are_fenced;
pub(crate) mod epochs_never_fall;
mod hints_end_at_their_targets;
mod hints_have_an_age;
mod no_ack_after_failed_sync;
mod only_owners_mint;
pub(crate) mod placements_follow;
mod reaped_was_everywhere;
mod rejected_is_invisible;
mod sources_are_settled;
pub(crate) mod tree_is_of_data;
mod values_live_out_their_time;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{Ballot, Dot, KeyState, Sibling, VersionVector};
use annulus_node::simulation::{
    Answered, Erased, HintRemoved, HintTaken, Layout, Observer, Removed, STRONG_KEYSPACE, Served,
    SimCluster, Wrote, late_merges,
};
use annulus_replica::storage::key_encoding;
use annulus_ring::{NodeId, PartitionId, Placement, RingEpoch};
use bytes::Bytes;

use crate::broken::Broken;
use clocks_never_shrink::ClocksNeverShrink;
use dots_are_unique::DotsAreUnique;
use epochs_never_fall::{EpochsNeverFall, is_as_issued};
use only_owners_mint::OnlyOwnersMint;
use parking_lot::Mutex;
use reaped_was_everywhere::{OnDisk, ReapedWasEverywhere};
use rejected_is_invisible::RejectedIsInvisible;

/// The invariants that observe the nodes' internal events. The first violation is kept.
#[derive(Default)]
pub(crate) struct Invariants(Mutex<Inner>, Mutex<Option<Layout>>);

#[derive(Debug, Default)]
struct Inner {
    dots: DotsAreUnique,
    minters: OnlyOwnersMint,
    rejected: RejectedIsInvisible,
    epochs: EpochsNeverFall,
    cluster: Option<Watching>,
    /// Nodes that have lost data, with the epoch under which they were repaired; `None`: they are not repaired yet.
    lossy: HashMap<NodeId, Option<RingEpoch>>,
    given_up: HashSet<NodeId>,
    /// Nodes whose disks were replaced by older copies and are not repaired yet. The others know, and these answer nothing.
    restored: BTreeSet<NodeId>,
    reaped: ReapedWasEverywhere,
    broken: Option<Broken>,
}

/// The cluster whose state the events are compared with.
#[derive(Debug, Clone)]
struct Watching {
    cluster: Arc<SimCluster>,
    /// Time to live of hints.
    ttl: Duration,
    loses_disks: bool,
}

impl Inner {
    /// Returns whether the record may be one that an older disk drops because it is behind the horizon. C1 finds it if that
    /// loses a write.
    fn may_purge(&self, removed: &Removed<'_>) -> bool {
        let is_unmended = self.lossy.get(&removed.node) == Some(&None);
        is_unmended
            && (removed.before.ended_at_ms().is_none() || self.restored.contains(&removed.node))
    }

    fn look(&mut self, found: Result<(), Broken>) {
        if let Err(broken) = found {
            self.broken.get_or_insert(broken);
        }
    }
}

impl Invariants {
    /// Returns the first violation.
    pub(crate) fn check(&self) -> Result<(), Broken> {
        self.0.lock().broken.clone().map_or(Ok(()), Err)?;
        match late_merges() {
            0 => Ok(()),
            count => {
                let what = format!("{count} states were merged after their deadlines");
                Err(Broken::new("I7 nothing is merged too late", what))
            }
        }
    }

    /// Sets the cluster that is observed, and the time to live of its hints. `loses_disks`: delivered hints may be lost
    /// a moment later, so only the age of hints is checked.
    pub(crate) fn watch(&self, cluster: Arc<SimCluster>, ttl: Duration, loses_disks: bool) {
        self.0.lock().cluster = Some(Watching {
            cluster,
            ttl,
            loses_disks,
        });
    }

    /// Sets the disks that are checked from now on. They hold a reference to this observer, so `None` must end the
    /// cycle.
    pub(crate) fn look_at(&self, layout: Option<&Layout>) {
        *self.1.lock() = layout.cloned();
        if layout.is_none() {
            self.0.lock().cluster = None;
        }
    }

    /// Records that a node's disk has lost some or all records.
    pub(crate) fn forgot(&self, node: NodeId) {
        let mut inner = self.0.lock();
        inner.reaped.forgot(node);
        inner.lossy.insert(node, None);
    }

    /// Records that a node's disk, including its placement, was replaced by an older copy of itself.
    pub(crate) fn restored(&self, node: NodeId) {
        self.forgot(node);
        let mut inner = self.0.lock();
        inner.epochs.forget(node);
        inner.restored.insert(node);
    }

    /// Returns the nodes whose disks are older copies that are not repaired yet.
    pub(crate) fn restored_nodes(&self) -> BTreeSet<NodeId> {
        self.0.lock().restored.clone()
    }

    /// Records that a node has all of its data again.
    pub(crate) fn mended(&self, node: NodeId) {
        let layout = self.1.lock();
        let now = layout.as_ref().map(|layout| layout.current().epoch());
        let mut inner = self.0.lock();
        inner.restored.remove(&node);
        if !inner.given_up.contains(&node) {
            inner.lossy.insert(node, now);
        }
    }

    /// Records that moves continue without a node that may still be running.
    pub(crate) fn given_up(&self, node: NodeId) {
        let mut inner = self.0.lock();
        inner.given_up.insert(node);
        inner.lossy.insert(node, None);
    }

    /// Returns whether moves may have continued without this node or without what it once knew, because it was given up
    /// or its disk is an older copy.
    pub(crate) fn is_passed_over(&self, node: NodeId) -> bool {
        matches!(self.0.lock().lossy.get(&node), Some(None))
    }

    /// Returns the number of tombstones that were removed.
    pub(crate) fn reaped(&self) -> u64 {
        self.0.lock().reaped.count()
    }

    /// Returns whether nodes may have forgotten an event, because its key was reaped.
    pub(crate) fn may_be_forgotten(&self, stored_key: &[u8], dot: Dot) -> bool {
        self.0.lock().reaped.covers(stored_key, dot)
    }

    /// Returns the durable states of the other nodes that hold the key: those that get its writes, both currently and
    /// according to the removing node's placement.
    fn others(&self, removed: &Removed<'_>) -> Vec<(NodeId, OnDisk)> {
        let layout = self.1.lock();
        let Some(layout) = layout.as_ref() else {
            return Vec::new();
        };
        let partition = u16::from_be_bytes([removed.stored_key[0], removed.stored_key[1]]);
        let partition = PartitionId(partition);
        let watching = self.0.lock().cluster.clone();
        let held = watching.and_then(|it| it.cluster.node(removed.node).held_placement());
        let current = layout.current();
        let known = held.unwrap_or_else(|| current.clone());
        let targets = |placement: &Placement| -> Vec<NodeId> {
            let targets = placement.write_sets(partition).targets();
            targets.map(|node| placement.node(node).id).collect()
        };
        let now = targets(&current);
        let others = targets(&known).into_iter();
        let others = others.filter(|other| *other != removed.node && now.contains(other));
        let on_disk = others.map(|other| {
            let disk = &layout.disks()[layout.position_of(other)];
            (other, disk.durable_state(removed.stored_key))
        });
        // A joining node starts empty, and gets nothing that the owners don't have.
        let owns = |node: NodeId| {
            let index = current.index_of(node);
            index.is_some_and(|index| current.is_owner(partition, index))
        };
        let matters =
            |(other, state): &(NodeId, OnDisk)| owns(*other) || !matches!(state, Ok(None));
        on_disk.filter(matters).collect()
    }

    /// Records the result of a check outside this module.
    pub(crate) fn report(&self, found: Result<(), Broken>) {
        self.0.lock().look(found);
    }

    /// Records that all attempts to write this value were rejected.
    pub(crate) fn rejected(&self, value: &str) {
        let mut inner = self.0.lock();
        let found = inner.rejected.reject(value);
        inner.look(found);
    }

    /// Records the placement that a node holds, with the one that was issued for its epoch.
    pub(crate) fn learn_placement(
        &self,
        node: annulus_ring::NodeId,
        held: &Placement,
        issued: &Placement,
    ) {
        let mut inner = self.0.lock();
        let found = inner.epochs.holds(node, held.epoch());
        inner.look(found);
        inner.look(is_as_issued(held, issued));
    }

    /// Records which node has a vnode.
    pub(crate) fn learn_vnode(
        &self,
        vnode: annulus_causality::VnodeId,
        node: annulus_ring::NodeId,
        partition: u16,
    ) {
        self.0.lock().minters.learn(vnode, node, partition);
    }
}

impl Observer for Invariants {
    fn wrote(&self, wrote: &Wrote<'_>) {
        let layout = self.1.lock();
        let mut inner = self.0.lock();
        let found = inner.dots.wrote(wrote);
        inner.look(found);
        let cluster = inner.cluster.clone();
        let cluster = cluster.as_ref().map(|watched| watched.cluster.as_ref());
        if let Some(cluster) = cluster {
            inner.look(values_live_out_their_time::wrote(wrote, cluster.right_ms()));
        }
        let found = inner.minters.wrote(wrote, (cluster, layout.as_ref()));
        inner.look(found);
        let found = inner.rejected.wrote(wrote);
        inner.look(found);
        inner.look(ClocksNeverShrink::wrote(wrote));
    }

    fn removed(&self, removed: &Removed<'_>) {
        let mut others = self.others(removed);
        let mut inner = self.0.lock();
        if inner.may_purge(removed) {
            return;
        }
        // An older disk holds less than its node has acknowledged, and answers nothing until it is repaired.
        others.retain(|(other, _)| !inner.restored.contains(other));
        let found = inner.reaped.removed(removed, &others);
        inner.look(found);
    }

    fn removed_in_crash(&self, removed: &Removed<'_>) {
        let mut inner = self.0.lock();
        if inner.may_purge(removed) {
            return;
        }
        // Which owners the node knew of has ended with it, so their disks are not compared.
        let found = inner.reaped.removed(removed, &[]);
        inner.look(found);
    }

    fn served(&self, served: &Served) {
        let mut inner = self.0.lock();
        if served.answer != Answered::Written {
            inner.look(epochs_are_fenced::served(served));
        }
        inner.look(damage_is_unavailable::served(served));
        inner.look(sources_are_settled::served(served));
        inner.look(no_ack_after_failed_sync::served(served));
        if let Some(held) = served.held {
            let found = inner.epochs.holds(served.node, held);
            inner.look(found);
        }
    }

    fn erased(&self, erased: &Erased) {
        let mut inner = self.0.lock();
        if let Some(it) = inner.cluster.clone() {
            let known = (&inner.dots, &inner.reaped);
            let losses = (&inner.lossy, &inner.restored);
            let found = copies_end_late::erased(&it.cluster, erased, known, losses);
            inner.look(found);
        }
    }

    fn hint_taken(&self, taken: &HintTaken) {
        let mut inner = self.0.lock();
        if let Some(ttl) = inner.cluster.as_ref().map(|watched| watched.ttl) {
            inner.look(hints_have_an_age::taken(taken, ttl));
        }
    }

    fn hint_removed(&self, removed: &HintRemoved<'_>) {
        let mut inner = self.0.lock();
        if let Some(it) = inner.cluster.clone().filter(|it| !it.loses_disks) {
            let found = hints_end_at_their_targets::removed(&it.cluster, removed, it.ttl);
            inner.look(found);
        }
    }
}

/// Returns whether a state of a key includes these events. In `strong` keyspaces, a state with a larger ballot includes
/// them, too.
fn knows(stored_key: &[u8], state: &KeyState, events: &VersionVector) -> bool {
    let key = key_encoding::decode(&Bytes::copy_from_slice(stored_key));
    if key.is_none_or(|key| key.keyspace.as_str() != STRONG_KEYSPACE) {
        return state.clock().descends(events);
    }
    let ballots = events
        .iter()
        .map(|(actor, counter)| Ballot::from(actor.dot(counter)));
    state.ballot() >= ballots.max()
}

/// Returns the siblings that a write changes or adds on the node.
fn new_siblings<'w>(wrote: &'w Wrote<'_>) -> impl Iterator<Item = &'w Sibling> {
    let before = wrote.before.map_or(&[][..], KeyState::siblings);
    let siblings = wrote.after.siblings().iter();
    siblings.filter(move |sibling| !before.contains(sibling))
}

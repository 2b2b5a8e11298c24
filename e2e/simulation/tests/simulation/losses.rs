//! Faults that lose records, whole disks, or nodes. Only one node at a time: writes are not guaranteed to survive the
//! loss of more disks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use annulus_node::simulation::{Chance, SimNode, Snapshot, SyncTakes};
use annulus_ring::{PartitionId, Placement, Stage};
use tokio::time::{Duration, Instant, sleep, timeout};

use crate::broken::Broken;
use crate::simulation::faults::{Faults, LONGEST_REQUEST, learn_vnodes};
use crate::simulation::plan::Fault;

/// Number of attempts to restore lost records.
const ATTEMPTS: usize = 500;

/// Smallest age of a snapshot that is restored beside other faults, which may keep away the only witnesses of the last
/// moments. [`Faults::roll_back`] takes disks back by less.
const YOUNGEST_SNAPSHOT: Duration = Duration::from_secs(20);

/// Time for which a node is down when its disk is restored, in which the other nodes hear from each other.
const RESTORING_TAKES: Duration = Duration::from_secs(5);

/// Time for which all nodes hear from each other before a second process starts, so that all know which process was
/// first.
const KNOWN_AFTER: Duration = Duration::from_secs(10);

/// Time within which a second process that hears from the other nodes must end.
const ENDS_WITHIN: Duration = Duration::from_secs(30);

/// A node that has lost data.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Damaged {
    at: usize,
    since: Instant,
    /// Time since when all of its data is on the full number of disks again.
    whole_since: Option<Instant>,
    /// Whether the node is permanently gone.
    is_destroyed: bool,
}

impl Faults {
    /// Returns whether a node may lose data now: no other has, and no existing copy was given up.
    fn may_lose(&self) -> bool {
        self.damaged.is_none() && self.is_sure_of_the_mended() && !self.arena.api.has_lost_moves()
    }

    /// Returns whether the other nodes have said of the disk that was mended last whether it is an older copy. If it is,
    /// it has given up its data once more, and must have it again.
    fn is_sure_of_the_mended(&self) -> bool {
        let ring = self.arena.api.recorded();
        self.mended.is_none_or(|at| {
            let node = &self.nodes()[at];
            waits_outside(node, &ring) || (node.is_judged() && is_whole(node, &ring))
        })
    }

    /// Expects writes on the full number of disks again, unless the mended disk may yet give up what it has confirmed.
    fn end_lack_if_sure(&self) {
        let lacks_data = &self.arena.lacks_data;
        if lacks_data.load(Ordering::Relaxed) && self.is_sure_of_the_mended() {
            lacks_data.store(false, Ordering::Relaxed);
        }
    }

    /// Damages some of a node's records, which the node notices when it reads them.
    pub(crate) fn damage(&mut self, fault: Fault, at: usize) {
        if !self.may_lose() {
            return;
        }
        let node = self.nodes()[at].clone();
        let (is_done, what) = match fault {
            Fault::BadSector => (node.disk().break_a_sector(), "a sector can't be read"),
            _ => (node.disk().damage_a_record(), "a record is damaged"),
        };
        if is_done {
            self.note(&format!("{}: {what}", node.name()));
            self.arena.invariants.forgot(node.id());
            self.note_loss(at, false);
        }
    }

    /// Replaces a node's disk by an empty one, from which it must recover. This may happen again before it has.
    pub(crate) fn lose_disk(&mut self, at: usize) {
        let at = match self.damaged {
            Some(damaged) if damaged.is_destroyed => return,
            Some(damaged) => damaged.at,
            None if self.may_lose() => at,
            None => return,
        };
        if self.arena.api.has_lost_moves() {
            return;
        }
        let node = self.nodes()[at].clone();
        self.note(&format!("{} loses its disk", node.name()));
        node.crash();
        node.disk().wipe();
        self.arena.invariants.forgot(node.id());
        self.note_loss(at, false);
    }

    /// Restores a node's disk from a snapshot. The first call only takes the snapshot.
    pub(crate) fn restore_disk(&mut self, at: usize) {
        let node = self.nodes()[at].clone();
        if !self.may_lose() {
            return;
        }
        let Some((made, snapshot)) = self.snapshots.remove(&at) else {
            self.note(&format!("a snapshot of {}'s disk is made", node.name()));
            let snapshot = (Instant::now(), node.snapshot());
            self.snapshots.insert(at, snapshot);
            return;
        };
        if made.elapsed() < YOUNGEST_SNAPSHOT {
            self.snapshots.insert(at, (made, snapshot));
            return;
        }
        self.restore(at, made, snapshot);
    }

    /// Takes a disk back by moments, while another node may miss the writes of that time. The rest are there as witnesses.
    pub(crate) async fn roll_back(&mut self, at: usize, chance: &Chance) {
        let (node, nobody) = (self.nodes()[at].clone(), self.nodes().len());
        if !self.may_lose() {
            return;
        }
        self.heal_all_but(nobody).await;
        sleep(KNOWN_AFTER).await;
        if !node.vouches() || !self.may_lose() {
            return;
        }
        let away = chance.index(nobody);
        if away != at {
            self.nodes()[away].crash();
        }
        let (made, snapshot) = (Instant::now(), node.snapshot());
        sleep(Duration::from_millis(1 << chance.index(11))).await;
        self.restore(at, made, snapshot);
        sleep(RESTORING_TAKES).await;
        self.heal_all_but(nobody).await;
        sleep(KNOWN_AFTER).await;
    }

    fn restore(&mut self, at: usize, made: Instant, snapshot: Snapshot) {
        let node = self.nodes()[at].clone();
        let (name, age) = (node.name(), made.elapsed());
        self.note(&format!("{name}'s disk is restored from {age:?} ago"));
        node.crash();
        node.restore(snapshot);
        self.arena.invariants.restored(node.id());
        self.arena.api.note_older_disk(node.id());
        self.note_loss(at, false);
        self.back_at.insert(at, Instant::now() + RESTORING_TAKES);
    }

    /// Starts a second process with a copy of a node's disk. One of the two must end by itself: the second one, unless
    /// the others have heard the first for no longer. Then the first process restarts as if its disk were an older
    /// copy, because the second one may have used dots that the first would use again. There are no other faults
    /// meanwhile: a process that hears from no other node can't notice the situation.
    pub(crate) async fn run_twice(&mut self, at: usize) {
        let node = self.nodes()[at].clone();
        let arena = self.arena.clone();
        let is_member = || arena.api.recorded().index_of(node.id()).is_some();
        if !self.may_lose() || !is_member() {
            return;
        }
        let nobody = self.nodes().len();
        self.heal_all_but(nobody).await;
        sleep(KNOWN_AFTER).await;
        if !node.vouches() || !is_member() || !self.may_lose() {
            return;
        }
        self.note(&format!("a second process runs as {}", node.name()));
        self.arena.invariants.forgot(node.id());
        self.note_loss(at, false);
        let started = node.start_twin().await;
        started.expect("the copy of a sound disk opens");
        let began = Instant::now();
        let are_two = || node.has_twin() && node.is_up();
        // Nobody answers a node that was removed, so it has not had its time if it joins again.
        let mut stays_member = true;
        while are_two() && began.elapsed() < ENDS_WITHIN {
            sleep(Duration::from_millis(100)).await;
            stays_member &= is_member();
        }
        if are_two() && stays_member {
            let what = format!("two processes run as {} and hear the others", node.name());
            let broken = Broken::new("L5 a node is one process", what);
            self.arena.invariants.report(Err(broken));
        }
        node.end_twin();
        node.crash();
        self.back_at.insert(at, Instant::now() + RESTORING_TAKES);
    }

    /// Destroys a node with its disk, which the operator is told. Its copies must be restored on other nodes.
    pub(crate) fn destroy(&mut self, at: usize, chance: &Chance) {
        let node = self.nodes()[at].clone();
        let is_member = self.arena.api.recorded().index_of(node.id()).is_some();
        let can_be = self.arena.wishes.lock().can_replace(node.id());
        // Without these conditions, the node would not be replaced.
        if !self.may_lose() || !is_member || !can_be || !self.has_operator() {
            return;
        }
        if self.may_strand_a_drain() {
            return;
        }
        self.note(&format!("{} is destroyed", node.name()));
        node.crash();
        node.disk().wipe();
        self.arena.invariants.forgot(node.id());
        self.arena.api.destroyed(node.id());
        self.arena.wishes.lock().replace(node.id(), chance);
        self.note_loss(at, true);
    }

    pub(crate) fn is_destroyed(&self, at: usize) -> bool {
        let wishes = self.arena.wishes.lock();
        wishes.destroyed().contains(&self.nodes()[at].id())
    }

    fn note_loss(&mut self, at: usize, is_destroyed: bool) {
        self.damaged = Some(Damaged {
            at,
            since: Instant::now(),
            whole_since: None,
            is_destroyed,
        });
        self.arena.lacks_data.store(true, Ordering::Relaxed);
        self.arena.one_is_lost.store(true, Ordering::Relaxed);
    }

    /// Returns whether all lost data is on the full number of disks again.
    fn is_mended(&self, damaged: &Damaged) -> bool {
        let node = &self.nodes()[damaged.at];
        let ring = self.arena.api.recorded();
        if damaged.is_destroyed {
            let index = ring.index_of(node.id());
            return index.is_none_or(|index| ring.is_unused(index));
        }
        waits_outside(node, &ring) || is_whole(node, &ring)
    }

    /// Checks whether the node with data loss has recovered. That takes some extra time: a request that began to read
    /// before a record was overwritten may find the damage late, and requests may still rely on the lost data.
    pub(crate) fn look_after_the_damaged(&mut self) {
        let Some(mut damaged) = self.damaged else {
            return self.end_lack_if_sure();
        };
        if damaged.is_destroyed && damaged.since.elapsed() > LONGEST_REQUEST {
            // A destroyed node confirms no more writes.
            self.arena.lacks_data.store(false, Ordering::Relaxed);
        }
        let is_mended = self.is_mended(&damaged);
        let since = damaged.whole_since.filter(|_| is_mended);
        damaged.whole_since = is_mended.then(|| since.unwrap_or_else(Instant::now));
        self.damaged = Some(damaged);
        if since.is_none_or(|since| since.elapsed() <= LONGEST_REQUEST) {
            return;
        }
        let node = &self.nodes()[damaged.at];
        self.note(&format!(
            "{} has mended itself, or was replaced",
            node.name()
        ));
        learn_vnodes(&self.arena, node);
        self.arena.invariants.mended(node.id());
        self.damaged = None;
        self.mended = (!damaged.is_destroyed).then_some(damaged.at);
        self.end_lack_if_sure();
        self.arena.one_is_lost.store(false, Ordering::Relaxed);
    }

    /// Stops a node in order and removes some of its records, which it does not notice. It keeps its vnodes, so rules
    /// V3 and V4 must keep its new dots distinct from the lost ones.
    pub(crate) async fn forget(&mut self, at: usize, chance: &Chance) {
        if !self.may_lose() {
            return; // the last good copy may be this one
        }
        self.arena.one_is_lost.store(true, Ordering::Relaxed);
        let node = self.nodes()[at].clone();
        for other in self.nodes() {
            self.arena.cluster.set_stalled(other, false);
        }
        self.stalled_until.clear();
        node.disk().set_sync_takes(SyncTakes::Usual);
        node.disk().set_used_percent(0);
        let _ = timeout(LONGEST_REQUEST * 2, node.stop()).await;
        node.crash();
        self.back_at.remove(&at);
        // By now, all requests that relied on the old data have ended.
        sleep(LONGEST_REQUEST).await;
        let share = [1000, 500, 100][chance.index(3)];
        let lost = node.disk().lose_records(share);
        self.arena.invariants.forgot(node.id());
        self.note(&format!("{} has lost {lost} records", node.name()));
        for other in 0..self.nodes().len() {
            if other != at && !self.nodes()[other].is_up() && !self.is_destroyed(other) {
                self.start(other).await;
            }
        }
        node.start_shut()
            .await
            .expect("only clients' records are lost");
        learn_vnodes(&self.arena, &node);
        self.give_back(&node).await;
        self.arena.invariants.mended(node.id());
        node.open();
        self.arena.one_is_lost.store(false, Ordering::Relaxed);
    }

    /// Sends the node all data that it should have, from all nodes that have it: owners, and nodes that are leaving.
    async fn give_back(&self, target: &Arc<SimNode>) {
        let layout = self.arena.cluster.layout();
        let has = |node: &SimNode, partition| {
            let mut vnodes = node.vnodes().into_iter();
            vnodes.any(|vnode| vnode.partition == partition)
        };
        let takes = |partition: PartitionId| {
            let ring = layout.current();
            // A leaving node has already passed on its data, so it gets nothing back.
            let own = ring.index_of(target.id());
            let mut targets = ring.write_sets(partition).targets();
            own.is_some_and(|own| targets.any(|node| node == own)) && has(target, partition)
        };
        // A copy that a move fills from the target can't be read before that is open again. It is waited for only once.
        let mut unreadable = BTreeSet::new();
        for (space, key) in self.arena.all_keys() {
            let (partition, _) = layout.stored(&space, &key);
            if !takes(partition) {
                continue;
            }
            for source in self.nodes() {
                let copy = (source.id(), partition);
                if source.id() != target.id()
                    && has(source, partition)
                    && !unreadable.contains(&copy)
                {
                    let give = async || match source.copy(&space, &key).await {
                        Ok(Some(state)) => target.rebuild(&space, &key, state).await,
                        Ok(None) => Ok(()),
                        Err(error) => Err(error),
                    };
                    if !insist((source, target), give).await {
                        unreadable.insert(copy);
                    }
                }
            }
        }
        for partition in layout.current().partitions().ids().filter(|it| takes(*it)) {
            for source in self.nodes() {
                let copy = (source.id(), partition);
                if source.id() != target.id()
                    && has(source, partition)
                    && !unreadable.contains(&copy)
                {
                    let give = async || source.give_types(target, partition).await;
                    insist((source, target), give).await;
                }
            }
        }
    }
}

/// Transfers data from one node to another, with retries. Returns `false` if all attempts have failed; the invariants
/// report the consequences.
async fn insist<E>(
    (source, target): (&Arc<SimNode>, &Arc<SimNode>),
    give: impl AsyncFn() -> Result<(), E>,
) -> bool {
    for _ in 0..ATTEMPTS {
        if give().await.is_ok() || !target.is_up() {
            return true;
        }
        if !source.is_up() {
            let _ = source.start().await;
        }
        sleep(Duration::from_millis(200)).await;
    }
    false
}

/// Returns whether the node has left the ring, and serves nothing. It may do so until it is added again.
pub(crate) fn waits_outside(node: &SimNode, ring: &Placement) -> bool {
    ring.index_of(node.id()).is_none() && node.is_up() && !node.vouches()
}

/// Returns whether the node vouches for its disk, finds no damage there, and serves all of its copies.
fn is_whole(node: &SimNode, ring: &Placement) -> bool {
    node.vouches() && !node.disk().has_damage() && serves_all(node, ring)
}

/// Returns whether all copies of the node are complete and serve (two damaged owners would wait for each other). Copies
/// that a move is still creating are ignored.
fn serves_all(node: &SimNode, ring: &Placement) -> bool {
    let own = ring.index_of(node.id());
    let mut vnodes = node.vnodes().into_iter();
    let is_whole = vnodes.all(|vnode| {
        let joins = ring
            .move_of(vnode.partition)
            .is_some_and(|it| it.add == own && it.stage < Stage::ReadNew);
        (vnode.is_serving && !vnode.is_damaged && !vnode.has_unproven) || joins
    });
    // An owner learns its vnodes when it starts, so without any it is not ready.
    let owns = own.is_some_and(|own| ring.partitions_of(own).next().is_some());
    is_whole && !(owns && node.vnodes().is_empty())
}

//! A model of the Kubernetes API server. It keeps the placement that was recorded last, and accepts a change only from
//! an operator that has read the current version. If a restored backup makes it lose newer placements, nodes still hold
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use annulus_node::simulation::SimCluster;
use annulus_ring::{MoveId, NodeId, Placement, RingEpoch, Rules, Stage};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::broken::Broken;
use crate::invariants::{Invariants, epochs_never_fall, placements_follow};

/// Model of the API server, with the ring's placement.
pub(crate) struct ApiServer {
    cluster: Arc<SimCluster>,
    invariants: Arc<Invariants>,
    /// Smallest quorum with which clients may read or write.
    least: usize,
    state: Mutex<State>,
}

struct State {
    recorded: Arc<Placement>,
    version: Version,
    away_until: Instant,
    /// Number of latest epochs that will be missing when a backup is restored.
    forgets: u64,
    /// Nodes that do not answer the operator, with the time since when. Kept here because the operator remembers
    /// nothing between rounds.
    missing: BTreeMap<NodeId, Instant>,
    /// Nodes that the operator can't reach.
    cut_off: BTreeSet<NodeId>,
    /// Nodes that are permanently gone.
    destroyed: BTreeSet<NodeId>,
    /// Nodes that may have copies although they have left: they were given up, or got an older disk.
    may_keep_copies: BTreeSet<NodeId>,
    tally: Tally,
}

/// Version of the record. A write must name the version that it is based on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Version(u64);

/// Reason why a placement was not recorded, or why that is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    Away,
    /// Another operator has changed the record in the meantime.
    Conflict,
}

/// Statistics of moves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) begun: u64,
    /// Moves that ended with the new owner.
    pub(crate) committed: u64,
    /// Moves that were called off, so that the old owner stays.
    pub(crate) called_off: u64,
    /// Writes that lost against another operator's.
    pub(crate) conflicts: u64,
}

impl Tally {
    pub(crate) fn add(&mut self, other: Self) {
        self.begun += other.begun;
        self.committed += other.committed;
        self.called_off += other.called_off;
        self.conflicts += other.conflicts;
    }

    fn count(&mut self, before: &Placement, after: &Placement) {
        let ids = |placement: &Placement| -> BTreeSet<MoveId> {
            placement.moves().iter().map(|it| it.id).collect()
        };
        let (old, new) = (ids(before), ids(after));
        self.begun += new.difference(&old).count() as u64;
        for it in before.moves().iter().filter(|it| !new.contains(&it.id)) {
            if it.stage >= Stage::Commit {
                self.committed += 1;
            } else {
                self.called_off += 1;
            }
        }
    }
}

impl ApiServer {
    pub(crate) fn new(cluster: Arc<SimCluster>, invariants: Arc<Invariants>, rules: Rules) -> Self {
        let recorded = cluster.layout().current();
        let state = State {
            recorded,
            version: Version(0),
            away_until: Instant::now(),
            forgets: 0,
            missing: BTreeMap::new(),
            cut_off: BTreeSet::new(),
            destroyed: BTreeSet::new(),
            may_keep_copies: BTreeSet::new(),
            tally: Tally::default(),
        };
        Self {
            cluster,
            invariants,
            least: usize::from(rules.read_min.min(rules.write_min)),
            state: Mutex::new(state),
        }
    }

    /// Returns the recorded placement with its version; `None` if the server does not answer. A restored, outdated
    /// record is also hidden from an operator that can't reach a node with the newest epoch.
    pub(crate) fn read(&self, newest_in_reach: RingEpoch) -> Option<(Arc<Placement>, Version)> {
        let state = self.state.lock();
        let is_there = Instant::now() >= state.away_until;
        let issued = self.cluster.layout().current().epoch();
        let is_fit = state.recorded.epoch() == issued || newest_in_reach == issued;
        (is_there && is_fit).then(|| (state.recorded.clone(), state.version))
    }

    /// Returns the recorded placement, for observers.
    pub(crate) fn recorded(&self) -> Arc<Placement> {
        self.state.lock().recorded.clone()
    }

    /// Records a placement, provided that the record still has the version that was read.
    pub(crate) fn write(&self, read: Version, next: Placement) -> Result<(), Refused> {
        let mut state = self.state.lock();
        if Instant::now() < state.away_until {
            return Err(Refused::Away);
        }
        if read != state.version {
            state.tally.conflicts += 1;
            return Err(Refused::Conflict);
        }
        let layout = self.cluster.layout();
        if let Some(issued) = layout.issued(next.epoch()) {
            let same = epochs_never_fall::is_as_issued(&next, &issued);
            self.invariants.report(same);
        } else {
            let before = layout.current();
            let steps = (&*before, &next);
            let passed_over = |node| self.invariants.is_passed_over(node);
            let mut silent = self.invariants.restored_nodes();
            silent.extend(&state.destroyed);
            let lost = (&silent, passed_over);
            let follows = placements_follow::check(&self.cluster, steps, lost, self.least);
            self.invariants.report(follows);
            state.tally.count(&before, &next);
            if !layout.issue(next.clone()) {
                let what = format!("{} follows {}", next.epoch(), before.epoch());
                let broken = Broken::new("I16 one placement an epoch", what);
                self.invariants.report(Err(broken));
            }
        }
        let lost = next.moves().iter().filter(|it| it.lost);
        let lost = lost.filter_map(|it| Some(next.node(it.remove?).id));
        state.may_keep_copies.extend(lost);
        // A member gets placements, so it is removed from the set, unless it is still being given up.
        let stays = |node: &NodeId| {
            let given_up = next.moves().iter().filter(|it| it.lost);
            let mut given_up = given_up.filter_map(|it| Some(next.node(it.remove?).id));
            next.index_of(*node).is_none() || given_up.any(|one| one == *node)
        };
        state.may_keep_copies.retain(stays);
        state.version = Version(state.version.0 + 1);
        state.recorded = Arc::new(next);
        Ok(())
    }

    /// Makes the server unavailable for this long.
    pub(crate) fn go_away(&self, time: Duration) {
        self.state.lock().away_until = Instant::now() + time;
    }

    /// Requests that a backup without the latest epochs is restored, as soon as the operator can reach a node with the
    /// newest one. Without such a node, there would be two placements with the same epoch, which people must prevent.
    pub(crate) fn forget(&self, epochs: u64) {
        self.state.lock().forgets = epochs;
    }

    /// Restores a requested backup if that is allowed now. Returns whether it did.
    pub(crate) fn restore(&self, newest_in_reach: RingEpoch) -> bool {
        let mut state = self.state.lock();
        let issued = self.cluster.layout().current();
        let can_tell = newest_in_reach >= issued.epoch() && Instant::now() >= state.away_until;
        if state.forgets == 0 || !can_tell {
            return false;
        }
        let epoch = RingEpoch(issued.epoch().0.saturating_sub(state.forgets).max(1));
        state.forgets = 0;
        state.version = Version(state.version.0 + 1);
        if let Some(old) = self.cluster.layout().issued(epoch) {
            state.recorded = old;
        }
        true
    }

    /// Ends all faults of the server.
    pub(crate) fn heal(&self) {
        let mut state = self.state.lock();
        state.away_until = Instant::now();
        state.forgets = 0;
        state.cut_off.clear();
    }

    /// Sets which nodes the operator can't reach.
    pub(crate) fn cut_off(&self, nodes: BTreeSet<NodeId>) {
        self.state.lock().cut_off = nodes;
    }

    /// Marks a node as permanently gone.
    pub(crate) fn destroyed(&self, node: NodeId) {
        self.state.lock().destroyed.insert(node);
    }

    pub(crate) fn is_cut_off(&self, node: NodeId) -> bool {
        self.state.lock().cut_off.contains(&node)
    }

    /// Records whether a node answers. Returns for how long it has not.
    pub(crate) fn note_answer(&self, node: NodeId, answers: bool) -> Duration {
        let mut state = self.state.lock();
        if answers {
            state.missing.remove(&node);
            return Duration::ZERO;
        }
        let since = state.missing.entry(node).or_insert_with(Instant::now);
        since.elapsed()
    }

    /// Returns whether some owner's copy was given up in a running move. Meanwhile, no other copy may be lost.
    pub(crate) fn has_lost_moves(&self) -> bool {
        self.recorded().moves().iter().any(|it| it.lost)
    }

    /// Notes that a node has got an older disk, with the placement and the copies of that time.
    pub(crate) fn note_older_disk(&self, node: NodeId) {
        self.state.lock().may_keep_copies.insert(node);
    }

    /// Returns whether a node that is no member may never hear that it is to delete its copies.
    pub(crate) fn may_keep_copies(&self, node: NodeId) -> bool {
        self.state.lock().may_keep_copies.contains(&node)
    }

    pub(crate) fn tally(&self) -> Tally {
        self.state.lock().tally
    }
}

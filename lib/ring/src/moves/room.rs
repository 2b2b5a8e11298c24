//! Checks whether further moves may begin within the limits.

use std::collections::{BTreeMap, BTreeSet};

use super::change::PlannedMove;
use super::limits::MoveLimits;
use crate::node::NodeId;
use crate::partition::PartitionId;
use crate::placement::{MAX_MOVES, Placement};

/// Counts of the moves that the limits apply to.
pub(crate) struct Room {
    limits: MoveLimits,
    moving: BTreeSet<PartitionId>,
    /// Number of moves that can still be cancelled.
    open: usize,
    into: BTreeMap<NodeId, usize>,
    out_of: BTreeMap<NodeId, usize>,
}

impl Room {
    pub(crate) fn new(placement: &Placement, limits: MoveLimits) -> Self {
        let mut room = Self {
            limits,
            moving: BTreeSet::new(),
            open: 0,
            into: BTreeMap::new(),
            out_of: BTreeMap::new(),
        };
        for mv in placement.moves() {
            room.moving.insert(mv.partition());
            if mv.stage.can_be_cancelled() {
                let id = |node| placement.node(node).id;
                let planned = PlannedMove {
                    partition: mv.partition(),
                    add: mv.add.map(id),
                    remove: mv.remove.map(id),
                    lost: mv.lost,
                };
                room.take(placement, &planned);
            }
        }
        room
    }

    /// Returns the nodes that the move may copy from: the leaver, or, if it is lost or there is none, all other owners.
    fn sources(placement: &Placement, it: &PlannedMove) -> Vec<NodeId> {
        if let Some(leaver) = it.remove.filter(|_| !it.lost) {
            return vec![leaver];
        }
        let owners = placement.old_owners(it.partition);
        let ids = owners.iter().map(|owner| placement.node(owner).id);
        ids.filter(|id| Some(*id) != it.remove).collect()
    }

    pub(crate) fn admits(&self, placement: &Placement, it: &PlannedMove) -> bool {
        let full = |count: &BTreeMap<NodeId, usize>, node: &NodeId| {
            count.get(node).copied().unwrap_or(0) >= self.limits.per_node
        };
        !self.moving.contains(&it.partition)
            && self.moving.len() < MAX_MOVES
            && self.open < self.limits.overall
            && !it.add.is_some_and(|add| full(&self.into, &add))
            && !Self::sources(placement, it)
                .iter()
                .any(|source| full(&self.out_of, source))
    }

    pub(crate) fn take(&mut self, placement: &Placement, it: &PlannedMove) {
        self.moving.insert(it.partition);
        self.open += 1;
        if let Some(add) = it.add {
            *self.into.entry(add).or_default() += 1;
        }
        for source in Self::sources(placement, it) {
            *self.out_of.entry(source).or_default() += 1;
        }
    }
}

//! Plans of moves: which moves lead from the current placement to the desired ring, and which of them start now.
//!
//! Plans are level-triggered: everything is computed again each time, from the current placement with its moves under
//! way, and from the desired state. Nothing else is remembered, so the caller may be restarted at any time, and the
//! desired state may change at any time.
//!
//! - Moves under way count as done, so the plan contains only what is left. Moves that lead away from the desired ring
//!   and can still be cancelled are cancelled, and count as not done.
//! - A partition has only one move at a time, so at most one of its owners changes at a time.
//! - Lost copies come first, then missing ones, then those of leaving nodes, then surplus ones, then balance.
//! - A partition whose several owners are all away or gone waits while lost copies of others can be restored.
//! - No move for balance begins until the removal of every surplus copy has begun.
//! - A node that is no longer desired is drained. It stays a member as long as it owns vnodes or takes part in a move.

use std::collections::BTreeSet;

use super::cancel::superseded;
use super::change::{Change, PlannedMove};
use super::id::MoveId;
use super::limits::MoveLimits;
use super::members::next_members;
use super::room::Room;
use super::swap::{Swap, swaps};
use crate::node::{Node, NodeId, NodeState};
use crate::partition::{PartitionId, ReplicationFactor};
use crate::placement::Placement;
use crate::transfer_plan::{PlanError, Settled, TransferPlan, plan_settled};

/// Desired state of the ring.
#[derive(Clone, Copy, Debug)]
pub struct Desired<'a> {
    /// The desired members. Those that are draining stay members without vnodes. Current members that are not in this
    /// list are drained first, then removed.
    pub nodes: &'a [Node],
    /// Replication factor (N): the number of copies of each partition.
    pub replication_factor: ReplicationFactor,
    /// Nodes that are given up: their vnodes are restored from the other owners.
    pub gone: &'a BTreeSet<NodeId>,
    /// Nodes that begin no move now, because they do not answer at the moment or have no disk space.
    pub away: &'a BTreeSet<NodeId>,
}

impl Desired<'_> {
    /// Whether the node is to own vnodes.
    pub(crate) fn takes(&self, node: NodeId) -> bool {
        let mut members = self.nodes.iter();
        let active = members.any(|it| it.id == node && it.state == NodeState::Active);
        active && !self.gone.contains(&node)
    }
}

/// Changes to begin and moves to cancel in the next epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// Changes of members and replication factor, and moves to begin, for [`Placement::apply`].
    pub changes: Vec<Change>,
    /// Moves to cancel, for [`advance`](super::advance()).
    pub cancel: BTreeSet<MoveId>,
    /// Number of moves that are still to begin after those under way and those in this batch.
    pub left: usize,
}

/// Returns all moves that are still to begin, the most urgent first. A partition may have several.
pub fn outline(
    placement: &Placement,
    desired: &Desired<'_>,
) -> Result<Vec<PlannedMove>, PlanError> {
    let cancel = superseded(placement, desired)?;
    let planned = to_begin(placement, desired, &cancel)?;
    Ok(planned.into_iter().map(|it| it.planned).collect())
}

/// Returns the moves to begin now, within the limits, and those to cancel.
pub fn next_batch(
    placement: &Placement,
    desired: &Desired<'_>,
    limits: MoveLimits,
) -> Result<Batch, PlanError> {
    next_batch_except(placement, desired, limits, |_| false)
}

/// Returns what [`next_batch`] does, but begins no move that `is_held`.
///
/// Such moves take no room, and count as left. Those that are under way go on.
pub fn next_batch_except(
    placement: &Placement,
    desired: &Desired<'_>,
    limits: MoveLimits,
    is_held: impl Fn(&PlannedMove) -> bool,
) -> Result<Batch, PlanError> {
    let cancel = superseded(placement, desired)?;
    let mut planned = to_begin(placement, desired, &cancel)?;
    let members = next_members(placement, desired.nodes);
    let copies = replicas(placement, desired.replication_factor);
    let mut batch = Batch {
        left: planned.len(),
        cancel,
        changes: members.into_iter().chain(copies).collect(),
    };
    // Which surplus copies go is chosen anew for each plan, and a move for balance changes that choice, so the next plan
    // may undo the move. All other moves lower the number of lost, missing, leaving or surplus copies.
    if planned.iter().any(|it| it.planned.add.is_none()) {
        planned.retain(|it| it.urgency != Urgency::Balance);
    }
    planned.retain(|it| !is_held(&it.planned));
    // The moves of a partition without any source may never end, and would keep their room for ever.
    let has_no_source = |it: &ToBegin| lacks_all_owners(placement, desired, it.planned.partition);
    let saves = |it: &ToBegin| {
        it.urgency == Urgency::CopyLost && !has_no_source(it) && may_begin(placement, desired, it)
    };
    if planned.iter().any(saves) {
        planned.retain(|it| !has_no_source(it));
    }
    let mut room = Room::new(placement, limits);
    for it in planned {
        if may_begin(placement, desired, &it) && room.admits(placement, &it.planned) {
            room.take(placement, &it.planned);
            batch.changes.push(Change::Start(it.planned));
            batch.left -= 1;
        }
    }
    Ok(batch)
}

pub(crate) fn target(
    placement: &Placement,
    desired: &Desired<'_>,
    current: &Settled<'_>,
) -> Result<TransferPlan, PlanError> {
    let mut nodes = desired.nodes.to_vec();
    for node in &mut nodes {
        if desired.gone.contains(&node.id) {
            node.state = NodeState::Draining;
        }
    }
    plan_settled(
        Some(current),
        &nodes,
        placement.partitions(),
        desired.replication_factor,
    )
}

/// A move to begin, and its urgency.
pub(crate) struct ToBegin {
    urgency: Urgency,
    pub(crate) planned: PlannedMove,
}

/// Reasons for a move, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    CopyLost,
    CopyMissing,
    NodeLeaves,
    CopyTooMany,
    Balance,
}

/// Whether all nodes that the move needs are available: the joining one, and the leaving one unless it is given up.
/// Where another owner of the partition is away, only moves that restore copies begin, because every move makes a
/// partition need more nodes for a while.
fn may_begin(placement: &Placement, desired: &Desired<'_>, it: &ToBegin) -> bool {
    let away = |node: &NodeId| desired.away.contains(node);
    let PlannedMove { add, remove, .. } = it.planned;
    let is_gone = |node: NodeId| desired.gone.contains(&node);
    if add.is_none() && costs_majority(placement, it.planned.partition, remove, is_gone) {
        return false;
    }
    let needed = add.into_iter().chain(remove.filter(|_| !it.planned.lost));
    let mut owners = placement.owner_ids(it.planned.partition);
    let restores = it.urgency <= Urgency::CopyMissing;
    !needed.into_iter().any(|node| away(&node)) && (restores || !owners.any(|node| away(&node)))
}

/// Whether the partition has several owners, and all of them are away or gone.
fn lacks_all_owners(placement: &Placement, desired: &Desired<'_>, partition: PartitionId) -> bool {
    let is_absent = |node: NodeId| desired.away.contains(&node) || desired.gone.contains(&node);
    placement.owners(partition).len() > 1 && placement.owner_ids(partition).all(is_absent)
}

/// Whether the owners that are given up would be half or more of those that stay, if this sound one left without a
/// successor. No quorum would be left, and copies of `strong` keys could not be made equal, so the move might never end.
pub(super) fn costs_majority(
    placement: &Placement,
    partition: PartitionId,
    leaver: Option<NodeId>,
    is_gone: impl Fn(NodeId) -> bool,
) -> bool {
    let owners = placement.old_owners(partition);
    let gone = owners.iter().filter(|it| is_gone(placement.node(*it).id));
    leaver.is_some_and(|it| !is_gone(it)) && 2 * gone.count() + 1 >= owners.len()
}

/// Returns the moves that lead to the desired ring, after those under way, the most urgent first.
pub(crate) fn to_begin(
    placement: &Placement,
    desired: &Desired<'_>,
    cancel: &BTreeSet<MoveId>,
) -> Result<Vec<ToBegin>, PlanError> {
    let current = Settled::new(placement, |it| !cancel.contains(&it.id));
    let target = target(placement, desired, &current)?;
    let active = desired.nodes.iter();
    let active = active.filter(|node| node.state == NodeState::Active);
    let active: BTreeSet<NodeId> = active.map(|node| node.id).collect();
    let mut planned = Vec::new();
    for partition in placement.partitions().ids() {
        let before: Vec<NodeId> = current.planned.owner_ids(partition).collect();
        let after: Vec<NodeId> = target.owner_ids(partition).collect();
        for Swap { add, remove } in swaps(&before, &after) {
            let lost = remove.is_some_and(|node| desired.gone.contains(&node));
            let urgency = match (add, remove) {
                (_, Some(_)) if lost => Urgency::CopyLost,
                (Some(_), None) => Urgency::CopyMissing,
                (None, _) => Urgency::CopyTooMany,
                (_, Some(node)) if !active.contains(&node) => Urgency::NodeLeaves,
                _ => Urgency::Balance,
            };
            planned.push(ToBegin {
                urgency,
                planned: PlannedMove {
                    partition,
                    add,
                    remove,
                    lost,
                },
            });
        }
    }
    planned.sort_by_key(|it| (it.urgency, it.planned.partition));
    Ok(planned)
}

/// Returns the change of the replication factor for the next epoch, if there is one. It is raised before the copies are
/// made, and lowered after the surplus ones are gone.
fn replicas(placement: &Placement, wanted: ReplicationFactor) -> Option<Change> {
    let held = placement.replication_factor();
    let fits = |partition| placement.most_owners(partition) <= wanted.len();
    let changes = wanted > held || (wanted < held && placement.partitions().ids().all(fits));
    changes.then_some(Change::ReplicationFactor(wanted))
}

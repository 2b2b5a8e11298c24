//! Finds moves under way that are to be cancelled because the desired members have changed.
//!
//! A move is cancelled if its joining owner is to have no vnodes, if the number of replicas that it leads to is not
//! wanted any more, or if the plan would reverse it and cancelling saves both moves. A plan that is merely better
//! cancels nothing, or moves could start and stop for ever.

use std::collections::{BTreeMap, BTreeSet};

use super::id::MoveId;
use super::plan::{Desired, costs_majority, target, to_begin};
use super::record::Move;
use crate::node::{NodeId, NodeIndex};
use crate::placement::Placement;
use crate::transfer_plan::{PlanError, Settled, TransferPlan};

/// Returns the moves under way that lead away from the desired ring and can still be cancelled.
pub(crate) fn superseded(
    placement: &Placement,
    desired: &Desired<'_>,
) -> Result<BTreeSet<MoveId>, PlanError> {
    let open = placement.moves().iter();
    let open: Vec<&Move> = open.filter(|it| it.stage.can_be_cancelled()).collect();
    let aimless = open.iter().filter(|it| is_aimless(placement, desired, it));
    let mut cancel: BTreeSet<MoveId> = aimless.map(|it| it.id).collect();
    let undone = &reversals(placement, desired, &open)? - &cancel;
    if !undone.is_empty() {
        let with = &cancel | &undone;
        let kept = to_begin(placement, desired, &cancel)?.len();
        let called_off = to_begin(placement, desired, &with)?.len();
        // Reversals are cancelled only if that saves both the move and its reversal. Plans that are equally good from
        // one epoch to the next must not start and stop moves for ever.
        if called_off + undone.len() <= kept {
            cancel = with;
        }
    }
    Ok(cancel)
}

/// Whether the move leads to a node that is to have no vnodes, to an unwanted number of copies, or to too few sound ones.
fn is_aimless(placement: &Placement, desired: &Desired<'_>, mv: &Move) -> bool {
    let wanted = usize::from(desired.replication_factor.get());
    let owners = placement.new_owners(mv.partition()).len();
    match (mv.add, mv.remove) {
        (Some(add), _) if !desired.takes(placement.node(add).id) => true,
        (Some(_), None) => owners > wanted,
        (None, leaver) => {
            let leaver = leaver.map(|it| placement.node(it).id);
            let is_gone = |node: NodeId| desired.gone.contains(&node);
            owners < wanted || costs_majority(placement, mv.partition(), leaver, is_gone)
        }
        (Some(_), Some(_)) => false,
    }
}

/// Returns the moves that the current plan would undo: afterwards the leaver is to get vnodes back, and the joining
/// owner is to give some away.
fn reversals(
    placement: &Placement,
    desired: &Desired<'_>,
    open: &[&Move],
) -> Result<BTreeSet<MoveId>, PlanError> {
    let takes_back = |node: &NodeIndex| desired.takes(placement.node(*node).id);
    let may_be = |it: &&&Move| it.add.is_some() && it.remove.as_ref().is_some_and(takes_back);
    let mut undone = BTreeSet::new();
    if !open.iter().any(|it| may_be(&it)) {
        return Ok(undone);
    }
    let target = target(placement, desired, &Settled::new(placement, |_| true))?;
    let mut gains = gains(placement, &target);
    for it in open.iter().filter(may_be) {
        let id = |node: Option<NodeIndex>| node.map(|node| placement.node(node).id);
        let (Some(add), Some(remove)) = (id(it.add), id(it.remove)) else {
            continue;
        };
        let gain = |node| gains.get(&node).copied().unwrap_or(0);
        if gain(remove) > 0 && gain(add) < 0 {
            *gains.entry(remove).or_default() -= 1;
            *gains.entry(add).or_default() += 1;
            undone.insert(it.id);
        }
    }
    Ok(undone)
}

/// Returns, by node, how many vnodes the plan gives to it minus those that it takes away.
fn gains(placement: &Placement, target: &TransferPlan) -> BTreeMap<NodeId, i64> {
    let mut gains = BTreeMap::new();
    for partition in placement.partitions().ids() {
        for owner in placement.new_owners(partition).iter() {
            *gains.entry(placement.node(owner).id).or_default() -= 1;
        }
        for owner in target.owner_ids(partition) {
            *gains.entry(owner).or_default() += 1;
        }
    }
    gains
}

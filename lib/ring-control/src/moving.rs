//! Decides how a founded ring changes: members join and leave, copies move. Pure.
//!
//! [`plan_change`] computes everything again each time: what the ring is to become, how far it is, and the placement of the
//! next epoch. Its input is either recorded (the placement with its moves, and since when a node is missing) or
//! reported by the nodes. Nothing else is remembered, so the process may be killed between any two writes, and the spec
//! may change at any time. For example, if the number of nodes is lowered and raised again, the moves for the lower
//! number are cancelled, as far as that is still possible.
//!
//! | module | owns |
//! |---|---|
//! | [`presence`] | which members are there, missing, or have lost their disk |
//! | [`mod@losses`] | which members are given up or replaced, and when that has to wait |
//! | [`mod@target`] | the members that the ring is to have, in the next epoch and in the end |
//! | [`join_barrier`] | when a new member may be given vnodes |
//! | [`ending_disks`] | which moves wait for disks that are about to go |
//! | [`mod@evidence`] | the nodes' reports in the form that the state machine of moves takes |
//! | [`approval`] | the identifier and the summary of a plan |
//! | [`progress`] | how much is left |
//!
//! Invariants: no vnode goes to a node that some live member does not see; at most one lost member is replaced at a
//! time, as long as that can end, and none while more than one failure domain looks unhealthy; every stage change is
//! decided by `annulus_ring::advance`.

mod approval;
mod ending_disks;
mod evidence;
mod join_barrier;
mod losses;
mod presence;
mod progress;
mod target;

use std::collections::BTreeMap;

use annulus_ring::{
    Advance, Batch, Change, MoveLimits, Node, NodeId, NodeState, Placement, PlanError, PlannedMove,
    RoundError, Rules, WaitReason, advance, next_batch_except, next_members,
};

pub use approval::PlanSummary;
pub use losses::{Losses, losses};
pub use presence::{is_displaced, is_owner};
pub use progress::Remaining;

use crate::moving::approval::{plan_id, summary};
use crate::moving::ending_disks::EndingDisks;
use crate::moving::evidence::evidence;
use crate::moving::losses::has_lost_disk;
use crate::moving::progress::remaining;
use crate::moving::target::{Target, target};
use crate::view::{Desired, Observed};

/// Kind of a change of the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Restores the copies of a lost member on another node.
    Replace,
    /// Changes the replication factor (N).
    ChangeReplicationFactor,
    /// Removes nodes.
    ScaleIn,
    /// Adds nodes.
    ScaleOut,
    /// Moves all vnodes of a node away; the node stays a member.
    Drain,
    /// Spreads vnodes more evenly.
    Rebalance,
}

/// Progress of a change of the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// No plan leads to the desired ring.
    Blocked,
    /// The plan waits for a person's approval.
    AwaitingApproval,
    /// New nodes do not answer yet.
    StartingNodes,
    /// New nodes are members without vnodes until all members see them.
    Joining,
    /// Vnodes move.
    Moving,
    /// Nodes without vnodes finish their last duties before they leave, such as delivering hints.
    Leaving,
}

/// A change of the ring under way.
#[derive(Clone, Debug, PartialEq)]
pub struct Moving {
    /// Kind of the change.
    pub kind: Kind,
    /// Phase that the change is in.
    pub phase: Phase,
    /// Identifier of the plan; it stays the same as long as the desired ring and the lost members do.
    pub plan_id: String,
    /// Whether nothing more begins until a person approves the plan. Moves under way go on, so the phase may not tell.
    pub awaits_approval: bool,
    /// Summary of what the plan moves; `None` while moves are under way or new nodes do not answer yet.
    pub plan: Option<PlanSummary>,
    /// Moves and bytes that are left.
    pub remaining: Remaining,
    /// Reasons why the change waits, as texts; the most important first.
    pub waits: Vec<String>,
    /// Whether the change ends if the spec is changed back.
    pub cancellable: bool,
    /// Reason why there is no plan, if there is none. Moves under way go on.
    pub problem: Option<RoundError>,
}

/// Returns the change that is under way, if any, and the placement of the next epoch, if there is one now.
pub(crate) fn plan_change(
    ring: &Placement,
    observed: &Observed,
    desired: &Desired,
    losses: &Losses,
) -> (Option<Moving>, Option<Placement>) {
    let target = target(ring, observed, desired, losses);
    let ending = EndingDisks::of(ring, observed);
    let planned = next_batch(ring, &target, desired.limits, |it| {
        ending.awaited_by(it).is_some()
    });
    let plan_id = plan_id(observed, desired, &target.goal());
    let approved = desired.begins_by_itself || observed.approved.as_ref() == Some(&plan_id);
    let (batch, problem) = allowed(planned, approved, &target);
    let evidence = evidence(ring, observed, losses);
    let cancelled = &batch.cancel | &observed.called_off;
    let stages = advance(ring, &evidence, desired.rules, &cancelled);
    let (next, refused) = next_epoch(ring, &stages, &batch);
    let left = batch.left + starts(&batch.changes);
    let problem = problem.or(refused);
    let pending = !approved && (left > 0 || target.changes_members());
    let is_idle = left == 0 && ring.moves().is_empty() && !target.is_under_way();
    if is_idle && !pending && problem.is_none() {
        // Addresses, zones or capacities may change without a move.
        return (None, next);
    }
    let phase = phase(ring, &target, left, pending, problem.is_some());
    let none_begins = phase == Phase::Moving && ring.moves().is_empty() && left == batch.left;
    let away = none_begins.then(|| away(ring, observed, losses));
    let moving = Moving {
        kind: target.kind,
        phase,
        // While new nodes have still to start, nothing begins even if a plan is known, so none is shown.
        plan: (ring.moves().is_empty() && target.awaited.is_empty())
            .then(|| summary(ring, observed, desired, &target.goal()))
            .flatten()
            .filter(|plan| plan.moves > 0),
        plan_id,
        awaits_approval: pending,
        remaining: remaining(ring, observed, left),
        waits: to_be_named(ring, observed, desired.rules, losses, &stages)
            .chain(away.unwrap_or_default())
            .chain(ending.waits(&target.on_the_way()))
            .chain(waits(&target, &stages, observed))
            .chain(losses.named_waits(ring))
            .collect(),
        cancellable: target.kind != Kind::Replace && phase != Phase::Leaving,
        problem,
    };
    (Some(moving), next)
}

/// Plans the next epoch on the way to the target, without the moves that are held back.
fn next_batch(
    ring: &Placement,
    target: &Target,
    limits: MoveLimits,
    is_held: impl Fn(&PlannedMove) -> bool,
) -> Result<Batch, PlanError> {
    let way = target.on_the_way();
    match next_batch_except(ring, &way, limits, is_held) {
        // Only members can pass the join barrier, so they become members without a plan.
        Err(PlanError::TooFewNodes { .. }) if target.depends_on_joining() => Ok(Batch {
            changes: next_members(ring, way.nodes).into_iter().collect(),
            ..Batch::default()
        }),
        planned => planned,
    }
}

/// Returns what may begin now: nothing without a plan, and nothing that a person has still to approve. Nobody is
/// asked about calling moves off, or about a change that begins no move and keeps the members.
fn allowed(
    planned: Result<Batch, PlanError>,
    approved: bool,
    target: &Target,
) -> (Batch, Option<RoundError>) {
    match planned {
        Ok(batch) if approved => (batch, None),
        Ok(batch) => {
            let left = batch.left + starts(&batch.changes);
            if left == 0 && !target.changes_members() {
                return (batch, None);
            }
            let held = Batch {
                left,
                changes: Vec::new(),
                cancel: batch.cancel,
            };
            (held, None)
        }
        Err(error) => (Batch::default(), Some(error.into())),
    }
}

fn starts(changes: &[Change]) -> usize {
    let starts = changes.iter();
    starts
        .filter(|change| matches!(change, Change::Start(_)))
        .count()
}

/// Returns the placement of the next epoch, if anything changes. If the new plan is refused, which would be a defect of
/// the planner, the stage changes of moves under way are applied alone.
fn next_epoch(
    ring: &Placement,
    stages: &Advance,
    batch: &Batch,
) -> (Option<Placement>, Option<RoundError>) {
    let changes = [stages.changes.as_slice(), batch.changes.as_slice()].concat();
    if changes.is_empty() {
        return (None, None);
    }
    match ring.apply(&changes) {
        Ok(next) => (Some(next), None),
        Err(error) => (ring.apply(&stages.changes).ok(), Some(error.into())),
    }
}

fn phase(ring: &Placement, target: &Target, left: usize, pending: bool, blocked: bool) -> Phase {
    if !ring.moves().is_empty() {
        Phase::Moving
    } else if blocked {
        Phase::Blocked
    } else if pending {
        Phase::AwaitingApproval
    } else if left > 0 {
        Phase::Moving
    } else if !target.joining.is_empty() {
        Phase::Joining
    } else if !target.awaited.is_empty() {
        Phase::StartingNodes
    } else {
        Phase::Leaving
    }
}

/// Asks a person to name lost disks as destroyed, where moves cannot go on until then.
///
/// Moves wait for a name in every replacement if one node is a quorum, and otherwise if a partition has lost several copies.
fn to_be_named(
    ring: &Placement,
    observed: &Observed,
    rules: Rules,
    losses: &Losses,
    stages: &Advance,
) -> impl Iterator<Item = String> + use<> {
    let quorum = usize::from(rules.read_min.min(rules.write_min));
    let waits = stages.waits.iter();
    let awaited = waits.flat_map(|wait| awaited_in_vain(&wait.reason, ring, observed, quorum));
    let mut disks: BTreeMap<NodeId, &str> = awaited
        .map(|id| (id, "too few replicas are left"))
        .collect();
    if quorum == 1 {
        let replaced = losses.replaced.iter();
        let unnamed = replaced.filter(|id| observed.written_off(**id).is_none());
        disks.extend(unnamed.map(|id| (*id, "R or W is 1")));
    }
    disks.retain(|id, _| !observed.destroyed.contains(id));
    disks
        .into_iter()
        .map(|(id, why)| format!("{why}: if the disk {id} will never return, name it as destroyed"))
}

/// Returns the lost disks that a move waits for, if the other nodes cannot end the wait.
fn awaited_in_vain(
    reason: &WaitReason,
    ring: &Placement,
    observed: &Observed,
    quorum: usize,
) -> Vec<NodeId> {
    let (names, too_many) = match reason {
        WaitReason::Barrier { nodes, .. } => (nodes, quorum),
        WaitReason::Stream(lack) | WaitReason::Verify(lack) => {
            let too_many = (lack.sources.len() + 1).saturating_sub(lack.needed);
            (&lack.sources, too_many)
        }
        _ => return Vec::new(),
    };
    let awaited = ring.nodes().iter().filter(|it| names.contains(&it.name));
    let lost = awaited.filter(|it| has_lost_disk(it, observed));
    let lost: Vec<NodeId> = lost.map(|it| it.id).collect();
    if lost.len() < too_many {
        return Vec::new();
    }
    lost
}

/// Names the members that do not answer, and so keep moves from beginning. Those that have lost their disk, or that
/// neither own nor take vnodes, are named for other reasons.
fn away(ring: &Placement, observed: &Observed, losses: &Losses) -> Vec<String> {
    let is_needed = |member: &Node| member.state == NodeState::Active || is_owner(member.id, ring);
    let is_lost = |member: &Node| {
        losses.replaced.contains(&member.id) || losses.waits.contains_key(&member.id)
    };
    let members = ring.nodes().iter();
    members
        .filter(|member| observed.report_of(member).is_none())
        .filter(|member| is_needed(member) && !is_lost(member))
        .map(|member| format!("{} does not answer yet", member.name))
        .collect()
}

/// Lists the reasons why the change waits. Moves under way come first, because everything else waits for them.
fn waits(target: &Target, stages: &Advance, observed: &Observed) -> Vec<String> {
    let problems = observed.nodes.iter().flat_map(|(name, node)| {
        let moves = node.moves.iter().flat_map(|moves| &moves.moves);
        let problems = moves.filter(|it| !it.problem.is_empty());
        problems.map(move |it| format!("{} at {name}: {}", it.report.id, it.problem))
    });
    let mut waits: Vec<String> = problems.collect();
    waits.extend(stages.waits.iter().map(ToString::to_string));
    waits.extend(target.waits.iter().cloned());
    waits
}

#[cfg(test)]
mod tests;

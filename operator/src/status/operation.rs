//! The status field `operation`: what is in progress, and how far it is.

use std::time::Duration;

use annulus_ring_control::{Kind, Moving, Phase, PlanSummary};
use itertools::Itertools as _;
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::crd::{Operation, OperationPlan, OperationType, int64};
use crate::status::facts::{Facts, listed};
use crate::status::reason::Reason;

/// Most pairs of nodes that a plan lists.
const SHOWN_PAIRS: usize = 12;
/// Longest remaining time, in seconds, for which an end is estimated: about thirty years.
const FARTHEST_END: f64 = 1e9;
/// Most reasons for waiting that are listed.
const SHOWN_WAITS: usize = 3;

/// Returns the operation in progress, if any. One that goes on keeps its start time.
pub(super) fn operation(facts: &Facts, old: Option<&Operation>, now: &Time) -> Option<Operation> {
    match &facts.moving {
        Some(moving) => Some(changing(moving, old, now)),
        // Whether the last operation is over shows only in the ring.
        None if facts.is_ring_unknown => old.cloned(),
        None => founding(facts, old, now),
    }
}

/// Returns the founding as an operation, until every node has held the first placement.
fn founding(facts: &Facts, old: Option<&Operation>, now: &Time) -> Option<Operation> {
    let old = old.filter(|old| old.r#type == OperationType::Founding);
    let (phase, waiting_for) = match &facts.ring {
        None => ("StartingNodes", facts.waiting_for.clone()),
        Some(ring) if old.is_some() && !ring.pending.is_empty() => {
            ("HandingOver", Some(listed(&ring.pending)))
        }
        Some(_) => return None,
    };
    let started = old
        .and_then(|old| old.started.clone())
        .unwrap_or_else(|| now.clone());
    Some(Operation {
        r#type: OperationType::Founding,
        phase: phase.to_owned(),
        partitions_done: None,
        partitions_total: None,
        bytes_done: None,
        bytes_total: None,
        started: Some(started),
        eta: None,
        waiting_for,
        cancellable: facts.ring.is_none(),
        plan: None,
        updated: None,
    })
}

/// Returns a change of the ring as an operation. The amount done is the largest total that was ever reported less what
/// is left. So the figures need no memory but the last status, and survive a restart of the operator. Another plan
/// starts again from zero.
///
/// While the change waits for an approval, `updated` says since when, and the amount left stays the same: it would only
/// follow the amount of data.
fn changing(moving: &Moving, old: Option<&Operation>, now: &Time) -> Operation {
    let old = old.filter(|old| has_plan_of(old, moving));
    let is_awaited = moving.phase == Phase::AwaitingApproval;
    let waited = old.filter(|old| awaits_approval(old));
    let still_waits = waited.filter(|_| is_awaited);
    let total = |left: i64, before: Option<i64>| before.unwrap_or_default().max(left);
    let left = int64(moving.remaining.moves);
    let partitions = total(left, old.and_then(|old| old.partitions_total));
    let bytes_left = still_waits
        .and_then(|old| old.bytes_total?.checked_sub(old.bytes_done?))
        .unwrap_or_else(|| int64(moving.remaining.bytes));
    let bytes = total(bytes_left, old.and_then(|old| old.bytes_total));
    let started = match waited.filter(|_| !is_awaited) {
        Some(waited) => started_without_wait(waited, now),
        None => old.and_then(|old| old.started.clone()),
    };
    let estimated = old.and_then(|old| old.eta.clone());
    let mut operation = Operation {
        // The type is kept from the beginning of the change: a member that has joined, for example, looks like the
        // others while its vnodes arrive.
        r#type: old.map_or_else(|| kind(moving.kind), |old| old.r#type),
        phase: phase_name(moving.phase).to_owned(),
        partitions_done: Some(partitions - left),
        partitions_total: Some(partitions),
        bytes_done: Some(bytes - bytes_left),
        bytes_total: Some(bytes),
        started: started.or_else(|| Some(now.clone())),
        // While there is no progress, the last estimate is kept until its time has passed.
        eta: estimated.filter(|eta| eta.0 > now.0),
        waiting_for: waiting_for(&moving.waits),
        cancellable: moving.cancellable,
        plan: Some(plan(moving, old)),
        updated: old.and_then(|old| old.updated.clone()),
    };
    if old.is_none_or(|old| gets_further(old, &operation)) {
        operation.eta = eta(&operation, now);
    }
    if old != Some(&operation) && still_waits.is_none() {
        operation.updated = Some(now.clone());
    }
    operation
}

fn has_plan_of(operation: &Operation, moving: &Moving) -> bool {
    operation.plan.iter().any(|plan| plan.id == moving.plan_id)
}

fn gets_further(old: &Operation, new: &Operation) -> bool {
    new.phase != old.phase
        || new.partitions_done > old.partitions_done
        || new.bytes_done > old.bytes_done
}

fn awaits_approval(operation: &Operation) -> bool {
    operation.phase == phase_name(Phase::AwaitingApproval)
}

/// Returns the start of an operation that has been approved just now, later by the time for which it has waited. So
/// this time does not count for the speed.
fn started_without_wait(waited: &Operation, now: &Time) -> Option<Time> {
    let since = waited.updated.as_ref()?;
    let time = now.0.duration_since(since.0).max(SignedDuration::ZERO);
    let started = waited.started.as_ref()?;
    started.0.checked_add(time).ok().map(Time)
}

fn waiting_for(waits: &[String]) -> Option<String> {
    let mut text = waits.iter().take(SHOWN_WAITS).join("; ");
    if waits.len() > SHOWN_WAITS {
        text = format!("{text}; and {} more", waits.len() - SHOWN_WAITS);
    }
    (!text.is_empty()).then_some(text)
}

/// Estimates the end from the speed so far, by bytes if their number is known, else by partitions. `None` while a
/// person has still to approve the plan.
fn eta(operation: &Operation, now: &Time) -> Option<Time> {
    if awaits_approval(operation) {
        return None;
    }
    let share = |done: Option<i64>, total: Option<i64>| {
        let (done, total) = (done? as f64, total? as f64);
        (done > 0.0 && total > done).then(|| (total - done) / done)
    };
    let left = share(operation.bytes_done, operation.bytes_total)
        .or_else(|| share(operation.partitions_done, operation.partitions_total))?;
    let passed = now.0.duration_since(operation.started.as_ref()?.0);
    let ahead = (passed.as_secs_f64() * left)
        .clamp(0.0, FARTHEST_END)
        .round();
    let ahead = Duration::try_from_secs_f64(ahead).ok()?;
    now.0.checked_add(ahead).ok().map(Time)
}

/// Returns the plan as it was computed before it began.
fn plan(moving: &Moving, old: Option<&Operation>) -> OperationPlan {
    let id = moving.plan_id.clone();
    let old = old.and_then(|old| old.plan.clone());
    match (&moving.plan, old) {
        // Between two batches of moves, a new summary would contain only what is left.
        (_, Some(old)) if old.moves.is_some() => old,
        (Some(summary), _) => described(id, summary),
        (None, _) => OperationPlan {
            id,
            ..OperationPlan::default()
        },
    }
}

fn described(id: String, summary: &PlanSummary) -> OperationPlan {
    let pairs = summary.pairs.iter().take(SHOWN_PAIRS);
    OperationPlan {
        id,
        moves: Some(int64(summary.moves)),
        bytes: Some(int64(summary.bytes)),
        seconds: Some(int64(summary.duration.as_secs())),
        pairs: pairs
            .map(|(from, to, count)| format!("{from} -> {to}: {count}"))
            .collect(),
    }
}

fn kind(kind: Kind) -> OperationType {
    match kind {
        Kind::Replace => OperationType::Replace,
        Kind::ChangeReplicationFactor => OperationType::ChangeReplicationFactor,
        Kind::ScaleIn => OperationType::ScaleIn,
        Kind::ScaleOut => OperationType::ScaleOut,
        Kind::Drain => OperationType::Drain,
        Kind::Rebalance => OperationType::Rebalance,
    }
}

/// Returns the kind of a change as it was when the change began. Later it may not be recognisable: a member that has
/// joined, for example, looks like the others while its vnodes arrive.
pub(crate) fn lasting_kind(moving: &Moving, old: Option<&Operation>) -> Kind {
    let old = old.filter(|old| has_plan_of(old, moving));
    match old.map(|old| old.r#type) {
        Some(OperationType::Replace) => Kind::Replace,
        Some(OperationType::ChangeReplicationFactor) => Kind::ChangeReplicationFactor,
        Some(OperationType::ScaleIn) => Kind::ScaleIn,
        Some(OperationType::ScaleOut) => Kind::ScaleOut,
        Some(OperationType::Drain) => Kind::Drain,
        Some(OperationType::Rebalance) => Kind::Rebalance,
        Some(OperationType::Founding) | None => moving.kind,
    }
}

/// Returns the reason that conditions give while the change lasts.
pub(super) fn change_of(kind: Kind) -> Reason {
    match kind {
        Kind::Replace => Reason::ReplacingNode,
        Kind::ChangeReplicationFactor => Reason::ChangingReplicationFactor,
        Kind::ScaleIn => Reason::ScalingIn,
        Kind::ScaleOut => Reason::ScalingOut,
        Kind::Drain => Reason::DrainingNode,
        Kind::Rebalance => Reason::Rebalancing,
    }
}

/// Returns the name of a phase as it is written in a status.
pub(super) fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Blocked => "Blocked",
        Phase::AwaitingApproval => "AwaitingApproval",
        Phase::StartingNodes => "StartingNodes",
        Phase::Joining => "Joining",
        Phase::Moving => "Moving",
        Phase::Leaving => "Leaving",
    }
}

/// Returns the events for the change from one operation to the next: for a new phase, and for the end.
pub(crate) fn milestones(
    old: Option<&Operation>,
    new: Option<&Operation>,
) -> Vec<(Reason, String)> {
    match (old, new) {
        (Some(old), None) if old.r#type != OperationType::Founding => {
            let moves = old.partitions_total.unwrap_or_default();
            let text = format!("{:?}, with {moves} moves of a partition", old.r#type);
            vec![(Reason::OperationFinished, text)]
        }
        (Some(old), Some(new)) if old.phase != new.phase && new.plan.is_some() => {
            let text = format!("{:?}: {}, was {}", new.r#type, new.phase, old.phase);
            vec![(Reason::OperationPhase, text)]
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use annulus_ring_control::Remaining;
    use jiff::Timestamp;

    use super::*;

    fn at(seconds: i64) -> Time {
        Time(Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds))
    }

    fn facts(id: &str, moves: usize, bytes: u64) -> Facts {
        let moving = Moving {
            kind: Kind::ScaleOut,
            phase: Phase::Moving,
            plan_id: id.into(),
            awaits_approval: false,
            plan: None,
            remaining: Remaining { moves, bytes },
            waits: (0..5).map(|wait| format!("wait {wait}")).collect(),
            cancellable: true,
            problem: None,
        };
        Facts {
            moving: Some(moving),
            ..Facts::default()
        }
    }

    #[test]
    fn what_is_done_is_what_there_was_less_what_is_left() {
        let first = operation(&facts("a", 40, 4_000), None, &at(0)).unwrap();
        assert_eq!(
            (first.partitions_done, first.partitions_total),
            (Some(0), Some(40))
        );
        assert_eq!(
            (first.eta.clone(), first.started.clone()),
            (None, Some(at(0)))
        );
        let waits = first.waiting_for.as_deref();
        assert_eq!(waits, Some("wait 0; wait 1; wait 2; and 2 more"));
        let later = operation(&facts("a", 30, 1_000), Some(&first), &at(30)).unwrap();
        assert_eq!(
            (later.partitions_done, later.partitions_total),
            (Some(10), Some(40))
        );
        assert_eq!(
            (later.bytes_done, later.bytes_total),
            (Some(3_000), Some(4_000))
        );
        assert_eq!((later.eta, later.started), (Some(at(40)), Some(at(0))));
    }

    #[test]
    fn another_plan_starts_anew_and_the_same_keeps_its_type() {
        let first = operation(&facts("a", 40, 0), None, &at(0)).unwrap();
        let other = operation(&facts("b", 10, 0), Some(&first), &at(9)).unwrap();
        assert_eq!(
            (other.partitions_total, other.started),
            (Some(10), Some(at(9)))
        );
        let mut like_any = facts("a", 20, 0);
        like_any.moving.as_mut().unwrap().kind = Kind::Rebalance;
        let same = operation(&like_any, Some(&first), &at(9)).unwrap();
        assert_eq!(same.r#type, OperationType::ScaleOut);
    }

    #[test]
    fn an_operation_that_stands_still_is_equal() {
        let first = operation(&facts("a", 40, 0), None, &at(0)).unwrap();
        assert_eq!(
            operation(&facts("a", 40, 0), Some(&first), &at(60)),
            Some(first)
        );
    }

    #[test]
    fn while_nothing_gets_further_no_other_end_is_promised() {
        let first = operation(&facts("a", 40, 0), None, &at(0)).unwrap();
        let later = operation(&facts("a", 30, 0), Some(&first), &at(30)).unwrap();
        assert_eq!(later.eta, Some(at(120)));
        let still = |now| operation(&facts("a", 30, 0), Some(&later), &at(now)).unwrap();
        assert_eq!(still(60), later);
        assert_eq!(still(120).eta, None);
        let mut waits = facts("a", 30, 0);
        waits.moving.as_mut().unwrap().waits.clear();
        let in_other_words = operation(&waits, Some(&later), &at(60)).unwrap();
        assert_eq!(in_other_words.eta, later.eta);
        let goes_on = operation(&facts("a", 20, 0), Some(&still(120)), &at(200)).unwrap();
        assert_eq!(goes_on.eta, Some(at(400)));
    }

    #[test]
    fn the_time_spent_waiting_for_an_approval_does_not_count() {
        let awaiting = |moves, bytes| {
            let mut facts = facts("a", moves, bytes);
            facts.moving.as_mut().unwrap().phase = Phase::AwaitingApproval;
            facts
        };
        let next =
            |facts: &Facts, old: &Operation, now| operation(facts, Some(old), &at(now)).unwrap();
        let first = operation(&awaiting(40, 4_000), None, &at(0)).unwrap();
        assert_eq!(next(&awaiting(40, 3_000), &first, 60), first);
        let approved = next(&facts("a", 40, 4_000), &first, 3_600);
        let moving = next(&facts("a", 30, 1_000), &approved, 3_630);
        assert_eq!(moving.eta, Some(at(3_640)));
        let paused = next(&awaiting(30, 1_000), &moving, 3_630);
        assert_eq!(paused.eta, None);
        let resumed = next(&facts("a", 30, 1_000), &paused, 7_200);
        assert_eq!(resumed.eta, Some(at(7_210)));
    }

    #[test]
    fn the_last_status_may_hold_any_numbers() {
        let mut awaiting = facts("a", 40, 4_000);
        awaiting.moving.as_mut().unwrap().phase = Phase::AwaitingApproval;
        let mut old = operation(&awaiting, None, &at(0)).unwrap();
        let numbers = [i64::MIN, -1, 0, 1, i64::MAX];
        for total in numbers {
            for done in numbers {
                (old.bytes_total, old.bytes_done) = (Some(total), Some(done));
                let next = operation(&awaiting, Some(&old), &at(9)).unwrap();
                assert!(next.bytes_done >= Some(0), "{done} of {total}");
            }
        }
    }

    #[test]
    fn a_phase_and_the_end_are_told() {
        let moving = operation(&facts("a", 40, 0), None, &at(0)).unwrap();
        let mut leaving = moving.clone();
        leaving.phase = "Leaving".into();
        assert_eq!(milestones(None, Some(&moving)), []);
        assert_eq!(milestones(Some(&moving), Some(&moving)), []);
        let phase = milestones(Some(&moving), Some(&leaving));
        assert_eq!(phase[0].0, Reason::OperationPhase);
        assert_eq!(
            milestones(Some(&leaving), None)[0].0,
            Reason::OperationFinished
        );
    }
}

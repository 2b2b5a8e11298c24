//! Builds the whole status of a cluster from the facts.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use crate::crd::{KVClusterStatus, PoolStatus, int32, int64};
use crate::names;
use crate::status::conditions::conditions;
use crate::status::facts::Facts;
use crate::status::operation::operation;
use crate::status::reason::ConditionType;

/// Returns the status that follows from `facts`. Unchanged parts keep their times, so that an unchanged cluster has an
/// equal status.
pub(crate) fn report(
    cluster: &str,
    facts: &Facts,
    old: Option<&KVClusterStatus>,
    now: &Time,
) -> KVClusterStatus {
    let unknown = KVClusterStatus::default();
    let old = old.unwrap_or(&unknown);
    let ring_epoch = facts.ring.as_ref().map(|ring| int64(ring.epoch.0));
    let conditions = conditions(facts, &old.conditions, now);
    let summary = summary(facts, &conditions);
    KVClusterStatus {
        observed_generation: facts.generation,
        conditions,
        nodes: int32(facts.nodes.len()),
        ready_nodes: int32(facts.ready.len()),
        ready: format!("{}/{}", facts.ready.len(), facts.nodes.len()),
        summary,
        selector: names::pod_selector_text(cluster),
        // The status must always show that there was a ring, because that forbids founding a second one.
        ring_epoch: ring_epoch.or(old.ring_epoch),
        operation: operation(facts, old.operation.as_ref(), now),
        backup_due_since: facts.backup_due_since.map(Time),
        pools: pools(facts),
        accepted_spec: facts.accepted.clone().or_else(|| old.accepted_spec.clone()),
    }
}

fn pools(facts: &Facts) -> Vec<PoolStatus> {
    let sizes = facts.disk_sizes.iter();
    let pool = |(name, size): (&String, &String)| PoolStatus {
        name: name.clone(),
        disk_size: size.clone(),
    };
    sizes.map(pool).collect()
}

/// Returns the state in a word. It follows the conditions, so that it never contradicts them.
fn summary(facts: &Facts, conditions: &[Condition]) -> String {
    if let Some((reason, _)) = &facts.stalled {
        return format!("Stalled: {}", reason.as_str());
    }
    let is = |kind: ConditionType, status: &str| {
        let mut conditions = conditions.iter();
        conditions.any(|it| it.type_ == kind.as_str() && it.status == status)
    };
    let word = match &facts.ring {
        None if !facts.is_ring_unknown => "Founding",
        _ if is(ConditionType::Available, "False") => "Unavailable",
        None => "Unknown",
        Some(_) if is(ConditionType::Degraded, "True") => "Degraded",
        Some(_) if !facts.silent.is_empty() => "Unknown",
        Some(_) if is(ConditionType::Progressing, "True") => "Changing",
        Some(ring) if !ring.pending.is_empty() || is(ConditionType::Ready, "False") => "Converging",
        Some(_) => "Ready",
    };
    word.to_owned()
}

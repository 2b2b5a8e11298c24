//! C6, convergence: after faults are healed and repair has run, all owners of a key hold the same state
//! (`docs/design/replication.md`, "Versions").
//!
//! Two differences are allowed: the replicas' memory of requests, and the bytes of expired values, which some replicas
//! may have dropped.

use crate::history::History;
use crate::key_history::{KeyHistory, keys};
use crate::look::Look;
use crate::operation::ValueId;
use crate::record::{FinalState, HeldState};
use crate::violation::{Rule, Violation};

/// Checks a history. The recorder must read the nodes' states at a time when they have converged.
pub fn check(history: &History) -> Vec<Violation> {
    keys(history).iter().flat_map(check_key).collect()
}

/// Checks one key.
pub(crate) fn check_key(key: &KeyHistory<'_>) -> Vec<Violation> {
    let looks = key.looks.iter();
    looks.filter_map(|look| differing(key, look)).collect()
}

fn differing(key: &KeyHistory<'_>, look: &Look<'_>) -> Option<Violation> {
    let (first, others) = look.owners.split_first()?;
    let other = others.iter().find(|other| !same(key, first, other))?;
    Some(Violation {
        rule: Rule::Convergence,
        key: Some(key.name.clone()),
        what: format!(
            "at rest ({} us) {} holds {}, and {} holds {}",
            look.at_us,
            first.node,
            text(first.state.as_ref()),
            other.node,
            text(other.state.as_ref())
        ),
        operations: Vec::new(),
    })
}

/// Returns whether two states are the same. No record equals an empty one. A value equals its remains without bytes
/// once it may have expired.
fn same(key: &KeyHistory<'_>, a: &FinalState, b: &FinalState) -> bool {
    let empty = HeldState::default();
    let looked_at_us = a.at_us;
    let (a, b) = (
        a.state.as_ref().unwrap_or(&empty),
        b.state.as_ref().unwrap_or(&empty),
    );
    let may_be_dropped = |value: Option<&ValueId>| {
        let put = value.and_then(|value| key.put_of(value));
        put.is_none_or(|put| key.may_be_expired(put, looked_at_us))
    };
    let mut pairs = a.siblings.iter().zip(&b.siblings);
    a.clock == b.clock
        && a.siblings.len() == b.siblings.len()
        && pairs.all(|(a, b)| {
            let same_name = (a.dot, a.stamp, a.expires_at_ms) == (b.dot, b.stamp, b.expires_at_ms);
            let dropped = a.expires_at_ms.is_some()
                && (a.value.is_none() || b.value.is_none())
                && may_be_dropped(a.value.as_ref().or(b.value.as_ref()));
            same_name && (a.value == b.value || dropped)
        })
}

fn text(state: Option<&HeldState>) -> String {
    use crate::operation::ClockText;
    let Some(state) = state else {
        return "no record".to_owned();
    };
    let siblings = state.siblings.iter().map(|sibling| {
        let value = sibling
            .value
            .as_ref()
            .map_or("deleted".to_owned(), ToString::to_string);
        format!("{value} ({})", sibling.dot)
    });
    let siblings: Vec<String> = siblings.collect();
    format!("[{}] {}", siblings.join(", "), ClockText(&state.clock))
}

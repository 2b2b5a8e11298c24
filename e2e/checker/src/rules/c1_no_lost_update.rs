//! C1, no lost update: an acknowledged value exists at rest, unless a write that was not rejected and whose context
//! included the value has replaced it (`docs/guarantees.md`).
//!
//! Checked at each snapshot of the owners. A value that no write can have replaced must be a sibling. An acknowledged
//! value or delete must at least be covered by the owners' clocks. Each loss is reported once.

use crate::history::History;
use crate::key_history::{KeyHistory, keys};
use crate::look::Look;
use crate::operation::{Operation, Policy, ValueId};
use crate::replacement::acknowledged_dots_before;
use crate::violation::{Rule, Violation};

/// Checks a history.
pub fn check(history: &History) -> Vec<Violation> {
    keys(history).iter().flat_map(check_key).collect()
}

/// Checks one key.
pub(crate) fn check_key(key: &KeyHistory<'_>) -> Vec<Violation> {
    if key.may_lose || key.looks.is_empty() {
        return Vec::new();
    }
    let mut found = Vec::new();
    for write in &key.writes {
        let Some(acknowledged_at_us) = write.acknowledged_at_us() else {
            continue;
        };
        let looks = key.looks_after(acknowledged_at_us);
        found.extend(forgotten(key, write, looks));
        found.extend(write.value().and_then(|value| match key.policy {
            Policy::Siblings => lost(key, (write, value), looks),
            Policy::Lww => all_lost(key, write, looks),
        }));
    }
    found
}

/// Finds an acknowledged event that no owner knows.
fn forgotten(key: &KeyHistory<'_>, write: &Operation, looks: &[Look<'_>]) -> Option<Violation> {
    let mut looks = looks
        .iter()
        .take_while(|look| !key.may_be_forgotten(write, look.at_us));
    let dot = looks.find_map(|look| {
        let mut dots = acknowledged_dots_before(write, look.at_us);
        dots.find(|dot| !look.clock.covers(*dot))
    })?;
    let what = format!(
        "{} was acknowledged as {dot}, and no owner knows of it",
        write.id
    );
    Some(violation(key, what, write))
}

/// Finds a value that is gone although no write can have replaced it.
fn lost(
    key: &KeyHistory<'_>,
    (put, value): (&Operation, &ValueId),
    looks: &[Look<'_>],
) -> Option<Violation> {
    let replaced_from = key.may_be_replaced_from(put).unwrap_or(u64::MAX);
    let mut looks = looks
        .iter()
        .take_while(|look| look.at_us < replaced_from && !key.may_be_expired(put, look.at_us));
    looks.find(|look| !look.keeps(value)).map(|look| {
        let what = format!(
            "{value} ({}) was acknowledged and is gone at {} us; no write's context covered it",
            put.id, look.at_us
        );
        violation(key, what, put)
    })
}

/// Finds a last-writer-wins key of which the owners hold neither a value nor a tombstone, although a put was
/// acknowledged.
fn all_lost(key: &KeyHistory<'_>, put: &Operation, looks: &[Look<'_>]) -> Option<Violation> {
    let mut looks = looks
        .iter()
        .take_while(|look| !key.may_be_forgotten(put, look.at_us));
    let is_empty = looks.any(|look| look.siblings().next().is_none());
    is_empty.then(|| {
        let what = "a value was acknowledged, and no owner holds any, or a tombstone".to_owned();
        violation(key, what, put)
    })
}

fn violation(key: &KeyHistory<'_>, what: String, write: &Operation) -> Violation {
    Violation::of_key(Rule::NoLostUpdate, key.name, what, [write])
}

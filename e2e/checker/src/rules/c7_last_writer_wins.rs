//! C7, last writer wins: keyspaces with this policy have only one value per key, the one with the largest stamp of all
//! acknowledged values. And a write has a larger stamp than the values that its context covered, and than those that
//! were acknowledged well before it began (`docs/design/replication.md`, "Last writer wins").
//!
//! Stamps are known from the versions in answers. [C2](super::c2_no_resurrection) checks that a replaced value does not
//! come back.

use std::collections::BTreeMap;

use annulus_causality::{Actor, Counter, Dot, VersionVector};

use crate::history::History;
use crate::key_history::{KeyHistory, keys};
use crate::operation::{Operation, Outcome, Policy};
use crate::violation::{Rule, Violation};

/// Checks a history.
pub fn check(history: &History) -> Vec<Violation> {
    keys(history).iter().flat_map(check_key).collect()
}

/// Checks one key.
pub(crate) fn check_key(key: &KeyHistory<'_>) -> Vec<Violation> {
    if key.policy != Policy::Lww {
        return Vec::new();
    }
    let mut found = several(key);
    found.extend(inverted(key));
    found.extend(out_of_order(key));
    // The value with the largest stamp may have been lost.
    if !key.may_lose {
        found.extend(beaten(key));
    }
    found
}

/// Finds answers with more than one value.
fn several(key: &KeyHistory<'_>) -> Vec<Violation> {
    let shown = key.readings.iter().filter_map(|reading| {
        let count = reading.values.len();
        let what = || format!("{} shows {count} values", reading.operation.id);
        (count > 1).then(|| violation(key, what(), [reading.operation]))
    });
    let owners = key.looks.iter().flat_map(|look| &look.owners);
    let held = owners.filter_map(|owner| {
        let count = owner.state.as_ref()?.siblings.len();
        let (node, at_us) = (owner.node, owner.at_us);
        let what = || format!("at rest ({at_us} us) {node} holds {count} siblings");
        (count > 1).then(|| violation(key, what(), []))
    });
    shown.chain(held).collect()
}

/// Finds writes with a lower version than a value that their context covered.
fn inverted(key: &KeyHistory<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    let highest = highest_versions(key);
    for later in &key.writes {
        let (Some(context), Some(lower)) = (later.sent_context(), later.version()) else {
            continue;
        };
        if !covers_higher(&highest, context, lower) {
            continue;
        }
        for (dot, version, earlier) in versions(key) {
            if context.covers(dot) && earlier.id != later.id && lower < version {
                let what = format!(
                    "{} has version {lower}, and its context covers {} with version {version}",
                    later.id, earlier.id
                );
                found.push(violation(key, what, [earlier, later]));
            }
        }
    }
    found
}

/// Finds puts whose version is not larger than one that was acknowledged well before they began. Such a put loses to an
/// older value, although its client was told that it is written.
fn out_of_order(key: &KeyHistory<'_>) -> Vec<Violation> {
    let puts = || {
        let puts = key.writes.iter();
        puts.filter_map(|put| Some((put.acknowledged_at_us()?, put.version()?, *put)))
    };
    let mut highest: Vec<_> = puts().collect();
    highest.sort_unstable_by_key(|(at, _, put)| (*at, put.id));
    // Turns each entry into the highest version of all entries until then.
    for at in 1..highest.len() {
        if highest[at - 1].1 > highest[at].1 {
            (highest[at].1, highest[at].2) = (highest[at - 1].1, highest[at - 1].2);
        }
    }
    let mut found = Vec::new();
    for (_, version, later) in puts() {
        let order_us = key.tolerance.order_us;
        let before =
            |&(at, _, _): &(u64, _, _)| at.saturating_add(order_us) < later.invoked_at_us();
        let earlier = highest[..highest.partition_point(before)].last();
        if let Some((_, higher, earlier)) = earlier.filter(|(_, higher, _)| *higher >= version) {
            let what = format!(
                "{} has version {version}, although {} was acknowledged with version {higher} more than {} ms \
                 before it began",
                later.id,
                earlier.id,
                order_us / 1_000
            );
            found.push(violation(key, what, [*earlier, later]));
        }
    }
    found
}

/// For each actor, by ascending counter: the highest version of its events until then.
type Highest = BTreeMap<Actor, Vec<(Counter, u64)>>;

fn highest_versions(key: &KeyHistory<'_>) -> Highest {
    let mut known: Vec<_> = versions(key)
        .map(|(dot, version, _)| (dot, version))
        .collect();
    known.sort_unstable();
    let mut highest = Highest::new();
    for (dot, version) in known {
        let events = highest.entry(dot.actor).or_default();
        let before = events.last().map_or(0, |&(_, version)| version);
        events.push((dot.counter, before.max(version)));
    }
    highest
}

/// Returns whether the context covers an event with a higher version.
fn covers_higher(highest: &Highest, context: &VersionVector, version: u64) -> bool {
    context.iter().any(|(actor, counter)| {
        highest.get(&actor).is_some_and(|events| {
            let covered = events.partition_point(|&(event, _)| event <= counter);
            covered > 0 && events[covered - 1].1 > version
        })
    })
}

/// Finds values at rest with a lower version than an acknowledged one.
fn beaten(key: &KeyHistory<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for owner in key.looks.iter().flat_map(|look| &look.owners) {
        let siblings = owner.state.iter().flat_map(|state| &state.siblings);
        let winner = siblings.max_by_key(|sibling| (sibling.stamp, sibling.dot));
        let Some(winner) = winner else { continue };
        let known = versions(key).find(|(dot, _, _)| *dot == winner.dot);
        let Some((_, winning, winner)) = known else {
            continue;
        };
        let larger = key.writes.iter().find(|write| {
            let in_time = write
                .acknowledged_at_us()
                .is_some_and(|at| at < owner.at_us);
            in_time && write.id != winner.id && write.version().is_some_and(|v| v > winning)
        });
        if let Some(larger) = larger {
            let what = format!(
                "at rest ({} us) {} holds the value of {} (version {winning}), although {} was acknowledged \
                 with a larger version",
                owner.at_us, owner.node, winner.id, larger.id
            );
            found.push(violation(key, what, [*larger, winner]));
        }
    }
    found
}

/// Returns the dots whose version is known for certain.
fn versions<'k>(key: &'k KeyHistory<'_>) -> impl Iterator<Item = (Dot, u64, &'k Operation)> {
    key.writes.iter().flat_map(|write| {
        let attempts = write.attempts.iter();
        attempts.filter_map(move |attempt| match &attempt.outcome {
            Outcome::Written(written) => Some((written.dot?, written.version?, *write)),
            _ => None,
        })
    })
}

fn violation<'o>(
    key: &KeyHistory<'_>,
    what: String,
    operations: impl IntoIterator<Item = &'o Operation>,
) -> Violation {
    Violation::of_key(Rule::LastWriterWins, key.name, what, operations)
}

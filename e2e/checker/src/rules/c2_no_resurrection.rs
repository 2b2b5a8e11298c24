//! C2, no resurrection: once the replacement of a value was acknowledged, the value never reappears, neither at rest
//! nor in a read that must see every acknowledged write. The same holds for expired values
//! (`docs/design/replication.md`, "Versions"). And a value that no owner held at rest never returns, whatever its
//! client was told.
//!
//! Values are identified by their dots, because a request without an id that was written twice may come back under its
//! second dot. The value alone is enough if the request takes effect once, or if no owner held the value at rest: then no
//! second write is on its way.

use crate::history::History;
use crate::key_history::{KeyHistory, Reading, keys};
use crate::look::Look;
use crate::operation::{Consistency, Operation, Shown, ValueId};
use crate::removed::Removed;
use crate::replacement::must_cover;
use crate::violation::{Rule, Violation};

/// Checks a history.
pub fn check(history: &History) -> Vec<Violation> {
    keys(history).iter().flat_map(check_key).collect()
}

/// Checks one key.
pub(crate) fn check_key(key: &KeyHistory<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    let removed = Removed::of(key);
    for reading in &key.readings {
        for shown in reading.values {
            let put = key.put_of(&shown.value);
            // The write that removed a value may itself have been lost.
            if !key.may_lose {
                found.extend(resurrected(key, &removed, reading, (shown, put)));
                found.extend(put.and_then(|put| returned(key, reading, (&shown.value, put))));
            }
            found.extend(put.and_then(|put| outlived(key, reading, (&shown.value, put))));
        }
    }
    if !key.may_lose {
        for (at, look) in key.looks.iter().enumerate() {
            found.extend(held(key, &removed, look));
            let earlier = at.checked_sub(1).map(|earlier| &key.looks[earlier]);
            found.extend(earlier.and_then(|earlier| held_again(key, earlier, look)));
        }
    }
    found
}

/// Finds a value in an answer that an acknowledged write had replaced.
fn resurrected(
    key: &KeyHistory<'_>,
    removed: &Removed,
    reading: &Reading<'_>,
    (shown, put): (&Shown, Option<&Operation>),
) -> Option<Violation> {
    let only = put.filter(|put| key.has_one_dot(put) || takes_effect_once(put));
    let dots = only.map_or(&[][..], |put| key.dots_of(put));
    let read_by = Some(reading.consistency());
    let mut names = shown.dot.iter().chain(dots).copied();
    if !names.any(|dot| removed.may_hold(dot, put, reading.invoked_at_us, read_by)) {
        return None;
    }
    let (remover, dot) = removers(key, reading.invoked_at_us).find_map(|remover| {
        let meets = reading.consistency().reads_every(remover.consistency);
        let mut dots = shown.dot.iter().chain(dots).copied();
        let gone = dots.find(|dot| meets && must_cover(remover, *dot, put));
        gone.map(|dot| (remover, dot))
    })?;
    let what = format!(
        "{} shows {} ({dot}), which {} had replaced before that began",
        reading.operation.id, shown.value, remover.id
    );
    let operations = put.into_iter().chain([remover, reading.operation]);
    Some(violation(key, what, operations))
}

/// Returns whether the put has a request id and needs a majority, and all its events are recorded. Whatever replaces one of
/// them then replaces all.
fn takes_effect_once(put: &Operation) -> bool {
    let Consistency { n, w, .. } = put.consistency;
    put.request.is_some() && put.events.is_some() && w > n / 2
}

/// Finds a value in an answer although no owner held it in an earlier snapshot at rest. A node that the ring has given
/// up may still have the value and answer on its own, but not together with most other owners.
fn returned(
    key: &KeyHistory<'_>,
    reading: &Reading<'_>,
    (value, put): (&ValueId, &Operation),
) -> Option<Violation> {
    let look = key.look_before(reading.invoked_at_us)?;
    let is_bound = reading.consistency().reads_most();
    (is_bound && was_gone(key, look, (value, put))).then(|| {
        let what = format!(
            "{} shows {value} ({}), which no owner held any more at {} us",
            reading.operation.id, put.id, look.at_us
        );
        violation(key, what, [put, reading.operation])
    })
}

/// Returns whether no owner held the value at rest, and no attempt of its put can have been carried out later.
fn was_gone(key: &KeyHistory<'_>, look: &Look<'_>, (value, put): (&ValueId, &Operation)) -> bool {
    key.latest_mint_us(put) < look.at_us
        && !look.holds(value)
        // If the value may have expired, owners may have dropped its bytes.
        && !key.may_be_expired(put, look.at_us)
}

/// Finds a value in an answer after its time to live was over.
fn outlived(
    key: &KeyHistory<'_>,
    reading: &Reading<'_>,
    (value, put): (&ValueId, &Operation),
) -> Option<Violation> {
    key.must_be_expired(put, reading.invoked_at_us).then(|| {
        let what = format!(
            "{} shows {value} ({}) after its time to live",
            reading.operation.id, put.id
        );
        violation(key, what, [put, reading.operation])
    })
}

/// Finds siblings that owners still hold although an acknowledged write had replaced them.
fn held(key: &KeyHistory<'_>, removed: &Removed, look: &Look<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for owner in &look.owners {
        let siblings = owner.state.iter().flat_map(|state| &state.siblings);
        for sibling in siblings {
            let put = sibling.value.as_ref().and_then(|value| key.put_of(value));
            if !removed.may_hold(sibling.dot, put, look.at_us, None) {
                continue;
            }
            let remover =
                removers(key, look.at_us).find(|remover| must_cover(remover, sibling.dot, put));
            if let Some(remover) = remover {
                let what = format!(
                    "at rest ({} us) {} holds {}, which {} had replaced",
                    look.at_us, owner.node, sibling.dot, remover.id
                );
                let operations = put.into_iter().chain([remover]);
                found.push(violation(key, what, operations));
            }
        }
    }
    found
}

/// Finds a value that owners hold again, although none held it in the previous snapshot.
fn held_again(key: &KeyHistory<'_>, earlier: &Look<'_>, look: &Look<'_>) -> Option<Violation> {
    let values = look.siblings().filter_map(|sibling| sibling.value.as_ref());
    let mut puts = values.filter_map(|value| Some((value, key.put_of(value)?)));
    let (value, put) = puts.find(|put| was_gone(key, earlier, *put))?;
    let what = format!(
        "at rest ({} us) {value} ({}) is held, which no owner held any more at {} us",
        look.at_us, put.id, earlier.at_us
    );
    Some(violation(key, what, [put]))
}

/// Returns the writes that were acknowledged before a time.
fn removers<'k>(key: &'k KeyHistory<'_>, before_us: u64) -> impl Iterator<Item = &'k Operation> {
    let writes = key.writes.iter().copied();
    writes.filter(move |write| write.acknowledged_at_us().is_some_and(|at| at < before_us))
}

fn violation<'o>(
    key: &KeyHistory<'_>,
    what: String,
    operations: impl IntoIterator<Item = &'o Operation>,
) -> Violation {
    Violation::of_key(Rule::NoResurrection, key.name, what, operations)
}

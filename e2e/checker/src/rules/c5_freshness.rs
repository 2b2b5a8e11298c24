//! C5, freshness: a read with R + W > N sees every write that was acknowledged before it began, or what replaced that
//! write. And a later quorum read sees everything that an earlier one has seen (`docs/design/replication.md`,
//! "Reads").
//!
//! A delete that found nothing and wrote nothing counts as a read that shows no value.

use annulus_causality::VersionVector;

use crate::due::Due;
use crate::history::History;
use crate::key_history::{KeyHistory, Reading, keys};
use crate::operation::{Consistency, Kind, Operation, Policy, ValueId};
use crate::replacement::acknowledged_dots_before;
use crate::violation::{Rule, Violation};

/// Checks a history.
pub fn check(history: &History) -> Vec<Violation> {
    keys(history).iter().flat_map(check_key).collect()
}

/// Checks one key.
pub(crate) fn check_key(key: &KeyHistory<'_>) -> Vec<Violation> {
    if key.may_lose {
        return Vec::new();
    }
    let mut found = Vec::new();
    let due = Due::of(key);
    for reading in &key.readings {
        if due.may_be_missed(key, reading) {
            found.extend(missed_by(key, reading));
        }
    }
    if key.policy == Policy::Siblings {
        found.extend(key.puts().flat_map(|put| not_shown(key, put)));
    }
    found.extend(backwards(key));
    found
}

/// Returns whether the read had to see the write.
fn is_bound(write: &Operation, reading: &Reading<'_>) -> bool {
    let acknowledged = write.acknowledged_at_us();
    acknowledged.is_some_and(|at| at < reading.invoked_at_us)
        && reading.consistency().reads_every(write.consistency)
}

/// Finds writes that the read had to see but did not.
fn missed_by(key: &KeyHistory<'_>, reading: &Reading<'_>) -> Vec<Violation> {
    let due = key.writes.iter().filter(|write| is_bound(write, reading));
    let missed = due.filter_map(|write| {
        let how = unseen(key, write, reading).or_else(|| match key.policy {
            Policy::Siblings => None,
            Policy::Lww => outdated(key, write, reading),
        })?;
        Some(missed(key, write, reading, &how))
    });
    missed.collect()
}

/// Finds reads whose context covers the put but that do not show its value.
fn not_shown(key: &KeyHistory<'_>, (put, value): (&Operation, &ValueId)) -> Vec<Violation> {
    let Some(acknowledged) = put.acknowledged_at_us() else {
        return Vec::new();
    };
    let replaced_from = key.may_be_replaced_from(put).unwrap_or(u64::MAX);
    let first = key
        .readings
        .partition_point(|reading| reading.invoked_at_us <= acknowledged);
    let readings = key.readings[first..]
        .iter()
        .take_while(|reading| reading.invoked_at_us < replaced_from)
        .filter(|reading| is_bound(put, reading));
    let not_shown = readings.filter(|reading| {
        let accounted_for = reading.shows(value)
            || replaced_from <= reading.completed_at_us
            || key.may_be_expired_for(put, reading)
            || !tells_of(key, put, reading);
        !accounted_for && unseen(key, put, reading).is_none()
    });
    let found = not_shown.map(|reading| {
        let how = format!("does not show {value}, which nothing has replaced");
        missed(key, put, reading, &how)
    });
    found.collect()
}

fn missed(key: &KeyHistory<'_>, write: &Operation, reading: &Reading<'_>, how: &str) -> Violation {
    let what = format!(
        "{} began after {} was acknowledged, and {how}",
        reading.operation.id, write.id
    );
    let operations = [write, reading.operation];
    Violation::of_key(Rule::Freshness, key.name, what, operations)
}

/// Describes the violation if the answer's context does not cover the write.
fn unseen(key: &KeyHistory<'_>, write: &Operation, reading: &Reading<'_>) -> Option<String> {
    let context = reading.context?;
    let mut dots = acknowledged_dots_before(write, reading.invoked_at_us);
    let dot = dots.find(|dot| !context.covers(*dot))?;
    let may_be_forgotten = key.may_be_forgotten(write, reading.completed_at_us);
    (!may_be_forgotten).then(|| format!("its context does not cover {dot}"))
}

/// Returns whether the answer says anything about the put's value. A delete looks only for what its context covers: if
/// a request became two events, the one that its client has not seen may remain.
fn tells_of(key: &KeyHistory<'_>, put: &Operation, reading: &Reading<'_>) -> bool {
    reading.only.is_none_or(|only| {
        let mut dots = key.dots_of(put).iter();
        key.knows_all_dots(put) && dots.all(|dot| only.covers(*dot))
    })
}

/// Describes the violation, in last-writer-wins keyspaces, if the read shows an older version, or nothing although
/// nothing can have ended the value.
fn outdated(key: &KeyHistory<'_>, put: &Operation, reading: &Reading<'_>) -> Option<String> {
    let value = put.value()?;
    if reading.values.is_empty() {
        let ended = may_have_ended(key, put, reading);
        return (!ended).then(|| format!("shows nothing; {value} was neither deleted nor expired"));
    }
    let (written, shown) = (put.version()?, reading.version?);
    (shown < written).then(|| format!("shows version {shown}, older than {written}"))
}

/// Returns whether a delete, or a value with a time to live, may have a larger stamp than the put.
fn may_have_ended(key: &KeyHistory<'_>, put: &Operation, reading: &Reading<'_>) -> bool {
    let skew = key.tolerance.clock_skew_us;
    key.writes.iter().any(|other| {
        let latest_stamp = key.latest_mint_us(other).saturating_add(skew);
        let may_win = other.invoked_at_us() <= reading.completed_at_us
            && latest_stamp >= put.invoked_at_us().saturating_sub(skew);
        let ends =
            matches!(other.kind, Kind::Delete { .. }) || key.may_be_expired_for(other, reading);
        may_win && ends
    })
}

/// End of a read, the join of what this read and earlier ones had seen, and the read.
type SeenBy<'h> = (u64, VersionVector, &'h Operation);

/// Finds quorum reads whose context lacks part of what an earlier quorum read had seen. What a quorum read shows is on
/// at least `min(W, R)` owners before it answers.
fn backwards(key: &KeyHistory<'_>) -> Vec<Violation> {
    let mut classes: Vec<(Consistency, Vec<SeenBy<'_>>)> = Vec::new();
    // Deletes are left out: their W counts the owners that have the tombstone, not those that have what the delete has
    // seen.
    let gets = key
        .readings_ended_from(0)
        .iter()
        .filter(|reading| !reading.operation.is_write());
    for reading in gets {
        let Some(context) = reading.context else {
            continue;
        };
        let class = reading.consistency();
        let at = classes.iter().position(|(known, _)| *known == class);
        let at = at.unwrap_or_else(|| {
            classes.push((class, Vec::new()));
            classes.len() - 1
        });
        let seen = &mut classes[at].1;
        let known = seen.last().map(|(_, joined, _)| joined);
        if known.is_some_and(|known| known.descends(context)) {
            continue;
        }
        let mut joined = known.cloned().unwrap_or_default();
        joined.join(context);
        seen.push((reading.completed_at_us, joined, reading.operation));
    }
    let mut found = Vec::new();
    for reading in &key.readings {
        let Some(context) = reading.context else {
            continue;
        };
        for (class, seen) in classes
            .iter()
            .filter(|(class, _)| keeps_up(*class, reading.consistency()))
        {
            let before = seen.partition_point(|(end, _, _)| *end < reading.invoked_at_us);
            // Each entry includes those before it, so the last one is enough.
            let last = seen[..before].last();
            if last.is_none_or(|(_, seen, _)| context.descends(seen)) {
                continue;
            }
            let lacking = seen[..before]
                .iter()
                .find(|(_, seen, _)| !context.descends(seen));
            if let Some((_, _, earlier)) = lacking
                && !key.may_be_reaped(reading.completed_at_us)
            {
                let what = format!(
                    "{} has not seen all that the earlier read {} had (R = {}, W = {})",
                    reading.operation.id, earlier.id, class.r, class.w
                );
                let operations = [*earlier, reading.operation];
                found.push(Violation::of_key(
                    Rule::Freshness,
                    key.name,
                    what,
                    operations,
                ));
            }
        }
    }
    found
}

/// Returns whether a later read must include what an earlier one has seen.
fn keeps_up(earlier: Consistency, later: Consistency) -> bool {
    let n = u16::from(earlier.n.max(later.n));
    let held = u16::from(earlier.r.min(earlier.w));
    earlier.reads_most() && u16::from(later.r) + held > n
}

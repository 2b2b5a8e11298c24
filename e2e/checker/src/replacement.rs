//! Decides which writes may have replaced a value, and which must have: the two sides of soundness.
//!
//! A rule that misses a value asks what *may* have replaced it: any write that wasn't rejected, at any time since it
//! began, with everything that its context covers or may cover. A rule that finds a value which should be gone asks
//! what *must* have replaced it: acknowledged writes only, with only those events that their context covers for
//! certain.
//!
//! A request can have become two events (its first owner's answer was lost, and a second owner wrote it, too). One of
//! them is enough to replace both, and it need not be among the recorded dots. So a context that covers an event of no
//! known operation may cover any value that was written since a time when no answer had shown that event. If the
//! recorder sees all [events](Operation::events), there is no such doubt.

use std::collections::HashMap;

use annulus_causality::Dot;

use crate::key_history::{KeyHistory, Reading};
use crate::operation::{Deleted, Kind, Operation, OperationId, Outcome, Verdict};

impl KeyHistory<'_> {
    /// Returns the time from which a write that has seen the put may have replaced its value; `None` if no write can
    /// have.
    pub(crate) fn may_be_replaced_from(&self, put: &Operation) -> Option<u64> {
        self.replaced_from.get(&put.id).copied()
    }

    /// Computes [`Self::may_be_replaced_from`] for all puts.
    pub(crate) fn index_replacements(&self) -> HashMap<OperationId, u64> {
        // By position in `writes`: the last time at which the read inside an earlier delete without context can happen.
        let mut latest_looks = Vec::with_capacity(self.writes.len() + 1);
        latest_looks.push(None);
        for write in &self.writes {
            let is_blind =
                matches!(write.kind, Kind::Delete { .. }) && write.sent_context().is_none();
            let look = is_blind.then(|| self.latest_mint_us(write));
            latest_looks.push(look.max(latest_looks.last().copied().flatten()));
        }
        let puts = self.puts().filter_map(|(put, _)| {
            let began = put.invoked_at_us();
            // Writes are sorted by start time. A context that is older than the value does not cover it.
            let first = self
                .writes
                .partition_point(|other| other.invoked_at_us() < began);
            if latest_looks[first].is_some_and(|look| look >= began) {
                return Some((put.id, began));
            }
            let (dots, all_known) = (self.dots_of(put), self.knows_all_dots(put));
            let mut others = self.writes[first..]
                .iter()
                .filter(|other| other.id != put.id);
            let from = others.find_map(|other| self.may_cover(other, began, (dots, all_known)))?;
            Some((put.id, from))
        });
        puts.collect()
    }

    /// Returns the time from which `write`, which began no earlier than the put, may have replaced the put's value. The
    /// last parameter has the put's known dots, and whether these are all.
    fn may_cover(
        &self,
        write: &Operation,
        put_began: u64,
        (dots, all_known): (&[Dot], bool),
    ) -> Option<u64> {
        let may_cover = match write.sent_context() {
            Some(context) => {
                dots.iter().any(|dot| context.covers(*dot))
                    || (!all_known && self.covers_unknown(context, put_began))
            }
            None => matches!(write.kind, Kind::Delete { .. }),
        };
        may_cover.then(|| write.invoked_at_us())
    }

    /// Returns the last time, by the recorder's clock, at which a node can have given the write a dot.
    pub(crate) fn latest_mint_us(&self, write: &Operation) -> u64 {
        let events = write.events.iter().flatten();
        if let Some(last) = events.map(|event| event.at_us).max() {
            return last;
        }
        let deadline = write
            .last_invoked_at_us()
            .saturating_add(self.tolerance.deadline_us);
        match write.acknowledged_at_us() {
            Some(acknowledged) if self.has_one_dot(write) => acknowledged,
            acknowledged => acknowledged.unwrap_or(0).max(deadline),
        }
    }

    /// Returns whether the put's time to live may be over.
    pub(crate) fn may_be_expired(&self, put: &Operation, at_us: u64) -> bool {
        let skew = self.tolerance.clock_skew_us;
        ttl_us(put).is_some_and(|ttl| {
            put.invoked_at_us().saturating_add(ttl) <= at_us.saturating_add(skew)
        })
    }

    /// Returns whether the put's time to live may have been over for the node that gave the answer. An owner that is
    /// asked to delete uses its own clock, which it may not have compared with other nodes yet.
    pub(crate) fn may_be_expired_for(&self, put: &Operation, reading: &Reading<'_>) -> bool {
        let is_owners = reading.operation.is_write();
        (is_owners && ttl_us(put).is_some()) || self.may_be_expired(put, reading.completed_at_us)
    }

    /// Returns whether the put's time to live is certainly over.
    pub(crate) fn must_be_expired(&self, put: &Operation, at_us: u64) -> bool {
        let minted = self.latest_mint_us(put);
        let limit = minted.saturating_add(self.tolerance.clock_skew_us);
        ttl_us(put).is_some_and(|ttl| limit.saturating_add(ttl) < at_us)
    }

    /// Returns whether the key may have been removed completely by then: deleted or expired, and reaped.
    pub(crate) fn may_be_reaped(&self, at_us: u64) -> bool {
        self.is_reaped(self.quiet_from.first(), at_us)
    }

    /// Returns whether the key may have been removed completely by then, including what it knew of this write.
    pub(crate) fn may_be_forgotten(&self, write: &Operation, at_us: u64) -> bool {
        let began = write.invoked_at_us();
        let after = self.quiet_from.partition_point(|from| *from <= began);
        self.is_reaped(self.quiet_from.get(after), at_us)
    }

    fn is_reaped(&self, quiet_from: Option<&u64>, at_us: u64) -> bool {
        quiet_from.is_some_and(|from| from.saturating_add(self.reap_age_us()) <= at_us)
    }

    /// Returns the smallest age, by the recorder's clock, at which a tombstone may be reaped.
    fn reap_age_us(&self) -> u64 {
        let tolerance = self.tolerance;
        tolerance
            .reap_age_us
            .saturating_sub(tolerance.clock_skew_us)
    }

    /// Returns the times, ascending, from which the key had no writes for long enough that it may have been reaped.
    /// Everything that its owners know must then be older than the reap age, so a write that was acknowledged within
    /// that time, and that some owner knows, prevents it. A delete that found nothing does not count as a write.
    pub(crate) fn find_quiet(&self) -> Vec<u64> {
        let ends = |write: &&Operation| {
            matches!(write.kind, Kind::Delete { .. }) || ttl_us(write).is_some()
        };
        let Some(first_end) = self.writes.iter().copied().find(ends) else {
            return Vec::new();
        };
        let first_end = first_end.invoked_at_us();
        let spans: Vec<(u64, u64)> = self
            .writes
            .iter()
            .filter(|write| !deleted_nothing(write))
            .filter_map(|write| Some((write.invoked_at_us(), write.acknowledged_at_us()?)))
            .collect();
        let after_each = spans.iter().map(|(invoked, _)| invoked.saturating_add(1));
        let begins = after_each.filter(|begin| *begin > first_end);
        let is_quiet = |begin: &u64| {
            let end = begin.saturating_add(self.reap_age_us());
            let first = spans.partition_point(|(invoked, _)| invoked < begin);
            !spans[first..]
                .iter()
                .any(|(_, acknowledged)| *acknowledged <= end)
        };
        [first_end]
            .into_iter()
            .chain(begins)
            .filter(is_quiet)
            .collect()
    }
}

/// Returns whether the write certainly wrote something, without which [`must_cover`] can't hold.
pub(crate) fn certainly_wrote(write: &Operation) -> bool {
    says_that_it_wrote(write) && !deleted_nothing(write)
}

/// Returns whether an acknowledged write certainly replaced the event.
pub(crate) fn must_cover(write: &Operation, dot: Dot, put: Option<&Operation>) -> bool {
    if write.acknowledged_dots().any(|own| own == dot) || deleted_nothing(write) {
        return false;
    }
    if let Some(context) = write.sent_context() {
        return says_that_it_wrote(write) && context.covers(dot);
    }
    // A delete without context deletes what its own read shows: everything that was acknowledged before it began.
    let is_delete = matches!(write.kind, Kind::Delete { .. });
    is_delete
        && says_that_it_wrote(write)
        && put.is_some_and(|put| {
            write.consistency.reads_every(put.consistency)
                && acknowledged_before(put, dot, write.invoked_at_us())
        })
}

/// Returns whether the dot was acknowledged before a time.
pub(crate) fn acknowledged_before(write: &Operation, dot: Dot, at_us: u64) -> bool {
    acknowledged_dots_before(write, at_us).any(|acknowledged| acknowledged == dot)
}

/// Returns the dots of a write that were acknowledged before a time.
pub(crate) fn acknowledged_dots_before(
    write: &Operation,
    at_us: u64,
) -> impl Iterator<Item = Dot> + '_ {
    let in_time = write
        .attempts
        .iter()
        .filter(move |attempt| attempt.completed_at_us.is_some_and(|end| end < at_us));
    in_time.filter_map(|attempt| attempt.outcome.dot())
}

/// Returns the time to live of a put, in microseconds.
pub(crate) fn ttl_us(write: &Operation) -> Option<u64> {
    match &write.kind {
        Kind::Put { ttl_us, .. } => *ttl_us,
        _ => None,
    }
}

/// Returns whether an answer says that there was nothing to delete. Then the delete may have written nothing.
pub(crate) fn deleted_nothing(write: &Operation) -> bool {
    write.attempts.iter().any(|attempt| {
        matches!(
            &attempt.outcome,
            Outcome::Deleted(Deleted {
                existed: Some(false),
                ..
            })
        )
    })
}

/// Returns whether the acknowledgement proves that something was written; a delete may have found nothing.
fn says_that_it_wrote(write: &Operation) -> bool {
    match write.kind {
        Kind::Put { .. } => write.verdict() == Verdict::Ok,
        Kind::Delete { .. } => write.attempts.iter().any(|attempt| {
            matches!(
                &attempt.outcome,
                Outcome::Deleted(Deleted {
                    existed: Some(true),
                    ..
                })
            )
        }),
        Kind::Get { .. } => false,
    }
}

//! The part of a history that concerns one key, indexed for the rules.

use std::collections::{BTreeMap, HashMap};

use annulus_causality::{Actor, Counter, Dot, VersionVector};

use crate::history::{History, Tolerance};
use crate::look::Look;
use crate::operation::{
    Attempt, Consistency, Deleted, KeyName, Operation, OperationId, Outcome, Policy, Shown,
    ValueId, Verdict, Written,
};
use crate::record::FinalState;
use crate::replacement::deleted_nothing;

/// What an answer shows of a key: the answer to a get, or to a delete that found nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading<'h> {
    pub(crate) operation: &'h Operation,
    pub(crate) invoked_at_us: u64,
    pub(crate) completed_at_us: u64,
    pub(crate) values: &'h [Shown],
    pub(crate) context: Option<&'h VersionVector>,
    pub(crate) version: Option<u64>,
    /// If set, the answer tells only whether values exist whose events this clock covers.
    pub(crate) only: Option<&'h VersionVector>,
}

impl<'h> Reading<'h> {
    /// Returns what the attempt's answer shows, if anything.
    fn of(operation: &'h Operation, attempt: &'h Attempt) -> Option<Self> {
        let nothing: &'h [Shown] = &[];
        let (values, context, version, only) = match &attempt.outcome {
            Outcome::Found(found) => {
                let context = found.context.as_ref();
                (&found.values[..], context, found.version, None)
            }
            Outcome::Deleted(deleted) if deleted.existed == Some(false) => {
                match operation.sent_context() {
                    Some(sent) => (nothing, None, None, Some(sent)),
                    None => (nothing, deleted.context.as_ref(), None, None),
                }
            }
            _ => return None,
        };
        Some(Self {
            operation,
            invoked_at_us: attempt.invoked_at_us,
            completed_at_us: attempt.completed_at_us?,
            values,
            context,
            version,
            only,
        })
    }

    pub(crate) fn consistency(&self) -> Consistency {
        self.operation.consistency
    }

    pub(crate) fn shows(&self, value: &ValueId) -> bool {
        self.values.iter().any(|shown| shown.value == *value)
    }
}

/// The part of a history that concerns one key. Writes that changed nothing are left out, such as rejected ones.
#[derive(Debug)]
pub(crate) struct KeyHistory<'h> {
    pub(crate) name: &'h KeyName,
    pub(crate) policy: Policy,
    pub(crate) tolerance: Tolerance,
    /// Writes that took or may have taken effect, sorted by start time.
    pub(crate) writes: Vec<&'h Operation>,
    /// Deletes that found nothing and changed nothing.
    pub(crate) idle: Vec<&'h Operation>,
    /// What answers showed, sorted by start time.
    pub(crate) readings: Vec<Reading<'h>>,
    /// Snapshots of what the owners held at rest, sorted by time.
    pub(crate) looks: Vec<Look<'h>>,
    /// States that owners held at rest, until they are grouped into `looks`.
    states: Vec<&'h FinalState>,
    /// Puts among the writes, by value.
    puts: HashMap<&'h ValueId, &'h Operation>,
    /// Known dots of each value.
    dots: HashMap<&'h ValueId, Vec<Dot>>,
    /// Counters of dots whose operation is known, ascending, by actor.
    attributed: BTreeMap<Actor, Vec<Counter>>,
    /// Times at which answers arrived, each with the join of all contexts returned until then.
    seen: Vec<(u64, VersionVector)>,
    /// The entries of `readings`, sorted by end time.
    readings_by_end: Vec<Reading<'h>>,
    /// Only in keyspaces with siblings: for each put, the time from which its value may have been replaced. A put
    /// without an entry can't have been replaced.
    pub(crate) replaced_from: HashMap<OperationId, u64>,
    /// Whether acknowledged writes may be lost, because the keyspace does not wait for the disk.
    pub(crate) may_lose: bool,
    /// Times from which the key had no writes for long enough that its tombstone may have been reaped, ascending.
    pub(crate) quiet_from: Vec<u64>,
}

/// Returns the keys of a history with their parts, sorted by name.
pub(crate) fn keys(history: &History) -> Vec<KeyHistory<'_>> {
    let mut keys: BTreeMap<&KeyName, KeyHistory<'_>> = BTreeMap::new();
    let tolerance = history.tolerance();
    for operation in history.operations() {
        keys.entry(&operation.key)
            .or_insert_with(|| KeyHistory::new(&operation.key, operation.policy, tolerance))
            .add(operation);
    }
    for state in history.final_states() {
        keys.entry(&state.key)
            .or_insert_with(|| KeyHistory::new(&state.key, state.policy, tolerance))
            .states
            .push(state);
    }
    let mut keys: Vec<_> = keys.into_values().collect();
    for key in &mut keys {
        key.may_lose = history.may_lose(&key.name.keyspace);
        key.index();
    }
    keys
}

impl<'h> KeyHistory<'h> {
    fn new(name: &'h KeyName, policy: Policy, tolerance: Tolerance) -> Self {
        Self {
            name,
            policy,
            tolerance,
            writes: Vec::new(),
            idle: Vec::new(),
            readings: Vec::new(),
            looks: Vec::new(),
            states: Vec::new(),
            puts: HashMap::new(),
            dots: HashMap::new(),
            attributed: BTreeMap::new(),
            seen: Vec::new(),
            readings_by_end: Vec::new(),
            replaced_from: HashMap::new(),
            may_lose: false,
            quiet_from: Vec::new(),
        }
    }

    fn add(&mut self, operation: &'h Operation) {
        if operation.is_write() {
            if !self.changed_nothing(operation) {
                self.writes.push(operation);
                return;
            }
            if operation.verdict() == Verdict::Ok {
                self.idle.push(operation);
            }
        }
        let attempts = operation.attempts.iter();
        let shown = attempts.filter_map(|attempt| Reading::of(operation, attempt));
        // In last-writer-wins keyspaces, a value that a context covers may be gone without a write that has seen it.
        let has_siblings = self.policy == Policy::Siblings;
        self.readings
            .extend(shown.filter(|reading| reading.only.is_none() || has_siblings));
    }

    /// Returns whether a write has changed nothing and never will.
    fn changed_nothing(&self, write: &Operation) -> bool {
        match (write.verdict(), &write.events) {
            (Verdict::Rejected, _) => true,
            (Verdict::Unknown, events) => events.as_ref().is_some_and(Vec::is_empty),
            // With more than one dot, some owner may have written a delete whose answer was lost, and the next owner
            // then found nothing.
            (Verdict::Ok, None) => deleted_nothing(write) && self.has_one_dot(write),
            (Verdict::Ok, Some(events)) => deleted_nothing(write) && events.is_empty(),
        }
    }

    fn index(&mut self) {
        self.readings.sort_by_key(|reading| reading.invoked_at_us);
        let mut attributed: Vec<Dot> = Vec::new();
        self.looks = Look::all(std::mem::take(&mut self.states));
        for write in &self.writes {
            let events = write.events.iter().flatten().map(|event| event.dot);
            let dots: Vec<Dot> = write.acknowledged_dots().chain(events).collect();
            attributed.extend(&dots);
            if let Some(value) = write.value() {
                self.puts.insert(value, write);
                self.dots.entry(value).or_default().extend(dots);
            }
        }
        let read = self.readings.iter().flat_map(|reading| reading.values);
        let read = read.filter_map(|shown| Some((&shown.value, shown.dot?)));
        let held = self.looks.iter().flat_map(Look::siblings);
        let held = held.filter_map(|sibling| Some((sibling.value.as_ref()?, sibling.dot)));
        for (value, dot) in read.chain(held) {
            attributed.push(dot);
            self.dots.entry(value).or_default().push(dot);
        }
        for dots in self.dots.values_mut() {
            dots.sort_unstable();
            dots.dedup();
        }
        attributed.sort_unstable();
        attributed.dedup();
        for dot in attributed {
            self.attributed
                .entry(dot.actor)
                .or_default()
                .push(dot.counter);
        }
        self.seen = self.index_seen();
        self.readings_by_end = self.readings.clone();
        self.readings_by_end
            .sort_by_key(|reading| reading.completed_at_us);
        if self.policy == Policy::Siblings {
            self.replaced_from = self.index_replacements();
        }
        self.quiet_from = self.find_quiet();
    }

    fn index_seen(&self) -> Vec<(u64, VersionVector)> {
        let read = self
            .readings
            .iter()
            .filter_map(|reading| Some((reading.completed_at_us, reading.context?)));
        let writes = self.writes.iter().chain(&self.idle);
        let attempts = writes.flat_map(|write| &write.attempts);
        let written = attempts.filter_map(|attempt| match &attempt.outcome {
            Outcome::Written(Written { context, .. })
            | Outcome::Deleted(Deleted { context, .. }) => {
                Some((attempt.completed_at_us?, context.as_ref()?))
            }
            _ => None,
        });
        let mut returned: Vec<_> = read.chain(written).collect();
        returned.sort_by_key(|&(at, _)| at);
        let mut seen = Vec::new();
        let mut joined = VersionVector::new();
        for (at, context) in returned {
            if !joined.descends(context) {
                joined.join(context);
                seen.push((at, joined.clone()));
            }
        }
        seen
    }

    /// Returns the readings that ended at or after a time, sorted by end time.
    pub(crate) fn readings_ended_from(&self, from_us: u64) -> &[Reading<'h>] {
        let readings = &self.readings_by_end;
        let first = readings.partition_point(|reading| reading.completed_at_us < from_us);
        &readings[first..]
    }

    /// Returns whether a context that was returned before a time covers one of the dots.
    pub(crate) fn had_seen(&self, dots: &[Dot], before_us: u64) -> bool {
        let until = self.seen.partition_point(|&(at, _)| at < before_us);
        let before = until.checked_sub(1).map(|last| &self.seen[last].1);
        before.is_some_and(|seen| dots.iter().any(|dot| seen.covers(*dot)))
    }

    /// Returns the known dots of a put.
    pub(crate) fn dots_of(&self, put: &Operation) -> &[Dot] {
        let dots = put.value().and_then(|value| self.dots.get(value));
        dots.map_or(&[], Vec::as_slice)
    }

    /// Returns the puts that took or may have taken effect.
    pub(crate) fn puts(&self) -> impl Iterator<Item = (&'h Operation, &'h ValueId)> + '_ {
        let puts = self.writes.iter();
        puts.filter_map(|put| Some((*put, put.value()?)))
    }

    /// Returns the put that wrote a value, if it took or may have taken effect.
    pub(crate) fn put_of(&self, value: &ValueId) -> Option<&'h Operation> {
        self.puts.get(value).copied()
    }

    /// Returns whether the context covers an event that belongs to no known operation and that no answer had shown by
    /// `since_us`.
    pub(crate) fn covers_unknown(&self, context: &VersionVector, since_us: u64) -> bool {
        let until = self.seen.partition_point(|&(at, _)| at < since_us);
        let before = until.checked_sub(1).map(|last| &self.seen[last].1);
        context.iter().any(|(actor, counter)| {
            let old = before.map_or(0, |before| before.get(actor));
            let new = counter.saturating_sub(old);
            let known = self.attributed.get(&actor).map_or(0, |counters| {
                let below = |limit| counters.partition_point(|&known| known <= limit);
                below(counter).saturating_sub(below(old)) as u64
            });
            known < new
        })
    }

    /// Returns whether the operation can have only one dot.
    pub(crate) fn has_one_dot(&self, operation: &Operation) -> bool {
        match &operation.events {
            Some(events) => events.len() == 1,
            None => !self.tolerance.lost_answers && operation.attempts.len() == 1,
        }
    }

    /// Returns whether all dots of the put are known.
    pub(crate) fn knows_all_dots(&self, put: &Operation) -> bool {
        put.events.is_some() || (self.has_one_dot(put) && !self.dots_of(put).is_empty())
    }

    /// Returns the snapshots of the owners after a time.
    pub(crate) fn looks_after(&self, at_us: u64) -> &[Look<'h>] {
        let first = self.looks.partition_point(|look| look.at_us <= at_us);
        &self.looks[first..]
    }

    /// Returns the last snapshot of the owners before a time.
    pub(crate) fn look_before(&self, at_us: u64) -> Option<&Look<'h>> {
        let until = self.looks.partition_point(|look| look.at_us < at_us);
        self.looks[..until].last()
    }
}

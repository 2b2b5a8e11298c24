//! Remembers long runs of deleted members, so that reads of a collection need not decode them again and again. Pure.
//!
//! Tombstones stay for a day, so a list that is trimmed to ten elements may have 100,000 of them.
//!
//! Invariant: a gap holds no member that exists under the gap's cut, once [`Gaps::written`] was called for it. That
//! happens before a write is acknowledged. Forgetting a gap is always safe.

use std::collections::VecDeque;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;
use std::sync::Arc;

use annulus_causality::Cut;
use bytes::Bytes;

use super::memo::{Fact, Memo};
use super::recent::Recent;
use crate::storage::{Direction, Entry, KeyRange};

/// Least weight of a gap. Fewer records are read sooner than they are sought past.
const LEAST_WEIGHT: usize = 32;

/// Bytes of a record that take as long to read as one more record.
const BYTES_PER_WEIGHT: usize = 1024;

/// Most writes to a vnode during a survey. After more, its findings are dropped.
const MOST_WRITES: usize = 1024;

/// A range of stored keys in which all members are deleted.
#[derive(Debug, Clone, Default)]
pub(super) struct Gap {
    start: Bytes,
    /// First key after the gap.
    end: Bytes,
    /// Estimated cost of reading it, in small records.
    weight: usize,
}

impl Gap {
    /// Returns the parts of a range that a scan meets before this gap, and after it.
    pub(super) fn divide(&self, range: &KeyRange, direction: Direction) -> (KeyRange, KeyRange) {
        let below = range.before(&self.start);
        let above = KeyRange {
            start: self.end.to_vec(),
            end: range.end.clone(),
        };
        match direction {
            Direction::Forward => (below, above),
            Direction::Backward => (above, below),
        }
    }
}

/// The gaps of one vnode. Those that were not used for the longest time are forgotten.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// Gaps that don't overlap, by their start, each with the cut under which it was found.
    known: Recent<(Gap, Cut)>,
    /// The last members that were written while surveys ran.
    written: VecDeque<Bytes>,
    /// Number of all such writes.
    writes: usize,
    /// Each running survey holds a clone.
    running: Arc<()>,
}

/// Collects the gaps that one read of a collection finds. It must be told of all that the read meets, in that order.
#[derive(Debug)]
pub(super) struct Survey {
    found: Vec<Gap>,
    /// What was met since the last existing member.
    run: Option<Gap>,
    writes_before: usize,
    _running: Arc<()>,
}

impl Survey {
    /// Notes the record of a deleted member.
    pub(super) fn deleted(&mut self, record: &Entry) {
        self.skipped(Gap {
            start: record.key.clone(),
            end: successor(&record.key),
            weight: 1 + record.value.len() / BYTES_PER_WEIGHT,
        });
    }

    /// Notes a gap that was known already.
    pub(super) fn skipped(&mut self, gap: Gap) {
        self.run = Some(match self.run.take() {
            Some(run) => Gap {
                start: run.start.min(gap.start),
                end: run.end.max(gap.end),
                weight: run.weight.saturating_add(gap.weight),
            },
            None => gap,
        });
    }

    /// Ends the run of deleted members, because an existing one follows.
    pub(super) fn end_run(&mut self) {
        self.found
            .extend(self.run.take().filter(|run| run.weight >= LEAST_WEIGHT));
    }
}

impl Gaps {
    /// Begins a survey. Call it before anything is read, gaps included.
    pub(super) fn survey(&self) -> Survey {
        Survey {
            found: Vec::new(),
            run: None,
            writes_before: self.writes,
            _running: self.running.clone(),
        }
    }

    /// Remembers what a survey has found under this cut, except where members were written meanwhile.
    pub(super) fn learn(&mut self, mut survey: Survey, cut: &Cut) {
        survey.end_run();
        let missed = self.writes - survey.writes_before;
        if survey.found.is_empty() || missed > self.written.len() {
            return;
        }
        for gap in survey.found {
            let replaced: Vec<_> = self
                .overlapping(&gap.start, Some(&gap.end))
                .map(|(old, _)| old.start.clone())
                .collect();
            for start in replaced {
                self.known.remove(&start);
            }
            self.insert(gap, cut);
        }
        for at in self.written.len() - missed..self.written.len() {
            self.split(&self.written[at].clone());
        }
    }

    /// Notes that the engine has a new record of this member, which may exist.
    pub(super) fn written(&mut self, stored: &Bytes) {
        self.split(stored);
        if Arc::strong_count(&self.running) == 1 {
            self.written = VecDeque::new();
            return;
        }
        if self.written.len() == MOST_WRITES {
            self.written.pop_front();
        }
        self.written.push_back(stored.clone());
        self.writes += 1;
    }

    /// Returns the first gap that a scan of this range meets, of those that were found under this cut.
    pub(super) fn first(&self, range: &KeyRange, direction: Direction, cut: &Cut) -> Option<Gap> {
        if range.is_empty() {
            return None;
        }
        let mut gaps = self
            .overlapping(&range.start, range.end.as_deref())
            .filter(|(_, under)| under == cut);
        let first = match direction {
            Direction::Forward => gaps.next(),
            Direction::Backward => gaps.next_back(),
        };
        first.map(|(gap, _)| gap.clone())
    }

    /// Returns all gaps, for the next start.
    pub(super) fn memos(&self) -> impl Iterator<Item = Memo> {
        self.known.iter().map(|(start, (gap, cut))| {
            Memo::new(
                start,
                cut,
                gap.weight as u64,
                Fact::GapUntil(gap.end.clone()),
            )
        })
    }

    /// Takes one of [`Self::memos`] back.
    pub(super) fn recall(&mut self, Range { start, end }: Range<Bytes>, cut: &Cut, weight: usize) {
        self.insert(Gap { start, end, weight }, cut);
    }

    fn overlapping(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = &(Gap, Cut)> {
        let later = self
            .known
            .range((Excluded(start), end.map_or(Unbounded, Excluded)));
        self.around(start).into_iter().chain(later)
    }

    fn around(&self, key: &[u8]) -> Option<&(Gap, Cut)> {
        let last = self.known.range((Unbounded, Included(key))).next_back();
        last.filter(|(gap, _)| *key < *gap.end)
    }

    /// Takes a member out of the gap that it lies in.
    fn split(&mut self, stored: &Bytes) {
        let Some((Gap { start, end, weight }, cut)) = self.around(stored).cloned() else {
            return;
        };
        self.known.remove(&start);
        for (start, end) in [(start, stored.clone()), (successor(stored), end)] {
            let weight = weight / 2;
            self.insert(Gap { start, end, weight }, &cut);
        }
    }

    fn insert(&mut self, gap: Gap, cut: &Cut) {
        if gap.start < gap.end && gap.weight >= LEAST_WEIGHT {
            self.known.touch(&gap.start.clone(), || (gap, cut.clone()));
        }
    }
}

fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MEMBERS: u8 = 12;

    fn key(member: u8) -> Bytes {
        vec![member].into()
    }

    fn heavy(member: u8) -> Entry {
        static VALUE: [u8; 100 * BYTES_PER_WEIGHT] = [0; _];
        Entry {
            key: key(member),
            value: Bytes::from_static(&VALUE),
        }
    }

    fn gap_at(gaps: &Gaps, member: u8, cut: &Cut) -> Option<Gap> {
        gaps.first(
            &KeyRange::with_prefix(&[member]).before(&[member, 0]),
            Direction::Forward,
            cut,
        )
    }

    #[test]
    fn a_gap_holds_only_under_its_cut() {
        let (mut gaps, cut) = (Gaps::default(), Cut::until_ms(1));
        let mut survey = gaps.survey();
        survey.deleted(&heavy(1));
        gaps.learn(survey, &cut);
        assert!(gap_at(&gaps, 1, &cut).is_some());
        assert!(gap_at(&gaps, 1, &Cut::default()).is_none());
    }

    #[test]
    fn a_survey_that_has_lost_track_of_writes_is_dropped() {
        let (mut gaps, cut) = (Gaps::default(), Cut::default());
        let mut survey = gaps.survey();
        survey.deleted(&heavy(1));
        gaps.written(&key(1));
        (0..MOST_WRITES).for_each(|_| gaps.written(&key(2)));
        gaps.learn(survey, &cut);
        assert!(gap_at(&gaps, 1, &cut).is_none());
    }

    proptest! {
        /// Two readers and a writer take turns, a member at a time.
        #[test]
        fn no_gap_hides_a_member(steps in prop::collection::vec((0..10_usize, 0..MEMBERS), 0..300)) {
            let (mut gaps, cut) = (Gaps::default(), Cut::default());
            let mut existing = std::collections::BTreeSet::new();
            let mut readers = [None, None];
            for (step, member) in steps {
                if step == 0 {
                    existing.insert(member);
                    gaps.written(&key(member));
                } else if step < 4 {
                    existing.remove(&member);
                } else {
                    let reader = &mut readers[step % 2];
                    let (mut survey, at) = reader.take().unwrap_or_else(|| (gaps.survey(), member));
                    match gap_at(&gaps, at, &cut) {
                        Some(gap) => survey.skipped(gap),
                        None if existing.contains(&at) => survey.end_run(),
                        None => survey.deleted(&heavy(at)),
                    }
                    if at + 1 < MEMBERS && member > 0 {
                        *reader = Some((survey, at + 1));
                    } else {
                        gaps.learn(survey, &cut);
                    }
                }
                for member in &existing {
                    prop_assert!(gap_at(&gaps, *member, &cut).is_none(), "{member} is hidden");
                }
            }
        }
    }
}

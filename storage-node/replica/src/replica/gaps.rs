//! Remembers long runs of deleted members, so that reads of a collection need not decode them again and again. Pure.
//!
//! Tombstones stay for a day, so a list that is trimmed to ten elements may have 100,000 of them.
//!
//! Invariant: a gap holds no member that exists under the gap's cut, once [`Gaps::written`] was called for it. That
//! happens before a write is acknowledged. Forgetting a gap is always safe.
//!
//! A key gets a new cut whenever it begins anew, which may be with every other command. So a gap also holds under each
//! cut that covers all its values and sums. A larger cut alone is not enough: it may cover the tombstone that hides a sum.
//!
//! Limit: [`MOST_BYTES`] for all vnodes together, because one large collection has a gap between any two members.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use annulus_causality::{Cut, KeyState};
use bytes::Bytes;
use parking_lot::Mutex;

use super::memo::{Fact, Memo};
use crate::storage::{Direction, Entry, KeyRange};

/// Least weight of a gap. Fewer records are read sooner than they are sought past.
const LEAST_WEIGHT: usize = 32;

/// Bytes of a record that take as long to read as one more record.
const BYTES_PER_WEIGHT: usize = 1024;

/// Most writes to a vnode during a survey. After more, its findings are dropped.
const MOST_WRITES: usize = 1024;

/// Most memory for the gaps of a node. Beyond it, no gap is remembered.
const MOST_BYTES: usize = 64 << 20;

/// Memory from which on gaps age. The rest is room for new ones until old ones have gone.
const AGING_BYTES: usize = MOST_BYTES / 8 * 7;

/// Estimated memory of a gap, without its keys.
const BYTES_PER_GAP: usize = 512;

/// Most gaps that [`Gaps::first`] tries. One scan reads fewer records than this, so it seldom gets to a later gap.
const MOST_TRIED: usize = 1024;

/// A range of stored keys in which all members are deleted.
#[derive(Debug, Clone, Default)]
pub(super) struct Gap {
    start: Bytes,
    /// First key after the gap.
    end: Bytes,
    /// Estimated cost of reading it, in small records.
    weight: usize,
    /// A cut that covers all values and sums in it; `None`: not known.
    contents: Option<Cut>,
}

impl Gap {
    fn bytes(&self) -> usize {
        BYTES_PER_GAP + self.start.len() + self.end.len()
    }

    /// Returns whether this cut leaves nothing but tombstones in the gap.
    fn is_emptied_by(&self, cut: &Cut) -> bool {
        self.contents.clone().is_some_and(|mut both| {
            both.join(cut);
            both == *cut
        })
    }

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

/// The memory that the gaps of all vnodes of a node take.
#[derive(Debug, Default)]
pub(super) struct GapMemory {
    bytes: AtomicUsize,
    aging: Mutex<()>,
}

impl GapMemory {
    /// Calls `age_all` if memory is short, unless another thread is at it. It must [age](Gaps::age) all vnodes' gaps.
    pub(super) fn make_room(&self, age_all: impl FnOnce()) {
        if let Some(_alone) = self.aging.try_lock()
            && self.bytes.load(Ordering::Relaxed) > AGING_BYTES
        {
            age_all();
        }
    }
}

/// A gap that a vnode remembers. Its memory counts until it is dropped.
#[derive(Debug)]
struct Known {
    gap: Gap,
    /// The cut under which the gap was found.
    under: Cut,
    /// The gap's weight, halved for each time that it has aged since a read last met it.
    worth: usize,
    memory: Arc<GapMemory>,
}

impl Drop for Known {
    fn drop(&mut self) {
        self.memory
            .bytes
            .fetch_sub(self.gap.bytes(), Ordering::Relaxed);
    }
}

/// The gaps of one vnode.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// Gaps that don't overlap, by their start.
    known: BTreeMap<Bytes, Known>,
    memory: Arc<GapMemory>,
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
    /// Notes the record of a deleted member, with the result of [`contents_of`] for it.
    pub(super) fn deleted(&mut self, record: &Entry, contents: Cut) {
        self.skipped(Gap {
            start: record.key.clone(),
            end: successor(&record.key),
            weight: 1 + record.value.len() / BYTES_PER_WEIGHT,
            contents: Some(contents),
        });
    }

    /// Notes a gap that was known already.
    pub(super) fn skipped(&mut self, gap: Gap) {
        self.run = Some(match self.run.take() {
            Some(run) => Gap {
                start: run.start.min(gap.start),
                end: run.end.max(gap.end),
                weight: run.weight.saturating_add(gap.weight),
                contents: run.contents.zip(gap.contents).map(|(mut both, other)| {
                    both.join(&other);
                    both
                }),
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
    pub(super) fn new(memory: Arc<GapMemory>) -> Self {
        Self {
            memory,
            ..Self::default()
        }
    }

    /// Halves the worth of each gap, and forgets those that have too little left. Long and busy ones stay longest.
    pub(super) fn age(&mut self) {
        self.known.retain(|_, known| {
            known.worth /= 2;
            known.worth >= LEAST_WEIGHT
        });
    }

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
                .map(|old| old.gap.start.clone())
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

    /// Returns the first gap that a scan of this range meets, of those that hold under this cut.
    ///
    /// Returns `None` also if none of the first [`MOST_TRIED`] gaps holds.
    pub(super) fn first(&self, range: &KeyRange, direction: Direction, cut: &Cut) -> Option<Gap> {
        if range.is_empty() {
            return None;
        }
        let gaps = self.overlapping(&range.start, range.end.as_deref());
        let holds = |known: &&Known| known.under == *cut || known.gap.is_emptied_by(cut);
        let first = match direction {
            Direction::Forward => gaps.take(MOST_TRIED).find(holds),
            Direction::Backward => gaps.rev().take(MOST_TRIED).find(holds),
        };
        first.map(|known| known.gap.clone())
    }

    /// Returns all gaps, for the next start.
    pub(super) fn memos(&self) -> impl Iterator<Item = Memo> {
        self.known.values().map(|Known { gap, under, .. }| {
            Memo::new(
                &gap.start,
                under,
                gap.weight as u64,
                Fact::GapUntil(gap.end.clone()),
            )
        })
    }

    /// Takes one of [`Self::memos`] back.
    pub(super) fn recall(&mut self, Range { start, end }: Range<Bytes>, cut: &Cut, weight: usize) {
        let gap = Gap {
            start,
            end,
            weight,
            contents: None,
        };
        self.insert(gap, cut);
    }

    fn overlapping(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = &Known> {
        let keys = (Excluded(start), end.map_or(Unbounded, Excluded));
        let later = self.known.range::<[u8], _>(keys).map(|(_, known)| known);
        self.around(start).into_iter().chain(later)
    }

    fn around(&self, key: &[u8]) -> Option<&Known> {
        let mut before = self.known.range::<[u8], _>((Unbounded, Included(key)));
        let (_, last) = before.next_back()?;
        (*key < *last.gap.end).then_some(last)
    }

    /// Takes a member out of the gap that it lies in.
    fn split(&mut self, stored: &Bytes) {
        let Some(known) = self.around(stored) else {
            return;
        };
        let (gap, cut) = (known.gap.clone(), known.under.clone());
        self.known.remove(&gap.start);
        for (start, end) in [(gap.start, stored.clone()), (successor(stored), gap.end)] {
            let part = Gap {
                start,
                end,
                weight: gap.weight / 2,
                contents: gap.contents.clone(),
            };
            self.insert(part, &cut);
        }
    }

    fn insert(&mut self, gap: Gap, cut: &Cut) {
        if gap.start >= gap.end || gap.weight < LEAST_WEIGHT {
            return;
        }
        let taken = self.memory.bytes.fetch_add(gap.bytes(), Ordering::Relaxed);
        let known = Known {
            under: cut.clone(),
            worth: gap.weight,
            memory: self.memory.clone(),
            gap,
        };
        if taken + known.gap.bytes() <= MOST_BYTES {
            self.known.insert(known.gap.start.clone(), known);
        }
    }
}

/// Returns the least cut that covers all values and sums of a member.
pub(super) fn contents_of(member: &KeyState) -> Cut {
    let mut cut = Cut::default();
    for sibling in member.siblings() {
        if !sibling.content.is_tombstone() {
            cut.raise(sibling.dot.actor.vnode, sibling.stamp);
        }
    }
    cut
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
    fn a_gap_holds_only_under_its_cut_and_those_that_cover_its_contents() {
        let (mut gaps, cut) = (Gaps::default(), Cut::until_ms(1));
        let mut survey = gaps.survey();
        survey.deleted(&heavy(1), Cut::default());
        survey.deleted(&heavy(2), Cut::until_ms(3));
        gaps.learn(survey, &cut);
        for (ms, holds) in [(0, false), (1, true), (2, false), (3, true), (4, true)] {
            assert_eq!(gap_at(&gaps, 1, &Cut::until_ms(ms)).is_some(), holds);
        }
    }

    #[test]
    fn a_survey_that_has_lost_track_of_writes_is_dropped() {
        let (mut gaps, cut) = (Gaps::default(), Cut::default());
        let mut survey = gaps.survey();
        survey.deleted(&heavy(1), Cut::default());
        gaps.written(&key(1));
        (0..MOST_WRITES).for_each(|_| gaps.written(&key(2)));
        gaps.learn(survey, &cut);
        assert!(gap_at(&gaps, 1, &cut).is_none());
    }

    /// Returns the memory of a node that has `room` bytes left for gaps.
    fn memory_with(room: usize) -> Arc<GapMemory> {
        Arc::new(GapMemory {
            bytes: AtomicUsize::new(MOST_BYTES - room),
            aging: Mutex::default(),
        })
    }

    #[test]
    fn vnodes_share_one_limit_and_give_their_memory_back() {
        let (memory, cut) = (memory_with(BYTES_PER_GAP + 2), Cut::default());
        let (mut one, mut other) = (Gaps::new(memory.clone()), Gaps::new(memory));
        one.recall(key(1)..key(2), &cut, 100);
        other.recall(key(1)..key(2), &cut, 100);
        assert!(gap_at(&one, 1, &cut).is_some() && gap_at(&other, 1, &cut).is_none());
        drop(one);
        other.recall(key(1)..key(2), &cut, 100);
        assert!(gap_at(&other, 1, &cut).is_some());
    }

    #[test]
    fn short_gaps_and_unused_ones_go_first_when_memory_is_short() {
        let (memory, cut) = (memory_with(10 * BYTES_PER_GAP), Cut::default());
        let mut gaps = Gaps::new(memory.clone());
        for (member, weight) in [(1, 100_000), (3, 100), (5, 100)] {
            gaps.recall(key(member)..key(member + 1), &cut, weight);
        }
        for _ in 0..5 {
            let mut survey = gaps.survey();
            survey.skipped(gap_at(&gaps, 3, &cut).unwrap());
            gaps.learn(survey, &cut);
            memory.make_room(|| gaps.age());
        }
        let are_known = [1, 3, 5].map(|member| gap_at(&gaps, member, &cut).is_some());
        assert_eq!(are_known, [true, true, false]);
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
                        None => survey.deleted(&heavy(at), Cut::default()),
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

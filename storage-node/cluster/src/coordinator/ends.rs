//! Gives pops the elements at the ends of lists.
//!
//! An owner reads the elements at an end from a quorum, and gives them to pops one after the other. So a queue with many
//! consumers is not read again for each of them, and no two of them are given the same element. Elements are given only
//! for a moment after they were read, and only while nothing is pushed to that end or inserted.
//!
//! Bounds: [`MOST_KNOWN`], [`MOST_GIVEN`], [`SPARE`], [`FRESH`], [`MOST_BYTES`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use annulus_causality::Sight;
use annulus_replica::replica::{Elements, KeyAddress, PlacedStep, Seen, Unsure};
use annulus_replica::types::{Answer, Change, End, Field, Kind};
use annulus_ring::RingEpoch;
use bytes::Bytes;
use futures::future::join;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use super::last_moment::{last_moment, missed_turn};
use super::members::first_members;
use super::update::Placed;
use super::update_reads::once_each;
use super::{Coordinator, RoundError};

/// Number of ends that are remembered at most.
const MOST_KNOWN: usize = 1024;

/// Number of given elements after which idle ends are forgotten. Each end keeps the keys of all that it gave last.
const MOST_GIVEN: usize = 1 << 15;

/// Number of elements that are read in addition to those that a pop removes.
const SPARE: usize = 64;

/// Time for which elements are given after they were read. Another owner may remove them meanwhile, if this node is
/// out of reach for some; then the same element may be popped twice. After this time, a pop that was given an element is no
/// longer expected to remove it.
const FRESH: Duration = Duration::from_millis(100);

/// Size from which no further elements are added to what one pop removes, in bytes. It must fit into an answer.
const MOST_BYTES: usize = 8 << 20;

/// Pause before an end is read again because all of its elements are just being popped.
const PAUSE: Duration = Duration::from_millis(2);

/// An element of a list, with whether this node's copy of it is up to date.
type Element = (KeyAddress, bool);

/// Elements from one end of a list, as a read quorum knows them.
#[derive(Debug)]
pub(super) struct EndFound {
    elements: Vec<Element>,
    /// Whether the list has no others.
    are_all: bool,
    /// Whether one pop may not remove more.
    is_full: bool,
}

impl EndFound {
    /// Notes the elements as what an update has seen.
    pub(super) fn note(self, list: &KeyAddress, end: End, seen: &mut Seen) {
        let own = self.elements.iter().filter(|(_, is_own)| *is_own);
        own.for_each(|(element, _)| seen.record(element));
        let members = self.elements.into_iter().map(|(element, _)| element);
        let elements = Elements {
            members: members.collect(),
            are_all: self.are_all,
            is_full: self.is_full,
        };
        seen.list(list, end, elements);
    }
}

/// Circumstances under which elements were read. If one of them changes, the elements are read again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct State {
    epoch: RingEpoch,
    /// Number that changes when this node's log gets an element at this end, from whichever owner.
    pushes: u64,
    /// See [`ListEnd::additions`].
    additions: u64,
}

/// Elements at one end of a list that were read and not given yet.
#[derive(Debug, Default)]
struct Known {
    next: VecDeque<Element>,
    read: Option<(Instant, State)>,
    /// Stored keys of the elements that were given, each with the time. Some may not have been removed yet.
    given: BTreeMap<Bytes, Instant>,
}

impl Known {
    /// Returns whether elements may still be given, or may still be removed by the pops that were given them.
    fn matters(&self, now: Instant) -> bool {
        self.read
            .is_some_and(|(read_at, _)| now < read_at + 2 * FRESH)
    }

    /// Takes the next elements; `None` if they have to be read.
    fn take(&mut self, most: usize, (now, state): (Instant, State)) -> Option<EndFound> {
        let (read_at, then) = self.read?;
        if then != state || now >= read_at + FRESH || self.next.len() < most {
            return None;
        }
        Some(self.give(most, now))
    }

    /// Takes over what was just read, and returns the first elements that no other pop was given. `None` if all of them
    /// were: it is soon known what became of them.
    fn fill(&mut self, most: usize, read: (Instant, State), found: EndFound) -> Option<EndFound> {
        let (now, _) = read;
        self.given.retain(|_, given_at| now < *given_at + FRESH);
        let EndFound {
            elements,
            are_all,
            is_full,
        } = found;
        let is_empty = elements.is_empty();
        let is_free = |(element, _): &Element| !self.given.contains_key(element.stored_bytes());
        let free = elements.into_iter().filter(is_free);
        self.next = free.take(most + SPARE).collect();
        if self.next.is_empty() && !is_empty {
            return None;
        }
        self.read = Some(read);
        let is_short = self.next.len() < most;
        let (are_all, is_full) = (are_all && is_short, is_full && is_short);
        let given = self.give(most, now);
        // The others stay until the next pop, which may never come.
        let detached = |(element, is_own): &Element| (element.detached(), *is_own);
        self.next = self.next.iter().map(detached).collect();
        Some(EndFound {
            are_all,
            is_full,
            ..given
        })
    }

    fn give(&mut self, most: usize, now: Instant) -> EndFound {
        let most = most.min(self.next.len());
        let elements: Vec<Element> = self.next.drain(..most).collect();
        let stored = elements.iter().map(|(it, _)| it.stored_bytes().clone());
        self.given.extend(stored.map(|element| (element, now)));
        EndFound {
            elements,
            are_all: false,
            is_full: false,
        }
    }
}

/// One end of a list.
#[derive(Debug, Default)]
struct ListEnd {
    /// Elements that were read ahead. A pop holds the lock while it takes some, or reads more.
    known: tokio::sync::Mutex<Known>,
    /// Number of this node's finished updates that may have added an element among the next ones.
    additions: AtomicU64,
}

/// The ends of the lists that were popped last.
#[derive(Debug, Default)]
pub(super) struct Ends {
    /// The ends by their list's stored key; `true` for the right end.
    by_list: Mutex<BTreeMap<(Bytes, bool), Arc<ListEnd>>>,
    /// Number of elements that were given since idle ends were last forgotten.
    given: AtomicUsize,
}

impl Ends {
    fn of(&self, list: &KeyAddress, end: End) -> Arc<ListEnd> {
        let mut known = self.by_list.lock();
        let key = (list.stored_bytes().clone(), end == End::Right);
        if known.len() >= MOST_KNOWN && !known.contains_key(&key) {
            known.clear(); // they are read again
        }
        known.entry(key).or_default().clone()
    }

    /// Counts elements that were given, and forgets the idle ends after [`MOST_GIVEN`] of them.
    fn count_given(&self, elements: usize, now: Instant) {
        if self.given.fetch_add(elements, Ordering::Relaxed) + elements < MOST_GIVEN {
            return;
        }
        self.given.store(0, Ordering::Relaxed);
        self.by_list.lock().retain(|_, end| {
            let is_held = Arc::strong_count(end) > 1;
            is_held || end.known.try_lock().is_ok_and(|known| known.matters(now))
        });
    }

    /// Forgets the ends that an update was to pop from, because it has not taken all that it was given. The next pop, which may be
    /// another try of the same client, must get the same elements, and not those behind them.
    pub(super) fn take_back(&self, steps: &[PlacedStep]) {
        let mut known = self.by_list.lock();
        for PlacedStep {
            address, change, ..
        } in steps
        {
            if let Change::Pop { end, .. } = change {
                known.remove(&(address.stored_bytes().clone(), *end == End::Right));
            }
        }
    }

    /// Makes the next pops read again where an update has added elements.
    ///
    /// Call it after the update is replicated, and before it is answered. Until then a read may miss the elements, and
    /// this node's own log may get them later still.
    pub(super) fn note_added(&self, steps: &[PlacedStep]) {
        for step in steps {
            let inserts = matches!(step.change, Change::Insert { .. });
            let is_changed = |end: &End| inserts || step.change.pushed_end() == Some(*end);
            for end in [End::Left, End::Right].into_iter().filter(is_changed) {
                let key = (step.address.stored_bytes().clone(), end == End::Right);
                if let Some(list_end) = self.by_list.lock().get(&key) {
                    list_end.additions.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }
}

/// Returns whether an update that was made may have left elements that it was given: a pop was cut short, or came upon
/// what an earlier step had pushed.
pub(super) fn may_leave_given(placed: &Placed, answers: &[Answer]) -> bool {
    let mut pushed = BTreeSet::new();
    for (step, answer) in placed.steps.iter().zip(answers) {
        let at = |end| (step.address.stored_bytes(), end == End::Right);
        pushed.extend(step.change.pushed_end().map(at));
        if let Change::Pop { end, .. } = step.change {
            let is_short = placed.short_pops && answer.bytes() >= Answer::SHORT_POP_BYTES;
            if is_short || pushed.contains(&at(end)) {
                return true;
            }
        }
    }
    false
}

impl Coordinator {
    /// Finds the elements that an update removes from the ends of lists.
    pub(super) async fn give_elements(
        &self,
        placed: &Placed,
        wanted: &[Unsure],
        seen: &mut Seen,
    ) -> Result<(), RoundError> {
        for one in once_each(wanted) {
            let Unsure::Elements { list, end, most } = one else {
                continue;
            };
            let found = self.next_elements(placed, (list, *end, *most)).await?;
            let now = self.0.clock.now();
            self.0.ends.count_given(found.elements.len(), now);
            found.note(list, *end, seen);
        }
        Ok(())
    }

    async fn next_elements(
        &self,
        placed: &Placed,
        (list, end, most): (&KeyAddress, End, usize),
    ) -> Result<EndFound, RoundError> {
        let list_end = self.0.ends.of(list, end);
        let last_moment = last_moment(self.0.clock.now(), placed.deadline);
        let known = timeout_at(last_moment, list_end.known.lock()).await;
        let mut known = known.map_err(|_| missed_turn())?;
        loop {
            let state = State {
                epoch: placed.placement.epoch(),
                pushes: self.0.replica.pushes(list, end),
                additions: list_end.additions.load(Ordering::Relaxed),
            };
            let now = (self.0.clock.now(), state);
            // An owner beyond a cut pops from the same list, and this one does not hear of it.
            let hears_all = self.0.membership.cut_off_from(now.0).is_empty();
            if hears_all && let Some(found) = known.take(most, now) {
                return Ok(found);
            }
            // Those that others pop at this moment may still be there. A pop of one element waits for them instead of
            // looking for others, which may be behind thousands of deleted ones.
            let given = known.given.len();
            let least = if most == 1 { 1 } else { most + given };
            let limits = (least, most + given + SPARE);
            let found = self.read_some(placed, (list, end), (limits, &known.given));
            let found = found.await?;
            if let Some(found) = known.fill(most, now, found) {
                return Ok(found);
            }
            sleep(PAUSE).await;
        }
    }

    /// Reads the first or last `most` elements of a list.
    pub(super) async fn read_end(
        &self,
        placed: &Placed,
        (list, end, most): (&KeyAddress, End, usize),
    ) -> Result<EndFound, RoundError> {
        let others = BTreeMap::new();
        self.read_some(placed, (list, end), ((most, most), &others))
            .await
    }

    /// Reads elements from an end of a list, page by page: at least `least` if there are and they are not too large,
    /// and at most `most`. Those that were given to others don't count for the size.
    async fn read_some(
        &self,
        placed: &Placed,
        (list, end): (&KeyAddress, End),
        ((least, most), given): ((usize, usize), &BTreeMap<Bytes, Instant>),
    ) -> Result<EndFound, RoundError> {
        let read = placed.read(list);
        let mut wanted = first_members(Kind::List, most, self.own_cut(placed, list).await?);
        wanted.backwards = end == End::Right;
        let (mut elements, mut bytes) = (Vec::new(), 0);
        // This node's copy may lack a deletion of the list. The others are asked while they send the first page.
        let seen = self.see_record(placed, list);
        let (seen, first) = join(seen, self.page_of_whole_pushes(&read, &wanted)).await;
        seen?;
        let cut = self.own_cut(placed, list).await?;
        let mut first = (cut == wanted.cut).then_some(first?);
        wanted.cut = cut;
        loop {
            let page = match first.take() {
                Some(page) => page,
                None => self.page_of_whole_pushes(&read, &wanted).await?,
            };
            let (cut, now_ms) = (&wanted.cut, 0); // elements don't end by themselves
            let there = page
                .members
                .into_iter()
                .filter(|it| Field::of(&it.state, Sight { cut, now_ms }).is_some());
            for found in there {
                let element = list.clone().with_member(Some(found.member));
                if !given.contains_key(element.stored_bytes()) {
                    bytes += found.state.value_bytes();
                }
                elements.push((element, found.is_own));
            }
            let (are_all, is_full) = (page.next.is_none(), bytes >= MOST_BYTES);
            if are_all || is_full || elements.len() >= least {
                return Ok(EndFound {
                    elements,
                    are_all,
                    is_full,
                });
            }
            (wanted.after, wanted.most) = (page.next, most - elements.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use annulus_proto::model::{Key, KeyspaceName};
    use annulus_replica::keyspace::{ConflictPolicy, Keyspace};
    use annulus_replica::storage::key_encoding::Member;
    use annulus_ring::Placement;

    use super::*;
    use crate::placement::examples::document_of;

    #[test]
    fn elements_that_were_read_ahead_keep_no_message_in_memory() {
        let placement: Placement = document_of(3, 1).try_into().unwrap();
        let keyspace = Arc::new(Keyspace::new(KeyspaceName::types(), ConflictPolicy::Types));
        let [request, page] = [(); 2].map(|()| Bytes::from(vec![b'k'; 1 << 20]));
        let element = |length: usize| {
            let key = Key::new(request.slice(..3)).unwrap();
            let member = Member::new(page.slice(..length)).unwrap();
            let list = KeyAddress::of(&placement, keyspace.clone(), key);
            (list.with_member(Some(member)), true)
        };
        let found = EndFound {
            elements: vec![element(1), element(2)],
            are_all: true,
            is_full: false,
        };
        let state = State {
            epoch: placement.epoch(),
            pushes: 0,
            additions: 0,
        };
        let (mut known, now) = (Known::default(), (Instant::now(), state));
        drop(known.fill(1, now, found));
        assert!(request.is_unique() && page.is_unique());
        let (next, _) = known.take(1, now).unwrap().elements.remove(0);
        assert_eq!(next.key().as_bytes(), b"kkk");
        assert_eq!(next.member().unwrap().as_bytes(), b"kk");
    }

    #[test]
    fn an_end_that_is_no_longer_popped_is_forgotten_once_many_elements_were_given() {
        let placement: Placement = document_of(3, 1).try_into().unwrap();
        let keyspace = Arc::new(Keyspace::new(KeyspaceName::types(), ConflictPolicy::Types));
        let state = State {
            epoch: placement.epoch(),
            pushes: 0,
            additions: 0,
        };
        let (ends, start) = (Ends::default(), Instant::now());
        let read = |name: &'static str, at: Instant| {
            let list = KeyAddress::of(&placement, keyspace.clone(), Key::new(name).unwrap());
            let end = ends.of(&list, End::Left);
            end.known.try_lock().unwrap().read = Some((at, state));
            Arc::downgrade(&end)
        };
        let (idle, recent) = (read("idle", start), read("recent", start + FRESH));
        let held = read("held", start).upgrade().unwrap();
        ends.count_given(MOST_GIVEN - 1, start + 2 * FRESH);
        assert!(idle.upgrade().is_some());
        ends.count_given(1, start + 2 * FRESH);
        assert!(idle.upgrade().is_none());
        assert!(recent.upgrade().is_some(), "its pops may be under way");
        assert_eq!(Arc::strong_count(&held), 2, "a pop is about to read it");
    }
}

//! Decides which owners a read asks, for what, and when it knows enough: pure.
//!
//! One owner sends the whole state, R-1 more only its digest. When the digests differ, all that answered send the
//! state and the reader gets the merge. An owner that fails or is slow is replaced by the next. With a context that
//! the answer must reach, the read widens up to all owners; when all of them have no record, the key has been reaped
//! (`reaping`), and that is the answer. It also widens while the bytes of an unexpired value are missing: some owner
//! has dropped them too early, because a clock was wrong.
//!
//! Invariants: a finished read rests on at least R owners' answers of this round; an owner counts
//! once; every owner is asked at most twice (a digest, then the state).
//!
//! Leaves to others: asking ([`super::get`]), and mending what is stale ([`super::read_repair`]).

use annulus_causality::{ConflictPolicy, KeyState, VersionVector};
use annulus_replica::mistake::{self, Mistake};

use super::merge_replies::{holds, merge_replies};

/// What to ask an owner for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ask {
    /// The whole state.
    State,
    /// A digest of the state.
    Digest,
}

/// Outcome of one question to an owner.
#[expect(
    clippy::large_enum_variant,
    reason = "as large as a state, and one for each owner asked"
)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The state; `None` when the owner has no record of the key.
    State(Option<KeyState>),
    /// The digest; `None` when the owner has no record of the key.
    Digest(Option<u64>),
    /// No answer to that question will come.
    Failed(Ask),
}

/// A question to an owner: the owner's place among the candidates, and what to ask for.
pub type Question = (usize, Ask);

/// Next step of a read.
#[expect(
    clippy::large_enum_variant,
    reason = "made a few times for each read, and never stored"
)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Ask these questions (maybe none), and wait for answers.
    Wait(Vec<Question>),
    /// The read knows enough.
    Done(Finding),
    /// Too few owners can answer.
    OutOfReach {
        /// Number of owners that have answered.
        answered: usize,
    },
    /// Enough owners answered, but none has seen all that the client's context covers.
    ContextNotReached,
}

/// Result of a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Merged state of the owners that answered; `None`: none of them has a record.
    pub merged: Option<KeyState>,
    /// Places of the owners that hold all of the merged state.
    pub holders: Vec<usize>,
    /// Places of the owners that answered, but lack part of the merged state.
    pub stale: Vec<usize>,
}

#[expect(
    clippy::large_enum_variant,
    reason = "as large as a state, and one for each owner asked"
)]
#[derive(Debug, Clone)]
enum Slot {
    Unasked,
    Asked(Ask),
    Digest(Option<u64>),
    State(Option<KeyState>),
    Failed,
}

fn has_answered(slot: &Slot) -> bool {
    matches!(slot, Slot::Digest(_) | Slot::State(_))
}

/// Progress of one read. Its candidates are owners in order of preference, each known by its place in that order.
#[derive(Debug, Clone)]
pub struct ReadPlan {
    slots: Vec<Slot>,
    needed: usize,
    policy: ConflictPolicy,
    min_context: Option<VersionVector>,
    /// Wall time of the read, in milliseconds since 1970.
    now_ms: u64,
    /// Whether only whole states are asked for. Digests are of no use once they differ, or once the client's context
    /// isn't reached.
    states_only: bool,
}

impl ReadPlan {
    /// Creates the plan of a read that needs answers of `needed` candidates: at least 1, at most all.
    pub fn new(
        candidates: usize,
        needed: usize,
        policy: ConflictPolicy,
        min_context: Option<VersionVector>,
        now_ms: u64,
    ) -> Self {
        assert!(
            (1..=candidates).contains(&needed),
            "a read of {needed} of {candidates}"
        );
        let slots = vec![Slot::Unasked; candidates];
        Self {
            slots,
            needed,
            policy,
            min_context,
            now_ms,
            states_only: false,
        }
    }

    /// Returns the first questions.
    pub fn start(&mut self) -> Step {
        self.step()
    }

    /// Takes in an answer and returns the next step. An answer that is no longer waited for changes nothing.
    pub fn answered(&mut self, place: usize, answer: Answer) -> Step {
        let slot = &mut self.slots[place];
        match (&*slot, answer) {
            (Slot::Asked(_), Answer::State(state)) => *slot = Slot::State(state),
            (Slot::Asked(Ask::Digest), Answer::Digest(digest)) => *slot = Slot::Digest(digest),
            (Slot::Asked(asked), Answer::Failed(ask)) if *asked == ask => *slot = Slot::Failed,
            _ => {}
        }
        self.step()
    }

    /// Returns the place of the owner that is asked next; `None`: all were asked.
    pub fn spare(&self) -> Option<usize> {
        self.place_of(|slot| matches!(slot, Slot::Unasked))
    }

    /// Returns an extra question to one more owner, for when the answers are late; `None`: all owners were asked.
    pub fn speculate(&mut self) -> Option<Question> {
        let place = self.spare()?;
        let has_state = self.slots.iter().any(|slot| matches!(slot, Slot::State(_)));
        let ask = if self.states_only || !has_state {
            Ask::State
        } else {
            Ask::Digest
        };
        self.slots[place] = Slot::Asked(ask);
        Some((place, ask))
    }

    /// Returns the places of the owners whose answers are outstanding.
    pub fn outstanding(&self) -> impl Iterator<Item = usize> + '_ {
        let asked = |slot: &Slot| matches!(slot, Slot::Asked(_));
        self.slots
            .iter()
            .enumerate()
            .filter(move |(_, slot)| asked(slot))
            .map(|(place, _)| place)
    }

    fn step(&mut self) -> Step {
        let able = self.count(|slot| !matches!(slot, Slot::Failed));
        if able < self.needed {
            return Step::OutOfReach {
                answered: self.count(has_answered),
            };
        }
        if !self.states_only {
            if let Some(finding) = self.agreed() {
                let merged = finding.merged.as_ref();
                if self.reaches_context(merged) && self.has_all_values(merged) {
                    return Step::Done(finding);
                }
                self.states_only = true;
            } else if self.disagree() {
                self.states_only = true;
            }
        }
        if self.states_only {
            self.step_with_states()
        } else {
            self.step_with_digests()
        }
    }

    /// Returns the result if enough owners answered, one of them with the whole state, and all hold the same.
    fn agreed(&self) -> Option<Finding> {
        let state = self.slots.iter().find_map(|slot| match slot {
            Slot::State(state) => Some(state),
            _ => None,
        })?;
        (self.count(has_answered) >= self.needed && !self.disagree()).then(|| Finding {
            merged: state.clone(),
            holders: self.places(has_answered),
            stale: Vec::new(),
        })
    }

    fn disagree(&self) -> bool {
        if mistake::is_made(Mistake::DigestsIgnored) {
            return false;
        }
        let mut digests = self.slots.iter().filter_map(|slot| match slot {
            Slot::Digest(digest) => Some(*digest),
            Slot::State(state) => Some(state.as_ref().map(KeyState::digest)),
            _ => None,
        });
        digests
            .next()
            .is_some_and(|first| digests.any(|digest| digest != first))
    }

    fn step_with_digests(&mut self) -> Step {
        let mut questions = Vec::new();
        let is_state = |slot: &Slot| matches!(slot, Slot::State(_) | Slot::Asked(Ask::State));
        if !self.slots.iter().any(is_state) {
            // No owner was asked for the whole state: ask the next one for it, or one that has sent its digest.
            let place = self
                .place_of(|slot| matches!(slot, Slot::Unasked))
                .or_else(|| self.place_of(|slot| matches!(slot, Slot::Digest(_))));
            self.ask(place, Ask::State, &mut questions);
        }
        self.ask_more(Ask::Digest, &mut questions);
        Step::Wait(questions)
    }

    fn step_with_states(&mut self) -> Step {
        let mut questions = Vec::new();
        for place in self.places(|slot| matches!(slot, Slot::Digest(_) | Slot::Asked(Ask::Digest)))
        {
            self.ask(Some(place), Ask::State, &mut questions);
        }
        let states = self.places(|slot| matches!(slot, Slot::State(_)));
        if states.len() >= self.needed {
            let finding = self.merge(&states);
            let is_reached = self.reaches_context(finding.merged.as_ref());
            if is_reached && self.has_all_values(finding.merged.as_ref()) {
                return Step::Done(finding);
            }
            for place in self.places(|slot| matches!(slot, Slot::Unasked)) {
                self.ask(Some(place), Ask::State, &mut questions);
            }
            if self.outstanding().next().is_none() {
                return if is_reached || self.nobody_has_it() {
                    Step::Done(finding)
                } else {
                    Step::ContextNotReached
                };
            }
        }
        self.ask_more(Ask::State, &mut questions);
        Step::Wait(questions)
    }

    fn merge(&self, places: &[usize]) -> Finding {
        let state = |place: usize| match &self.slots[place] {
            Slot::State(state) => state.as_ref(),
            _ => None,
        };
        let merged = merge_replies(places.iter().map(|place| state(*place)), self.policy);
        let (holders, stale) = places
            .iter()
            .partition(|place| holds(state(**place), merged.as_ref(), self.now_ms));
        Finding {
            merged,
            holders,
            stale,
        }
    }

    fn reaches_context(&self, merged: Option<&KeyState>) -> bool {
        match (&self.min_context, merged) {
            (None, _) => true,
            (Some(context), None) => context.is_empty(),
            (Some(context), Some(merged)) => merged.clock().descends(context),
        }
    }

    fn has_all_values(&self, merged: Option<&KeyState>) -> bool {
        merged.is_none_or(|merged| !merged.lacks_values(self.now_ms))
    }

    /// Returns whether all owners answered that they have no record: then what the context covers was deleted and has
    /// been reaped.
    fn nobody_has_it(&self) -> bool {
        let is_absent = |slot: &Slot| matches!(slot, Slot::State(None));
        self.slots.iter().all(is_absent)
    }

    fn ask(&mut self, place: Option<usize>, ask: Ask, questions: &mut Vec<Question>) {
        if let Some(place) = place {
            self.slots[place] = Slot::Asked(ask);
            questions.push((place, ask));
        }
    }

    /// Asks more owners, until enough answers come if all that were asked give one.
    fn ask_more(&mut self, ask: Ask, questions: &mut Vec<Question>) {
        let in_play = self.count(|slot| !matches!(slot, Slot::Unasked | Slot::Failed));
        for _ in in_play..self.needed {
            self.ask(self.spare(), ask, questions);
        }
    }

    fn place_of(&self, wanted: impl Fn(&Slot) -> bool) -> Option<usize> {
        self.slots.iter().position(wanted)
    }

    fn count(&self, wanted: impl Fn(&Slot) -> bool) -> usize {
        self.slots.iter().filter(|slot| wanted(slot)).count()
    }

    fn places(&self, wanted: impl Fn(&Slot) -> bool) -> Vec<usize> {
        let slots = self.slots.iter().enumerate();
        slots
            .filter(|(_, slot)| wanted(slot))
            .map(|(place, _)| place)
            .collect()
    }
}

#[cfg(test)]
#[path = "read_plan_test.rs"]
mod tests;

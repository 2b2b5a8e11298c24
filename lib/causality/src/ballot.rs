//! Ballots: keys with one value at a time, on which a majority of the owners agrees (CASPaxos: Rystsov, arXiv
//! 1802.07000).
//!
//! In keyspaces of this kind a [`KeyState`] is what an owner has *accepted*: one sibling, whose dot is the ballot that
//! it was accepted under, and the last requests that changed the key.
//!
//! Invariants:
//! - a ballot names at most one state of a key, for ever: each proposer is a new actor ([`VnodeClock::draw_actor`]),
//!   and no proposer uses a round twice;
//! - so owners with the same ballot hold identical bytes, and [`KeyState::digest`] differs between ballots;
//! - of two states the one with the larger ballot replaces the other completely.
//!
//! Decided elsewhere: which states an owner may accept (by its promises), and how a request changes the value (by the
//! proposer).

use derive_more::Display;

use crate::dot::{Actor, Counter, Dot};
use crate::hlc::HlcStamp;
use crate::key_state::{KeyState, Siblings};
use crate::minting::NewWrite;
use crate::recent_requests::{RECENT_REQUESTS_MAX, RECENT_REQUESTS_WINDOW_MS};
use crate::sibling::{RequestId, Sibling};
use crate::version_vector::VersionVector;
use crate::vnode_clock::{EpochError, VnodeClock};

/// Ballot number of one attempt to agree on a key's next state. The larger ballot wins: rounds are compared first, then
/// proposers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Display)]
#[display("{round} by {proposer}")]
pub struct Ballot {
    /// Number of the round; at least 1.
    pub round: Counter,
    /// Actor that proposes the state.
    pub proposer: Actor,
}

impl Ballot {
    /// Returns the ballot of this proposer in this round.
    pub const fn new(round: Counter, proposer: Actor) -> Self {
        Self { round, proposer }
    }

    /// Returns the ballot as a dot, which names the state that is accepted under it.
    pub const fn dot(self) -> Dot {
        self.proposer.dot(self.round)
    }
}

impl From<Dot> for Ballot {
    fn from(dot: Dot) -> Self {
        Self::new(dot.counter, dot.actor)
    }
}

impl VnodeClock {
    /// Returns a new actor, in whose name this vnode proposes ballots until it stops. No actor is ever returned twice.
    pub fn draw_actor(&mut self) -> Result<Actor, EpochError> {
        Ok(Actor::new(self.vnode_id(), self.fresh_epoch()?))
    }
}

impl KeyState {
    /// Returns the ballot under which this state was accepted; `None` if nothing was ever accepted.
    pub fn ballot(&self) -> Option<Ballot> {
        self.siblings
            .iter()
            .map(|sibling| Ballot::from(sibling.dot))
            .max()
    }

    /// Whether the state has the form that a ballot results in: one sibling, and no knowledge of any other event.
    pub fn is_of_one_ballot(&self) -> bool {
        let [only] = &self.siblings[..] else {
            return false;
        };
        let requests = self.recent.as_slice();
        self.clock == VersionVector::from(only.dot)
            && requests.iter().all(|request| request.dot == only.dot)
    }

    /// Returns the key's state after this write is accepted under the ballot. `before` is the state that it replaces.
    #[must_use]
    pub fn changed_under(before: Option<&Self>, ballot: Ballot, write: NewWrite) -> Self {
        let requests = before.map(|before| before.recent.named(ballot.dot()));
        let mut state = Self {
            recent: requests.unwrap_or_default(),
            ..Self::default()
        };
        state.add(write.named(ballot.dot()));
        state
    }

    /// Returns the same state under another ballot: value, stamp and remembered requests stay.
    #[must_use]
    pub fn under(&self, ballot: Ballot) -> Self {
        let dot = ballot.dot();
        let latest = self
            .siblings
            .iter()
            .max_by_key(|sibling| Ballot::from(sibling.dot));
        let renamed = latest.map(|sibling| Sibling {
            dot,
            ..sibling.clone()
        });
        Self {
            clock: dot.into(),
            siblings: renamed.into_iter().collect::<Siblings>(),
            recent: self.recent.named(dot),
        }
    }

    /// Replaces this state by the other one, if that was accepted under a larger ballot. Returns whether it did.
    pub fn take_later(&mut self, other: &Self) -> bool {
        let is_later = other.ballot() > self.ballot();
        if is_later {
            self.clone_from(other);
        }
        is_later
    }

    /// Returns the time at which a request changed the key; `None` if it did not, or is no longer remembered.
    pub fn changed_by(&self, request: RequestId) -> Option<HlcStamp> {
        let remembered = self.recent.as_slice().iter();
        let found = remembered.filter(|known| known.id == request);
        found.map(|known| known.stamp).min()
    }

    /// Returns the time since when all requests that changed the key are remembered. Earlier ones may have been
    /// forgotten.
    pub fn remembers_since(&self) -> HlcStamp {
        let known = self.recent.as_slice(); // newest first
        let (Some(newest), Some(oldest)) = (known.first(), known.last()) else {
            return HlcStamp::default();
        };
        let window_ms = newest.stamp.ms().saturating_sub(RECENT_REQUESTS_WINDOW_MS);
        let by_age = HlcStamp::at_ms(window_ms);
        if known.len() < RECENT_REQUESTS_MAX {
            by_age
        } else {
            by_age.max(oldest.stamp)
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::dot::VnodeId;
    use crate::sibling::Content;

    fn proposer(vnode: u64) -> Actor {
        let mut clock = VnodeClock::create(VnodeId(vnode));
        let lease = clock.needs_lease().unwrap();
        clock.lease_granted(&lease);
        clock.draw_actor().unwrap()
    }

    fn request(sequence: u64) -> RequestId {
        RequestId {
            client: 1,
            sequence,
        }
    }

    fn write(ms: u64, sequence: u64) -> NewWrite {
        NewWrite {
            content: Content::Value(Bytes::from(format!("value {sequence}"))),
            stamp: HlcStamp::at_ms(ms),
            expires_at_ms: None,
            request_id: Some(request(sequence)),
        }
    }

    /// Makes the state of a key that was changed `length` times, a millisecond apart.
    fn chain(length: u64) -> KeyState {
        let by = proposer(7);
        let mut state = None;
        for at in 1..=length {
            let changed =
                KeyState::changed_under(state.as_ref(), Ballot::new(at, by), write(1000 + at, at));
            state = Some(changed);
        }
        state.unwrap()
    }

    #[test]
    fn a_later_round_counts_whoever_proposes() {
        let (first, second) = (proposer(9), proposer(1));
        assert!(Ballot::new(2, second) > Ballot::new(1, first));
        assert!(Ballot::new(2, first) > Ballot::new(2, second));
        assert_eq!(
            Ballot::from(Ballot::new(3, first).dot()),
            Ballot::new(3, first)
        );
    }

    #[test]
    fn a_vnode_proposes_under_a_new_name_after_each_start() {
        let mut clock = VnodeClock::create(VnodeId(7));
        let lease = clock.needs_lease().unwrap();
        clock.lease_granted(&lease);
        let first = clock.draw_actor().unwrap();
        let mut clock = VnodeClock::open(clock.close(), true);
        let lease = clock.needs_lease().unwrap();
        clock.lease_granted(&lease);
        assert_ne!(clock.draw_actor().unwrap(), first);
    }

    #[test]
    fn a_state_under_another_ballot_is_the_same_but_for_its_name() {
        let state = chain(3);
        let ballot = Ballot::new(9, proposer(8));
        let again = state.under(ballot);
        assert_eq!(again.ballot(), Some(ballot));
        assert!(again.is_of_one_ballot());
        assert_ne!(again.digest(), state.digest());
        assert_eq!(again.max_stamp(), state.max_stamp());
        let value = |state: &KeyState| state.siblings()[0].content.clone();
        assert_eq!(value(&again), value(&state));
        for sequence in 1..=3 {
            let id = request(sequence);
            assert_eq!(again.changed_by(id), state.changed_by(id));
        }
    }

    #[test]
    fn a_state_knows_from_when_on_it_remembers_every_request() {
        assert_eq!(KeyState::new().remembers_since(), HlcStamp::default());
        let few = chain(3);
        assert!(few.remembers_since() < HlcStamp::at_ms(1001));
        let many = chain(10);
        assert_eq!(many.remembers_since(), HlcStamp::at_ms(1003));
        assert_eq!(many.changed_by(request(2)), None);
        let since = many.changed_by(request(3));
        assert_eq!(since, Some(HlcStamp::at_ms(1003)));
        let later = write(2000 + RECENT_REQUESTS_WINDOW_MS, 11);
        let after_long = KeyState::changed_under(Some(&few), Ballot::new(20, proposer(7)), later);
        assert_eq!(after_long.remembers_since(), HlcStamp::at_ms(2000));
        assert_eq!(after_long.changed_by(request(3)), None);
    }

    #[test]
    fn siblings_are_no_state_of_a_ballot() {
        let mut both = chain(1);
        both.sync(&chain(1).under(Ballot::new(1, proposer(8))));
        assert_eq!(both.siblings().len(), 2);
        assert!(!both.is_of_one_ballot());
        assert!(!KeyState::new().is_of_one_ballot());
    }

    proptest! {
        #[test]
        fn what_ballots_leave_is_encoded_and_of_one_ballot(length in 1..20_u64, round in 1..100_u64) {
            let state = chain(length).under(Ballot::new(round, proposer(3)));
            prop_assert!(state.is_of_one_ballot());
            prop_assert_eq!(KeyState::decode(&state.encode()), Ok(state));
        }

        /// Merging states in any order leaves the one with the largest ballot, whole.
        #[test]
        fn the_largest_ballot_is_left(ballots in prop::collection::vec((1..9_u64, 1..4_u64), 1..9)) {
            let state = |&(round, vnode): &(u64, u64)| {
                let ballot = Ballot::new(round, proposer(vnode));
                KeyState::changed_under(None, ballot, write(round * 10 + vnode, round))
            };
            let states: Vec<_> = ballots.iter().map(state).collect();
            let mut left = KeyState::new();
            for state in &states {
                left.take_later(state);
            }
            let largest = states.iter().max_by_key(|state| state.ballot());
            prop_assert_eq!(Some(&left), largest);
        }
    }
}

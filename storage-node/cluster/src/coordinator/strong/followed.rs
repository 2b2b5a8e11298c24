//! Remembers which requests have changed a key lately, as far as this node has seen them: pure.
//!
//! A request may come twice: its answer was lost, and it was tried again, here or at another owner. If it were
//! carried out twice, it would undo changes made in between. The key's state remembers its last requests, but on a
//! busy key that is not for long. So a node that proposes for a key also remembers the ids of the requests that it
//! has seen.
//!
//! Invariant: a request that is called new was not carried out before. If that can't be told, the answer says so
//! (rule S7 of `docs/design/types.md`).
//!
//! An owner that takes over a key can tell after half a second, the largest difference between two clocks; until then
//! it refuses requests as `overloaded`. A retry whose condition does not hold is answered `unknown`, because the first
//! try may still find that it does. The exception is a condition on a version that the key has passed.

use std::collections::BTreeMap;
use std::time::Duration;

use annulus_causality::{HlcStamp, KeyState, MAX_SKEW_MS, RequestId};
use annulus_replica::mistake::{self, Mistake};
use tokio::time::Instant;

/// Time for which requests are remembered, in milliseconds before the key's last change. It is longer than requests
/// live.
const REMEMBERED_MS: u64 = 60_000;

/// Precision to which the time of a request's first attempt is known.
const TRIED_WITHIN: Duration = Duration::from_millis(MAX_SKEW_MS);

/// Most requests that are remembered of one key.
const MOST_REQUESTS: usize = 1 << 14;

/// Whether a request has changed the key, as far as it is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The request has not changed the key.
    New,
    /// The request has changed the key, with this timestamp.
    Done(HlcStamp),
    /// The request may have changed the key before the time that is remembered.
    CantTell,
}

/// The requests that changed one key lately, as far as this node has seen them.
#[derive(Debug, Clone, Default)]
pub struct Followed {
    /// Timestamp from which on, up to `until`, all requests that changed the key are known.
    since: HlcStamp,
    /// Timestamp up to which all requests that changed the key are known.
    until: HlcStamp,
    requests: BTreeMap<HlcStamp, RequestId>,
    /// A moment and a timestamp: requests that were first tried after the moment can't have changed the key up to the
    /// timestamp.
    met: Option<(Instant, HlcStamp)>,
}

impl Followed {
    /// Returns whether a request has changed the key, which holds `state` now. No attempt of the request can have
    /// changed it before `tried_since`.
    pub fn fate(
        &self,
        request: RequestId,
        tried_since: HlcStamp,
        state: Option<&KeyState>,
    ) -> Fate {
        if mistake::is_made(Mistake::ChangesTwice) {
            return Fate::New;
        }
        let is_it = |known: &(&HlcStamp, &RequestId)| *known.1 == request;
        let before = || self.requests.iter().find(is_it).map(|(stamp, _)| *stamp);
        let done = state.and_then(|state| state.changed_by(request));
        match done.or_else(before) {
            Some(stamp) => Fate::Done(stamp),
            None if self.known_since(state) <= tried_since => Fate::New,
            None => Fate::CantTell,
        }
    }

    /// Returns the timestamp up to which a request that was first tried at `tried` can't have changed the key; 0:
    /// unknown.
    ///
    /// This holds whatever clocks show: timestamps may lie in the future if all clocks were ahead and have been set
    /// right.
    pub fn not_before(&self, tried: Instant) -> HlcStamp {
        let met = self.met.filter(|(at, _)| *at + TRIED_WITHIN <= tried);
        met.map_or(HlcStamp::default(), |(_, stamp)| stamp)
    }

    /// Records that a majority of the owners has held the last learnt state by `now`.
    pub fn meet(&mut self, now: Instant) {
        if self.met.is_none_or(|(_, stamp)| stamp < self.since) {
            self.met = Some((now, self.until));
        }
    }

    /// Remembers the requests that changed a key, from its state. A majority of the owners must hold that state.
    pub fn learn(&mut self, state: &KeyState) {
        self.since = self.known_since(Some(state));
        self.until = state.latest_stamp().unwrap_or(self.until);
        let requests = state.recent_requests().iter();
        self.requests
            .extend(requests.map(|known| (known.stamp, known.id)));
        let oldest = HlcStamp::at_ms(self.until.ms().saturating_sub(REMEMBERED_MS));
        while let Some((stamp, _)) = self.requests.first_key_value()
            && (*stamp < oldest || self.requests.len() > MOST_REQUESTS)
        {
            self.since = self.since.max(HlcStamp(stamp.0 + 1));
            self.requests.pop_first();
        }
    }

    /// Returns the timestamp from which on all requests are known, including those that the state remembers.
    fn known_since(&self, state: Option<&KeyState>) -> HlcStamp {
        let remembered = state.map_or(HlcStamp::default(), KeyState::remembers_since);
        if remembered <= self.until {
            self.since
        } else {
            remembered
        }
    }
}

#[cfg(test)]
mod tests {
    use annulus_causality::{Actor, Ballot, Content, KeyEpoch, NewWrite, VnodeId};

    use super::*;

    fn request(sequence: u64) -> RequestId {
        RequestId {
            client: 1,
            sequence,
        }
    }

    /// Returns what a key holds after each of several changes: request `n` changes it at millisecond `n`.
    fn changes(range: std::ops::RangeInclusive<u64>) -> Vec<KeyState> {
        let by = Actor::new(VnodeId(1), KeyEpoch(1));
        let mut states: Vec<KeyState> = Vec::new();
        for at in range {
            let write = NewWrite {
                content: Content::Tombstone,
                stamp: HlcStamp::at_ms(at),
                expires_at_ms: None,
                request_id: Some(request(at)),
            };
            let next = KeyState::changed_under(states.last(), Ballot::new(at, by), write);
            states.push(next);
        }
        states
    }

    #[test]
    fn a_state_alone_knows_its_last_requests_and_says_where_that_ends() {
        let states = changes(1_000_001..=1_000_020);
        let (followed, last) = (Followed::default(), states.last());
        let fate = |number, since| followed.fate(request(number), HlcStamp::at_ms(since), last);
        let done = HlcStamp::at_ms(1_000_015);
        assert_eq!(fate(1_000_015, 1_000_000), Fate::Done(done));
        assert_eq!(fate(7, 1_000_013), Fate::New);
        assert_eq!(fate(7, 1_000_012), Fate::CantTell);
        assert_eq!(fate(1_000_003, 1_000_002), Fate::CantTell, "not twice");
    }

    #[test]
    fn who_follows_a_key_knows_all_that_went_by() {
        let states = changes(1_000_001..=1_000_040);
        let mut followed = Followed::default();
        for state in states.iter().step_by(5) {
            followed.learn(state);
        }
        let fate =
            |number, since| followed.fate(request(number), HlcStamp::at_ms(since), states.last());
        let done = HlcStamp::at_ms(1_000_003);
        assert_eq!(fate(1_000_003, 1_000_002), Fate::Done(done));
        assert_eq!(fate(7, 1_000_001), Fate::New);
    }

    #[test]
    fn a_gap_is_noticed() {
        let states = changes(1_000_001..=1_000_040);
        let mut followed = Followed::default();
        followed.learn(&states[0]);
        let fate = |since| followed.fate(request(7), HlcStamp::at_ms(since), states.last());
        assert_eq!(fate(1_000_020), Fate::CantTell);
        assert_eq!(fate(1_000_033), Fate::New);
    }

    #[test]
    fn stamps_from_the_future_hide_only_what_was_tried_before_they_were_met() {
        let states = changes(1_000_001..=1_000_020);
        let (mut followed, met) = (Followed::default(), Instant::now());
        let fate = |followed: &Followed, tried, state| {
            followed.fate(request(7), followed.not_before(tried), Some(state))
        };
        let (before, after) = (met, met + TRIED_WITHIN);
        assert_eq!(fate(&followed, after, &states[10]), Fate::CantTell);
        followed.learn(&states[10]);
        followed.meet(met);
        assert_eq!(fate(&followed, before, &states[10]), Fate::CantTell);
        assert_eq!(fate(&followed, after, &states[10]), Fate::New);
        assert_eq!(fate(&followed, after, &states[12]), Fate::New);
        assert_eq!(fate(&followed, after, &states[19]), Fate::CantTell, "a gap");
        followed.learn(&states[19]);
        followed.meet(after);
        assert_eq!(fate(&followed, after, &states[19]), Fate::CantTell);
        let later = after + TRIED_WITHIN;
        assert_eq!(fate(&followed, later, &states[19]), Fate::New);
    }

    #[test]
    fn a_key_that_nobody_ever_wrote_was_changed_by_no_request() {
        let followed = Followed::default();
        assert_eq!(
            followed.fate(request(1), HlcStamp::default(), None),
            Fate::New
        );
    }

    #[test]
    fn what_is_forgotten_is_not_called_new() {
        let mut followed = Followed::default();
        let mut states = changes(1_000_001..=1_000_003);
        followed.learn(&states[2]);
        states = changes(1_000_001 + 2 * REMEMBERED_MS..=1_000_003 + 2 * REMEMBERED_MS);
        let late = states.last().unwrap();
        followed.learn(late);
        let fate = |since| followed.fate(request(1_000_002), HlcStamp::at_ms(since), Some(late));
        assert_eq!(fate(1_000_001), Fate::CantTell);
        assert_eq!(fate(1_000_010), Fate::New);
    }
}

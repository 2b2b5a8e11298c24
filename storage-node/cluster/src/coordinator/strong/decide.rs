//! Decides how a proposer goes on once a majority has told it what the key holds: pure.
//!
//! | rule | |
//! |---|---|
//! | S2 | an answer rests on what a majority holds under one ballot; if there is no such state, it is accepted first |
//! | S7 | a request that changed the key gets its first answer again; if nobody can tell, it is not carried out |
//! | S7 | what an earlier attempt may have left at a minority is overruled by a new ballot before any other answer |
//! | S9 | an expired value is deleted by a majority before anybody is told that there is none |

use std::sync::Arc;

use annulus_causality::{Ballot, Content, HlcStamp, KeyState, NewWrite, Sibling};
use annulus_proto::model::{Condition, TimeToLive};
use annulus_replica::replica::{next_stamp, version_at};

use super::followed::{Fate, Followed};
use super::poll::MajorityState;
use crate::peer::intent::{Agreed, Change, Intent};

/// Time of a decision, and what is known of earlier attempts of the request.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// The wall time in milliseconds since 1970.
    pub now_ms: u64,
    /// Timestamp before which no other attempt of the request can have changed the key.
    pub tried_since: HlcStamp,
    /// Whether there was an earlier attempt, which may still be in progress.
    pub is_again: bool,
}

/// What the proposer does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Give this answer.
    Answer(Agreed),
    /// Have a majority accept this state, then give this answer.
    Accept(Arc<KeyState>, Agreed),
    /// Refuse the request: an earlier attempt may have changed the key, and nobody can tell any more.
    CantTell,
}

/// Decides how to go on with a request, under a ballot that a majority has promised.
pub fn decide(
    told: &MajorityState,
    intent: &Intent,
    ballot: Ballot,
    moment: Moment,
    followed: &Followed,
) -> Decision {
    let now_ms = moment.now_ms;
    let state = told.state.as_deref();
    let value = state.and_then(|state| state.live(now_ms).next());
    let is_wanted = *intent == Intent::Settle || moment.is_again;
    let unfinished = unfinished(told, is_wanted, ballot, now_ms);
    let answer = |agreed| match unfinished.clone() {
        Some(state) => Decision::Accept(Arc::new(state), agreed),
        None => Decision::Answer(agreed),
    };
    let Intent::Change(change) = intent else {
        let holds = unfinished.as_ref().or(state).cloned().unwrap_or_default();
        return answer(Agreed::Holds(Arc::new(holds)));
    };
    match followed.fate(change.request_id, moment.tried_since, state) {
        Fate::New => {}
        Fate::Done(stamp) => {
            let (version, existed) = (version_at(stamp), true);
            return answer(Agreed::Changed { version, existed });
        }
        Fate::CantTell => return Decision::CantTell,
    }
    if !is_met(change.condition.as_ref(), value, now_ms) {
        let version = value.map(|value| version_at(value.stamp));
        return answer(Agreed::Unmet { version });
    }
    let existed = value.is_some();
    // If an earlier attempt of a delete may still be in progress, the delete is recorded even when there is nothing
    // to delete. Otherwise that attempt would delete the key's next value.
    if change.value.is_none() && !existed && !moment.is_again {
        let version = 0;
        return answer(Agreed::Changed { version, existed });
    }
    let write = new_write(change, state, now_ms);
    let version = version_at(write.stamp);
    let changed = KeyState::changed_under(state, ballot, write);
    Decision::Accept(Arc::new(changed), Agreed::Changed { version, existed })
}

/// Returns the state that a majority has to accept before any answer is given; `None`: the current state is settled.
fn unfinished(
    told: &MajorityState,
    is_wanted: bool,
    ballot: Ballot,
    now_ms: u64,
) -> Option<KeyState> {
    let state = told.state.as_deref();
    let is_over = |sibling: &Sibling| !sibling.content.is_tombstone() && sibling.is_expired(now_ms);
    let has_expired = state.is_some_and(|state| state.siblings().iter().any(is_over));
    if !has_expired && !is_wanted && told.is_settled {
        return None;
    }
    let same = state.filter(|state| !has_expired && state.ballot().is_some());
    let deleted = || {
        let stamp = next_stamp(now_ms, state.and_then(KeyState::latest_stamp));
        let nothing = NewWrite {
            content: Content::Tombstone,
            stamp,
            expires_at_ms: None,
            request_id: None,
        };
        KeyState::changed_under(state, ballot, nothing)
    };
    Some(same.map_or_else(deleted, |state| state.under(ballot)))
}

fn is_met(condition: Option<&Condition>, value: Option<&Sibling>, now_ms: u64) -> bool {
    match condition {
        None => true,
        Some(Condition::Absent) => value.is_none(),
        Some(Condition::Present) => value.is_some(),
        Some(Condition::Version(wanted)) => {
            value.is_some_and(|value| version_at(value.stamp) == *wanted)
        }
        Some(Condition::Value(wanted)) => {
            value.and_then(|value| value.value(now_ms)) == Some(wanted)
        }
    }
}

fn new_write(change: &Change, state: Option<&KeyState>, now_ms: u64) -> NewWrite {
    let stamp = next_stamp(now_ms, state.and_then(KeyState::latest_stamp));
    let (content, ttl, ends_at_ms) = match &change.value {
        Some(value) => (Content::Value(value.clone()), change.ttl, change.ends_at_ms),
        None => (Content::Tombstone, None, None),
    };
    let lives_ms = ttl.map(TimeToLive::milliseconds);
    NewWrite {
        content,
        stamp,
        expires_at_ms: ends_at_ms.or(lives_ms.map(|lives_ms| now_ms.saturating_add(lives_ms))),
        request_id: Some(change.request_id),
    }
}

#[cfg(test)]
#[path = "decide_test.rs"]
mod tests;

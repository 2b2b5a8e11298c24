//! Applies commands to the string or number that a key of a `strong` keyspace holds: pure.
//!
//! Such a key holds the bytes that a client wrote, and a number is stored as its usual text. Other types are not
//! supported: each of their members is a record of its own, and a ballot is never about several records.

use std::time::Duration;

use annulus_proto::model::TimeToLive;
use annulus_replica::clock::milliseconds;
use annulus_replica::replica::version_at;
use annulus_replica::types::{Answer, Change, Expiry, Only, Refusal, Scalar, Step};
use bytes::Bytes;

use crate::coordinator::request::Found;

/// Value of a key, and when it expires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Text {
    pub(super) bytes: Bytes,
    pub(super) ends: Ends,
}

/// When a value expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ends {
    Never,
    /// After this time from the write, by the clock of the owner that proposes it.
    After(TimeToLive),
    /// At this time, in milliseconds since 1970.
    At(u64),
}

/// A key's value, as a majority holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) text: Text,
    pub(super) version: u64,
}

/// Result of applying steps to a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Made {
    /// Answers of the steps, one for each.
    pub(super) answers: Vec<Answer>,
    /// Value that the key is to hold; `None`: it is to have none.
    pub(super) text: Option<Text>,
    /// Whether the result has to be written at all.
    pub(super) is_changed: bool,
}

/// What the result of steps depends on, beside the key's value.
#[derive(Debug, Clone, Copy)]
pub(super) struct Terms {
    pub(super) now_ms: u64,
    /// Time to live of a new value if the step gives none; `None`: it does not expire.
    pub(super) usual_ttl: Option<TimeToLive>,
}

impl Held {
    /// Returns the value that a read has found; `None`: there is none.
    pub(super) fn of(found: &Found) -> Option<Self> {
        let sibling = found.state.live(found.now_ms).next()?;
        Some(Self {
            text: Text {
                bytes: sibling.value(found.now_ms)?.clone(),
                ends: sibling.expires_at_ms.map_or(Ends::Never, Ends::At),
            },
            version: version_at(sibling.stamp),
        })
    }
}

/// Converts a key's bytes to a typed value: a number if they are the text of one, otherwise a string.
pub(super) fn scalar(bytes: &Bytes) -> Scalar {
    let text = Scalar::Text(bytes.clone());
    text.as_number().map_or(text, Scalar::Number)
}

/// Returns whether strings and numbers in `strong` keyspaces support this change.
pub(super) fn is_possible(change: &Change) -> bool {
    match change {
        Change::Set { .. } | Change::Add(_) | Change::Expire | Change::Delete => true,
        Change::Look { members, .. } => members.is_none(),
        Change::Members { .. }
        | Change::Push { .. }
        | Change::Pop { .. }
        | Change::Insert { .. }
        | Change::PushPopped { .. }
        | Change::PutRemoved { .. } => false,
    }
}

/// Applies steps one after the other, all of the same key and [possible](is_possible). An error names the step that
/// is refused, and why.
pub(super) fn carry_out(
    steps: &[Step],
    held: Option<&Held>,
    terms: Terms,
) -> Result<Made, (usize, Refusal)> {
    let mut made = Made {
        answers: Vec::with_capacity(steps.len()),
        text: held.map(|held| held.text.clone()),
        is_changed: false,
    };
    let version = held.map(|held| held.version);
    let mut bytes = 0;
    for (at, step) in steps.iter().enumerate() {
        let answer = made
            .carry_out(step, version, terms)
            .map_err(|why| (at, why))?;
        bytes += answer.bytes();
        if bytes > Answer::MAX_BYTES {
            return Err((at, Refusal::TooLarge));
        }
        made.answers.push(answer);
    }
    Ok(made)
}

impl Made {
    fn carry_out(
        &mut self,
        step: &Step,
        version: Option<u64>,
        terms: Terms,
    ) -> Result<Answer, Refusal> {
        let old = self.text.take();
        let existed = old.is_some();
        let mut value = old.as_ref().map(|old| scalar(&old.bytes));
        let is_allowed = |only| match only {
            Only::Always => true,
            Only::Absent => !existed,
            Only::Present => existed,
            Only::Unchanged(wanted) => existed && version == Some(wanted),
        };
        let new = match &step.change {
            Change::Set { only, .. } | Change::Look { only, .. } if !is_allowed(*only) => {
                return Err(Refusal::NotMet);
            }
            Change::Set { value: new, .. } => Some(new.to_bytes()),
            Change::Add(more) => {
                let number = value.as_ref().map_or(Some(0), Scalar::as_number);
                let number = number.ok_or(Refusal::NotANumber)?;
                let sum = number.checked_add(*more).ok_or(Refusal::Overflow)?;
                value = Some(Scalar::Number(sum));
                Some(sum.to_string().into())
            }
            Change::Expire => {
                value = None;
                old.as_ref().map(|old| old.bytes.clone())
            }
            Change::Delete => None,
            // `is_possible` has excluded all changes but a look, which changes nothing.
            _ => {
                self.text = old;
                return Ok(answer(existed, value));
            }
        };
        self.is_changed |= existed || new.is_some();
        let ended = old.map(|old| old.ends);
        self.text = new.and_then(|bytes| {
            let ends = ends(step.expiry, ended, terms)?;
            Some(Text { bytes, ends })
        });
        Ok(answer(existed, value))
    }
}

fn answer(existed: bool, value: Option<Scalar>) -> Answer {
    Answer {
        existed,
        value,
        members: Vec::new(),
    }
}

/// Returns when a value expires from now on, given when it expired `before`; `None`: it has expired already.
fn ends(expiry: Expiry, before: Option<Ends>, terms: Terms) -> Option<Ends> {
    let now_ms = terms.now_ms;
    match expiry {
        Expiry::Keep => {
            let usual = terms.usual_ttl.map_or(Ends::Never, Ends::After);
            Some(before.unwrap_or(usual))
        }
        Expiry::Never => Some(Ends::Never),
        Expiry::In(left) => Some(after(left, now_ms)),
        Expiry::At(at_ms) => (at_ms > now_ms).then_some(Ends::At(at_ms)),
    }
}

/// Converts a remaining time to whole seconds, rounded up: a client that holds a lock may believe that it expires
/// sooner than it does, but never later.
fn after(left: Duration, now_ms: u64) -> Ends {
    let seconds = left.as_millis().div_ceil(1_000).max(1);
    let ttl = i64::try_from(seconds).ok();
    let ttl = ttl.and_then(|seconds| TimeToLive::from_seconds(seconds).ok());
    let left_ms = milliseconds(left);
    ttl.map_or(Ends::At(now_ms.saturating_add(left_ms)), Ends::After)
}

#[cfg(test)]
mod tests {
    use annulus_proto::model::Key;

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn held(bytes: &'static str, ends: Ends) -> Held {
        let bytes = Bytes::from(bytes);
        Held {
            text: Text { bytes, ends },
            version: 7,
        }
    }

    fn made(
        held: Option<&Held>,
        steps: impl IntoIterator<Item = (Change, Expiry)>,
    ) -> Result<Made, (usize, Refusal)> {
        let steps = steps.into_iter().map(|(change, expiry)| Step {
            key: Key::new("k").unwrap(),
            change,
            expiry,
        });
        let terms = Terms {
            now_ms: NOW_MS,
            usual_ttl: None,
        };
        carry_out(&steps.collect::<Vec<_>>(), held, terms)
    }

    fn set(value: &'static str, only: Only) -> Change {
        let value = Scalar::Text(value.into());
        Change::Set { value, only }
    }

    #[test]
    fn a_lock_is_taken_only_if_it_is_free_and_ends_no_sooner_than_asked() {
        let take = || {
            let expiry = Expiry::In(Duration::from_millis(1_500));
            [(set("me", Only::Absent), expiry)]
        };
        let taken = made(None, take()).unwrap();
        let ttl = TimeToLive::from_seconds(2).unwrap();
        assert_eq!(taken.text, Some(held("me", Ends::After(ttl)).text));
        let other = held("you", Ends::Never);
        assert_eq!(made(Some(&other), take()), Err((0, Refusal::NotMet)));
    }

    /// Clients release a lock in this way.
    #[test]
    fn what_was_seen_is_deleted_and_nothing_else() {
        let release = |version| {
            let only = Only::Unchanged(version);
            let look = Change::Look {
                only,
                members: None,
            };
            [(look, Expiry::Keep), (Change::Delete, Expiry::Keep)]
        };
        let lock = held("me", Ends::At(NOW_MS + 1));
        let released = made(Some(&lock), release(7)).unwrap();
        assert!(released.is_changed && released.text.is_none());
        assert_eq!(made(Some(&lock), release(6)), Err((0, Refusal::NotMet)));
        assert_eq!(made(None, release(7)), Err((0, Refusal::NotMet)));
    }

    #[test]
    fn numbers_are_added_to_and_keep_their_end() {
        let add = |more| [(Change::Add(more), Expiry::Keep)];
        let five = held("5", Ends::At(NOW_MS + 900));
        let six = made(Some(&five), add(1)).unwrap();
        assert_eq!(six.text, Some(held("6", Ends::At(NOW_MS + 900)).text));
        assert_eq!(six.answers[0].value, Some(Scalar::Number(6)));
        let first = made(None, add(3)).unwrap();
        assert_eq!(first.answers[0].value, Some(Scalar::Number(3)));
        for (text, refusal) in [
            ("x", Refusal::NotANumber),
            ("9223372036854775807", Refusal::Overflow),
        ] {
            let held = held(text, Ends::Never);
            assert_eq!(made(Some(&held), add(1)), Err((0, refusal)));
        }
    }

    #[test]
    fn what_ends_in_the_past_is_gone_and_what_is_not_there_does_not_end() {
        let expire = || [(Change::Expire, Expiry::At(NOW_MS))];
        let gone = made(Some(&held("v", Ends::Never)), expire()).unwrap();
        assert!(gone.is_changed && gone.text.is_none() && gone.answers[0].existed);
        let nothing = made(None, expire()).unwrap();
        assert!(!nothing.is_changed && !nothing.answers[0].existed);
    }

    #[test]
    fn a_value_that_is_looked_at_many_times_counts_each_time() {
        let mut large = held("", Ends::Never);
        large.text.bytes = vec![b'v'; 1 << 20].into();
        let look = Change::Look {
            only: Only::Always,
            members: None,
        };
        let looks = vec![(look, Expiry::Keep); 200];
        assert_eq!(
            made(Some(&large), looks).err(),
            Some((48, Refusal::TooLarge))
        );
    }
}

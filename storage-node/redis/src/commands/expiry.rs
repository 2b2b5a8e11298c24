//! Expiry of keys: `EXPIRE`, `TTL` and similar commands, and the expiry options of other commands.

use std::cmp::Ordering;
use std::time::Duration;

use crate::arguments::{Arguments, Options, shorten};
use crate::call::Call;
use crate::failure::{Answered, Failure};
use crate::reply::Reply;
use crate::store::{Change, Expiry};

/// Unit in which a command gives a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Seconds,
    Milliseconds,
    /// Unix time in seconds.
    AtSeconds,
    AtMilliseconds,
}

impl Unit {
    /// Converts a number to milliseconds since 1970; `None` if it is out of range.
    fn at_ms(self, number: i64, now_ms: u64) -> Option<i64> {
        let in_seconds = matches!(self, Self::Seconds | Self::AtSeconds);
        let ms = number.checked_mul(if in_seconds { 1_000 } else { 1 })?;
        let is_relative = matches!(self, Self::Seconds | Self::Milliseconds);
        let from = if is_relative { now_ms } else { 0 };
        ms.checked_add(i64::try_from(from).ok()?)
    }

    /// Converts a time for the key's owner, which applies relative times by its own clock. A time in the past expires
    /// the key at once.
    fn expiry(self, at_ms: i64, now_ms: u64) -> Expiry {
        let at_ms = u64::try_from(at_ms).unwrap_or(0);
        match (self, at_ms.checked_sub(now_ms)) {
            (Self::Seconds | Self::Milliseconds, Some(left @ 1..)) => {
                Expiry::In(Duration::from_millis(left))
            }
            (Self::Seconds | Self::Milliseconds, _) => Expiry::At(0),
            _ => Expiry::At(at_ms),
        }
    }
}

fn invalid_time(words: &Arguments) -> Failure {
    let command = words.name();
    Failure::new(&format!("invalid expire time in '{command}' command"))
}

/// Parses the lifetime of a new value, which must be positive.
pub(super) fn time_to_live(call: &Call, unit: Unit, number: i64) -> Result<Expiry, Failure> {
    let now_ms = call.store.door.clock.wall_ms();
    let at_ms = Some(number).filter(|number| *number > 0);
    let at_ms = at_ms.and_then(|number| unit.at_ms(number, now_ms));
    let at_ms = at_ms.ok_or_else(|| invalid_time(&call.words))?;
    Ok(unit.expiry(at_ms, now_ms))
}

/// Takes `EX`, `PX`, `EXAT` or `PXAT` and the time after it, if one of them comes next.
pub(super) fn take_expiry(
    call: &Call,
    options: &mut Options<'_>,
) -> Result<Option<Expiry>, Failure> {
    let unit = options.take_one(&[
        ("EX", Unit::Seconds),
        ("PX", Unit::Milliseconds),
        ("EXAT", Unit::AtSeconds),
        ("PXAT", Unit::AtMilliseconds),
    ]);
    let expiry = unit.map(|unit| time_to_live(call, unit, options.integer()?));
    expiry.transpose()
}

/// Sets the expiry of a key. With a condition, the current expiry is read first. It is no problem if another client
/// changes it in between: of two writes, the later one counts anyway.
pub(crate) async fn expire(call: &Call, unit: Unit) -> Answered {
    let (key, number) = (call.words.key(1)?, call.words.integer(2)?);
    let now_ms = call.store.door.clock.wall_ms();
    let at_ms = unit.at_ms(number, now_ms);
    let at_ms = at_ms.ok_or_else(|| invalid_time(&call.words))?;
    let conditions = Conditions::read(&call.words)?;
    if conditions.are_any() {
        let found = call.store.head(&key).await?;
        if !found.is_some_and(|found| conditions.allow(found.expires_at_ms, at_ms)) {
            return Ok(Reply::flag(false));
        }
    }
    let expiry = unit.expiry(at_ms, now_ms);
    let answer = call.store.change(&key, Change::Expire, expiry).await?;
    Ok(Reply::flag(answer.is_some_and(|answer| answer.existed)))
}

/// Conditions under which `EXPIRE` and similar commands change a key.
#[derive(Debug, Default, Clone, Copy)]
struct Conditions {
    /// Only keys with an expiry (`XX`, true), or without one (`NX`, false).
    ends: Option<bool>,
    /// Only if the new expiry is later than the old one (`GT`), or earlier (`LT`).
    order: Option<Ordering>,
}

impl Conditions {
    fn read(words: &Arguments) -> Result<Self, Failure> {
        let mut options = words.options(3);
        let [nx, xx, gt, lt] = options.take_flags(["NX", "XX", "GT", "LT"]);
        if !options.is_over() {
            let option = shorten(&options.value()?);
            return Err(Failure::new(&format!("Unsupported option {option}")));
        }
        if nx && (xx || gt || lt) {
            return Err(Failure::known(
                "ERR NX and XX, GT or LT options at the same time are not compatible",
            ));
        }
        if gt && lt {
            return Err(Failure::known(
                "ERR GT and LT options at the same time are not compatible",
            ));
        }
        Ok(Self {
            ends: (nx || xx).then_some(xx),
            order: gt
                .then_some(Ordering::Greater)
                .or(lt.then_some(Ordering::Less)),
        })
    }

    fn are_any(self) -> bool {
        self.ends.is_some() || self.order.is_some()
    }

    /// Whether the conditions allow the change from one expiry to another. No expiry counts as the latest possible
    /// time.
    fn allow(self, has_ms: Option<u64>, wanted_ms: i64) -> bool {
        let has = has_ms.and_then(|has| i64::try_from(has).ok());
        let order = wanted_ms.cmp(&has.unwrap_or(i64::MAX));
        self.ends.is_none_or(|ends| ends == has_ms.is_some())
            && self.order.is_none_or(|wanted| wanted == order)
    }
}

pub(crate) async fn persist(call: &Call) -> Answered {
    let key = call.words.key(1)?;
    let found = call.store.head(&key).await?;
    if found.is_none_or(|found| found.expires_at_ms.is_none()) {
        return Ok(Reply::flag(false));
    }
    let change = call.store.change(&key, Change::Expire, Expiry::Never);
    Ok(Reply::flag(change.await?.is_some_and(|it| it.existed)))
}

/// Returns the remaining time or expiry of a key in this unit; -2 if there is no such key, -1 if it has no expiry.
pub(crate) async fn ttl(call: &Call, unit: Unit) -> Answered {
    let found = call.store.head(&call.words.key(1)?).await?;
    let Some(found) = found else {
        return Ok(Reply::Integer(-2));
    };
    let Some(at_ms) = found.expires_at_ms else {
        return Ok(Reply::Integer(-1));
    };
    let left_ms = at_ms.saturating_sub(found.now_ms);
    // Rounded to the nearest second, as in Redis.
    let shown = match unit {
        Unit::Seconds => (left_ms + 500) / 1_000,
        Unit::Milliseconds => left_ms,
        Unit::AtSeconds => at_ms.saturating_add(500) / 1_000,
        Unit::AtMilliseconds => at_ms,
    };
    Ok(Reply::Integer(i64::try_from(shown).unwrap_or(i64::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_that_no_clock_gets_to_are_refused() {
        let now_ms = 1_800_000_000_000;
        for (unit, number) in [
            (Unit::Seconds, 9_223_372_036_854_776),
            (Unit::Seconds, 9_223_370_399_119_966),
            (Unit::Seconds, -9_223_372_036_854_776),
            (Unit::Milliseconds, 9_223_372_036_854_770_000),
        ] {
            assert_eq!(unit.at_ms(number, now_ms), None, "{unit:?} {number}");
        }
        let last = 9_223_372_036_854_770_000;
        assert_eq!(Unit::AtMilliseconds.at_ms(last, now_ms), Some(last));
        assert_eq!(Unit::Seconds.at_ms(-1, 5_000), Some(4_000));
    }

    #[test]
    fn conditions_compare_a_key_s_end_with_the_wanted_one() {
        let only = |word: &'static str| {
            let words = ["expire", "k", "1", word].map(bytes::Bytes::from);
            Conditions::read(&Arguments::new(words.to_vec())).unwrap()
        };
        for (word, never_ends, ends_sooner, ends_later) in [
            ("nx", true, false, false),
            ("xx", false, true, true),
            ("gt", false, true, false),
            ("lt", true, false, true),
        ] {
            let allowed = [None, Some(5), Some(20)].map(|has| only(word).allow(has, 10));
            assert_eq!(allowed, [never_ends, ends_sooner, ends_later], "{word}");
        }
    }
}

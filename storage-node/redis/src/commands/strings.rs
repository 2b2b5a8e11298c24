//! Commands on strings, and on the numbers in them.

use std::collections::BTreeMap;

use annulus_proto::model::Key;
use bytes::{Bytes, BytesMut};
use futures::stream::StreamExt as _;

use super::expiry::{Unit, take_expiry, time_to_live};
use crate::call::Call;
use crate::failure::{Answered, Failure};
use crate::numbers;
use crate::reply::Reply;
use crate::store::{Change, Expiry, Only, Scalar, Step, Store, Text};

/// Number of tries in which a command changes only the very string that it has read. Then any string will do, so that
/// the command also ends on a busy counter.
const EXACT_TRIES: usize = 2;

/// Returns the condition for changing a string that was read: a collection may have taken its place since.
///
/// A collection meets [`Only::Present`], too, so that needs [`Store::only_if_text`] beside it.
fn still(store: &Store, text: &Text, tries: usize) -> Only {
    if tries < EXACT_TRIES && store.has_slots() && !store.is_in_transaction() {
        Only::Unchanged(text.version)
    } else {
        Only::Present
    }
}

pub(super) fn set_to(value: Bytes, only: Only) -> Change {
    let value = Scalar::Text(value);
    Change::Set { value, only }
}

pub(crate) async fn get(call: &Call) -> Answered {
    let text = call.store.text(&call.words.key(1)?).await?;
    Ok(Reply::found(text.map(|text| text.bytes)))
}

/// Options of `SET` after the value.
#[derive(Default)]
struct SetOptions {
    absent: bool,
    present: bool,
    get: bool,
    expiry: Option<Expiry>,
}

impl SetOptions {
    fn read(call: &Call) -> Result<Self, Failure> {
        let (mut set, mut options) = (Self::default(), call.words.options(3));
        while !options.is_over() {
            if options.take("NX") {
                set.absent = true;
            } else if options.take("XX") {
                set.present = true;
            } else if options.take("GET") {
                set.get = true;
            } else {
                let expiry = if options.take("KEEPTTL") {
                    Some(Expiry::Keep)
                } else {
                    take_expiry(call, &mut options)?
                };
                if expiry.is_none() || set.expiry.is_some() {
                    return Err(Failure::SYNTAX);
                }
                set.expiry = expiry;
            }
        }
        if set.absent && set.present {
            return Err(Failure::SYNTAX);
        }
        Ok(set)
    }

    fn only(&self) -> Only {
        match (self.absent, self.present) {
            (true, _) => Only::Absent,
            (_, true) => Only::Present,
            _ => Only::Always,
        }
    }
}

pub(crate) async fn set(call: &Call) -> Answered {
    let (key, value) = (call.words.key(1)?, call.words.bytes(2));
    let options = SetOptions::read(call)?;
    let (only, gets) = (options.only(), options.get);
    let expiry = options.expiry.unwrap_or(call.store.usual_expiry());
    if gets {
        return replace(&call.store, &key, (value, only), expiry).await;
    }
    let answer = call.store.change(&key, set_to(value, only), expiry).await?;
    Ok(answer.map_or(Reply::Null, |_| Reply::OK))
}

/// Sets a string and returns its old value. A value of another type is not replaced.
async fn replace(
    store: &Store,
    key: &Key,
    (value, only): (Bytes, Only),
    expiry: Expiry,
) -> Answered {
    let (until, mut tries) = (store.patience(), 0);
    loop {
        let old = store.text(key).await?;
        // Without a condition it would be made again after a lost answer, and return its own value.
        let condition = match (only, &old) {
            (Only::Always | Only::Present, Some(old)) => still(store, old, tries),
            (Only::Present, None) if !store.is_in_transaction() => return Ok(Reply::Null),
            (Only::Always, None) => Only::Absent,
            _ => only,
        };
        let any_text = store.only_if_text(key);
        let mut steps = Vec::from_iter(any_text.filter(|_| condition == Only::Present));
        steps.push(Step::new(key.clone(), set_to(value.clone(), condition)).with_expiry(expiry));
        let answers = store.update(steps).await?;
        match answers.and_then(|mut answers| answers.pop()) {
            Some(answer) => return Ok(Reply::found(answer.value.map(|value| value.to_bytes()))),
            // What was read is the answer only if it is why the write was refused. Otherwise another client came between.
            None if only != Only::Always && old.is_some() == (only == Only::Absent) => {
                return Ok(Reply::found(old.map(|old| old.bytes)));
            }
            None if matches!(condition, Only::Unchanged(_)) => {
                store.drop_rooms();
                tries += 1;
            }
            None => store.begin_again(until)?,
        }
    }
}

pub(crate) async fn getset(call: &Call) -> Answered {
    let (key, value) = (call.words.key(1)?, call.words.bytes(2));
    replace(
        &call.store,
        &key,
        (value, Only::Always),
        call.store.usual_expiry(),
    )
    .await
}

pub(crate) async fn getdel(call: &Call) -> Answered {
    get_and_change(&call.store, Step::delete(call.words.key(1)?)).await
}

/// Deletes a string or sets its expiry, and returns it. A value of another type is not changed.
async fn get_and_change(store: &Store, step: Step) -> Answered {
    let (until, mut tries) = (store.patience(), 0);
    loop {
        let Some(text) = store.text(&step.key).await? else {
            return Ok(Reply::Null);
        };
        // Without a condition it would be made again after a lost answer, and find no value.
        let only = still(store, &text, tries);
        let any_text = store.only_if_text(&step.key);
        let any_text = any_text.filter(|_| only == Only::Present);
        let fails_only_if_absent = only == Only::Present && any_text.is_none();
        let mut steps = Vec::from_iter(any_text.or_else(|| store.only_if(&step.key, only)));
        steps.push(step.clone());
        let answers = store.update(steps).await?;
        if answers.is_some() || fails_only_if_absent {
            // Another client may have written this value since the read.
            let value = answers.and_then(|answers| answers.into_iter().find_map(|it| it.value));
            return Ok(Reply::found(value.map(|value| value.to_bytes())));
        }
        if only == Only::Present {
            store.begin_again(until)?;
        } else {
            store.drop_rooms();
            tries += 1;
        }
    }
}

pub(crate) async fn getex(call: &Call) -> Answered {
    let (key, mut options) = (call.words.key(1)?, call.words.options(2));
    let expiry = if options.take("PERSIST") {
        Some(Expiry::Never)
    } else {
        take_expiry(call, &mut options)?
    };
    options.end()?;
    if let Some(expiry) = expiry.filter(|_| !call.store.is_in_transaction()) {
        let expire = Step::new(key, Change::Expire).with_expiry(expiry);
        return get_and_change(&call.store, expire).await;
    }
    let Some(text) = call.store.text(&key).await? else {
        return Ok(Reply::Null);
    };
    if let Some(expiry) = expiry {
        call.store.change(&key, Change::Expire, expiry).await?;
    }
    Ok(Reply::Bytes(text.bytes))
}

pub(crate) async fn setnx(call: &Call) -> Answered {
    let (key, change) = (
        call.words.key(1)?,
        set_to(call.words.bytes(2), Only::Absent),
    );
    let expiry = call.store.usual_expiry();
    let answer = call.store.change(&key, change, expiry).await?;
    Ok(Reply::flag(answer.is_some()))
}

/// `SETEX|PSETEX key time value`.
pub(crate) async fn setex(call: &Call, unit: Unit) -> Answered {
    let expiry = time_to_live(call, unit, call.words.integer(2)?)?;
    let change = set_to(call.words.bytes(3), Only::Always);
    call.store
        .change(&call.words.key(1)?, change, expiry)
        .await?;
    Ok(Reply::OK)
}

/// Values of other types count as missing.
pub(crate) async fn mget(call: &Call) -> Answered {
    let keys = call.words.keys(1)?;
    let (mut parts, mut replies) = (call.store.texts_in_parts(&keys), Vec::new());
    while let Some(part) = parts.next().await {
        for text in part {
            replies.push(match text {
                Err(failure) if failure == Failure::WRONG_TYPE => Reply::Null,
                text => Reply::found(text?),
            });
        }
    }
    Ok(Reply::List(replies))
}

/// Returns one step per key; if a key is given several times, its last value counts.
fn set_steps(call: &Call, only: Only) -> Result<Vec<Step>, Failure> {
    let mut values = BTreeMap::new();
    for [key, value] in call.words.pairs(1)? {
        values.insert(Key::new(key.clone())?, value.clone());
    }
    let steps = values.into_iter().map(|(key, value)| Step {
        key,
        change: set_to(value, only),
        expiry: call.store.usual_expiry(),
    });
    Ok(steps.collect())
}

/// Keys of the same slot are set atomically, but different slots at different times.
pub(crate) async fn mset(call: &Call) -> Answered {
    let steps = set_steps(call, Only::Always)?;
    call.store.change_all(steps).await?;
    Ok(Reply::OK)
}

/// Sets all keys or none, so they must be in the same slot.
pub(crate) async fn msetnx(call: &Call) -> Answered {
    let steps = set_steps(call, Only::Absent)?;
    if !call.store.are_together(steps.iter().map(|step| &step.key)) {
        return Err(Failure::CROSS_SLOT);
    }
    Ok(Reply::flag(call.store.update(steps).await?.is_some()))
}

pub(crate) async fn strlen(call: &Call) -> Answered {
    let text = call.store.text(&call.words.key(1)?).await?;
    Ok(Reply::count(text.map_or(0, |text| text.bytes.len())))
}

pub(crate) async fn append(call: &Call) -> Answered {
    let (key, tail) = (call.words.key(1)?, call.words.bytes(2));
    let appended = call.store.rewrite(&key, |old| {
        let old = old.map_or_default(|old| &old[..]);
        let length = old.len() + tail.len();
        check_length(&call.store, length)?;
        let mut new = BytesMut::with_capacity(length);
        new.extend_from_slice(old);
        new.extend_from_slice(&tail);
        Ok((Some(new.freeze()), Reply::count(length)))
    });
    appended.await
}

/// Fails if a string would be longer than allowed; called before it is built.
pub(super) fn check_length(store: &Store, bytes: usize) -> Result<(), Failure> {
    let most = store.max_value_bytes();
    if bytes <= most {
        return Ok(());
    }
    let message = format!("string exceeds maximum allowed size ({most} bytes)");
    Err(Failure::new(&message))
}

pub(crate) async fn setrange(call: &Call) -> Answered {
    let (key, new) = (call.words.key(1)?, call.words.bytes(3));
    let offset = usize::try_from(call.words.integer(2)?);
    let offset = offset.map_err(|_| Failure::known("ERR offset is out of range"))?;
    let set = call.store.rewrite(&key, |old| {
        let old = old.map_or_default(|old| &old[..]);
        if new.is_empty() {
            return Ok((None, Reply::count(old.len())));
        }
        let end = offset.saturating_add(new.len());
        check_length(&call.store, end)?;
        let mut bytes = old.to_vec();
        bytes.resize(end.max(old.len()), 0);
        bytes[offset..end].copy_from_slice(&new);
        let length = bytes.len();
        Ok((Some(bytes.into()), Reply::count(length)))
    });
    set.await
}

/// Returns the range from the first to the last position; negative ones count from the end. `None` if it is empty.
pub(super) fn part(first: i64, last: i64, length: usize) -> Option<std::ops::Range<usize>> {
    let length = i64::try_from(length).ok()?;
    let from_start = |at: i64| {
        if at < 0 {
            at.saturating_add(length)
        } else {
            at
        }
    };
    let first = from_start(first).max(0);
    let last = from_start(last).min(length - 1);
    let range = usize::try_from(first).ok()?..usize::try_from(last).ok()? + 1;
    (!range.is_empty()).then_some(range)
}

/// Returns a range of a string's bytes or bits.
///
/// As in Redis, a last position before the start stands for the start, which it does not in lists.
pub(super) fn text_part(first: i64, last: i64, length: usize) -> Option<std::ops::Range<usize>> {
    if last < first && first < 0 {
        return None;
    }
    let start = -i64::try_from(length).ok()?;
    part(first, last.max(start), length)
}

pub(crate) async fn getrange(call: &Call) -> Answered {
    let (key, words) = (call.words.key(1)?, &call.words);
    let (first, last) = (words.integer(2)?, words.integer(3)?);
    let text = call.store.text(&key).await?;
    let bytes = text.map_or_else(Bytes::new, |text| text.bytes);
    let part = text_part(first, last, bytes.len()).map(|part| bytes.slice(part));
    Ok(Reply::Bytes(part.unwrap_or_default()))
}

pub(crate) async fn incrby(call: &Call) -> Answered {
    add(call, call.words.integer(2)?).await
}

pub(crate) async fn decrby(call: &Call) -> Answered {
    let number = call.words.integer(2)?.checked_neg();
    let number = number.ok_or(Failure::known("ERR decrement would overflow"))?;
    add(call, number).await
}

/// Adds to the number at the command's key.
pub(crate) async fn add(call: &Call, number: i64) -> Answered {
    let (key, add) = (call.words.key(1)?, Change::Add(number));
    let answer = call.store.change(&key, add, Expiry::Keep).await?;
    sum_reply(answer.and_then(|answer| answer.value).as_ref())
}

/// Returns the result of an addition as an answer.
pub(super) fn sum_reply(sum: Option<&Scalar>) -> Answered {
    let sum = sum.and_then(|sum| numbers::integer(&sum.to_bytes()));
    sum.map(Reply::Integer).ok_or(Failure::NOT_AN_INTEGER)
}

pub(crate) async fn incrbyfloat(call: &Call) -> Answered {
    let (key, number) = (call.words.key(1)?, call.words.bytes(2));
    let added = call.store.rewrite(&key, |old| add_float(old, &number));
    added.await
}

/// Adds two numbers in text form. Returns the new text and the answer.
pub(super) fn add_float(
    old: Option<&Bytes>,
    number: &Bytes,
) -> Result<(Option<Bytes>, Reply), Failure> {
    let old = old.map_or(&b"0"[..], |old| &old[..]);
    let parse = |text: &[u8]| numbers::float(text).ok_or(Failure::NOT_A_FLOAT);
    let sum = parse(old)? + parse(number)?;
    if !sum.is_finite() {
        return Err(Failure::known(
            "ERR increment would produce NaN or Infinity",
        ));
    }
    let text = numbers::add_decimals(old, number);
    let text = Bytes::from(text.unwrap_or_else(|| numbers::write_plain(sum)));
    Ok((Some(text.clone()), Reply::Bytes(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_counted_from_either_end() {
        for (first, last, length, expected) in [
            (0, 3, 11, Some(0..4)),
            (0, -1, 11, Some(0..11)),
            (-4, -1, 11, Some(7..11)),
            (5, 3, 11, None),
            (5, 5_000, 11, Some(5..11)),
            (-5_000, 10_000, 11, Some(0..11)),
            (0, 0, 0, None),
            (i64::MIN, i64::MIN, 3, None),
            (i64::MAX, i64::MAX, 3, None),
        ] {
            assert_eq!(part(first, last, length), expected, "{first} {last}");
        }
    }

    #[test]
    fn numbers_are_added_as_people_write_them() {
        let sum = |old: &'static str, number: &'static str| {
            let (old, number) = (Bytes::from(old), Bytes::from(number));
            add_float(Some(&old), &number).map(|(text, _)| text.unwrap())
        };
        assert_eq!(sum("1.23", "0.77"), Ok("2".into()));
        assert_eq!(sum("0.1", "0.2"), Ok("0.3".into()));
        assert_eq!(sum("17179869184", "1.5"), Ok("17179869185.5".into()));
        assert_eq!(sum("1e22", "1e22"), Ok("20000000000000000000000".into()));
        assert_eq!(sum(" 1", "1"), Err(Failure::NOT_A_FLOAT));
        assert!(sum("0", "inf").is_err());
    }
}

//! Commands on the bits of strings; the highest bit of each byte comes first.

use std::ops::Range;

use bytes::Bytes;

use super::strings::{check_length, set_to, text_part};
use crate::call::Call;
use crate::failure::{Answered, Failure};
use crate::numbers;
use crate::reply::Reply;
use crate::store::{Change, Only, Step, at_once};

/// Offsets of bits that Redis allows.
const OFFSETS: Range<usize> = 0..1 << 32;

fn offset(call: &Call) -> Result<usize, Failure> {
    let offset = numbers::count(&call.words.bytes(2)).filter(|offset| OFFSETS.contains(offset));
    offset.ok_or(Failure::known(
        "ERR bit offset is not an integer or out of range",
    ))
}

/// Parses a bit, given as `0` or `1`.
fn bit(word: &[u8]) -> Result<bool, Failure> {
    match word {
        b"0" => Ok(false),
        b"1" => Ok(true),
        _ => Err(Failure::known("ERR bit is not an integer or out of range")),
    }
}

fn mask(offset: usize) -> u8 {
    0x80 >> (offset % 8)
}

fn is_set(bytes: &[u8], offset: usize) -> bool {
    let byte = bytes.get(offset / 8);
    byte.is_some_and(|byte| byte & mask(offset) != 0)
}

pub(crate) async fn setbit(call: &Call) -> Answered {
    let (key, offset) = (call.words.key(1)?, offset(call)?);
    let bit = bit(&call.words.bytes(3))?;
    let set = call.store.rewrite(&key, |old| {
        let old = old.map_or_default(|old| &old[..]);
        let length = old.len().max(offset / 8 + 1);
        check_length(&call.store, length)?;
        let was_set = Reply::flag(is_set(old, offset));
        let mut new = old.to_vec();
        new.resize(length, 0);
        if bit {
            new[offset / 8] |= mask(offset);
        } else {
            new[offset / 8] &= !mask(offset);
        }
        Ok((Some(new.into()), was_set))
    });
    set.await
}

pub(crate) async fn getbit(call: &Call) -> Answered {
    let (key, offset) = (call.words.key(1)?, offset(call)?);
    let text = call.store.text(&key).await?;
    let is_set = text.is_some_and(|text| is_set(&text.bytes, offset));
    Ok(Reply::flag(is_set))
}

/// Returns the range of bits from the first to the last position. The word at `at` says whether positions count bytes
/// or bits.
fn bits(
    call: &Call,
    at: usize,
    (first, last): (i64, i64),
    bytes: usize,
) -> Result<Option<Range<usize>>, Failure> {
    if call.words.len() > at + 1 {
        return Err(Failure::SYNTAX);
    }
    if call.words.is(at, "BIT") {
        return Ok(text_part(first, last, 8 * bytes));
    }
    if call.words.len() > at && !call.words.is(at, "BYTE") {
        return Err(Failure::SYNTAX);
    }
    let bytes = text_part(first, last, bytes);
    Ok(bytes.map(|bytes| 8 * bytes.start..8 * bytes.end))
}

/// Counts the bits that are set in the range, which must not be empty and must lie within the bytes.
fn count(bytes: &[u8], range: &Range<usize>) -> usize {
    let (first, last) = (range.start / 8, (range.end - 1) / 8);
    let ones: u32 = bytes[first..=last]
        .iter()
        .map(|byte| byte.count_ones())
        .sum();
    let before = u32::from(bytes[first]) >> (8 - range.start % 8);
    let after = u32::from(bytes[last]) & (0x7f >> ((range.end - 1) % 8));
    (ones - before.count_ones() - after.count_ones()) as usize
}

/// Finds the first bit of the range with this value.
fn find(bytes: &[u8], range: &Range<usize>, bit: bool) -> Option<usize> {
    let others = if bit { 0x00 } else { 0xff };
    let first = range.start / 8;
    let found = bytes.iter().enumerate().skip(first).find_map(|(at, byte)| {
        let counted = if at == first {
            0xff >> (range.start % 8)
        } else {
            0xff
        };
        let wanted = (byte ^ others) & counted;
        (wanted != 0).then(|| 8 * at + wanted.leading_zeros() as usize)
    });
    found.filter(|found| *found < range.end)
}

/// `BITCOUNT key [start end [BYTE|BIT]]`.
pub(crate) async fn bitcount(call: &Call) -> Answered {
    let places = match call.words.len() {
        2 => (0, -1),
        3 => return Err(Failure::SYNTAX),
        _ => (call.words.integer(2)?, call.words.integer(3)?),
    };
    let text = call.store.text(&call.words.key(1)?).await?;
    let bytes = text.map_or_else(Bytes::new, |text| text.bytes);
    let range = bits(call, 4, places, bytes.len())?;
    Ok(Reply::count(range.map_or(0, |range| count(&bytes, &range))))
}

/// `BITPOS key bit [start [end [BYTE|BIT]]]`.
pub(crate) async fn bitpos(call: &Call) -> Answered {
    let bit = bit(&call.words.bytes(2))?;
    let given = call.words.len();
    let first = if given > 3 { call.words.integer(3)? } else { 0 };
    let last = if given > 4 {
        call.words.integer(4)?
    } else {
        -1
    };
    let Some(text) = call.store.text(&call.words.key(1)?).await? else {
        return Ok(Reply::Integer(if bit { -1 } else { 0 }));
    };
    let Some(range) = bits(call, 5, (first, last), text.bytes.len())? else {
        return Ok(Reply::Integer(-1));
    };
    let found = find(&text.bytes, &range, bit);
    // If no end is given, all bits after the string count as 0.
    let behind = (!bit && given < 5).then_some(range.end);
    Ok(found.or(behind).map_or(Reply::Integer(-1), Reply::count))
}

/// `BITOP AND|OR|XOR|NOT destination key [key ...]`.
pub(crate) async fn bitop(call: &Call) -> Answered {
    let operation = call.words.bytes(1).to_ascii_uppercase();
    let is_not = operation == b"NOT";
    let combine: fn(u8, u8) -> u8 = match &operation[..] {
        b"AND" => |one, other| one & other,
        b"OR" | b"NOT" => |one, other| one | other,
        b"XOR" => |one, other| one ^ other,
        _ => return Err(Failure::SYNTAX),
    };
    if is_not && call.words.len() != 4 {
        return Err(Failure::known(
            "ERR BITOP NOT must be called with a single source key.",
        ));
    }
    let (key, keys) = (call.words.key(2)?, call.words.keys(3)?);
    let (store, until) = (&call.store, call.store.patience());
    loop {
        let mut steps = Vec::from_iter(store.unchanged_if_among(&key, &keys).await?);
        let texts = at_once(keys.iter().map(|key| store.text(key))).await?;
        let texts = texts
            .into_iter()
            .map(|text| text.map_or_else(Bytes::new, |it| it.bytes));
        let mut result = fold(&texts.collect::<Vec<_>>(), combine);
        if is_not {
            for byte in &mut result {
                *byte = !*byte;
            }
        }
        let length = result.len();
        let change = if result.is_empty() {
            Change::Delete
        } else {
            set_to(result.into(), Only::Always)
        };
        steps.push(Step::new(key.clone(), change).with_expiry(store.usual_expiry()));
        if store.update(steps).await?.is_some() {
            return Ok(Reply::count(length));
        }
        store.begin_again(until)?;
    }
}

/// Combines texts byte by byte, as if shorter ones ended in zeros. It takes as many steps as they have bytes together.
fn fold(texts: &[Bytes], combine: fn(u8, u8) -> u8) -> Vec<u8> {
    let mut result: Vec<u8> = Vec::new();
    for text in texts {
        let (common, more) = text.split_at(text.len().min(result.len()));
        for (byte, other) in result.iter_mut().zip(common) {
            *byte = combine(*byte, *other);
        }
        result.extend_from_slice(more);
    }
    // Zeros change only the result of AND, and one does as much as many.
    let shortest = texts.iter().map(Bytes::len).min().unwrap_or(0);
    for byte in &mut result[shortest..] {
        *byte = combine(*byte, 0);
    }
    result
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn texts_are_combined_as_if_they_ended_in_zeros(
            texts in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..5), 1..5),
        ) {
            let texts: Vec<Bytes> = texts.into_iter().map(Bytes::from).collect();
            let longest = texts.iter().map(Bytes::len).max().unwrap();
            let ways: [fn(u8, u8) -> u8; 3] = [|a, b| a & b, |a, b| a | b, |a, b| a ^ b];
            for combine in ways {
                let at = |at: usize| texts.iter().map(|text| *text.get(at).unwrap_or(&0)).reduce(combine);
                let expected: Vec<u8> = (0..longest).filter_map(at).collect();
                prop_assert_eq!(fold(&texts, combine), expected);
            }
        }

        #[test]
        fn bits_are_counted_and_found_one_by_one(
            bytes in proptest::collection::vec(any::<u8>(), 1..8),
            ends in any::<[proptest::sample::Index; 2]>(),
            bit in any::<bool>(),
        ) {
            let [one, other] = ends.map(|end| end.index(8 * bytes.len()));
            let range = one.min(other)..one.max(other) + 1;
            let is_wanted = |offset: &usize| is_set(&bytes, *offset) == bit;
            let ones = range.clone().filter(|offset| is_set(&bytes, *offset)).count();
            prop_assert_eq!(count(&bytes, &range), ones);
            prop_assert_eq!(find(&bytes, &range, bit), range.clone().find(is_wanted));
        }
    }
}

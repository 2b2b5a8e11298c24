//! Ids of list elements. They sort in list order, and a new one is computed without asking other owners.
//!
//! An id has one or more parts of 16 bytes: `number (8, big-endian) | lot (4) | place (4)`. Elements that are added
//! by one step have the same number and lot, and stay together whatever others add at the same time. An element that
//! is inserted where no number is free between its neighbours gets one more part than the left one.
//!
//! The numbers of pushed elements grow with the time, away from the middle. So elements lie in the order of their pushes
//! even if an owner adds some before it has heard of those that others added.
//!
//! This is a stored format.

use bytes::Bytes;

const PART_BYTES: usize = 16;

/// Limit for the number of parts of an id.
const MOST_PARTS: usize = 15;

/// Number of the first element of a list, or of the first one in a new part.
const MIDDLE: u64 = 1 << 63;

/// Distance between the numbers of elements that are added one after the other. It leaves room for later insertions.
const STRIDE: u64 = 1 << 16;

/// Distance of an end from the middle, for each millisecond since 1970.
const PER_MS: u64 = 1 << 20;

/// The lowest and the highest number in a list. New elements at its ends get numbers beyond them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    first: u64,
    last: u64,
}

impl Span {
    /// The span of a list without elements.
    pub const EMPTY: Self = Self {
        first: MIDDLE,
        last: MIDDLE,
    };

    /// Returns the span extended to include this element.
    #[must_use]
    pub fn and(self, id: &[u8]) -> Self {
        let Some(number) = number_of(id) else {
            return self;
        };
        Self {
            first: self.first.min(number),
            last: self.last.max(number),
        }
    }

    /// Returns ids for elements that are pushed to one end now, in the order of pushing: the last one is the outermost.
    pub fn beyond(self, is_left: bool, now_ms: u64, lot: u32, count: usize) -> Vec<Bytes> {
        let away = now_ms.saturating_mul(PER_MS);
        let number = if is_left {
            let beside = self.first.saturating_sub(STRIDE);
            beside.min(MIDDLE.saturating_sub(away))
        } else {
            let beside = self.last.saturating_add(STRIDE);
            beside.max(MIDDLE.saturating_add(away))
        };
        let mut ids = together(&[], number, lot, count);
        if is_left {
            ids.reverse();
        }
        ids
    }
}

/// Returns ids for elements between two others, in list order. If one of the two is `None`, they go to that end.
/// Returns `None` if no id is left there.
pub fn between(
    left: Option<&[u8]>,
    right: Option<&[u8]>,
    lot: u32,
    count: usize,
) -> Option<Vec<Bytes>> {
    let (mut left, mut right) = (left.unwrap_or_default(), right);
    let mut before = Vec::new();
    for _ in 0..MOST_PARTS {
        let low = number_of(left);
        let high = right.and_then(number_of);
        let number = match (low, high) {
            (None, None) => Some(MIDDLE),
            (Some(low), None) => low.checked_add(STRIDE),
            (None, Some(high)) => high.checked_sub(STRIDE),
            (Some(low), Some(high)) => {
                let half = high.saturating_sub(low) / 2;
                (half > 0).then_some(low + half.min(STRIDE))
            }
        };
        if let Some(number) = number {
            return Some(together(&before, number, lot, count));
        }
        // No number is free between them, so the id is continued after the left one's part.
        let (part, rest) = left.split_at_checked(PART_BYTES)?;
        right = right
            .and_then(|right| right.strip_prefix(part))
            .filter(|rest| !rest.is_empty());
        before.extend_from_slice(part);
        left = rest;
    }
    None
}

fn together(before: &[u8], number: u64, lot: u32, count: usize) -> Vec<Bytes> {
    let places = 0..u32::try_from(count).unwrap_or(u32::MAX);
    let id = |place: u32| {
        let mut id = Vec::with_capacity(before.len() + PART_BYTES);
        id.extend_from_slice(before);
        id.extend_from_slice(&number.to_be_bytes());
        id.extend_from_slice(&lot.to_be_bytes());
        id.extend_from_slice(&place.to_be_bytes());
        id.into()
    };
    places.map(id).collect()
}

/// Returns the number in the first part of an id.
fn number_of(id: &[u8]) -> Option<u64> {
    let (number, _) = id.split_first_chunk()?;
    Some(u64::from_be_bytes(*number))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    #[test]
    fn what_is_pushed_lies_beyond_all_others_and_stays_together() {
        let mut span = Span::EMPTY;
        let mut all = Vec::new();
        for (is_left, lot) in [(false, 7), (false, 3), (true, 9), (true, 1)] {
            let mut added = span.beyond(is_left, NOW_MS, lot, 3);
            span = added.iter().fold(span, |span, id| span.and(id));
            if is_left {
                added.reverse();
                drop(all.splice(0..0, added));
            } else {
                all.extend(added);
            }
        }
        assert!(all.is_sorted() && all.len() == 12);
        // Another owner that has not received the last push chooses the same number.
        let [mine, other] = [5, 6].map(|lot| span.beyond(false, NOW_MS, lot, 2));
        assert!(mine.last() < other.first());
    }

    #[test]
    fn what_is_pushed_later_lies_further_out_even_if_the_others_are_unknown() {
        let push = |span: Span, is_left, now_ms| span.beyond(is_left, now_ms, 0, 1).remove(0);
        let mut span = Span::EMPTY;
        for at in 0..100 {
            span = span.and(&push(span, at % 2 == 0, NOW_MS));
        }
        let [left, right] = [true, false].map(|is_left| push(Span::EMPTY, is_left, NOW_MS + 10));
        let wider = span.and(&left).and(&right);
        assert!(wider.first < span.first && wider.last > span.last);
    }

    proptest! {
        /// Each insertion is next to an existing element.
        #[test]
        fn what_is_inserted_lies_where_it_was_put(
            insertions in prop::collection::vec((any::<prop::sample::Index>(), 1..4_usize), 1..200),
        ) {
            let mut ids = between(None, None, 0, 1).unwrap();
            for (lot, (beside, count)) in (1..).zip(insertions) {
                let at = beside.index(ids.len() + 1);
                let left = at.checked_sub(1).map(|left| &ids[left][..]);
                let right = ids.get(at).map(|right| &right[..]);
                let Some(added) = between(left, right, lot, count) else {
                    continue;
                };
                drop(ids.splice(at..at, added));
                prop_assert!(ids.windows(2).all(|pair| pair[0] < pair[1]));
            }
        }
    }
}

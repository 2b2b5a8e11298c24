//! Marks partitions at other nodes that lack writes for which there is no hint: pure, and the keys of their records.
//!
//! Each mark has a number, and each further lost write gives it a new one. A comparison of replicas removes only the
//! mark that existed when it began.
//!
//! A mark also goes if its target ceases to own the partition. If this node has left the partition, its move brings the
//! target what it lacks, except for caches: the mark goes once the target has forgotten those.

use std::collections::BTreeMap;

use annulus_ring::{NodeId, PartitionId};
use uuid::Uuid;

/// Prefix of the marks' keys in `Space::Meta`. It is followed by `target (16) | partition (2, big-endian)`.
pub(super) const MARK_PREFIX: &[u8] = b"repair/";

/// What a mark is about: a target node, and a partition that lacks writes there.
pub(super) type Place = (NodeId, PartitionId);

/// Number of a mark. It changes with each further lost write, and is counted from the start of this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MarkNumber(u64);

/// The marks, with their latest numbers.
#[derive(Debug, Default)]
pub(super) struct Marks {
    numbers: BTreeMap<Place, u64>,
    /// The number that a place's mark had when the target forgot its caches there.
    forgotten: BTreeMap<Place, u64>,
    last: u64,
}

impl Marks {
    /// Marks a place after a lost write. Returns whether it had no mark before.
    pub(super) fn set(&mut self, place: Place) -> bool {
        self.last += 1;
        self.numbers.insert(place, self.last).is_none()
    }

    /// Returns the number of a place's mark; `None`: it has no mark.
    pub(super) fn number(&self, place: Place) -> Option<MarkNumber> {
        self.numbers.get(&place).copied().map(MarkNumber)
    }

    /// Removes the mark of a place whose writes up to this number are repaired. Returns `false` if the mark has a later
    /// number, and stays.
    pub(super) fn clear(&mut self, place: Place, until: MarkNumber) -> bool {
        let is_last = self.number(place) == Some(until);
        if is_last {
            self.numbers.remove(&place);
            self.forgotten.remove(&place);
        }
        is_last
    }

    /// Notes that the target forgot its caches at a place, because of the mark with this number.
    pub(super) fn forget_caches(&mut self, place: Place, because_of: MarkNumber) {
        if self.numbers.contains_key(&place) {
            self.forgotten.insert(place, because_of.0);
        }
    }

    /// Returns whether the target has forgotten its caches at a marked place since the last lost write.
    pub(super) fn has_forgotten_caches(&self, place: Place) -> bool {
        let forgotten = self.forgotten.get(&place);
        forgotten.is_some() && forgotten == self.numbers.get(&place)
    }

    /// Returns all places that have a mark.
    pub(super) fn places(&self) -> impl ExactSizeIterator<Item = Place> {
        self.numbers.keys().copied()
    }
}

/// Returns the key under which a place's mark is stored.
pub(super) fn mark_key((target, partition): Place) -> Vec<u8> {
    [MARK_PREFIX, target.0.as_bytes(), &partition.0.to_be_bytes()].concat()
}

/// Returns the place whose mark is stored under this key; `None`: the key is not that of a mark.
pub(super) fn read_mark(key: &[u8]) -> Option<Place> {
    let (target, partition) = key.strip_prefix(MARK_PREFIX)?.split_first_chunk::<16>()?;
    let partition = u16::from_be_bytes(partition.try_into().ok()?);
    Some((NodeId(Uuid::from_bytes(*target)), PartitionId(partition)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: Place = (NodeId(Uuid::from_u128(77)), PartitionId(513));

    #[test]
    fn a_mark_is_read_back() {
        assert_eq!(read_mark(&mark_key(PLACE)), Some(PLACE));
        assert_eq!(read_mark(b"vnode/ab"), None);
    }

    #[test]
    fn a_comparison_does_not_take_away_what_was_lost_while_it_went_on() {
        let mut marks = Marks::default();
        assert!(marks.set(PLACE));
        let begun = marks.number(PLACE).unwrap();
        assert!(!marks.set(PLACE), "it is marked already");
        assert!(!marks.clear(PLACE, begun), "there is a later loss");
        assert_eq!(marks.places().collect::<Vec<_>>(), [PLACE]);
        let again = marks.number(PLACE).unwrap();
        assert!(marks.clear(PLACE, again));
        assert_eq!(marks.places().len(), 0);
        assert!(marks.set(PLACE), "a new one");
        assert!(!marks.clear(PLACE, again), "which is not that of before");
    }

    #[test]
    fn caches_are_forgotten_once_for_each_mark() {
        let mut marks = Marks::default();
        marks.set(PLACE);
        let begun = marks.number(PLACE).unwrap();
        assert!(!marks.has_forgotten_caches(PLACE));
        marks.forget_caches(PLACE, begun);
        assert!(marks.has_forgotten_caches(PLACE), "a retry empties nothing");
        marks.set(PLACE);
        assert!(!marks.has_forgotten_caches(PLACE), "more was lost");
        marks.forget_caches(PLACE, begun);
        assert!(!marks.has_forgotten_caches(PLACE), "that was too early");
        marks.clear(PLACE, marks.number(PLACE).unwrap());
        assert!(marks.forgotten.is_empty());
    }
}

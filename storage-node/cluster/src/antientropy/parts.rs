//! Finds the differences between two owners in a leaf with very many keys, part by part: pure.
//!
//! This owner decides on the parts. The other one is sent the checksum of each, and lists its keys only if its own
//! checksum differs. The second look at a leaf covers only the parts that differed in the first. If very many keys
//! differ, the first look ends early, and a later one goes on from there.

use std::collections::{BTreeMap, VecDeque};

use annulus_replica::hash_tree::{KeySummary, Leaf, LeafKeys, LeafPart, PartRange, TheirPart};
use bytes::Bytes;

use super::exchange::{Name, Pair, differences};

/// The parts of each leaf that a later look is to cover.
pub(super) type Ahead = BTreeMap<Leaf, Vec<PartRange>>;

/// The keys that were gathered so far.
#[derive(Debug)]
pub(super) struct Parts {
    leaf: Leaf,
    /// What is still to be compared, in the order of the stored keys.
    left: VecDeque<PartRange>,
    differing: Vec<PartRange>,
    /// Approximate limit on the keys that are gathered from differing parts.
    most: usize,
    is_stuck: bool,
    is_damaged: bool,
    mine: Vec<KeySummary>,
    theirs: Vec<KeySummary>,
}

impl Parts {
    /// Begins with these parts, or else with the whole leaf. About `most` keys are gathered.
    pub(super) fn begin(leaf: Leaf, parts: Option<Vec<PartRange>>, most: usize) -> Self {
        let whole = PartRange {
            leaf,
            after: None,
            through: None,
        };
        Self {
            leaf,
            left: parts.unwrap_or_else(|| vec![whole]).into(),
            differing: Vec::new(),
            most,
            is_stuck: false,
            is_damaged: false,
            mine: Vec::new(),
            theirs: Vec::new(),
        }
    }

    /// Returns the range whose first keys are compared next; `None`: this look is finished.
    pub(super) fn next(&self) -> Option<PartRange> {
        let is_full = self.mine.len().max(self.theirs.len()) >= self.most;
        let is_over = self.is_damaged || self.is_stuck || is_full;
        self.left.front().filter(|_| !is_over).cloned()
    }

    /// Reports what both owners have there. `theirs` is `None` if it is the same.
    ///
    /// Only differences that `matters` accepts are gathered: nobody repairs the others.
    pub(super) fn compared(
        &mut self,
        mine: LeafPart,
        theirs: Option<TheirPart>,
        matters: impl Fn(&Name, &Pair) -> bool,
    ) {
        let Some(range) = self.left.pop_front() else {
            return;
        };
        let mut through = mine.last;
        let differing = theirs.map(|theirs| (theirs.keys, theirs.last));
        match (mine.keys, differing) {
            (Some(_), None) => {}
            (Some(mine), Some((Some(theirs), last))) => {
                // If the other owner has more keys there, it sent only the first ones, so the rest is compared next.
                through = last.or(through);
                self.differing.push(PartRange {
                    through: through.clone().or_else(|| range.through.clone()),
                    ..range.clone()
                });
                let is_told = |place: &Bytes| through.as_ref().is_none_or(|last| place <= last);
                let mine = mine.into_iter().filter(|(place, _)| is_told(place));
                let mut pairs = differences(mine.map(|(_, key)| key), theirs);
                pairs.retain(|name, pair| matters(name, pair));
                for (mine, theirs) in pairs.into_values() {
                    self.mine.extend(mine);
                    self.theirs.extend(theirs);
                }
            }
            (None, _) | (_, Some((None, _))) => self.is_damaged = true,
        }
        // Stops if the other owner's answers make no progress, so that this can't loop forever.
        self.is_stuck = through.is_some() && through <= range.after;
        if through.is_some() {
            self.left.push_front(PartRange {
                after: through,
                ..range
            });
        }
    }

    /// Returns the parts that differed, for the second look.
    pub(super) fn differing(&self) -> Vec<PartRange> {
        self.differing.clone()
    }

    /// Takes the parts that a finished look has left only because it has gathered enough; `None`: there are none.
    pub(super) fn take_rest(&mut self) -> Option<Vec<PartRange>> {
        let can_go_on = !self.is_damaged && !self.is_stuck && !self.left.is_empty();
        can_go_on.then(|| self.left.drain(..).collect())
    }

    /// Returns the keys of the differing parts as lists of the whole leaf. Parts that are equal are missing from both
    /// lists. The lists are still marked as crowded if there may be more differences, unless the rest was taken.
    pub(super) fn into_lists(self) -> (LeafKeys, LeafKeys) {
        let (leaf, is_crowded) = (self.leaf, !self.left.is_empty());
        let list = |keys| LeafKeys {
            leaf,
            is_crowded,
            keys: (!self.is_damaged).then_some(keys),
        };
        (list(self.mine), list(self.theirs))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use annulus_causality::VersionVector;
    use annulus_proto::model::{Key, KeyspaceName};
    use annulus_replica::storage::Sum;
    use proptest::prelude::*;

    use super::*;

    /// Most keys in one answer of the other owner.
    const MOST: usize = 4;

    const MOST_GATHERED: usize = 1_000;

    fn summary(key: u8) -> KeySummary {
        KeySummary {
            keyspace: KeyspaceName::kv(),
            key: Key::new(vec![key]).unwrap(),
            member: None,
            clock: VersionVector::new(),
            dots: Vec::new(),
        }
    }

    fn part(copy: &BTreeSet<u8>, range: &PartRange) -> LeafPart {
        let is_inside = |key: &&u8| {
            range.after.as_ref().is_none_or(|after| **key > after[0])
                && range.through.as_ref().is_none_or(|last| **key <= last[0])
        };
        let all: Vec<u8> = copy.iter().filter(is_inside).copied().collect();
        let keys = &all[..all.len().min(MOST)];
        let place = |key: &u8| Bytes::from(vec![*key]);
        LeafPart {
            keys: Some(keys.iter().map(|key| (place(key), summary(*key))).collect()),
            sum: Sum {
                hash: keys.iter().fold(0, |all, key| all ^ (1 << (key % 64))),
                keys: u32::try_from(keys.len()).unwrap(),
            },
            last: keys.last().filter(|_| all.len() > MOST).map(place),
            bytes: 0,
        }
    }

    /// Returns the keys that each owner lists, and the parts that differ.
    fn compare(
        mine: &BTreeSet<u8>,
        theirs: &BTreeSet<u8>,
        first: Option<Vec<PartRange>>,
    ) -> (Vec<u8>, Vec<u8>, Vec<PartRange>) {
        let mut parts = Parts::begin(Leaf::new(3).unwrap(), first, MOST_GATHERED);
        while let Some(range) = parts.next() {
            let here = part(mine, &range);
            let through = here.last.clone().or_else(|| range.through.clone());
            let there = part(theirs, &PartRange { through, ..range });
            // As in `tree_wire::part`: the sum of a beginning says nothing of the rest.
            let differs = there.sum != here.sum || there.last.is_some();
            let keys = there
                .keys
                .map(|keys| keys.into_iter().map(|(_, key)| key).collect());
            let last = there.last;
            parts.compared(here, differs.then_some(TheirPart { keys, last }), |_, _| {
                true
            });
        }
        let differing = parts.differing();
        let (mine, theirs) = parts.into_lists();
        assert!(!mine.is_crowded && !theirs.is_crowded);
        let names = |list: LeafKeys| {
            let keys = list.keys.unwrap().into_iter();
            keys.map(|key| key.key.as_bytes()[0]).collect()
        };
        (names(mine), names(theirs), differing)
    }

    proptest! {
        #[test]
        fn what_differs_is_found_and_each_key_once(
            mine in prop::collection::btree_set(0..64_u8, 0..40),
            theirs in prop::collection::btree_set(0..64_u8, 0..40),
        ) {
            let (here, there, mut differing) = compare(&mine, &theirs, None);
            let found: BTreeSet<u8> = here.iter().copied().collect();
            prop_assert_eq!(found.len(), here.len());
            let told: BTreeSet<u8> = there.iter().copied().collect();
            prop_assert_eq!(told.len(), there.len());
            let expected: Vec<_> = mine.symmetric_difference(&theirs).collect();
            let listed: Vec<_> = found.symmetric_difference(&told).collect();
            prop_assert_eq!(listed, expected);
            let again = compare(&mine, &theirs, Some(differing.clone()));
            // An equal part is listed in the first look if the other owner has more keys behind it.
            differing.retain(|range| part(&mine, range).sum != part(&theirs, range).sum);
            prop_assert_eq!(again, (here, there, differing));
        }

        #[test]
        fn the_second_look_finds_what_still_differs_in_the_same_parts(
            mine in prop::collection::btree_set(0..64_u8, 0..40),
            lost in 0..64_u8,
            new in prop::collection::btree_set(0..64_u8, 0..20),
        ) {
            let mut theirs = mine.clone();
            prop_assume!(theirs.remove(&lost));
            let (_, _, differing) = compare(&mine, &theirs, None);
            let both = |copy: BTreeSet<u8>| &copy | &(&new - &BTreeSet::from([lost]));
            let (here, there, _) = compare(&both(mine), &both(theirs), Some(differing));
            let (here, there) = (BTreeSet::from_iter(here), BTreeSet::from_iter(there));
            prop_assert_eq!(&here - &there, BTreeSet::from([lost]));
            prop_assert!(there.is_subset(&here) && here.len() <= MOST);
        }
    }

    #[test]
    fn what_only_the_other_has_does_not_keep_a_leaving_owner_from_finishing() {
        let mut parts = Parts::begin(Leaf::new(3).unwrap(), None, MOST_GATHERED);
        let member = |number: usize| KeySummary {
            key: Key::new(number.to_string()).unwrap(),
            ..summary(0)
        };
        for last in [Some(Bytes::from(vec![1])), None] {
            let mine = part(&BTreeSet::from([7]), &parts.next().unwrap());
            let keys = Some(
                (0..MOST_GATHERED)
                    .map(|number| member(number + 10))
                    .collect(),
            );
            let is_given = |_: &Name, pair: &Pair| pair.0.is_some();
            parts.compared(mine, Some(TheirPart { keys, last }), is_given);
        }
        let (mine, theirs) = parts.into_lists();
        assert!(!mine.is_crowded);
        assert_eq!(
            (mine.keys, theirs.keys),
            (Some(vec![summary(7)]), Some(vec![]))
        );
    }

    #[test]
    fn damage_and_answers_that_lead_nowhere_end_it() {
        let all: BTreeSet<u8> = (0..20).collect();
        let begin = || Parts::begin(Leaf::new(3).unwrap(), None, MOST_GATHERED);
        let range = begin().next().unwrap();
        let mut damaged = begin();
        let (keys, last) = (None, None);
        damaged.compared(
            part(&all, &range),
            Some(TheirPart { keys, last }),
            |_, _| true,
        );
        assert_eq!((damaged.next(), damaged.take_rest()), (None, None));
        assert_eq!(damaged.into_lists().0.keys, None);
        let mut circling = begin();
        for _ in 0..2 {
            let theirs = TheirPart {
                keys: Some(vec![summary(1)]),
                last: Some(vec![1].into()),
            };
            circling.compared(part(&all, &range), Some(theirs), |_, _| true);
        }
        assert_eq!((circling.next(), circling.take_rest()), (None, None));
        assert!(circling.into_lists().0.is_crowded, "there may be more");
    }
}

//! Remembers where a vnode has records that may be reclaimed, now or later, so that scans skip the rest. Pure.
//!
//! A vnode is divided into 4,096 stretches of leaves. Writes and scans mark the stretches of such records, and a scan
//! reads those that were marked since the one before it began. Nothing of this is stored: after a start, all are marked.
//!
//! Invariant: a mark ends only with a scan that began after it was made, and has reached the end of the vnode.

use crate::hash_tree::{LEAVES, Leaf};

/// Number of stretches in a vnode. With two million records, each has as many as a page of a scan.
const STRETCHES: u32 = 4096;

/// Number of leaves in a stretch.
const STRETCH_LEAVES: u32 = LEAVES / STRETCHES;

/// A bit for each stretch.
type Marks = [u64; WORDS];
const WORDS: usize = (STRETCHES / u64::BITS) as usize;

/// The marked stretches of a vnode.
#[derive(Debug)]
pub(super) struct Reclaimable {
    /// Marks that were made since the latest scan began.
    new: Marks,
    /// Earlier marks, which end with that scan.
    old: Marks,
}

impl Reclaimable {
    /// Marks the whole vnode.
    pub(super) fn anywhere() -> Self {
        Self {
            new: [u64::MAX; WORDS],
            old: [0; WORDS],
        }
    }

    /// Marks the stretch of a leaf. A scan must be able to see the record by now.
    pub(super) fn mark(&mut self, leaf: Leaf) {
        let (word, bit) = position(leaf);
        self.new[word] |= 1 << bit;
    }

    /// Notes that a scan begins. The one before it may have ended early.
    pub(super) fn scan_begins(&mut self) {
        for (old, new) in self.old.iter_mut().zip(&mut self.new) {
            *old |= std::mem::take(new);
        }
    }

    /// Returns the first leaf of the next marked stretch, which may be that of `from`; `None`: none is left.
    pub(super) fn next(&self, from: Leaf) -> Option<Leaf> {
        let (first, bit) = position(from);
        let mut words = (0_u32..).zip(self.old.iter().zip(&self.new)).skip(first);
        let mut not_passed = u64::MAX << bit;
        words.find_map(|(word, (old, new))| {
            let marks = (old | new) & std::mem::replace(&mut not_passed, u64::MAX);
            Leaf::new((word * u64::BITS + marks.lowest_one()?) * STRETCH_LEAVES)
        })
    }

    /// Notes that the scan has read all marked stretches.
    pub(super) fn scan_ends(&mut self) {
        self.old = [0; WORDS];
    }
}

/// Returns the word and the bit of a leaf's stretch.
fn position(leaf: Leaf) -> (usize, u32) {
    let stretch = leaf.number() / STRETCH_LEAVES;
    ((stretch / u64::BITS) as usize, stretch % u64::BITS)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn leaf(number: u32) -> Leaf {
        Leaf::new(number).unwrap()
    }

    fn nowhere() -> Reclaimable {
        let mut reclaimable = Reclaimable::anywhere();
        reclaimable.scan_begins();
        reclaimable.scan_ends();
        reclaimable
    }

    #[test]
    fn a_mark_ends_with_a_whole_scan_that_began_after_it() {
        let (mut reclaimable, [first, marked]) = (nowhere(), [0, 128].map(leaf));
        reclaimable.scan_begins();
        reclaimable.mark(marked);
        reclaimable.scan_ends();
        assert_eq!(reclaimable.next(first), Some(marked), "it came later");
        reclaimable.scan_begins();
        reclaimable.scan_begins();
        assert_eq!(reclaimable.next(first), Some(marked), "one ended early");
        reclaimable.scan_ends();
        assert_eq!(reclaimable.next(first), None);
    }

    proptest! {
        #[test]
        fn the_next_stretch_is_the_first_marked_one_that_was_not_passed(
            marked in prop::collection::vec(0..LEAVES, 0..300),
            from in 0..LEAVES,
        ) {
            let mut reclaimable = nowhere();
            for number in &marked {
                reclaimable.mark(leaf(*number));
            }
            let start = |number: u32| number - number % STRETCH_LEAVES;
            let starts: BTreeSet<_> = marked.into_iter().map(start).collect();
            let expected = starts.range(start(from)..).next().copied();
            prop_assert_eq!(reclaimable.next(leaf(from)), expected.map(leaf));
        }
    }
}

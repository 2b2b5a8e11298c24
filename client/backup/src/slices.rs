//! Decides which parts of a partition must be read, by comparing the checksums of its copies with the last backup.
//! Pure.
//!
//! Copies with equal checksums have the same keys in the same versions. So if all copies agree, one of them is read; if
//! they also agree with a page of an earlier backup, none is.

use std::ops::Range;

use annulus_proto::admin::v1::SliceSum;
use serde::{Deserialize, Serialize};

use crate::format::Page;
use crate::mistake::Mistake;

/// Number of slices of a partition.
pub(crate) const SLICES: u32 = 4096;

/// Checksum and number of a set of keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sum {
    /// XOR of the hashes of all keys.
    pub(crate) hash: u64,
    pub(crate) keys: u64,
}

impl Sum {
    /// Combines two disjoint sets of keys.
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            hash: self.hash ^ other.hash,
            keys: self.keys + other.keys,
        }
    }
}

/// Checksums of a partition's slices, as reported by its copies.
#[derive(Debug)]
pub(crate) struct Slices(Vec<Slice>);

#[derive(Debug, Clone, Copy)]
struct Slice {
    /// Checksum from the first copy.
    sum: Sum,
    /// Whether all copies have the same checksum.
    is_agreed: bool,
}

/// A part of a partition in the new backup.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// A page that is reused from an earlier backup.
    Kept(Page),
    /// Slices that must be read from the nodes.
    Read(Range<u32>),
}

impl Slices {
    /// Combines the reports of these copies.
    pub(crate) fn told_by(copies: &[Vec<SliceSum>]) -> Self {
        let copies: Vec<Vec<Sum>> = copies.iter().map(|told| sums(told)).collect();
        let slice = |at: usize| {
            let mut told = copies.iter().map(|sums| sums[at]);
            let sum = told.next().unwrap_or_default();
            Slice {
                sum,
                is_agreed: told.all(|other| other == sum),
            }
        };
        Self((0..SLICES as usize).map(slice).collect())
    }

    /// Returns the checksum of these slices; `None`: copies differ.
    pub(crate) fn agreed(&self, slices: &Range<u32>) -> Option<Sum> {
        let slices = self.among(slices);
        let sums = slices.iter().map(|slice| slice.sum);
        let are_agreed = slices.iter().all(|slice| slice.is_agreed);
        are_agreed.then(|| sums.fold(Sum::default(), Sum::plus))
    }

    /// Plans the parts of the new backup from the slice `first` on. Pages of an earlier backup are reused if they exist
    /// and match all copies; the rest is read in pages of about the given number of keys.
    pub(crate) fn plan(
        &self,
        first: u32,
        earlier: Vec<Page>,
        is_there: impl Fn(&Page) -> bool,
        page_keys: u64,
    ) -> Vec<Part> {
        let (mut parts, mut planned) = (Vec::new(), first);
        for page in earlier {
            let is_next = planned <= page.slices.start && page.slices.end <= SLICES;
            if is_next && !page.slices.is_empty() && self.has(&page) && is_there(&page) {
                self.read(&(planned..page.slices.start), page_keys, &mut parts);
                planned = page.slices.end;
                parts.push(Part::Kept(page));
            }
        }
        self.read(&(planned..SLICES), page_keys, &mut parts);
        parts
    }

    /// Returns whether all copies match the page.
    fn has(&self, page: &Page) -> bool {
        let by_count = Mistake::ReusedByCount.is_made();
        let mut sums = page.sum.zip(self.agreed(&page.slices)).into_iter();
        sums.any(|(then, now)| then == now || (by_count && then.keys == now.keys))
    }

    fn read(&self, slices: &Range<u32>, page_keys: u64, parts: &mut Vec<Part>) {
        let (mut first, mut keys) = (slices.start, 0);
        for (slice, at) in self.among(slices).iter().zip(slices.clone()) {
            if keys > 0 && keys + slice.sum.keys > page_keys {
                parts.push(Part::Read(first..at));
                (first, keys) = (at, 0);
            }
            keys += slice.sum.keys;
        }
        if first < slices.end {
            parts.push(Part::Read(first..slices.end));
        }
    }

    fn among(&self, slices: &Range<u32>) -> &[Slice] {
        &self.0[slices.start as usize..slices.end as usize]
    }
}

/// Returns the checksums of all slices, including those that hold no keys.
fn sums(told: &[SliceSum]) -> Vec<Sum> {
    let mut sums = vec![Sum::default(); SLICES as usize];
    for slice in told {
        if let Some(sum) = sums.get_mut(slice.slice as usize) {
            *sum = Sum {
                hash: slice.hash,
                keys: slice.keys.into(),
            };
        }
    }
    sums
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn told(slices: &[(u32, u64, u32)]) -> Vec<SliceSum> {
        let slice = |&(slice, hash, keys)| SliceSum { slice, hash, keys };
        slices.iter().map(slice).collect()
    }

    fn page(slices: Range<u32>, hash: u64, keys: u64) -> Page {
        Page {
            slices,
            sum: Some(Sum { hash, keys }),
            keys: BTreeMap::new(),
            objects: Vec::new(),
        }
    }

    #[test]
    fn pages_that_hold_what_all_copies_do_are_kept() {
        let copy = told(&[(1, 0b01, 10), (2, 0b10, 10), (3000, 7, 5)]);
        let slices = Slices::told_by(&[copy.clone(), copy]);
        let earlier = vec![page(0..2000, 0b11, 20), page(2000..4096, 6, 5)];
        let parts = slices.plan(0, earlier.clone(), |_| true, 100);
        let expected = [Part::Kept(earlier[0].clone()), Part::Read(2000..4096)];
        assert_eq!(parts, expected);
        let parts = slices.plan(0, earlier, |_| false, 100);
        assert_eq!(parts, [Part::Read(0..4096)], "their objects are gone");
    }

    #[test]
    fn where_copies_differ_nothing_is_kept() {
        let one = told(&[(1, 1, 1), (9, 9, 1)]);
        let other = told(&[(1, 1, 1)]);
        let slices = Slices::told_by(&[one, other]);
        let sum = Sum { hash: 1, keys: 1 };
        assert_eq!(slices.agreed(&(0..9)), Some(sum));
        assert_eq!(slices.agreed(&(0..10)), None);
        let earlier = vec![page(0..9, 1, 1), page(9..4096, 9, 1)];
        let parts = slices.plan(0, earlier.clone(), |_| true, 100);
        assert_eq!(parts, [Part::Kept(earlier[0].clone()), Part::Read(9..4096)]);
    }

    #[test]
    fn what_is_read_is_cut_into_pages() {
        let copy = told(&[(0, 1, 60), (5, 1, 60), (6, 1, 300), (7, 1, 1)]);
        let parts = Slices::told_by(&[copy]).plan(0, Vec::new(), |_| true, 100);
        let expected = [0..5, 5..6, 6..7, 7..4096].map(Part::Read);
        assert_eq!(parts, expected);
    }

    proptest! {
        #[test]
        fn parts_are_the_whole_partition_whatever_an_earlier_list_says(
            copy in prop::collection::vec((0..5000_u32, any::<u64>(), 0..50_u32), 0..50),
            earlier in prop::collection::vec((0..5000_u32, 0..5000_u32, any::<bool>()), 0..20),
            page_keys in 1..200_u64,
        ) {
            let slices = Slices::told_by(&[told(&copy)]);
            let page_of = |(start, end, is_right): (u32, u32, bool)| {
                let mut page = page(start..end, 1, 1);
                if is_right && start < end && end <= SLICES {
                    let sums = slices.among(&page.slices).iter().map(|slice| slice.sum);
                    page.sum = Some(sums.fold(Sum::default(), Sum::plus));
                }
                page
            };
            let earlier = earlier.into_iter().map(page_of).collect();
            let mut next = 0;
            for part in slices.plan(0, earlier, |_| true, page_keys) {
                let slices = match part {
                    Part::Kept(page) => page.slices,
                    Part::Read(slices) => slices,
                };
                prop_assert_eq!(slices.start, next);
                prop_assert!(slices.start < slices.end);
                next = slices.end;
            }
            prop_assert_eq!(next, SLICES);
        }
    }
}

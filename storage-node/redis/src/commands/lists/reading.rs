//! Reads a list from one end, no further than needed. What is passed over takes no memory.

use annulus_proto::model::Key;
use bytes::Bytes;

use crate::failure::Failure;
use crate::store::{Kind, Member, Pages, Start, Store, check_size};

/// Fewest elements in a page of a search for a value. Pages then grow with what has been read.
const FIRST_PAGE: usize = 128;

fn pages<'a>(store: &'a Store, key: &'a Key, backwards: bool) -> Pages<'a> {
    let after = None;
    store.pages(key, Kind::List, Start { after, backwards })
}

/// Reads `wanted` elements from one end after skipping the first ones. Returns them in the list's order.
pub(super) async fn from_end(
    store: &Store,
    key: &Key,
    backwards: bool,
    mut skipped: usize,
    wanted: usize,
) -> Result<Vec<Member>, Failure> {
    let (mut pages, mut found) = (pages(store, key, backwards), Vec::new());
    while let Some(page) = pages
        .next(skipped.saturating_add(wanted - found.len()))
        .await?
    {
        let passed = skipped.min(page.len());
        skipped -= passed;
        found.extend(page.into_iter().skip(passed).take(wanted - found.len()));
        if found.is_empty() {
            store.drop_rooms(); // the answer has none of the skipped elements
        }
        check_size(found.len())?;
    }
    if backwards {
        found.reverse();
    }
    Ok(found)
}

/// Says which elements a command wants to change or to locate.
#[derive(Clone, Copy)]
pub(super) struct Search<'a> {
    /// The value that matches; `None`: any.
    pub(super) value: Option<&'a Bytes>,
    /// Whether to begin at the right end.
    pub(super) backwards: bool,
    /// Most elements to look at.
    pub(super) within: usize,
    /// Number of matches to pass over.
    pub(super) skipped: usize,
    /// Most matches to return.
    pub(super) most: usize,
    /// Whether to read on to the other end if anything is found, so that [`Found::read`] is the list's length.
    pub(super) measures: bool,
}

/// The result of a search.
#[derive(Default)]
pub(super) struct Found {
    pub(super) places: Vec<Place>,
    /// Number of elements that were read.
    pub(super) read: usize,
}

/// An element without its value.
pub(super) struct Place {
    /// Position from the end where the search began.
    pub(super) at: usize,
    pub(super) id: Bytes,
    pub(super) version: u64,
}

impl<'a> Search<'a> {
    pub(super) const ALL: Self = Self {
        value: None,
        backwards: false,
        within: usize::MAX,
        skipped: 0,
        most: usize::MAX,
        measures: false,
    };

    pub(super) fn equal_to(value: &'a Bytes) -> Self {
        Self {
            value: Some(value),
            ..Self::ALL
        }
    }

    /// Finds the matches, in the order in which they are met.
    pub(super) async fn run(self, store: &Store, key: &Key) -> Result<Found, Failure> {
        let mut pages = pages(store, key, self.backwards);
        let (mut found, mut matches) = (Found::default(), 0);
        while let Some(page) = pages.next(self.next_page(&found)).await? {
            for (element, at) in page.iter().zip(found.read..self.within) {
                if self.value.is_some_and(|it| element.value.to_bytes() != it) {
                    continue;
                }
                matches += 1;
                if matches > self.skipped && found.places.len() < self.most {
                    found.places.push(Place {
                        at,
                        id: Bytes::copy_from_slice(&element.id), // it shares its memory with the page
                        version: element.version,
                    });
                }
            }
            found.read += page.len();
            store.keep_only(found.places.len(), 0)?;
        }
        Ok(found)
    }

    /// Returns how many elements to read next; 0 if the search is over.
    fn next_page(&self, found: &Found) -> usize {
        if self.measures && !found.places.is_empty() {
            return usize::MAX;
        }
        let missing = self.most - found.places.len();
        if missing == 0 {
            return 0;
        }
        let allowed = self.within.saturating_sub(found.read);
        missing.max(found.read).max(FIRST_PAGE).min(allowed)
    }
}

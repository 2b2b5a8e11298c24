//! Cursors of scans: where the next page begins. No I/O.
//!
//! Keys are ordered by their tokens, members by their ids; both are 64 bits that are unrelated to the name. A cursor
//! consists of the upper 53 of these bits and is never 0, so that clients that store numbers as floating point return
//! it unchanged. Entries that share these bits with the end of a page are left for the next page, so nothing is shown
//! twice or skipped.

use bytes::Bytes;

use super::failure::Failure;

/// Number of lower bits that a cursor omits.
const LEFT_OUT: u32 = 11;

/// Start of a page: the scan continues after this position, or from the beginning if it is `None`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cursor(Option<u64>);

impl Cursor {
    /// Parses the cursor that a client sends; 0 starts a scan.
    pub(super) fn read(text: &[u8]) -> Result<Self, Failure> {
        let number = std::str::from_utf8(text).ok();
        let number = number.and_then(|text| text.parse::<u64>().ok());
        let number = number.ok_or(Failure::known("ERR invalid cursor"))?;
        let first = number.saturating_sub(1).min(u64::MAX >> LEFT_OUT) << LEFT_OUT;
        Ok(Self(first.checked_sub(1)))
    }

    /// Returns the position after which the scan continues; `None` for the beginning.
    pub(super) fn after(self) -> Option<u64> {
        self.0
    }

    /// Returns the same position as the id of a member.
    pub(super) fn after_id(self) -> Option<Bytes> {
        let id = |place: u64| [place.to_be_bytes(), [u8::MAX; 8]].concat();
        self.0.map(|place| id(place).into())
    }
}

/// Cuts a page to complete cursor steps, and returns the cursor for the client; 0 if the scan is finished. The page is
/// ordered by position, and complete up to `through`. Entries that may share the cursor's bits with later ones are left
/// for the next page.
///
/// A page whose entries all share one cursor value is returned whole, or the scan would make no progress. Ask for at
/// least two entries.
pub(super) fn end_page<T>(page: &mut Vec<(u64, T)>, through: Option<u64>) -> u64 {
    let Some(through) = through else {
        return 0;
    };
    let next = through >> LEFT_OUT;
    let complete = page.partition_point(|(place, _)| place >> LEFT_OUT < next);
    if complete > 0 || page.is_empty() {
        page.truncate(complete);
        return next + 1;
    }
    if next == u64::MAX >> LEFT_OUT {
        0
    } else {
        next + 2
    }
}

/// Returns the position of a member from its id.
pub(super) fn place(id: &[u8]) -> u64 {
    let first = id.first_chunk().copied().unwrap_or_default();
    u64::from_be_bytes(first)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// Runs a whole scan over these positions, with pages of this size.
    fn scan(places: &BTreeSet<u64>, limit: usize) -> Vec<u64> {
        let (mut shown, mut cursor) = (Vec::new(), 0);
        loop {
            let after = Cursor::read(cursor.to_string().as_bytes()).unwrap().after();
            let rest = places.iter().copied();
            let mut rest = rest.filter(|place| after.is_none_or(|after| *place > after));
            let mut page: Vec<_> = rest.by_ref().take(limit).map(|place| (place, ())).collect();
            let through = rest.next().and(page.last()).map(|(place, ())| *place);
            cursor = end_page(&mut page, through);
            assert!(cursor <= 1 << 53, "floating-point numbers hold it");
            shown.extend(page.into_iter().map(|(place, ())| place));
            if cursor == 0 {
                return shown;
            }
        }
    }

    proptest! {
        #[test]
        fn a_scan_shows_all_there_is_once(places in any::<BTreeSet<u64>>(), limit in 2_usize..10) {
            let all: Vec<_> = places.iter().copied().collect();
            prop_assert_eq!(scan(&places, limit), all);
        }
    }

    #[test]
    fn the_ends_are_places_like_all_others() {
        let places = BTreeSet::from([0, 1 << 40, u64::MAX]);
        assert_eq!(scan(&places, 2), [0, 1 << 40, u64::MAX]);
    }

    #[test]
    fn what_is_no_cursor_is_refused() {
        for text in ["", "-1", "x", "18446744073709551616"] {
            assert!(Cursor::read(text.as_bytes()).is_err(), "{text}");
        }
        let last = Cursor::read(b"18446744073709551615").unwrap();
        assert_eq!(last.after_id().unwrap()[8..], [u8::MAX; 8]);
    }
}

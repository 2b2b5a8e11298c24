//! Counts a vnode's tombstones: deleted keys whose records are still kept. Its hash tree counts them like all other
//! keys. Pure.
//!
//! A new vnode has none, and its committer counts from then on. After a restart the first scan of the whole vnode
//! counts them; keys that are written meanwhile are counted if the scan has already passed them. Only if a write
//! falls into the page that is being read, nobody can tell whether the page contains it: such a count is marked as
//! rough until the next scan, and does not replace an exact one. Scans skip no tombstone (`reclaimable`).

use annulus_causality::KeyState;
use bytes::Bytes;

use super::record::Record;

/// A number of keys, and their size in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amount {
    pub keys: u64,
    pub bytes: u64,
}

impl Amount {
    pub fn add(&mut self, other: Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
    }

    /// Returns what a key adds to the count: nothing if it has a value or no record.
    fn of_deleted(stored_key: &[u8], state: Option<&KeyState>) -> Self {
        let Some(state) = state.filter(|state| state.ended_at_ms().is_some()) else {
            return Self::default();
        };
        let record = Record::of(stored_key, state);
        Self {
            keys: 1,
            bytes: (stored_key.len() + record.bytes().len()) as u64,
        }
    }

    fn change(&mut self, change: &Change) {
        self.add(change.now);
        self.keys = self.keys.saturating_sub(change.before.keys);
        self.bytes = self.bytes.saturating_sub(change.before.bytes);
    }
}

/// A change of a key that is a tombstone now or was one before.
#[derive(Debug, Clone)]
pub(super) struct Change {
    key: Bytes,
    before: Amount,
    now: Amount,
}

impl Change {
    /// Describes a write; `None`: no tombstone is involved. A state of `None` means no record.
    pub(super) fn of(
        stored_key: &Bytes,
        before: Option<&KeyState>,
        now: Option<&KeyState>,
    ) -> Option<Self> {
        let before = Amount::of_deleted(stored_key, before);
        let now = Amount::of_deleted(stored_key, now);
        (before.keys + now.keys > 0).then(|| Self {
            key: stored_key.clone(),
            before,
            now,
        })
    }
}

/// The count of a vnode's tombstones.
#[derive(Debug, Default)]
pub(super) struct DeletedKeys {
    /// The count; `None` before the first scan has ended.
    counted: Option<Amount>,
    is_rough: bool,
    scan: Option<Scan>,
}

/// A scan in progress.
#[derive(Debug, Default)]
struct Scan {
    found: Amount,
    /// The last key of the pages that were read; empty before the first page.
    until: Bytes,
    /// The lowest key after `until` that was written since the next page began to be read.
    written: Option<Bytes>,
    is_rough: bool,
}

impl DeletedKeys {
    /// Creates the count of a vnode without keys.
    pub(super) fn none() -> Self {
        Self {
            counted: Some(Amount::default()),
            ..Self::default()
        }
    }

    /// Returns the count so far.
    pub(super) fn amount(&self) -> Amount {
        self.counted.unwrap_or_default()
    }

    /// Returns whether the count is complete and exact.
    pub(super) fn is_exact(&self) -> bool {
        self.counted.is_some() && !self.is_rough
    }

    /// Applies writes that are in the log, in their order.
    pub(super) fn changed(&mut self, changes: &[Change]) {
        for change in changes {
            if let Some(counted) = &mut self.counted {
                counted.change(change);
            }
            let Some(scan) = &mut self.scan else { continue };
            if change.key <= scan.until {
                scan.found.change(change);
            } else if scan
                .written
                .as_ref()
                .is_none_or(|first| change.key < *first)
            {
                scan.written = Some(change.key.clone());
            }
        }
    }

    /// Notes that a scan of the whole vnode is about to read a page; `is_first`: the first one.
    pub(super) fn page_begins(&mut self, is_first: bool) {
        if is_first {
            self.scan = Some(Scan::default());
        } else if let Some(scan) = &mut self.scan {
            scan.written = None;
        }
    }

    /// Adds the tombstones of the page that was read. `last` is the page's last key; `None`: the scan has ended.
    pub(super) fn page_read(&mut self, found: Amount, last: Option<&Bytes>) {
        let Some(scan) = &mut self.scan else { return };
        scan.found.add(found);
        let is_in_page = |written: &Bytes| last.is_none_or(|last| written <= last);
        scan.is_rough |= scan.written.as_ref().is_some_and(is_in_page);
        if let Some(last) = last {
            scan.until = last.clone();
            return;
        }
        if self.counted.is_none() || self.is_rough || !scan.is_rough {
            (self.counted, self.is_rough) = (Some(scan.found), scan.is_rough);
        }
        self.scan = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn amount(keys: u64) -> Amount {
        Amount {
            keys,
            bytes: 10 * keys,
        }
    }

    fn change(key: &'static str, before: u64, now: u64) -> Change {
        Change {
            key: Bytes::from_static(key.as_bytes()),
            before: amount(before),
            now: amount(now),
        }
    }

    /// Reads a page that ends with the key `last`, while these changes are written.
    fn page(deleted: &mut DeletedKeys, found: u64, last: &'static str, meanwhile: &[Change]) {
        deleted.page_begins(deleted.scan.is_none());
        deleted.changed(meanwhile);
        let last = (!last.is_empty()).then(|| Bytes::from_static(last.as_bytes()));
        deleted.page_read(amount(found), last.as_ref());
    }

    #[test]
    fn a_scan_counts_what_a_restart_has_forgotten_and_what_is_written_meanwhile() {
        let mut deleted = DeletedKeys::default();
        deleted.changed(&[change("a", 0, 1)]);
        assert_eq!((deleted.amount(), deleted.is_exact()), (amount(0), false));
        page(&mut deleted, 3, "f", &[]);
        // Two keys that are deleted, one that is written again, and one that the scan has not reached.
        let written = [change("b", 0, 1), change("c", 0, 1), change("a", 1, 0)];
        deleted.changed(&written);
        deleted.changed(&[change("x", 0, 1)]);
        page(&mut deleted, 2, "z", &[change("d", 0, 1)]);
        page(&mut deleted, 0, "", &[]);
        assert_eq!((deleted.amount(), deleted.is_exact()), (amount(7), true));
        deleted.changed(&[change("a", 0, 1), change("b", 1, 0), change("c", 1, 0)]);
        assert_eq!(deleted.amount(), amount(6));
    }

    #[test]
    fn a_rough_count_replaces_none_that_is_exact_and_lasts_until_the_next_scan() {
        let mut deleted = DeletedKeys::default();
        let in_page = [change("e", 0, 1)];
        page(&mut deleted, 4, "f", &in_page);
        page(&mut deleted, 0, "", &[]);
        assert_eq!((deleted.amount(), deleted.is_exact()), (amount(4), false));
        page(&mut deleted, 5, "f", &[change("g", 0, 1)]);
        page(&mut deleted, 1, "g", &[]);
        page(&mut deleted, 0, "", &[]);
        assert_eq!((deleted.amount(), deleted.is_exact()), (amount(6), true));
        page(&mut deleted, 6, "g", &in_page);
        page(&mut deleted, 0, "", &[]);
        assert_eq!((deleted.amount(), deleted.is_exact()), (amount(7), true));
    }
}

//! The last requests that wrote a key, so that a late retry is answered instead of written a second time.
//!
//! If the first attempt of a request was overwritten before the retry arrives, no sibling has the request's id any
//! more. Written again, the value would appear as a ghost next to the one that replaced it. So a key remembers its last
//! request ids with their dots.
//!
//! The list is bounded, and merging is still a lattice join: the result is the union, cut to what
//! [`RecentRequests::cut`] keeps. That depends on the union alone (a prefix of one total order, newest first). Cutting
//! early loses nothing that a late cut would keep, because adding entries only ever pushes others out. A retry that
//! arrives after its entry was pushed out would be a new write: [`crate::KeyState::may_have_forgotten`].

use crate::dot::Dot;
use crate::hlc::HlcStamp;
use crate::sibling::RequestId;

/// Largest number of requests that a key remembers.
pub const RECENT_REQUESTS_MAX: usize = 8;

/// Largest difference in milliseconds between a key's newest remembered request and the others.
pub const RECENT_REQUESTS_WINDOW_MS: u64 = 600_000;

/// A request and the event that it resulted in. Ordered by time first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecentRequest {
    /// Stamp of the write.
    pub stamp: HlcStamp,
    /// Identifier that the client gave the write.
    pub id: RequestId,
    /// The event, which is the answer to a retry.
    pub dot: Dot,
}

/// The remembered requests, newest first, at most [`RECENT_REQUESTS_MAX`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RecentRequests {
    entries: Vec<RecentRequest>,
}

impl RecentRequests {
    pub(crate) fn as_slice(&self) -> &[RecentRequest] {
        &self.entries
    }

    /// Returns the event of a request. If another vnode wrote a retry, there are two, and it is the smaller dot.
    pub(crate) fn find(&self, id: RequestId) -> Option<Dot> {
        self.entries
            .iter()
            .filter(|entry| entry.id.is_same(id))
            .map(|entry| entry.dot)
            .min()
    }

    /// Returns the same requests, all with this event as their answer.
    pub(crate) fn named(&self, dot: Dot) -> Self {
        let entries = self.entries.iter();
        let mut named = Self {
            entries: entries
                .map(|entry| RecentRequest { dot, ..*entry })
                .collect(),
        };
        named.cut();
        named
    }

    pub(crate) fn insert(&mut self, entry: RecentRequest) {
        self.entries.push(entry);
        self.cut();
    }

    pub(crate) fn join(&mut self, other: &Self) {
        if self.entries != other.entries {
            self.entries.extend_from_slice(&other.entries);
            self.cut();
        }
    }

    /// Appends an entry. Returns `false`, and changes nothing, if the list would break the rules of [`Self::cut`].
    pub(crate) fn push_descending(&mut self, entry: RecentRequest) -> bool {
        let fits = self.entries.len() < RECENT_REQUESTS_MAX
            && self.entries.last().is_none_or(|&last| last > entry)
            && self
                .entries
                .first()
                .is_none_or(|&first| Self::in_window(first, entry));
        if fits {
            self.entries.push(entry);
        }
        fits
    }

    fn cut(&mut self) {
        self.entries.sort_unstable_by(|a, b| b.cmp(a));
        self.entries.dedup();
        self.entries.truncate(RECENT_REQUESTS_MAX);
        if let Some(&newest) = self.entries.first() {
            self.entries.retain(|&entry| Self::in_window(newest, entry));
        }
    }

    fn in_window(newest: RecentRequest, entry: RecentRequest) -> bool {
        newest.stamp.ms() - entry.stamp.ms() <= RECENT_REQUESTS_WINDOW_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dot::{Actor, KeyEpoch, VnodeId};
    use proptest::prelude::*;

    fn entry((ms, sequence, counter): (u64, u64, u64)) -> RecentRequest {
        RecentRequest {
            stamp: HlcStamp::at_ms(ms),
            id: RequestId {
                client: 1,
                sequence,
            },
            dot: Actor::new(VnodeId(1), KeyEpoch(1)).dot(counter),
        }
    }

    fn some() -> impl Strategy<Value = RecentRequests> {
        let ms = prop_oneof![
            0..20_u64,
            RECENT_REQUESTS_WINDOW_MS..RECENT_REQUESTS_WINDOW_MS + 20
        ];
        prop::collection::vec((ms, 0..4_u64, 1..4_u64), 0..14).prop_map(|entries| {
            let mut recent = RecentRequests::default();
            entries
                .into_iter()
                .map(entry)
                .for_each(|entry| recent.insert(entry));
            recent
        })
    }

    fn joined(a: &RecentRequests, b: &RecentRequests) -> RecentRequests {
        let mut a = a.clone();
        a.join(b);
        a
    }

    #[test]
    fn old_entries_go_when_a_new_one_comes() {
        let mut recent = RecentRequests::default();
        recent.insert(entry((5, 1, 1)));
        recent.insert(entry((6 + RECENT_REQUESTS_WINDOW_MS, 2, 2)));
        assert_eq!(
            recent.as_slice(),
            [entry((6 + RECENT_REQUESTS_WINDOW_MS, 2, 2))]
        );
    }

    proptest! {
        #[test]
        fn join_is_a_bounded_lattice_join(a in some(), b in some(), c in some()) {
            prop_assert_eq!(joined(&a, &a), a.clone());
            prop_assert_eq!(joined(&a, &b), joined(&b, &a));
            prop_assert_eq!(joined(&joined(&a, &b), &c), joined(&a, &joined(&b, &c)));
            prop_assert!(joined(&a, &b).as_slice().len() <= RECENT_REQUESTS_MAX);
        }
    }
}

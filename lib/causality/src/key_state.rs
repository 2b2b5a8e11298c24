//! Everything a replica knows of one key, and how two replicas' knowledge merges.
//!
//! A state is a clock (all events that it knows of) and the siblings (the events that no known event has replaced). It
//! can also be seen as a set of known events and a set of replaced events. Both only grow, and the merge is the union
//! of both. That is why [`KeyState::sync`] is idempotent, commutative and associative (dotted version vector sets:
//! Preguiça et al., arXiv 1011.5808; Almeida et al., DAIS 2014).
//!
//! Invariants: siblings are sorted by dot, without duplicates; the clock covers every sibling's dot and the dot of
//! every remembered request. A clock without siblings is a valid state (a vnode that lost the key, rule V4).
//!
//! **Retries.** Two vnodes may each write the same request. Both siblings stay in the state, and [`KeyState::live`]
//! shows the one with the smaller dot. The context covers both, so the next write replaces both. Removing one of them in
//! the merge would not be associative: a third replica may know that the smaller dot was replaced, and then the order of
//! merging would decide whether the larger one survives. Once either is replaced, the other is hidden, and an owner
//! [withdraws](KeyState::withdraw_replaced_doubles) it.
//!
//! **Last writer wins.** [`KeyState::reduce_lww`] after each sync keeps the laws as long as invariant I5 holds.

use bytes::Bytes;
use itertools::{EitherOrBoth, Itertools as _};
use smallvec::SmallVec;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use crate::dot::Dot;
use crate::hlc::{HlcStamp, MAX_SKEW_MS};
use crate::minting::ConflictPolicy;
use crate::recent_requests::{
    RECENT_REQUESTS_MAX, RECENT_REQUESTS_WINDOW_MS, RecentRequest, RecentRequests,
};
use crate::sibling::{Content, RequestId, Sibling};
use crate::version_vector::VersionVector;

/// List of siblings. Most keys have only one, which needs no allocation.
pub(crate) type Siblings = SmallVec<Sibling, 1>;

/// A key's versions as one replica knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyState {
    pub(crate) clock: VersionVector,
    pub(crate) siblings: Siblings,
    pub(crate) recent: RecentRequests,
}

impl KeyState {
    /// Returns the state of a key that nobody has written.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the clock, which covers all events that this copy knows of.
    pub fn clock(&self) -> &VersionVector {
        &self.clock
    }

    /// Returns the clock that a client gets when it reads this state, and returns with its next write.
    pub fn context(&self) -> VersionVector {
        self.clock.clone()
    }

    /// Returns all siblings by ascending dot, including tombstones, expired values, and duplicates from retried
    /// requests.
    pub fn siblings(&self) -> &[Sibling] {
        &self.siblings
    }

    /// Returns the last requests that wrote the key, newest first.
    pub fn recent_requests(&self) -> &[RecentRequest] {
        self.recent.as_slice()
    }

    /// Returns the siblings that readers see: no tombstones, no expired values, and only one sibling per request.
    pub fn live(&self, now_ms: u64) -> impl Iterator<Item = &Sibling> {
        self.siblings
            .iter()
            .enumerate()
            .filter(|&(at, sibling)| !self.is_double(at, sibling))
            .map(|(_, sibling)| sibling)
            .filter(move |sibling| sibling.value(now_ms).is_some())
    }

    /// Whether readers see nothing, because everything is deleted or expired, or there never was a value.
    pub fn is_deleted(&self, now_ms: u64) -> bool {
        self.live(now_ms).next().is_none()
    }

    /// Returns the largest stamp of any sibling. A write that replaces this state gets a larger one.
    pub fn max_stamp(&self) -> Option<HlcStamp> {
        self.siblings.iter().map(|sibling| sibling.stamp).max()
    }

    /// Returns the largest stamp in the state, including those of remembered requests.
    pub fn latest_stamp(&self) -> Option<HlcStamp> {
        let remembered = self.recent.as_slice().first(); // newest first
        self.max_stamp().max(remembered.map(|recent| recent.stamp))
    }

    /// Returns the size of all values together, in bytes.
    pub fn value_bytes(&self) -> usize {
        self.siblings
            .iter()
            .map(|sibling| sibling.content.len())
            .sum()
    }

    /// Returns the event that a request resulted in, if the key still remembers it. Of two events it is the smaller
    /// dot.
    pub fn known_request(&self, id: RequestId) -> Option<Dot> {
        let written = self.written_by(id).map(|sibling| sibling.dot);
        let remembered = self.recent.find(id);
        written.into_iter().chain(remembered).min()
    }

    /// Returns the stamp of an event that is a sibling or a remembered request.
    pub fn stamp_of(&self, dot: Dot) -> Option<HlcStamp> {
        let siblings = self.siblings.iter().map(|it| (it.dot, it.stamp));
        let recent = self.recent.as_slice().iter().map(|it| (it.dot, it.stamp));
        let mut events = siblings.chain(recent);
        events.find(|event| event.0 == dot).map(|event| event.1)
    }

    /// Returns the requests that the key knows, with their stamps. One may come twice.
    pub fn requests(&self) -> impl Iterator<Item = (RequestId, HlcStamp)> {
        let siblings = self.siblings.iter();
        let siblings = siblings.filter_map(|it| Some((it.request_id?, it.stamp)));
        siblings.chain(self.recent.as_slice().iter().map(|it| (it.id, it.stamp)))
    }

    /// Whether a value or tombstone of this request is there, and the request wanted to write something else.
    pub fn contradicts(&self, id: RequestId, content: &Content) -> bool {
        self.written_by(id).is_some_and(|sibling| {
            let is_dropped = sibling.content.is_tombstone() && sibling.expires_at_ms.is_some();
            sibling.content != *content && !is_dropped
        })
    }

    /// Whether a request that was first tried at `since_ms` may have written the key, and been forgotten since.
    pub fn may_have_forgotten(&self, id: RequestId, since_ms: u64) -> bool {
        let remembered = self.recent.as_slice();
        let by_number = remembered.len() == RECENT_REQUESTS_MAX
            && remembered
                .last()
                .is_some_and(|oldest| oldest.stamp.ms() + MAX_SKEW_MS >= since_ms);
        let by_age = remembered.first().is_some_and(|newest| {
            (newest.stamp.ms() + MAX_SKEW_MS).saturating_sub(since_ms) > RECENT_REQUESTS_WINDOW_MS
        });
        self.known_request(id).is_none() && (by_number || by_age)
    }

    /// Returns the siblings whose requests are too old for the key to remember. If such a one has come late, it may be the
    /// first try of a request whose retry was replaced long ago.
    pub fn unremembered(&self) -> impl Iterator<Item = (Dot, RequestId)> {
        let several = self.siblings.iter().filter(|_| self.siblings.len() > 1);
        let named = several.filter_map(|it| Some((it.dot, it.request_id?)));
        named.filter(|(_, id)| self.recent.find(*id).is_none())
    }

    /// Withdraws the siblings whose requests have another event that was replaced. `before`: a state that this one has
    /// come from, which may remember requests that this one has forgotten.
    pub fn withdraw_replaced_doubles(&mut self, before: &Self) {
        if self.siblings.len() < 2 {
            return;
        }
        let remembered = before.recent.as_slice().iter().map(|it| (it.dot, it.id));
        let named = before
            .siblings
            .iter()
            .filter_map(|it| Some((it.dot, it.request_id?)));
        let replaced = remembered.chain(named).filter(|(dot, _)| !self.has(*dot));
        let doubles =
            replaced.flat_map(|(_, id)| self.siblings.iter().filter(move |it| it.is_of(id)));
        for dot in doubles.map(|it| it.dot).collect::<Vec<_>>() {
            self.withdraw(dot);
        }
    }

    /// Replaces a sibling by nothing, unless it is the last. All replicas follow when they merge this state.
    pub fn withdraw(&mut self, dot: Dot) {
        if self.siblings.len() > 1 {
            self.siblings.retain(|sibling| sibling.dot != dot);
        }
    }

    /// Merges another replica's state into this one. The result knows every event that either knew.
    ///
    /// A sibling stays if both have it, or if one has it and the other has not heard of it.
    pub fn sync(&mut self, other: &Self) {
        let ours = self.siblings.drain(..);
        let both = ours.merge_join_by(&other.siblings, |ours, theirs| ours.dot.cmp(&theirs.dot));
        let staying = both.filter_map(|sibling| match sibling {
            EitherOrBoth::Both(ours, theirs) => Some(with_value(ours, theirs)),
            EitherOrBoth::Left(ours) => (!other.clock.covers(ours.dot)).then_some(ours),
            EitherOrBoth::Right(theirs) => (!self.clock.covers(theirs.dot)).then(|| theirs.clone()),
        });
        self.siblings = staying.collect();
        self.clock.join(&other.clock);
        self.recent.join(&other.recent);
    }

    /// Merges another replica's knowledge into this by the rules of the key's keyspace.
    pub fn merge(&mut self, other: &Self, policy: ConflictPolicy) {
        match policy {
            ConflictPolicy::Siblings | ConflictPolicy::Types => self.sync(other),
            ConflictPolicy::Lww => {
                self.sync(other);
                self.reduce_lww();
            }
            ConflictPolicy::Strong => {
                self.take_later(other);
            }
        }
    }

    /// Removes the siblings that a client has seen, and joins its context into the clock.
    pub fn discard(&mut self, context: &VersionVector) {
        self.siblings.retain(|sibling| !context.covers(sibling.dot));
        self.clock.join(context);
    }

    /// Keeps only the sibling with the largest `(stamp, dot)`, and the whole clock.
    ///
    /// For keyspaces where the last writer wins, after every [`Self::sync`]. Sync and reduce together still obey
    /// the lattice laws provided invariant I5 holds: a write has a larger stamp than everything its context
    /// covers. Then whatever replaces the winner wins over the losers too, so dropping them early changes
    /// nothing. [`crate::VnodeClock::mint`] refuses writes that would break I5.
    pub fn reduce_lww(&mut self) {
        let last = self
            .siblings
            .iter()
            .map(|sibling| (sibling.stamp, sibling.dot))
            .max();
        self.siblings
            .retain(|sibling| Some((sibling.stamp, sibling.dot)) == last);
    }

    /// Whether both know the same events and the same siblings. Remembered requests do not count.
    pub fn same_as(&self, other: &Self) -> bool {
        self.clock == other.clock && self.dots().eq(other.dots())
    }

    /// Whether merging this into `other` would teach `other` nothing. Remembered requests do not count.
    pub fn dominated_by(&self, other: &Self) -> bool {
        other.clock.descends(&self.clock)
            && other
                .dots()
                .all(|dot| !self.clock.covers(dot) || self.has(dot))
    }

    /// Returns a 64-bit hash (XXH3) of the clock and the dots, the same on every machine and in every release.
    ///
    /// Values, expiry times and remembered requests do not enter, so expiry changes no hash (invariant I20).
    pub fn digest(&self) -> u64 {
        let mut hash = Xxh3Default::new();
        hash.update(&(self.clock.len() as u64).to_le_bytes());
        let clock = self.clock.iter().map(|(actor, counter)| actor.dot(counter));
        for dot in clock.chain(self.dots()) {
            hash.update(&dot.actor.vnode.0.to_le_bytes());
            hash.update(&dot.actor.epoch.0.to_le_bytes());
            hash.update(&dot.counter.to_le_bytes());
        }
        hash.digest()
    }

    /// Replaces values that expired before `expired_before_ms` by tombstones that keep the dot and the expiry time.
    /// Returns how many values were dropped. Neither clock nor digest change.
    pub fn drop_expired(&mut self, expired_before_ms: u64) -> usize {
        let mut dropped = 0;
        for sibling in &mut self.siblings {
            let is_over = sibling.is_expired(expired_before_ms);
            if is_over && sibling.content != Content::Tombstone {
                sibling.content = Content::Tombstone;
                dropped += 1;
            }
        }
        dropped
    }

    /// Whether a value was dropped although it has not expired, because some clock was wrong. Another replica may still
    /// have it.
    pub fn lacks_values(&self, now_ms: u64) -> bool {
        let is_stub = |sibling: &Sibling| {
            sibling.content == Content::Tombstone
                && sibling.expires_at_ms.is_some_and(|at| at > now_ms)
        };
        self.siblings.iter().any(is_stub)
    }

    /// Whether this copy has values that the other copy of the same siblings has dropped.
    pub fn has_values_beyond(&self, other: &Self) -> bool {
        let theirs = |dot: Dot| other.siblings.iter().find(|sibling| sibling.dot == dot);
        self.siblings.iter().any(|ours| {
            let is_value = ours.content != Content::Tombstone;
            is_value && theirs(ours.dot).is_some_and(|theirs| theirs.content == Content::Tombstone)
        })
    }

    /// Returns the time since when the state holds no value: the largest stamp or expiry of its siblings, in
    /// milliseconds since 1970.
    ///
    /// Returns `None` while a value is kept, or a sum that no tombstone has noted. Also returns `None` for a state
    /// without siblings, whose age is not known.
    pub fn ended_at_ms(&self) -> Option<u64> {
        let end = |sibling: &Sibling| match sibling.content {
            Content::Value(_) => None,
            Content::Tombstone | Content::Sum(_) => {
                Some(sibling.stamp.ms().max(sibling.expires_at_ms.unwrap_or(0)))
            }
        };
        let ends: Option<Vec<u64>> = self.siblings.iter().map(end).collect();
        let ended = ends?.into_iter().max();
        ended.filter(|_| self.sums_are_over())
    }

    /// Returns a 128-bit hash (XXH3) of the whole encoded state. It is equal on two replicas if their records are equal
    /// to the byte.
    pub fn record_digest(&self) -> u128 {
        xxh3_128(&self.encode())
    }

    /// Returns the same state with empty values, which still shows whether the key has any. It is meant for listings:
    /// merged into a copy, it would delete the values.
    #[must_use]
    pub fn without_values(mut self) -> Self {
        for sibling in &mut self.siblings {
            if let Content::Value(value) = &mut sibling.content {
                *value = Bytes::new();
            }
        }
        self
    }

    /// Returns the same state without expiry times: a deliberate defect that simulations have to find.
    #[cfg(feature = "ablation")]
    #[must_use]
    pub fn without_expiry(mut self) -> Self {
        for sibling in &mut self.siblings {
            sibling.expires_at_ms = None;
        }
        self
    }

    /// Adds the sibling of a new write, and its event to the clock.
    pub(crate) fn add(&mut self, sibling: Sibling) {
        if let Some(id) = sibling.request_id {
            self.recent.insert(RecentRequest {
                stamp: sibling.stamp,
                id,
                dot: sibling.dot,
            });
        }
        self.clock.insert(sibling.dot);
        let at = self
            .siblings
            .partition_point(|other| other.dot < sibling.dot);
        self.siblings.insert(at, sibling);
    }

    fn written_by(&self, id: RequestId) -> Option<&Sibling> {
        self.siblings.iter().find(|it| it.is_of(id))
    }

    fn dots(&self) -> impl Iterator<Item = Dot> {
        self.siblings.iter().map(|sibling| sibling.dot)
    }

    fn has(&self, dot: Dot) -> bool {
        self.siblings
            .binary_search_by_key(&dot, |sibling| sibling.dot)
            .is_ok()
    }

    /// Whether this sibling is hidden from readers, because its request has another event: a smaller sibling, or one
    /// that was replaced, and the request with it. Expiry plays no part: a request ends with its first sibling.
    ///
    /// The last sibling is always shown: where the last writer wins, the other event may have lost without having been
    /// seen.
    fn is_double(&self, at: usize, sibling: &Sibling) -> bool {
        let Some(id) = sibling.request_id.filter(|_| self.siblings.len() > 1) else {
            return false;
        };
        let replaced = |recent: &RecentRequest| recent.id.is_same(id) && !self.has(recent.dot);
        self.siblings[..at].iter().any(|earlier| earlier.is_of(id))
            || self.recent.as_slice().iter().any(replaced)
    }
}

/// Merges two replicas' copies of the same sibling. They are equal, except that one may have dropped the value after it
/// expired, or earlier because of a wrong clock. The result has the value if either has it. So it does not depend on
/// the order of merging, and a value that was dropped too early comes back.
fn with_value(mut ours: Sibling, theirs: &Sibling) -> Sibling {
    if ours.content.is_tombstone() {
        ours.content = theirs.content.clone();
    }
    ours
}

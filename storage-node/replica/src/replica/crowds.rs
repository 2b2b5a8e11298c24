//! Counts the members of keys, in memory and only for keys that somebody has asked about. Pure.
//!
//! A count begins with a scan of the members, page by page on the partition's committer. Members that are written
//! meanwhile are counted if the scan has already passed them. After the scan, the count changes with each write. It
//! is dropped when a deletion covers only some of the members, when the key is deleted and has no records of
//! members, and when too many keys are counted.
//!
//! A count changes when a write is applied. Reads show that write only later, once it is in the log.
//!
//! So an exact count, whose digest is the version of the members, waits for the log of the changes that it includes.
//! Otherwise a client could get the new version, read the old member, and overwrite the change. A member that comes and
//! goes leaves the digest as it was, so the version also has the timestamp of the last write of any member.

use std::sync::Arc;

use annulus_causality::{Cut, HlcStamp, KeyState, MAX_SKEW_MS, Sight};
use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::address::KeyAddress;
use super::gaps::{GapMemory, Gaps};
use super::lists::Lists;
use super::memo::{self, CountFact, Fact, Memo};
use super::recent::Recent;
use crate::storage::key_encoding::{self, Member};
use crate::types::{Field, Kind, MembersVersion, kind_of};

/// Least number of records for which a count outlasts a restart. Fewer are counted again in a moment.
const WORTH_A_MEMO: u64 = 1024;

/// The members of a key, counted and summarized.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Crowd {
    /// Number of members of each kind.
    pub members: [u64; Kind::OF_MEMBERS.len()],
    /// Digest over the states of all members. It is equal if two owners know the same members.
    pub digest: u64,
    /// A cut that would delete all of them.
    pub cut: Cut,
}

impl Crowd {
    /// Returns the kind that clients see: the key's own; or, if the key itself was deleted, one that has members.
    pub fn kind(&self, own: Option<Kind>) -> Option<Kind> {
        let is_own = |kind| own.is_none_or(|own| own == kind);
        let mut kinds = Kind::OF_MEMBERS.into_iter();
        kinds.find(|kind| is_own(*kind) && self.count(*kind) > 0)
    }

    /// Returns whether there are no members of any kind.
    pub fn is_empty(&self) -> bool {
        self.kind(None).is_none()
    }

    /// Returns the number of members of a kind.
    pub fn count(&self, kind: Kind) -> u64 {
        place(kind).map_or(0, |place| self.members[place])
    }

    /// Returns whether another owner knows the same members. The cuts may differ.
    pub fn same_as(&self, other: &Self) -> bool {
        (self.members, self.digest) == (other.members, other.digest)
    }

    /// Returns the version of these members, whose count began at this wall time.
    ///
    /// Whatever was surely written before that is no change: an owner may know of a removed member that the counted
    /// ones never had, or have reaped.
    pub fn version(&self, began_ms: u64) -> MembersVersion {
        let surely_before = HlcStamp::at_ms(began_ms.saturating_sub(MAX_SKEW_MS));
        MembersVersion {
            digest: self.digest,
            stamp: Some(self.last_write().max(surely_before)),
        }
    }

    /// Returns whether no member has changed since this version.
    pub(super) fn is_still(&self, version: MembersVersion) -> bool {
        self.digest == version.digest
            && version.stamp.is_none_or(|stamp| self.last_write() <= stamp)
    }

    /// Returns the stamp of the last write of any member, removed ones included.
    fn last_write(&self) -> HlcStamp {
        let (floor, vnodes) = self.cut.parts();
        vnodes.iter().map(|(_, stamp)| *stamp).fold(floor, Ord::max)
    }

    /// Counts one more member, unless the key's cut has deleted it.
    pub fn meet(&mut self, member: &Member, state: &KeyState, cut: &Cut) {
        self.change(member, None, mark(member, state, cut));
        for sibling in state.siblings() {
            self.cut.raise(sibling.dot.actor.vnode, sibling.stamp);
        }
    }

    fn change(&mut self, member: &Member, before: Option<u64>, after: Option<u64>) {
        let Some(place) = kind_of(member).and_then(place) else {
            return;
        };
        let members = &mut self.members[place];
        *members = (*members + u64::from(after.is_some())).saturating_sub(before.is_some().into());
        self.digest ^= before.unwrap_or(0) ^ after.unwrap_or(0);
    }
}

/// Returns a member's share of the digest, for a key with this cut; `None`: the member is deleted.
pub(super) fn mark(member: &Member, state: &KeyState, cut: &Cut) -> Option<u64> {
    let now_ms = 0; // members don't end by themselves
    Field::of(state, Sight { cut, now_ms })?;
    Some(xxh3_64_with_seed(member.as_bytes(), state.digest()))
}

fn place(kind: Kind) -> Option<usize> {
    Kind::OF_MEMBERS.iter().position(|it| *it == kind)
}

#[derive(Debug, Default)]
struct Count {
    /// The cut that says which members are deleted.
    cut: Cut,
    crowd: Crowd,
    /// The last stored key that is counted; `None`: the scan has not begun.
    through: Option<Bytes>,
    is_whole: bool,
    /// Number of the records of members, tombstones included.
    records: u64,
    /// Each counted change that is not in the log yet has a clone.
    unwritten: Arc<()>,
}

/// The changes of members in one log write. They count as written once this is dropped.
#[derive(Debug, Default)]
pub(super) struct Unwritten {
    /// List elements that are added or changed, each with its list.
    pub(super) elements: Vec<(Bytes, Member)>,
    counts: Vec<Arc<()>>,
}

impl Count {
    fn change(&mut self, member: &Member, before: Option<&KeyState>, after: Option<&KeyState>) {
        self.records =
            (self.records + u64::from(after.is_some())).saturating_sub(before.is_some().into());
        let before = before.and_then(|before| mark(member, before, &self.cut));
        self.crowd.change(member, before, None);
        if let Some(after) = after {
            self.crowd.meet(member, after, &self.cut);
        }
    }

    /// Returns whether the key has no members, not even deleted ones.
    fn has_met_none(&self) -> bool {
        self.is_whole && self.records == 0 && self.crowd == Crowd::default()
    }

    /// Applies a new cut of the key. Returns whether the count is still right.
    fn cut_at(&mut self, cut: &Cut) -> bool {
        if *cut == self.cut {
            return true;
        }
        if !cut.contains(&self.cut) || !cut.contains(&self.crowd.cut) {
            return false; // some are gone and some are not, or somebody spoke of a cut that never came here
        }
        // All counted members are deleted.
        self.cut = cut.clone();
        self.crowd = Crowd::default();
        true
    }
}

/// The member counts of one vnode.
#[derive(Debug, Default)]
pub(super) struct Crowds {
    counts: Recent<Count>,
    pub(super) lists: Lists,
    pub(super) gaps: Gaps,
    /// Timestamp of the last change by this vnode. The next change of any member must get a later one, so that a cut
    /// that covers this change does not cover the next one.
    pub(super) latest: HlcStamp,
}

/// Places for the counts and the lists of one update. They are given back when this is dropped.
pub(super) struct Reserved<'a> {
    crowds: &'a Mutex<Crowds>,
    counts: usize,
    lists: usize,
}

impl<'a> Reserved<'a> {
    pub(super) fn new(crowds: &'a Mutex<Crowds>, counts: usize, lists: usize) -> Self {
        let mut held = crowds.lock();
        held.counts.reserve(counts);
        held.lists.known.reserve(lists);
        Self {
            crowds,
            counts,
            lists,
        }
    }
}

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        let mut held = self.crowds.lock();
        held.counts.release(self.counts);
        held.lists.known.release(self.lists);
    }
}

impl Crowds {
    pub(super) fn new(gap_memory: Arc<GapMemory>) -> Self {
        Self {
            gaps: Gaps::new(gap_memory),
            ..Self::default()
        }
    }

    /// Forgets counts and lists, because the vnode begins anew. Gaps stay true when data is dropped.
    pub(super) fn clear(&mut self) {
        self.counts.clear();
        self.lists.known.clear();
        self.latest = HlcStamp::default();
    }

    /// Returns what is worth keeping over a restart.
    pub(super) fn memos(&self) -> impl Iterator<Item = Memo> {
        let counts = self.counts.iter();
        let counts = counts.filter(|(_, it)| it.is_whole && it.records >= WORTH_A_MEMO);
        let counts = counts.map(|(key, count)| {
            let fact = CountFact {
                members: count.crowd.members.into(),
                digest: count.crowd.digest,
                cut: memo::flat(&count.crowd.cut),
            };
            Memo::new(key, &count.cut, count.records, Fact::Count(fact))
        });
        counts.chain(self.lists.memos()).chain(self.gaps.memos())
    }

    /// Takes one of [`Self::memos`] back; no member may have changed since. `None`: it is not understood, and ignored.
    pub(super) fn recall(&mut self, memo: Memo) -> Option<()> {
        let (key, cut) = (memo.key, memo::cut_of(&memo.cut)?);
        match memo.fact? {
            Fact::Count(fact) => {
                let crowd = Crowd {
                    members: fact.members.try_into().ok()?,
                    digest: fact.digest,
                    cut: memo::cut_of(&fact.cut)?,
                };
                self.counts.touch(&key, || Count {
                    cut,
                    crowd,
                    is_whole: true,
                    records: memo.cost,
                    ..Count::default()
                });
            }
            Fact::Ends(ends) => self.lists.recall(&key, ends, cut, memo.cost),
            Fact::GapUntil(end) => self.gaps.recall(key..end, &cut, memo.cost.try_into().ok()?),
        }
        Some(())
    }

    /// Returns the members of a key with this cut. `None`: they are not completely counted yet; continue the scan.
    pub(super) fn ask(&mut self, address: &KeyAddress, cut: &Cut) -> Option<Crowd> {
        let new = || Count {
            cut: cut.clone(),
            ..Count::default()
        };
        let count = self.counts.touch(address.stored(), new);
        // A scan that has begun is finished even if the cut has changed, because its caller waits for it.
        if !count.is_whole {
            return None;
        }
        if count.cut_at(cut) {
            return Some(count.crowd.clone());
        }
        *count = new();
        None
    }

    /// Returns whether the key's count includes changes that no read shows yet.
    pub(super) fn is_ahead(&self, address: &KeyAddress) -> bool {
        let count = self.counts.get(address.stored());
        count.is_some_and(|count| Arc::strong_count(&count.unwritten) > 1)
    }

    /// Returns the approximate number of the key's members, if they are counted.
    pub(super) fn known(&self, address: &KeyAddress) -> Option<u64> {
        let count = self.counts.get(address.stored())?;
        Some(count.crowd.members.iter().sum())
    }

    /// Returns the key's members, if all of them are counted, and none was left out that the key's `cut` spares.
    ///
    /// Readers share the count, and one with a wrong clock may have taken the key for expired.
    pub(super) fn counted(&self, address: &KeyAddress, cut: &Cut) -> Option<Crowd> {
        let count = self.counts.get(address.stored())?;
        (count.is_whole && cut.contains(&count.cut)).then(|| count.crowd.clone())
    }

    /// Returns the stored key after which the scan of a key's members continues; empty: from the first member.
    /// `None`: there is nothing to scan.
    pub(super) fn next(&self, address: &KeyAddress) -> Option<Bytes> {
        let count = self.counts.get(address.stored())?;
        (!count.is_whole).then(|| count.through.clone().unwrap_or_default())
    }

    /// Counts the next page of a scan. An empty page ends it.
    pub(super) fn count(&mut self, address: &KeyAddress, members: &[(Bytes, Member, KeyState)]) {
        let Some(count) = self.counts.get_mut(address.stored()) else {
            return;
        };
        for (_, member, state) in members {
            count.crowd.meet(member, state, &count.cut);
        }
        count.records += members.len() as u64;
        match members.last() {
            Some((last, ..)) => count.through = Some(last.clone()),
            None => count.is_whole = true,
        }
    }

    /// Applies a change or removal of a record to the counts, and notes it for its log write.
    pub(super) fn changed(
        &mut self,
        address: &KeyAddress,
        before: Option<&KeyState>,
        after: Option<&KeyState>,
        unwritten: &mut Unwritten,
    ) {
        let stored = address.stored();
        let Some(member) = address.member() else {
            if self.counts.is_empty() {
                return;
            }
            let cut = after.and_then(|after| after.cut(0)).unwrap_or_default();
            let is_deleted = after.is_none_or(|after| after.value_bytes() == 0);
            let count = self.counts.get_mut(stored);
            // The reaper deletes thousands of emptied keys, and each is counted for that. Their counts would take the
            // place of those that clients ask for.
            let is_over =
                |count: &mut Count| is_deleted && count.has_met_none() || !count.cut_at(&cut);
            if count.is_some_and(is_over) {
                self.counts.remove(stored);
            }
            return;
        };
        let Some(key) = key_encoding::key_of_member(stored) else {
            return;
        };
        if let Some(count) = self.counts.get_mut(&key)
            && (count.is_whole || count.through.as_ref() >= Some(stored))
        {
            count.change(member, before, after);
            unwritten.counts.push(count.unwritten.clone());
        }
        if kind_of(member) != Some(Kind::List) {
            return;
        }
        self.lists.writes(&key, member);
        if after.is_some_and(|after| after.value_bytes() > 0) {
            unwritten.elements.push((key, member.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use annulus_causality::VnodeId;

    use super::*;

    /// Returns an empty count for a key with this cut.
    fn counted(cut: &Cut) -> Count {
        Count {
            cut: cut.clone(),
            is_whole: true,
            ..Count::default()
        }
    }

    #[test]
    fn a_removal_that_the_counted_owners_lack_is_a_change_only_while_it_may_be_new() {
        let (counted, mut own) = (Crowd::default(), Crowd::default());
        own.cut.raise(VnodeId(1), HlcStamp::at_ms(10_000));
        assert!(own.is_still(own.version(9_000)));
        assert!(!own.is_still(counted.version(10_001)));
        assert!(own.is_still(counted.version(10_001 + MAX_SKEW_MS)));
    }

    #[test]
    fn a_count_is_right_for_its_cut_and_where_all_that_it_has_is_gone() {
        let (early, late) = (Cut::until_ms(5), Cut::until_ms(9));
        assert!(counted(&early).cut_at(&early));
        assert!(counted(&early).cut_at(&late), "nothing was counted");
        assert!(!counted(&late).cut_at(&early), "there may be more");
        let mut count = counted(&early);
        count.crowd.cut.raise(VnodeId(1), HlcStamp::at_ms(7));
        count.crowd.members[0] = 1;
        assert!(count.cut_at(&late));
        assert_eq!(count.crowd, Crowd::default());
        count.crowd.cut.raise(VnodeId(1), HlcStamp::at_ms(12));
        assert!(!count.cut_at(&Cut::until_ms(11)), "some are left");
    }
}

//! Tracks which data a vnode still lacks before it may serve. Pure; stored on disk in this form.
//!
//! A replica is complete again when it has every state that N-W+1 other owners held, where N is the number of owners
//! and W a majority of them. Any W owners that acknowledged a write include one of those, or this vnode itself, which
//! keeps the states that it is sent while it is being filled.
//!
//! Invariants: an owner counts as read only if one and the same vnode was read from its first key to its last; an
//! owner that is being rebuilt itself does not count.

use std::collections::BTreeMap;

use annulus_causality::VnodeId;
use annulus_ring::NodeId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::acceptor::MOST_AHEAD_US;
use super::horizons::Horizons;
use crate::mistake::{self, Mistake};

/// The reason why a vnode must be filled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Origin {
    /// The node became an owner. The vnode never held anything, so it has lost nothing.
    New,
    /// A partition move makes the node an owner. The vnode has lost nothing either, but the move's sources must prove
    /// what they hold.
    Joining,
    /// The database was lost, with everything that the vnode held.
    Lost,
    /// Damage was found, and the vnode dropped its data.
    Damaged,
    /// The disk is an older copy, or its log has lost writes: the vnode has only some of its data.
    Older,
}

impl Origin {
    /// Returns its name in status and logs.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Progress of filling a vnode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebuilding {
    /// Why it must be filled.
    pub origin: Origin,
    /// When this began, in milliseconds since 1970 by this node's wall clock.
    pub since_ms: u64,
    /// Whether the vnode was created for the first placement that this node ever received. The ring may have begun
    /// with it.
    #[serde(default)]
    pub founds: bool,
    /// Whether the vnode counts as older, but its disk had nothing of the partition.
    #[serde(default)]
    pub is_blank: bool,
    /// Whether the vnode was created for a partition move before the stage STREAM, and has lost nothing since.
    #[serde(default)]
    pub predates_stream: bool,
    /// The owner that the vnode replaces may have promised any round of ballots below this one; 0: none.
    #[serde(default)]
    pub inherited_promises: u64,
    /// Progress for each owner that was read.
    pub sources: BTreeMap<NodeId, Source>,
    /// The latest [horizon](super::Horizons) that a source has told of each keyspace, with the first source that did.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub horizons: BTreeMap<String, (u64, NodeId)>,
}

/// Progress of reading one owner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// Identifier of the owner's vnode. If it changes, the owner must be read from the beginning.
    vnode: u64,
    /// Whether that vnode serves, and so has everything that it ever acknowledged. If not, it has no more.
    serving: bool,
    /// Whether that vnode began without the data of the partition's earlier owners.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    began_empty: bool,
    /// The last stored key that was read.
    after: Option<Vec<u8>>,
    /// Whether it was read to its end.
    pub done: bool,
    /// Number of keys read.
    pub keys: u64,
    /// Size of the states read, in bytes.
    pub bytes: u64,
}

/// The data about one page of states from an owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// Identifier of the owner's vnode.
    pub vnode: VnodeId,
    /// Whether that vnode serves; if not, it is being filled.
    pub serving: bool,
    /// Whether that vnode began without the data of the partition's earlier owners.
    pub began_empty: bool,
    /// The last key of the page; `None`: there were no more keys.
    pub last: Option<Bytes>,
    /// Number of keys in the page.
    pub keys: u64,
    /// Size of its states, in bytes.
    pub bytes: u64,
}

impl Rebuilding {
    /// Starts with no owner read.
    pub fn begin(origin: Origin, since_ms: u64) -> Self {
        let sources = BTreeMap::new();
        Self {
            origin,
            since_ms,
            founds: false,
            is_blank: false,
            predates_stream: false,
            inherited_promises: 0,
            sources,
            horizons: BTreeMap::new(),
        }
    }

    /// Notes the horizons of a source.
    pub fn hear_horizons(&mut self, source: NodeId, told: &Horizons) {
        for (keyspace, told_ms) in told {
            let known = self.horizons.get(keyspace);
            if known.is_none_or(|(known_ms, _)| known_ms < told_ms) {
                self.horizons.insert(keyspace.clone(), (*told_ms, source));
            }
        }
    }

    /// Notes that the owner that the vnode replaces may have promised any round below `end`. As in ballots, rounds far
    /// ahead of the time are not believed: one message could otherwise exhaust them.
    pub fn inherit_promises(&mut self, end: u64, now_ms: u64) {
        let reachable = now_ms.saturating_mul(1000).saturating_add(MOST_AHEAD_US);
        self.inherited_promises = self.inherited_promises.max(end.min(reachable));
    }

    /// Returns the stored key after which to continue reading an owner; `None`: from its first key.
    pub fn position(&self, owner: NodeId) -> Option<Bytes> {
        let after = self.sources.get(&owner)?.after.as_ref()?;
        Some(Bytes::copy_from_slice(after))
    }

    /// Returns whether an owner was read to its end.
    pub fn is_read(&self, owner: NodeId) -> bool {
        self.sources.get(&owner).is_some_and(|source| source.done)
    }

    /// Returns whether an owner was read to its end, and served meanwhile.
    pub fn is_proven(&self, owner: NodeId) -> bool {
        let source = self.sources.get(&owner);
        source.is_some_and(|source| source.done && source.serving)
    }

    /// Returns whether states may be merged from a vnode that serves, or from one that does not. The latter may be on
    /// an older disk, and hold keys that were deleted since.
    pub fn accepts(&self, is_serving: bool) -> bool {
        is_serving || self.is_content_with_all()
    }

    /// Records a page whose states are merged and on disk, and that began after [`Self::position`]. Returns whether
    /// it counts. If the owner's vnode has changed since the last page, reading it starts again; pages of a vnode
    /// that proves nothing are ignored.
    pub fn take(&mut self, owner: NodeId, page: &Page) -> bool {
        if !self.accepts(page.serving) {
            self.sources.remove(&owner);
            return false;
        }
        let source = self.sources.entry(owner).or_default();
        let is_first = source.after.is_none();
        if !is_first && (source.vnode, source.serving) != (page.vnode.0, page.serving) {
            self.sources.remove(&owner);
            return false;
        }
        (source.vnode, source.serving) = (page.vnode.0, page.serving);
        source.began_empty = page.began_empty;
        source.keys += page.keys;
        source.bytes += page.bytes;
        match &page.last {
            Some(last) => source.after = Some(last.to_vec()),
            None => source.done = true,
        }
        true
    }

    /// Returns whether too few sources of a vnode that may serve had the data of the partition's earlier owners. This
    /// happens if a placement gave the partition to new owners without a move.
    pub fn began_empty(&self) -> bool {
        // A source that was not read to its end was not needed, or is no owner any more.
        let read = || self.sources.values().filter(|source| source.done);
        let serving = read().filter(|source| source.serving);
        self.may_begin_empty() && serving.count() < owners_needed(read().count())
    }

    /// Returns whether the vnode lost or dropped its data, and was filled only from sources that began empty. Then it
    /// has nothing of the partition's earlier owners either.
    pub fn inherits_empty_beginning(&self) -> bool {
        let read = || self.sources.values().filter(|source| source.done);
        matches!(self.origin, Origin::Lost | Origin::Damaged)
            && read().count() > 0
            && read().all(|source| source.began_empty)
    }

    /// Returns whether a move was to fill the vnode, and none of its sources was read to the end.
    pub fn lacks_its_stream(&self) -> bool {
        self.holds_all_streamed() && !self.sources.values().any(|source| source.done)
    }

    /// Returns whether the vnode was given its partition without a move, after the ring was founded.
    pub fn may_begin_empty(&self) -> bool {
        self.origin == Origin::New && !self.founds
    }

    /// Returns whether the vnode has the data of the partition's earlier owners only if its sources have it.
    pub fn brings_nothing(&self) -> bool {
        self.is_blank || self.may_begin_empty()
    }

    /// Returns whether all reports on what its move has streamed were about this vnode, and none about a lost one.
    ///
    /// The origin alone does not tell: in a database that replaced a lost one, every new vnode counts as lost.
    pub fn holds_all_streamed(&self) -> bool {
        self.origin == Origin::Joining || self.predates_stream
    }

    /// Returns whether the vnode may serve. `others` are the partition's other owners, of which it has to read `needed`.
    ///
    /// It needs enough of them that serve. A new vnode has lost nothing, so for it the data of all others, whatever
    /// they have, is enough as well: this lets a ring start whose nodes are all new. And if too few others serve
    /// beside an older copy, the data that all of them still have together is all that exists.
    ///
    /// A move that replaces the only owner, whose disk is destroyed, has no source and does not wait for this vnode.
    /// So the vnode may be the only owner before the move has made it serve.
    pub fn is_complete(&self, others: &[NodeId], needed: usize) -> bool {
        let read = |owner: &&NodeId| self.is_read(**owner);
        let proven = |owner: &&NodeId| self.is_proven(**owner);
        let all_read = others.iter().filter(read).count() == others.len();
        others.iter().filter(proven).count() >= needed
            || (self.is_content_with_all() && all_read)
            || (others.is_empty() && self.holds_all_streamed())
    }

    /// Returns whether the vnode gives what it has to another owner. `older`: that owner, if its disk is an older copy.
    ///
    /// A lost vnode and an older one would otherwise wait for each other. But one that has read that owner before its
    /// disk was restored does not need it. The older one then waits, and can drop keys that were deleted meanwhile.
    pub fn answers(&self, older: Option<NodeId>) -> bool {
        match self.origin {
            Origin::New | Origin::Older => true,
            Origin::Lost | Origin::Damaged => older.is_some_and(|owner| !self.is_proven(owner)),
            Origin::Joining => false,
        }
    }

    fn is_content_with_all(&self) -> bool {
        matches!(self.origin, Origin::New | Origin::Older)
    }
}

/// Returns how many of the `others` must be read if W is a majority: N-W+1.
pub fn owners_needed(others: usize) -> usize {
    if mistake::is_made(Mistake::RebuildFromOne) {
        return 1;
    }
    let owners = others + 1;
    let majority = owners / 2 + 1;
    owners - majority + 1
}

#[cfg(test)]
#[path = "rebuilding_test.rs"]
mod tests;

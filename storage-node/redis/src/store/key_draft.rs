//! One key as a script has found and changed it. Pure: what the script needs of the stored members is an argument.
//!
//! The draft holds only what was changed. This file has its state and its reads. `changes` changes it, and `steps` turns
//! it into an update.

mod changes;
mod steps;

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use annulus_replica::types::{Counted, Head, MembersVersion};
use bytes::Bytes;

use super::{Expiry, Kind, Member, Scalar, Start, Step};

/// A key's draft.
#[derive(Debug, Clone)]
pub(super) struct KeyDraft {
    /// Condition under which the draft may be written: the key is still as it was found.
    found: Step,
    was_there: bool,
    /// The key as the script has left it; `None`: there is none.
    now: Option<Now>,
    /// Whether the key was deleted or replaced, so that nothing of what was stored counts any more.
    is_new: bool,
    /// Number of changes, which makes versions and places in lists.
    changes: u64,
}

#[derive(Debug, Clone)]
struct Now {
    kind: Kind,
    version: u64,
    expires_at_ms: Option<u64>,
    /// The last expiry that the script has set.
    expiry: Expiry,
    value: Value,
}

impl Now {
    /// Describes a key that does not expire.
    fn new(kind: Kind, version: u64, value: Value) -> Self {
        Self {
            kind,
            version,
            expires_at_ms: None,
            expiry: Expiry::Keep,
            value,
        }
    }
}

#[derive(Debug, Clone)]
enum Value {
    One(Scalar, Edited),
    Members {
        count: u64,
        /// Members that the script has changed, by their ids.
        edits: BTreeMap<Bytes, Edit>,
    },
}

/// How a string, number or member came to its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Edited {
    /// The value is as the script found it.
    Not,
    /// The script has only added to the value, this much in all. Concurrent additions add up with it.
    Added(i64),
    Set,
}

impl Edited {
    fn add(self, by: i64) -> Self {
        match self {
            Self::Not => Self::Added(by),
            Self::Added(sum) => sum.checked_add(by).map_or(Self::Set, Self::Added),
            Self::Set => Self::Set,
        }
    }
}

#[derive(Debug, Clone)]
struct Edit {
    /// Name of the member in changes.
    name: Bytes,
    /// `None`: it was removed.
    member: Option<Member>,
    edited: Edited,
    was_there: bool,
}

/// What a step needs of the stored members.
#[derive(Debug, Default)]
pub(super) struct Known {
    /// Ids of the members that the step names, each with the stored member.
    pub(super) named: Vec<(Bytes, Option<Member>)>,
    /// The elements that it takes off a list.
    pub(super) taken: Vec<Member>,
    /// The element that the step before took off a list.
    pub(super) popped: Option<Bytes>,
}

/// First byte of the ids of elements that the script has pushed to the left end. No stored element is before them.
const LEFTMOST: u8 = 0x00;

/// First byte of the ids of elements that the script has pushed to the right end. No stored element is after them.
const RIGHTMOST: u8 = 0xff;

impl KeyDraft {
    /// Begins the draft of a key that is not there.
    pub(super) fn absent(found: Step) -> Self {
        Self {
            found,
            was_there: false,
            now: None,
            is_new: false,
            changes: 0,
        }
    }

    /// Begins the draft of a string or number.
    pub(super) fn one(found: Step, head: &Head, scalar: Scalar) -> Self {
        Self::of(found, head, Value::One(scalar, Edited::Not))
    }

    /// Begins the draft of a collection.
    pub(super) fn collection(found: Step, counted: &Counted) -> Self {
        let value = Value::Members {
            count: counted.members,
            edits: BTreeMap::new(),
        };
        Self::of(found, &counted.head, value)
    }

    fn of(found: Step, head: &Head, value: Value) -> Self {
        let now = Now {
            expires_at_ms: head.expires_at_ms,
            ..Now::new(head.kind, head.version, value)
        };
        Self {
            was_there: true,
            now: Some(now),
            ..Self::absent(found)
        }
    }

    /// Returns the condition under which the draft may be written.
    pub(super) fn condition(&self) -> &Step {
        &self.found
    }

    /// Returns the key's data and the number of its members, as a read would; `None`: there is no such key.
    pub(super) fn counted(&self, now_ms: u64) -> Option<Counted> {
        let now = self.now.as_ref()?;
        Some(Counted {
            head: Head {
                kind: now.kind,
                expires_at_ms: now.expires_at_ms,
                now_ms,
                version: now.version,
            },
            members: match &now.value {
                Value::One(..) => 1,
                Value::Members { count, .. } => *count,
            },
            members_version: MembersVersion::default(),
        })
    }

    /// Returns the string or number.
    pub(super) fn scalar(&self) -> Option<&Scalar> {
        match &self.now.as_ref()?.value {
            Value::One(scalar, _) => Some(scalar),
            Value::Members { .. } => None,
        }
    }

    /// Whether stored members of this kind count.
    pub(super) fn has_stored(&self, kind: Kind) -> bool {
        let now = self.now.as_ref().filter(|_| !self.is_new && self.was_there);
        now.is_some_and(|now| now.kind == kind && kind.has_members())
    }

    /// Returns whether the script has changed the member with this id.
    pub(super) fn has_edited(&self, id: &Bytes) -> bool {
        self.edits().is_some_and(|edits| edits.contains_key(id))
    }

    /// Returns a member, given what is stored under its id.
    pub(super) fn member(&self, id: &Bytes, stored: Option<Member>) -> Option<Member> {
        let edit = self.edits().and_then(|edits| edits.get(id));
        edit.map_or(stored, |edit| edit.member.clone())
    }

    fn edits(&self) -> Option<&BTreeMap<Bytes, Edit>> {
        match &self.now.as_ref()?.value {
            Value::Members { edits, .. } => Some(edits),
            Value::One(..) => None,
        }
    }

    /// Returns a page of members, given the stored ones of the same page and where their next page begins.
    pub(super) fn page(
        &self,
        (stored, next): (Vec<Member>, Option<Bytes>),
        from: &Start,
        limit: usize,
    ) -> (Vec<Member>, Option<Bytes>) {
        let mut all = stored;
        all.retain(|member| !self.has_edited(&member.id));
        // The stored ones behind this page are not known, so the changed ones there come later, too.
        let first = from
            .after
            .as_ref()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let last = next.as_ref().map_or(Bound::Unbounded, Bound::Included);
        let range = if from.backwards {
            (last, first)
        } else {
            (first, last)
        };
        let edits = self.edits().into_iter().flatten();
        let edits = edits.filter(|(id, _)| RangeBounds::<Bytes>::contains(&range, *id));
        let edited = edits.filter_map(|(_, edit)| edit.member.as_ref());
        // One more than fits tells that there is a next page.
        let most = limit.saturating_add(1);
        if from.backwards {
            all.extend(edited.rev().take(most).cloned());
        } else {
            all.extend(edited.take(most).cloned());
        }
        all.sort_unstable_by(|one, other| one.id.cmp(&other.id));
        if from.backwards {
            all.reverse();
        }
        if all.len() <= limit {
            return (all, next);
        }
        all.truncate(limit);
        let last = all.last().map(|member| member.id.clone());
        (all, last)
    }

    /// Returns the number of stored members that the script has removed.
    pub(super) fn removed(&self) -> usize {
        let edits = self.edits().into_iter().flat_map(BTreeMap::values);
        edits
            .filter(|edit| edit.was_there && edit.member.is_none())
            .count()
    }
}

#[cfg(test)]
#[path = "key_draft_test.rs"]
mod tests;

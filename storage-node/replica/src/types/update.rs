//! Updates of typed values, and their answers.

use std::time::Duration;

use annulus_proto::model::{Consistency, Key, KeyspaceName};
use bytes::Bytes;
use tokio::time::Instant;

use super::reading::MembersVersion;
use super::value::{Kind, Scalar};

/// A list of changes that are applied in order and atomically, by one owner.
#[derive(Debug, Clone)]
pub struct Update {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The changes. All their keys share a slot; in keyspaces without slots there is only one key.
    pub steps: Vec<Step>,
    /// Number of owners that are asked for what the update depends on; `None`: as the keyspace says.
    pub read: Option<Consistency>,
    /// Number of owners that must hold the update; `None`: as the keyspace says.
    pub write: Option<Consistency>,
    /// Whether each pop stops at [`Answer::SHORT_POP_BYTES`].
    pub short_pops: bool,
    /// When the caller stops waiting.
    pub deadline: Instant,
}

/// One change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The key to change.
    pub key: Key,
    /// The change.
    pub change: Change,
    /// The key's expiry after the change.
    pub expiry: Expiry,
}

/// A change of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Sets the key to a string or number, whatever type it had.
    Set {
        /// The new value.
        value: Scalar,
        /// Condition. If it is not met, the whole update is refused.
        only: Only,
    },
    /// Adds this to a number; an absent key counts as 0.
    Add(i64),
    /// Changes members of a set, map or sorted set, or existing elements of a list. An absent key is created with
    /// this kind.
    Members {
        /// The kind of the key; one that has members.
        kind: Kind,
        /// The changes, applied in this order.
        changes: Vec<MemberChange>,
    },
    /// Pushes elements to an end of a list, one after the other.
    Push {
        /// The end of the list.
        end: End,
        /// The elements. The last one becomes the outermost.
        values: Vec<Bytes>,
    },
    /// Removes up to `most` elements from an end of a list.
    Pop {
        /// The end of the list.
        end: End,
        /// Most elements to remove; not 0.
        most: usize,
    },
    /// Inserts elements next to another one.
    Insert {
        /// Id of the existing element.
        beside: Bytes,
        /// Whether to insert before it; otherwise after it.
        before: bool,
        /// The elements, in list order.
        values: Vec<Bytes>,
    },
    /// Changes only the expiry, as the step says. An absent key stays absent.
    Expire,
    /// Deletes the whole key.
    Delete,
    /// Changes nothing, not even the expiry; the answer tells what the key holds.
    Look {
        /// Condition. If it is not met, the whole update is refused.
        only: Only,
        /// A second condition: the key's members before this update are those that a count returned with this
        /// `members_version`. `None`: any.
        members: Option<MembersVersion>,
    },
    /// Pushes the element that the previous step removed from a list to an end of this one. Does nothing if there was
    /// none.
    PushPopped {
        /// The end of the list.
        end: End,
    },
    /// Adds the members that the previous step removed, with the values that they had; elements go to the right end. If
    /// it found none, the whole update is refused. With [`Expiry::Keep`], a new key ends when that of the previous step does.
    PutRemoved {
        /// Kind of both keys.
        kind: Kind,
        /// The names in the previous step, in their order.
        names: Vec<Bytes>,
    },
}

/// An end of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The end with the first element.
    Left,
    /// The end with the last element.
    Right,
}

/// When a key expires. A time in the past means that it has expired.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Expiry {
    /// The expiry stays as it is.
    #[default]
    Keep,
    /// The key does not expire.
    Never,
    /// The key expires this long from now.
    In(Duration),
    /// The key expires at this time, in milliseconds since 1970.
    At(u64),
}

/// The condition for a change. The owner that applies the update decides it, with all that a read quorum knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Only {
    /// No condition.
    #[default]
    Always,
    /// The key or member does not exist.
    Absent,
    /// The key or member exists.
    Present,
    /// The key or member still has the `version` that a read returned.
    Unchanged(u64),
}

/// A change of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberChange {
    /// Name of the member; for an element of a list, its id.
    pub name: Bytes,
    /// The change.
    pub to: MemberWrite,
    /// Condition. If it is not met, this member stays as it is, and the answer says so.
    pub only: Only,
}

/// The change of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberWrite {
    /// Sets the member's value: empty for sets, a number as text for sorted sets.
    Put(Scalar),
    /// Adds this to the member's number; an absent member counts as 0.
    Add(i64),
    /// Removes the member.
    Remove,
}

/// The outcome of an update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Updated {
    /// The update was applied. There is one answer for each step.
    Done(Vec<Answer>),
    /// The update was refused, and no step changed anything.
    Refused {
        /// Index of the step that was refused.
        step: usize,
        /// The reason.
        why: Refusal,
    },
}

/// The reason why an update was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The key has this other type.
    WrongType(Kind),
    /// The key or member does not hold a 64-bit integer.
    NotANumber,
    /// The sum would not fit into 64 bits.
    Overflow,
    /// The step's condition ([`Only`]) was not met.
    NotMet,
    /// The key would have too many members.
    TooMany,
    /// Earlier steps remove as much from the list as one update may, or the answers would hold too many bytes.
    TooLarge,
}

/// The result of one step.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Answer {
    /// Whether the key had a value before.
    pub existed: bool,
    /// For [`Change::Set`], [`Change::Delete`] and [`Change::Look`]: the string or number before the step. For
    /// [`Change::Add`]: the number after it.
    pub value: Option<Scalar>,
    /// For [`Change::Members`]: one answer for each change. For [`Change::Pop`]: the removed elements, in order of
    /// removal.
    pub members: Vec<MemberAnswer>,
}

/// The result of the change of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberAnswer {
    /// Whether the member existed before.
    pub existed: bool,
    /// Whether the change was made; if not, its condition ([`Only`]) was not met.
    pub done: bool,
    /// The value before the change; for [`MemberWrite::Add`], the number after it.
    pub value: Option<Scalar>,
}

impl Answer {
    /// Most bytes of values in all answers of one update. They must fit into one message to another node.
    pub const MAX_BYTES: usize = 48 << 20;

    /// Size from which a short pop removes no further element, in bytes. With a last element of 1 MiB, its answer fits
    /// the 4 MiB that gRPC clients accept by default.
    pub const SHORT_POP_BYTES: usize = 2_560 << 10;

    /// Returns the size of the values in the answer, in bytes.
    pub fn bytes(&self) -> usize {
        let of_members = self.members.iter().map(|member| &member.value);
        let values = of_members.chain([&self.value]).flatten();
        values.map(Scalar::len).sum()
    }
}

impl Step {
    /// Creates a step that leaves the key's expiry as it is.
    pub fn new(key: Key, change: Change) -> Self {
        Self {
            key,
            change,
            expiry: Expiry::Keep,
        }
    }

    /// Returns this step with another expiry for its key.
    #[must_use]
    pub fn with_expiry(self, expiry: Expiry) -> Self {
        Self { expiry, ..self }
    }

    /// Creates a step that deletes a key.
    pub fn delete(key: Key) -> Self {
        Self::new(key, Change::Delete)
    }

    /// Returns the steps that delete a key whose members are all removed. They change nothing if it has any.
    pub fn delete_emptied(key: &Key) -> Vec<Self> {
        let has_none = Change::Look {
            only: Only::Absent,
            members: Some(MembersVersion::default()), // also at the moment of the change, and not only when a quorum was asked
        };
        vec![Self::new(key.clone(), has_none), Self::delete(key.clone())]
    }
}

impl Change {
    /// Returns the size of the names and values in the change, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Set { value, .. } => value.len(),
            Self::Members { changes, .. } => changes.iter().map(MemberChange::bytes).sum(),
            Self::Push { values, .. }
            | Self::Insert { values, .. }
            | Self::PutRemoved { names: values, .. } => values.iter().map(Bytes::len).sum(),
            Self::Add(_)
            | Self::Pop { .. }
            | Self::Expire
            | Self::Delete
            | Self::Look { .. }
            | Self::PushPopped { .. } => 0,
        }
    }

    /// Returns the most members and elements that the change can touch. Deleting a whole key counts as none: its
    /// members are not deleted one by one.
    pub fn members(&self) -> usize {
        match self {
            Self::Members { changes, .. } => changes.len(),
            Self::Push { values, .. }
            | Self::Insert { values, .. }
            | Self::PutRemoved { names: values, .. } => values.len(),
            Self::Pop { most, .. } => *most,
            Self::PushPopped { .. } => 1,
            Self::Set { .. } | Self::Add(_) | Self::Expire | Self::Delete | Self::Look { .. } => 0,
        }
    }

    /// Returns whether the change is refused if any member of its key has changed.
    pub fn compares_members(&self) -> bool {
        matches!(self, Self::Look { members, .. } if members.is_some())
    }

    /// Returns the end of a list to which the change adds elements, if it does.
    pub fn pushed_end(&self) -> Option<End> {
        match self {
            Self::Push { end, .. } | Self::PushPopped { end } => Some(*end),
            Self::PutRemoved { kind, .. } if *kind == Kind::List => Some(End::Right),
            _ => None,
        }
    }

    /// Returns whether the change can add data.
    pub fn grows(&self) -> bool {
        match self {
            Self::Members { changes, .. } => {
                let removes = |change: &MemberChange| change.to == MemberWrite::Remove;
                !changes.iter().all(removes)
            }
            Self::Set { .. }
            | Self::Add(_)
            | Self::Push { .. }
            | Self::PushPopped { .. }
            | Self::PutRemoved { .. }
            | Self::Insert { .. } => true,
            Self::Pop { .. } | Self::Expire | Self::Delete | Self::Look { .. } => false,
        }
    }
}

impl MemberChange {
    /// Creates a change that sets a member to a text.
    pub fn put(name: Bytes, text: Bytes, only: Only) -> Self {
        let to = MemberWrite::Put(Scalar::Text(text));
        Self { name, to, only }
    }

    /// Creates a change that removes a member.
    pub fn remove(name: Bytes, only: Only) -> Self {
        let to = MemberWrite::Remove;
        Self { name, to, only }
    }

    /// Returns whether the change always rests on what a read quorum knows of the member and of its key.
    pub fn reads_first(&self) -> bool {
        self.only != Only::Always || self.to == MemberWrite::Remove
    }

    /// Returns the size of the name and the value, in bytes.
    pub fn bytes(&self) -> usize {
        let value = match &self.to {
            MemberWrite::Put(value) => value.len(),
            MemberWrite::Add(_) | MemberWrite::Remove => 0,
        };
        self.name.len() + value
    }
}

impl Update {
    /// Returns whether no step can change anything.
    pub fn only_looks(&self) -> bool {
        let looks = |step: &Step| matches!(step.change, Change::Look { .. });
        self.steps.iter().all(looks)
    }

    /// Returns whether the update can be retried after its answer was lost. A retry of other updates might add or
    /// remove twice, or find its own first attempt.
    pub fn may_repeat(&self) -> bool {
        if self.only_looks() {
            return true;
        }
        self.steps.iter().all(|step| match &step.change {
            Change::Set { only, .. } => *only == Only::Always,
            Change::Members { changes, .. } => changes.iter().all(|change| {
                change.only == Only::Always && matches!(change.to, MemberWrite::Put(_))
            }),
            Change::Expire | Change::Delete => true,
            // What is looked at here may be the result of the first attempt at the other steps.
            Change::Look { .. }
            | Change::Add(_)
            | Change::Push { .. }
            | Change::Pop { .. }
            | Change::PushPopped { .. }
            | Change::PutRemoved { .. }
            | Change::Insert { .. } => false,
        })
    }
}

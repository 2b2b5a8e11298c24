//! Reads of typed values, and their answers. A key that is absent, deleted, expired or without members has no answer.

use annulus_causality::HlcStamp;
use annulus_proto::model::{Consistency, Key, KeyspaceName};
use bytes::Bytes;
use tokio::time::Instant;

use super::value::{Kind, Scalar};

/// The data about a key that all answers contain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// Type of the key's value.
    pub kind: Kind,
    /// When the key expires, in milliseconds since 1970. `None`: it does not.
    pub expires_at_ms: Option<u64>,
    /// Wall time of the answer, in milliseconds since 1970.
    pub now_ms: u64,
    /// Version of the key without its members, for [`super::Only::Unchanged`].
    pub version: u64,
}

/// Reads a string or number, or a page of members.
#[derive(Debug, Clone)]
pub struct ReadValue {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// Start after this member id, whether such a member exists or not.
    pub after: Option<Bytes>,
    /// Most members to return; not 0.
    pub limit: usize,
    /// Whether to read from the last member to the first.
    pub backwards: bool,
    /// Number of owners that must answer; `None`: as the keyspace says.
    pub read: Option<Consistency>,
    /// When the caller stops waiting.
    pub deadline: Instant,
}

/// The answer to `ReadValue`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValuePage {
    /// The data about the key itself.
    pub head: Head,
    /// The value, or a page of its members.
    pub content: Content,
}

/// The value of a key, or a page of its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// A string or number.
    One(Scalar),
    /// A page of members.
    Members {
        /// Members in the order of their ids. For lists that is the order of the list; elsewhere it has no meaning.
        members: Vec<Member>,
        /// The id after which the next page begins; `None`: this was the last page.
        next: Option<Bytes>,
    },
}

/// A member of a set, map, list or sorted set, with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The member's id, which decides its place among the others.
    pub id: Bytes,
    /// The member's name for clients; empty for elements of lists.
    pub name: Bytes,
    /// The member's value.
    pub value: Scalar,
    /// Version of the member, for [`super::Only::Unchanged`].
    pub version: u64,
}

/// Looks up members.
#[derive(Debug, Clone)]
pub struct ReadMembers {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// Names of the members; for elements of lists, their ids.
    pub names: Vec<Bytes>,
    /// Number of owners that must answer; `None`: as the keyspace says.
    pub read: Option<Consistency>,
    /// When the caller stops waiting.
    pub deadline: Instant,
}

/// The answer to `ReadMembers`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembersFound {
    /// The data about the key itself. A string or number has no members.
    pub head: Head,
    /// The members in the order of the requested names; `None`: there is no such member.
    pub members: Vec<Option<Member>>,
}

/// Counts the members of a key.
#[derive(Debug, Clone)]
pub struct CountMembers {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// How exact the count must be.
    pub precision: Precision,
    /// Number of owners that must answer; `None`: as the keyspace says.
    pub read: Option<Consistency>,
    /// When the caller stops waiting.
    pub deadline: Instant,
}

/// How exact a count of members must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precision {
    /// The count is 1 if there are any members. Mostly only the first ones are read.
    Presence,
    /// The count may miss changes that are in progress. All members are read the first time.
    Estimate,
    /// All members are read the first time, and whenever the owners differ.
    Exact,
}

/// The answer to `CountMembers`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counted {
    /// The data about the key itself.
    pub head: Head,
    /// Number of members; 1 for a string or number.
    pub members: u64,
    /// A version that changes whenever any member changes, for [`super::Change::Look`]. The default unless the count is
    /// [`Precision::Exact`].
    pub members_version: MembersVersion,
}

/// The version of all members of a key. The default is that of a key without any.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MembersVersion {
    /// Digest over the existing members.
    pub digest: u64,
    /// A later write of any member is a change, also if that member has come and gone. `None`: only the digest counts.
    pub stamp: Option<HlcStamp>,
}

/// Bytes that a member counts for beside its name and value, so that limits on bytes limit the number of tiny ones.
pub const MEMBER_BYTES: usize = 32;

impl ValuePage {
    /// Most bytes of all members of a page together; only a single member may be larger.
    pub const MOST_BYTES: usize = 1 << 20;

    /// Returns the size of the page in an answer, in bytes.
    pub fn bytes(&self) -> usize {
        match &self.content {
            Content::One(scalar) => scalar.len(),
            Content::Members { members, .. } => {
                members.iter().map(|it| MEMBER_BYTES + it.bytes()).sum()
            }
        }
    }
}

impl Member {
    /// Returns the size of its name and value, in bytes.
    pub fn bytes(&self) -> usize {
        self.name.len() + self.value.len()
    }
}

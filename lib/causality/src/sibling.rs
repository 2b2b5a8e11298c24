//! Siblings: single written values or tombstones, as every replica keeps them.

use bytes::Bytes;

use crate::cut::Cut;
use crate::dot::{Counter, Dot};
use crate::hlc::HlcStamp;

/// Content of a write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Content {
    /// The written bytes.
    Value(Bytes),
    /// A recorded deletion, or a value that was dropped after it expired.
    Tombstone,
    /// Sum of all numbers that one actor has added to a register ([`crate::register`]).
    Sum(Sum),
}

/// Running sum of the numbers that one actor has added.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Sum {
    /// The sum; it wraps around at overflow.
    pub total: i64,
    /// Counter of the actor's event with which the sum began at 0.
    pub since: Counter,
    /// Name of the register, for readers that find only sums.
    pub label: Bytes,
}

impl Content {
    /// Returns the length of the value, or of a sum's label, in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Value(value) => value.len(),
            Self::Sum(sum) => sum.label.len(),
            Self::Tombstone => 0,
        }
    }

    /// Whether this is a tombstone.
    pub fn is_tombstone(&self) -> bool {
        *self == Self::Tombstone
    }

    /// Whether the value, or a sum's label, has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Notes of a register's value or tombstone about what was there before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Notes {
    /// Sums that the write had seen, by ascending event. Their amounts are part of the value, or were deleted with the
    /// old one.
    pub counted: Vec<(Dot, i64)>,
    /// Deleted members of the key; `None` if it never had any.
    pub cut: Option<Cut>,
}

impl Notes {
    /// Returns the notes in a box; `None` if they are empty.
    pub(crate) fn boxed(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }
}

/// Identifier that a client gives one logical write; the same for all its retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// Random identifier of the client.
    pub client: u64,
    /// Number of the request among those of the client.
    pub sequence: u64,
}

impl RequestId {
    /// Upper half of `client` in the ids of clients that say the age of each retry.
    const DATED: u64 = 0x4441_5445 << 32;

    /// Upper half of `client` in the ids of their retries, as they are stored.
    const RETRIED: u64 = 0x5245_5452 << 32;

    /// Returns an id whose client promises to say the age of each retry. Of `client`, only the lower half is used.
    pub const fn dated(client: u64, sequence: u64) -> Self {
        Self { client, sequence }.marked(Self::DATED)
    }

    /// Whether a try that says no age is known to be the first. If not, the key's owners have to remember the id.
    pub const fn is_dated(self) -> bool {
        self.client >> 32 == Self::DATED >> 32
    }

    /// Returns the id under which a retry is written whose first try may lie at an owner that can't be asked. It names the
    /// same request, and tells all owners to remember it.
    #[must_use]
    pub const fn retried(self) -> Self {
        if self.is_dated() {
            self.marked(Self::RETRIED)
        } else {
            self
        }
    }

    /// Whether the id is one of [`Self::retried`].
    pub const fn is_retried(self) -> bool {
        self.client >> 32 == Self::RETRIED >> 32
    }

    /// Returns the id that the request's client gave it.
    #[must_use]
    pub const fn original(self) -> Self {
        if self.is_retried() {
            self.marked(Self::DATED)
        } else {
            self
        }
    }

    /// Whether both ids name the same request.
    pub fn is_same(self, other: Self) -> bool {
        self.original() == other.original()
    }

    const fn marked(self, mark: u64) -> Self {
        let client = mark | (self.client & 0xFFFF_FFFF);
        Self { client, ..self }
    }
}

/// A value or tombstone that no known write has replaced.
///
/// The dot determines all the rest: two replicas with the same dot have the same sibling (invariant I1), but that
/// a value may be gone once it has expired ([`crate::KeyState::drop_expired`]) or was cut
/// ([`crate::KeyState::drop_cut`]).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Sibling {
    /// Name of the write event.
    pub dot: Dot,
    /// Content of the write.
    pub content: Content,
    /// Timestamp of the write.
    pub stamp: HlcStamp,
    /// Wall time, in milliseconds since 1970, from which on the value is hidden; absolute, copied verbatim.
    pub expires_at_ms: Option<u64>,
    /// Identifier that the client gave the write.
    pub request_id: Option<RequestId>,
    /// Notes of a register beside its value or tombstone; `None` for all other values.
    pub notes: Option<Box<Notes>>,
}

impl Sibling {
    /// Whether this request wrote it.
    pub(crate) fn is_of(&self, id: RequestId) -> bool {
        self.request_id.is_some_and(|own| own.is_same(id))
    }

    /// Whether the value has expired.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at| at <= now_ms)
    }

    /// Returns the value, unless this is a tombstone or has expired.
    pub fn value(&self, now_ms: u64) -> Option<&Bytes> {
        match &self.content {
            Content::Value(value) if !self.is_expired(now_ms) => Some(value),
            _ => None,
        }
    }
}

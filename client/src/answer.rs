//! Types of successful answers: readings, writes, deletes, and pages of keys.

use annulus_proto::kv::v1::{DeleteResponse, GetResponse, ListKeysResponse, PutResponse};
use annulus_proto::model::{FieldRefused, Key, read_cursor};
use bytes::Bytes;

use crate::context::Context;

/// The result of a read. A key that is absent, deleted or expired has no values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reading {
    /// Concurrent values (siblings) of the key; exactly one in `lww` and `strong` keyspaces; none when the key is
    /// absent.
    pub values: Vec<Sibling>,
    /// Causal context of all values (or of the delete): pass it to the next write of this key. `None` for a key never
    /// written, and in `strong` keyspaces.
    pub context: Option<Context>,
    /// Version of the key in `lww` and `strong` keyspaces; it grows with every successful write. 0 in other
    /// keyspaces.
    pub version: u64,
}

/// One of a key's concurrent values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sibling {
    /// The bytes as written.
    pub value: Bytes,
    /// Causal context of this sibling alone.
    pub context: Option<Context>,
    /// Time to live that is left, in seconds, rounded up. `None`: the value does not expire.
    pub ttl_seconds: Option<u64>,
}

/// The result of a successful write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Writing {
    /// Causal context that covers the written value.
    pub context: Option<Context>,
    /// Version of the key in `lww` and `strong` keyspaces; 0 in others.
    pub version: u64,
    /// Whether fewer owners than requested hold the write (sloppy quorum). Other nodes keep it for them; until they
    /// hand it over, quorum reads may miss it.
    pub sloppy: bool,
}

/// The result of a successful delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removal {
    /// Whether there was anything to delete.
    pub deleted: bool,
    /// Causal context that covers the delete.
    pub context: Option<Context>,
    /// Whether fewer owners than requested hold the delete, as in [`Writing`].
    pub sloppy: bool,
}

/// One page of a key listing. It may have fewer keys than requested, even none, while more pages follow.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyPage {
    /// The keys of this page, in no meaningful order.
    pub keys: Vec<Key>,
    /// Cursor of the next page. `None`: this was the last page.
    pub next: Option<Cursor>,
}

/// Position at which a key listing continues. Any node accepts it, for as long as the cluster lives.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Cursor(pub(crate) Bytes);

impl Cursor {
    /// Returns about which share of the cluster's records the listing has passed, from 0 to 1; `None`: the node does
    /// not tell.
    pub fn share(&self) -> Option<f64> {
        read_cursor(&self.0).map(|token| token.0 as f64 / u64::MAX as f64)
    }
}

impl Reading {
    /// Returns whether the key is absent, deleted or expired.
    pub fn is_absent(&self) -> bool {
        self.values.is_empty()
    }
}

impl From<GetResponse> for Reading {
    fn from(response: GetResponse) -> Self {
        let sibling = |value: annulus_proto::kv::v1::Value| Sibling {
            value: value.value,
            context: Context::from_wire(value.context),
            ttl_seconds: value.ttl.and_then(|seconds| u64::try_from(seconds).ok()),
        };
        Self {
            values: response.values.into_iter().map(sibling).collect(),
            context: Context::from_wire(response.context),
            version: response.version,
        }
    }
}

impl TryFrom<ListKeysResponse> for KeyPage {
    type Error = FieldRefused;

    fn try_from(response: ListKeysResponse) -> Result<Self, FieldRefused> {
        let keys = response.keys.into_iter().map(Key::new);
        Ok(Self {
            keys: keys.collect::<Result<_, _>>()?,
            next: (!response.next.is_empty()).then_some(Cursor(response.next)),
        })
    }
}

impl From<PutResponse> for Writing {
    fn from(response: PutResponse) -> Self {
        Self {
            context: Context::from_wire(response.context),
            version: response.version,
            sloppy: response.sloppy,
        }
    }
}

impl From<DeleteResponse> for Removal {
    fn from(response: DeleteResponse) -> Self {
        Self {
            deleted: response.deleted,
            context: Context::from_wire(response.context),
            sloppy: response.sloppy,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_tells_its_share_only_if_it_is_a_token() {
        let share = |text: &'static str| Cursor(text.into()).share();
        assert_eq!(share("token:ffffffffffffffff"), Some(1.0));
        let quarter = share("token:4000000000000000").unwrap();
        assert!((quarter - 0.25).abs() < 1e-6, "{quarter}");
        assert_eq!(["2", "token:", "token:ä€ä€"].map(share), [None; 3]);
    }
}

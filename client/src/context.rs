//! Causal context: what a client has seen of a key.

use bytes::Bytes;

/// Opaque causal context of a key: an answer carries it, and the next request for the same key passes it back. Cheap
/// to clone.
#[derive(Clone, PartialEq, Eq, Hash, derive_more::Debug)]
#[debug("Context({} bytes)", _0.len())]
pub struct Context(Bytes);

impl Context {
    /// Reads the context from a message, where empty bytes mean that there is none.
    pub fn from_wire(bytes: Bytes) -> Option<Self> {
        (!bytes.is_empty()).then_some(Self(bytes))
    }

    /// Returns the encoded form, for storing it elsewhere.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn to_wire(context: Option<&Self>) -> Bytes {
        context.map_or_default(|context| context.0.clone())
    }
}

//! Contexts: what a client returns with a write. A context has the clock of what the client saw, and a tag against
//! forgery.
//!
//! A clock with events that never happened would make replicas drop, for ever, writes that are still to come. So a node
//! accepts only clocks that a node issued for the same keyspace and key. The tag is a BLAKE3 hash of keyspace, key and
//! clock, keyed with a secret of the cluster and cut to 128 bits. An empty clock, which stands for a blind write, says
//! nothing and needs no tag.
//!
//! There are two forms: opaque bytes ([`Context::encode`]), and the parts of the readable JSON form
//! ([`Context::to_parts`]), whose text the node writes.

use thiserror::Error;

use crate::codec::CodecError;
use crate::dot::{Actor, Counter};
use crate::version_vector::VersionVector;
use crate::wire::{Reader, put_clock, put_len};

/// Largest number of actors in a client's context.
///
/// A clock has one actor per owner that ever wrote the key, and one more for each unclean start after which it did. Actors
/// are never removed from a clock, and a client that was given a context has to be able to write with it. So the limit
/// only bounds the work for input that is not a real context.
pub const MAX_CONTEXT_ACTORS: usize = 16_384;

/// Length of a tag in bytes.
pub const TAG_BYTES: usize = 16;

const FORMAT: u8 = 1;
/// First byte of the input for tags that are not for contexts. Contexts have their format's version there.
const NO_CONTEXT: u8 = 0;
/// Largest size in bytes of one entry of a clock: the vnode, and two varints for epoch and counter.
const ENTRY_BYTES_MAX: usize = 8 + 5 + 10;
const CONTEXT_BYTES_MAX: usize = 1 + TAG_BYTES + 3 + MAX_CONTEXT_ACTORS * ENTRY_BYTES_MAX;

/// The cluster's secret key for tags; the same on all nodes. While the secret is being changed there are two: one makes
/// tags, and tags of both are accepted.
#[derive(Clone, derive_more::Debug)]
#[debug("ContextKey(..)")]
pub struct ContextKey {
    signs: [u8; 32],
    other: Option<[u8; 32]>,
}

impl ContextKey {
    /// Returns a key made of 32 secret random bytes.
    pub const fn new(secret: [u8; 32]) -> Self {
        Self {
            signs: secret,
            other: None,
        }
    }

    /// Returns the same key, which also accepts tags that were made with another secret.
    #[must_use]
    pub const fn and_takes(self, other: [u8; 32]) -> Self {
        Self {
            signs: self.signs,
            other: Some(other),
        }
    }

    /// Whether the tag was made with one of the secrets.
    fn is_made(&self, tag: &[u8; TAG_BYTES], make: impl Fn(&[u8; 32]) -> [u8; TAG_BYTES]) -> bool {
        let secrets = std::iter::once(&self.signs).chain(&self.other);
        secrets
            .map(make)
            .any(|made| equal_in_constant_time(&made, tag))
    }

    /// Returns a tag that protects a message between nodes: nobody can make it without the secret. It never equals the
    /// tag of a context.
    pub fn seal(&self, content: &[u8]) -> [u8; TAG_BYTES] {
        seal_of(&self.signs, content)
    }

    /// Whether the tag was made for this content with one of the secrets.
    pub fn has_sealed(&self, content: &[u8], tag: &[u8]) -> bool {
        let tag = <[u8; TAG_BYTES]>::try_from(tag);
        tag.is_ok_and(|tag| self.is_made(&tag, |secret| seal_of(secret, content)))
    }
}

/// Reason why a client's context was refused. The request is invalid; nothing happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ContextError {
    /// No node issued this clock for this keyspace and key.
    #[error(
        "context was not given out by this cluster for this keyspace and key; use the one that a read returned"
    )]
    Forged,
    /// The context has too many actors.
    #[error("context names more than {MAX_CONTEXT_ACTORS} actors")]
    TooLarge,
    /// The bytes are not a context.
    #[error("malformed context: {0}")]
    Malformed(#[from] CodecError),
}

/// A clock with its tag. It must not be trusted before [`Context::verify`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Context {
    clock: VersionVector,
    tag: [u8; TAG_BYTES],
}

impl Context {
    /// Returns the context of a clock for a client that reads the key.
    pub fn issue(secret: &ContextKey, keyspace: &str, key: &[u8], clock: VersionVector) -> Self {
        let tag = tag_of(&secret.signs, keyspace, key, &clock);
        Self { clock, tag }
    }

    /// Returns the clock, if it was issued with this secret for this key.
    pub fn verify(
        self,
        secret: &ContextKey,
        keyspace: &str,
        key: &[u8],
    ) -> Result<VersionVector, ContextError> {
        if self.clock.is_empty() {
            return Ok(self.clock);
        }
        if self.clock.len() > MAX_CONTEXT_ACTORS {
            return Err(ContextError::TooLarge);
        }
        let expected = |secret: &[u8; 32]| tag_of(secret, keyspace, key, &self.clock);
        if secret.is_made(&self.tag, expected) {
            Ok(self.clock)
        } else {
            Err(ContextError::Forged)
        }
    }

    /// Returns the clock without checking it.
    pub fn clock(&self) -> &VersionVector {
        &self.clock
    }

    /// Returns the clock and the tag, for the readable JSON form.
    pub fn to_parts(&self) -> (&VersionVector, [u8; TAG_BYTES]) {
        (&self.clock, self.tag)
    }

    /// Builds a context from the parts of the readable form. Without a tag, only an empty clock will be accepted.
    pub fn from_parts(
        entries: impl IntoIterator<Item = (Actor, Counter)>,
        tag: Option<[u8; TAG_BYTES]>,
    ) -> Result<Self, ContextError> {
        let entries: Vec<_> = entries.into_iter().take(MAX_CONTEXT_ACTORS + 1).collect();
        if entries.len() > MAX_CONTEXT_ACTORS {
            return Err(ContextError::TooLarge);
        }
        Ok(Self {
            clock: entries.into_iter().collect(),
            tag: tag.unwrap_or_default(),
        })
    }

    /// Encodes the context in its opaque form: format version, tag, clock. An empty clock is encoded as no bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if !self.clock.is_empty() {
            out.push(FORMAT);
            out.extend_from_slice(&self.tag);
            put_clock(&mut out, &self.clock);
        }
        out
    }

    /// Decodes the opaque form. No bytes stand for an empty clock.
    pub fn decode(bytes: &[u8]) -> Result<Self, ContextError> {
        if bytes.is_empty() {
            return Self::from_parts([], None);
        }
        if bytes.len() > CONTEXT_BYTES_MAX {
            return Err(ContextError::TooLarge);
        }
        let mut reader = Reader::new(bytes);
        reader.format(FORMAT)?;
        let tag = reader.array()?;
        let clock = reader.clock()?;
        reader.end()?;
        if clock.len() > MAX_CONTEXT_ACTORS {
            return Err(ContextError::TooLarge);
        }
        Ok(Self { clock, tag })
    }
}

fn seal_of(secret: &[u8; 32], content: &[u8]) -> [u8; TAG_BYTES] {
    let mut hasher = blake3::Hasher::new_keyed(secret);
    hasher.update(&[NO_CONTEXT]);
    hasher.update(content);
    first_bytes(&hasher.finalize())
}

/// Computes the tag of a clock. Every field is preceded by its length, so different inputs never give the same bytes.
fn tag_of(secret: &[u8; 32], keyspace: &str, key: &[u8], clock: &VersionVector) -> [u8; TAG_BYTES] {
    let mut input = vec![FORMAT];
    for field in [keyspace.as_bytes(), key] {
        put_len(&mut input, field.len());
        input.extend_from_slice(field);
    }
    put_clock(&mut input, clock);
    first_bytes(&blake3::keyed_hash(secret, &input))
}

fn first_bytes(hash: &blake3::Hash) -> [u8; TAG_BYTES] {
    let mut tag = [0; TAG_BYTES];
    tag.copy_from_slice(&hash.as_bytes()[..TAG_BYTES]);
    tag
}

fn equal_in_constant_time(a: &[u8; TAG_BYTES], b: &[u8; TAG_BYTES]) -> bool {
    std::hint::black_box(
        a.iter()
            .zip(b)
            .fold(0, |differing, (a, b)| differing | (a ^ b)),
    ) == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dot::{KeyEpoch, VnodeId};
    use proptest::prelude::*;

    const SECRET: ContextKey = ContextKey::new([7; 32]);

    fn clock() -> VersionVector {
        (1..=3)
            .map(|vnode| (Actor::new(VnodeId(vnode), KeyEpoch(2)), vnode))
            .collect()
    }

    #[test]
    fn issued_context_is_taken_back_in_both_forms() {
        let issued = Context::issue(&SECRET, "kv", b"cart", clock());
        let (entries, tag) = issued.to_parts();
        let readable = Context::from_parts(entries.iter(), Some(tag)).unwrap();
        let opaque = Context::decode(&issued.encode()).unwrap();
        for context in [readable, opaque] {
            assert_eq!(context.verify(&SECRET, "kv", b"cart"), Ok(clock()));
        }
    }

    #[test]
    fn context_of_another_key_keyspace_or_cluster_is_forged() {
        let issued = Context::issue(&SECRET, "kv", b"cart", clock());
        let other = ContextKey::new([8; 32]);
        for (secret, keyspace, key) in [
            (&SECRET, "kv", &b"carts"[..]),
            (&SECRET, "kvc", b"art"),
            (&other, "kv", b"cart"),
        ] {
            assert_eq!(
                issued.clone().verify(secret, keyspace, key),
                Err(ContextError::Forged)
            );
        }
    }

    #[test]
    fn invented_clock_is_forged_with_or_without_a_tag() {
        let mut entries = clock();
        let (_, tag) = Context::issue(&SECRET, "kv", b"cart", entries.clone()).to_parts();
        entries.insert(Actor::new(VnodeId(1), KeyEpoch(2)).dot(1_000));
        for tag in [Some(tag), None] {
            let context = Context::from_parts(entries.iter(), tag).unwrap();
            assert_eq!(
                context.verify(&SECRET, "kv", b"cart"),
                Err(ContextError::Forged)
            );
        }
    }

    #[test]
    fn a_seal_is_of_one_content_and_one_secret() {
        let seal = SECRET.seal(b"document");
        assert!(SECRET.has_sealed(b"document", &seal));
        assert!(!SECRET.has_sealed(b"documents", &seal));
        assert!(!SECRET.has_sealed(b"document", &seal[1..]));
        assert!(!ContextKey::new([8; 32]).has_sealed(b"document", &seal));
    }

    #[test]
    fn a_secret_is_changed_in_three_steps_without_a_refusal() {
        let (old, new) = ([7; 32], [8; 32]);
        let steps = [
            ContextKey::new(old),
            ContextKey::new(old).and_takes(new),
            ContextKey::new(new).and_takes(old),
            ContextKey::new(new),
        ];
        let takes = |one: &ContextKey, other: &ContextKey| {
            let issued = Context::issue(one, "kv", b"cart", clock());
            let taken = issued.verify(other, "kv", b"cart").is_ok();
            assert_eq!(other.has_sealed(b"document", &one.seal(b"document")), taken);
            taken
        };
        // While nodes are restarted one by one, nodes of two neighbouring steps serve the same clients.
        for pair in steps.windows(2) {
            assert!(takes(&pair[0], &pair[1]) && takes(&pair[1], &pair[0]));
        }
        assert!(!takes(&steps[0], &steps[3]), "the old one is worth nothing");
    }

    #[test]
    fn empty_clock_needs_no_tag() {
        for context in [Context::from_parts([], None), Context::decode(&[])] {
            assert_eq!(
                context.unwrap().verify(&SECRET, "kv", b"cart"),
                Ok(VersionVector::new())
            );
        }
    }

    #[test]
    fn too_many_actors_are_refused_before_any_hashing() {
        let actors =
            |n: u64| (0..n).map(|vnode| (Actor::new(VnodeId(vnode), KeyEpoch(u32::MAX)), u64::MAX));
        let most = MAX_CONTEXT_ACTORS as u64;
        let at_the_limit = Context::issue(&SECRET, "kv", b"cart", actors(most).collect());
        let taken = Context::decode(&at_the_limit.encode()).unwrap();
        assert!(taken.verify(&SECRET, "kv", b"cart").is_ok());
        let beyond = Context::issue(&SECRET, "kv", b"cart", actors(most + 1).collect());
        assert_eq!(
            Context::decode(&beyond.encode()),
            Err(ContextError::TooLarge)
        );
        assert_eq!(
            Context::from_parts(actors(most + 1), None),
            Err(ContextError::TooLarge)
        );
    }

    #[test]
    fn format_1_does_not_change() {
        let bytes = Context::issue(&SECRET, "kv", b"cart", clock()).encode();
        let hex: String = bytes
            .iter()
            .fold(String::new(), |hex, byte| format!("{hex}{byte:02x}"));
        let tag = "d8b973dc015138f6c4f98da8150bf597";
        let clock = "03\
            0100000000000000\
            0201\
            0200000000000000\
            0202\
            0300000000000000\
            0203";
        assert_eq!(hex, format!("01{tag}{clock}"));
    }

    proptest! {
        #[test]
        fn decoding_anything_is_an_error_or_a_context(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            if let Ok(context) = Context::decode(&bytes) {
                prop_assert_eq!(context.encode(), bytes);
            }
        }

        #[test]
        fn any_changed_bit_is_noticed(bit in 0..400_usize) {
            let mut bytes = Context::issue(&SECRET, "kv", b"cart", clock()).encode();
            let bit = bit % (bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            let verified = Context::decode(&bytes).and_then(|context| context.verify(&SECRET, "kv", b"cart"));
            prop_assert!(verified.is_err());
        }
    }
}

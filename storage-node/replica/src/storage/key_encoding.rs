//! The stored form of keys:
//! `partition (2, big-endian) | token (8, big-endian) | keyspace length (1) | keyspace | key`.
//!
//! So a partition is one range, which can be scanned, moved and deleted on its own. Within it, keys are ordered by
//! their hash, so a leaf of a hash tree is one short range.
//!
//! A key may have members, each with its own record, stored after the key's and in the order of their names:
//! `partition | token | 0x80 + keyspace length (1) | keyspace | key length (2, big-endian) | key | member`.
//!
//! This is a stored format: if it changes, no existing key can be found any more.

use annulus_proto::model::{FieldRefused, Key, KeyspaceName};
use annulus_ring::{PartitionId, Token};
use bytes::Bytes;

use super::engine::KeyRange;

const PARTITION_BYTES: usize = size_of::<u16>();
const TOKEN_BYTES: usize = size_of::<u64>();

/// Position of the keyspace's length.
const NAME_AT: usize = PARTITION_BYTES + TOKEN_BYTES;

/// Flag in the keyspace's length that marks a member. No keyspace has such a long name.
const OF_MEMBER: u8 = 0x80;

/// Limit for the length of a member's name, in bytes.
const MAX_MEMBER_BYTES: usize = 255;

/// The name of a key's member as it is stored. The `types` module assigns these names. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member(Bytes);

impl Member {
    /// Creates a member with this name, which must have 1 to 255 bytes.
    pub fn new(name: impl Into<Bytes>) -> Result<Self, FieldRefused> {
        let name = name.into();
        if (1..=MAX_MEMBER_BYTES).contains(&name.len()) {
            return Ok(Self(name));
        }
        let reason = format!("must have 1 to {MAX_MEMBER_BYTES} bytes");
        Err(FieldRefused::invalid("member", reason))
    }

    /// Returns the name.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the name as shared bytes.
    pub fn to_bytes(&self) -> Bytes {
        self.0.clone()
    }

    /// Returns a copy for keeping. A member from another node shares its memory with the whole message.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }
}

/// The parts of a stored key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DecodedKey {
    /// The partition.
    pub partition: PartitionId,
    /// Hash of keyspace and key.
    pub token: Token,
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// The member that the record belongs to; `None`: the key itself.
    pub member: Option<Member>,
}

/// Returns the stored form of a key.
pub fn encode(partition: PartitionId, token: Token, keyspace: &KeyspaceName, key: &Key) -> Bytes {
    let name = keyspace.as_str().as_bytes();
    let length = u8::try_from(name.len()).expect("a keyspace's stored name has at most 85 bytes");
    let key = key.as_bytes();
    let mut stored = Vec::with_capacity(PARTITION_BYTES + TOKEN_BYTES + 1 + name.len() + key.len());
    stored.extend_from_slice(&partition.0.to_be_bytes());
    stored.extend_from_slice(&token.0.to_be_bytes());
    stored.push(length);
    stored.extend_from_slice(name);
    stored.extend_from_slice(key);
    stored.into()
}

/// Returns the stored form of a key's member. `stored` is the stored form of the key.
pub fn encode_member(stored: &[u8], member: &Member) -> Bytes {
    [&members_prefix(stored)[..], &member.0[..]].concat().into()
}

/// Returns the range of a key's members whose names begin with `prefix`. `stored` is the stored form of the key.
pub fn members_range(stored: &[u8], prefix: &[u8]) -> KeyRange {
    KeyRange::with_prefix(&[&members_prefix(stored)[..], prefix].concat())
}

fn members_prefix(stored: &[u8]) -> Vec<u8> {
    let (place, rest) = stored.split_at(NAME_AT);
    let (name, key) = rest[1..].split_at(usize::from(rest[0]));
    let length = u16::try_from(key.len()).expect("a key has at most 1,024 bytes");
    let [length_high, length_low] = length.to_be_bytes();
    let mut prefix = Vec::with_capacity(stored.len() + 2 + MAX_MEMBER_BYTES);
    prefix.extend_from_slice(place);
    prefix.push(OF_MEMBER | rest[0]);
    prefix.extend_from_slice(name);
    prefix.extend_from_slice(&[length_high, length_low]);
    prefix.extend_from_slice(key);
    prefix
}

/// Returns whether this is the stored form of a member.
pub fn is_of_member(stored: &[u8]) -> bool {
    let length = stored.get(NAME_AT);
    length.is_some_and(|length| length & OF_MEMBER != 0)
}

/// Returns the stored form of the key that a member belongs to; `None`: this is not a member.
pub fn key_of_member(stored: &Bytes) -> Option<Bytes> {
    if !is_of_member(stored) {
        return None;
    }
    let it = decode(stored)?;
    Some(encode(it.partition, it.token, &it.keyspace, &it.key))
}

/// Decodes a stored key; `None` if it is not valid, which means damage.
pub fn decode(stored: &Bytes) -> Option<DecodedKey> {
    let (partition, rest) = stored.split_first_chunk::<PARTITION_BYTES>()?;
    let (token, rest) = rest.split_first_chunk::<TOKEN_BYTES>()?;
    let (length, rest) = rest.split_first()?;
    let (name, rest) = rest.split_at_checked(usize::from(length & !OF_MEMBER))?;
    let (key, member) = if length & OF_MEMBER == 0 {
        (rest, None)
    } else {
        let (length, rest) = rest.split_first_chunk()?;
        let (key, member) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        (key, Some(Member::new(stored.slice_ref(member)).ok()?))
    };
    Some(DecodedKey {
        partition: PartitionId(u16::from_be_bytes(*partition)),
        token: Token(u64::from_be_bytes(*token)),
        keyspace: KeyspaceName::from_stored(std::str::from_utf8(name).ok()?).ok()?,
        key: Key::new(stored.slice_ref(key)).ok()?,
        member,
    })
}

/// Returns a position in a partition after all keys of a token, and before those of the next one.
pub fn end_of_token(partition: PartitionId, token: Token) -> Bytes {
    let mut end = [&partition.0.to_be_bytes()[..], &token.0.to_be_bytes()].concat();
    end.push(u8::MAX); // no keyspace's name is that long
    end.into()
}

/// Returns the partition and the token from a stored key or from the end of a token; `None` if it is neither.
pub fn place_of(stored: &[u8]) -> Option<(PartitionId, Token)> {
    let (partition, rest) = stored.split_first_chunk::<PARTITION_BYTES>()?;
    let token = rest.first_chunk::<TOKEN_BYTES>()?;
    let partition = PartitionId(u16::from_be_bytes(*partition));
    Some((partition, Token(u64::from_be_bytes(*token))))
}

/// Matches the stored keys of one keyspace that begin with the same prefix, without decoding them.
#[derive(Debug, Clone)]
pub struct KeyPattern(Vec<u8>);

impl KeyPattern {
    /// Creates a pattern for keys that begin with `prefix`; an empty one matches all keys of the keyspace.
    pub fn new(keyspace: &KeyspaceName, prefix: &[u8]) -> Self {
        let name = keyspace.as_str().as_bytes();
        let length =
            u8::try_from(name.len()).expect("a keyspace's stored name has at most 85 bytes");
        Self([&[length], name, prefix].concat())
    }

    /// Returns whether the stored key matches.
    pub fn matches(&self, stored: &[u8]) -> bool {
        let rest = stored.get(PARTITION_BYTES + TOKEN_BYTES..);
        rest.is_some_and(|rest| rest.starts_with(&self.0))
    }
}

/// Returns the range of all keys of a partition.
pub fn partition_range(partition: PartitionId) -> KeyRange {
    KeyRange::with_prefix(&partition.0.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn stored(partition: u16, token: u64, keyspace: &str, key: &[u8]) -> Bytes {
        let keyspace = KeyspaceName::new(keyspace).unwrap();
        let key = Key::new(key.to_vec()).unwrap();
        encode(PartitionId(partition), Token(token), &keyspace, &key)
    }

    #[test]
    fn the_stored_form_never_changes() {
        let bytes = stored(0x0102, 0x0304_0506_0708_090a, "kv", b"k");
        assert_eq!(
            &bytes[..],
            b"\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x02kvk"
        );
    }

    #[test]
    fn members_lie_behind_their_key_and_before_the_next_token() {
        let key = stored(0x0102, 3, "kv", b"k");
        let member = |name: &'static str| encode_member(&key, &Member::new(name).unwrap());
        assert_eq!(
            &member("m")[..],
            b"\x01\x02\0\0\0\0\0\0\0\x03\x82kv\0\x01km"
        );
        let end = end_of_token(PartitionId(0x0102), Token(3));
        assert!(key < member("a") && member("a") < member("b") && member("b") < end);
        let range = members_range(&key, b"a");
        let is_inside = |stored: &Bytes| {
            stored[..] >= range.start[..] && stored[..] < range.end.as_ref().unwrap()[..]
        };
        assert!(is_inside(&member("a")) && is_inside(&member("ab")));
        let other = encode_member(&stored(0x0102, 3, "kv", b"ka"), &Member::new("a").unwrap());
        assert!(!is_inside(&member("b")) && !is_inside(&other) && !is_inside(&key));
        assert_eq!(key_of_member(&member("a")), Some(key.clone()));
        assert_eq!(key_of_member(&key), None);
        assert!(is_of_member(&member("a")) && !is_of_member(&key));
        assert!(!KeyPattern::new(&KeyspaceName::kv(), b"").matches(&member("a")));
    }

    #[test]
    fn what_is_no_key_is_refused() {
        let whole = stored(1, 2, "kv", b"key");
        for cut in 0..=whole.len() - b"key".len() {
            assert_eq!(decode(&whole.slice(..cut)), None, "{cut} bytes");
        }
    }

    #[test]
    fn a_pattern_knows_its_keyspace_and_how_keys_begin() {
        let orders = KeyspaceName::new("orders").unwrap();
        let pattern = KeyPattern::new(&orders, b"a/");
        assert!(pattern.matches(&stored(1, 2, "orders", b"a/1")));
        assert!(pattern.matches(&stored(3, u64::MAX, "orders", b"a/")));
        for (keyspace, key) in [
            ("orders", &b"b/1"[..]),
            ("orders", b"a"),
            ("order", b"sa/1"),
        ] {
            assert!(!pattern.matches(&stored(1, 2, keyspace, key)));
        }
        assert!(KeyPattern::new(&orders, b"").matches(&stored(1, 2, "orders", b"b")));
    }

    proptest! {
        #[test]
        fn the_end_of_a_token_lies_between_its_keys_and_those_of_the_next(
            partition: u16, token in 0..u64::MAX, key in prop::collection::vec(any::<u8>(), 1..64),
        ) {
            let end = end_of_token(PartitionId(partition), Token(token));
            let (last, next) = (stored(partition, token, "kv", &key), stored(partition, token + 1, "kv", &key));
            prop_assert!(last < end && end < next);
            for stored in [last, end] {
                prop_assert_eq!(place_of(&stored), Some((PartitionId(partition), Token(token))));
            }
        }

        #[test]
        fn order_on_disk_is_partition_then_token(
            a in any::<(u16, u64)>(), b in any::<(u16, u64)>(), key in "[a-z]{1,9}",
        ) {
            let [left, right] = [a, b].map(|(p, t)| stored(p, t, "kv", key.as_bytes()));
            prop_assert_eq!(left.cmp(&right), a.cmp(&b));
            let range = partition_range(PartitionId(a.0));
            let inside = right[..] >= range.start[..] && range.end.is_none_or(|end| right[..] < end[..]);
            prop_assert_eq!(inside, a.0 == b.0);
        }

        #[test]
        fn a_stored_key_is_taken_apart_again(
            partition: u16, token: u64, key in prop::collection::vec(any::<u8>(), 1..64),
            name in prop::option::of(prop::collection::vec(any::<u8>(), 1..64)),
        ) {
            let stored = stored(partition, token, "orders-2", &key);
            let member = name.map(|name| Member::new(name).unwrap());
            let stored = member.as_ref().map_or(stored.clone(), |member| encode_member(&stored, member));
            let decoded = decode(&stored).unwrap();
            prop_assert_eq!(decoded.member, member);
            prop_assert_eq!(decoded.partition, PartitionId(partition));
            prop_assert_eq!(decoded.token, Token(token));
            prop_assert_eq!(decoded.keyspace.as_str(), "orders-2");
            prop_assert_eq!(decoded.key.as_bytes(), &key[..]);
        }
    }
}

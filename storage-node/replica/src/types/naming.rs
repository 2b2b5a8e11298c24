//! The ids under which the members of a key are stored: `kind (1) | id`.
//!
//! The id of a set's or map's member is the keyed hash of its name, 16 bytes. So names may be long, clients can't
//! choose where a member is stored, and a page or a random member can be found without reading the others. The id of
//! a list element is its position.
//!
//! This is a stored format.

use annulus_causality::KeyState;
use annulus_ring::HashSeed;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::value::{Field, Kind};
use crate::storage::key_encoding::Member;

/// Returns the stored id of the member with this name. Elements of lists are named by their ids. `None`: no member
/// can have this name.
pub fn member_named(seed: HashSeed, kind: Kind, name: &[u8]) -> Option<Member> {
    if kind == Kind::List {
        return member_at(kind, name);
    }
    let hash = xxh3_128_with_seed(name, seed.0).to_be_bytes();
    member_at(kind, &hash)
}

/// Returns the member with this id, whether it exists or not; `None`: the id is not valid.
pub fn member_at(kind: Kind, id: &[u8]) -> Option<Member> {
    Member::new([&[kind.byte()][..], id].concat()).ok()
}

/// Returns the id of a member that was copied from another ring, for a ring with this hash seed. `None`: the member
/// was deleted and its name is no longer known.
pub fn member_brought(seed: HashSeed, member: Member, state: &KeyState) -> Option<Member> {
    match kind_of(&member) {
        None | Some(Kind::List) => Some(member),
        Some(kind) => member_named(seed, kind, &Field::name_in(state)?),
    }
}

/// Returns the kind of the key that has this member; `None`: a kind that only a later program knows.
pub fn kind_of(member: &Member) -> Option<Kind> {
    Kind::of_members(member.as_bytes()[0])
}

/// Returns a member's id without the kind. It never changes.
pub fn id_of(member: &Member) -> Bytes {
    member.to_bytes().slice(1..)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored data depends on these values: they may never change.
    #[test]
    fn names_are_a_stable_format() {
        let member = member_named(HashSeed(42), Kind::Map, b"field").unwrap();
        assert_eq!(member.as_bytes()[0], 3);
        assert_eq!(
            id_of(&member),
            xxh3_128_with_seed(b"field", 42).to_be_bytes()[..]
        );
        assert_eq!(member_at(Kind::Map, &id_of(&member)), Some(member));
    }
}

//! Converts hash trees to and from messages.

use annulus_proto::model::FieldRefused;
use annulus_proto::peer::v1::{self as pb};
use annulus_replica::hash_tree::{
    Block, KeySummary, Leaf, LeafKeys, LeafPart, PartRange, TheirPart,
};
use annulus_replica::storage::Sum;
use bytes::Bytes;

use super::wire;

/// Most blocks of a hash tree that one request asks for.
pub(super) const MAX_BLOCKS: usize = 64;

/// Most leaves of a hash tree that one request asks for.
pub(super) const MAX_LEAVES: usize = 1024;

pub fn read_blocks(numbers: &[u32]) -> Result<Vec<Block>, FieldRefused> {
    let blocks = numbers.iter().map(|number| Block::new(*number));
    let blocks: Option<Vec<Block>> = blocks.collect();
    let blocks = blocks.filter(|blocks| blocks.len() <= MAX_BLOCKS);
    blocks.ok_or_else(|| FieldRefused::invalid("blocks", "must be at most 64, each below 4161"))
}

pub fn read_leaf_numbers(numbers: &[u32]) -> Result<Vec<Leaf>, FieldRefused> {
    let leaves = numbers.iter().map(|number| Leaf::new(*number));
    let leaves: Option<Vec<Leaf>> = leaves.collect();
    let leaves = leaves.filter(|leaves| leaves.len() <= MAX_LEAVES);
    leaves.ok_or_else(|| FieldRefused::invalid("leaves", "must be at most 1024, each below 262144"))
}

pub fn leaf(keys: LeafKeys) -> pb::Leaf {
    pb::Leaf {
        number: keys.leaf.number(),
        damaged: keys.keys.is_none(),
        crowded: keys.is_crowded,
        keys: keys.keys.unwrap_or_default().iter().map(summary).collect(),
        ..pb::Leaf::default()
    }
}

pub(super) fn read_leaf(leaf: pb::Leaf) -> Result<LeafKeys, FieldRefused> {
    let number = Leaf::new(leaf.number);
    let number = number.ok_or_else(|| FieldRefused::invalid("leaf", "must be below 262144"))?;
    let keys = leaf.keys.into_iter().map(read_summary);
    let keys = keys.collect::<Result<_, _>>()?;
    Ok(LeafKeys {
        leaf: number,
        is_crowded: leaf.crowded,
        keys: (!leaf.damaged).then_some(keys),
    })
}

/// Writes a request for part of a leaf. `unless`: the sum of what this node has there.
pub(super) fn write_range(range: &PartRange, unless: Sum) -> pb::LeafPart {
    pb::LeafPart {
        after: range.after.clone().unwrap_or_default(),
        through: range.through.clone().unwrap_or_default(),
        unless_hash: unless.hash,
        unless_keys: unless.keys,
    }
}

pub fn read_range(leaf: Leaf, part: pb::LeafPart) -> (PartRange, Sum) {
    let place = |place: Bytes| Some(place).filter(|place| !place.is_empty());
    let range = PartRange {
        leaf,
        after: place(part.after),
        through: place(part.through),
    };
    let (hash, keys) = (part.unless_hash, part.unless_keys);
    (range, Sum { hash, keys })
}

/// Writes the answer about part of a leaf to a node whose own sum there is `unless`.
pub fn part(leaf: Leaf, found: LeafPart, unless: Sum) -> pb::Leaf {
    let number = leaf.number();
    // If there are more keys than were read, the sum is only that of the first ones.
    let same = found.keys.is_some() && found.last.is_none() && found.sum == unless;
    let answer = pb::Leaf {
        number,
        same,
        ..pb::Leaf::default()
    };
    if same {
        return answer;
    }
    let keys = found.keys.iter().flatten();
    pb::Leaf {
        damaged: found.keys.is_none(),
        keys: keys.map(|(_, key)| summary(key)).collect(),
        last: found.last.unwrap_or_default(),
        ..answer
    }
}

/// Reads the answer about part of a leaf; `None`: it is the same as here.
pub(super) fn read_part(answer: pb::Leaf) -> Result<Option<TheirPart>, FieldRefused> {
    if answer.same {
        return Ok(None);
    }
    let last = Some(answer.last.clone()).filter(|last| !last.is_empty());
    let keys = read_leaf(answer)?.keys;
    Ok(Some(TheirPart { keys, last }))
}

fn summary(summary: &KeySummary) -> pb::KeySummary {
    pb::KeySummary {
        key: Some(wire::key_ref(
            &summary.keyspace,
            &summary.key,
            summary.member.as_ref(),
        )),
        clock: wire::clock(&summary.clock),
        dots: summary.dots.iter().copied().map(wire::entry).collect(),
    }
}

fn read_summary(summary: pb::KeySummary) -> Result<KeySummary, FieldRefused> {
    let (keyspace, key, member) = wire::read_key_ref(summary.key)?;
    Ok(KeySummary {
        keyspace,
        key,
        member,
        clock: wire::read_clock(&summary.clock),
        dots: summary.dots.iter().map(wire::read_dot).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_causality::{Actor, KeyEpoch, VnodeId};
    use annulus_proto::model::{Key, KeyspaceName};
    use annulus_replica::storage::key_encoding::Member;

    #[test]
    fn a_leaf_survives_the_wire() {
        let dot = Actor::new(VnodeId(u64::MAX), KeyEpoch(3)).dot(9);
        let mut clock = annulus_causality::VersionVector::new();
        clock.insert(dot);
        let key = KeySummary {
            keyspace: KeyspaceName::kv(),
            key: Key::new(&b"k"[..]).unwrap(),
            member: Some(Member::new("m").unwrap()),
            clock,
            dots: vec![dot],
        };
        for keys in [None, Some(vec![]), Some(vec![key])] {
            let number = Leaf::new(77).unwrap();
            let original = LeafKeys {
                leaf: number,
                is_crowded: keys.is_none(),
                keys,
            };
            assert_eq!(read_leaf(leaf(original.clone())).unwrap(), original);
        }
    }

    #[test]
    fn a_part_is_answered_unless_it_is_the_same() {
        let number = Leaf::new(77).unwrap();
        let (hash, keys) = (5, 1);
        let unless = Sum { hash, keys };
        let range = PartRange {
            leaf: number,
            after: Some("a".into()),
            through: None,
        };
        let asked = read_range(number, write_range(&range, unless));
        assert_eq!(asked, (range, unless));
        let found = |hash| LeafPart {
            keys: Some(Vec::new()),
            sum: Sum { hash, keys },
            last: Some("z".into()),
            bytes: 0,
        };
        let all = LeafPart {
            last: None,
            ..found(5)
        };
        assert_eq!(read_part(part(number, all, unless)), Ok(None));
        let with_more = read_part(part(number, found(5), unless));
        assert_ne!(with_more, Ok(None), "only its beginning is the same");
        let other = TheirPart {
            keys: Some(Vec::new()),
            last: Some("z".into()),
        };
        assert_eq!(read_part(part(number, found(6), unless)), Ok(Some(other)));
    }

    #[test]
    fn numbers_beyond_the_tree_are_refused() {
        assert!(read_blocks(&[0, 4160]).is_ok());
        assert!(read_blocks(&[4161]).is_err());
        assert!(read_blocks(&[1; 65]).is_err());
        assert!(read_leaf_numbers(&[262_143]).is_ok());
        assert!(read_leaf_numbers(&[262_144]).is_err());
        assert!(read_leaf_numbers(&[0; 1025]).is_err());
        assert!(wire::read_partition(1 << 16).is_err());
    }
}

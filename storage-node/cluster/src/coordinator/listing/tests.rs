//! Whole listings over three owners, of which each page reads two: without I/O.

use std::collections::BTreeMap;

use annulus_causality::{
    ConflictPolicy, Content, HlcStamp, KeyState, NewWrite, VersionVector, VnodeClock, VnodeId,
};
use annulus_proto::model::Key;
use annulus_ring::{PartitionCount, PartitionId, Token};
use bytes::Bytes;
use proptest::prelude::*;

use super::merged::{Head, Known, merge};
use super::walk::Walk;

const PARTITIONS: u32 = 8;

/// An owner's copy of all keys, in the order on its disk.
type Copy = BTreeMap<(Token, Key), KeyState>;

/// What became of a key. Acknowledged by two owners; one may lag behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Written,
    Deleted,
    Reaped,
}

/// The state of a key that was written, and that after its delete.
fn states() -> (KeyState, KeyState) {
    let mut clock = VnodeClock::create(VnodeId(1));
    if let Some(lease) = clock.needs_lease() {
        clock.lease_granted(&lease);
    }
    let mut mint = |local: Option<&KeyState>, content, at| {
        let write = NewWrite {
            content,
            stamp: HlcStamp(at),
            expires_at_ms: None,
            request_id: None,
        };
        let context = local.map_or_else(VersionVector::new, KeyState::context);
        let minted = clock.mint(local, &context, write, ConflictPolicy::Siblings);
        minted.unwrap().state.without_values()
    };
    let written = mint(None, Content::Value(Bytes::from_static(b"value")), 1);
    let deleted = mint(Some(&written), Content::Tombstone, 2);
    (written, deleted)
}

/// What an owner tells of a partition: `enough` heads, and the rest of the last one's token.
fn told(copy: &Copy, partition: PartitionId, after: Option<Token>, enough: usize) -> Known {
    let count = PartitionCount::new(PARTITIONS).unwrap();
    let here =
        |token: Token| count.of(token) == partition && after.is_none_or(|after| token > after);
    let mut heads: Vec<Head> = Vec::new();
    for ((token, key), state) in copy.iter().filter(|((token, _), _)| here(*token)) {
        if heads.len() >= enough && heads.last().is_some_and(|last| last.token < *token) {
            let through = heads.last().map(|last| last.token);
            return Known { heads, through };
        }
        heads.push(Head {
            token: *token,
            key: key.clone(),
            state: state.clone(),
        });
    }
    let through = None;
    Known { heads, through }
}

fn fate() -> impl Strategy<Value = Fate> {
    prop::sample::select(vec![
        Fate::Written,
        Fate::Written,
        Fate::Deleted,
        Fate::Reaped,
    ])
}

proptest! {
    #[test]
    fn pages_have_every_key_once_whichever_owners_tell_them(
        // Few tokens, so that keys share them.
        keys in prop::collection::btree_map((0..64_u64, 0..4_u8), (fate(), 0..4_usize), 0..120),
        limit in 1..40_usize,
        pages in prop::collection::vec((0..3_usize, 1..9_usize), 1..20),
    ) {
        let (written, deleted) = states();
        let mut copies = [Copy::new(), Copy::new(), Copy::new()];
        let mut expected = Vec::new();
        for ((token, number), (fate, lags)) in keys {
            let place = (Token(token << 58 | 7), Key::new(format!("{token}-{number}")).unwrap());
            for (owner, copy) in copies.iter_mut().enumerate() {
                let state = match (fate, owner == lags) {
                    (Fate::Written, true) | (Fate::Reaped, false) => continue,
                    (Fate::Written, false) | (Fate::Deleted, true) => &written,
                    (Fate::Deleted, false) | (Fate::Reaped, true) => &deleted,
                };
                copy.insert(place.clone(), state.clone());
            }
            if fate == Fate::Written {
                expected.push(place.1);
            }
        }
        let mut pages = pages.iter().cycle();
        let (mut listed, mut after) = (Vec::new(), None);
        loop {
            let count = PartitionCount::new(PARTITIONS).unwrap();
            let mut walk = Walk::new(count, after, limit);
            while !walk.is_over() {
                let parts = walk.partitions().map(|partition| {
                    let (silent, enough) = *pages.next().unwrap();
                    let owners = (0..3).filter(|owner| *owner != silent);
                    let known = owners.map(|owner| {
                        // Owners' pages are of different lengths.
                        told(&copies[owner], partition, walk.after(), enough + owner)
                    });
                    merge(known.collect(), ConflictPolicy::Siblings, 10)
                });
                let parts = parts.collect();
                walk.answered(parts);
            }
            let (keys, next) = walk.finish();
            prop_assert!(keys.len() < limit + 4, "keys of one token are four at most");
            listed.extend(keys);
            prop_assert!(next.is_none() || next > after, "no page without progress");
            after = next;
            if after.is_none() {
                break;
            }
        }
        prop_assert_eq!(listed, expected);
    }
}

#[test]
fn partitions_with_few_keys_are_asked_many_at_a_time() {
    let count = PartitionCount::new(1024).unwrap();
    let mut walk = Walk::new(count, None, 1000);
    let mut rounds = 0;
    while !walk.is_over() {
        let nothing = walk
            .partitions()
            .map(|_| merge(Vec::new(), ConflictPolicy::Siblings, 0));
        let nothing = nothing.collect();
        walk.answered(nothing);
        rounds += 1;
    }
    assert!(rounds < 80, "{rounds}");
    assert_eq!(walk.finish(), (Vec::new(), None));
}

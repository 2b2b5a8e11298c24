//! Merges the states of several copies of a partition key by key. Pure.
//!
//! Each copy is read page by page in the same order of keys, so only one page of each copy is in memory.

use std::collections::{BTreeSet, VecDeque};

use annulus_causality::{CodecError, ConflictPolicy, KeyState};
use annulus_proto::admin::v1::KeyRecord;
use annulus_ring::{HashSeed, Token};

/// Merges several copies of a partition that are read page by page.
#[derive(Debug)]
pub(crate) struct Merging<'a> {
    seed: HashSeed,
    /// Internal names of the `strong` keyspaces; there, the value that the owners agreed on last wins.
    strong: &'a BTreeSet<String>,
    copies: Vec<CopyRead>,
}

/// Sort key of a record. For members of a typed value, the length of the key comes before the key.
type Place<'a> = (
    Token,
    bool,
    usize,
    &'a str,
    (Option<usize>, &'a [u8], &'a [u8]),
);

/// Records of one copy that were read but not merged yet.
#[derive(Debug, Default)]
struct CopyRead {
    keys: VecDeque<(Token, KeyRecord)>,
    /// Whether the copy has no more records.
    is_over: bool,
}

impl<'a> Merging<'a> {
    /// Creates a merge of `copies` copies, of a ring with this hash seed.
    pub(crate) fn new(seed: HashSeed, strong: &'a BTreeSet<String>, copies: usize) -> Self {
        let copies = (0..copies).map(|_| CopyRead::default()).collect();
        Self {
            seed,
            strong,
            copies,
        }
    }

    /// Returns a copy whose next page is needed before the next key can be taken.
    pub(crate) fn lacks(&self) -> Option<usize> {
        let mut copies = self.copies.iter();
        copies.position(|copy| copy.keys.is_empty() && !copy.is_over)
    }

    /// Adds the next page of a copy; an empty page marks its end.
    pub(crate) fn add(&mut self, copy: usize, page: Vec<KeyRecord>) {
        let seed = self.seed;
        let copy = &mut self.copies[copy];
        copy.is_over = page.is_empty();
        let token = |record: &KeyRecord| Token::of(seed, &record.keyspace, &record.key);
        let placed = page.into_iter().map(|record| (token(&record), record));
        copy.keys.extend(placed);
    }

    /// Returns the next key with the merged state of all copies; `None` after the last. Call only while no copy
    /// [`lacks`](Self::lacks) a page.
    pub(crate) fn take(&mut self) -> Result<Option<KeyRecord>, CodecError> {
        let heads = self.copies.iter().enumerate();
        let heads = heads.filter_map(|(at, copy)| Some((place(copy.keys.front()?), at)));
        let Some((_, at)) = heads.min() else {
            return Ok(None);
        };
        let Some(first) = self.copies[at].keys.pop_front() else {
            return Ok(None);
        };
        let mut others = Vec::new();
        for copy in &mut self.copies {
            others.extend(copy.keys.pop_front_if(|next| place(next) == place(&first)));
        }
        let (_, mut record) = first;
        others.retain(|(_, other)| other.state != record.state);
        if !others.is_empty() {
            let policy = if self.strong.contains(&record.keyspace) {
                ConflictPolicy::Strong
            } else {
                ConflictPolicy::Siblings
            };
            let mut state = KeyState::decode(&record.state)?;
            for (_, other) in &others {
                state.merge(&KeyState::decode(&other.state)?, policy);
            }
            record.state = state.encode();
        }
        Ok(Some(record))
    }
}

/// Returns the sort key of a record: by token, with members of typed values after all keys of that token.
fn place((token, record): &(Token, KeyRecord)) -> Place<'_> {
    let (keyspace, member) = (record.keyspace.as_str(), &record.member[..]);
    let length = (!member.is_empty()).then_some(record.key.len());
    let key = (length, &record.key[..], member);
    (*token, length.is_some(), keyspace.len(), keyspace, key)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use annulus_causality::{
        Actor, Ballot, Content, HlcStamp, KeyEpoch, NewWrite, VersionVector, VnodeId,
    };
    use proptest::prelude::*;

    use super::*;

    const SEED: HashSeed = HashSeed(7);

    /// Returns a state that has seen `events` events of an actor.
    fn state(actor: u64, events: u64) -> KeyState {
        let actor = Actor::new(VnodeId(actor), KeyEpoch(1));
        let clock: VersionVector = [(actor, events)].into_iter().collect();
        let mut state = KeyState::new();
        state.discard(&clock);
        state
    }

    fn record(key: u8, state: &KeyState) -> KeyRecord {
        KeyRecord {
            keyspace: if key.is_multiple_of(2) { "kv" } else { "data" }.to_owned(),
            key: vec![key / 3; 1 + usize::from(key % 3 == 2)].into(),
            state: state.encode(),
            member: if key.is_multiple_of(3) {
                Vec::new()
            } else {
                vec![key]
            }
            .into(),
        }
    }

    /// Returns records in the order in which nodes send them.
    fn sorted(mut records: Vec<KeyRecord>) -> Vec<KeyRecord> {
        let placed = |record: &KeyRecord| {
            let KeyRecord {
                keyspace,
                key,
                member,
                ..
            } = record;
            let length = u8::try_from(keyspace.len()).unwrap();
            let stored = if member.is_empty() {
                [&[length][..], keyspace.as_bytes(), key].concat()
            } else {
                let key_length = u8::try_from(key.len()).unwrap();
                let (name, key_length) = (keyspace.as_bytes(), [0, key_length]);
                [&[0x80 | length][..], name, &key_length, key, member].concat()
            };
            (Token::of(SEED, keyspace, key), stored)
        };
        records.sort_by_key(placed);
        records
    }

    #[test]
    fn where_owners_agree_on_each_change_the_later_one_is_left_alone() {
        let proposer = |vnode| Actor::new(VnodeId(vnode), KeyEpoch(1));
        let accepted = |round, vnode| {
            let write = NewWrite {
                content: Content::Value(format!("{round}").into()),
                stamp: HlcStamp::at_ms(round),
                expires_at_ms: None,
                request_id: None,
            };
            KeyState::changed_under(None, Ballot::new(round, proposer(vnode)), write)
        };
        let (old, new) = (accepted(1, 8), accepted(2, 7));
        let strong = BTreeSet::from(["kv".to_owned()]);
        let mut merging = Merging::new(SEED, &strong, 2);
        for (copy, state) in [&new, &old].into_iter().enumerate() {
            merging.add(copy, vec![record(0, state)]);
            merging.add(copy, Vec::new());
        }
        assert_eq!(merging.take(), Ok(Some(record(0, &new))));
    }

    proptest! {
        #[test]
        fn each_key_comes_once_with_what_any_copy_knows(
            copies in prop::collection::vec(prop::collection::btree_map(any::<u8>(), 1..4_u64, 0..40), 1..4),
            page in 1..9_usize,
        ) {
            let mut expected: BTreeMap<u8, KeyState> = BTreeMap::new();
            let strong = BTreeSet::new();
            let mut merging = Merging::new(SEED, &strong, copies.len());
            let mut unread = Vec::new();
            for (copy, keys) in (1..).zip(&copies) {
                for (key, events) in keys {
                    expected.entry(*key).or_default().sync(&state(copy, *events));
                }
                let records = keys.iter().map(|(key, events)| record(*key, &state(copy, *events)));
                unread.push(sorted(records.collect()));
            }
            let mut taken = Vec::new();
            loop {
                if let Some(copy) = merging.lacks() {
                    let end = page.min(unread[copy].len());
                    let rest = unread[copy].split_off(end);
                    merging.add(copy, std::mem::replace(&mut unread[copy], rest));
                } else if let Some(record) = merging.take().unwrap() {
                    taken.push(record);
                } else {
                    break;
                }
            }
            let expected = expected.iter().map(|(key, state)| record(*key, state));
            prop_assert_eq!(taken, sorted(expected.collect()));
        }
    }
}

//! Sets, maps and lists that are spread over several answers of a node, or over several objects. Pure.
//!
//! A key's own record comes before those of its members, and says which of them are deleted. So members without that
//! record, or with an older one, would show what was deleted.

use std::collections::BTreeMap;

use annulus_proto::admin::v1::KeyRecord;
use annulus_ring::{HashSeed, Token};
use bytes::Bytes;

/// The collections whose members came later than their key's own record.
///
/// Meanwhile, clients may have deleted such a collection and filled it again. So its own record is read once more.
#[derive(Debug)]
pub(crate) struct Spread {
    /// For each copy, the position at which its last answer with any key's own record began.
    before: Vec<Bytes>,
    /// For each keyspace and key, a position before the key's own record.
    found: BTreeMap<(String, Bytes), Bytes>,
}

/// A collection whose own record is read again.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Collection {
    keyspace: String,
    key: Bytes,
    /// A position before its own record. Positions are places of keys, and so the same for all copies.
    pub(crate) before: Bytes,
}

impl Spread {
    /// Begins with no answers of this number of copies.
    pub(crate) fn new(copies: usize) -> Self {
        Self {
            before: vec![Bytes::new(); copies],
            found: BTreeMap::new(),
        }
    }

    /// Notes the next answer of a copy, which began after the position `after`.
    pub(crate) fn note(&mut self, copy: usize, after: &Bytes, records: &[KeyRecord]) {
        let before = &mut self.before[copy];
        if let Some(first) = records.first().filter(|first| is_member(first)) {
            let key = (first.keyspace.clone(), first.key.clone());
            self.found.entry(key).or_insert_with(|| before.clone());
        }
        if !records.iter().all(is_member) {
            before.clone_from(after);
        }
    }

    /// Returns the collections that were found.
    pub(crate) fn found(self) -> impl Iterator<Item = Collection> {
        let found = self.found.into_iter();
        found.map(|((keyspace, key), before)| Collection {
            keyspace,
            key,
            before,
        })
    }
}

impl Collection {
    /// Returns whether this is the collection's own record.
    pub(crate) fn is_own(&self, record: &KeyRecord) -> bool {
        !is_member(record) && self.keyspace == record.keyspace && self.key == record.key
    }

    /// Returns whether the collection's own record can't come after this one, on a ring with this hash seed.
    pub(crate) fn is_before(&self, record: &KeyRecord, seed: HashSeed) -> bool {
        let token = Token::of(seed, &record.keyspace, &record.key);
        // Where keys have the same token, the own records of all come first.
        (token, is_member(record)) > (Token::of(seed, &self.keyspace, &self.key), false)
    }
}

/// Finds members whose key's own record was lost, while the records of a partition are read in order.
#[derive(Debug, Default)]
pub(crate) struct Orphans {
    /// Keyspace and key of the last own record that was read.
    last: Option<(String, Bytes)>,
    /// Whether other records were lost since.
    is_torn: bool,
}

impl Orphans {
    /// Notes that the next records were lost.
    pub(crate) fn lose(&mut self) {
        self.is_torn = true;
    }

    /// Removes members whose key's own record was lost. Returns how many there were.
    pub(crate) fn remove(&mut self, records: &mut Vec<KeyRecord>) -> usize {
        let last = self.last.as_ref();
        let is_orphan = |record: &&KeyRecord| {
            let has_own = |(keyspace, key): &(String, Bytes)| {
                *keyspace == record.keyspace && *key == record.key
            };
            is_member(record) && !last.is_some_and(has_own)
        };
        let orphans = if self.is_torn {
            records.iter().take_while(is_orphan).count()
        } else {
            0
        };
        records.drain(..orphans);
        if let Some(own) = records.iter().rfind(|record| !is_member(record)) {
            self.last = Some((own.keyspace.clone(), own.key.clone()));
            self.is_torn = false;
        }
        orphans
    }
}

fn is_member(record: &KeyRecord) -> bool {
    !record.member.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEED: HashSeed = HashSeed(7);

    /// Returns a key's own record, or that of a member if it is named: `key/member`.
    fn record(name: &str) -> KeyRecord {
        let (key, member) = name.split_once('/').unwrap_or((name, ""));
        KeyRecord {
            keyspace: "types".to_owned(),
            key: key.to_owned().into(),
            member: member.to_owned().into(),
            ..KeyRecord::default()
        }
    }

    fn records(names: &[&str]) -> Vec<KeyRecord> {
        names.iter().map(|name| record(name)).collect()
    }

    #[test]
    fn collections_that_go_on_in_a_later_answer_are_found_with_a_position_before_them() {
        let answers: [(&'static str, &[&str]); 5] = [
            ("", &["a", "a/1", "b", "b/1"]),
            ("p1", &["b/2", "b/3"]),
            ("p2", &["b/4", "c", "c/1"]),
            ("p3", &["d"]),
            ("p4", &["d/1"]),
        ];
        let mut spread = Spread::new(2);
        for (after, names) in answers {
            spread.note(1, &Bytes::from(after), &records(names));
        }
        let found: Vec<_> = spread.found().collect();
        let found = found.iter().map(|it| (&it.key[..], &it.before[..]));
        let expected: [(&[u8], &[u8]); 2] = [(b"b", b""), (b"d", b"p3")];
        assert!(found.eq(expected));
    }

    #[test]
    fn the_search_for_an_own_record_ends_at_the_collection_s_members() {
        let mut keys = ["a", "b", "c"];
        keys.sort_unstable_by_key(|key| Token::of(SEED, "types", key.as_bytes()));
        let [earlier, key, later] = keys;
        let collection = Collection {
            keyspace: "types".to_owned(),
            key: key.to_owned().into(),
            before: Bytes::new(),
        };
        let member = format!("{key}/1");
        let is_before = |name: &str| collection.is_before(&record(name), SEED);
        assert!(!is_before(earlier) && !is_before(key));
        assert!(is_before(&member) && is_before(later));
        assert!(collection.is_own(&record(key)) && !collection.is_own(&record(&member)));
    }

    #[test]
    fn members_are_lost_with_their_key_s_own_record_and_not_with_other_members() {
        let mut orphans = Orphans::default();
        let mut left = |names: &[&str], is_after_damage: bool| {
            if is_after_damage {
                orphans.lose();
            }
            let mut records = records(names);
            let removed = orphans.remove(&mut records);
            assert_eq!(removed + records.len(), names.len());
            records.len()
        };
        assert_eq!(left(&["a", "a/1"], false), 2);
        assert_eq!(left(&["a/3", "b", "b/1"], true), 3, "only a/2 was lost");
        assert_eq!(left(&["c/1", "c/2"], true), 0, "c was lost");
        assert_eq!(left(&["c/3", "d", "d/1"], false), 2);
        assert_eq!(left(&["d/2"], false), 1);
    }
}

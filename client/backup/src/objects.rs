//! Splits keys into objects, and reads objects back. Pure.

use std::collections::BTreeMap;

use annulus_causality::{CodecError, Cut, KeyState, Sight};
use annulus_proto::admin::v1::{KeyRecord, KeyRecords};
use bytes::Bytes;
use prost::Message as _;

use crate::format::{Object, ObjectName};
use crate::store::Read;

/// Size at which an object is closed, in bytes of keys and states.
pub(crate) const OBJECT_BYTES: usize = 8 << 20;

/// Number of keys at which an object is closed.
const OBJECT_RECORDS: usize = 1 << 16;

/// Splits a sequence of keys into objects.
#[derive(Debug, Default)]
pub(crate) struct Cutter {
    now_ms: u64,
    records: Vec<KeyRecord>,
    bytes: usize,
    /// Number of keys that have a value, over all objects, by keyspace. A keyspace whose keys are all deleted counts 0.
    keys: BTreeMap<String, u64>,
}

/// An object with its content.
pub(crate) type Filled = (Object, Bytes);

impl Cutter {
    /// Creates a cutter that counts the keys that have a value at `now_ms`.
    pub(crate) fn new(now_ms: u64) -> Self {
        Self {
            now_ms,
            ..Self::default()
        }
    }

    /// Adds a key. Returns an object if this fills one.
    pub(crate) fn add(&mut self, record: KeyRecord) -> Result<Option<Filled>, CodecError> {
        let state = KeyState::decode(&record.state)?;
        let (now_ms, cut) = (self.now_ms, &Cut::default());
        // Numbers may consist of sums alone. Members are counted with their key, not on their own.
        let has_value = !state.is_deleted(now_ms) || state.shown(Sight { cut, now_ms }).is_there();
        let with_value = self.keys.entry(record.keyspace.clone()).or_default();
        *with_value += u64::from(has_value && record.member.is_empty());
        self.bytes += record.key.len() + record.member.len() + record.state.len();
        self.records.push(record);
        let is_full = self.bytes >= OBJECT_BYTES || self.records.len() >= OBJECT_RECORDS;
        Ok(if is_full { self.cut() } else { None })
    }

    /// Returns the last object, if any keys are left, and the number of keys that had a value.
    pub(crate) fn end(mut self) -> (Option<Filled>, BTreeMap<String, u64>) {
        (self.cut(), self.keys)
    }

    fn cut(&mut self) -> Option<Filled> {
        let records = std::mem::take(&mut self.records);
        self.bytes = 0;
        let count = records.len();
        let content = Bytes::from(KeyRecords { records }.encode_to_vec());
        let object = Object {
            name: ObjectName::of(&content),
            bytes: content.len() as u64,
            records: count,
        };
        (count > 0).then_some((object, content))
    }
}

/// Returns the keys of an object, or what is wrong with it. `file` is what the store has under the object's name.
pub(crate) fn open(object: &Object, file: Read) -> Result<Vec<KeyRecord>, String> {
    // Its list was opened, so the key is not missing.
    let opened = file.ok_or("is gone")?.ok();
    let opened = opened.filter(|opened| opened.name() == object.name);
    let opened = opened.ok_or("is damaged: it does not have the content that it is named after")?;
    let records = KeyRecords::decode(opened.content)
        .map_err(|error| format!("can't be read: {error}"))?
        .records;
    if records.len() != object.records {
        let (found, told) = (records.len(), object.records);
        return Err(format!("has {found} keys, its list says {told}"));
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::Keys;

    fn open_plain(object: &Object, file: Bytes) -> Result<Vec<KeyRecord>, String> {
        open(object, Some(Keys::default().open("", file)))
    }

    fn record(key: u8, bytes: usize) -> KeyRecord {
        KeyRecord {
            keyspace: "kv".to_owned(),
            key: vec![key; bytes].into(),
            state: KeyState::new().encode(),
            ..KeyRecord::default()
        }
    }

    #[test]
    fn objects_end_by_their_size_and_are_read_as_they_were_written() {
        let mut cutter = Cutter::new(0);
        let mut written = Vec::new();
        for key in 0..20 {
            written.extend(cutter.add(record(key, 1 << 20)).unwrap());
        }
        let (last, keys) = cutter.end();
        written.extend(last);
        let counts: Vec<usize> = written.iter().map(|(object, _)| object.records).collect();
        assert_eq!(counts, [8, 8, 4]);
        let none = BTreeMap::from([("kv".to_owned(), 0)]);
        assert_eq!(keys, none, "none has a value");
        let read = written
            .iter()
            .flat_map(|(object, content)| open_plain(object, content.clone()).unwrap());
        assert!(read.eq((0..20).map(|key| record(key, 1 << 20))));
        assert_eq!(Cutter::new(0).end().0, None);
    }

    #[test]
    fn any_flipped_bit_is_seen() {
        let mut cutter = Cutter::new(0);
        cutter.add(record(1, 4)).unwrap();
        let (object, content) = cutter.end().0.unwrap();
        for bit in 0..content.len() * 8 {
            let mut damaged = content.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let said = open_plain(&object, damaged.into()).unwrap_err();
            assert!(said.starts_with("is damaged"), "{said}");
        }
        assert_eq!(open(&object, None), Err("is gone".to_owned()));
    }
}

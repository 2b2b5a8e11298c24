//! A storage engine without a disk, made of sorted maps behind a lock.
//!
//! It gives all guarantees of the trait except those about crashes: its data ends with the process.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use bytes::Bytes;
use parking_lot::RwLock;

use super::engine::{
    Batch, Change, Direction, Engine, EngineError, EngineEstimates, Entry, InMemory, KeyRange,
    Persistence, ScanLimit, Space,
};
use super::sum_block;

type Sorted = BTreeMap<Bytes, Bytes>;

/// Size limit for caches until another is set, in bytes. Nodes without a disk never set one.
const CACHE_BYTES: u64 = 64 << 20;

/// The engine in memory.
#[derive(Debug, Default)]
pub struct MemoryEngine {
    state: RwLock<State>,
}

#[derive(Debug, Clone, Default)]
struct State {
    /// The records of each key space, by its number.
    spaces: [Sorted; Space::ALL.len()],
    /// All records that were written to caches and not evicted since, in the order of writing.
    cached: VecDeque<(Bytes, Bytes)>,
    cached_bytes: u64,
    /// Size limit for caches, in bytes; `None`: not set.
    cache_limit: Option<u64>,
    bytes: u64,
    sequence: u64,
}

impl State {
    fn space(&self, space: Space) -> &Sorted {
        &self.spaces[space as usize]
    }

    fn apply(&mut self, change: &Change) {
        let (space, key, value) = match change {
            Change::Put(space, key, value) => (*space, key, Some(value.clone())),
            Change::Delete(space, key) => (*space, key, None),
            Change::Combine(key, change) => {
                let stored = self.space(Space::Tree).get(key);
                let block = sum_block::combine(stored.map(|block| &**block), [&**change]);
                (Space::Tree, key, Some(block.into()))
            }
            Change::DeleteRange(space, start, end) => return self.delete_range(*space, start, end),
        };
        let sorted = &mut self.spaces[space as usize];
        let size = |value: &Bytes| (key.len() + value.len()) as u64;
        let new_size = value.as_ref().map_or(0, size);
        if let (Space::Cache, Some(value)) = (space, &value) {
            self.cached.push_back((key.clone(), value.clone()));
            self.cached_bytes += new_size;
        }
        let old = match value {
            Some(value) => sorted.insert(key.clone(), value),
            None => sorted.remove(key),
        };
        self.bytes = self.bytes + new_size - old.as_ref().map_or(0, size);
        self.sequence += 1;
        self.push_out();
    }

    /// Evicts the oldest records from caches. As with files, earlier records of a key go before later ones.
    fn push_out(&mut self) {
        let limit = self.cache_limit.unwrap_or(CACHE_BYTES);
        while self.cached_bytes > limit
            && let Some((key, value)) = self.cached.pop_front()
        {
            let size = (key.len() + value.len()) as u64;
            self.cached_bytes -= size;
            let held = self.space(Space::Cache).get(&key);
            if held.is_some_and(|held| held.as_ptr() == value.as_ptr()) {
                self.spaces[Space::Cache as usize].remove(&key);
                self.bytes -= size;
            }
        }
    }

    fn delete_range(&mut self, space: Space, start: &Bytes, end: &Bytes) {
        let keys = self.space(space).range(start.clone()..end.clone());
        let keys: Vec<Bytes> = keys.map(|(key, _)| key.clone()).collect();
        let sequence = self.sequence + 1;
        for key in keys {
            self.apply(&Change::Delete(space, key));
        }
        self.sequence = sequence;
    }
}

impl MemoryEngine {
    /// Creates an empty engine.
    pub fn new() -> Self {
        Self::default()
    }

    fn scan_either_way(
        &self,
        space: Space,
        range: &KeyRange,
        direction: Direction,
        limit: ScanLimit,
    ) -> Vec<Entry> {
        if range.is_empty() {
            return Vec::new();
        }
        let end = range
            .end
            .as_deref()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let bounds: (Bound<&[u8]>, Bound<&[u8]>) = (Bound::Included(&range.start), end);
        let state = self.state.read();
        let mut entries = state.space(space).range::<[u8], _>(bounds);
        let mut found = Vec::new();
        let mut bytes = 0;
        let mut next = || match direction {
            Direction::Forward => entries.next(),
            Direction::Backward => entries.next_back(),
        };
        while let Some((key, value)) = next() {
            bytes += key.len() + value.len();
            if found.len() == limit.entries || (bytes > limit.bytes && !found.is_empty()) {
                break;
            }
            found.push(Entry {
                key: key.clone(),
                value: value.clone(),
            });
        }
        found
    }

    /// Returns another engine with the same content.
    #[cfg(feature = "simulation")]
    #[must_use]
    pub fn copy(&self) -> Self {
        Self {
            state: RwLock::new(self.state.read().clone()),
        }
    }
}

impl Engine for MemoryEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.state.read().space(space).get(key).cloned())
    }

    fn get_in_memory(&self, space: Space, key: &[u8]) -> Result<InMemory, EngineError> {
        self.get(space, key).map(InMemory::Known)
    }

    fn write(&self, batch: &Batch, _: Persistence) -> Result<(), EngineError> {
        let mut state = self.state.write();
        for change in batch.changes() {
            state.apply(change);
        }
        Ok(())
    }

    fn scan(
        &self,
        space: Space,
        range: &KeyRange,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, EngineError> {
        Ok(self.scan_either_way(space, range, Direction::Forward, limit))
    }

    fn scan_cached(
        &self,
        range: &KeyRange,
        direction: Direction,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, EngineError> {
        Ok(self.scan_either_way(Space::Data, range, direction, limit))
    }

    fn flush(&self) -> Result<(), EngineError> {
        Ok(())
    }

    fn limit_cache(&self, bytes: u64) -> Result<(), EngineError> {
        let mut state = self.state.write();
        state.cache_limit = Some(bytes);
        state.push_out();
        Ok(())
    }

    fn sequence(&self) -> u64 {
        self.state.read().sequence
    }

    fn durable(&self) -> u64 {
        self.sequence()
    }

    fn estimates(&self) -> EngineEstimates {
        let state = self.state.read();
        EngineEstimates {
            keys: state.space(Space::Data).len() as u64,
            bytes: state.bytes,
            cache_bytes: state.cached_bytes,
            ..EngineEstimates::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::conformance;

    #[test]
    fn of_caches_the_first_goes_first_and_nothing_old_comes_back() {
        let engine = MemoryEngine::new();
        let write = |space, key: &'static str, value: &'static str| {
            let mut batch = Batch::new();
            batch.put(space, key.as_bytes(), value.as_bytes());
            engine.write(&batch, Persistence::Buffered).unwrap();
        };
        engine.limit_cache(8).unwrap();
        write(Space::Data, "a", "1");
        for (key, value) in [("a", "1"), ("b", "1"), ("a", "2"), ("c", "1"), ("d", "1")] {
            write(Space::Cache, key, value);
        }
        let held = |space, key: &str| engine.get(space, key.as_bytes()).unwrap();
        assert_eq!(held(Space::Cache, "a").as_deref(), Some(&b"2"[..]));
        assert!(held(Space::Cache, "b").is_some());
        write(Space::Cache, "e", "1");
        write(Space::Cache, "f", "1");
        assert!(held(Space::Cache, "a").is_none() && held(Space::Cache, "b").is_none());
        assert!(held(Space::Cache, "f").is_some() && held(Space::Data, "a").is_some());
        assert_eq!(engine.estimates().cache_bytes, 8);
    }

    #[test]
    fn memory_keeps_the_promises_of_an_engine() {
        conformance::run(MemoryEngine::new);
    }
}

//! Simulated disk of a node: what was written, what of it is durable, and what a crash leaves.
//!
//! - A batch that was synced, and everything before it, survives a crash.
//! - Of the batches after that, a crash leaves a random prefix: always whole batches, because the log's checksums drop
//!   a torn one.
//! - After a failed sync the data can be read, but is not durable, and a later sync does not change that (as with Linux
//!   file systems).
//! - A damaged record stays damaged. A bad sector stays unreadable until its records are overwritten.
//!
//! A process that has died can't reach its disk any more, even if some of its tasks still run.

mod erasures;
mod faults;
mod pace;
mod sectors;
mod snapshot;
#[cfg(test)]
mod tests;
mod trees;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use annulus_causality::{Content, KeyState};
use annulus_cluster::hints::{Hint, hint_target};
use annulus_proto::peer::v1::KeyRef;
use annulus_replica::storage::free_space::FreeSpace;
use annulus_replica::storage::key_encoding::{self, Member};
use annulus_replica::storage::{
    Batch, Change, Direction, Engine, EngineError, EngineEstimates, Entry, InMemory, KeyRange,
    MemoryEngine, Persistence, ScanLimit, Space,
};
use annulus_replica::watched::Watched;
use annulus_ring::NodeId;
use bytes::Bytes;
use parking_lot::Mutex;

use super::chance::Chance;
use super::observer::{HintRemoved, Observer, Removed, Wrote};
use super::trace::Trace;

/// Number of lookups in 1000 that miss the memory cache.
const COLD_PER_MILLE: u64 = 50;

/// Number of crashes in 1000 that leave everything written; all others leave a random prefix.
const ALL_LEFT_PER_MILLE: u64 = 300;

use self::sectors::{BadSectors, keys_of};
pub use self::snapshot::DiskSnapshot;

/// A simulated disk. Clones are the same disk.
#[derive(Clone)]
pub struct SimDisk(Arc<Inner>);

impl std::fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SimDisk({})", self.0.node)
    }
}

struct Inner {
    node: NodeId,
    medium: Mutex<Medium>,
    chance: Chance,
    stalled: Watched<bool>,
    observer: Arc<dyn Observer>,
    /// Trace that records writes, with the node's name in it.
    trace: OnceLock<(Arc<Trace>, String)>,
}

#[derive(Default)]
struct Medium {
    /// Data as readers see it.
    live: MemoryEngine,
    /// Data that survives a crash.
    durable: MemoryEngine,
    unsynced: Vec<Batch>,
    being_written: Vec<Batch>,
    /// Number of the node's run that uses the disk.
    run: u64,
    sync_takes: SyncTakes,
    failing_syncs: bool,
    used_percent: u64,
    forgetful: bool,
    last_synced: Option<(MemoryEngine, usize)>,
    /// Keys of records that were damaged; some may have been overwritten since.
    damaged: BTreeSet<Bytes>,
    bad_sectors: BadSectors,
    /// Number of the last run in which a sync failed.
    failed_run: Option<u64>,
    /// Caches of decoded records, by key: as readers see them, and as synced.
    seen_states: Decoded,
    synced_states: Decoded,
}

impl Medium {
    fn durable_state(&mut self, stored_key: &[u8]) -> Result<Option<Arc<KeyState>>, String> {
        let record = self.durable.get(Space::Data, stored_key);
        let record = record.expect("memory does not fail");
        let key = Bytes::copy_from_slice(stored_key);
        let state = record.map(|record| self.synced_states.get(&key, &record));
        state.transpose()
    }
}

/// Cache of decoded states by stored key, each with the record that it was decoded from.
#[derive(Default)]
struct Decoded(HashMap<Bytes, (Bytes, Arc<KeyState>)>);

impl Decoded {
    fn get(&mut self, key: &Bytes, record: &Bytes) -> Result<Arc<KeyState>, String> {
        if let Some((known, state)) = self.0.get(key)
            && known == record
        {
            return Ok(state.clone());
        }
        let state = Arc::new(decode_record(key, record)?);
        self.put(key, record, &state);
        Ok(state)
    }

    fn put(&mut self, key: &Bytes, record: &Bytes, state: &Arc<KeyState>) {
        self.0.insert(key.clone(), (record.clone(), state.clone()));
    }
}

fn decode_record(key: &[u8], record: &Bytes) -> Result<KeyState, String> {
    annulus_replica::replica::decode_record(key, record).map_err(|error| error.to_string())
}

/// Duration of a sync.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SyncTakes {
    /// One to three milliseconds.
    #[default]
    Usual,
    /// Up to this many milliseconds.
    UpTo(u64),
}

impl SimDisk {
    /// Creates an empty disk.
    pub fn new(node: NodeId, chance: Chance, observer: Arc<dyn Observer>) -> Self {
        Self(Arc::new(Inner {
            node,
            medium: Mutex::default(),
            chance,
            stalled: Watched::new(false),
            observer,
            trace: OnceLock::new(),
        }))
    }

    /// Records writes in this trace, under the node's name.
    pub fn write_into(&self, trace: Arc<Trace>, name: &str) {
        let first = self.0.trace.set((trace, name.to_owned()));
        first.expect("a disk has one node");
    }

    /// Opens the disk for the next run of the node.
    pub fn open(&self) -> SimEngine {
        let mut medium = self.0.medium.lock();
        medium.run += 1;
        SimEngine {
            disk: self.clone(),
            run: medium.run,
        }
    }

    /// Ends the current run of the node, as a crash does.
    pub fn crash(&self) {
        let mut medium = self.0.medium.lock();
        let has_hole = medium.failed_run == Some(medium.run);
        medium.run += 1;
        let mut pending = std::mem::take(&mut medium.unsynced);
        let reported = pending.len();
        pending.append(&mut medium.being_written);
        let left = if self.0.chance.hits(ALL_LEFT_PER_MILLE) {
            pending.len()
        } else {
            self.0.chance.index(pending.len() + 1)
        };
        // A real log does not silently go on behind what a failed sync has lost: that is damage.
        let left = if has_hole { 0 } else { left };
        for (at, batch) in pending[..left].iter().enumerate() {
            if at >= reported {
                self.report_removals_in_crash(&mut medium, batch);
            }
            apply(&medium.durable, batch);
        }
        if medium.forgetful
            && let Some((before, _)) = medium.last_synced.take()
        {
            medium.durable = before;
        }
        medium.live = medium.durable.copy();
        medium.failing_syncs = false;
    }

    /// Reports the records that a batch removes, which reaches the disk although its write never returns.
    fn report_removals_in_crash(&self, medium: &mut Medium, batch: &Batch) {
        for change in batch.changes() {
            if let Change::Delete(Space::Data, stored_key) = change
                && let Ok(Some(before)) = medium.durable_state(stored_key)
            {
                self.0.observer.removed_in_crash(&Removed {
                    node: self.0.node,
                    stored_key,
                    before: &before,
                });
            }
        }
    }

    /// Replaces the disk by an empty one.
    pub fn wipe(&self) {
        let mut medium = self.0.medium.lock();
        let run = medium.run + 1;
        *medium = Medium {
            run,
            forgetful: medium.forgetful,
            ..Medium::default()
        };
    }

    /// Returns whether the running node finds a damaged record under this key or member.
    pub(super) fn is_damaged(&self, wanted: &KeyRef) -> bool {
        let medium = self.0.medium.lock();
        let is_meant = |stored: &&Bytes| {
            key_encoding::decode(stored).is_some_and(|stored| {
                let member = stored.member.as_ref().map_or(&[][..], Member::as_bytes);
                (stored.keyspace.as_str(), stored.key.as_bytes(), member)
                    == (&*wanted.keyspace, &wanted.key[..], &wanted.member[..])
            })
        };
        let mut damaged = medium.damaged.iter().filter(is_meant);
        let is_damaged = damaged.any(|stored| {
            let record = medium.live.get(Space::Data, stored);
            let record = record.expect("memory does not fail");
            record.is_some_and(|record| decode_record(stored, &record).is_err())
        });
        is_damaged || medium.bad_sectors.keys().any(|stored| is_meant(&stored))
    }

    /// Returns whether any client's durable record is damaged or unreadable.
    pub fn has_damage(&self) -> bool {
        let medium = self.0.medium.lock();
        let is_damaged = |stored: &Bytes| {
            let record = medium.durable.get(Space::Data, stored);
            let record = record.expect("memory does not fail");
            record.is_some_and(|record| decode_record(stored, &record).is_err())
        };
        !medium.bad_sectors.is_empty() || medium.damaged.iter().any(is_damaged)
    }

    /// Returns whether a sync has failed in the current run.
    pub(super) fn has_failed(&self) -> bool {
        let medium = self.0.medium.lock();
        medium.failed_run == Some(medium.run)
    }

    /// Returns the state of a key that a crash now would certainly leave.
    ///
    /// # Errors
    /// When its record is damaged.
    pub fn durable_state(&self, stored_key: &[u8]) -> Result<Option<Arc<KeyState>>, String> {
        self.0.medium.lock().durable_state(stored_key)
    }

    /// Describes the record of a key for people: as the node reads it, and what a crash would leave.
    pub fn describe(&self, stored_key: &[u8]) -> String {
        let medium = self.0.medium.lock();
        let text = |engine: &MemoryEngine| {
            let record = engine.get(Space::Data, stored_key);
            match record.expect("memory does not fail") {
                None => "nothing".to_owned(),
                Some(record) => decode_record(stored_key, &record)
                    .map_or_else(|error| error, |state| text_of(&state)),
            }
        };
        let (live, durable) = (text(&medium.live), text(&medium.durable));
        if live == durable {
            format!("{durable}, synced")
        } else {
            format!("{live}; synced is {durable}")
        }
    }

    /// Returns the state of a key as the node reads it.
    ///
    /// # Errors
    /// When its record is damaged.
    pub fn live_state(&self, stored_key: &[u8]) -> Result<Option<KeyState>, String> {
        let medium = self.0.medium.lock();
        let record = medium.live.get(Space::Data, stored_key);
        let record = record.expect("memory does not fail");
        let state = record.map(|record| decode_record(stored_key, &record));
        state.transpose()
    }

    /// Returns the hints of a key that a crash now would certainly leave, with the nodes they are for.
    pub fn durable_hints(&self, stored_key: &[u8]) -> Vec<(NodeId, KeyState)> {
        let medium = self.0.medium.lock();
        let found = medium
            .durable
            .scan(Space::Hints, &KeyRange::default(), ScanLimit::ALL)
            .expect("memory does not fail");
        let of_key = found.into_iter().filter_map(|entry| {
            let (target, stored) = hint_target(&entry.key)?;
            let hint = Hint::decode(&entry.key, &entry.value).ok()?;
            (stored == stored_key).then_some((target, hint.state))
        });
        of_key.collect()
    }

    pub(crate) fn free_space(&self) -> FreeSpace {
        let disk = self.clone();
        FreeSpace::probed(move || Some(100 - disk.0.medium.lock().used_percent))
    }
}

/// Access to the disk for one run of the node.
pub struct SimEngine {
    disk: SimDisk,
    run: u64,
}

impl SimEngine {
    fn with<T>(
        &self,
        operation: &'static str,
        work: impl FnOnce(&mut Medium) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let mut medium = self.disk.0.medium.lock();
        if medium.run != self.run {
            let detail = "the process has died".to_owned();
            return Err(EngineError::Io { operation, detail });
        }
        work(&mut medium)
    }

    fn report_removal(&self, stored_key: &[u8], before: Option<&KeyState>) {
        if let Some(before) = before {
            if let Some((trace, name)) = self.disk.0.trace.get() {
                let raw = [self.disk.0.node.0.as_bytes(), stored_key].concat();
                trace.note_raw(&raw, || {
                    let key = name_of(&Bytes::copy_from_slice(stored_key));
                    format!("   {name} removes {key} = {}", text_of(before))
                });
            }
            self.disk.0.observer.removed(&Removed {
                node: self.disk.0.node,
                stored_key,
                before,
            });
        }
    }

    fn report(&self, medium: &mut Medium, batch: &Batch) {
        // Values that the batch has given to keys so far.
        let mut changed: BTreeMap<&Bytes, Option<Bytes>> = BTreeMap::new();
        for change in batch.changes() {
            if let Change::Delete(Space::Hints, key) = change {
                self.report_hint_removal(medium, key);
            }
            if let Change::DeleteRange(Space::Data, from, to) = change {
                self.report_erasure(medium, batch, (from, to));
            }
            let (Change::Put(Space::Data, key, _) | Change::Delete(Space::Data, key)) = change
            else {
                continue;
            };
            let before = changed.remove(key).unwrap_or_else(|| {
                let stored = medium.live.get(Space::Data, key);
                stored.expect("memory does not fail")
            });
            let before = before.and_then(|record| medium.seen_states.get(key, &record).ok());
            let Change::Put(_, _, value) = change else {
                changed.insert(key, None);
                self.report_removal(key, before.as_deref());
                continue;
            };
            changed.insert(key, Some(value.clone()));
            // Other test suites write bytes that are not records.
            let Ok(after) = medium.seen_states.get(key, value) else {
                continue;
            };
            if let Some((trace, name)) = self.disk.0.trace.get() {
                let raw = [self.disk.0.node.0.as_bytes(), &key[..], &value[..]].concat();
                trace.note_raw(&raw, || {
                    format!("   {name} writes {} = {}", name_of(key), text_of(&after))
                });
            }
            self.disk.0.observer.wrote(&Wrote {
                node: self.disk.0.node,
                stored_key: key,
                before: before.as_deref(),
                after: &after,
            });
        }
    }
}

impl SimEngine {
    fn report_hint_removal(&self, medium: &mut Medium, key: &Bytes) {
        let before = medium.live.get(Space::Hints, key);
        let before = before.expect("memory does not fail");
        let hint = before.and_then(|record| Hint::decode(key, &record).ok());
        if let (Some((target, stored_key)), Some(hint)) = (hint_target(key), hint) {
            self.disk.0.observer.hint_removed(&HintRemoved {
                node: self.disk.0.node,
                target,
                stored_key,
                written_ms: hint.written.ms(),
                sloppy: hint.sloppy,
                state: &hint.state,
                own: medium.durable_state(stored_key),
            });
        }
    }
}

impl Engine for SimEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.with("read a key", |medium| {
            medium.bad_sectors.check(space, std::iter::once(key))?;
            medium.live.get(space, key)
        })
    }

    fn get_in_memory(&self, space: Space, key: &[u8]) -> Result<InMemory, EngineError> {
        if self.disk.0.chance.hits(COLD_PER_MILLE) {
            return Ok(InMemory::NeedsDisk);
        }
        self.get(space, key).map(InMemory::Known)
    }

    fn write(&self, batch: &Batch, persistence: Persistence) -> Result<(), EngineError> {
        self.with("write a batch", |medium| {
            let same = |written: &Batch| written.changes() == batch.changes();
            if let Some(at) = medium.being_written.iter().position(same) {
                medium.being_written.remove(at);
            }
            self.report(medium, batch);
            apply(&medium.live, batch);
            medium.bad_sectors.written(batch);
            if persistence == Persistence::Buffered {
                medium.unsynced.push(batch.clone());
                return Ok(());
            }
            if medium.failing_syncs {
                medium.unsynced.clear();
                medium.failed_run = Some(medium.run);
                let detail = "fsync failed".to_owned();
                let operation = "sync the log";
                return Err(EngineError::Io { operation, detail });
            }
            if medium.forgetful {
                let before = match medium.last_synced.take() {
                    Some((before, age)) if age < 3 => (before, age + 1),
                    _ => (medium.durable.copy(), 0),
                };
                medium.last_synced = Some(before);
            }
            for earlier in std::mem::take(&mut medium.unsynced) {
                apply(&medium.durable, &earlier);
            }
            apply(&medium.durable, batch);
            Ok(())
        })
    }

    fn scan(
        &self,
        space: Space,
        range: &KeyRange,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, EngineError> {
        self.with("scan", |medium| {
            let found = medium.live.scan(space, range, limit)?;
            medium.bad_sectors.check(space, keys_of(&found))?;
            Ok(found)
        })
    }

    fn scan_cached(
        &self,
        range: &KeyRange,
        direction: Direction,
        limit: ScanLimit,
    ) -> Result<Vec<Entry>, EngineError> {
        self.with("scan", |medium| {
            let found = medium.live.scan_cached(range, direction, limit)?;
            medium.bad_sectors.check(Space::Data, keys_of(&found))?;
            Ok(found)
        })
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.with("flush", |medium| {
            for batch in std::mem::take(&mut medium.unsynced) {
                apply(&medium.durable, &batch);
            }
            Ok(())
        })
    }

    fn limit_cache(&self, bytes: u64) -> Result<(), EngineError> {
        self.with("limit caches", |medium| {
            medium.live.limit_cache(bytes)?;
            medium.durable.limit_cache(bytes)
        })
    }

    fn sequence(&self) -> u64 {
        self.disk.0.medium.lock().live.sequence()
    }

    fn durable(&self) -> u64 {
        self.disk.0.medium.lock().durable.sequence()
    }

    fn estimates(&self) -> EngineEstimates {
        self.disk.0.medium.lock().live.estimates()
    }
}

/// Returns all durable records of clients.
fn records(medium: &Medium) -> Vec<Entry> {
    let all = ScanLimit {
        entries: usize::MAX,
        bytes: usize::MAX,
    };
    let found = medium.durable.scan(Space::Data, &KeyRange::default(), all);
    found.expect("memory does not fail")
}

/// Formats a stored key for people.
fn name_of(stored_key: &Bytes) -> String {
    match key_encoding::decode(stored_key) {
        Some(key) => format!("{}/{}", key.keyspace, key.key),
        None => format!("{stored_key:?}"),
    }
}

/// Formats a state for people: its siblings, and how many events it knows.
fn text_of(state: &KeyState) -> String {
    let siblings = state.siblings().iter().map(|sibling| {
        let value = match &sibling.content {
            Content::Value(value) => String::from_utf8_lossy(value).into_owned(),
            Content::Tombstone => "deleted".to_owned(),
            Content::Sum(sum) => format!("+{}", sum.total),
        };
        format!("{value} ({})", sibling.dot)
    });
    let siblings: Vec<_> = siblings.collect();
    let clock = state.clock().iter();
    let clock: Vec<_> = clock.map(|(actor, counter)| actor.dot(counter)).collect();
    let last = clock.iter().map(ToString::to_string).collect::<Vec<_>>();
    format!("[{}] knowing {}", siblings.join(", "), last.join(" "))
}

fn apply(engine: &MemoryEngine, batch: &Batch) {
    engine
        .write(batch, Persistence::Synced)
        .expect("memory does not fail");
}

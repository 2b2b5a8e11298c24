//! Storage of cache keyspaces. They have their own space in the engine, whose oldest files are deleted when it
//! reaches its size limit ([`Space::Cache`]). To keep keys that are in use, a record that is read shortly before its
//! deletion is written again.
//!
//! A stored record is `place (8, little-endian) | record`. The place is the number of bytes that had been written to
//! caches before it, which tells how soon it will be deleted.
//!
//! Invariants: no record is deleted before an older one of the same key. A record is written again only if it is
//! still the key's latest, by the key's committer, and without a new event. Hash trees, scrubs, partition moves and
//! backups ignore these keys. A damaged record counts as absent: clients have the data from elsewhere.
//!
//! A delete is written even if this owner lacks the key, because others may have it. An owner that has evicted a key
//! writes it as a new actor, and a clock with more than 64 actors begins anew. A write that arrives more than 10 s late
//! only replaces what the owner holds: if it lacks the key, it may have evicted a newer value.
//!
//! Not here: how large the caches may be (`node`).

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annulus_causality::KeyState;
use annulus_ring::PartitionId;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use super::address::KeyAddress;
use super::aside::{Aside, SideRecords};
use super::damage::decode_read;
use super::error::ReplicaError;
use super::handle::Replica;
use super::metrics::ReplicaMetrics;
use super::queued::Operation;
use super::record;
use super::stage::StageChange;
use super::vnode::Vnode;
use crate::keyspace::Eviction;
use crate::storage::{
    Batch, Engine, EngineError, KeyRange, Persistence, ScanLimit, Space, key_encoding,
};

/// Key of the record that stores, after a clean stop, how many bytes were written to caches.
const KEY: &[u8] = b"written-to-caches";

const PLACE_BYTES: usize = size_of::<u64>();

/// Limit for the number of records that are being rewritten. While it is reached, further reads trigger no rewrite.
const REWRITTEN_AT_ONCE: usize = 64;

/// Number of read counters. Keys may share one.
const COUNTERS: usize = 1 << 14;

/// Time after which the read counters start again from zero.
const COUNTED_FOR: Duration = Duration::from_secs(600);

/// Number of reads within `COUNTED_FOR` that makes a key frequently used.
const OFTEN: u8 = 3;

/// Age in milliseconds above which another owner's state only replaces a record, and creates none.
const LATE_MS: u64 = 10_000;

/// The number of bytes written to caches, their size limit, and the use of their keys.
#[derive(Debug)]
pub(super) struct Caches {
    written: AtomicU64,
    bound: AtomicU64,
    uses: Mutex<Uses>,
    rewritten: Mutex<Vec<oneshot::Receiver<Result<(), ReplicaError>>>>,
}

/// Recent reads of keys that would soon be deleted.
#[derive(Debug, Default)]
struct Uses {
    /// Counters by hash of the key; empty until the first read.
    counts: Vec<u8>,
    since: Option<Instant>,
}

impl Uses {
    /// Counts one more read, and returns how many there were.
    fn count(&mut self, stored: &[u8], now: Instant) -> u8 {
        let is_over = |since: Instant| now.saturating_duration_since(since) >= COUNTED_FOR;
        if self.since.is_none_or(is_over) {
            (self.counts, self.since) = (vec![0; COUNTERS], Some(now));
        }
        let mut hasher = DefaultHasher::new();
        stored.hash(&mut hasher);
        let at = usize::try_from(hasher.finish() % COUNTERS as u64).unwrap_or_default();
        self.counts[at] = self.counts[at].saturating_add(1);
        self.counts[at]
    }
}

impl Caches {
    /// Loads the state at the start. After an unclean stop all caches are emptied: the last writes may be lost, and
    /// then older values would come back that nobody repairs.
    pub(super) fn load(engine: &dyn Engine, clean: bool) -> Result<Self, EngineError> {
        let mut batch = Batch::new();
        let written = engine.get(Space::Meta, KEY)?;
        let written: Option<[u8; PLACE_BYTES]> =
            written.and_then(|record| record[..].try_into().ok());
        let any = || engine.scan(Space::Cache, &KeyRange::default(), ScanLimit::ONE);
        // Caches that can't be read are emptied, too. An error would have the whole database set aside.
        if !clean && !any().is_ok_and(|found| found.is_empty()) {
            tracing::warn!("caches begin empty, for the node did not stop cleanly");
            batch.delete_range(Space::Cache, Bytes::new(), vec![u8::MAX]);
            engine.write(&batch, Persistence::Synced)?;
        }
        Ok(Self {
            written: AtomicU64::new(written.map_or(0, u64::from_le_bytes)),
            bound: AtomicU64::new(u64::MAX),
            uses: Mutex::default(),
            rewritten: Mutex::default(),
        })
    }

    /// Stores the number of written bytes for the next start, at a clean stop.
    pub(super) fn shutdown_batch(&self, batch: &mut Batch) {
        let written = self.place();
        if written > 0 {
            batch.put(Space::Meta, KEY, written.to_le_bytes().to_vec());
        }
    }

    /// Returns the place of the next record.
    pub(super) fn place(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// Notes that this many more bytes were written.
    pub(super) fn wrote(&self, bytes: u64) {
        if bytes > 0 {
            self.written.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Returns whether a record is in the older half of the caches, and so will soon be deleted. With a size limit of
    /// 0 no record can stay, so none is worth rewriting.
    fn is_leaving(&self, place: u64) -> bool {
        let newer = self.place().saturating_sub(place);
        let bound = self.bound.load(Ordering::Relaxed);
        bound > 0 && newer > bound / 2
    }
}

/// Encodes a record for a cache, with its place.
pub(super) fn placed(place: u64, record: &Bytes) -> Bytes {
    [&place.to_le_bytes()[..], &record[..]].concat().into()
}

fn taken_apart(placed: &Bytes) -> Option<(u64, Bytes)> {
    let (place, record) = placed.split_first_chunk::<PLACE_BYTES>()?;
    Some((u64::from_le_bytes(*place), placed.slice_ref(record)))
}

/// Deletes all cache records of a partition.
pub(super) fn forget(batch: &mut Batch, partition: PartitionId) {
    let range = key_encoding::partition_range(partition);
    let end = range.end.expect("no partition is the last prefix");
    batch.delete_range(Space::Cache, range.start, end);
}

/// Returns whether a cached state is late, like that of a hint, or was written before the vnode forgot its caches. It
/// must not come back, because the vnode may have missed, evicted or lost the write that replaced it.
pub(super) fn is_forgotten(vnode: &Vnode, state: &KeyState, now_ms: u64) -> bool {
    let forgot_ms = vnode.forgot_caches_ms.load(Ordering::Relaxed);
    // A time in the future was read from a wrong clock, and would keep the cache empty.
    let forgot_ms = if forgot_ms <= now_ms { forgot_ms } else { 0 };
    let since_ms = forgot_ms.max(now_ms.saturating_sub(LATE_MS));
    state.max_stamp().is_some_and(|stamp| stamp.ms() < since_ms)
}

/// Decodes what the engine returned for a key. Damage is counted, reported and noted, except in caches, where it is
/// only counted.
pub(super) fn state_read(
    vnode: &Vnode,
    address: &KeyAddress,
    read: Result<Option<Bytes>, EngineError>,
    metrics: &ReplicaMetrics,
) -> Result<Option<KeyState>, ReplicaError> {
    let stored = address.stored();
    if address.space() != Space::Cache {
        return decode_read(vnode, stored, read, metrics);
    }
    let placed = match read {
        Ok(Some(placed)) => placed,
        Ok(None) => return Ok(None),
        Err(EngineError::Corruption { .. } | EngineError::Newer { .. }) => {
            metrics.corrupt_records.inc();
            return Ok(None);
        }
        Err(error) => return Err(error.into()),
    };
    let state = taken_apart(&placed).and_then(|(_, it)| record::decode(stored, &it).ok());
    if state.is_none() {
        metrics.corrupt_records.inc();
    }
    Ok(state)
}

impl Replica {
    /// Sets the size limit for all caches together, in bytes.
    pub async fn bound_caches(&self, bytes: u64) -> Result<(), ReplicaError> {
        let bound = &self.shared.caches.bound;
        let held = bound.load(Ordering::Relaxed);
        // Each change rewrites an options file, so small increases are skipped.
        if bytes >= held && bytes - held <= held / 16 {
            return Ok(());
        }
        self.on_engine(move |engine| engine.limit_cache(bytes))
            .await?;
        bound.store(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Deletes all cache keys of a partition, because this replica has missed writes that nobody keeps for it.
    pub async fn forget_caches(&self, partition: PartitionId) -> Result<(), ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        let incarnation = vnode.incarnation();
        let now_ms = self.shared.clock.wall_ms();
        vnode.forgot_caches_ms.store(now_ms, Ordering::Relaxed);
        // The change runs alone in its group, so that no record is being rewritten meanwhile.
        self.change_vnode(vnode, incarnation, StageChange::ForgetCaches)
            .await
    }

    /// Notes that a key was read. If it is a cache record that would soon be deleted, it is written again in the
    /// background.
    pub(super) fn note_use(&self, address: &KeyAddress, read: &Result<Option<Bytes>, EngineError>) {
        let (Some(evict), Ok(Some(held))) = (address.keyspace().evict, read) else {
            return;
        };
        let (caches, stored) = (&self.shared.caches, address.stored());
        let Some((place, _)) = taken_apart(held) else {
            return;
        };
        if !caches.is_leaving(place) {
            return;
        }
        let now = self.shared.clock.now();
        if evict == Eviction::Lfu && caches.uses.lock().count(stored, now) < OFTEN {
            return;
        }
        let mut rewritten = caches.rewritten.lock();
        rewritten.retain_mut(|one| matches!(one.try_recv(), Err(TryRecvError::Empty)));
        if rewritten.len() >= REWRITTEN_AT_ONCE {
            return;
        }
        let (bytes, stored, held) = (held.len(), stored.clone(), held.clone());
        let work = move |records: &mut SideRecords<'_>| write_again(records, stored, &held);
        let aside = Aside {
            bytes,
            grows: true,
            work: Box::new(work),
        };
        let (reply, done) = oneshot::channel();
        let turn = Operation::Aside(aside, reply);
        if self.shared.enqueue(address.partition(), turn).is_ok() {
            rewritten.push(done); // the committer passes over what nobody waits for
        }
    }
}

/// Writes a cache record again if it is still the key's latest.
fn write_again(
    records: &mut SideRecords<'_>,
    stored: Bytes,
    seen: &Bytes,
) -> Result<(), ReplicaError> {
    if records.batch.state(&stored).is_some() {
        return Ok(()); // somebody writes it just now
    }
    // Another thread has just read the record, so this does not wait for the disk.
    let held = records.engine.get(Space::Cache, &stored)?;
    if held.as_ref() == Some(seen)
        && let Some((_, record)) = taken_apart(seen)
    {
        records.batch.put_again(stored, &record);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::MemoryEngine;

    #[test]
    fn what_was_written_before_the_newer_half_is_leaving() {
        let caches = Caches::load(&MemoryEngine::new(), true).unwrap();
        caches.bound.store(100, Ordering::Relaxed);
        caches.wrote(60);
        assert!(caches.is_leaving(0) && !caches.is_leaving(10));
        caches.bound.store(0, Ordering::Relaxed);
        assert!(!caches.is_leaving(0), "writing it again would not help");
    }

    #[test]
    fn the_count_survives_a_clean_stop_and_the_keys_no_other() {
        let engine = MemoryEngine::new();
        let mut batch = Batch::new();
        batch.put(Space::Cache, &b"\0\x01key"[..], &b"record"[..]);
        batch.put(Space::Data, &b"\0\x01key"[..], &b"record"[..]);
        let caches = Caches::load(&engine, true).unwrap();
        caches.wrote(7);
        caches.shutdown_batch(&mut batch);
        engine.write(&batch, Persistence::Synced).unwrap();
        let held = |space| engine.get(space, b"\0\x01key").unwrap().is_some();
        assert_eq!(Caches::load(&engine, true).unwrap().place(), 7);
        assert!(held(Space::Cache));
        Caches::load(&engine, false).unwrap();
        assert!(!held(Space::Cache) && held(Space::Data));
    }

    #[test]
    fn reads_are_counted_for_a_while() {
        let (mut uses, now) = (Uses::default(), Instant::now());
        assert_eq!([1, 2, 3].map(|_| uses.count(b"k", now)), [1, 2, 3]);
        assert_eq!(uses.count(b"k", now + COUNTED_FOR), 1);
    }

    #[test]
    fn a_record_is_found_in_its_place() {
        let record = Bytes::from_static(b"record");
        assert_eq!(taken_apart(&placed(5, &record)), Some((5, record)));
        assert_eq!(taken_apart(&Bytes::from_static(b"short")), None);
    }
}

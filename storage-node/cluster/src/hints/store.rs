//! Stores hints, removes them, and marks partitions whose hints were dropped (the driver).
//!
//! All changes to a key's hint are made by its partition's committer, one after the other. So a write that arrives
//! while an earlier one is being delivered is merged with it, and a removal removes only what was sent.
//!
//! If a new state contains that of the stored hint, it replaces the state and its age. If each knows something that the
//! other does not, their merge is kept, with the age of the older one.
//!
//! A damaged hint does not tell whether it was sloppy. So in keyspaces that allow sloppy writes it stays on disk for
//! people to look at, and no later write takes its place.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use annulus_causality::KeyState;
use annulus_proto::model::{ErrorCode, KeyspaceName, RequestError};
use annulus_replica::clock::Clock;
use annulus_replica::keyspace::{Keyspace, Keyspaces};
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{KeyAddress, Replica, ReplicaError, SideRecords, patiently};
use annulus_replica::storage::key_encoding::DecodedKey;
use annulus_replica::storage::{EngineError, Entry, KeyRange, ScanLimit, Space};
use annulus_ring::{NodeId, PartitionId};
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::task::TaskTracker;

use super::backlog::{Backlog, DropReason, Item, TargetBacklog};
use super::credit::Credit;
use super::limits::HintLimits;
use super::marks::{MARK_PREFIX, MarkNumber, Marks, Place, mark_key, read_mark};
use super::metrics::HintMetrics;
use super::record::{self, Hint};
use crate::overload::Overload;

/// Most searches of the disk for earlier hints at a time. Thousands of waiting hints would take all places of clients' reads.
const SEARCHES_AT_ONCE: usize = 8;

/// Most hints, and most of their bytes, that are read at a time when the node starts.
const LOAD_PAGE: ScanLimit = ScanLimit {
    entries: 4096,
    bytes: 64 << 20,
};

/// Most hints, and most of their bytes, in one delivery, unless a single hint is larger. The receiver merges a delivery
/// as a whole, and clients' writes there wait for it.
const DELIVERY_PAGE: ScanLimit = ScanLimit {
    entries: 64,
    bytes: 256 << 10,
};

/// Everything that `Hints` are built from.
#[derive(Debug)]
pub struct HintParts {
    /// Limits on the hints' size, age and rate.
    pub limits: HintLimits,
    /// Size of the disk in bytes; `None`: there is no disk.
    pub disk_bytes: Option<u64>,
    /// Decides how far accepting hints gives way to clients' requests.
    pub overload: Overload,
    /// This node's replicas. Their committers write the hints.
    pub replica: Replica,
    /// The keyspaces.
    pub keyspaces: Arc<Keyspaces>,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
    /// Tracks the tasks that go on after a request was answered.
    pub tasks: TaskTracker,
    /// Metrics of hints.
    pub metrics: HintMetrics,
}

/// The hints that this node keeps for others. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Hints(pub(super) Arc<Inner>);

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) parts: HintParts,
    max_bytes: u64,
    backlog: Mutex<Backlog>,
    /// Whether the backlog has all hints; damage may have hidden some at the start.
    is_all_counted: bool,
    /// Whether any target is missing writes, as [`Backlog::is_anyone_away`] says. Set under that lock.
    is_anyone_away: AtomicBool,
    pub(super) credit: Mutex<Credit>,
    /// Marks of partitions at other nodes that lack writes for which there is no hint.
    marks: Mutex<Marks>,
    /// Permits to search the disk for an earlier hint.
    searches: Semaphore,
    /// Grows when a target gets its first hint.
    changes: watch::Sender<u64>,
}

/// A write that is to be kept, and the owner that it is kept for.
#[derive(Debug, Clone)]
pub struct KeepFor {
    /// The owner that is down.
    pub target: NodeId,
    /// The key.
    pub address: KeyAddress,
    /// The state that the owner lacks.
    pub state: KeyState,
}

/// A hint as it is stored on disk.
#[derive(Debug, Clone)]
pub(super) struct Stored {
    pub(super) key: Bytes,
    pub(super) record: Bytes,
    pub(super) partition: PartitionId,
    pub(super) content: Result<(DecodedKey, Hint), String>,
    /// Whether the hint was counted towards a write's quorum. A damaged one may have been, if its keyspace allows that.
    pub(super) sloppy: bool,
}

impl Hints {
    /// Opens the hints on disk, and reads all of them to count them. Blocks.
    pub fn load(parts: HintParts) -> Result<Self, EngineError> {
        let (replica, limits, disk_bytes) = (&parts.replica, &parts.limits, parts.disk_bytes);
        let (mut backlog, mut marks) = (Backlog::default(), Marks::default());
        let is_all_counted = load_each(replica, Space::Hints, KeyRange::default(), |entry| {
            if let Some((target, decoded)) = record::split_key(&entry.key) {
                let item = item_of(&entry.key, &entry.value);
                backlog.put(target, decoded.partition, None, item);
            }
        })?;
        backlog.loaded();
        let of_marks = KeyRange::with_prefix(MARK_PREFIX);
        load_each(replica, Space::Meta, of_marks, |entry| {
            if let Some(place) = read_mark(&entry.key) {
                marks.set(place);
            }
        })?;
        let credit = Credit::new(limits.receive_bytes_per_second, parts.clock.now());
        Ok(Self(Arc::new(Inner {
            max_bytes: disk_bytes.map_or(limits.max_bytes, |bytes| limits.max_bytes_on(bytes)),
            parts,
            is_anyone_away: AtomicBool::new(backlog.is_anyone_away()),
            backlog: Mutex::new(backlog),
            is_all_counted,
            credit: Mutex::new(credit),
            marks: Mutex::new(marks),
            searches: Semaphore::new(SEARCHES_AT_ONCE),
            changes: watch::Sender::new(0),
        })))
    }

    /// Keeps a write for an owner that has not accepted it, if the limits allow it. Returns at once, and goes on in the
    /// background.
    pub fn keep_later(&self, kept: KeepFor) {
        let (target, partition) = (kept.target, kept.address.partition());
        let Some(hint) = Hint::of(kept.state, false) else {
            return; // nothing was written
        };
        let bytes = kept.address.stored_bytes().len() + hint.state.value_bytes();
        let now_ms = self.0.parts.clock.wall_ms();
        let admitted = {
            let mut backlog = self.0.backlog.lock();
            self.0.is_anyone_away.store(true, Ordering::Relaxed);
            let (limits, max_bytes) = (&self.0.parts.limits, self.0.max_bytes);
            backlog.admit(target, bytes as u64, limits, max_bytes, now_ms)
        };
        if let Err(reason) = admitted {
            self.dropped(target, partition, reason);
            return;
        }
        let hints = self.clone();
        self.0.parts.tasks.spawn(async move {
            let stored = hints.put(target, &kept.address, hint).await;
            hints.0.backlog.lock().no_longer_waiting();
            let reason = match stored {
                // The node stops, or its log has failed, so neither the hint nor a mark can be written.
                Ok(()) | Err(ReplicaError::Stopped { .. } | ReplicaError::LogFailed(_)) => return,
                Err(ReplicaError::DiskFull) => DropReason::DiskFull,
                Err(ReplicaError::Overloaded { .. }) => DropReason::Waiting,
                Err(error) => {
                    tracing::warn!(%error, "a hint was not stored for an owner that is down");
                    DropReason::Failed
                }
            };
            hints.dropped(target, partition, reason);
        });
    }

    /// Returns whether one more sloppy write of this many bytes would be kept.
    pub fn has_sloppy_room(&self, bytes: usize) -> bool {
        let backlog = self.0.backlog.lock();
        backlog.has_sloppy_room(bytes as u64, &self.0.parts.limits)
            || mistake::is_made(Mistake::SloppyHintDropped)
    }

    /// Keeps a sloppy write until its owner has it. It is durable when this returns.
    pub async fn keep_sloppy(&self, kept: KeepFor, deadline: Instant) -> Result<(), RequestError> {
        let bytes = kept.address.stored_bytes().len() + kept.state.value_bytes();
        let limits = &self.0.parts.limits;
        let has_room = self.0.backlog.lock().has_sloppy_room(bytes as u64, limits);
        if !has_room {
            if mistake::is_made(Mistake::SloppyHintDropped) {
                return Ok(());
            }
            let message = format!(
                "{} bytes of sloppy writes are kept here, as many as may be",
                limits.max_sloppy_bytes
            );
            return Err(RequestError::rejected(ErrorCode::DiskFull, message));
        }
        let Some(hint) = Hint::of(kept.state, true) else {
            let message = "state: holds nothing that was written";
            return Err(RequestError::rejected(ErrorCode::InvalidArgument, message));
        };
        let put = self.put(kept.target, &kept.address, hint);
        let in_time = timeout_at(deadline, put).await.map_err(|_| {
            let message = "the sloppy write was not on disk in time";
            RequestError::unknown(ErrorCode::Timeout, message)
        })?;
        Ok(in_time?)
    }

    async fn put(
        &self,
        target: NodeId,
        address: &KeyAddress,
        hint: Hint,
    ) -> Result<(), ReplicaError> {
        let (inner, partition) = (self.0.clone(), address.partition());
        let keyspace = address.keyspace().clone();
        let key = record::key(target, address.stored_bytes());
        let bytes = key.len() + hint.state.value_bytes();
        let (replica, sloppy) = (&self.0.parts.replica, hint.sloppy);
        let search = self.0.searches.acquire().await; // never closed
        replica.warm_aside(Space::Hints, &key).await;
        drop(search);
        let work = move |records: &mut SideRecords<'_>| {
            Ok(inner.put_in_turn(records, (target, partition), key, hint, &keyspace)?)
        };
        replica.write_aside(partition, (bytes, true), work).await?;
        self.0.parts.metrics.stored(sloppy);
        Ok(())
    }

    /// Reads the next hints in a range, in the order of their keys.
    pub(super) async fn page(
        &self,
        range: &KeyRange,
        after: Option<&Bytes>,
    ) -> Result<Vec<Stored>, ReplicaError> {
        let range = after.map_or_else(|| range.clone(), |after| range.after(after));
        let replica = &self.0.parts.replica;
        let found = replica.scan_aside(Space::Hints, range, DELIVERY_PAGE);
        let found = found.await?.into_iter();
        let read = found.filter_map(|entry| read(entry, &self.0.parts.keyspaces));
        Ok(read.collect())
    }

    /// Removes hints of a target, unless they were changed since they were read.
    pub(super) async fn remove(
        &self,
        target: NodeId,
        gone: Vec<Stored>,
    ) -> Result<(), ReplicaError> {
        let mut by_partition: Vec<(PartitionId, Vec<Stored>)> = Vec::new();
        for stored in gone {
            match by_partition.last_mut() {
                Some((partition, same)) if *partition == stored.partition => same.push(stored),
                _ => by_partition.push((stored.partition, vec![stored])),
            }
        }
        let replica = &self.0.parts.replica;
        let removals = by_partition.into_iter().map(|(partition, gone)| {
            let inner = self.0.clone();
            let bytes = gone.iter().map(|stored| stored.key.len()).sum();
            let work = move |records: &mut SideRecords<'_>| {
                Ok(inner.remove_in_turn(records, (target, partition), gone)?)
            };
            replica.write_aside(partition, (bytes, false), work)
        });
        let removed = join_all(removals).await;
        removed.into_iter().collect()
    }

    /// Counts an ordinary hint that was not kept or was dropped, and marks its partition at the target for repair.
    pub(super) fn dropped(&self, target: NodeId, partition: PartitionId, reason: DropReason) {
        self.0.parts.metrics.dropped(reason);
        let place = (target, partition);
        if !self.0.marks.lock().set(place) {
            return;
        }
        let reason: &str = reason.into();
        tracing::info!(%target, %partition, reason, "hints are dropped");
        self.write_mark(place);
    }

    /// Marks a partition at a target as if a hint had been dropped.
    #[cfg(test)]
    pub fn assume_dropped(&self, target: NodeId, partition: PartitionId) {
        self.dropped(target, partition, DropReason::Window);
    }

    /// Returns the partitions that lack writes at a node for which there is no hint. They have to be compared with that
    /// node.
    pub fn repairs_needed(&self) -> Vec<(PartitionId, NodeId)> {
        let marks = self.0.marks.lock();
        let places = marks.places();
        places
            .map(|(target, partition)| (partition, target))
            .collect()
    }

    /// Returns the number of the mark from [`Self::repairs_needed`]. It has to be read before a comparison begins.
    pub fn mark(&self, partition: PartitionId, target: NodeId) -> Option<MarkNumber> {
        self.0.marks.lock().number((target, partition))
    }

    /// Removes the mark of a partition that was compared with the node, if it still has this number. If more writes
    /// were lost since the comparison began, it has a later number, and stays.
    pub fn repaired(&self, partition: PartitionId, target: NodeId, mark: MarkNumber) {
        let place = (target, partition);
        if self.0.marks.lock().clear(place, mark) {
            self.write_mark(place);
        }
    }

    /// Notes that a node forgot its caches in a partition, because of the mark with this number.
    pub fn forgot_caches(&self, partition: PartitionId, target: NodeId, mark: MarkNumber) {
        let mut marks = self.0.marks.lock();
        marks.forget_caches((target, partition), mark);
    }

    /// Returns whether a node has forgotten its caches in a marked partition since the last write that was lost for it.
    /// This is not remembered across restarts of this node.
    pub fn has_forgotten_caches(&self, partition: PartitionId, target: NodeId) -> bool {
        let marks = self.0.marks.lock();
        marks.has_forgotten_caches((target, partition))
    }

    /// Updates the record of a mark to match memory. The order of several updates does not matter, since each reads the
    /// present state in the partition's turn. If a crash loses a mark before it is durable, its hint was lost in the
    /// same crash.
    fn write_mark(&self, place: Place) {
        let (target, partition) = place;
        let hints = self.clone();
        self.0.parts.tasks.spawn(async move {
            // The queue may be full, which is often why the hint was dropped.
            if let Err(error) = patiently(|| hints.try_write_mark(place)).await {
                tracing::warn!(%error, %target, %partition, "a mark for repair was not written");
            }
        });
    }

    async fn try_write_mark(&self, place: Place) -> Result<(), ReplicaError> {
        let key: Bytes = mark_key(place).into();
        let (inner, weight) = (self.0.clone(), (key.len(), false));
        let work = move |records: &mut SideRecords<'_>| {
            if inner.marks.lock().number(place).is_some() {
                records.put(Space::Meta, key, Bytes::new());
            } else {
                records.delete(Space::Meta, key);
            }
            Ok(())
        };
        let replica = &self.0.parts.replica;
        replica.write_aside(place.1, weight, work).await
    }

    /// Notes that the target accepts writes again. It is called for each write that the target accepts, and is cheap
    /// while no target is missing any.
    pub fn reached(&self, target: NodeId) {
        if self.0.is_anyone_away.load(Ordering::Relaxed) {
            let mut backlog = self.0.backlog.lock();
            backlog.reached(target);
            let is_anyone_away = backlog.is_anyone_away();
            self.0
                .is_anyone_away
                .store(is_anyone_away, Ordering::Relaxed);
        }
    }

    /// Returns a summary of what is kept for a target.
    pub fn backlog_of(&self, target: NodeId) -> TargetBacklog {
        self.0.backlog.lock().of(target)
    }

    /// Returns a summary of what is kept for each target.
    pub fn backlog(&self) -> Vec<(NodeId, TargetBacklog)> {
        self.0.backlog.lock().all()
    }

    /// Returns the total bytes of all hints.
    pub fn backlog_bytes(&self) -> u64 {
        self.0.backlog.lock().bytes()
    }

    /// Returns the age in milliseconds of something that was written at this wall time.
    pub fn age_ms(&self, written_ms: u64) -> u64 {
        self.0.parts.clock.wall_ms().saturating_sub(written_ms)
    }

    /// Returns the number of sloppy writes of the partition that wait here for their owners; not 0 if that is unknown.
    pub fn undelivered_sloppy(&self, partition: PartitionId) -> u64 {
        self.0.backlog.lock().sloppy_of(partition) + u64::from(!self.0.is_all_counted)
    }

    /// Returns a counter that grows when a target gets its first hint.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }
}

impl Inner {
    /// Stores a hint, merged with an earlier one for the same key. Runs on the partition's committer. Returns an error
    /// if the earlier one can't be read, and may be a sloppy one, which must stay.
    fn put_in_turn(
        &self,
        records: &mut SideRecords<'_>,
        (target, partition): (NodeId, PartitionId),
        key: Bytes,
        hint: Hint,
        keyspace: &Keyspace,
    ) -> Result<(), EngineError> {
        let before = records.get(Space::Hints, &key)?;
        let old = before.as_ref().map(|old| Hint::decode(&key, old));
        let hint = match old {
            Some(Ok(old)) => old.followed_by(hint, keyspace.conflict),
            Some(Err(detail)) if keyspace.allow_sloppy => {
                let operation = "keep a write beside an earlier hint";
                return Err(EngineError::Corruption { operation, detail });
            }
            Some(Err(_)) | None => hint,
        };
        let record = hint.encode(&key);
        let before = before.map(|old| item_of(&key, &old));
        let now = item_of(&key, &record);
        records.put(Space::Hints, key, record);
        if self.backlog.lock().put(target, partition, before, now) {
            // Notified here, where the hint is counted: the caller may stop waiting before it is durable.
            self.changes.send_modify(|count| *count += 1);
        }
        Ok(())
    }

    /// Removes hints that were not changed since they were read. Runs on the partition's committer.
    fn remove_in_turn(
        &self,
        records: &mut SideRecords<'_>,
        (target, partition): (NodeId, PartitionId),
        gone: Vec<Stored>,
    ) -> Result<(), EngineError> {
        for Stored { key, record, .. } in gone {
            if records.get(Space::Hints, &key)?.as_ref() != Some(&record) {
                continue; // a later write has joined it
            }
            let item = item_of(&key, &record);
            records.delete(Space::Hints, key);
            self.backlog.lock().remove(target, partition, item);
        }
        Ok(())
    }
}

/// Decodes a stored hint. An entry whose key is damaged is skipped, since it is unknown for which node it is.
fn read(entry: Entry, keyspaces: &Keyspaces) -> Option<Stored> {
    let Entry { key, value: record } = entry;
    let Some((_, decoded)) = record::split_key(&key) else {
        tracing::error!(?key, "a hint's key is damaged");
        return None;
    };
    let hint = Hint::decode(&key, &record);
    let sloppy = match &hint {
        Ok(hint) => hint.sloppy,
        Err(_) => may_be_sloppy(keyspaces, &decoded.keyspace),
    };
    Some(Stored {
        partition: decoded.partition,
        sloppy,
        content: hint.map(|hint| (decoded, hint)),
        key,
        record,
    })
}

/// Returns whether a hint of this keyspace that can't be read may have been counted towards a write's quorum.
fn may_be_sloppy(keyspaces: &Keyspaces, name: &KeyspaceName) -> bool {
    match keyspaces.get(name) {
        Ok(keyspace) => keyspace.allow_sloppy,
        Err(_) => !keyspaces.is_deleted(name),
    }
}

/// Returns what a hint adds to the backlog. The result depends only on its bytes, damaged or not, so that the totals
/// stay right.
fn item_of(key: &Bytes, record: &Bytes) -> Item {
    let hint = Hint::decode(key, record).ok();
    Item {
        bytes: (key.len() + record.len()) as u64,
        sloppy: hint.as_ref().is_some_and(|hint| hint.sloppy),
        written: hint.map_or_else(Default::default, |hint| hint.written),
    }
}

/// Reads a range while the node starts. Returns whether all of it could be read. After damage it goes on with the next
/// first byte of keys, which for hints is a later target.
fn load_each(
    replica: &Replica,
    space: Space,
    mut range: KeyRange,
    mut take: impl FnMut(&Entry),
) -> Result<bool, EngineError> {
    let mut is_sound = true;
    loop {
        let limit = if is_sound { LOAD_PAGE } else { ScanLimit::ONE };
        match replica.scan_at_start(space, &range, limit) {
            Ok(page) => {
                let Some(last) = page.last() else {
                    return Ok(is_sound);
                };
                range = range.after(&last.key);
                page.iter().for_each(&mut take);
            }
            Err(EngineError::Corruption { .. }) if is_sound => is_sound = false,
            Err(EngineError::Corruption { .. }) => {
                match range.start.first().unwrap_or(&0).checked_add(1) {
                    Some(next) => range.start = vec![next],
                    None => return Ok(false),
                }
            }
            Err(error) => return Err(error),
        }
    }
}

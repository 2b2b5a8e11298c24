//! The contents of one group commit: changes for the log, the resulting states for later operations of the same
//! group, and the callers that wait.
//!
//! Writes of `sync` and `async` keyspaces share a group but not a log write, so that `async` ones never wait for an
//! fsync. Changes of the vnodes' hash trees are in the same log write as the states that cause them.
//!
//! The synced log write comes last. So once a keyspace has a record in it, all later ones of the keyspace are in it,
//! too: a keyspace's durability may change while its requests are under way, and each request has its own rules.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use annulus_causality::{Content, KeyState};
use annulus_proto::model::KeyspaceName;
use annulus_ring::PartitionId;
use bytes::Bytes;
use tokio::sync::oneshot;

use super::address::KeyAddress;
use super::changed_leaves::LeafWatch;
use super::crowds::Unwritten;
use super::error::ReplicaError;
use super::operation::{Admitted, Durable, Merged, Reply};
use super::record::Record;
use super::tombstones::{self, Reclaimed};
use super::vnode::Vnode;
use super::voting::Vote;
use super::{caches, deleted};
use crate::hash_tree::{Changes, Leaf};
use crate::keyspace::{Durability, Keyspace};
use crate::mistake::{self, Mistake};
use crate::storage::{Batch, Engine, EngineError, KeyRange, Space};

/// A caller that waits for the log write.
pub(super) enum Waiter {
    /// A new write, whose result was already returned. The caller waits only for its durability.
    Minted(Reply<()>),
    /// A merge, whose result is returned after the log write.
    Merged(Reply<Option<Merged>>, Merged, Admitted),
    /// Work on records next to the data.
    Aside(Reply<()>),
    /// One step of a ballot, whose result is returned after the log write.
    Voted(Reply<Option<Vote>>, Vote, Admitted),
    /// A step of removing tombstones, whose result is returned after the log write.
    Reclaimed(Reply<Reclaimed>, Reclaimed, Admitted),
}

impl Waiter {
    /// Answers the caller after the log write. If that has failed, nobody knows whether the data is on disk.
    pub(super) fn answer(self, written: Result<(), ReplicaError>) {
        // A caller that no longer waits is not told; the data stays written.
        match self {
            Self::Minted(done) | Self::Aside(done) => _ = done.send(written),
            Self::Merged(reply, merged, admitted) => {
                _ = reply.send(admitted.confirm(written, Some(merged)));
            }
            Self::Voted(reply, vote, admitted) => {
                _ = reply.send(admitted.confirm(written, Some(vote)));
            }
            Self::Reclaimed(reply, reclaimed, admitted) => {
                _ = reply.send(admitted.confirm(written, reclaimed));
            }
        }
    }
}

/// Tells a caller its answer.
type Answer = Box<dyn FnOnce() + Send>;

/// Most answers that are held back while the rest of a group is applied.
const MAX_HELD_BACK: usize = 64;

/// One log write, and the callers that wait for it.
#[derive(Default)]
pub(super) struct LogWrite {
    pub(super) batch: Batch,
    pub(super) waiters: Vec<Waiter>,
    vnodes: BTreeMap<PartitionId, OfVnode>,
    /// Bytes in the batch that belong to caches.
    pub(super) cached_bytes: u64,
}

/// The changes of one vnode in a log write, other than its records.
struct OfVnode {
    vnode: Arc<Vnode>,
    tree: Changes,
    /// Keys that become tombstones or stop being ones.
    deleted: Vec<deleted::Change>,
    /// Leaves in which something may be reclaimed after this log write, now or later.
    reclaimable: Vec<Leaf>,
    unwritten: Unwritten,
    /// Stored keys of the members that may exist after this log write.
    members: Vec<Bytes>,
}

impl OfVnode {
    fn new(vnode: Arc<Vnode>) -> Self {
        Self {
            vnode,
            tree: Changes::default(),
            deleted: Vec::new(),
            reclaimable: Vec::new(),
            unwritten: Unwritten::default(),
            members: Vec::new(),
        }
    }
}

impl LogWrite {
    /// Notes that a key's state changes; `None` means no record.
    fn change(
        &mut self,
        vnode: &Arc<Vnode>,
        address: &KeyAddress,
        before: Option<&KeyState>,
        after: Option<&KeyState>,
    ) {
        let of_vnode = self.vnodes.entry(vnode.partition());
        let of_vnode = of_vnode.or_insert_with(|| OfVnode::new(vnode.clone()));
        let key = address.stored();
        of_vnode.tree.add(address.leaf(), key, before, after);
        vnode
            .crowds
            .lock()
            .changed(address, before, after, &mut of_vnode.unwritten);
        let deleted = deleted::Change::of(key, before, after);
        of_vnode.deleted.extend(deleted);
        if tombstones::may_leave_garbage(address, after) {
            of_vnode.reclaimable.push(address.leaf());
        }
        let mut siblings = after.iter().flat_map(|after| after.siblings());
        if address.member().is_some() && siblings.any(|it| it.content != Content::Tombstone) {
            of_vnode.members.push(key.clone());
        }
        let size = |state: Option<&KeyState>| state.map_or(0, |it| key.len() + it.value_bytes());
        self.batch.note_sizes(size(before), size(after));
    }

    /// Adds a record of a cache. It changes no hash tree and no count.
    fn put_cached(&mut self, place: u64, stored: Bytes, record: &Bytes) {
        let placed = caches::placed(place, record);
        self.cached_bytes += (stored.len() + placed.len()) as u64;
        self.batch.put(Space::Cache, stored, placed);
    }

    /// Adds the changes of the hash trees, after the last operation.
    fn seal(&mut self) {
        for (partition, of_vnode) in &self.vnodes {
            of_vnode.tree.put_into(&mut self.batch, *partition);
        }
    }

    /// Updates the counts and tree roots in memory after the engine has accepted the write.
    pub(super) fn written(&self) {
        for changed in self.vnodes.values() {
            let tree = &changed.tree;
            changed.vnode.change_root(|root| tree.add_to_root(root));
            // Marks come before the count: a scan that counts must either read a new tombstone, or be told of it.
            for leaf in &changed.reclaimable {
                changed.vnode.reclaimable.lock().mark(*leaf);
            }
            changed.vnode.deleted().changed(&changed.deleted);
            // Gaps come first: a scan that skipped a new element must still be told that it came.
            for member in &changed.members {
                changed.vnode.crowds.lock().gaps.written(member);
            }
            for (list, element) in &changed.unwritten.elements {
                changed.vnode.crowds.lock().lists.came(list, element);
            }
        }
    }
}

/// The contents of one group commit.
#[derive(Default)]
pub(super) struct CommitBatch {
    pub(super) synced: LogWrite,
    pub(super) buffered: LogWrite,
    /// Keyspaces that have records in the synced log write.
    in_synced: BTreeSet<KeyspaceName>,
    /// New states by stored key; `None`: removed.
    states: HashMap<Bytes, Option<Arc<KeyState>>>,
    /// The stored keys among them that belong to members.
    members: BTreeSet<Bytes>,
    /// The place of its records in caches.
    place: u64,
    /// Records next to the data; `None`: removed.
    asides: HashMap<(Space, Bytes), Option<Bytes>>,
    /// Answers that do not wait for the log.
    answers: Vec<Answer>,
    watch: Option<LeafWatch>,
}

/// Key of a record that is written only to cause an fsync.
const SYNC_MARK: &[u8] = b"sync-mark";

impl CommitBatch {
    /// Creates an empty batch. `place` is the place of its records in caches.
    pub(super) fn at(place: u64, watch: LeafWatch) -> Self {
        Self {
            place,
            watch: Some(watch),
            ..Self::default()
        }
    }

    /// Returns the state that an earlier operation of this batch left. The inner `None` means that the record was
    /// removed.
    pub(super) fn state(&self, stored_key: &[u8]) -> Option<&Option<Arc<KeyState>>> {
        self.states.get(stored_key)
    }

    /// Returns whether the batch changes members in this key range. The engine still has their old states.
    pub(super) fn changes_members(&self, range: &KeyRange) -> bool {
        let from = (Bound::Included(&range.start[..]), Bound::Unbounded);
        let next = self.members.range::<[u8], _>(from).next();
        next.is_some_and(|next| range.end.as_ref().is_none_or(|end| next[..] < end[..]))
    }

    /// Adds a key's new state, and returns its record.
    pub(super) fn put(
        &mut self,
        vnode: &Arc<Vnode>,
        address: &KeyAddress,
        before: Option<&KeyState>,
        after: Arc<KeyState>,
    ) -> Record {
        let (stored, place) = (address.stored(), self.place);
        let record = Record::of(stored, &after);
        let log = self.log_for(address.keyspace());
        if address.space() == Space::Cache {
            log.put_cached(place, stored.clone(), record.bytes());
        } else {
            log.batch
                .put(Space::Data, stored.clone(), record.bytes().clone());
            log.change(vnode, address, before, Some(&after));
            if let Some(watch) = &self.watch {
                watch.note(address);
            }
        }
        self.note(address, Some(after));
        record
    }

    /// Adds an unchanged record of a cache again, to keep it from deletion.
    pub(super) fn put_again(&mut self, stored: Bytes, record: &Bytes) {
        self.buffered.put_cached(self.place, stored, record);
    }

    /// Removes a key's record, and its share of the hash tree.
    pub(super) fn remove(
        &mut self,
        vnode: &Arc<Vnode>,
        address: &KeyAddress,
        before: Option<&KeyState>,
    ) {
        let (stored, space) = (address.stored(), address.space());
        let log = self.log_for(address.keyspace());
        log.batch.delete(space, stored.clone());
        if space == Space::Data {
            log.change(vnode, address, before, None);
        }
        self.note(address, None);
    }

    fn note(&mut self, address: &KeyAddress, state: Option<Arc<KeyState>>) {
        let stored = address.stored();
        if address.member().is_some() {
            self.members.insert(stored.clone());
        }
        self.states.insert(stored.clone(), state);
    }

    /// Forces an fsync of the log with this batch, even if no operation in it needs one. It also covers everything
    /// that was written before.
    pub(super) fn force_sync(&mut self) {
        self.synced.batch.put(Space::Meta, SYNC_MARK, Bytes::new());
    }

    /// Makes sure that callers who wait for an fsync get one, even if their operations changed nothing: what they found
    /// may have been written while its keyspace was `async`. `is_unsynced`: the log has such writes since its last
    /// fsync. Returns whether it has after this batch.
    pub(super) fn sync_what_was_found(&mut self, is_unsynced: bool) -> bool {
        let is_unsynced = is_unsynced || !self.buffered.batch.is_empty();
        let found = |waiter: &Waiter| matches!(waiter, Waiter::Minted(_) | Waiter::Merged(..));
        if is_unsynced && self.synced.batch.is_empty() && self.synced.waiters.iter().any(found) {
            self.force_sync();
        }
        is_unsynced && self.synced.batch.is_empty()
    }

    /// Answers a caller before the log is written, but together with others of the group: each answer alone could
    /// wake a thread, and send a message to each other owner.
    pub(super) fn answer<T: Send + 'static>(&mut self, reply: oneshot::Sender<T>, answer: T) {
        self.answers.push(Box::new(move || {
            let _ = reply.send(answer); // a caller that no longer waits is not told
        }));
        if self.answers.len() >= MAX_HELD_BACK {
            self.hand_out();
        }
    }

    fn hand_out(&mut self) {
        self.answers.drain(..).for_each(|answer| answer());
    }

    /// Closes the batch after the last operation, and gives the answers that do not wait for the log.
    pub(super) fn seal(mut self) -> Self {
        self.hand_out();
        self.synced.seal();
        self.buffered.seal();
        self
    }

    /// Returns a record next to the data, as the earlier operations of this batch left it.
    pub(super) fn aside(
        &self,
        engine: &dyn Engine,
        space: Space,
        key: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        if !self.asides.is_empty()
            && let Some(left) = self.asides.get(&(space, Bytes::copy_from_slice(key)))
        {
            return Ok(left.clone());
        }
        engine.get(space, key)
    }

    /// Sets or removes a record next to the data. It always goes into the synced log write, so that the order is
    /// kept.
    pub(super) fn put_aside(&mut self, space: Space, key: Bytes, record: Option<Bytes>) {
        match &record {
            Some(record) => self.synced.batch.put(space, key.clone(), record.clone()),
            None => self.synced.batch.delete(space, key.clone()),
        }
        self.asides.insert((space, key), record);
    }

    /// Adds a record to the log write of a keyspace's changes, so that it costs no fsync of its own.
    pub(super) fn put_meta(&mut self, keyspace: &Keyspace, key: Bytes, record: Bytes) {
        // The synced log write comes last, and may have an earlier record under this key.
        if self.durability(keyspace) == Durability::Async && !self.synced.batch.is_empty() {
            self.synced
                .batch
                .put(Space::Meta, key.clone(), record.clone());
        }
        self.log_for(keyspace).batch.put(Space::Meta, key, record);
    }

    /// Returns the durability that an operation of this keyspace has in this batch: that of its rules, or more.
    pub(super) fn durability(&self, keyspace: &Keyspace) -> Durability {
        if self.in_synced.contains(&keyspace.name) {
            return Durability::Sync;
        }
        keyspace.durability
    }

    /// Registers a caller that waits until the log holds the batch's contents so far. For an operation on a key,
    /// [`Self::durability`] tells which log write holds them.
    pub(super) fn wait(&mut self, durability: Durability, waiter: Waiter) {
        if mistake::is_made(Mistake::AcknowledgeBeforeSync) {
            return waiter.answer(Ok(()));
        }
        self.log(durability).waiters.push(waiter);
    }

    /// Returns a future that completes once the log holds a keyspace's new writes so far.
    pub(super) fn durable(&mut self, keyspace: &Keyspace, admitted: Admitted) -> Durable {
        let (reply, done) = oneshot::channel();
        self.wait(self.durability(keyspace), Waiter::Minted(reply));
        Durable { done, admitted }
    }

    /// Returns the batch that has the next record of a keyspace, for changes that must be written with it.
    pub(super) fn beside(&mut self, keyspace: &Keyspace) -> &mut Batch {
        &mut self.log_for(keyspace).batch
    }

    /// Returns the log write for the next record of a keyspace.
    fn log_for(&mut self, keyspace: &Keyspace) -> &mut LogWrite {
        let durability = self.durability(keyspace);
        if durability == Durability::Sync && !self.in_synced.contains(&keyspace.name) {
            self.in_synced.insert(keyspace.name.clone());
        }
        self.log(durability)
    }

    fn log(&mut self, durability: Durability) -> &mut LogWrite {
        match durability {
            Durability::Sync => &mut self.synced,
            Durability::Async => &mut self.buffered,
        }
    }
}

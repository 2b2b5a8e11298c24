//! The interface of the replica for all other modules: start and operations. [`beside`]: records next to the data.
//! [`rebuild`]: rebuilding vnodes. [`listing`]: lists of keys. [`slices`]: backups. [`condition`]: the state of the
//! disk and of the replicas on it. [`stopping`]: the clean end. [`types`]: typed values. [`changes`]: what was
//! written lately. [`turns`]: how operations get to a committer. [`position`]: evidence of an older disk.

mod beside;
mod changes;
mod condition;
mod joined;
mod keyspaces;
mod listing;
mod mistaken;
mod position;
mod rebuild;
mod renaming;
mod scrub;
mod slices;
mod stopping;
mod tree;
mod turns;
mod types;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use annulus_causality::{Ancestry, KeyState};
use annulus_ring::{PartitionId, RingEpoch};
use bytes::Bytes;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tokio::sync::Semaphore;

pub use self::listing::HeadsWanted;
use self::position::Positions;
use self::renaming::Renaming;
pub use self::renaming::VnodeIds;
pub use self::slices::SlicesWanted;
pub use self::turns::patiently;
pub use self::types::{MemberKnown, MembersPage, MembersWanted};
use super::address::KeyAddress;
use super::ancestries::Ancestries;
use super::caches::{Caches, state_read};
use super::changed_leaves::LeafWatch;
use super::committer::Committer;
use super::damage::{damaged, intact};
use super::error::ReplicaError;
use super::fatal::Fatal;
use super::metrics::ReplicaMetrics;
use super::operation::{DigestPage, HeldPartition, KeyDigest, Merge, Merged, Minted, Reply, Write};
use super::queued::{Asked, Operation};
use super::record;
use super::request_ids::RequestIds;
use super::stage::{self, DatabaseCondition};
use super::stored_tree;
use super::tombstones::TombstoneRule;
use super::unsettled::Unsettled;
use super::vnode::{Vnode, Vnodes};
use super::voting::Votes;
use super::workers::Workers;
use crate::clock::Clock;
use crate::disk_meter::DiskMeter;
use crate::entropy::Randomness;
use crate::mistake::{self, Mistake};
use crate::storage::bounded_queue::{BoundedQueue, NotQueued, QueueLimit};
use crate::storage::free_space::FreeSpace;
use crate::storage::high_water::HighWater;
use crate::storage::io_pool::{IoPool, IoPoolError, IoPoolOptions};
use crate::storage::key_encoding::DecodedKey;
#[cfg(feature = "simulation")]
use crate::storage::pace::Pace;
use crate::storage::{
    Engine, EngineError, Entry, InMemory, ScanLimit, Space, Store, key_encoding, recovery,
};

/// Limits for one page of digests.
const DIGEST_PAGE: ScanLimit = ScanLimit {
    entries: 1000,
    bytes: 8 * 1024 * 1024,
};

/// Sizes of the replica's thread pools, queues and groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaOptions {
    /// Number of committer threads; each writes its share of the partitions.
    pub committers: usize,
    /// Most operations that may wait for one committer.
    pub queue_operations: usize,
    /// Most bytes of operations that may wait for one committer.
    pub queue_bytes: usize,
    /// Most operations in one group commit.
    pub group_operations: usize,
    /// Most bytes in one group commit (a larger operation forms its own group).
    pub group_bytes: usize,
    /// Sizes of the thread pool for reads that need the disk.
    pub io: IoPoolOptions,
    /// Rules for when tombstones and expired values may be removed.
    pub tombstones: TombstoneRule,
    /// Whether other sites get the states of this replica, and so may remember more than its own ring.
    pub has_sites: bool,
}

impl Default for ReplicaOptions {
    fn default() -> Self {
        Self {
            committers: 2,
            queue_operations: 8192,
            queue_bytes: 64 * 1024 * 1024,
            group_operations: 1024,
            group_bytes: 256 * 1024,
            io: IoPoolOptions::default(),
            tombstones: TombstoneRule::default(),
            has_sites: false,
        }
    }
}

/// This node's replicas of all its partitions. Cheap to clone; all clones share their data.
#[derive(Clone, derive_more::Debug)]
#[debug("Replica {{ generation: {}, .. }}", self.generation())]
pub struct Replica {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    pub(super) engine: Arc<dyn Engine>,
    queues: Vec<Arc<BoundedQueue<Operation>>>,
    workers: Workers,
    high_water: Mutex<Option<Arc<HighWater>>>,
    free_space: Option<Arc<FreeSpace>>,
    io: IoPool,
    /// Limits the number of listings that read at the same time.
    listings: Semaphore,
    pub(super) vnodes: Vnodes,
    /// Partitions that were deleted here, but whose disk space is not completely freed yet.
    pub(super) erased: Mutex<Vec<PartitionId>>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) randomness: Arc<dyn Randomness>,
    pub(super) tombstones: TombstoneRule,
    pub(super) unsettled: Arc<Unsettled>,
    pub(super) caches: Arc<Caches>,
    pub(super) ancestries: Arc<Ancestries>,
    pub(super) request_ids: Arc<RequestIds>,
    watch: LeafWatch,
    pub(super) metrics: ReplicaMetrics,
    meter: DiskMeter,
    pub(super) fatal: Fatal,
    generation: AtomicU64,
    renaming: Renaming,
    positions: Positions,
    is_sole: AtomicBool,
    log_was_cut: bool,
}

impl Drop for Shared {
    fn drop(&mut self) {
        // Without a call of `stop` this is an unclean end, which the next start detects.
        self.workers.detach();
        self.queues.iter().for_each(|queue| queue.close());
    }
}

/// Loads the vnodes with what the last run has stored about them.
fn load_vnodes(engine: &dyn Engine, recovered: recovery::Recovered) -> Result<Vnodes, EngineError> {
    let database = DatabaseCondition {
        data_lost: recovered.data_lost,
        has_leftovers: recovery::had_gaps(engine)?,
        is_older: false,
    };
    let vnodes = Vnodes::load(engine, recovered.clean, database)?;
    super::stored_memos::load(engine, &vnodes, recovered);
    // For an empty database this notes that it has trees. Data without trees gets them once the placement is
    // known.
    stored_tree::are_kept(engine)?;
    Ok(vnodes)
}

#[expect(clippy::needless_pass_by_value, reason = "it is given to `map_err`")]
fn no_thread(error: std::io::Error) -> EngineError {
    let (operation, detail) = ("start a storage thread", error.to_string());
    EngineError::Io { operation, detail }
}

impl Replica {
    /// Starts the replica over an open store. It owns no partitions until [`Replica::own`]. Blocks for a log write.
    pub fn start(
        options: &ReplicaOptions,
        store: Store,
        clock: &Arc<dyn Clock>,
        randomness: Arc<dyn Randomness>,
        registry: &mut Registry,
    ) -> Result<Self, EngineError> {
        let workers = Workers::threads();
        Self::start_with(workers, options, store, clock, randomness, registry)
    }

    /// Starts the replica like [`Replica::start`], but without threads: committers are tasks of the current runtime,
    /// at the speed of a simulated disk.
    #[cfg(feature = "simulation")]
    pub fn start_in_tasks(
        pace: Arc<dyn Pace>,
        options: &ReplicaOptions,
        store: Store,
        clock: &Arc<dyn Clock>,
        randomness: Arc<dyn Randomness>,
        registry: &mut Registry,
    ) -> Result<Self, EngineError> {
        let workers = Workers::tasks(pace);
        Self::start_with(workers, options, store, clock, randomness, registry)
    }

    fn start_with(
        workers: Workers,
        options: &ReplicaOptions,
        store: Store,
        clock: &Arc<dyn Clock>,
        randomness: Arc<dyn Randomness>,
        registry: &mut Registry,
    ) -> Result<Self, EngineError> {
        let Store {
            engine,
            recovered,
            high_water,
            free_space,
        } = store;
        let vnodes = load_vnodes(engine.as_ref(), recovered)?;
        let caches = Caches::load(engine.as_ref(), recovered.clean)?;
        let free_space = free_space.map(Arc::new);
        let (space, time) = (free_space.clone(), clock.clone());
        let metrics = ReplicaMetrics::register(registry, engine.clone(), space, time);
        let limit = QueueLimit {
            items: options.queue_operations,
            bytes: options.queue_bytes,
        };
        let count = options.committers.max(1);
        let shared = Shared {
            queues: (0..count)
                .map(|_| Arc::new(BoundedQueue::new(limit)))
                .collect(),
            high_water: Mutex::new(high_water.map(Arc::new)),
            free_space,
            io: workers.io_pool(options.io).map_err(no_thread)?,
            listings: Semaphore::new(listing::AT_ONCE),
            workers,
            erased: Mutex::new(stage::load_erased(engine.as_ref())?),
            renaming: Renaming::begin(
                engine.as_ref(),
                options.has_sites,
                recovered.generation > 1,
            )?,
            request_ids: Arc::new(RequestIds::load(engine.as_ref())?),
            positions: Positions::begin(engine.as_ref(), clock.as_ref(), randomness.as_ref())?,
            engine,
            vnodes,
            clock: clock.clone(),
            randomness,
            tombstones: options.tombstones,
            unsettled: Arc::default(),
            caches: Arc::new(caches),
            ancestries: Arc::default(),
            watch: LeafWatch::default(),
            metrics,
            meter: DiskMeter::new(clock.now()),
            fatal: Fatal::default(),
            generation: AtomicU64::new(recovered.generation),
            is_sole: AtomicBool::new(true),
            log_was_cut: recovered.log_was_cut,
        };
        for number in 0..count {
            let committer = shared.committer(number, options);
            shared.workers.run(number, committer).map_err(no_thread)?;
        }
        tracing::info!(
            generation = recovered.generation,
            clean = recovered.clean,
            "replica started"
        );
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// Makes this node the owner of exactly these partitions from `epoch` on, and refuses requests under older
    /// epochs. The records of new vnodes are on disk when this returns.
    pub async fn own(
        &self,
        partitions: Vec<PartitionId>,
        epoch: RingEpoch,
    ) -> Result<(), ReplicaError> {
        let held = partitions.into_iter();
        let held = held.map(|partition| HeldPartition::since(partition, epoch));
        self.set_partitions(held.collect(), epoch).await
    }

    /// Makes this node hold exactly these partitions, as the placement of that epoch says, and raises their fences.
    /// The records of new vnodes are on disk when this returns; replicas for owners that are joining start empty.
    pub async fn set_partitions(
        &self,
        held: Vec<HeldPartition>,
        epoch: RingEpoch,
    ) -> Result<(), ReplicaError> {
        let shared = self.shared.clone();
        let owned = self.on_disk(move || {
            let (engine, randomness) = (shared.engine.as_ref(), shared.randomness.as_ref());
            let now_ms = shared.clock.wall_ms();
            let vnodes = &shared.vnodes;
            let owned = vnodes.set_partitions(engine, randomness, held, epoch, now_ms);
            owned.inspect_err(|error| shared.fatal.raise_for(error))
        });
        Ok(owned.await??)
    }

    /// Applies a client's write as a new event, and returns before it is durable: send the state to the other owners,
    /// then wait for [`Minted::durable`].
    ///
    /// Dropping the future cancels the write only if the committer has not reached it yet; after that, it is applied
    /// anyway.
    pub fn write(&self, write: Write) -> impl Future<Output = Result<Minted, ReplicaError>> {
        // Outside of the future, which would otherwise have room for the write, as would all futures around it.
        let write = Arc::new(write);
        async move {
            let minted = self.try_mint(&write).await;
            self.shared.metrics.counted("mint", minted)
        }
    }

    async fn try_mint(&self, write: &Arc<Write>) -> Result<Minted, ReplicaError> {
        let vnode = self.shared.vnode(write.address.partition())?;
        vnode.check_fence(write.fence, false)?;
        vnode.serving()?;
        self.over_record(&write.address, write, &vnode, Operation::Mint)
            .await
    }

    /// Merges another replica's state of a key. Returns when the result is as durable as the keyspace asks.
    pub fn merge(&self, merge: Merge) -> impl Future<Output = Result<Merged, ReplicaError>> {
        let merge = Arc::new(merge); // as in `write`
        async move {
            let merged = self.try_merge(&merge).await;
            self.shared.metrics.counted("merge", merged)
        }
    }

    async fn try_merge(&self, merge: &Arc<Merge>) -> Result<Merged, ReplicaError> {
        let vnode = self.shared.vnode(merge.address.partition())?;
        vnode.check_fence(merge.fence, false)?;
        self.over_record(&merge.address, merge, &vnode, Operation::Merge)
            .await
    }

    /// Returns whether a committer's queue is at least half full, so that background work should wait.
    pub fn is_busy(&self) -> bool {
        self.shared.queues.iter().any(|queue| queue.is_half_full())
    }

    /// Returns a key's state; `None` if this vnode has never heard of the key.
    pub async fn read(&self, address: &KeyAddress) -> Result<Option<KeyState>, ReplicaError> {
        let state = self.load(address).await;
        self.shared.metrics.counted("read", state)
    }

    /// Returns the digest of a key's state; `None` if this vnode has never heard of the key.
    pub async fn digest(&self, address: &KeyAddress) -> Result<Option<u64>, ReplicaError> {
        let state = self.load(address).await;
        let state = self.shared.metrics.counted("digest", state)?;
        Ok(state.map(|state| state.digest()))
    }

    /// Returns what the last writes of a key began with, as far as this node remembers them.
    pub fn ancestries(&self, address: &KeyAddress) -> Vec<Ancestry> {
        self.shared.ancestries.of(address)
    }

    /// Returns the digests of a vnode's keys, page by page: begin with `None`, continue with [`DigestPage::next`].
    pub async fn digests(
        &self,
        partition: PartitionId,
        after: Option<Bytes>,
    ) -> Result<DigestPage, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        let since = vnode.all_readable()?;
        let found = self
            .scan(&vnode, after, DIGEST_PAGE, |_, found| found)
            .await?;
        let digests = found.iter().map(|entry| self.key_digest(&vnode, entry));
        let digests = digests.collect::<Result<_, _>>()?;
        vnode.still_readable(since)?;
        Ok(DigestPage {
            digests,
            next: found.last().map(|entry| entry.key.clone()),
        })
    }

    async fn load(&self, address: &KeyAddress) -> Result<Option<KeyState>, ReplicaError> {
        self.check_sole(address)?;
        let vnode = self.shared.vnode(address.partition())?;
        let since = vnode.key_readable(address)?;
        let engine = &self.shared.engine;
        let read = match engine.get_in_memory(address.space(), address.stored()) {
            Ok(InMemory::Known(found)) => Ok(found),
            Ok(InMemory::NeedsDisk) => self.read_from_disk(address).await?,
            Err(error) => Err(error),
        };
        self.note_use(address, &read);
        let state = state_read(&vnode, address, read, &self.shared.metrics)?;
        vnode.still_readable(since)?;
        Ok(state)
    }

    /// Scans the records of a vnode after a key, and applies `look` to them on the thread that reads the disk.
    pub(super) async fn scan<T: Send + 'static>(
        &self,
        vnode: &Vnode,
        after: Option<Bytes>,
        limit: ScanLimit,
        look: impl FnOnce(&dyn Engine, Vec<Entry>) -> T + Send + 'static,
    ) -> Result<T, ReplicaError> {
        let range = key_encoding::partition_range(vnode.partition());
        let range = after.map_or(range.clone(), |after| range.after(&after));
        let read = move |engine: &dyn Engine| match engine.scan(Space::Data, &range, limit) {
            Err(EngineError::Corruption { .. })
                if mistake::is_made(Mistake::UnreadableIsTheEnd) =>
            {
                Ok(look(engine, Vec::new()))
            }
            found => found.map(|found| look(engine, found)),
        };
        self.read_from(vnode, read).await
    }

    /// Passes on what the engine returned for a vnode; damage is counted, reported and noted.
    fn intact<T>(&self, vnode: &Vnode, read: Result<T, EngineError>) -> Result<T, ReplicaError> {
        intact(vnode, read, &self.shared.metrics)
    }

    fn damaged(&self, vnode: &Vnode, detail: String) -> ReplicaError {
        damaged(vnode, detail, &self.shared.metrics)
    }

    fn key_of(&self, vnode: &Vnode, entry: &Entry) -> Result<DecodedKey, ReplicaError> {
        let key = key_encoding::decode(&entry.key);
        key.ok_or_else(|| self.damaged(vnode, format!("{:?} is not a key", entry.key)))
    }

    fn key_digest(&self, vnode: &Vnode, entry: &Entry) -> Result<KeyDigest, ReplicaError> {
        let key = self.key_of(vnode, entry)?;
        let state = self.intact(vnode, record::decode(&entry.key, &entry.value))?;
        Ok(KeyDigest {
            keyspace: key.keyspace,
            key: key.key,
            member: key.member,
            digest: state.digest(),
        })
    }

    /// Runs an operation on a key's record like [`Self::in_turn`]. The committer looks for the record only in memory.
    /// If it is not there, this reads it from disk and sends the operation again.
    pub(super) async fn over_record<R, T>(
        &self,
        address: &KeyAddress,
        request: &Arc<R>,
        vnode: &Arc<Vnode>,
        operation: impl Fn(Asked<R>, Reply<Option<T>>) -> Operation,
    ) -> Result<T, ReplicaError> {
        let mut was_read = false;
        loop {
            let turn = |reply| operation(Asked::new(request, vnode, was_read), reply);
            let done = self.in_turn(address.partition(), turn).await?;
            if let Some(done) = done {
                return Ok(done);
            }
            // The committer reads the record again, and reports any error.
            let _ = self.read_from_disk(address).await?;
            was_read = true;
        }
    }

    /// Reads a key's record into memory, so that the committer need not wait for the disk, and with it all other
    /// operations of its partitions.
    pub(super) async fn warm(&self, address: &KeyAddress) -> Result<(), ReplicaError> {
        let engine = &self.shared.engine;
        if let Ok(InMemory::NeedsDisk) = engine.get_in_memory(address.space(), address.stored()) {
            // The committer reads the record again, and reports any error.
            let _ = self.read_from_disk(address).await?;
        }
        Ok(())
    }

    async fn read_from_disk(
        &self,
        address: &KeyAddress,
    ) -> Result<Result<Option<Bytes>, EngineError>, ReplicaError> {
        let shared = self.shared.clone();
        shared.metrics.disk_reads.inc();
        let (space, stored) = (address.space(), address.stored().clone());
        self.on_disk(move || {
            let begun = shared.clock.now();
            let found = shared.engine.get(space, &stored);
            let now = shared.clock.now();
            let took = now.saturating_duration_since(begun);
            shared.meter.read(now, took);
            found
        })
        .await
    }

    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ReplicaError> {
        self.shared.io.run(work).await.map_err(|error| match error {
            IoPoolError::Full => ReplicaError::Overloaded { what: "reads" },
            IoPoolError::Stopped => ReplicaError::Stopped { applied: false },
        })
    }
}

impl Shared {
    fn committer(&self, number: usize, options: &ReplicaOptions) -> Committer {
        Committer {
            queue: self.queues[number].clone(),
            engine: self.engine.clone(),
            high_water: self.high_water.lock().clone(),
            free_space: self.free_space.clone(),
            clock: self.clock.clone(),
            group_operations: options.group_operations,
            group_bytes: options.group_bytes,
            tombstones: self.tombstones,
            votes: Votes::new(self.unsettled.clone()),
            caches: self.caches.clone(),
            ancestries: self.ancestries.clone(),
            request_ids: self.request_ids.clone(),
            watch: self.watch.clone(),
            metrics: self.metrics.clone(),
            meter: self.meter.clone(),
            fatal: self.fatal.clone(),
            is_unsynced: false,
        }
    }

    pub(super) fn committers(&self) -> usize {
        self.queues.len()
    }

    pub(super) fn enqueue(
        &self,
        partition: PartitionId,
        operation: Operation,
    ) -> Result<(), ReplicaError> {
        let queue = &self.queues[usize::from(partition.0) % self.queues.len()];
        let bytes = operation.bytes();
        let pushed = queue.try_push(operation, bytes);
        self.metrics
            .queued_operations
            .set(i64::try_from(queue.len()).unwrap_or(i64::MAX));
        pushed.map_err(|not_queued| match not_queued {
            NotQueued::Full(_) => ReplicaError::Overloaded { what: "writes" },
            NotQueued::Closed(_) => ReplicaError::Stopped { applied: false },
        })
    }
}

//! Test fixture: a replica that owns all partitions, and helpers for requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use annulus_causality::{RequestId, VersionVector};
use annulus_proto::model::{Key, KeyspaceName};
use annulus_ring::{NodeId, PartitionCount, PartitionId, Placement, RingEpoch};
use bytes::Bytes;
use futures::future::{self, BoxFuture};
use prometheus_client::registry::Registry;
use tokio::time::Instant;
use uuid::Uuid;

use crate::clock::{Clock, ClockDoubt};
use crate::entropy::SystemRandomness;
use crate::keyspace::{ConflictPolicy, Durability, Keyspace};
use crate::replica::{KeyAddress, Merge, Replica, ReplicaOptions, ScanPage, Write};
use crate::storage::free_space::{FreeSpace, Room};
use crate::storage::pace::Pace;
use crate::storage::test_engine::TestEngine;
use crate::storage::{Batch, Persistence, ScanLimit, Store};
use annulus_test_support::one_node;

pub(super) const EPOCH: RingEpoch = RingEpoch(5);

/// A clock whose wall time stands still until it is set.
#[derive(Debug)]
pub(super) struct TestClock {
    wall_ms: AtomicU64,
    is_doubtful: AtomicBool,
    /// Number of readings until the clock leaps.
    leaps_after: AtomicU64,
}

impl TestClock {
    fn at(ms: u64) -> Self {
        Self {
            wall_ms: AtomicU64::new(ms),
            is_doubtful: AtomicBool::new(false),
            leaps_after: AtomicU64::new(u64::MAX),
        }
    }

    /// Sets whether the wall clock counts as doubtful.
    pub(super) fn set_doubtful(&self, doubtful: bool) {
        self.is_doubtful.store(doubtful, Ordering::SeqCst);
    }

    pub(super) fn set_wall_ms(&self, ms: u64) {
        self.wall_ms.store(ms, Ordering::SeqCst);
    }

    /// Makes the wall clock leap a day ahead after `readings` readings. From then on it counts as doubtful.
    pub(super) fn leap_after(&self, readings: u64) {
        self.leaps_after.store(readings, Ordering::SeqCst);
    }

    fn read(&self) -> u64 {
        if self.leaps_after.fetch_sub(1, Ordering::SeqCst) == 0 {
            self.wall_ms.fetch_add(86_400_000, Ordering::SeqCst);
            self.set_doubtful(true);
        }
        self.wall_ms.load(Ordering::SeqCst)
    }
}

impl Clock for TestClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn wall_ms(&self) -> u64 {
        self.read()
    }

    fn trusted_ms(&self) -> Result<u64, ClockDoubt> {
        let wall_ms = self.read();
        if self.is_doubtful.load(Ordering::SeqCst) {
            return Err(ClockDoubt::Disputed { apart_ms: 900 });
        }
        Ok(wall_ms)
    }
}

pub(super) const NOW_MS: u64 = 1_800_000_000_000;

/// Where the replica's committers and reads run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WorksIn {
    Threads,
    /// Tasks on the test's own thread. Bugs can be injected only there.
    Tasks,
}

/// The speed of a simulated disk that takes no time.
struct AtOnce;

impl Pace for AtOnce {
    fn before_write(&self, _: &Batch, _: Persistence) -> BoxFuture<'static, ()> {
        Box::pin(future::ready(()))
    }

    fn before_read(&self) -> BoxFuture<'static, ()> {
        Box::pin(future::ready(()))
    }
}

/// One node's replica, with its engine, clock and placement.
pub(super) struct Fixture {
    pub(super) engine: Arc<TestEngine>,
    pub(super) clock: Arc<TestClock>,
    pub(super) replica: Replica,
    placement: Placement,
    works_in: WorksIn,
}

impl Fixture {
    pub(super) async fn new() -> Self {
        Self::with(ReplicaOptions {
            committers: 1,
            ..ReplicaOptions::default()
        })
        .await
    }

    pub(super) async fn with(options: ReplicaOptions) -> Self {
        let clock = Arc::new(TestClock::at(NOW_MS));
        Self::over((Arc::default(), WorksIn::Threads), clock, options).await
    }

    /// Creates a replica that runs in tasks on the test's own thread, so that bugs can be injected.
    pub(super) async fn in_tasks(options: ReplicaOptions) -> Self {
        let clock = Arc::new(TestClock::at(NOW_MS));
        Self::over((Arc::default(), WorksIn::Tasks), clock, options).await
    }

    /// Starts a new replica on the same engine, as after the process was killed or had stopped.
    pub(super) async fn restart(self) -> Self {
        let options = ReplicaOptions {
            committers: 1,
            ..ReplicaOptions::default()
        };
        let engine = (self.engine.clone(), self.works_in);
        Self::over(engine, self.clock.clone(), options).await
    }

    /// Creates a replica on a disk whose free space comes from `free_space`.
    pub(super) async fn on_disk(free_space: FreeSpace) -> Self {
        Self::with_store(|store| store.with_free_space(free_space)).await
    }

    /// Creates a replica over a store that `complete` has added to.
    pub(super) async fn with_store(complete: impl FnOnce(Store) -> Store) -> Self {
        let (engine, clock) = (Arc::default(), Arc::new(TestClock::at(NOW_MS)));
        let store = complete(Store::over(Arc::clone(&engine) as _).unwrap());
        let engine = (engine, WorksIn::Threads);
        Self::start(engine, store, clock, ReplicaOptions::default()).await
    }

    async fn over(
        (engine, works_in): (Arc<TestEngine>, WorksIn),
        clock: Arc<TestClock>,
        options: ReplicaOptions,
    ) -> Self {
        let store = Store::over(engine.clone()).unwrap();
        Self::start((engine, works_in), store, clock, options).await
    }

    async fn start(
        (engine, works_in): (Arc<TestEngine>, WorksIn),
        store: Store,
        clock: Arc<TestClock>,
        options: ReplicaOptions,
    ) -> Self {
        let mut registry = Registry::default();
        let as_clock: Arc<dyn Clock> = clock.clone();
        let randomness = Arc::new(SystemRandomness);
        let registry = &mut registry;
        let started = match works_in {
            WorksIn::Threads => Replica::start(&options, store, &as_clock, randomness, registry),
            WorksIn::Tasks => {
                let pace = Arc::new(AtOnce);
                Replica::start_in_tasks(pace, &options, store, &as_clock, randomness, registry)
            }
        };
        let replica = started.unwrap();
        // At the first epoch the ring begins, so the vnodes need not be filled.
        replica.own(partitions(), RingEpoch::FIRST).await.unwrap();
        replica.own(partitions(), EPOCH).await.unwrap();
        Self {
            engine,
            clock,
            replica,
            placement: placement(),
            works_in,
        }
    }

    pub(super) fn at(&self, keyspace: &Arc<Keyspace>, key: &str) -> KeyAddress {
        KeyAddress::of(
            &self.placement,
            keyspace.clone(),
            Key::new(key.to_owned()).unwrap(),
        )
    }

    pub(super) fn kv(&self, key: &str) -> KeyAddress {
        let name = KeyspaceName::kv();
        self.at(
            &Arc::new(Keyspace::new(name, ConflictPolicy::Siblings)),
            key,
        )
    }

    pub(super) fn data(&self, key: &str) -> KeyAddress {
        let name = KeyspaceName::data();
        self.at(&Arc::new(Keyspace::new(name, ConflictPolicy::Lww)), key)
    }

    pub(super) fn fast(&self, key: &str) -> KeyAddress {
        let keyspace = Keyspace::new(KeyspaceName::new("fast").unwrap(), ConflictPolicy::Siblings);
        self.at(
            &Arc::new(Keyspace {
                durability: Durability::Async,
                ..keyspace
            }),
            key,
        )
    }

    /// Returns the values that a client sees, sorted.
    pub(super) async fn values(&self, address: &KeyAddress) -> Vec<Bytes> {
        let state = self
            .replica
            .read(address)
            .await
            .unwrap()
            .unwrap_or_default();
        let live = state.live(self.clock.wall_ms());
        let mut values: Vec<_> = live
            .filter_map(|sibling| sibling.value(0).cloned())
            .collect();
        values.sort();
        values
    }

    /// Writes a value without a causal context, and waits until it is durable.
    pub(super) async fn put(&self, address: &KeyAddress, value: &'static str) -> VersionVector {
        let minted = self.replica.write(write(address, value)).await.unwrap();
        let clock = minted.clock.clone();
        minted.durable.await.unwrap();
        clock
    }

    /// Scans a page of a partition for what may be reclaimed, on a node that knows only the built-in keyspaces.
    pub(super) async fn scan(
        &self,
        partition: PartitionId,
        after: Option<Bytes>,
        entries: usize,
    ) -> ScanPage {
        let (vnode, now_ms) = (
            (self.placement.partitions(), partition),
            self.clock.wall_ms(),
        );
        let limit = ScanLimit {
            entries,
            ..ScanLimit::ALL
        };
        let page = self
            .replica
            .scan_for_reclaiming(vnode, after, limit, now_ms, Arc::default());
        page.await.unwrap()
    }

    /// Scans all partitions like [`Self::scan`], and returns the pages that have records.
    pub(super) async fn scan_all(&self, entries: usize) -> Vec<ScanPage> {
        let mut pages = Vec::new();
        for partition in partitions() {
            let mut page = self.scan(partition, None, entries).await;
            while let Some(after) = page.next.clone() {
                pages.push(page);
                page = self.scan(partition, Some(after), entries).await;
            }
        }
        pages
    }

    /// Waits until the replica has noticed that its disk takes no values.
    pub(super) async fn until_full(&self) {
        while self.replica.room() < Room::NoValues {
            tokio::time::sleep(Duration::from_millis(50)).await; // paced: a measurement is used for a while
        }
    }
}

pub(super) fn partitions() -> Vec<PartitionId> {
    PartitionCount::new(8).unwrap().ids().collect()
}

pub(super) fn placement() -> Placement {
    one_node::placement(NodeId(Uuid::from_u128(1)), 8)
}

pub(super) fn soon() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

pub(super) fn write(address: &KeyAddress, value: &'static str) -> Write {
    Write {
        address: address.clone(),
        content: Some(Bytes::from_static(value.as_bytes())),
        context: VersionVector::new(),
        ttl: None,
        request_id: None,
        retry_since_ms: None,
        deadline: soon(),
        fence: EPOCH,
    }
}

pub(super) fn request(sequence: u64) -> RequestId {
    RequestId {
        client: 7,
        sequence,
    }
}

pub(super) fn merge(address: &KeyAddress, state: &annulus_causality::KeyState) -> Merge {
    Merge {
        address: address.clone(),
        state: state.clone(),
        deadline: soon(),
        fence: EPOCH,
    }
}

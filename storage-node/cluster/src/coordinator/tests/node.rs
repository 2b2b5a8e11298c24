//! A node of tests: a real coordinator, replica and responder, and memory for a disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annulus_causality::{KeyState, VersionVector};
use annulus_proto::model::{KeyspaceName, RequestError};
use annulus_replica::clock::{Clock, ClockDoubt, ComparedClock, SystemClock, milliseconds};
use annulus_replica::entropy::SeededRandomness;
use annulus_replica::keyspace::{ConflictPolicy, Keyspace, Keyspaces};
use annulus_replica::replica::{
    KeyAddress, Merge, Reclaim, ReclaimStep, Reclaimed, Replica, TombstoneRule,
};
use annulus_replica::storage::Store;
use annulus_replica::storage::free_space::FreeSpace;
use annulus_replica::storage::test_engine::TestEngine;
use annulus_ring::NodeId;
use prometheus_client::registry::Registry;
use tokio::time::{Instant, sleep};

use super::ask::{Ask, cache, careful, delete_of, hasty, put_of, shown, strong_keyspace};
use super::settings::settings;
use crate::components::{ComponentMetrics, Components, Inputs, Job};
use crate::coordinator::{Coordinator, CoordinatorMetrics, Found, Get, Written};
use crate::hints::{HintLimits, HintMetrics, HintParts, Hints};
use crate::membership::{DiskState, MembershipView, OwnState};
use crate::overload::{Bounds, Overload};
use crate::parts::NodeParts;
use crate::peer::{Peers, Transport};
use crate::placement::examples::replica_over;
use crate::placement::{PlacementStorage, PlacementStore};
use crate::site_notes::SiteNotes;
use crate::sites::OtherSites;
use crate::slow_disk::DiskStanding;
use crate::tasks::Tasks;

/// Limits of requests that a node works on at once, as by default.
const BOUNDS: Bounds = Bounds {
    lowest: 128,
    highest: 4_096,
};

/// The system's clock, whose wall time can be set ahead, where it counts as doubtful, or behind.
#[derive(Debug, Default)]
struct SetClock {
    ahead_ms: AtomicU64,
    behind_ms: AtomicU64,
}

impl Clock for SetClock {
    fn now(&self) -> Instant {
        SystemClock.now()
    }

    fn wall_ms(&self) -> u64 {
        SystemClock.wall_ms() + self.ahead_ms.load(Ordering::Relaxed)
            - self.behind_ms.load(Ordering::Relaxed)
    }

    fn trusted_ms(&self) -> Result<u64, ClockDoubt> {
        match self.ahead_ms.load(Ordering::Relaxed) {
            0 => Ok(self.wall_ms()),
            apart_ms => Err(ClockDoubt::Disputed { apart_ms }),
        }
    }
}

/// One node.
pub struct TestNode {
    pub id: NodeId,
    pub parts: NodeParts,
    pub coordinator: Coordinator,
    clock: Arc<SetClock>,
    /// The replica's clock, which gives writes their stamps.
    stamping: Arc<SetClock>,
    /// The clock that gossip compares with the others'.
    pub compared: ComparedClock,
    pub placement: PlacementStore,
    /// The components. Only rebuilding runs by itself; tests start the other jobs that they need.
    pub components: Components,
    pub replica: Replica,
    pub engine: Arc<TestEngine>,
    /// Free space of the disk, in percent.
    pub free_percent: Arc<AtomicU64>,
    pub keyspaces: Arc<Keyspaces>,
    metrics: CoordinatorMetrics,
    pub hints: Hints,
    /// Which disks the node knows to be slow.
    pub disks: DiskStanding,
    /// Which nodes this node believes to be alive.
    pub view: MembershipView,
}

fn own_state(hints: Hints, keyspaces: Arc<Keyspaces>) -> OwnState {
    OwnState {
        generation: 1,
        requests_in_flight: Box::new(|| 0),
        disk: Box::new(DiskState::default),
        hint_backlog_bytes: Box::new(move || hints.backlog_bytes()),
        keyspaces,
        recognised: Box::new(|_| ()),
    }
}

impl TestNode {
    /// Starts a node. Its transport is made once its placement store exists.
    pub async fn start(
        id: NodeId,
        transport: impl FnOnce(PlacementStore) -> Arc<dyn Transport>,
    ) -> Self {
        let usual = (TombstoneRule::default(), SiteNotes::default());
        Self::start_with(id, usual, false, transport).await
    }

    /// Starts a node with other ages at which tombstones may be removed, and beside other sites. `had_data`: the node
    /// has lost an earlier database.
    pub async fn start_with(
        id: NodeId,
        (tombstones, site_notes): (TombstoneRule, SiteNotes),
        had_data: bool,
        transport: impl FnOnce(PlacementStore) -> Arc<dyn Transport>,
    ) -> Self {
        let engine = Arc::new(TestEngine::default());
        let store = Store::over_disk_of_node(engine.clone(), had_data).unwrap();
        let free_percent = Arc::new(AtomicU64::new(100));
        let free = free_percent.clone();
        let store = store.with_free_space(FreeSpace::probed(move || {
            Some(free.load(Ordering::Relaxed))
        }));
        let stamping = Arc::new(SetClock::default());
        let replica = replica_over(store, tombstones, stamping.clone());
        let placement = PlacementStore::open(id, PlacementStorage::Nowhere, replica.clone())
            .await
            .unwrap();
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let keyspaces = Arc::new(keyspaces());
        let transport = transport(placement.clone());
        let (metrics, tasks) = (ComponentMetrics::default(), Tasks::default());
        let view = MembershipView::default();
        let disks = DiskStanding::default();
        let seed = u64::try_from(id.0.as_u128()).unwrap();
        let peers = Peers::new(transport, placement.clone(), replica.clone(), clock.clone());
        let overload = Overload::new(BOUNDS, clock.clone(), &mut Registry::default());
        let hints = Hints::load(HintParts {
            limits: hint_limits(),
            disk_bytes: None,
            overload: overload.clone(),
            replica: replica.clone(),
            keyspaces: keyspaces.clone(),
            clock: clock.clone(),
            tasks: tasks.requests.clone(),
            metrics: HintMetrics::default(),
        })
        .unwrap();
        let set_clock = Arc::new(SetClock::default());
        let parts = NodeParts {
            placement: placement.clone(),
            keyspaces: keyspaces.clone(),
            replica: replica.clone(),
            peers,
            membership: view.clone(),
            hints: hints.clone(),
            site_notes,
            overload,
            tasks,
            clock: set_clock.clone(),
            randomness: Arc::new(SeededRandomness::new(seed)),
        };
        let compared = ComparedClock::new(clock);
        let inputs = Inputs {
            own: own_state(hints.clone(), keyspaces.clone()),
            clock: compared.clone(),
            disks: disks.clone(),
            agreement: None,
            other_sites: OtherSites::default(),
        };
        let components = Components::assemble(&parts, settings(), inputs, metrics.clone());
        components.start(|job| job == Job::Rebuilding);
        Self {
            id,
            parts,
            coordinator: components.coordinator.clone(),
            clock: set_clock,
            stamping,
            compared,
            placement,
            components,
            replica,
            engine,
            free_percent,
            keyspaces,
            metrics: metrics.coordinator,
            hints,
            disks,
            view,
        }
    }

    /// Runs a background job from now on.
    pub fn run(&self, wanted: Job) {
        self.components.start(|job| job == wanted);
    }

    /// Sets the components' wall clock ahead, which the node notices.
    pub fn set_clock_ahead(&self, by: Duration) {
        let ahead_ms = milliseconds(by);
        self.clock.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    /// Sets the replica's wall clock behind, which the node does not notice, as right after a pause.
    pub fn set_clock_behind(&self, by: Duration) {
        let behind_ms = milliseconds(by);
        self.stamping.behind_ms.store(behind_ms, Ordering::Relaxed);
    }

    /// Returns how many bytes of hints another node says that it keeps; `None` if nothing was heard of it.
    pub fn backlog_heard_of(&self, node: NodeId) -> Option<u64> {
        let sightings = self.components.membership.sightings();
        let sighting = sightings.iter().find(|sighting| sighting.node == node);
        Some(sighting?.facts?.hint_backlog_bytes)
    }

    /// Hints that it keeps for others.
    pub fn hints_pending(&self) -> u64 {
        self.hints
            .backlog()
            .iter()
            .map(|(_, kept)| kept.hints)
            .sum()
    }

    /// Waits until `count` owners are known to have missed writes that this node minted.
    pub async fn noticed_missed_writes(&self, count: u64) {
        let patience = SystemClock.now() + Duration::from_secs(10);
        while self.metrics.replica_write_failures.get() < count {
            assert!(
                SystemClock.now() < patience,
                "fewer than {count} failures noticed"
            );
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Repairs that this node's reads did not make, because the key was being removed.
    pub fn repairs_left_to_reaping(&self) -> u64 {
        self.metrics.repairs_left_to_reaping.get()
    }

    /// Whether one of its vnodes minted an event that the clock covers.
    pub fn has_minted_in(&self, clock: &VersionVector) -> bool {
        let own: Vec<_> = self
            .replica
            .vnodes()
            .iter()
            .map(|vnode| vnode.vnode_id)
            .collect();
        clock.iter().any(|(actor, _)| own.contains(&actor.vnode))
    }

    /// Waits until all that this node owns was filled.
    pub async fn until_whole(&self) {
        let patience = SystemClock.now() + Duration::from_secs(10);
        while !self.replica.unsound().is_empty() {
            let left = self.replica.unsound();
            assert!(SystemClock.now() < patience, "not filled: {left:?}");
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// What this node's own copy holds.
    pub async fn copy(&self, request: &Ask) -> Option<KeyState> {
        self.replica.read(&self.address(request)).await.unwrap()
    }

    /// Returns where this node would keep a request's key.
    pub fn address(&self, request: &Ask) -> KeyAddress {
        let placement = self.placement.current().unwrap();
        let keyspace = self.keyspaces.get(&request.keyspace).unwrap();
        KeyAddress::of(&placement, keyspace, request.key.clone())
    }

    /// Forgets what this node's copy has of a cache's key, and of others beside it.
    pub async fn let_go(&self, ask: &Ask) {
        let placement = self.placement.current().unwrap();
        let (partition, _) = placement.locate(ask.keyspace.as_str(), ask.key.as_bytes());
        self.replica.forget_caches(partition).await.unwrap();
    }

    /// Merges a state into this node's copy, as another owner does.
    pub async fn merge(&self, ask: &Ask, state: &KeyState) {
        let placement = self.placement.current().unwrap();
        let merge = Merge {
            address: self.address(ask),
            state: state.clone(),
            deadline: SystemClock.now() + ask.timeout,
            fence: placement.epoch(),
        };
        self.replica.merge(merge).await.unwrap();
    }

    /// Removes this node's copy of a deleted key, as the second phase of its removal does.
    pub async fn remove_tombstone(&self, ask: &Ask) {
        let placement = self.placement.current().unwrap();
        let address = self.address(ask);
        let vnodes = self.replica.vnodes();
        let own = vnodes
            .iter()
            .find(|vnode| vnode.partition == address.partition());
        let vnode = own.unwrap().vnode_id;
        let digest = self.copy(ask).await.unwrap().record_digest();
        let reclaim = Reclaim {
            address,
            through: None,
            step: ReclaimStep::Remove { digest, vnode },
            deadline: SystemClock.now() + ask.timeout,
            fence: placement.epoch(),
        };
        let removed = self.replica.reclaim(reclaim).await.unwrap();
        assert_eq!(removed, Reclaimed::Same { vnode });
    }

    pub async fn put(&self, ask: &Ask, value: &str) -> Result<Written, RequestError> {
        self.coordinator.write(put_of(ask, value)).await
    }

    pub async fn get(&self, ask: &Ask) -> Result<Found, RequestError> {
        let get = Get {
            keyspace: ask.keyspace.clone(),
            key: ask.key.clone(),
            read: ask.read,
            min_context: ask.context.clone(),
            deadline: SystemClock.now() + ask.timeout,
        };
        self.coordinator.get(get).await
    }

    pub async fn delete(&self, ask: &Ask) -> Result<Written, RequestError> {
        self.coordinator.write(delete_of(ask)).await
    }

    /// The values that a read shows.
    pub async fn values(&self, ask: &Ask) -> Vec<String> {
        shown(&self.get(ask).await.unwrap())
    }
}

/// Limits of hints that are as low as tests need.
fn hint_limits() -> HintLimits {
    HintLimits {
        replay_jitter: Duration::ZERO,
        max_sloppy_bytes: 2000,
        ..HintLimits::default()
    }
}

/// `kv` allows sloppy writes; the owners of `locks` agree on each change; `pages` is a cache; reads of `careful` ask
/// all owners, and those of `hasty` one.
pub(super) fn keyspaces() -> Keyspaces {
    let kv = Keyspace {
        allow_sloppy: true,
        ..Keyspace::new(KeyspaceName::kv(), ConflictPolicy::Siblings)
    };
    let locks = Keyspace::new(strong_keyspace(), ConflictPolicy::Strong);
    Keyspaces::new([kv, locks, cache(), careful(), hasty()])
}

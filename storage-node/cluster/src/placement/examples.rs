//! Placements for tests, and replicas in memory to go with them.

use std::sync::Arc;

use annulus_replica::clock::{Clock, SystemClock};
use annulus_replica::entropy::SystemRandomness;
use annulus_replica::replica::{Replica, ReplicaOptions, TombstoneRule};
use annulus_replica::storage::Store;
use annulus_ring::{
    Capacity, HashSeed, Node, NodeAddresses, NodeId, NodeIndex, NodeState, PartitionCount,
    Placement, PlacementDocument, ReplicationFactor, RingEpoch,
};
use prometheus_client::registry::Registry;
use uuid::Uuid;

/// Returns a document with nodes 1 to `nodes`. Partition p belongs to three of them (or to all, if there are fewer),
/// starting at position p.
pub fn document_of(nodes: u16, epoch: u64) -> PlacementDocument {
    let partitions = PartitionCount::new(8).expect("is a power of two");
    let owners_each = u8::try_from(nodes.min(3)).expect("is 3 or less");
    let node = |number: u16| Node {
        id: NodeId(Uuid::from_u128(number.into())),
        name: format!("node-{number}"),
        addresses: NodeAddresses {
            peer: format!("127.0.0.1:{number}"),
            grpc: "127.0.0.1:1".into(),
            http: "127.0.0.1:1".into(),
            admin: "127.0.0.1:1".into(),
        },
        zone: "zone".into(),
        capacity: Capacity::ONE,
        state: NodeState::Active,
    };
    let rows = partitions.ids().flat_map(|partition| {
        (0..u16::from(owners_each)).map(move |place| NodeIndex((partition.0 + place) % nodes))
    });
    PlacementDocument {
        cluster_id: Uuid::from_u128(0xc1),
        epoch: RingEpoch(epoch),
        hash_seed: HashSeed(7),
        partitions,
        replication_factor: ReplicationFactor::new(owners_each).expect("is 1 to 3"),
        nodes: (1..=nodes).map(node).collect(),
        owners: rows.collect(),
        moves: Vec::new(),
        format: 1,
        fingerprint: None,
    }
}

/// Returns the placement of `document_of`, validated.
pub fn placement_of(nodes: u16, epoch: u64) -> Placement {
    Placement::try_from(document_of(nodes, epoch)).expect("is a placement")
}

/// Returns a replica in memory, with as few threads as possible.
pub fn memory_replica() -> Replica {
    replica_over(
        Store::in_memory(),
        TombstoneRule::default(),
        Arc::new(SystemClock),
    )
}

/// Returns a replica over a store in memory, with the given rule for the age of tombstones.
pub fn replica_over(
    store: Store,
    tombstones: TombstoneRule,
    clock: Arc<impl Clock + 'static>,
) -> Replica {
    let clock: Arc<dyn Clock> = clock;
    let mut options = ReplicaOptions {
        committers: 1,
        tombstones,
        ..ReplicaOptions::default()
    };
    options.io.threads = 1;
    let randomness = Arc::new(SystemRandomness);
    let mut registry = Registry::default();
    let replica = Replica::start(&options, store, &clock, randomness, &mut registry);
    replica.expect("starts in memory")
}

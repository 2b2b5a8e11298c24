//! One cluster of a group: its nodes, their settings and their placement.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use annulus_node::simulation::{REAP_AGE, UNSYNCED_KEYSPACE, member};
use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_proto::admin::v1::{GetStatusRequest, InstallPlacementRequest};
use annulus_proto::model::{Key, KeyspaceName};
use annulus_replica::keyspace::{ConflictPolicy, Keyspace};
use annulus_replica::replica::KeyAddress;
use annulus_ring::{
    HashSeed, NodeIndex, PartitionCount, Placement, PlacementDocument, ReplicationFactor, RingEpoch,
};
use tokio::time::{sleep, timeout};
use tonic::Status;
use uuid::Uuid;

use super::group::{Setup, Ties};
use crate::turmoil::calls::connect;
use crate::turmoil::wire::SITES_PORT;

/// Pause between two visits of the operator to a node without placement, and the timeout of one.
const VISITS_EVERY: Duration = Duration::from_millis(500);

/// Size of a site.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) nodes: u16,
    pub(crate) replicas: u8,
    pub(crate) partitions: u32,
}

/// Three nodes, each with a copy of everything.
pub(crate) const THREE: Shape = Shape {
    nodes: 3,
    replicas: 3,
    partitions: 8,
};

/// One cluster of a group.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) name: String,
    /// Positions of its machines among those of all sites.
    pub(crate) machines: Range<usize>,
    pub(crate) replicas: usize,
    pub(crate) placement: Placement,
}

impl Site {
    /// Creates a site whose machines follow `before` others. Its id and its hash seed are its own.
    pub(crate) fn new(before: u16, shape: Shape) -> Self {
        let partitions = PartitionCount::new(shape.partitions).expect("a power of two");
        let row = |first: u16| (0..shape.replicas).map(move |place| first + u16::from(place));
        let places = partitions.ids().flat_map(|partition| row(partition.0));
        let document = PlacementDocument {
            cluster_id: Uuid::from_u128(0xc100 + u128::from(before)),
            epoch: RingEpoch::FIRST,
            hash_seed: HashSeed(before.into()),
            partitions,
            replication_factor: ReplicationFactor::new(shape.replicas).expect("a few replicas"),
            nodes: (before + 1..=before + shape.nodes).map(member).collect(),
            owners: places.map(|place| NodeIndex(place % shape.nodes)).collect(),
            moves: Vec::new(),
            format: 1,
            fingerprint: None,
        };
        Self {
            name: format!("of-n{}", before + 1),
            machines: before.into()..(before + shape.nodes).into(),
            replicas: shape.replicas.into(),
            placement: document.try_into().expect("every partition has its owners"),
        }
    }

    /// Returns the positions of a key's owners, and the key's stored form.
    pub(crate) fn locate(&self, keyspace: &KeyspaceName, key: &Key) -> (Vec<usize>, Vec<u8>) {
        // The conflict policy has no part in where a key is.
        let rules = Keyspace::new(keyspace.clone(), ConflictPolicy::Siblings);
        let address = KeyAddress::of(&self.placement, Arc::new(rules), key.clone());
        let owners = self.placement.owners(address.partition()).iter();
        let owners = owners.map(|owner| self.machines.start + usize::from(owner.0));
        (owners.collect(), address.stored_bytes().to_vec())
    }

    /// Returns the settings of the site's nodes.
    pub(crate) fn settings(&self, all: &[Self], setup: &Setup) -> String {
        let is_last = all.last().is_some_and(|last| last.name == self.name);
        let joins = is_last && setup.ties == Ties::LastJoins;
        let others = all.iter().filter(|_| setup.ties != Ties::Apart);
        let others = others.filter(|other| other.name != self.name);
        let others = others.map(|other| {
            let address = |at: usize| format!("n{}:{SITES_PORT}", at + 1);
            let addresses: Vec<_> = other.machines.clone().map(address).collect();
            format!("{}: {addresses:?}", other.name)
        });
        let others = others.collect::<Vec<_>>().join(", ");
        let (name, every, age) = (&self.name, setup.mends_every.as_secs(), REAP_AGE.as_secs());
        format!(
            "sites: {{name: {name}, join: {joins}, listen: '127.0.0.1:{SITES_PORT}', others: {{{others}}}, \
             keyspaces: [kv, data, {UNSYNCED_KEYSPACE}], notes_bytes: 65536, compare_interval: {every}s}}, \
             anti_entropy: {{interval: {every}s, bound: 1day}}, \
             reaping: {{age: {age}s, max_clock_skew: 2s, interval: 2s}}, \
             hints: {{ttl: 6s, window: 6s}}, limits: {{max_request_timeout: 5s}}"
        )
    }

    /// Hands each node the placement, as an operator does. A node keeps it on its disk.
    pub(crate) async fn found(&self) {
        for at in self.machines.clone() {
            while !matches!(timeout(VISITS_EVERY, self.visit(at)).await, Ok(Ok(true))) {
                sleep(VISITS_EVERY / 10).await;
            }
        }
    }

    /// Returns whether the node had the placement already.
    async fn visit(&self, at: usize) -> Result<bool, Status> {
        let mut node = AdminClient::new(connect(&format!("n{}", at + 1), 9603).await?);
        let status = node.get_status(GetStatusRequest {}).await?.into_inner();
        let placement = Some((&self.placement).into());
        node.install_placement(InstallPlacementRequest { placement })
            .await?;
        Ok(status.epoch > 0)
    }
}

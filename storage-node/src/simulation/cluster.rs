//! Several simulated nodes under one placement.

use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::antientropy::Settings;
use annulus_proto::model::{Key, KeyspaceName};
use annulus_replica::clock::Clock as _;
use annulus_ring::NodeId;
use tokio::time::Instant;

use super::chance::Chance;
use super::disk::SimDisk;
use super::layout::{Layout, id_of};
use super::network::Network;
use super::observer::Observer;
use super::sim_clock::SimClock;
use super::sim_node::{Environment, SimNode};
use super::trace::Trace;
use crate::config::HintLimits;

/// Returns settings for anti-entropy at a very short interval, so that even a short run has some.
fn anti_entropy(interval: Duration) -> Settings {
    Settings {
        interval,
        bound: interval * 3,
        outage: Duration::from_secs(2),
        confirm_after: Duration::from_millis(500),
        bytes_per_second: 5_000_000,
        leaves_per_round: 256,
        ..Settings::default()
    }
}

/// The nodes of a simulation, with their network and trace.
pub struct SimCluster {
    nodes: Vec<Arc<SimNode>>,
    layout: Layout,
    network: Arc<Network>,
    trace: Arc<Trace>,
    right_clock: SimClock,
}

impl std::fmt::Debug for SimCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimCluster")
            .field("nodes", &self.nodes.len())
            .finish_non_exhaustive()
    }
}

impl SimCluster {
    /// Creates member nodes, and spare ones that may join later, without starting them. Each key has `replicas` owners.
    /// Two owners' copies are compared once in `compared_every`, or never if it is `None`. `is_strong`: adds a `strong`
    /// keyspace, whose owners agree on each change. Must be called within a paused current-thread runtime.
    pub fn new(
        seed: u64,
        (members, spares): (u16, u16),
        (replicas, is_strong): (u16, bool),
        (hint_limits, compared_every): (HintLimits, Option<Duration>),
        observer: &Arc<dyn Observer>,
    ) -> Self {
        let began = Instant::now();
        let trace = Arc::new(Trace::new(began));
        let network = Network::new(
            Chance::new(seed, "network"),
            trace.clone(),
            observer.clone(),
        );
        let disk = |number: u16| {
            let chance = Chance::new(seed, &format!("disk {number}"));
            let disk = SimDisk::new(id_of(number), chance, observer.clone());
            disk.write_into(trace.clone(), &format!("n{number}"));
            disk
        };
        let nodes = members + spares;
        let disks = (1..=nodes).map(disk).collect();
        let layout = Layout::with_spares(disks, members, (replicas, is_strong));
        let around = Environment {
            seed,
            began,
            network: network.clone(),
            trace: trace.clone(),
            keyspaces: layout.keyspaces().clone(),
            hint_limits,
            anti_entropy: compared_every.map(anti_entropy),
        };
        let node = |(number, disk): (u16, &SimDisk)| {
            let (id, name) = (id_of(number), format!("n{number}"));
            SimNode::new(id, name, disk.clone(), &around)
        };
        Self {
            nodes: (1..=nodes).zip(layout.disks()).map(node).collect(),
            layout,
            network,
            trace,
            right_clock: SimClock::new(began),
        }
    }

    /// Returns the true wall time, in milliseconds since 1970.
    pub fn right_ms(&self) -> u64 {
        self.right_clock.wall_ms()
    }

    /// Returns all nodes.
    pub fn nodes(&self) -> &[Arc<SimNode>] {
        &self.nodes
    }

    /// Returns the layout: which nodes own which keys.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns the network between the nodes.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Returns the trace of events.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Pauses a node with its disk and network, or lets it continue.
    pub fn set_stalled(&self, node: &SimNode, stalled: bool) {
        self.network.set_stalled(node.id(), stalled);
        node.disk().set_stalled(stalled);
    }

    /// Returns the node with this id.
    pub fn node(&self, id: NodeId) -> &Arc<SimNode> {
        &self.nodes[self.layout.position_of(id)]
    }

    /// Returns the nodes that are currently members.
    pub fn members(&self) -> Vec<Arc<SimNode>> {
        let placement = self.layout.current();
        let members = placement.nodes().iter();
        members.map(|member| self.node(member.id).clone()).collect()
    }

    /// Returns a key's current owners, and its stored form.
    pub fn locate(&self, keyspace: &KeyspaceName, key: &Key) -> (Vec<Arc<SimNode>>, Vec<u8>) {
        let (owners, stored) = self.layout.locate(keyspace, key);
        let owners = owners.into_iter().map(|owner| self.nodes[owner].clone());
        (owners.collect(), stored)
    }
}

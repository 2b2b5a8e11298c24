//! Several [nodes](super::node) in one process, over a [`network`](super::network) that fails as it is told.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::KeyState;
use annulus_replica::clock::{Clock, SystemClock};
use annulus_replica::replica::TombstoneRule;
use annulus_ring::{Placement, PlacementDocument};
use tokio::time::sleep;

pub use super::ask::{Ask, shown};
pub use super::network::Fault;
use super::network::{MemoryTransport, Network};
pub use super::node::TestNode;
use crate::components::Job;
use crate::peer::Transport;
use crate::placement::examples::document_of;
use crate::reaping::{Pace, Reaper, ReapingMetrics};
use crate::rebuild::OtherCopies;
use crate::site_notes::SiteNotes;
use annulus_test_support::any_message::AnyMessage;

/// Nodes that share a network and begin with the placement of epoch 1.
pub struct Cluster {
    pub nodes: Vec<TestNode>,
    network: Arc<Network>,
}

impl Cluster {
    pub async fn start(nodes: u16) -> Self {
        let cluster = Self::start_without_placement(nodes).await;
        for node in &cluster.nodes {
            node.placement.install(cluster.placement(1)).await.unwrap();
        }
        cluster
    }

    /// Starts a cluster in which tombstones may be removed at once.
    pub async fn start_forgetful(nodes: u16) -> Self {
        Self::start_forgetful_beside(nodes, SiteNotes::default).await
    }

    /// Starts a cluster like [`Self::start_forgetful`], which shares `kv` with another site.
    pub async fn start_forgetful_with_a_site(nodes: u16) -> Self {
        let keyspaces = BTreeSet::from(["kv".to_owned()]);
        let site_notes = || SiteNotes::new(["b".to_owned()], keyspaces.clone(), 1 << 20);
        Self::start_forgetful_beside(nodes, site_notes).await
    }

    pub async fn start_forgetful_beside(nodes: u16, site_notes: impl Fn() -> SiteNotes) -> Self {
        let rule = TombstoneRule {
            age: Duration::ZERO,
            max_clock_skew: Duration::ZERO,
        };
        let cluster = Self::start_with(nodes, rule, site_notes).await;
        for node in &cluster.nodes {
            node.placement.install(cluster.placement(1)).await.unwrap();
        }
        cluster
    }

    pub async fn start_without_placement(count: u16) -> Self {
        Self::start_with(count, TombstoneRule::default(), SiteNotes::default).await
    }

    async fn start_with(
        count: u16,
        tombstones: TombstoneRule,
        site_notes: impl Fn() -> SiteNotes,
    ) -> Self {
        let network = Arc::new(Network::default());
        let mut nodes = Vec::new();
        for described in document_of(count, 1).nodes {
            let transport: Arc<dyn Transport> =
                Arc::new(MemoryTransport(network.clone(), described.id));
            let rules = (tombstones, site_notes());
            let node = TestNode::start_with(described.id, rules, false, |_| transport).await;
            network
                .responders
                .lock()
                .insert(node.id, node.components.responder.clone());
            nodes.push(node);
        }
        Self { nodes, network }
    }

    /// Starts a node anew, with its placement and an empty database. Jobs that its earlier run has begun go on.
    pub async fn lose_database(&mut self, at: usize) {
        let earlier = &self.nodes[at];
        let (id, placement) = (earlier.id, earlier.placement.current().unwrap());
        let transport: Arc<dyn Transport> = Arc::new(MemoryTransport(self.network.clone(), id));
        let usual = (TombstoneRule::default(), SiteNotes::default());
        let node = TestNode::start_with(id, usual, true, |_| transport).await;
        let responder = node.components.responder.clone();
        self.network.responders.lock().insert(id, responder);
        let placement = Placement::clone(&placement);
        node.placement.install(placement).await.unwrap();
        self.nodes[at] = node;
    }

    pub fn placement(&self, epoch: u64) -> Placement {
        self.document(epoch).try_into().unwrap()
    }

    pub fn document(&self, epoch: u64) -> PlacementDocument {
        document_of(u16::try_from(self.nodes.len()).unwrap(), epoch)
    }

    /// Returns the check that a node makes at the others before it gives up its own database.
    pub fn other_copies(&self, node: usize) -> OtherCopies {
        OtherCopies(self.nodes[node].parts.clone())
    }

    /// Reaps on all nodes from now on, with hardly a pause.
    pub fn reap(&self) {
        for node in &self.nodes {
            node.run(Job::Reaping);
        }
    }

    /// Returns a node's reaper, which works once a test runs it.
    pub fn reaper(&self, node: usize, pace: Pace) -> Reaper {
        let node = &self.nodes[node];
        let metrics = ReapingMetrics::default();
        Reaper::new(&node.parts, node.coordinator.clone(), pace, metrics)
    }

    pub fn fail(&self, node: usize, fault: Fault) {
        self.network
            .faults
            .lock()
            .insert(self.nodes[node].id, fault);
    }

    /// From now on a node votes on keyspaces with this agreement, and no other request reaches it.
    pub fn only_votes(&self, node: usize, agreement: crate::agreement::Agreement) {
        let id = self.nodes[node].id;
        self.network.voters.lock().insert(id, agreement);
    }

    /// Returns the number of requests between nodes since the last call, and the bytes of those and of their replies.
    pub fn take_traffic(&self) -> (usize, usize) {
        std::mem::take(&mut *self.network.traffic.lock())
    }

    /// Waits until this many requests between nodes were made to wait, by [`Fault::Hangs`] or [`Fault::Holds`].
    pub async fn until_stuck(&self, requests: usize) {
        self.network.until_stuck(requests).await;
    }

    /// Returns how many requests between nodes were made to wait.
    pub fn stuck(&self) -> usize {
        *self.network.stuck.lock()
    }

    /// From now on every reply is changed on its way.
    pub fn lie(&self, liar: AnyMessage) {
        *self.network.liar.lock() = Some(liar);
    }

    pub fn heal(&self) {
        self.network.faults.lock().clear();
    }

    /// The positions of a key's owners, and of the others.
    pub fn owners(&self, ask: &Ask) -> (Vec<usize>, Vec<usize>) {
        let placement = self.placement(1);
        let (_, owners) = placement.locate(ask.keyspace.as_str(), ask.key.as_bytes());
        let owners: Vec<usize> = owners.iter().map(|owner| owner.0.into()).collect();
        let others = (0..self.nodes.len())
            .filter(|node| !owners.contains(node))
            .collect();
        (owners, others)
    }

    /// Returns each node's copy of a key.
    pub async fn copies(&self, ask: &Ask) -> Vec<Option<KeyState>> {
        futures::future::join_all(self.nodes.iter().map(|node| node.copy(ask))).await
    }

    /// Waits until all owners hold the same state of a key, which is not missing.
    pub async fn converged(&self, ask: &Ask) {
        let patience = SystemClock.now() + Duration::from_secs(10);
        loop {
            let copies = self.copies(ask).await;
            let digests: Vec<_> = copies
                .iter()
                .map(|c| c.as_ref().map(KeyState::digest))
                .collect();
            if digests[0].is_some() && digests.iter().all(|digest| *digest == digests[0]) {
                return;
            }
            assert!(
                SystemClock.now() < patience,
                "copies stay different: {copies:?}"
            );
            sleep(Duration::from_millis(1)).await;
        }
    }
}

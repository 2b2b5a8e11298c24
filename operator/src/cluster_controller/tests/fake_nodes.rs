//! Fake nodes, which carry out every request at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use annulus_proto::admin::v1::Access;
use annulus_ring::{NodeId, PartitionId, Placement};
use annulus_ring_control::fixtures::moves_done;
use annulus_ring_control::{HeldPlacement, MovesReport};
use annulus_tls::Stage;
use parking_lot::Mutex;

use crate::certificates::Issue;
use crate::crd::NodePhase;
use crate::node_client::{Health, NodeAddress, NodeClient, NodeError, NodeReport};

/// The nodes by the address of their pod. Their state is that of their disk.
#[derive(Clone, Default)]
pub(super) struct FakeNodes(pub(super) Arc<Mutex<BTreeMap<String, FakeNode>>>);

#[derive(Clone)]
pub(super) struct FakeNode {
    pub(super) name: String,
    /// The cluster that it runs for.
    pub(super) cluster_name: String,
    pub(super) id: NodeId,
    pub(super) placement: Option<Placement>,
    pub(super) comparisons_overdue: u32,
    pub(super) copies_aside: u32,
    pub(super) mending: u32,
    pub(super) mends: BTreeSet<PartitionId>,
    pub(super) health: Health,
    pub(super) data_bytes: u64,
    /// Used part of its disk in percent.
    pub(super) percent_used: u64,
    /// Whether the node can reach no other node.
    pub(super) is_cut_off: bool,
    /// Time in seconds for which it was last told to withhold its readiness.
    pub(super) withheld: u32,
    /// Whether the operator cannot reach the node.
    pub(super) is_silent: bool,
    pub(super) owes: BTreeMap<NodeId, u64>,
    /// Default consistency level of its reads.
    pub(super) read: String,
    /// Default consistency level of its writes.
    pub(super) write: String,
    /// Consistency levels of the reads and writes of its keyspaces.
    pub(super) keyspace_levels: Vec<[String; 2]>,
    /// Transfer rate in bytes per second that it was told.
    pub(super) rate: u64,
    /// Whether it does nothing for its moves.
    pub(super) idle: bool,
    /// The certificates and terms that it uses.
    pub(super) certificates: Option<Issue>,
    /// Why it can't use the files of its certificate.
    pub(super) certificate_refused: String,
    /// Users and their rights, as it was told.
    pub(super) access: Option<Access>,
}

impl FakeNode {
    /// Whether it accepts a connection of this kind.
    fn takes(&self, address: &NodeAddress) -> bool {
        match &self.certificates {
            Some(issue) => address.encryption.is_some() || issue.stage != Stage::Require,
            None => address.encryption.is_none(),
        }
    }

    /// Returns a report in which everything is done that its moves ask for.
    fn moves(&self) -> MovesReport {
        let Some(held) = &self.placement else {
            return MovesReport::default();
        };
        let mut done = moves_done(held, self.id);
        for it in &mut done.moves {
            it.report.ready = !self.idle;
        }
        done
    }
}

impl FakeNodes {
    pub(super) fn at(&self, address: &NodeAddress) -> Result<FakeNode, NodeError> {
        let nodes = self.0.lock();
        let node = nodes.get(&address.at);
        let node = node.filter(|node| !node.is_silent && node.takes(address));
        node.cloned()
            .ok_or_else(|| NodeError::Unreachable(address.to_string()))
    }
}

impl NodeClient for FakeNodes {
    async fn status(&self, address: &NodeAddress) -> Result<NodeReport, NodeError> {
        let node = self.at(address)?;
        let holds = node.placement.as_ref().map(HeldPlacement::from);
        let waiting = holds.is_none();
        let vnodes = node.placement.as_ref().and_then(|held| {
            let me = held.index_of(node.id)?;
            Some(held.partitions_held_by(me).count())
        });
        let nodes = self.0.lock();
        let others = nodes.values().filter(|it| it.placement.is_some());
        let sees = others.map(|it| it.id).collect();
        Ok(NodeReport {
            id: node.id,
            name: node.name,
            cluster_name: node.cluster_name,
            holds,
            phase: if waiting {
                NodePhase::WaitingForPlacement
            } else {
                NodePhase::Serving
            },
            reads_placements: 1,
            vnodes: u32::try_from(vnodes.unwrap_or_default()).unwrap(),
            copies_aside: node.copies_aside,
            data_bytes: node.data_bytes,
            disk_free_bytes: 100 - node.percent_used,
            disk_total_bytes: 100,
            sees: if waiting || node.is_cut_off {
                BTreeSet::new()
            } else {
                sees
            },
            hints: 0,
            owes: node.owes,
            mending: node.mending,
            mends: node.mends,
            health: node.health,
            levels: [node.read, node.write],
            keyspace_levels: node.keyspace_levels,
            comparisons_overdue: node.comparisons_overdue,
            generation: 1,
            version: "1".into(),
            certificates: node
                .certificates
                .map_or_else(String::new, |it| it.to_string()),
            certificate_refused: node.certificate_refused,
            client_certificate_refused: String::new(),
            access: node.access.map_or_else(String::new, |it| it.issue),
        })
    }

    async fn placement(&self, address: &NodeAddress) -> Result<Placement, NodeError> {
        self.at(address)?
            .placement
            .ok_or_else(|| NodeError::Refused("none".into()))
    }

    async fn install(&self, address: &NodeAddress, placement: &Placement) -> Result<(), NodeError> {
        let mut nodes = self.0.lock();
        let node = nodes
            .get_mut(&address.at)
            .ok_or_else(|| NodeError::Unreachable(address.to_string()))?;
        node.placement = Some(placement.clone());
        Ok(())
    }

    async fn moves(&self, address: &NodeAddress) -> Result<MovesReport, NodeError> {
        Ok(self.at(address)?.moves())
    }

    async fn set_stream_rate(
        &self,
        address: &NodeAddress,
        bytes_per_second: u64,
    ) -> Result<(), NodeError> {
        let mut nodes = self.0.lock();
        let node = nodes.get_mut(&address.at);
        let node = node.ok_or_else(|| NodeError::Unreachable(address.to_string()))?;
        node.rate = bytes_per_second;
        Ok(())
    }

    async fn withhold_readiness(
        &self,
        address: &NodeAddress,
        seconds: u32,
    ) -> Result<(), NodeError> {
        let mut nodes = self.0.lock();
        let node = nodes.get_mut(&address.at);
        let node = node.ok_or_else(|| NodeError::Unreachable(address.to_string()))?;
        node.withheld = seconds;
        Ok(())
    }

    async fn install_access(
        &self,
        address: &NodeAddress,
        access: &Access,
    ) -> Result<(), NodeError> {
        self.at(address)?;
        let mut nodes = self.0.lock();
        let node = nodes.get_mut(&address.at);
        let node = node.ok_or_else(|| NodeError::Unreachable(address.to_string()))?;
        node.access = Some(access.clone());
        Ok(())
    }
}

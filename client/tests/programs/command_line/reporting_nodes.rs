//! Three nodes that serve, reach each other, and report what a test tells them to.

use annulus_proto::admin::v1 as pb;
use annulus_proto::admin::v1::admin_server::{Admin, AdminServer};
use annulus_proto::cluster::v1::cluster_server::{Cluster, ClusterServer};
use annulus_proto::cluster::v1::{
    GetStateRequest, GetStateResponse, State, WatchStateRequest, WatchStateResponse,
};
use annulus_proto::kv::v1::ring_server::{Ring, RingServer};
use annulus_proto::kv::v1::{GetRingRequest, GetRingResponse};
use annulus_ring::{NodeId, Placement};
use futures::stream::BoxStream;
use tokio::net::TcpListener;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use super::relayed_node::placement_with;

#[derive(Clone)]
struct Reporting {
    id: NodeId,
    placement: Placement,
    hung: &'static [&'static str],
    state: State,
    status: pb::GetStatusResponse,
}

/// Starts the nodes, which run as long as the runtime. Returns the address of the first.
///
/// `hung` names the nodes whose disks hang, and `state` is what each says of the cluster.
pub(crate) async fn start(hung: &'static [&'static str], state: State) -> String {
    start_with(hung, state, |_| pb::GetStatusResponse::default()).await
}

/// Starts nodes that each report copies which answer no reads, and don't list which ones these are.
pub(crate) async fn start_rebuilding() -> String {
    let rebuilding = |_: &Placement| pb::GetStatusResponse {
        vnodes_unsound: 1,
        ..pb::GetStatusResponse::default()
    };
    start_with(&[], State::default(), rebuilding).await
}

/// Starts nodes that report dropped hints for the last of them, in seven partitions.
pub(crate) async fn start_after_dropped_hints() -> String {
    let marked = |placement: &Placement| pb::GetStatusResponse {
        repairs: vec![pb::RepairsNeeded {
            target: placement.nodes()[2].id.to_string(),
            partitions: 7,
        }],
        ..pb::GetStatusResponse::default()
    };
    start_with(&[], State::default(), marked).await
}

/// `status` returns what each node reports beside its identity, its placement and its peers.
async fn start_with(
    hung: &'static [&'static str],
    state: State,
    status: fn(&Placement) -> pb::GetStatusResponse,
) -> String {
    let mut listeners = Vec::new();
    for _ in 0..3 {
        listeners.push(TcpListener::bind("127.0.0.1:0").await.unwrap());
    }
    let placement = placement_with(|number| {
        let listener = &listeners[usize::from(number - 1)];
        Some(listener.local_addr().unwrap().to_string())
    });
    let nodes = placement.nodes();
    for (listener, node) in listeners.into_iter().zip(nodes) {
        let node = Reporting {
            id: node.id,
            placement: placement.clone(),
            hung,
            state: state.clone(),
            status: status(&placement),
        };
        let serving = Server::builder()
            .add_service(RingServer::new(node.clone()))
            .add_service(ClusterServer::new(node.clone()))
            .add_service(AdminServer::new(node))
            .serve_with_incoming(TcpIncoming::from(listener));
        tokio::spawn(serving);
    }
    nodes[0].addresses.admin.clone()
}

fn only_reports() -> Status {
    Status::unimplemented("this node only reports")
}

#[tonic::async_trait]
impl Ring for Reporting {
    async fn get_ring(
        &self,
        _: Request<GetRingRequest>,
    ) -> Result<Response<GetRingResponse>, Status> {
        Ok(Response::new(GetRingResponse {
            epoch: self.placement.epoch().0,
            placement: Some((&self.placement).into()),
            ..GetRingResponse::default()
        }))
    }
}

#[tonic::async_trait]
impl Cluster for Reporting {
    async fn get_state(
        &self,
        _: Request<GetStateRequest>,
    ) -> Result<Response<GetStateResponse>, Status> {
        let state = Some(self.state.clone());
        Ok(Response::new(GetStateResponse { state }))
    }

    type WatchStateStream = BoxStream<'static, Result<WatchStateResponse, Status>>;

    async fn watch_state(
        &self,
        _: Request<WatchStateRequest>,
    ) -> Result<Response<Self::WatchStateStream>, Status> {
        Err(only_reports())
    }
}

#[tonic::async_trait]
impl Admin for Reporting {
    async fn get_status(
        &self,
        _: Request<pb::GetStatusRequest>,
    ) -> Result<Response<pb::GetStatusResponse>, Status> {
        let others = self.placement.nodes().iter();
        let peers = others.filter(|node| node.id != self.id).map(|node| {
            let (disk, liveness) = if self.hung.contains(&node.name.as_str()) {
                ("hung", pb::Liveness::Down)
            } else {
                ("ok", pb::Liveness::Alive)
            };
            pb::PeerStatus {
                node_id: node.id.to_string(),
                connected: true,
                liveness: liveness.into(),
                disk: disk.to_owned(),
                ..pb::PeerStatus::default()
            }
        });
        Ok(Response::new(pb::GetStatusResponse {
            node_id: self.id.to_string(),
            phase: pb::NodePhase::Serving.into(),
            epoch: self.placement.epoch().0,
            fingerprint: self.placement.fingerprint(),
            peers: peers.collect(),
            ..self.status.clone()
        }))
    }

    type ListDigestsStream = BoxStream<'static, Result<pb::ListDigestsResponse, Status>>;

    async fn list_digests(
        &self,
        _: Request<pb::ListDigestsRequest>,
    ) -> Result<Response<Self::ListDigestsStream>, Status> {
        Err(only_reports())
    }

    async fn get_placement(
        &self,
        _: Request<pb::GetPlacementRequest>,
    ) -> Result<Response<pb::GetPlacementResponse>, Status> {
        Err(only_reports())
    }

    async fn install_placement(
        &self,
        _: Request<pb::InstallPlacementRequest>,
    ) -> Result<Response<pb::InstallPlacementResponse>, Status> {
        Err(only_reports())
    }

    async fn list_vnodes(
        &self,
        _: Request<pb::ListVnodesRequest>,
    ) -> Result<Response<pb::ListVnodesResponse>, Status> {
        Err(only_reports())
    }

    async fn request_comparison(
        &self,
        _: Request<pb::RequestComparisonRequest>,
    ) -> Result<Response<pb::RequestComparisonResponse>, Status> {
        Err(only_reports())
    }

    async fn get_moves(
        &self,
        _: Request<pb::GetMovesRequest>,
    ) -> Result<Response<pb::GetMovesResponse>, Status> {
        Err(only_reports())
    }

    async fn set_stream_rate(
        &self,
        _: Request<pb::SetStreamRateRequest>,
    ) -> Result<Response<pb::SetStreamRateResponse>, Status> {
        Err(only_reports())
    }

    async fn withhold_readiness(
        &self,
        _: Request<pb::WithholdReadinessRequest>,
    ) -> Result<Response<pb::WithholdReadinessResponse>, Status> {
        Err(only_reports())
    }

    async fn list_hot_keys(
        &self,
        _: Request<pb::ListHotKeysRequest>,
    ) -> Result<Response<pb::ListHotKeysResponse>, Status> {
        Err(only_reports())
    }

    async fn install_access(
        &self,
        _: Request<pb::InstallAccessRequest>,
    ) -> Result<Response<pb::InstallAccessResponse>, Status> {
        Err(only_reports())
    }
}

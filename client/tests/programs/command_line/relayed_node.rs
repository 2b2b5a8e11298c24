//! A node behind a forwarded port: it serves every key, but nothing can be reached at the addresses in its placement.

use std::future::pending;

use annulus_proto::cluster::v1::cluster_server::{Cluster, ClusterServer};
use annulus_proto::cluster::v1::{
    GetStateRequest, GetStateResponse, Node as SeenNode, Problem, State, WatchStateRequest,
    WatchStateResponse,
};
use annulus_proto::kv::v1::key_value_server::{KeyValue, KeyValueServer};
use annulus_proto::kv::v1::ring_server::{Ring, RingServer};
use annulus_proto::kv::v1::{
    BatchRequest, BatchResponse, DeleteRequest, DeleteResponse, GetRequest, GetResponse,
    GetRingRequest, GetRingResponse, ListKeysRequest, ListKeysResponse, PutRequest, PutResponse,
};
use annulus_proto::model::{ErrorCode, RequestError};
use annulus_proto::write_status;
use annulus_ring::{
    Capacity, HashSeed, Node, NodeAddresses, NodeId, NodeState, PartitionCount, Placement,
    ReplicationFactor, Zone, found,
};
use futures::stream::BoxStream;
use tokio::net::TcpListener;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

/// Keyspace in which no delete is ever answered.
pub(crate) const HELD: &str = "held";

/// Keyspace in which every read is refused.
pub(crate) const UNREADABLE: &str = "unreadable";

/// Keyspace in which every put is refused.
pub(crate) const UNWRITABLE: &str = "unwritable";

struct Relayed;

/// Starts the node, which runs as long as the runtime. Returns its address.
pub(crate) async fn start() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let serving = Server::builder()
        .add_service(KeyValueServer::new(Relayed))
        .add_service(RingServer::new(Relayed))
        .add_service(ClusterServer::new(Relayed))
        .serve_with_incoming(TcpIncoming::from(listener));
    tokio::spawn(serving);
    address
}

fn placement() -> Placement {
    placement_with(|_| None)
}

/// Returns a placement of three nodes that nobody reaches, except at the admin addresses that `admin` has for their
/// numbers, from 1.
pub(crate) fn placement_with(admin: impl Fn(u16) -> Option<String>) -> Placement {
    let nodes = (1..=3).map(|number: u16| {
        // Ports that nobody listens on.
        let address = |port: u16| format!("127.0.0.1:{}", 10 * number + port);
        Node {
            id: NodeId(Uuid::from_u128(number.into())),
            name: format!("node-{number}"),
            addresses: NodeAddresses {
                grpc: address(0),
                http: address(1),
                peer: address(2),
                admin: admin(number).unwrap_or_else(|| address(3)),
            },
            zone: Zone::from("z1"),
            capacity: Capacity::ONE,
            state: NodeState::Active,
        }
    });
    found(
        Uuid::from_u128(9),
        HashSeed(7),
        PartitionCount::new(64).unwrap(),
        ReplicationFactor::new(3).unwrap(),
        &nodes.collect::<Vec<_>>(),
    )
    .unwrap()
}

#[tonic::async_trait]
impl Ring for Relayed {
    async fn get_ring(
        &self,
        _: Request<GetRingRequest>,
    ) -> Result<Response<GetRingResponse>, Status> {
        let placement = placement();
        Ok(Response::new(GetRingResponse {
            epoch: placement.epoch().0,
            placement: Some((&placement).into()),
            ..GetRingResponse::default()
        }))
    }
}

/// This node reports that its third node is down.
#[tonic::async_trait]
impl Cluster for Relayed {
    async fn get_state(
        &self,
        _: Request<GetStateRequest>,
    ) -> Result<Response<GetStateResponse>, Status> {
        let ring = placement();
        let nodes = ring.nodes().iter().map(|node| {
            let is_down = node.name == "node-3";
            let liveness = if is_down { "down" } else { "alive" };
            SeenNode {
                name: node.name.clone(),
                id: node.id.to_string(),
                liveness: liveness.to_owned(),
                ..SeenNode::default()
            }
        });
        let problem = Problem {
            id: "AnnulusDegraded".to_owned(),
            severity: "warning".to_owned(),
            title: "node-3 is down".to_owned(),
            ..Problem::default()
        };
        let state = State {
            asked: "node-1".to_owned(),
            verdict: "degraded".to_owned(),
            problems: vec![problem],
            nodes: nodes.collect(),
            ..State::default()
        };
        Ok(Response::new(GetStateResponse { state: Some(state) }))
    }

    type WatchStateStream = BoxStream<'static, Result<WatchStateResponse, Status>>;

    async fn watch_state(
        &self,
        _: Request<WatchStateRequest>,
    ) -> Result<Response<Self::WatchStateStream>, Status> {
        Err(Status::unimplemented("this node has no stream"))
    }
}

#[tonic::async_trait]
impl KeyValue for Relayed {
    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        if request.get_ref().keyspace == UNREADABLE {
            let refused = RequestError::rejected(ErrorCode::InvalidArgument, "r: too many");
            return Err(write_status(&refused));
        }
        Err(Status::not_found("no such key"))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        if request.get_ref().keyspace == UNWRITABLE {
            let refused = RequestError::rejected(ErrorCode::InvalidArgument, "w: too many");
            return Err(write_status(&refused));
        }
        Ok(Response::new(PutResponse::default()))
    }

    async fn delete(
        &self,
        request: Request<DeleteRequest>,
    ) -> Result<Response<DeleteResponse>, Status> {
        if request.get_ref().keyspace == HELD {
            return pending().await;
        }
        Err(Status::not_found("no such key"))
    }

    async fn list_keys(
        &self,
        _: Request<ListKeysRequest>,
    ) -> Result<Response<ListKeysResponse>, Status> {
        Ok(Response::new(ListKeysResponse::default()))
    }

    type BatchStream = BoxStream<'static, Result<BatchResponse, Status>>;

    async fn batch(
        &self,
        _: Request<Streaming<BatchRequest>>,
    ) -> Result<Response<Self::BatchStream>, Status> {
        Err(Status::unimplemented("this node has no batches"))
    }
}

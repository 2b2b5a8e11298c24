//! Tests what the client does when the address of a node has led to another cluster.

use std::net::SocketAddr;

use annulus_proto::kv::v1::GetRingResponse;
use annulus_proto::kv::v1::ring_server::{Ring, RingServer};
use annulus_ring::PlacementDocument;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use super::*;
use crate::fixtures::placement;

/// An address that gives one placement on its first connection, and another on later ones.
struct Answering {
    first: Placement,
    later: Placement,
    /// Where the connections have come from, in their order.
    callers: Arc<Mutex<Vec<Option<SocketAddr>>>>,
}

#[tonic::async_trait]
impl Ring for Answering {
    async fn get_ring(
        &self,
        call: Request<GetRingRequest>,
    ) -> Result<Response<GetRingResponse>, Status> {
        let (caller, mut callers) = (call.remote_addr(), self.callers.lock());
        if !callers.contains(&caller) {
            callers.push(caller);
        }
        let placement = if callers[0] == caller {
            &self.first
        } else {
            &self.later
        };
        Ok(Response::new(GetRingResponse {
            epoch: placement.epoch().0,
            placement: Some(placement.into()),
            ..GetRingResponse::default()
        }))
    }
}

fn serve(listener: TcpListener, answering: Answering) {
    let serving = Server::builder()
        .add_service(RingServer::new(answering))
        .serve_with_incoming(TcpIncoming::from(listener));
    tokio::spawn(serving);
}

/// Returns a placement of the cluster with this id, whose first node has this address. Nobody reaches the others.
fn placement_at(cluster: u128, address: SocketAddr) -> Placement {
    let mut document = PlacementDocument::from(placement(3, 1));
    document.cluster_id = uuid::Uuid::from_u128(cluster);
    document.fingerprint = None;
    for (number, node) in document.nodes.iter_mut().enumerate() {
        node.addresses.grpc = match number {
            0 => address.to_string(),
            _ => format!("127.0.0.1:{number}"),
        };
    }
    document.try_into().unwrap()
}

#[tokio::test]
async fn a_connection_that_has_led_to_another_cluster_is_not_used_again() {
    let endpoint = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = endpoint.local_addr().unwrap().to_string();
    let [own, other] = [1, 2].map(|cluster| placement_at(cluster, node.local_addr().unwrap()));
    let answering = |first: &Placement| Answering {
        first: first.clone(),
        later: own.clone(),
        callers: Arc::default(),
    };
    let moved = answering(&other);
    let callers = moved.callers.clone();
    serve(endpoint, answering(&own));
    serve(node, moved);

    let client = Client::connect([address], ClientOptions::default());
    let client = client.await.unwrap();
    for _ in 0..20 {
        assert_eq!(client.ring().await.unwrap().cluster_id(), own.cluster_id());
    }
    assert_eq!(callers.lock().len(), 2, "connections to the node's address");
}

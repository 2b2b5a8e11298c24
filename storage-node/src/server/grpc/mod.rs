//! Client gRPC: `KeyValue`, `Types`, `Ring`, `Keyspaces`, `Cluster`, health checking, reflection.
//!
//! Owns: the conversion of messages into the coordinator's requests, and of results and errors
//! into messages and statuses.
//!
//! tonic's own server is not used: it would cut a call at its deadline without our error details.
//! The services are routed by axum and served by `listener`, as all ports are.

mod batch;
mod cluster;
mod decode;
pub(super) mod framing;
mod health;
mod key_value;
mod keyspaces;
pub(super) mod parts;
mod ring;
mod timeout;
mod types;

use annulus_cluster::coordinator::Coordinator;
use annulus_proto::cluster::v1::cluster_server::ClusterServer;
use annulus_proto::kv::v1::key_value_server::KeyValueServer;
use annulus_proto::kv::v1::keyspaces_server::KeyspacesServer;
use annulus_proto::kv::v1::ring_server::RingServer;
use annulus_proto::kv::v1::types_server::TypesServer;
use annulus_replica::keyspace::MAX_VALUE_BYTES;
use annulus_ring::RingEpoch;
use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::HealthService;
use tower::ServiceExt as _;

use self::cluster::ClusterService;
use self::health::UntilDrain;
use self::key_value::KeyValueService;
pub(super) use self::keyspaces::KeyspacesService;
use self::ring::RingService;
use self::types::TypesService;
use super::overview::Overview;
use super::reflection::{self, MAX_OPEN_MESSAGE_BYTES};
use super::unserved;
use annulus_edge::answer_bytes::AnswerRoom;
use annulus_edge::client_edge::ClientEdge;
use annulus_edge::request_bytes::STREAM;

/// Bytes allowed in a message in addition to the value: for the other fields, and a context of the largest size.
const BESIDE_VALUE_BYTES: usize = 512 << 10;

/// Largest message with values that is read, in bytes.
const MAX_MESSAGE_BYTES: usize = 2 * MAX_VALUE_BYTES + BESIDE_VALUE_BYTES;

/// Name of the `Cluster` service. It has no health status of its own, because it also answers before the node serves
/// requests.
const CLUSTER: &str = "annulus.cluster.v1.Cluster";

/// Names of the services whose health is reported, in addition to that of the whole server.
pub(crate) const SERVICES: [&str; 4] = [
    "annulus.kv.v1.KeyValue",
    "annulus.kv.v1.Types",
    "annulus.kv.v1.Ring",
    "annulus.kv.v1.Keyspaces",
];

/// The service `KeyValue` with its limits.
#[derive(Clone)]
pub(crate) struct KeyValueCalls {
    single: KeyValueServer<KeyValueService>,
    batches: KeyValueService,
}

impl KeyValueCalls {
    /// Answers one call.
    pub(super) async fn answer(self, call: Request) -> Response {
        // tonic refuses compressed calls before anything is read.
        let encoding = call.headers().get("grpc-encoding");
        if call.uri().path() == STREAM && encoding.is_none_or(|name| name == "identity") {
            return self.batches.serve_batch(call);
        }
        let Ok(response) = self.single.oneshot(call.map(Body::new)).await;
        response.into_response()
    }
}

/// Returns the router with everything that is served to clients over gRPC. Also returns the service `KeyValue` alone.
///
/// Values up to twice the largest size that any keyspace can allow are read, and refused with our own error details.
/// Larger ones end their call (`OUT_OF_RANGE`).
pub(crate) fn router(
    edge: ClientEdge,
    overview: Overview,
    (coordinator, brought): (Coordinator, RingEpoch),
    health: HealthService,
    drain: CancellationToken,
) -> (Router, KeyValueCalls) {
    let types = TypesServer::new(TypesService(edge.clone()))
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(usize::MAX);
    let keyspaces = KeyspacesServer::new(KeyspacesService::for_clients(edge.clone()));
    let cluster = ClusterServer::new(ClusterService {
        edge: edge.clone(),
        overview,
    });
    let ring = RingService {
        edge: edge.clone(),
        coordinator,
        brought,
    };
    let health = UntilDrain(health, drain.clone());
    let batches = KeyValueService::new(edge, drain.clone());
    let single = KeyValueServer::new(batches.clone())
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(usize::MAX);
    let services = [&SERVICES[..], &[CLUSTER, "grpc.health.v1.Health"]].concat();
    let routes = reflection::until_drain(&services, drain)
        .add_service(single.clone())
        .add_service(types)
        .add_service(RingServer::new(ring))
        .add_service(keyspaces)
        .add_service(cluster)
        .add_service(HealthServer::new(health).max_decoding_message_size(MAX_OPEN_MESSAGE_BYTES));
    let served = "the services that reflection lists";
    let router = unserved::refuse_others(routes.into_axum_router(), served);
    (router, KeyValueCalls { single, batches })
}

/// Returns the client edge for the caller of this call.
fn edge_for<T>(edge: &ClientEdge, call: &tonic::Request<T>) -> ClientEdge {
    let headers = call.metadata().as_ref();
    edge.clone().asked_in(headers, call.extensions())
}

/// Attaches the reserved memory to an answer, until the client has it.
fn held<T>(answer: T, room: Option<AnswerRoom>) -> tonic::Response<T> {
    let mut response = tonic::Response::new(answer);
    if let Some(room) = room {
        response.extensions_mut().insert(room);
    }
    response
}

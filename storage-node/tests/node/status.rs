//! A node's status, and which placements it accepts.

use std::net::SocketAddr;

use annulus_node::Node;
use annulus_node::config::EngineKind;
use annulus_proto::admin::v1 as pb;
use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use annulus_proto::kv::v1::ring_client::RingClient;
use annulus_proto::kv::v1::{GetRequest, GetRingRequest};
use annulus_proto::ring::v1::Placement as WirePlacement;
use annulus_ring::{PartitionCount, Placement, PlacementDocument, RingEpoch};
use axum::body::Body;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use uuid::Uuid;

use crate::cluster::{Cluster, config, founding, until};
use crate::plain_http;

async fn connect(address: SocketAddr) -> Channel {
    Endpoint::from_shared(format!("http://{address}"))
        .unwrap()
        .connect()
        .await
        .unwrap()
}

async fn health(node: &Node, service: &str) -> ServingStatus {
    health_at(node.addresses().grpc, service).await
}

pub(crate) async fn health_at(grpc: std::net::SocketAddr, service: &str) -> ServingStatus {
    let mut client = HealthClient::new(connect(grpc).await);
    let request = HealthCheckRequest {
        service: service.to_owned(),
    };
    client.check(request).await.unwrap().into_inner().status()
}

#[tokio::test(flavor = "multi_thread")]
async fn large_health_checks_are_refused_before_they_take_the_memory_of_others() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(config(dir.path(), "a", EngineKind::Memory))
        .await
        .unwrap();
    let mut client = HealthClient::new(connect(node.addresses().grpc).await);
    let service = "x".repeat(2_000);
    let refused = client.check(HealthCheckRequest { service }).await;
    assert_eq!(refused.unwrap_err().code(), Code::OutOfRange);
}

/// The placement of many partitions is a large answer.
#[tokio::test(flavor = "multi_thread")]
async fn placements_that_are_not_taken_hold_only_so_many_bytes() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), "a", EngineKind::Memory);
    config.limits.max_answer_bytes = 64 << 20;
    config.limits.max_streams_per_connection = 5000;
    let node = Node::start(config).await.unwrap();
    let placement = Some(changed(&node, |document| {
        document.partitions = PartitionCount::new(16_384).unwrap();
        document.owners = vec![document.owners[0]; 16_384];
    }));
    let mut admin = pb::admin_client::AdminClient::new(connect(node.addresses().admin).await);
    let request = pb::InstallPlacementRequest { placement };
    admin.install_placement(request).await.unwrap();
    let mut ring = RingClient::new(connect(node.addresses().grpc).await);
    let mut ask = async |known_epoch| ring.get_ring(GetRingRequest { known_epoch }).await;
    until(async || ask(0).await.is_ok()).await;

    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(1)
        .build::<_, Body>(connector);
    let url = format!(
        "http://{}/annulus.kv.v1.Ring/GetRing",
        node.addresses().grpc
    );
    let mut untaken = Vec::new();
    loop {
        let call = http::Request::post(&url).header("content-type", "application/grpc");
        let empty_message = Body::from(vec![0_u8; 5]);
        let answer = client.request(call.body(empty_message).unwrap()).await;
        let Ok(answer) = answer else {
            break; // the node has closed the connection for its memory
        };
        if let Some(refused) = tonic::Status::from_header_map(answer.headers()) {
            assert_eq!(refused.code(), Code::ResourceExhausted);
            break;
        }
        untaken.push(answer);
        assert!(untaken.len() <= 4096, "no end");
    }
    ask(1)
        .await
        .expect("a client that is up to date is told so");
    drop(untaken);
    until(async || ask(0).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_of_keyspaces_that_are_not_taken_hold_only_so_many_bytes() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
        config.limits.max_streams_per_connection = 5000;
    });
    let ring = ring.await;
    for number in 0..100 {
        let path = format!("/v1/keyspaces/k{number:060}");
        until(async || ring.send(0, "PUT", &path, "{}").await.status < 300).await;
    }
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(1)
        .build::<_, Body>(connector);
    let url = format!("http://{}/v1/keyspaces", ring.addresses(0).http);
    let mut untaken = Vec::new();
    loop {
        // The node refuses the request, or closes the connection for its memory.
        let answer = client.get(url.parse().unwrap()).await;
        let Some(answer) = answer.ok().filter(|answer| answer.status() == 200) else {
            return assert!(untaken.len() > 500, "{}", untaken.len());
        };
        untaken.push(answer);
        assert!(untaken.len() <= 4096, "no end");
    }
}

/// Returns the founding placement of a node with a change.
fn changed(node: &Node, change: impl FnOnce(&mut PlacementDocument)) -> WirePlacement {
    let mut document = PlacementDocument::from(&founding(std::slice::from_ref(node)));
    document.fingerprint = None;
    change(&mut document);
    (&Placement::try_from(document).unwrap()).into()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_placement_is_alive_and_not_ready() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(config(dir.path(), "a", EngineKind::Memory))
        .await
        .unwrap();
    let addresses = node.addresses();
    let status = async |port, path: &str| {
        let answer = plain_http::get(format!("http://127.0.0.1:{port}{path}"))
            .await
            .unwrap();
        (answer.status().as_u16(), answer.text().await.unwrap())
    };
    assert_eq!(status(addresses.admin.port(), "/livez").await.0, 200);
    assert_eq!(status(addresses.admin.port(), "/readyz").await.0, 503);
    assert_eq!(health(&node, "").await, ServingStatus::NotServing);
    let (code, body) = status(addresses.http.port(), "/kv/x").await;
    let body: serde_json::Value = serde_json::from_str(&body).unwrap();
    assert_eq!((code, &body["error"]["code"]), (503, &"unavailable".into()));
    assert_eq!(body["error"]["outcome"], "rejected");

    let mut ring = RingClient::connect(format!("http://{}", addresses.grpc))
        .await
        .unwrap();
    let unknown = ring.get_ring(GetRingRequest::default()).await.unwrap_err();
    assert_eq!(unknown.code(), Code::Unavailable);
    let client = pb::admin_client::AdminClient::connect(format!("http://{}", addresses.admin));
    let mut admin = client.await.unwrap();
    let none = admin
        .get_placement(pb::GetPlacementRequest {})
        .await
        .unwrap_err();
    assert_eq!(none.code(), Code::NotFound);

    let placement = Some(changed(&node, |_| ()));
    let request = pb::InstallPlacementRequest {
        placement: placement.clone(),
    };
    assert_eq!(
        admin
            .install_placement(request)
            .await
            .unwrap()
            .into_inner()
            .epoch,
        1
    );
    until(async || status(addresses.admin.port(), "/readyz").await.0 == 200).await;
    for service in [
        "",
        "annulus.kv.v1.KeyValue",
        "annulus.kv.v1.Types",
        "annulus.kv.v1.Ring",
    ] {
        assert_eq!(
            health(&node, service).await,
            ServingStatus::Serving,
            "{service}"
        );
    }
    let held = ring
        .get_ring(GetRingRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert_eq!((held.epoch, held.placement), (1, placement));
    let held = ring
        .get_ring(GetRingRequest { known_epoch: 1 })
        .await
        .unwrap()
        .into_inner();
    assert_eq!((held.epoch, held.placement), (1, None));
    node.drain().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn placements_of_the_past_or_of_others_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(config(dir.path(), "a", EngineKind::Memory))
        .await
        .unwrap();
    let client = format!("http://{}", node.addresses().admin);
    let mut admin = pb::admin_client::AdminClient::connect(client)
        .await
        .unwrap();
    let held = changed(&node, |document| document.epoch = RingEpoch(2));
    let again = held.clone();
    let mut damaged = changed(&node, |document| document.epoch = RingEpoch(3));
    damaged.fingerprint ^= 1;
    let older = changed(&node, |_| ());
    let other_content = changed(&node, |document| {
        document.epoch = RingEpoch(2);
        document.nodes[0].name = "b".to_owned();
    });
    let other_cluster = changed(&node, |document| {
        document.epoch = RingEpoch(3);
        document.cluster_id = Uuid::from_u128(1);
    });
    for (name, placement, code) in [
        ("first", Some(held), Code::Ok),
        ("again", Some(again), Code::Ok),
        ("older", Some(older), Code::FailedPrecondition),
        (
            "same epoch, other content",
            Some(other_content),
            Code::FailedPrecondition,
        ),
        ("other cluster", Some(other_cluster), Code::InvalidArgument),
        ("damaged", Some(damaged), Code::InvalidArgument),
        ("none", None, Code::InvalidArgument),
    ] {
        let answer = admin
            .install_placement(pb::InstallPlacementRequest { placement })
            .await;
        let got = answer
            .as_ref()
            .map_or_else(tonic::Status::code, |_| Code::Ok);
        assert_eq!(got, code, "{name}: {answer:?}");
        let status = admin
            .get_status(pb::GetStatusRequest {})
            .await
            .unwrap()
            .into_inner();
        assert_eq!(status.epoch, 2, "{name}");
    }
    node.drain().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn status_vnodes_digests_and_metrics_tell_what_there_is() {
    let ring = Cluster::start(3, EngineKind::Rocksdb).await;
    for key in 0..50 {
        let path = format!("/kv/{key}?w=all");
        let blind = serde_json::Value::Null;
        let written = ring.put_kv(key % 3, &path, "v", &blind).await;
        assert_eq!(written.status, 201, "{written:?}");
    }
    let mut all = Vec::new();
    for node in 0..ring.len() {
        let mut admin = ring.admin(node).await;
        let status = admin
            .get_status(pb::GetStatusRequest {})
            .await
            .unwrap()
            .into_inner();
        assert_eq!(status.phase(), pb::NodePhase::Serving);
        assert_eq!((status.vnodes, status.generation, status.epoch), (16, 1, 1));
        assert_eq!(status.peers.len(), 2);
        assert!(status.disk_total_bytes > status.disk_free_bytes);
        let vnodes = admin
            .list_vnodes(pb::ListVnodesRequest {})
            .await
            .unwrap()
            .into_inner();
        assert_eq!(vnodes.vnodes.len(), 16);
        let mut digests = Vec::new();
        for partition in 0..16 {
            let request = pb::ListDigestsRequest { partition };
            let mut pages = admin.list_digests(request).await.unwrap().into_inner();
            while let Some(page) = pages.message().await.unwrap() {
                digests.extend(page.digests);
            }
        }
        all.push(digests);
        let url = format!("http://{}", ring.addresses(node).admin);
        let json: serde_json::Value = ring
            .http
            .get(format!("{url}/v1/status"))
            .send()
            .await
            .unwrap()
            .json()
            .await
            .unwrap();
        assert_eq!(
            (&json["name"], &json["phase"]),
            (&format!("node-{node}").into(), &"serving".into())
        );
        let answer = ring
            .http
            .get(format!("{url}/metrics"))
            .send()
            .await
            .unwrap();
        let media = answer.headers()["content-type"]
            .to_str()
            .unwrap()
            .to_owned();
        assert!(media.starts_with("application/openmetrics-text"), "{media}");
        let metrics = answer.text().await.unwrap();
        for name in [
            "annulus_node_ring_epoch 1",
            "annulus_node_request_duration_seconds_count{operation=\"put\",keyspace=\"kv\",consistency=\"all\"",
            "annulus_node_replica_operations_total{",
            "annulus_node_log_sync_seconds_count",
            "annulus_node_disk_free_bytes",
            "annulus_node_disk_room{state=\"no_values\"}",
            "annulus_node_storage_background_errors_total 0",
            "annulus_node_reaping_passes_total",
        ] {
            assert!(metrics.contains(name), "{name}\n{metrics}");
        }
    }
    assert_eq!(all[0].len(), 50);
    assert_eq!(all[0], all[1]);
    assert_eq!(all[1], all[2]);
}

/// Lists the services by gRPC reflection, in one of its versions.
macro_rules! services {
    ($version:ident, $channel:expr) => {{
        use tonic_reflection::pb::$version::server_reflection_client::ServerReflectionClient;
        use tonic_reflection::pb::$version::server_reflection_request::MessageRequest;
        use tonic_reflection::pb::$version::server_reflection_response::MessageResponse;
        let request = tonic_reflection::pb::$version::ServerReflectionRequest {
            message_request: Some(MessageRequest::ListServices(String::new())),
            ..Default::default()
        };
        let mut client = ServerReflectionClient::new($channel);
        let answers = client.server_reflection_info(futures::stream::iter([request]));
        let answer = answers.await.unwrap().into_inner().message().await;
        let Some(MessageResponse::ListServicesResponse(listed)) =
            answer.unwrap().unwrap().message_response
        else {
            panic!("no list")
        };
        let mut names: Vec<_> = listed.service.into_iter().map(|one| one.name).collect();
        names.sort();
        names
    }};
}

#[tokio::test(flavor = "multi_thread")]
async fn reflection_lists_what_its_port_serves() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let addresses = ring.addresses(0);
    let reflection = [
        "grpc.reflection.v1.ServerReflection",
        "grpc.reflection.v1alpha.ServerReflection",
    ];
    let of_clients = [
        "annulus.cluster.v1.Cluster",
        "annulus.kv.v1.KeyValue",
        "annulus.kv.v1.Keyspaces",
        "annulus.kv.v1.Ring",
        "annulus.kv.v1.Types",
        "grpc.health.v1.Health",
    ];
    let of_operators = [
        "annulus.admin.v1.Admin",
        "annulus.admin.v1.Copies",
        "annulus.kv.v1.Keyspaces",
    ];
    for (address, own) in [
        (addresses.grpc, &of_clients[..]),
        (addresses.admin, &of_operators),
    ] {
        let channel = connect(address).await;
        let expected = [own, &reflection].concat();
        assert_eq!(services!(v1, channel.clone()), expected);
        assert_eq!(services!(v1alpha, channel), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_port_answers_404_where_it_serves_nothing() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let admin = ring.addresses(0).admin;
    for (method, path) in [("GET", "/readyzz"), ("PUT", "/v1/data/x"), ("GET", "/")] {
        let url = format!("http://{admin}{path}");
        let request = ring.http.request(method.parse().unwrap(), url).send();
        let answer = request.await.unwrap();
        assert_eq!(answer.status(), 404, "{method} {path}");
        let answer: serde_json::Value = answer.json().await.unwrap();
        assert_eq!(answer["error"]["code"], "not_found");
    }
    let mut wrong_port = KeyValueClient::new(connect(admin).await);
    let error = wrong_port.get(GetRequest::default()).await.unwrap_err();
    assert_eq!(error.code(), tonic::Code::Unimplemented, "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_deleted_ones_are_counted_without_a_scan() {
    let ring = Cluster::start(3, EngineKind::Rocksdb).await;
    for key in 0..10 {
        let path = format!("/kv/{key}?w=all");
        let written = ring.put_kv(0, &path, "v", &serde_json::Value::Null).await;
        assert_eq!(written.status, 201, "{written:?}");
    }
    let deleted = ring.send(0, "DELETE", "/kv/7?w=all", "").await;
    assert_eq!(deleted.status, 200, "{deleted:?}");
    let status = async |node| {
        let mut admin = ring.admin(node).await;
        let status = admin.get_status(pb::GetStatusRequest {}).await;
        status.unwrap().into_inner()
    };
    until(async || {
        let all = [status(0).await, status(1).await, status(2).await];
        let deleted = all.iter().flat_map(|status| &status.reaping);
        let deleted: u64 = deleted.map(|reaping| reaping.tombstones).sum();
        let counted = all.map(|status| (status.keys, status.keys_counted));
        counted == [(9, true); 3] && deleted == 1
    })
    .await;
}

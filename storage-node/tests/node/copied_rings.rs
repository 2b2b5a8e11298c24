//! Rings whose disks are all copies of another ring's, as from volume snapshots.

use annulus_node::config::EngineKind;
use annulus_proto::admin::v1::GetStatusRequest;
use annulus_proto::kv::v1::GetRingRequest;
use annulus_proto::kv::v1::ring_client::RingClient;
use annulus_proto::peer::v1::peer_client::PeerClient;
use annulus_proto::peer::v1::{Hello, RequestFrame};
use annulus_ring::Placement;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Code;

use crate::access::hear_audit;
use crate::cluster::{Cluster, SOON, until};
use crate::plain_http;

/// Returns the placement of the copy with the current addresses of its nodes.
async fn relocated(copy: &Cluster) -> Placement {
    copy.next_placement(|number, node| {
        node.addresses = crate::cluster::member(number, node.id, copy.addresses(number)).addresses;
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_in_another_cluster_never_reaches_the_original() {
    let named = |config: &mut annulus_node::config::Config| {
        config.cluster_name = "shop/orders".to_owned();
    };
    let mut original = Cluster::start_with(3, EngineKind::Rocksdb, named).await;
    let write = async |ring: &Cluster, key: &str| {
        let path = format!("/kv/{key}?w=all");
        ring.put_kv(0, &path, "v", &Value::Null).await.status
    };
    assert_eq!(write(&original, "before").await, 201);
    for node in 0..3 {
        original.stop(node).await;
    }
    let copy = original.copied("staging/orders").await;
    let told = copy.admin(0).await.get_status(GetStatusRequest {}).await;
    assert_eq!(told.unwrap().into_inner().cluster_name, "staging/orders");
    original.restart_all().await;
    // Their disks still have the original nodes' addresses, and clients that learned these would go there.
    for node in 0..3 {
        let address = format!("http://{}", copy.addresses(node).grpc);
        let mut ring = RingClient::connect(address).await.unwrap();
        let told = ring.get_ring(GetRingRequest { known_epoch: 0 }).await;
        assert_eq!(told.unwrap_err().code(), Code::Unavailable);
        let written = copy.put_kv(node, "/kv/after", "v", &Value::Null).await;
        assert_eq!((written.status, written.code()), (503, "unavailable"));
    }
    let placement = relocated(&copy).await;
    for node in 0..3 {
        copy.install(node, &placement).await;
    }
    until(async || write(&copy, "after").await == 201).await;
    for node in 0..3 {
        until(async || original.get(node, "/kv/after?r=all").await.status == 404).await;
        until(async || copy.get(node, "/kv/before?r=all").await.status == 200).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_has_never_served_takes_no_write_while_it_stops() {
    let mut original = Cluster::start_with(1, EngineKind::Rocksdb, |config| {
        config.cluster_name = "shop/orders".to_owned();
        config.drain_timeout = SOON;
        config.limits.body_read_timeout = SOON;
    })
    .await;
    original.stop(0).await;
    let mut copy = original.copied("staging/orders").await;
    let mut client = TcpStream::connect(copy.addresses(0).http).await.unwrap();
    let head =
        "PUT /kv/x HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 16\r\n\r\n";
    client.write_all(head.as_bytes()).await.unwrap();
    // The node has asked for the body, so it waits for this request before it stops.
    let mut go_on = [0; 12];
    client.read_exact(&mut go_on).await.unwrap();
    assert_eq!(&go_on, b"HTTP/1.1 100");

    let url = format!("http://{}/readyz", copy.addresses(0).admin);
    let readiness = async || plain_http::get(&url).await.unwrap().text().await.unwrap();
    let writing = async move {
        until(async || readiness().await == "draining\n").await;
        client.write_all(br#"{"value":"dg=="}"#).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        answer
    };
    let ((), answer) = tokio::join!(copy.stop(0), writing);
    assert!(answer.contains("HTTP/1.1 503 "), "{answer}");
}

/// Runs on one thread, together with the node, so that only this node's log is captured.
#[tokio::test]
async fn a_node_logs_that_a_copy_calls_it_but_not_each_time() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let _heard = hear_audit(&log);
    let original = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.cluster_name = "shop/orders".to_owned();
    })
    .await;
    let address = format!("http://{}", original.addresses(0).peer);
    let mut copy = PeerClient::connect(address).await.unwrap();
    for _ in 0..5 {
        let greeting = RequestFrame {
            hello: Some(Hello {
                cluster_name: "staging/orders".to_owned(),
                ..Hello::default()
            }),
            ..RequestFrame::default()
        };
        let refused = copy.exchange(futures::stream::iter([greeting])).await;
        assert_eq!(refused.unwrap_err().code(), Code::FailedPrecondition);
    }
    let told = std::fs::read_to_string(log).unwrap();
    assert_eq!(told.matches("not for staging/orders").count(), 1, "{told}");
}

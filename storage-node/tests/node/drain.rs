//! A node that stops under load: all answers that it has given must hold.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use annulus_node::config::EngineKind;
use serde_json::json;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;

use crate::cluster::{Cluster, SOON};

/// Writes one key after another through a node until it refuses. Returns the acknowledged keys.
async fn write_until_refused(
    http: reqwest::Client,
    base: String,
    writer: usize,
    under_way: Arc<AtomicBool>,
) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for number in 0.. {
        let key = format!("w{writer}-{number}");
        let body = json!({"value": key}).to_string();
        match http.put(format!("{base}/{key}")).body(body).send().await {
            Ok(answer) if answer.status() == 200 => acknowledged.push(key),
            // The node is stopping: it can ask too few others, or closes the connection.
            _ => return acknowledged,
        }
        under_way.store(number > 20, Ordering::Relaxed);
    }
    unreachable!("the node stops")
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_acknowledged_before_and_during_a_drain_is_on_the_other_nodes() {
    let mut ring = Cluster::start(3, EngineKind::Rocksdb).await;
    let base = format!("http://{}/v1/data", ring.addresses(0).http);
    let under_way = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..8)
        .map(|writer| {
            let (http, base, under_way) = (ring.http.clone(), base.clone(), under_way.clone());
            tokio::spawn(write_until_refused(http, base, writer, under_way))
        })
        .collect();
    crate::cluster::until(async || under_way.load(Ordering::Relaxed)).await;
    ring.stop(0).await;
    for writer in writers {
        for key in writer.await.unwrap() {
            let found = ring.get(1, &format!("/v1/data/{key}")).await;
            assert_eq!(
                (found.status, &found.body["value"]),
                (200, &json!(key)),
                "{found:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_watches_the_health_is_not_waited_for() {
    let mut ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.drain_timeout = SOON;
    })
    .await;
    let node = Channel::from_shared(format!("http://{}", ring.addresses(0).grpc)).unwrap();
    let mut client = HealthClient::new(node.connect().await.unwrap());
    let _watching = client.watch(HealthCheckRequest::default()).await.unwrap();
    let stopped = tokio::time::timeout(SOON / 2, ring.stop(0)).await;
    stopped.expect("the node stops before its timeout");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_stream_of_reflection_is_not_waited_for() {
    let mut ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.drain_timeout = SOON;
        config.limits.body_read_timeout = SOON;
    })
    .await;
    let node = Channel::from_shared(format!("http://{}", ring.addresses(0).grpc)).unwrap();
    let mut client = ServerReflectionClient::new(node.connect().await.unwrap());
    let silence = futures::stream::pending::<ServerReflectionRequest>();
    let _open = client.server_reflection_info(silence).await.unwrap();
    let stopped = tokio::time::timeout(SOON / 2, ring.stop(0)).await;
    stopped.expect("the node stops before its timeout");
}

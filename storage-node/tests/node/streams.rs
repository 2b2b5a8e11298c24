//! Single streams of a connection of HTTP/2 that are reset or stall.

use std::time::Duration;

use annulus_node::config::EngineKind;
use axum::body::Body;
use futures::{StreamExt as _, stream};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::batch::frame;
use crate::cluster::{Cluster, until};

/// Node.js gives an upload up in this way, and older versions of hyper took it for the end of the body.
#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_is_reset_without_an_error_stores_nothing() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |_| {}).await;
    // In HPACK: PUT, http, the host, the path and the content type.
    let head = b"\x02\x03PUT\x86\x01\x01a\x04\x05/kv/x\x0f\x10\x18application/octet-stream";
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let opening = [preface, frame(4, 0, 0, &[]), frame(1, 4, 1, head)].concat();
    let mut client = TcpStream::connect(ring.addresses(0).http).await.unwrap();
    for bytes in [opening, frame(0, 0, 1, b"half"), frame(3, 0, 1, &[0; 4])] {
        client.write_all(&bytes).await.unwrap();
        // If the node is slower, the test shows less, but does not fail.
        tokio::time::sleep(Duration::from_millis(200)).await; // paced: nothing tells when a frame is taken
    }
    assert_eq!(ring.get(0, "/kv/x").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_untaken_answer_has_an_end_although_others_of_its_connection_are_taken() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
        config.limits.answer_timeout = Duration::from_secs(3);
    })
    .await;
    let large = "x".repeat(1 << 20);
    let written = ring.put_kv(0, "/kv/x", &large, &json!(null)).await;
    assert_eq!(written.status, 201);
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(16 << 10)
        .http2_initial_connection_window_size(1 << 30)
        .build_http::<Body>();
    let ask = async |path: &str| {
        let call = http::Request::get(format!("http://{}{path}", ring.addresses(0).http));
        client.request(call.body(Body::empty()).unwrap()).await
    };
    let mut untaken = Vec::new();
    while untaken.len() < 64 && ring.get(0, "/kv/x").await.status == 200 {
        untaken.push(ask("/kv/x").await);
    }
    until(async || {
        let _ = ask("/kv/other").await; // fails when the connection ends
        ring.get(0, "/kv/x").await.status == 200
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_about_health_that_goes_on_and_on_keeps_no_other_connection_out() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let node = format!("http://{}", ring.addresses(0).grpc);
    // Messages of 1 KiB with their prefixes, each with the name of a service. Together they have 1 MiB.
    let message = [&[0, 0, 0, 3, 251, 10, 248, 7][..], &[b's'; 1016]].concat();
    let sent = stream::iter([std::io::Result::Ok(message.repeat(1024))]);
    let call = http::Request::post(format!("{node}/grpc.health.v1.Health/Check"))
        .header("content-type", "application/grpc")
        .body(Body::from_stream(sent.chain(stream::pending())));
    let stranger = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .build_http::<Body>();
    let mut call = Box::pin(stranger.request(call.unwrap()));
    let _refused = timeout(Duration::from_secs(2), &mut call).await;

    let other = Channel::from_shared(node).unwrap().connect().await;
    let mut other = HealthClient::new(other.unwrap());
    other.check(HealthCheckRequest::default()).await.unwrap();
}

//! The places of requests that are worked on at once: who takes one, and what is told to those who get none.

use annulus_node::config::EngineKind;
use annulus_proto::kv::v1 as pb;
use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tonic::Code;

use crate::clocks::Clocks;
use crate::cluster::{Cluster, SOON, until};
use crate::limits::read_answer;
use crate::plain_http;
use crate::refusals::WritesFirst;
use crate::trio::Trio;

/// Requests with a body, and the status of their answer.
const UPLOADS: [(&str, &str, &str); 7] = [
    ("PUT /kv/x", r#"{"value":"dg=="}"#, "201"),
    ("PUT /v1/data/x", r#"{"value":1}"#, "200"),
    ("DELETE /v1/data/x", "{}", "204"),
    ("POST /v1/types/x", r#"{"counter":{"add":1}}"#, "200"),
    ("DELETE /v1/types/x", "{}", "204"),
    ("PUT /v1/keyspaces/new", r#"{"conflict":"lww"}"#, "201"),
    ("DELETE /v1/keyspaces/new", "{}", "204"),
];

/// Three nodes with one place each.
async fn with_one_place() -> Trio {
    let limits =
        "limits: {max_concurrent_requests: 1, min_concurrent_requests: 1, body_read_timeout: 30s}";
    let trio = Trio::start_with(limits, Some(&Clocks::build())).await;
    until(async || trio.put(0, "k", "before", "all").await).await;
    trio
}

/// Takes the first node's place with a write that waits for the last node's disk, which hangs from now on.
async fn take_the_place(trio: &Trio) -> JoinHandle<()> {
    trio.hang_disk(2, true);
    let url = format!("http://{}", trio.addresses(0).grpc);
    let mut client = KeyValueClient::connect(url).await.unwrap();
    let writing = tokio::spawn(async move {
        loop {
            let mut put = tonic::Request::new(pb::PutRequest {
                key: "held".into(),
                value: "v".into(),
                write_consistency: "all".into(),
                ..pb::PutRequest::default()
            });
            put.set_timeout(SOON);
            // The reads below may have the place for a moment.
            match client.put(put).await {
                Err(status) if status.code() == Code::ResourceExhausted => {}
                _ => break,
            }
        }
    });
    until(async || matches!(trio.get(0, "k", "one").await, Some((429, _)))).await;
    writing
}

/// Sends the head of a request, and waits until the node asks for its body.
async fn begin_upload(to: std::net::SocketAddr, request: &str, body: &str) -> TcpStream {
    let mut stream = TcpStream::connect(to).await.unwrap();
    let length = body.len();
    let head = format!(
        "{request} HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut go_on = [0; 25];
    stream.read_exact(&mut go_on).await.unwrap();
    let go_on = String::from_utf8_lossy(&go_on);
    assert_eq!(go_on, "HTTP/1.1 100 Continue\r\n\r\n", "{request}");
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_that_stall_take_no_place() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_concurrent_requests = 1;
        config.limits.body_read_timeout = SOON;
    })
    .await;
    let mut stalled = Vec::new();
    for (request, body, _) in UPLOADS {
        stalled.push(begin_upload(ring.addresses(0).http, request, body).await);
        assert_eq!(ring.get(0, "/kv/other").await.status, 404, "{request}");
    }
    for ((request, body, status), mut stream) in UPLOADS.into_iter().zip(stalled) {
        stream.write_all(body.as_bytes()).await.unwrap();
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&answer[9..]), status, "{request}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_too_many_is_told_to_come_back() {
    let trio = with_one_place().await;
    let address = trio.addresses(0).http;
    let (request, body) = ("PUT /v1/data/late", r#"{"value":1}"#);
    let mut late = begin_upload(address, request, body).await;
    let writing = take_the_place(&trio).await;

    let refused = plain_http::get(format!("http://{address}/kv/x")).await;
    let refused = refused.unwrap();
    assert_eq!(refused.status(), 429);
    assert_eq!(refused.headers()["retry-after"], "1");
    let refused: Value = refused.json().await.unwrap();
    assert_eq!(refused["error"]["code"], "overloaded");

    // An upload that began while there was a place.
    late.write_all(body.as_bytes()).await.unwrap();
    let (head, refused) = read_answer(&mut late).await;
    assert!(head.starts_with("HTTP/1.1 429 "), "{head}");
    assert_eq!(refused["error"]["outcome"], "rejected");

    // A client that sends all of its body before it reads.
    let mut client = WritesFirst::connect(address).await;
    let body = vec![b' '; 1 << 20];
    for _ in 0..50 {
        let (status, answer) = client.send("PUT", "/kv/x", &body).await;
        assert_eq!(status, 429);
        let answer: Value = serde_json::from_slice(&answer).unwrap();
        assert_eq!(answer["error"]["code"], "overloaded");
    }

    trio.hang_disk(2, false);
    writing.await.unwrap();
    until(async || matches!(trio.get(0, "late", "all").await, Some((404, _)))).await;
}

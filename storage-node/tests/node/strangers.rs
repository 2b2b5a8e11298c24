//! Attacks by anyone who can reach the ports of a node: nothing may end its process, fill its memory, delete its data,
//! or block other clients.

use std::convert::Infallible;
use std::time::Duration;

use annulus_proto::admin::v1::{GetStatusRequest, InstallPlacementRequest, Liveness, PeerStatus};
use annulus_proto::peer::v1::peer_client::PeerClient;
use annulus_proto::peer::v1::{Hello, Request as Asked, RequestFrame};
use annulus_proto::ring::v1::Placement as SentPlacement;
use annulus_ring::{NodeId, Placement, PlacementDocument, RingEpoch};
use axum::body::Body;
use axum::http::{Request, Uri};
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use hyper_util::client::legacy::{Builder, Client};
use hyper_util::rt::TokioExecutor;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::cluster::{SOON, until};
use crate::limits::connect_from;
use crate::plain_http;
use crate::process::Process;
use crate::trio::Trio;
use crate::wrong_clocks::{put_all, wrong_values};

use annulus_test_support::killers::{Target, killers};

const KEYS: usize = 30;

const MIB: u64 = 1 << 20;

/// Number of connections that each port accepts.
const PLACES: usize = 100;

/// Size of a large value, in bytes.
const LARGE: usize = 1_000_000;

/// Configuration with small limits and short timeouts, so that the tests can reach them quickly.
const TIGHT: &str = "limits: {max_connections: 100, max_request_bytes: 67108864, max_answer_bytes: 67108864, \
     header_read_timeout: 1s, body_read_timeout: 1s, answer_timeout: 2s}";

/// Sends frames to node-0, optionally after a greeting as node-1. Returns how many requests node-0 answers.
async fn send(
    placement: &Placement,
    greets: bool,
    frames: Vec<RequestFrame>,
) -> Result<usize, tonic::Status> {
    let named = |name: &str| placement.nodes().iter().find(|node| node.name == name);
    let (to, from) = (named("node-0").unwrap(), named("node-1").unwrap());
    let hello = RequestFrame {
        hello: Some(Hello {
            cluster_id: placement.cluster_id().to_string(),
            from: from.id.to_string(),
            to: to.id.to_string(),
            ..Hello::default()
        }),
        ..RequestFrame::default()
    };
    let frames = greets.then_some(hello).into_iter().chain(frames);
    let frames: Vec<_> = frames.collect();
    let client = PeerClient::connect(format!("http://{}", to.addresses.peer));
    let mut client = client.await.unwrap();
    let answers = client.exchange(stream::iter(frames)).await?;
    let (mut answers, mut answered) = (answers.into_inner(), 0);
    while let Some(frame) = answers.message().await? {
        answered += frame.replies.len();
    }
    Ok(answered)
}

/// Returns a placement with a later epoch that gives all partitions to unknown nodes.
fn given_away(placement: &Placement, epoch: u64) -> SentPlacement {
    let mut document = PlacementDocument::from(placement);
    document.epoch = RingEpoch(epoch);
    document.fingerprint = None;
    for (number, node) in (1..).zip(&mut document.nodes) {
        node.id = NodeId(Uuid::from_u128(number));
    }
    (&Placement::try_from(document).unwrap()).into()
}

/// Returns how often each node has started; `None` unless each hears from both others, and these hold the first
/// placement.
async fn runs(trio: &Trio) -> Option<Vec<u64>> {
    let mut runs = Vec::new();
    for node in 0..3 {
        let mut admin = trio.admin_client(node).await?;
        let status = admin.get_status(GetStatusRequest {}).await.ok()?;
        let status = status.into_inner();
        let is_heard = |peer: &PeerStatus| {
            let is_recent = peer.heard_ms_ago.is_some_and(|ago| ago < 2_500);
            let is_doubted = matches!(peer.liveness(), Liveness::Suspect | Liveness::Down);
            is_recent && !is_doubted && peer.epoch == 1
        };
        if status.peers.iter().filter(|peer| is_heard(peer)).count() != 2 {
            return None;
        }
        runs.push(status.generation);
    }
    Some(runs)
}

/// Waits until all nodes hear from each other, then returns how often each has started.
async fn settled_runs(trio: &Trio) -> Vec<u64> {
    let mut settled = None;
    until(async || {
        settled = runs(trio).await;
        settled.is_some()
    })
    .await;
    settled.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_message_ends_fills_or_empties_a_node() {
    let trio = Trio::start().await;
    put_all(&trio, KEYS, "safe").await;
    let before = settled_runs(&trio).await;
    let placement = trio.placement(0).await;

    for node in placement.nodes() {
        let target = Target {
            node: node.id,
            placement: &placement,
        };
        for (name, body) in killers(&target) {
            let request = Asked {
                epoch: 1,
                deadline_ms: 1_000,
                body: Some(body),
                ..Asked::default()
            };
            let frame = RequestFrame {
                requests: vec![request],
                ..RequestFrame::default()
            };
            let answered = timeout(SOON, send(&placement, true, vec![frame])).await;
            assert_eq!(answered.unwrap().unwrap(), 1, "{name}");
        }
    }

    let mut last = SentPlacement::from(&placement);
    (last.epoch, last.fingerprint) = (u64::MAX, 0);
    let [next, later] = [2, 1_000].map(|epoch| given_away(&placement, epoch));
    for forged in [next, later, last] {
        let mut admin = trio.admin_client(0).await.unwrap();
        let request = InstallPlacementRequest {
            placement: Some(forged),
        };
        admin.install_placement(request).await.unwrap_err();
    }

    // Each request takes two bytes on the wire but a hundred times as much in memory.
    let memory = trio.peak_memory(0);
    for greets in [false, true] {
        let many = RequestFrame {
            requests: vec![Asked::default(); 1 << 20],
            ..RequestFrame::default()
        };
        let refused = timeout(SOON, send(&placement, greets, vec![many])).await;
        refused.unwrap().unwrap_err();
    }
    let taken = trio.peak_memory(0) - memory;
    assert!(taken < 100 * MIB, "{} MiB", taken / MIB);

    sleep(Duration::from_secs(2)).await; // paced: what one node was told goes round
    let after = settled_runs(&trio).await;
    assert_eq!(after, before, "nobody has started again");
    assert_eq!(trio.placement(0).await.epoch(), placement.epoch());
    assert_eq!(wrong_values(&trio, KEYS, "safe").await, []);
}

/// Begins this many gRPC calls at once, each without its last byte. Returns once all are answered.
async fn begin_calls(http2: &Builder, url: &str, number: usize) {
    let client = http2.build_http::<Body>();
    let calls = (0..number).map(|_| {
        let call = Request::post(url).header("content-type", "application/grpc");
        client.request(call.body(begun_write(LARGE)).unwrap())
    });
    let answers = timeout(SOON, join_all(calls)).await;
    answers.expect("each is answered");
}

/// Returns a body with the header of a gRPC message and all but its last byte; it never ends.
fn begun_write(length: usize) -> Body {
    let mut begun = vec![0; 5 + length];
    begun[1..5].copy_from_slice(&u32::try_from(length + 1).unwrap().to_be_bytes());
    let begun = stream::iter([Ok::<_, Infallible>(Bytes::from(begun))]);
    Body::from_stream(begun.chain(stream::pending()))
}

#[tokio::test(flavor = "multi_thread")]
async fn who_begins_and_does_not_go_on_holds_up_others_for_seconds_at_most() {
    let node = Process::start(TIGHT).await;
    node.found().await;
    let at = node.addresses();

    // Sends the beginning of a request over many connections, until no port accepts more.
    let mut begun = Vec::new();
    for port in [at.grpc, at.http, at.peer, at.admin] {
        for number in 0..PLACES {
            let mut stream = connect_from(number, port).await;
            let _ = stream.write_all(b"PRI").await; // it may be closed already
            begun.push(stream);
        }
    }
    for mut stream in begun {
        let ended = timeout(SOON, stream.read_to_end(&mut Vec::new())).await;
        let _ = ended.expect("it is closed");
    }
    node.until_ready().await;

    // Sends writes without their last byte, until there is no memory for others.
    let mut http2 = Client::builder(TokioExecutor::new());
    http2.http2_only(true);
    let put = format!("http://{}/annulus.kv.v1.KeyValue/Put", at.grpc);
    begin_calls(&http2, &put, 80).await;
    let http = plain_http::client();
    let large = json!({"value": "x".repeat(LARGE)}).to_string();
    until(async || {
        let written = http.put(node.data("x")).body(large.clone()).send().await;
        written.is_ok_and(|answer| answer.status() == 200)
    })
    .await;

    // Sends reads and does not read their answers.
    let memory = node.peak_memory();
    let client = http2
        .http2_initial_stream_window_size(1)
        .build_http::<Body>();
    let url: Uri = node.data("x").parse().unwrap();
    let reads = (0..500).map(|_| client.get(url.clone()));
    let untaken = timeout(SOON, join_all(reads)).await.unwrap();
    until(async || {
        let read = http.get(node.data("x")).send().await;
        read.is_ok_and(|answer| answer.status() == 200)
    })
    .await;
    drop(untaken);
    let taken = node.peak_memory() - memory;
    assert!(taken < 256 * MIB, "{} MiB", taken / MIB);
}

#[tokio::test(flavor = "multi_thread")]
async fn who_asks_how_a_node_is_without_an_end_takes_little_of_its_memory() {
    let node = Process::start(TIGHT).await;
    let memory = node.peak_memory();
    let mut http2 = Client::builder(TokioExecutor::new());
    http2.http2_only(true);
    let admin = node.addresses().admin;
    let ask = format!("http://{admin}/annulus.admin.v1.Admin/GetStatus");
    begin_calls(&http2, &ask, 400).await;
    let taken = node.peak_memory() - memory;
    assert!(taken < 256 * MIB, "{} MiB", taken / MIB);
}

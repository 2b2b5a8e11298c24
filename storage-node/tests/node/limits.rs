//! Limits of a node: bodies that never end, ten thousand connections.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use annulus_node::config::EngineKind;
use annulus_node::shutdown::raise_open_files;
use annulus_proto::kv::v1 as pb;
use annulus_proto::model::{ErrorCode, Outcome};
use axum::body::Body;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use prost::Message as _;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::cluster::{Cluster, SOON, until};
use crate::plain_http;
use crate::process::Process;

/// Reads an HTTP answer that has a length or ends with the connection.
pub(crate) async fn read_answer(stream: &mut TcpStream) -> (String, Value) {
    let mut answer = Vec::new();
    let reading = async {
        loop {
            assert_ne!(
                stream.read_buf(&mut answer).await.unwrap(),
                0,
                "closed without an answer"
            );
            let text = String::from_utf8_lossy(&answer).into_owned();
            let Some((head, body)) = text.split_once("\r\n\r\n") else {
                continue;
            };
            if let Ok(body) = serde_json::from_str(body) {
                return (head.to_owned(), body);
            }
        }
    };
    timeout(SOON, reading).await.expect("an answer comes")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_that_never_ends_is_given_up() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.body_read_timeout = Duration::from_millis(100);
    })
    .await;
    for head in ["content-length: 1000", "transfer-encoding: chunked"] {
        let mut stream = TcpStream::connect(ring.addresses(0).http).await.unwrap();
        let request = format!("PUT /kv/x HTTP/1.1\r\nhost: a\r\n{head}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let (status, body) = read_answer(&mut stream).await;
        assert!(status.starts_with("HTTP/1.1 504 "), "{status}");
        assert_eq!(
            (&body["error"]["code"], &body["error"]["outcome"]),
            (&json!("timeout"), &json!("rejected"))
        );
    }
    assert_eq!(ring.get(0, "/kv/x").await.status, 404);
}

/// Connects from a separate local address, because the number of connections per address is limited. All of 127.0.0.0/8
/// is this machine.
pub(crate) async fn connect_from(number: usize, to: SocketAddr) -> TcpStream {
    let [.., high, low] = number.to_be_bytes();
    let socket = TcpSocket::new_v4().unwrap();
    let from = (Ipv4Addr::new(127, 1, high, low), 0);
    socket.bind(from.into()).unwrap();
    timeout(SOON, socket.connect(to)).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_connections_do_not_stop_the_node() {
    const CONNECTIONS: usize = 10_000;
    let open_files = raise_open_files().unwrap();
    assert!(
        open_files > 14_000,
        "this test needs 14,000 files, the system allows {open_files}"
    );
    // With a long timeout, these connections can stay silent while the others connect.
    let limits = format!(
        "limits: {{max_connections: {}, header_read_timeout: 10m}}",
        CONNECTIONS + 10
    );
    let mut node = Process::start(&limits).await;
    node.found().await;
    let address = node.addresses().http;
    let mut open = Vec::with_capacity(CONNECTIONS);
    for number in 0..CONNECTIONS {
        open.push(connect_from(number, address).await);
    }
    let url = format!("http://{address}/kv/x");
    let client = plain_http::client();
    let written = client
        .put(&url)
        .body(json!({"value": "eA=="}).to_string())
        .send()
        .await;
    assert_eq!(written.unwrap().status(), 201);
    assert_eq!(client.get(&url).send().await.unwrap().status(), 200);
    for stream in open.iter_mut().step_by(100) {
        stream
            .write_all(b"GET /kv/x HTTP/1.1\r\nhost: a\r\n\r\n")
            .await
            .unwrap();
        assert!(read_answer(stream).await.0.starts_with("HTTP/1.1 200 "));
    }
    let mut refused = 0;
    for _ in 0..20 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let mut answer = String::new();
        // The node sends nothing to accepted connections that are silent.
        let answered = timeout(
            Duration::from_millis(500),
            stream.read_to_string(&mut answer),
        )
        .await;
        refused += usize::from(answered.is_ok() && answer.starts_with("HTTP/1.1 429 "));
        open.push(stream);
    }
    assert!(refused >= 10, "{refused} refused");
    drop(open);
    let again = crate::cluster::until(async || {
        client
            .get(&url)
            .send()
            .await
            .is_ok_and(|a| a.status() == 200)
    });
    again.await;
    node.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_that_fill_the_memory_are_told_to_come_back() {
    const BODY: usize = 1 << 20;
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_request_bytes = 64 << 20;
        config.limits.body_read_timeout = SOON;
    })
    .await;
    let head = format!(
        "PUT /kv/x HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n",
        BODY + 1
    );
    let begun = [head.as_bytes(), &vec![b' '; BODY]].concat();
    // Sends more bodies than fit into memory, each without its last byte. A refused request frees its memory, so it may
    // take a few more.
    let mut stuck = Vec::new();
    let begin = async || {
        let mut stream = TcpStream::connect(ring.addresses(0).http).await.unwrap();
        stream.write_all(&begun).await.unwrap();
        stream
    };
    for _ in 0..80 {
        stuck.push(begin().await);
    }
    crate::cluster::until(async || {
        let refused = ring.send(0, "PUT", "/kv/x", vec![b' '; BODY]).await;
        let is_full = refused.status == 429 && refused.body["error"]["outcome"] == "rejected";
        if !is_full {
            stuck.push(begin().await);
        }
        is_full
    })
    .await;
    let mut grpc = ring.grpc(0).await;
    let put = pb::PutRequest {
        keyspace: "kv".to_owned(),
        key: "y".into(),
        value: vec![b'y'; BODY - 1000].into(),
        ..pb::PutRequest::default()
    };
    let refused = loop {
        match grpc.put(put.clone()).await {
            Ok(_) => stuck.push(begin().await),
            Err(refused) => break annulus_proto::read_status(&refused),
        }
    };
    assert_eq!(refused.code, ErrorCode::Overloaded, "{refused:?}");
    assert_eq!(refused.outcome, Outcome::Rejected);
    assert!(refused.retry_after.is_some());
    // In a batch, a request with a timeout does not wait for room either.
    let request = pb::BatchRequest {
        id: 1,
        request: Some(pb::batch_request::Request::Put(put.clone())),
        timeout_ms: 30_000,
        sent_ms: 0,
    };
    let refused = loop {
        let answers = grpc.batch(futures::stream::iter([request.clone()])).await;
        let answer = answers.unwrap().into_inner().message().await.unwrap();
        match answer.unwrap().response {
            Some(pb::batch_response::Response::Error(refused)) => break refused,
            _ => stuck.push(begin().await),
        }
    };
    assert_eq!(
        (&*refused.code, &*refused.outcome),
        ("overloaded", "rejected")
    );
    drop(stuck);
    crate::cluster::until(async || grpc.put(put.clone()).await.is_ok()).await;
    assert_eq!(ring.get(0, "/kv/x").await.status, 404);
}

/// An empty step takes two bytes on the wire, and more than a hundred in memory until its call ends.
#[tokio::test(flavor = "multi_thread")]
async fn short_calls_with_many_parts_hold_only_so_many_bytes() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_request_bytes = 64 << 20;
    })
    .await;
    let request = pb::UpdateRequest {
        steps: vec![pb::Step::default(); (15 << 20) / size_of::<pb::Step>()],
        ..Default::default()
    };
    let length = u32::try_from(request.encoded_len()).unwrap().to_be_bytes();
    let message = [&[0][..], &length, &request.encode_to_vec()].concat();
    let address = ring.addresses(0).grpc;
    let url = format!("http://{address}/annulus.kv.v1.Types/Update");
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .build_http::<Body>();
    let calls = (0..5).map(|_| {
        let sent = futures::stream::iter([std::io::Result::Ok(message.clone())]);
        let endless = futures::StreamExt::chain(sent, futures::stream::pending());
        let call = http::Request::post(&url).header("content-type", "application/grpc");
        client.request(call.body(Body::from_stream(endless)).unwrap())
    });
    let (first, _, _held) = futures::future::select_all(calls).await;
    let status = tonic::Status::from_header_map(first.unwrap().headers()).unwrap();
    let refused = annulus_proto::read_status(&status);
    assert_eq!(refused.code, ErrorCode::Overloaded, "{refused:?}");
    assert_eq!(refused.outcome, Outcome::Rejected);

    // The others leave 4 MiB. Each member's address repeats the key, so a long one takes 10 MB.
    let members = vec!["a"; 10_000];
    for (kind, change) in [("set", "add"), ("list", "push_right")] {
        let add = async |key: &str| {
            let path = format!("/v1/types/{kind}{key}");
            let update = json!({kind: {change: members}}).to_string();
            ring.send(0, "POST", &path, update).await.status
        };
        assert_eq!(add("short").await, 200);
        until(async || add(&"%F0%9F%94%91".repeat(250)).await == 429).await;
    }
}

/// A node keeps answers in memory while their client does not read them.
#[tokio::test(flavor = "multi_thread")]
async fn clients_that_take_no_answers_hold_only_so_many_bytes() {
    leave_answers_untaken(1).await;
}

/// The last piece of an answer keeps all of it in memory.
#[tokio::test(flavor = "multi_thread")]
async fn clients_that_leave_the_end_of_answers_hold_only_so_many_bytes() {
    // The value in base64, but not what stands around it.
    leave_answers_untaken((1 << 20) / 3 * 4).await;
}

/// Streams of batches have a frame ready each.
#[tokio::test(flavor = "multi_thread")]
async fn batches_whose_answers_are_not_taken_hold_only_so_many_bytes() {
    let ring = with_a_large_value().await;
    let get = pb::GetRequest {
        key: "x".into(),
        ..Default::default()
    };
    let request = pb::BatchRequest {
        id: 1,
        request: Some(pb::batch_request::Request::Get(get)),
        timeout_ms: 0,
        sent_ms: 0,
    };
    let length = u32::try_from(request.encoded_len()).unwrap().to_be_bytes();
    let message = [&[0][..], &length, &request.encode_to_vec()].concat();
    let url = format!(
        "http://{}/annulus.kv.v1.KeyValue/Batch",
        ring.addresses(0).grpc
    );
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(1)
        .build_http::<Body>();
    let mut untaken = Vec::new();
    while ring.get(0, "/kv/x").await.status == 200 {
        let call = http::Request::post(&url).header("content-type", "application/grpc");
        let call = call.body(Body::from(message.clone())).unwrap();
        untaken.push(client.request(call).await.unwrap());
        assert!(untaken.len() <= 64, "no end");
    }
    assert_eq!(ring.get(0, "/kv/small").await.status, 200);
    drop(untaken);
    crate::cluster::until(async || ring.get(0, "/kv/x").await.status == 200).await;
}

/// A control character takes six bytes in JSON.
#[tokio::test(flavor = "multi_thread")]
async fn a_typed_value_counts_with_the_bytes_of_its_json() {
    let ring = with_a_large_value().await;
    let change = json!({"string": {"set": "\0".repeat(100_000)}}).to_string();
    let written = ring.send(0, "POST", "/v1/types/zeros", change).await;
    assert_eq!(written.status, 200, "{written:?}");
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(1)
        .build_http::<Body>();
    let ask = async |path: &str| {
        let call = http::Request::get(format!("http://{}{path}", ring.addresses(0).http));
        let call = call.header("accept", "application/octet-stream");
        let call = call.body(Body::empty()).unwrap();
        client.request(call).await.unwrap()
    };
    // These leave 1 MiB to large answers.
    let mut untaken = Vec::new();
    for _ in 0..47 {
        untaken.push(ask("/kv/x").await);
    }
    let first = ask("/v1/types/zeros").await;
    assert_eq!(first.status(), 200);
    assert_eq!(ask("/v1/types/zeros").await.status(), 429);
    drop((untaken, first));
}

/// Starts a node with the keys `x`, whose value has 1 MiB, and `small`. Answers may take 64 MiB.
async fn with_a_large_value() -> Cluster {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    let large = "x".repeat(1 << 20);
    let written = ring.put_kv(0, "/kv/x", &large, &json!(null)).await;
    assert_eq!(written.status, 201);
    let written = ring.put_kv(0, "/kv/small", "x", &json!(null)).await;
    assert_eq!(written.status, 201);
    ring
}

/// Reads a large value until that is refused, and takes only the first `window` bytes of each answer.
async fn leave_answers_untaken(window: u32) {
    let ring = with_a_large_value().await;
    let url = format!("http://{}/kv/x", ring.addresses(0).http);
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(window)
        .http2_initial_connection_window_size(1 << 30)
        .build_http::<Body>();
    let mut untaken = Vec::new();
    let refused = loop {
        let answer = client.get(url.parse().unwrap()).await.unwrap();
        if answer.status() != 200 {
            break answer;
        }
        untaken.push(answer);
        assert!(untaken.len() <= 64, "no end");
    };
    // A quarter is left to small answers.
    assert_eq!((refused.status().as_u16(), untaken.len()), (429, 48));
    assert_eq!(ring.get(0, "/kv/x").await.code(), "overloaded");
    assert_eq!(ring.get(0, "/kv/small").await.status, 200);
    drop(untaken);
    crate::cluster::until(async || ring.get(0, "/kv/x").await.status == 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_leave_only_so_many_answers_untaken_and_keep_no_probe_out() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(1)
        .build_http::<Body>();
    let ask = async |path: &str| {
        let call = http::Request::get(format!("http://{}{path}", ring.addresses(0).admin));
        client
            .request(call.body(Body::empty()).unwrap())
            .await
            .unwrap()
    };
    let mut untaken = vec![ask("/metrics").await];
    while untaken.last().unwrap().status() == 200 {
        assert!(untaken.len() <= 128, "no end");
        untaken.push(ask("/metrics").await);
    }
    assert_eq!(ask("/livez").await.status(), 200);
    drop(untaken);
    crate::cluster::until(async || ask("/metrics").await.status() == 200).await;

    let (address, mut streams) = (ring.addresses(0).grpc, Vec::new());
    loop {
        let url =
            format!("http://{address}/grpc.reflection.v1.ServerReflection/ServerReflectionInfo");
        let call = http::Request::post(url).header("content-type", "application/grpc");
        let endless = futures::stream::pending::<std::io::Result<Vec<u8>>>();
        let answer = client
            .request(call.body(Body::from_stream(endless)).unwrap())
            .await
            .unwrap();
        if answer.headers().contains_key("grpc-status") {
            break;
        }
        streams.push(answer);
        assert!(streams.len() <= 64, "no end");
    }
    assert_eq!(streams.len(), 64);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_address_has_only_so_many_open_calls_over_all_its_connections() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let url = format!("http://{}/livez", ring.addresses(0).admin);
    let ask = async |calls: usize| {
        let client = Client::builder(TokioExecutor::new())
            .http2_only(true)
            .http2_initial_stream_window_size(1)
            .build_http::<Body>();
        let mut answers = Vec::new();
        for _ in 0..calls {
            answers.push(client.get(url.parse().unwrap()).await.unwrap());
        }
        answers
    };
    let untaken = futures::future::join_all((0..17).map(|_| ask(1_000))).await;
    let answers = untaken.iter().flatten();
    let open = answers.filter(|answer| answer.status() == 200).count();
    assert!((16_000..=16_384).contains(&open), "{open}");
    assert_eq!(plain_http::get(&url).await.unwrap().status(), 200, "HTTP/1");
    drop(untaken);
    crate::cluster::until(async || ask(1).await[0].status() == 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_has_only_so_many_calls_about_health_and_keeps_no_other_out() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let node = Channel::from_shared(format!("http://{}", ring.addresses(0).grpc)).unwrap();
    let mut stranger = HealthClient::new(node.connect().await.unwrap());
    let mut streams = Vec::new();
    let refusal = loop {
        match stranger.watch(HealthCheckRequest::default()).await {
            Ok(stream) => streams.push(stream),
            Err(refusal) => break refusal,
        }
        assert!(streams.len() <= 8, "no end");
    };
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    assert_eq!(streams.len(), 8);
    let mut other = HealthClient::new(node.connect().await.unwrap());
    other.watch(HealthCheckRequest::default()).await.unwrap();
}

/// A short update can have a long answer: the values that its steps came upon.
#[tokio::test(flavor = "multi_thread")]
async fn updates_whose_answers_are_not_taken_hold_only_so_many_bytes() {
    let ring = with_a_large_value().await;
    let set = json!({"string": {"set": "x".repeat(1 << 20)}}).to_string();
    assert_eq!(ring.send(0, "POST", "/v1/types/x", set).await.status, 200);
    let look = pb::Step {
        key: "x".into(),
        change: Some(pb::step::Change::Look(pb::LookAtKey::default())),
        ..Default::default()
    };
    let request = pb::UpdateRequest {
        steps: vec![look; 8],
        ..Default::default()
    };
    let length = u32::try_from(request.encoded_len()).unwrap().to_be_bytes();
    let message = [&[0][..], &length, &request.encode_to_vec()].concat();
    let address = ring.addresses(0).grpc;
    let url = format!("http://{address}/annulus.kv.v1.Types/Update");
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(1)
        .build_http::<Body>();
    let mut untaken = Vec::new();
    let refused = loop {
        let call = http::Request::post(&url).header("content-type", "application/grpc");
        let call = call.body(Body::from(message.clone())).unwrap();
        let answer = client.request(call).await.unwrap();
        if let Some(status) = tonic::Status::from_header_map(answer.headers()) {
            break annulus_proto::read_status(&status);
        }
        untaken.push(answer);
        assert!(untaken.len() <= 8, "no end");
    };
    assert_eq!(refused.code, ErrorCode::Overloaded, "{refused:?}");
    assert_eq!(refused.outcome, Outcome::Rejected);
    let pop = json!({"list": {"pop_left": 8}}).to_string();
    assert_eq!(ring.send(0, "POST", "/v1/types/l", pop).await.status, 429);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_that_has_popped_is_answered_and_holds_the_room_that_is_left() {
    use pb::step::Change;
    let ring = with_a_large_value().await;
    let set = json!({"string": {"set": "x".repeat(1 << 20)}}).to_string();
    assert_eq!(ring.send(0, "POST", "/v1/types/x", set).await.status, 200);
    let step = |key: &'static str, change| pb::Step {
        key: key.into(),
        change: Some(change),
        ..Default::default()
    };
    let looks = |count| vec![step("x", Change::Look(pb::LookAtKey::default())); count];
    let (left, values) = (true, vec!["job".into()]);
    let push = step("{x}l", Change::Push(pb::PushElements { left, values }));
    let pop = step("{x}l", Change::Pop(pb::PopElements { left, most: 1 }));
    let address = ring.addresses(0).grpc;
    let url = format!("http://{address}/annulus.kv.v1.Types/Update");
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(1)
        .build_http::<Body>();
    let mut untaken = Vec::new();
    for steps in [vec![push], looks(32), [vec![pop], looks(20)].concat()] {
        let request = pb::UpdateRequest {
            steps,
            ..Default::default()
        };
        let length = u32::try_from(request.encoded_len()).unwrap().to_be_bytes();
        let message = [&[0][..], &length, &request.encode_to_vec()].concat();
        let call = http::Request::post(&url).header("content-type", "application/grpc");
        let call = call.body(Body::from(message)).unwrap();
        let answer = client.request(call).await.unwrap();
        let refused = tonic::Status::from_header_map(answer.headers());
        assert!(refused.is_none(), "{refused:?}");
        untaken.push(answer);
    }
    let pop = json!({"list": {"pop_left": 1}}).to_string();
    assert_eq!(ring.send(0, "POST", "/v1/types/l", pop).await.status, 429);
    drop(untaken);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_with_the_default_limit_gets_all_that_it_pops() {
    use pb::step::Change;
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let request = |change| pb::UpdateRequest {
        steps: vec![pb::Step {
            key: "l".into(),
            change: Some(change),
            ..Default::default()
        }],
        ..Default::default()
    };
    // Some nodes forward the updates.
    for node in 0..3 {
        let url = format!("http://{}", ring.addresses(node).grpc);
        let mut types = pb::types_client::TypesClient::connect(url).await.unwrap();
        for number in 0..5_u8 {
            let (left, values) = (false, vec![vec![number; 1_000_000].into()]);
            let push = request(Change::Push(pb::PushElements { left, values }));
            types.update(push).await.unwrap();
        }
        for expected in [0..3_u8, 3..5] {
            let (left, most) = (true, 100);
            let pop = request(Change::Pop(pb::PopElements { left, most }));
            let answer = types.update(pop).await.unwrap().into_inner();
            let answers = annulus_replica::types::wire::read_answers(answer);
            let popped = answers[0].members.iter();
            let numbers = popped.map(|it| it.value.as_ref().unwrap().to_bytes()[0]);
            assert_eq!(numbers.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        }
    }
}

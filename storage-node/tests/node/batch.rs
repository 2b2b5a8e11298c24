//! gRPC: single calls through every node, batches, retries.

use std::collections::BTreeMap;

use annulus_node::config::EngineKind;
use annulus_proto::kv::v1 as pb;
use annulus_proto::kv::v1::batch_request::Request;
use annulus_proto::kv::v1::batch_response::Response;
use annulus_proto::model::ErrorCode;
use annulus_proto::read_status;
use futures::StreamExt as _;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;

fn put(key: &str, value: &str) -> pb::PutRequest {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    pb::PutRequest {
        key,
        value,
        ..Default::default()
    }
}

fn get(key: &str) -> pb::GetRequest {
    pb::GetRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

fn delete(key: &str) -> pb::DeleteRequest {
    pb::DeleteRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_serves_every_key() {
    let ring = Cluster::start(4, EngineKind::Rocksdb).await;
    for writer in 0..ring.len() {
        let key = format!("key-{writer}");
        let written = ring.grpc(writer).await.put(put(&key, "v")).await.unwrap();
        let coordinator = written.metadata().get("x-annulus-coordinator").unwrap();
        assert_eq!(coordinator.to_str().unwrap(), format!("node-{writer}"));
        assert_eq!(written.into_inner().version, 0, "siblings have no version");
        for reader in 0..ring.len() {
            let found = ring
                .grpc(reader)
                .await
                .get(get(&key))
                .await
                .unwrap()
                .into_inner();
            assert_eq!(found.values.len(), 1);
            assert_eq!(found.values[0].value, "v");
        }
        let deleter = (writer + 1) % ring.len();
        let deleted = ring.grpc(deleter).await.delete(delete(&key)).await.unwrap();
        assert!(deleted.into_inner().deleted);
        for reader in 0..ring.len() {
            let gone = read_status(&ring.grpc(reader).await.get(get(&key)).await.unwrap_err());
            assert_eq!(gone.code, ErrorCode::NotFound);
            assert!(gone.context.is_some(), "a deleted key has a context");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_write_through_another_node_makes_no_sibling() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let request_id = Some(pb::RequestId {
        client: 7,
        sequence: 1,
    });
    for node in 0..ring.len() {
        let write = pb::PutRequest {
            request_id,
            ..put("x", "once")
        };
        ring.grpc(node).await.put(write).await.unwrap();
    }
    let found = ring.grpc(0).await.get(get("x")).await.unwrap().into_inner();
    assert_eq!(found.values.len(), 1, "{found:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_answers_each_request_by_its_id() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let mut client = ring.grpc(1).await;
    let requests = |kind: fn(&str) -> Request| {
        let requests = (0..500).map(move |id| pb::BatchRequest {
            id,
            request: Some(kind(&format!("k{id}"))),
            timeout_ms: 0,
            sent_ms: 0,
        });
        futures::stream::iter(requests)
    };
    let mut answered = async |kind| -> BTreeMap<u64, Response> {
        let is_overloaded = |answer: &Response| matches!(answer, Response::Error(error) if error.code == "overloaded");
        loop {
            let mut answers = client.batch(requests(kind)).await.unwrap().into_inner();
            let mut found = BTreeMap::new();
            while let Some(answer) = answers.message().await.unwrap() {
                found.insert(answer.id, answer.response.unwrap());
            }
            // A busy machine may refuse some, which means that they had no effect.
            if !found.values().any(is_overloaded) {
                break found;
            }
        }
    };
    let written = answered(|key| Request::Put(put(key, key))).await;
    assert_eq!(written.len(), 500);
    assert!(
        written
            .values()
            .all(|answer| matches!(answer, Response::Put(_))),
        "{written:?}"
    );
    let read = answered(|key| Request::Get(get(key))).await;
    for (id, answer) in read {
        let Response::Get(found) = answer else {
            panic!("{answer:?}")
        };
        assert_eq!(found.values[0].value, format!("k{id}"));
    }
    let deleted = answered(|key| Request::Delete(delete(key))).await;
    assert!(
        deleted
            .values()
            .all(|answer| matches!(answer, Response::Delete(_)))
    );
    let absent = answered(|key| Request::Get(get(key))).await;
    for answer in absent.into_values() {
        let Response::Error(error) = answer else {
            panic!("{answer:?}")
        };
        assert_eq!((&*error.code, &*error.outcome), ("not_found", "rejected"));
        assert!(!error.context.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_request_of_a_batch_spoils_no_other() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let requests = [
        None,
        Some(Request::Put(put("", "v"))),
        Some(Request::Put(put("k", "v"))),
    ];
    let requests = (0..).zip(requests).map(|(id, request)| pb::BatchRequest {
        id,
        request,
        timeout_ms: 0,
        sent_ms: 0,
    });
    let requests: Vec<_> = requests.collect();
    let mut client = ring.grpc(0).await;
    let answers = client.batch(futures::stream::iter(requests)).await.unwrap();
    let mut answers = answers.into_inner();
    let mut found = BTreeMap::new();
    while let Some(answer) = answers.message().await.unwrap() {
        found.insert(answer.id, answer.response.unwrap());
    }
    for id in [0, 1] {
        let Response::Error(error) = &found[&id] else {
            panic!("{found:?}")
        };
        assert_eq!(error.code, "invalid_argument");
    }
    assert!(matches!(found[&2], Response::Put(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_writes_can_build_up_on_a_key_can_be_read_by_standard_clients() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let mut client = ring.grpc(0).await;
    let large = "x".repeat(1 << 20);
    for _ in 0..3 {
        client.put(put("large", &large)).await.unwrap();
    }
    let refused = client.put(put("large", &large)).await.unwrap_err();
    assert_eq!(read_status(&refused).code, ErrorCode::Conflict);
    client.put(put("small", "v")).await.unwrap();
    // The client accepts messages of up to 4 MiB, which is the default.
    let found = client.get(get("large")).await.unwrap().into_inner();
    assert_eq!(found.values.len(), 3);
    let requests = (0..).zip(["large", "small"]);
    let requests: Vec<_> = requests
        .map(|(id, key)| pb::BatchRequest {
            id,
            request: Some(Request::Get(get(key))),
            timeout_ms: 0,
            sent_ms: 0,
        })
        .collect();
    let answers = client.batch(futures::stream::iter(requests)).await.unwrap();
    let mut answers = answers.into_inner();
    for _ in 0..2 {
        let answer = answers.message().await.unwrap().unwrap();
        assert!(matches!(answer.response, Some(Response::Get(_))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_of_a_batch_keep_their_timeouts() {
    let ring = Cluster::start(3, EngineKind::Rocksdb).await;
    let requests = (0..200).map(|id| pb::BatchRequest {
        id,
        request: Some(Request::Put(put(&format!("k{id}"), "v"))),
        timeout_ms: 1,
        sent_ms: 0,
    });
    let mut client = ring.grpc(0).await;
    let answers = client.batch(futures::stream::iter(requests)).await.unwrap();
    let (mut answers, mut late) = (answers.into_inner(), 0);
    while let Some(answer) = answers.message().await.unwrap() {
        late +=
            u32::from(matches!(answer.response, Some(Response::Error(it)) if it.code == "timeout"));
    }
    assert!(
        late > 0,
        "200 writes on two disks take more than a millisecond"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compressed_batch_is_refused_before_anything_is_read() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let mut call = tonic::Request::new(futures::stream::pending());
    let gzip = "gzip".parse().unwrap();
    call.metadata_mut().insert("grpc-encoding", gzip);
    let refused = ring.grpc(0).await.batch(call).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::Unimplemented);
    let accepted = refused.metadata().get("grpc-accept-encoding");
    assert_eq!(accepted.unwrap(), "identity");
}

/// Each stream may hold a window of flow control that the node has not read.
#[tokio::test(flavor = "multi_thread")]
async fn all_connections_together_have_only_so_many_batch_streams() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let end = CancellationToken::new();
    let idle = || {
        let ended = end.clone().cancelled_owned();
        futures::stream::pending::<pb::BatchRequest>().take_until(ended)
    };
    let (mut first, mut second) = (ring.grpc(0).await, ring.grpc(0).await);
    let mut open = Vec::new();
    for _ in 0..512 {
        open.push(first.batch(idle()).await.unwrap().into_inner());
    }
    let refused = read_status(&second.batch(idle()).await.unwrap_err());
    assert_eq!(refused.code, ErrorCode::Overloaded, "{refused:?}");
    second.put(put("alone", "v")).await.unwrap();

    let url = format!("http://{}/metrics", ring.addresses(0).admin);
    let scraped = ring.http.get(url).send().await.unwrap();
    let metrics = scraped.text().await.unwrap();
    for line in [
        "annulus_node_batch_streams 512",
        "annulus_node_batch_streams_refused_total 1",
        "annulus_node_requests_overloaded_total 0",
    ] {
        assert!(metrics.lines().any(|it| it == line), "{line}");
    }

    end.cancel();
    assert!(open[0].message().await.unwrap().is_none());
    second.batch(idle()).await.unwrap();
}

/// Returns a frame of HTTP/2.
pub(crate) fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
}

/// Each unread frame keeps its receive buffer, though flow control counts only five bytes of it.
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_ends_that_fills_a_stalled_batch_with_tiny_frames() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_request_bytes = 64 << 20;
    })
    .await;
    let no_window = frame(4, 0, 0, &[0, 4, 0, 0, 0, 0]);
    // In HPACK: POST, http, the host, the path and the content type.
    let head =
        b"\x83\x86\x01\x01a\x04\x1d/annulus.kv.v1.KeyValue/Batch\x0f\x10\x10application/grpc";
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let opening = [preface, no_window, frame(1, 4, 1, head)].concat();
    let mut hostile = TcpStream::connect(ring.addresses(0).grpc).await.unwrap();
    hostile.write_all(&opening).await.unwrap();

    // An empty request, and a frame of an unknown kind that fills the buffer.
    let filled = [frame(0, 0, 1, &[0; 5]), frame(255, 0, 0, &vec![0; 16_000])].concat();
    let mut sent = 0;
    while hostile.write_all(&filled).await.is_ok() {
        sent += filled.len();
        assert!(sent < 160 << 20, "no end");
    }
    assert!(sent > 16 << 20, "ended after only {sent} bytes");
    ring.grpc(0).await.put(put("k", "v")).await.unwrap();
}

//! Requests that are refused before their body is read: the client must still get the answer, and be able to continue.

use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;

use annulus_node::config::EngineKind;
use annulus_proto::model::{ErrorCode, Outcome};
use axum::body::Body;
use axum::http::Request;
use futures::{StreamExt as _, stream};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::cluster::{Cluster, SOON};

/// A client that sends its whole request before it reads the answer, over one connection.
pub(crate) struct WritesFirst(TcpStream);

impl WritesFirst {
    pub(crate) async fn connect(address: SocketAddr) -> Self {
        Self(TcpStream::connect(address).await.unwrap())
    }

    /// Sends a request. Returns the answer's status and body.
    pub(crate) async fn send(&mut self, method: &str, path: &str, body: &[u8]) -> (u16, Vec<u8>) {
        let length = body.len();
        let head =
            format!("{method} {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n");
        self.0.write_all(head.as_bytes()).await.unwrap();
        self.0.write_all(body).await.expect("all is taken");
        timeout(SOON, self.read()).await.expect("an answer comes")
    }

    async fn read(&mut self) -> (u16, Vec<u8>) {
        let mut answer = Vec::new();
        loop {
            let read = self.0.read_buf(&mut answer).await.unwrap();
            assert_ne!(read, 0, "closed without an answer");
            let Some(end) = answer.windows(4).position(|four| four == b"\r\n\r\n") else {
                continue;
            };
            let head = String::from_utf8_lossy(&answer[..end]).to_lowercase();
            let length = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: "));
            let body = &answer[end + 4..];
            if body.len() == length.map_or(0, |length| length.parse().unwrap()) {
                return (head[9..12].parse().unwrap(), body.to_vec());
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_that_announces_too_much_is_not_waited_for() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let mut client = WritesFirst::connect(ring.addresses(0).http).await;
    let request = b"PUT /kv/k HTTP/1.1\r\nhost: a\r\ncontent-length: 10000000000\r\n\r\n{";
    client.0.write_all(request).await.unwrap();
    assert_eq!(client.read().await.0, 413);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_refusal_reaches_a_client_that_writes_first() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let (http, admin) = (ring.addresses(0).http, ring.addresses(0).admin);
    let long_key = format!("/kv/{}", "a".repeat(257));
    let body = vec![b' '; 1 << 20];
    for (address, method, path, status) in [
        (http, "PUT", "/kv/x?w=most", 400),
        (http, "PUT", &*long_key, 400),
        (http, "PUT", "/v1/keyspaces/unknown/kv/x", 400),
        (http, "PUT", "/nothing", 404),
        (http, "POST", "/kv/x", 405),
        (http, "GET", "/kv/x", 404),
        (admin, "PUT", "/nothing", 404),
        (admin, "PUT", "/livez", 405),
    ] {
        let mut client = WritesFirst::connect(address).await;
        for _ in 0..10 {
            let (answered, _) = client.send(method, path, &body).await;
            assert_eq!(answered, status, "{method} {path}");
            let (answered, _) = client.send(method, path, b"{}").await;
            assert_eq!(answered, status, "{method} {path}, after a small body");
        }
    }
}

/// Sends the beginning of an empty gRPC message, and the rest after `pause`. Returns the answer's status if it is an
/// error.
async fn call_slowly(
    url: String,
    pause: impl Future<Output = ()> + Send + 'static,
) -> Option<tonic::Status> {
    let begun = stream::iter([Ok::<_, Infallible>(vec![0, 0, 0, 0])]);
    let rest = stream::once(async move {
        pause.await;
        Ok(vec![0])
    });
    let call = Request::post(url)
        .header("content-type", "application/grpc")
        .body(Body::from_stream(begun.chain(rest)))
        .unwrap();
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .build_http();
    let answer = timeout(SOON, client.request(call)).await;
    let answer = answer.expect("it is answered").unwrap();
    tonic::Status::from_header_map(answer.headers())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_message_that_does_not_arrive_is_given_up_unless_it_restores_copies() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.body_read_timeout = Duration::from_millis(200);
    })
    .await;
    let (release, released) = oneshot::channel::<()>();
    let admin = ring.addresses(0).admin;
    let merge = format!("http://{admin}/annulus.admin.v1.Copies/MergeStates");
    let merged = tokio::spawn(call_slowly(merge, async {
        let _ = released.await; // the test may have failed
    }));
    let grpc = ring.addresses(0).grpc;
    // The second one surely begins later than the restore.
    for _ in 0..2 {
        let put = format!("http://{grpc}/annulus.kv.v1.KeyValue/Put");
        let status = call_slowly(put, pending()).await.unwrap();
        let error = annulus_proto::read_status(&status);
        let expected = (ErrorCode::Timeout, Outcome::Rejected);
        assert_eq!((error.code, error.outcome), expected, "{error:?}");
    }
    let _ = release.send(()); // it may have been given up
    let refused = merged.await.unwrap();
    let refused = refused.map(|status| annulus_proto::read_status(&status).code);
    assert_ne!(refused, Some(ErrorCode::Timeout));
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::too_many_lines, reason = "a table, one row per mistake")]
async fn what_is_not_honoured_is_refused_and_changes_nothing() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let first = ring.put_kv(0, "/kv/k", "a", &json!(null)).await;
    assert_eq!(ring.put_kv(0, "/kv/k", "b", &json!(null)).await.status, 201);
    let data = json!({"value": 1}).to_string();
    assert_eq!(
        ring.send(0, "PUT", "/v1/data/q", data.clone()).await.status,
        200
    );
    let context = first.context().to_string();
    let context = utf8_percent_encode(&context, NON_ALPHANUMERIC);
    let kv = json!({"value": "eA=="}).to_string();
    for (method, path, headers, body, status, named) in [
        (
            "DELETE",
            &*format!("/kv/k?context={context}"),
            None,
            "",
            400,
            "context belongs in the body",
        ),
        (
            "PUT",
            "/v1/data/q?ttl=2",
            None,
            &*data,
            400,
            "ttl belongs in the body",
        ),
        ("GET", "/kv/k?R=1", None, "", 400, "\"R\""),
        (
            "PUT",
            "/v1/data/q",
            None,
            r#"{"value":5,"tttl":60}"#,
            400,
            "`tttl`",
        ),
        (
            "PUT",
            "/v1/data/q",
            None,
            r#"{"value":5,"context":{}}"#,
            400,
            "`context`",
        ),
        (
            "PUT",
            "/v1/data/q",
            None,
            r#"{"name":"Ann"}"#,
            400,
            r#"{"value": "#,
        ),
        (
            "PUT",
            "/v1/data/q",
            None,
            "\u{feff}{\"value\":5}",
            400,
            "byte order mark",
        ),
        (
            "PUT",
            "/kv/k",
            None,
            r#"["eA==",null,null]"#,
            400,
            "not a JSON object",
        ),
        (
            "PUT",
            "/kv/k",
            None,
            r#"{"value":"eA==","context":7}"#,
            400,
            "context",
        ),
        ("DELETE", "/kv/k", None, r#"{"contxt":{}}"#, 400, "`contxt`"),
        (
            "DELETE",
            "/v1/data/q",
            None,
            r#"{"context":{}}"#,
            400,
            "`context`",
        ),
        (
            "PUT",
            "/v1/data/q",
            Some(("if-none-match", "*")),
            &data,
            400,
            "if-none-match",
        ),
        (
            "PUT",
            "/kv/k",
            Some(("if-match", "\"1\"")),
            &kv,
            400,
            "if-match",
        ),
        (
            "DELETE",
            "/kv/k",
            Some(("if-match", "\"1\"")),
            "",
            400,
            "if-match",
        ),
        (
            "PUT",
            "/kv/k",
            Some(("content-range", "bytes 0-1/2")),
            &kv,
            400,
            "content-range",
        ),
        (
            "PUT",
            "/kv/k",
            Some(("content-encoding", "gzip")),
            &kv,
            415,
            "gzip",
        ),
    ] {
        let url = format!("http://{}{path}", ring.addresses(0).http);
        let request = ring.http.request(method.parse().unwrap(), url);
        let request = match headers {
            Some((name, value)) => request.header(name, value),
            None => request,
        };
        let answer = request.body(body.to_owned()).send().await.unwrap();
        let case = format!("{method} {path} {headers:?} {body}");
        assert_eq!(answer.status(), status, "{case}");
        let answer: Value = answer.json().await.unwrap();
        assert_eq!(answer["error"]["outcome"], "rejected", "{case}");
        let message = answer["error"]["message"].as_str().unwrap();
        assert!(message.contains(named), "{case}: {message}");
        assert!(!message.contains("struct"), "{case}: {message}");
    }
    assert_eq!(ring.get(0, "/kv/k").await.values(), ["a", "b"]);
    assert_eq!(ring.get(0, "/v1/data/q").await.body["value"], 1);
}

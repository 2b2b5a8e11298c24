use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use annulus_cluster::net::{Network, Resolver};
use annulus_tls::{Authority, Certificates, Credentials, Identity, Lifetime, Pem, Subject, Target};
use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::routing::get;
use futures::stream::{self, StreamExt as _};
use http::{Request, StatusCode};
use http_body_util::BodyExt as _;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::config::Limits;
use crate::telemetry::Metrics;
use annulus_edge::listener::{Door, Listener, Protocol, Stop};

const SOON: Duration = Duration::from_secs(10);
/// Bytes of an answer that is larger than the system's buffers for a client that does not read.
const LARGE: usize = 64 << 20;
/// First bytes of a client of HTTP/2.
const OPENING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

struct Served {
    address: std::net::SocketAddr,
    stop: Stop,
    ended: JoinHandle<()>,
}

async fn serve(limits: Limits) -> Served {
    let router = Router::new()
        .route("/", get(async || "here"))
        .route("/large", get(async || vec![b'x'; LARGE]))
        .fallback(async || StatusCode::BAD_REQUEST);
    serve_router(router, limits).await
}

async fn serve_router(router: Router, limits: Limits) -> Served {
    serve_as(Protocol::Http, router, limits).await
}

async fn serve_as(protocol: Protocol, router: Router, limits: Limits) -> Served {
    serve_behind(Door::Open, protocol, router, limits).await
}

async fn serve_behind(door: Door, protocol: Protocol, router: Router, limits: Limits) -> Served {
    let address = "127.0.0.1:0".parse().unwrap();
    let network = Network::System(Resolver::default());
    let listener = Listener::bind(&network, "test", address, protocol);
    let listener = listener.await.unwrap().behind(door);
    let address = listener.address();
    let metrics = Metrics::complete(Metrics::registry(), "/".as_ref()).requests;
    let stop = Stop::default();
    let ended = tokio::spawn(super::serve(
        listener,
        router,
        limits,
        metrics,
        stop.clone(),
    ));
    Served {
        address,
        stop,
        ended,
    }
}

async fn ask(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) {
    stream
        .write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n")
        .await
        .unwrap();
    stream.flush().await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"here") {
        assert_ne!(
            stream.read_buf(&mut answer).await.unwrap(),
            0,
            "closed before the answer"
        );
    }
}

/// Reads until the other side closes. A reset is an end too: the kernel sends one if bytes were left unread.
async fn rest(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut bytes = Vec::new();
    let _ = timeout(SOON, stream.read_to_end(&mut bytes))
        .await
        .expect("it is closed");
    String::from_utf8_lossy(&bytes).into_owned()
}

#[tokio::test]
async fn a_connection_too_many_is_told_so_and_the_others_live_on() {
    let served = serve(Limits {
        max_connections: 1,
        ..Limits::default()
    })
    .await;
    let mut first = TcpStream::connect(served.address).await.unwrap();
    ask(&mut first).await;
    let mut second = TcpStream::connect(served.address).await.unwrap();
    let refusal = rest(&mut second).await;
    assert!(refusal.starts_with("HTTP/1.1 429 "), "{refusal}");
    let (head, body) = refusal.split_once("\r\n\r\n").unwrap();
    assert!(
        head.contains(&format!("content-length: {}", body.len())),
        "{refusal}"
    );
    let body: serde_json::Value = serde_json::from_str(body).unwrap();
    assert_eq!(body["error"]["code"], "overloaded");
    ask(&mut first).await;
}

/// Writes the whole request before it reads, as many clients do; then reads to the end.
async fn write_then_read(stream: &mut TcpStream, head: &str, body: &[u8]) -> String {
    let written = async {
        stream.write_all(head.as_bytes()).await?;
        stream.write_all(body).await
    };
    written.await.expect("all is taken");
    let mut answer = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&answer).into_owned();
        if text.contains("\r\n\r\n") {
            return text;
        }
        let read = timeout(SOON, stream.read_buf(&mut answer)).await;
        assert_ne!(read.unwrap().unwrap(), 0, "closed without an answer");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_before_the_body_is_read_reaches_who_writes_first() {
    let served = serve(Limits::default()).await;
    let mut stream = TcpStream::connect(served.address).await.unwrap();
    let body = vec![b'x'; 1 << 20];
    let head = format!(
        "PUT /no HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    for _ in 0..50 {
        let answer = write_then_read(&mut stream, &head, &body).await;
        assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
        assert!(!answer.contains("connection: close"), "{answer}");
    }
    let chunked = "PUT /no HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n";
    write_then_read(&mut stream, chunked, b"2\r\n{}\r\n0\r\n\r\n").await;
    ask(&mut stream).await;
}

/// Some clients treat an early end of their request as a failure.
#[tokio::test(flavor = "multi_thread")]
async fn over_http2_too_the_body_is_taken_before_the_answer() {
    const PIECES: usize = 512;
    let served = serve(Limits::default()).await;
    let sent = Arc::new(AtomicUsize::new(0));
    let count = sent.clone();
    let pieces = futures::stream::iter(0..PIECES).map(move |_| {
        count.fetch_add(1, Ordering::Relaxed);
        Ok::<_, Infallible>(vec![b'x'; 64 << 10])
    });
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .build_http();
    let request = Request::put(format!("http://{}/no", served.address));
    let request = request.body(Body::from_stream(pieces)).unwrap();
    let answer = timeout(SOON, client.request(request)).await.unwrap();
    assert_eq!(answer.unwrap().status(), StatusCode::BAD_REQUEST);
    assert_eq!(sent.load(Ordering::Relaxed), PIECES);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_that_is_too_long_to_be_thrown_away_first_ends_the_connection_in_order() {
    let served = serve(Limits::default()).await;
    let body = vec![b'x'; 40 << 20];
    for _ in 0..5 {
        let mut stream = TcpStream::connect(served.address).await.unwrap();
        let length = body.len();
        let head = format!("PUT /no HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n");
        let answer = write_then_read(&mut stream, &head, &body).await;
        assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
        assert!(answer.contains("connection: close"), "{answer}");
    }
}

#[tokio::test]
async fn who_waits_for_leave_to_send_a_body_is_answered_at_once() {
    let served = serve(Limits::default()).await;
    let mut stream = TcpStream::connect(served.address).await.unwrap();
    let head = "PUT /no HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 9\r\n\r\n";
    let answer = write_then_read(&mut stream, head, b"").await;
    assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
    assert!(answer.contains("connection: close"), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_connection_is_told_so_also_when_it_writes_first() {
    let limits = Limits {
        max_connections: 1,
        ..Limits::default()
    };
    let served = serve(limits).await;
    let mut first = TcpStream::connect(served.address).await.unwrap();
    ask(&mut first).await;
    let body = vec![b'x'; 1 << 20];
    let head = format!(
        "PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    for _ in 0..20 {
        let mut stream = TcpStream::connect(served.address).await.unwrap();
        let answer = write_then_read(&mut stream, &head, &body).await;
        assert!(answer.starts_with("HTTP/1.1 429 "), "{answer}");
    }
}

#[tokio::test]
async fn a_head_that_is_too_long_is_answered() {
    let served = serve(Limits::default()).await;
    let mut stream = TcpStream::connect(served.address).await.unwrap();
    let head = format!("GET / HTTP/1.1\r\nhost: {}\r\n\r\n", "a".repeat(300 << 10));
    let answer = write_then_read(&mut stream, &head, b"").await;
    assert!(answer.starts_with("HTTP/1.1 431 "), "{answer}");
}

#[tokio::test]
async fn a_connection_that_does_not_begin_or_stops_in_a_head_is_closed() {
    let limits = Limits {
        header_read_timeout: Duration::from_millis(50),
        ..Limits::default()
    };
    let served = serve(limits).await;
    let preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    for beginning in ["", "P", "GET / HTT", &preface[..20], preface] {
        let mut silent = TcpStream::connect(served.address).await.unwrap();
        silent.write_all(beginning.as_bytes()).await.unwrap();
        rest(&mut silent).await;
    }
    let mut later = TcpStream::connect(served.address).await.unwrap();
    ask(&mut later).await;
    later.write_all(b"GET / HTT").await.unwrap();
    rest(&mut later).await;
}

#[tokio::test]
async fn an_idle_connection_lives_longer_than_a_head_may_take() {
    let limits = Limits {
        header_read_timeout: Duration::from_millis(50),
        idle_timeout: Duration::from_millis(1500),
        ..Limits::default()
    };
    let served = serve(limits).await;
    let mut idle = TcpStream::connect(served.address).await.unwrap();
    ask(&mut idle).await;
    tokio::time::sleep(Duration::from_millis(500)).await; // longer than a head may take
    ask(&mut idle).await;
    assert_eq!(rest(&mut idle).await, "");
}

#[tokio::test]
async fn another_node_is_cut_where_it_has_no_stream_and_nowhere_else() {
    let limits = Limits {
        idle_timeout: Duration::from_millis(200),
        ..Limits::default()
    };
    let endless = async || {
        let first = stream::iter([Ok::<_, Infallible>("here")]);
        Body::from_stream(first.chain(stream::pending()))
    };
    let router = Router::new().route("/", get(endless));
    let served = serve_as(Protocol::Peer, router, limits).await;
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .build_http();
    let request = Request::get(format!("http://{}/", served.address));
    let answer = client.request(request.body(Body::empty()).unwrap());
    let mut answer = timeout(SOON, answer).await.unwrap().unwrap().into_body();
    assert!(answer.frame().await.unwrap().is_ok());

    let mut idle = TcpStream::connect(served.address).await.unwrap();
    idle.write_all(OPENING).await.unwrap();
    rest(&mut idle).await;
    let more = timeout(Duration::from_millis(300), answer.frame()).await;
    assert!(more.is_err(), "the stream has not ended: {more:?}");
}

/// Returns a frame of HTTP/2.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let head = [0, 0, u8::try_from(payload.len()).unwrap(), kind, flags];
    [&head[..], &stream.to_be_bytes()[..], payload].concat()
}

/// Returns the frame that asks for `/`, and announces a body or none.
fn head(stream: u32, has_body: bool) -> Vec<u8> {
    frame(
        1,
        if has_body { 4 } else { 5 },
        stream,
        b"\x82\x86\x84\x01\x01a",
    )
}

/// Checks that a request is answered which follows these frames on a new connection.
async fn is_answered_after(frames: &[u8], served: &Served) {
    let mut stream = TcpStream::connect(served.address).await.unwrap();
    let last = head(1_000_001, false);
    let all = [OPENING, frames, &last[..]].concat();
    stream.write_all(&all).await.unwrap();
    let answer = frame(0, 1, 1_000_001, b"here");
    let mut got = Vec::new();
    while !got.windows(answer.len()).any(|it| it == answer.as_slice()) {
        let read = timeout(SOON, stream.read_buf(&mut got)).await.unwrap();
        let is_open = read.is_ok_and(|bytes| bytes > 0);
        assert!(is_open, "{:?}", String::from_utf8_lossy(&got));
    }
}

/// A node finds these frames after a pause that was longer than its client's timeout.
#[tokio::test]
async fn requests_that_were_cancelled_before_they_were_read_end_no_others() {
    let router = Router::new().route("/", get(async || "here"));
    let served = serve_as(Protocol::Grpc, router, Limits::default()).await;
    let cancel = |stream| frame(3, 0, stream, &8_u32.to_be_bytes());
    let frames: Vec<u8> = (1..200_u32)
        .step_by(2)
        .flat_map(|stream| [head(stream, false), cancel(stream)].concat())
        .collect();
    is_answered_after(&frames, &served).await;
}

/// `docs/api/grpc.md` allows the batches of a connection this many requests without an answer.
#[tokio::test]
async fn sixteen_thousand_small_frames_may_wait_unread() {
    let leave_unread = async |request: Request<Body>| {
        if !request.body().is_end_stream() {
            std::future::pending::<()>().await;
        }
        drop(request);
        "here"
    };
    let router = Router::new().route("/", get(leave_unread));
    let served = serve_as(Protocol::Grpc, router, Limits::default()).await;
    let frames = [head(1, true), frame(0, 0, 1, b"x").repeat(16_000)].concat();
    is_answered_after(&frames, &served).await;
}

#[tokio::test]
async fn a_client_that_takes_no_answer_is_cut() {
    let limits = Limits {
        answer_timeout: Duration::from_millis(200),
        ..Limits::default()
    };
    let served = serve(limits).await;
    let mut stream = TcpStream::connect(served.address).await.unwrap();
    let request = b"GET /large HTTP/1.1\r\nhost: a\r\n\r\n";
    stream.write_all(request).await.unwrap();
    served.stop.drain.cancel();
    // Nothing is read until the node has given it up.
    timeout(SOON, served.ended).await.unwrap().unwrap();
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;
    assert!(answer.len() < LARGE, "{} bytes", answer.len());
}

#[tokio::test]
async fn draining_closes_idle_connections_and_the_socket() {
    let served = serve(Limits::default()).await;
    let mut idle = TcpStream::connect(served.address).await.unwrap();
    ask(&mut idle).await;
    let mut silent = TcpStream::connect(served.address).await.unwrap();
    ask(&mut idle).await;
    served.stop.drain.cancel();
    assert_eq!(rest(&mut idle).await, "");
    assert_eq!(rest(&mut silent).await, "");
    timeout(SOON, served.ended).await.unwrap().unwrap();
    assert!(TcpStream::connect(served.address).await.is_err());
}

#[tokio::test]
async fn aborting_cuts_connections_that_do_not_end() {
    let served = serve(Limits::default()).await;
    let mut stuck = TcpStream::connect(served.address).await.unwrap();
    ask(&mut stuck).await;
    stuck.write_all(b"GET / HTTP/1.1\r\nhost:").await.unwrap();
    served.stop.abort.cancel();
    rest(&mut stuck).await;
    served.stop.drain.cancel();
    timeout(SOON, served.ended).await.unwrap().unwrap();
}

/// A period that includes the present for a long time to come.
const ALWAYS: Lifetime = Lifetime {
    from: Duration::ZERO,
    until: Duration::from_secs(4_000_000_000),
};

/// Returns a certificate that `authority` signed for this identity, for somebody who trusts the given authorities.
fn issue(authority: &Authority, identity: &str, trusted: &str) -> Pem {
    let subject = Subject {
        identity: Identity::parse(identity).unwrap(),
        hosts: vec!["127.0.0.1".to_owned()],
    };
    let issued = authority.issue(&subject, ALWAYS).unwrap();
    Pem {
        certificate: issued.certificate.into_bytes(),
        key: issued.key.into_bytes(),
        authorities: trusted.as_bytes().to_vec(),
    }
}

fn write(directory: &Path, pem: &Pem) {
    std::fs::write(directory.join("tls.crt"), &pem.certificate).unwrap();
    std::fs::write(directory.join("tls.key"), &pem.key).unwrap();
    std::fs::write(directory.join("ca.crt"), &pem.authorities).unwrap();
}

#[tokio::test]
async fn a_connection_ends_once_the_authority_behind_its_caller_is_not_trusted() {
    ends_with_the_authority(Door::Anybody, "annulus://c/operator").await;
}

#[tokio::test]
async fn a_nodes_certificate_counts_at_a_port_for_clients_only_as_long_as_its_authority() {
    let for_clients = |certificates| Door::Clients(Some(certificates), None);
    ends_with_the_authority(for_clients, "annulus://c/node/b").await;
}

/// Checks that a caller with this identity loses its connection once its authority is not trusted, and no sooner.
async fn ends_with_the_authority(door: fn(Certificates) -> Door, caller: &str) {
    let [(old, of_old), (new, of_new)] = [(); 2].map(|()| Authority::make("test", ALWAYS).unwrap());
    let both = format!("{}{}", of_old.certificate, of_new.certificate);
    let (directory, node) = (tempfile::tempdir().unwrap(), "annulus://c/node/a");
    write(directory.path(), &issue(&new, node, &both));
    let certificates = Certificates::open(directory.path()).await.unwrap();
    let door = door(certificates.clone());
    let router = Router::new().route("/", get(async || "here"));
    let served = serve_behind(door, Protocol::Http, router, Limits::default()).await;
    let connect = async |authority: &Authority| {
        let shown = Credentials::read(&issue(authority, caller, &both)).unwrap();
        let target = Target {
            address: served.address.to_string(),
            host: None,
            identity: None,
        };
        shown.dialer().dial(&target).await.unwrap()
    };
    let (mut before, mut after) = (connect(&old).await, connect(&new).await);

    write(directory.path(), &issue(&new, node, &both));
    assert!(certificates.refresh().await.unwrap());
    ask(&mut before).await;
    write(directory.path(), &issue(&new, node, &of_new.certificate));
    assert!(certificates.refresh().await.unwrap());
    assert_eq!(rest(&mut before).await, "");
    ask(&mut after).await;
}

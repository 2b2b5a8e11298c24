//! Requests to nodes without the client library, which would hide failures by trying again.

use std::time::Duration;

use annulus_client::Login;
use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use annulus_proto::kv::v1::{GetRequest, PutRequest};
use annulus_proto::peer::v1::peer_client::PeerClient;
use annulus_proto::peer::v1::{self as peer, Hello, RequestFrame, reply, request};
use annulus_proto::ring::v1::Placement;
use annulus_tls::{Dialer, Target};
use axum::body::{Body, to_bytes};
use axum::http::{Method, Request, Response};
use bytes::Bytes;
use futures::stream;
use prost::Message as _;
use prost_types::FileDescriptorSet;
use tokio::time::timeout;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tower::ServiceExt as _;

use crate::dev_process::PATIENCE;

/// Timeout of reads and writes: the longest one that nodes allow, because the machine may be busy.
const REQUEST_WITHIN: Duration = Duration::from_secs(30);

const POLL_EVERY: Duration = Duration::from_millis(100);

/// Waits for a condition.
pub(crate) async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    soon(what, async {
        while !holds().await {
            tokio::time::sleep(POLL_EVERY).await; // paced: between two looks
        }
    })
    .await;
}

/// Waits for a future, with the usual timeout.
pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    let ended = timeout(PATIENCE, future).await;
    ended.unwrap_or_else(|_| panic!("not within {PATIENCE:?}: {what}"))
}

pub(crate) fn endpoint(address: &str) -> Endpoint {
    Endpoint::from_shared(format!("http://{address}")).unwrap()
}

pub(crate) fn target(address: &str) -> Target {
    Target {
        address: address.to_owned(),
        host: None,
        identity: None,
    }
}

/// Returns an encrypted channel, which connects at the first request.
pub(crate) fn channel(dialer: &Dialer, address: &str) -> Channel {
    dialer.connect_lazy(&endpoint(address), target(address))
}

/// Returns a channel without encryption, which connects at the first request.
pub(crate) fn plain(address: &str) -> Channel {
    endpoint(address).connect_lazy()
}

/// Returns a gRPC request with a login.
pub(crate) fn by<T>(login: &Login, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    login.put_on(request.metadata_mut());
    request.set_timeout(REQUEST_WITHIN);
    request
}

/// Returns a write of a key in the keyspace `kv`.
pub(crate) fn put_of(key: &str, value: impl Into<Bytes>) -> PutRequest {
    PutRequest {
        keyspace: "kv".to_owned(),
        key: key.to_owned().into(),
        value: value.into(),
        ..PutRequest::default()
    }
}

pub(crate) async fn put(channel: &Channel, login: &Login, put: PutRequest) -> Result<(), Status> {
    let mut client = KeyValueClient::new(channel.clone());
    client.put(by(login, put)).await.map(drop)
}

/// Reads the first value of a key in the keyspace `kv`.
pub(crate) async fn get(channel: &Channel, login: &Login, key: &str) -> Result<Bytes, Status> {
    let get = GetRequest {
        keyspace: "kv".to_owned(),
        key: key.to_owned().into(),
        ..GetRequest::default()
    };
    let mut client = KeyValueClient::new(channel.clone());
    let found = client.get(by(login, get)).await?;
    Ok(found.into_inner().values.remove(0).value)
}

/// Sends a request over HTTP/2, and returns once the head of the answer has come; `None` if none comes. A `POST` is a
/// gRPC call.
pub(crate) async fn http(
    channel: &Channel,
    login: Option<&Login>,
    (method, path): (Method, &str),
    body: Body,
) -> Option<Response<Body>> {
    let mut headers = MetadataMap::new();
    if let Some(login) = login {
        login.put_on(&mut headers);
    }
    if method == Method::POST {
        headers.insert("content-type", "application/grpc".parse().unwrap());
    }
    let request = Request::builder().method(method).uri(path);
    let mut request = request.body(tonic::body::Body::new(body)).unwrap();
    *request.headers_mut() = headers.into_headers();
    let answer = soon(path, channel.clone().oneshot(request)).await;
    Some(answer.ok()?.map(Body::new))
}

/// Returns the body of an answer as text.
pub(crate) async fn text(answer: Response<Body>) -> String {
    let body = soon("a body", to_bytes(answer.into_body(), usize::MAX)).await;
    String::from_utf8_lossy(&body.unwrap()).into_owned()
}

/// Returns the code of a gRPC answer that has no messages, or else `Ok`.
pub(crate) fn code(answer: &Response<Body>) -> Code {
    Status::from_header_map(answer.headers()).map_or(Code::Ok, |status| status.code())
}

/// Calls a gRPC method with an empty message. Returns the code of the answer; `None` if none comes.
pub(crate) async fn call(channel: &Channel, login: Option<&Login>, path: &str) -> Option<Code> {
    let empty = Body::from(vec![0; 5]);
    let answer = http(channel, login, (Method::POST, path), empty).await?;
    Some(code(&answer))
}

/// Returns what gRPC reflection says when it is asked for all services; `None` if nothing answers.
pub(crate) async fn services(channel: &Channel) -> Option<String> {
    const PATH: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    // A message of two bytes: the field `list_services`, empty.
    let list = Body::from(vec![0, 0, 0, 0, 2, 0x3a, 0]);
    Some(text(http(channel, None, (Method::POST, PATH), list).await?).await)
}

/// Returns the paths of all gRPC methods that begin with one of these texts, so that later methods are tested, too.
pub(crate) fn methods(beginnings: &[&str]) -> Vec<String> {
    let descriptors = FileDescriptorSet::decode(annulus_proto::DESCRIPTORS).unwrap();
    let mut paths = Vec::new();
    for file in &descriptors.file {
        for service in &file.service {
            let service_path = format!("/{}.{}", file.package(), service.name());
            let methods = service.method.iter();
            paths.extend(methods.map(|method| format!("{service_path}/{}", method.name())));
        }
    }
    paths.retain(|path| beginnings.iter().any(|it| path.starts_with(it)));
    assert!(!paths.is_empty(), "{beginnings:?}");
    paths
}

/// Returns the id of a node of a placement, by its number.
pub(crate) fn id_of(placement: &Placement, node: u16) -> String {
    let name = format!("node-{node}");
    let found = placement.nodes.iter().find(|it| it.name == name);
    found.unwrap().id.clone()
}

/// Greets node `to` on its port for nodes as node `from`, and sends a request. Returns the reply.
pub(crate) async fn as_node(
    channel: Channel,
    placement: &Placement,
    (from, to): (u16, u16),
    body: request::Body,
) -> Result<reply::Body, Status> {
    let hello = RequestFrame {
        hello: Some(Hello {
            cluster_id: placement.cluster_id.clone(),
            from: id_of(placement, from),
            to: id_of(placement, to),
            ..Hello::default()
        }),
        ..RequestFrame::default()
    };
    let asked = RequestFrame {
        requests: vec![peer::Request {
            epoch: placement.epoch,
            deadline_ms: REQUEST_WITHIN.as_millis().try_into().unwrap(),
            body: Some(body),
            ..peer::Request::default()
        }],
        ..RequestFrame::default()
    };
    soon("a reply", async {
        let mut client = PeerClient::new(channel);
        let answer = client.exchange(stream::iter([hello, asked])).await?;
        let mut frames = answer.into_inner();
        loop {
            let mut frame = frames.message().await?.expect("a reply comes");
            if let Some(reply) = frame.replies.pop() {
                return Ok(reply.body.unwrap());
            }
        }
    })
    .await
}

/// Returns whether the port for nodes of node 1 answers a request that comes in the name of node 2.
pub(crate) async fn is_taken_for_a_node(channel: Channel, placement: &Placement) -> bool {
    let harmless = request::Body::CountHints(peer::CountHints::default());
    as_node(channel, placement, (2, 1), harmless).await.is_ok()
}

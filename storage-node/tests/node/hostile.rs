//! Sends invalid and unusual messages to every method of every service: the node must answer or refuse each, and
//! continue.

use std::net::SocketAddr;
use std::time::Duration;

use annulus_node::config::EngineKind;
use annulus_proto::peer::v1::{Hello, RequestFrame};
use annulus_test_support::panics;
use annulus_test_support::ports::free_address;
use bytes::{Buf as _, BufMut as _, Bytes};
use futures::future::select_all;
use futures::{StreamExt as _, stream};
use prost::Message as _;
use prost_types::FileDescriptorSet;
use serde_json::Value;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::anti_entropy::metrics;
use crate::cluster::{Cluster, SOON};
use crate::sites::name_an_absent_site;

use annulus_test_support::any_message::AnyMessage;

/// Number of calls of each method.
const CALLS: usize = 60;

/// Number of messages in a call that accepts a stream.
const MESSAGES: usize = 20;

/// Time after which a call is abandoned, because some streams never end.
const LISTENED: Duration = Duration::from_millis(100);

/// Codec that passes bytes through unchanged.
#[derive(Debug, Clone, Copy, Default)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

struct Method {
    path: String,
    input: String,
    takes_many: bool,
}

/// Returns all methods, each with the package of its port.
fn methods() -> Vec<(String, Method)> {
    let descriptors = FileDescriptorSet::decode(annulus_proto::DESCRIPTORS).unwrap();
    let mut methods = Vec::new();
    for file in &descriptors.file {
        for service in &file.service {
            for method in &service.method {
                let (package, service) = (file.package(), service.name());
                let path = format!("/{package}.{service}/{}", method.name());
                let input = method.input_type()[1..].to_owned();
                let takes_many = method.client_streaming();
                let method = Method {
                    path,
                    input,
                    takes_many,
                };
                methods.push((package.to_owned(), method));
            }
        }
    }
    methods
}

async fn connect(cluster: &Cluster, sites: SocketAddr, package: &str) -> Channel {
    let addresses = cluster.addresses(0);
    let port = match package {
        "annulus.peer.v1" => addresses.peer,
        "annulus.admin.v1" => addresses.admin,
        "annulus.site.v1" => sites,
        _ => addresses.grpc,
    };
    let endpoint = Endpoint::from_shared(format!("http://{port}")).unwrap();
    endpoint.connect().await.unwrap()
}

async fn call(channel: &Channel, method: &Method, messages: Vec<Bytes>) {
    let mut client = Grpc::new(channel.clone());
    client.ready().await.unwrap();
    let path = method.path.parse().unwrap();
    let messages = Request::new(stream::iter(messages));
    let answered = async {
        if let Ok(answers) = client.streaming(messages, path, Raw).await {
            let mut answers = answers.into_inner();
            while let Some(Ok(_)) = answers.next().await {}
        }
    };
    let _ = timeout(LISTENED, answered).await; // some streams last
}

#[tokio::test(flavor = "multi_thread")]
async fn no_message_to_any_port_ends_a_node() {
    panics::watch();
    let sites = free_address();
    let cluster = Cluster::start_with(1, EngineKind::Memory, |config| {
        name_an_absent_site(config);
        config.sites.listen = sites;
    });
    let cluster = cluster.await;
    cluster.put_kv(0, "/kv/safe", "a", &Value::Null).await;
    let status = status(&cluster).await;
    let node = status["node_id"].as_str().unwrap().to_owned();
    let cluster_id = status["cluster_id"].as_str().unwrap().to_owned();
    let mut any = AnyMessage::new(5);
    any.texts
        .extend(["kv", "kv", "data", "safe", "one", "all", "fra", "ams", ""].map(str::to_owned));
    any.texts.extend([node.clone(), cluster_id.clone()]);
    any.bytes.extend(["safe", "k", ""].map(Vec::from));
    let hello = RequestFrame {
        hello: Some(Hello {
            speaks: 0,
            cluster_id,
            from: uuid::Uuid::from_u128(7).to_string(),
            to: node,
            ..Hello::default()
        }),
        ..RequestFrame::default()
    };
    let hello = Bytes::from(hello.encode_to_vec());
    for (package, method) in methods() {
        let channel = connect(&cluster, sites, &package).await;
        for _ in 0..CALLS {
            let mut messages = Vec::new();
            if package == "annulus.peer.v1" {
                messages.push(hello.clone());
            }
            let count = if method.takes_many { MESSAGES } else { 1 };
            messages.extend((0..count).map(|_| Bytes::from(any.make(&method.input))));
            call(&channel, &method, messages).await;
            panics::assert_none();
        }
    }
    let after = timeout(SOON, self::status(&cluster)).await;
    assert_eq!(after.expect("it answers")["node_id"], status["node_id"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_the_admin_port_has_no_memory_for_is_no_failed_request_of_a_client() {
    let cluster = Cluster::start(1, EngineKind::Memory).await;
    let admin = Endpoint::from_shared(format!("http://{}", cluster.addresses(0).admin));
    let admin = admin.unwrap();
    // The node holds a message until its call has ended. Six of these are more than the port has room for.
    let unknown = prost_types::Any {
        type_url: String::new(),
        value: vec![0; 3 << 20],
    };
    let message = Bytes::from(unknown.encode_to_vec());
    let endless = async || {
        let mut client = Grpc::new(admin.connect().await.unwrap());
        client.ready().await.unwrap();
        let messages = stream::iter([message.clone()]).chain(stream::pending());
        let path = "/annulus.admin.v1.Admin/GetStatus".parse().unwrap();
        let messages = Request::new(messages);
        client.client_streaming(messages, path, Raw).await
    };
    let (first, ..) = select_all((0..6).map(|_| Box::pin(endless()))).await;
    let refused = first.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    let metrics = metrics(&cluster, 0).await;
    assert!(metrics.contains("annulus_node_requests_overloaded_total 0"));
}

async fn status(cluster: &Cluster) -> Value {
    let url = format!("http://{}/v1/status", cluster.addresses(0).admin);
    let answer = cluster.http.get(url).send().await.unwrap();
    answer.json().await.unwrap()
}

//! A node's view of the whole cluster: its state, a stream of changes, and the ring.

use annulus_node::config::EngineKind;
use annulus_proto::cluster::v1::cluster_client::ClusterClient;
use annulus_proto::cluster::v1::{GetStateRequest, WatchStateRequest};
use reqwest::header::{ETAG, IF_NONE_MATCH};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::cluster::{Cluster, SOON, until};

/// A stream of changes, with the state that results from them.
struct Watched {
    answer: reqwest::Response,
    text: Vec<u8>,
    state: Value,
}

/// Applies a JSON merge patch (RFC 7396).
fn merge(target: &mut Value, patch: Value) {
    let Value::Object(changes) = patch else {
        *target = patch;
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, change) in changes {
        if change.is_null() {
            target.as_object_mut().unwrap().remove(&name);
        } else {
            merge(&mut target[name], change);
        }
    }
}

impl Watched {
    async fn open(ring: &Cluster, node: usize) -> Self {
        let url = format!("http://{}/v1/cluster/events", ring.addresses(node).http);
        let answer = ring.http.get(url).send().await.unwrap();
        assert_eq!(answer.status(), 200);
        assert_eq!(answer.headers()["content-type"], "text/event-stream");
        Self {
            answer,
            text: Vec::new(),
            state: Value::Null,
        }
    }

    /// Reads the next change. Returns `false` at the end of the stream.
    async fn read(&mut self) -> bool {
        let chunk = timeout(SOON, self.answer.chunk()).await;
        let Some(chunk) = chunk.expect("news or a sign of life").unwrap() else {
            return false;
        };
        self.text.extend_from_slice(&chunk);
        while let Some(end) = self.text.windows(2).position(|pair| pair == b"\n\n") {
            let event: Vec<u8> = self.text.drain(..end + 2).collect();
            let event = String::from_utf8(event).unwrap();
            let mut lines = event.lines();
            match lines.next() {
                Some("event: state") => self.state = data(lines.next()),
                Some("event: change") => merge(&mut self.state, data(lines.next())),
                other => assert_eq!(other, Some(":"), "{event}"),
            }
        }
        true
    }

    async fn until(&mut self, is_so: impl Fn(&Value) -> bool) {
        let reading = async {
            while !is_so(&self.state) {
                assert!(self.read().await, "the stream ended");
            }
        };
        timeout(SOON, reading).await.expect("it is told");
    }
}

fn data(line: Option<&str>) -> Value {
    let data = line.unwrap().strip_prefix("data: ").unwrap();
    serde_json::from_str(data).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn whoever_watches_is_told_what_becomes_of_the_nodes_until_the_asked_one_stops() {
    let mut ring = Cluster::start(3, EngineKind::Rocksdb).await;
    let mut watched = Watched::open(&ring, 0).await;
    watched.until(|state| state["verdict"] == "healthy").await;
    assert_eq!(watched.state["asked"], "node-0");
    ring.stop(2).await;
    let is_down = |state: &Value| state["nodes"]["node-2"]["liveness"] == "down";
    watched.until(is_down).await;
    let state = &watched.state;
    assert_eq!(state["verdict"], "degraded");
    assert_eq!(state["by_state"]["missing"], 16);
    assert_eq!(state["log"][0]["node"], "node-2");
    ring.restart(2).await;
    watched.until(|state| state["verdict"] == "healthy").await;
    // The stream must end in order: an interrupted one would be an error, and an endless one would delay the node's
    // stop.
    let ending = async { while watched.read().await {} };
    tokio::join!(ring.stop(0), ending);
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_says_the_same_as_http_and_then_only_which_nodes_change() {
    let mut ring = Cluster::start(3, EngineKind::Rocksdb).await;
    let address = format!("http://{}", ring.addresses(0).grpc);
    let mut client = ClusterClient::connect(address).await.unwrap();
    let told = client.watch_state(WatchStateRequest {}).await.unwrap();
    let mut told = told.into_inner();
    let first = told.message().await.unwrap().unwrap();
    assert!(!first.is_change);
    let state = first.state.unwrap();
    assert_eq!((state.asked.as_str(), state.nodes.len()), ("node-0", 3));

    ring.stop(2).await;
    let is_told = async {
        loop {
            let news = told.message().await.unwrap().expect("it goes on");
            let state = news.state.unwrap();
            let mut nodes = state.nodes.iter();
            if nodes.any(|node| node.name == "node-2" && node.liveness == "down") {
                break state;
            }
        }
    };
    let state = timeout(SOON, is_told).await.expect("it is told");
    assert_eq!(state.verdict, "degraded");
    assert_eq!(state.ring.unwrap().missing, 16);

    let whole = client.get_state(GetStateRequest {}).await.unwrap();
    let whole = whole.into_inner().state.unwrap();
    let over_http = ring.get(0, "/v1/cluster").await.body;
    assert_eq!(over_http["verdict"], whole.verdict);
    assert_eq!(over_http["problems"][0]["title"], whole.problems[0].title);
    assert_eq!(whole.nodes.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_told_which_owner_has_which_version_of_a_key() {
    let mut ring = Cluster::start(3, EngineKind::Rocksdb).await;
    let wanted = "/v1/copies?keyspace=kv&key=cart";
    let nothing = ring.get(0, wanted).await.body;
    assert_eq!(nothing["owners"][0]["versions"], json!([]));
    ring.put_kv(0, "/kv/cart?w=all", "milk", &Value::Null).await;
    ring.put_kv(1, "/kv/cart?w=all", "eggs!", &Value::Null)
        .await;
    let told = ring.get(0, wanted).await.body;
    let owners = told["owners"].as_array().unwrap();
    assert_eq!(owners.len(), 3);
    let versions = owners[0]["versions"].as_array().unwrap();
    let mut bytes: Vec<_> = versions.iter().map(|one| one["bytes"].as_u64()).collect();
    bytes.sort_unstable();
    assert_eq!(bytes, [Some(4), Some(5)]);
    for owner in owners {
        assert_eq!(owner["versions"], owners[0]["versions"], "{told}");
    }

    ring.stop(2).await;
    let is_silent = async || {
        let told = ring.get(0, wanted).await.body;
        let mut owners = told["owners"].as_array().unwrap().iter();
        owners.any(|owner| owner["node"] == "node-2" && owner["silent"].is_string())
    };
    until(is_silent).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_value_that_has_expired_has_no_size() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let put = ring.send(0, "PUT", "/v1/data/x", r#"{"value": 1, "ttl": 1}"#);
    assert!(put.await.status < 300);
    until(async || ring.get(0, "/v1/data/x").await.status == 404).await;
    let told = ring.get(0, "/v1/copies?keyspace=data&key=x").await.body;
    assert_eq!(told["owners"][0]["node"], "node-0", "{told}");
    let version = &told["owners"][0]["versions"][0];
    assert_eq!(version["bytes"], Value::Null, "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_told_what_concurrent_values_began_with() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let told = async |key: &str| {
        let path = format!("/v1/copies?keyspace=kv&key={key}");
        let mut told = ring.get(0, &path).await.body;
        told["ancestors"].take()
    };
    let first = ring.put_kv(0, "/kv/cart", "bread", &Value::Null).await;
    let first = &first.body["context"];
    assert_eq!(told("cart").await, Value::Null, "there is one value alone");
    ring.put_kv(0, "/kv/cart", "milk", first).await;
    ring.put_kv(1, "/kv/cart", "eggs", first).await;
    let began = told("cart").await;
    assert_eq!(began.as_array().map(Vec::len), Some(1), "{began}");
    assert_eq!(began[0]["value"], "YnJlYWQ=");
    assert_eq!(began[0]["bytes"], 5);

    ring.put_kv(0, "/kv/blind", "milk", &Value::Null).await;
    ring.put_kv(1, "/kv/blind", "eggs", &Value::Null).await;
    assert_eq!(told("blind").await, json!([]), "nobody had read anything");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_viewer_too_many_is_told_to_come_back() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let mut viewers = Vec::new();
    for _ in 0..32 {
        viewers.push(Watched::open(&ring, 0).await);
    }
    let refused = ring.get(0, "/v1/cluster/events").await;
    assert_eq!((refused.status, refused.code()), (429, "overloaded"));
    assert!(refused.headers.contains_key("retry-after"));
    assert_eq!(ring.get(0, "/v1/cluster").await.status, 200);
    viewers.pop();
    let url = format!("http://{}/v1/cluster/events", ring.addresses(0).http);
    until(async || ring.http.get(&url).send().await.unwrap().status() == 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ring_says_where_a_key_is_and_is_sent_once() {
    let ring = Cluster::start(2, EngineKind::Memory).await;
    let wanted = "/v1/ring?keyspace=kv&key=a%2Fb";
    let (one, other) = (
        ring.get(0, wanted).await.body,
        ring.get(1, wanted).await.body,
    );
    assert_eq!(one, other, "all nodes say the same");
    let partition = usize::try_from(one["partition"].as_u64().unwrap()).unwrap();
    assert_eq!(one["owners"][partition].as_array().unwrap().len(), 2);
    let address = ring.addresses(0).http.to_string();
    let nodes = one["nodes"].as_array().unwrap();
    assert!(nodes.iter().any(|node| node["http"] == address.as_str()));

    let url = format!("http://{address}/v1/ring");
    let first = ring.http.get(&url).send().await.unwrap();
    let again = ring.http.get(&url);
    let again = again.header(IF_NONE_MATCH, &first.headers()[ETAG]);
    assert_eq!(again.send().await.unwrap().status(), 304);
    for (path, named) in [
        ("/v1/ring?key=a", "keyspace"),
        ("/v1/ring?keyspace=kv", "key"),
        ("/v1/ring?keyspace=nowhere&key=a", "nowhere"),
    ] {
        let refused = ring.get(0, path).await;
        let message = refused.body["error"]["message"].as_str().unwrap();
        assert_eq!(refused.status, 400, "{path}");
        assert!(message.contains(named), "{path}: {message}");
    }
    let refused = ring.send(0, "POST", "/v1/cluster", "").await;
    assert_eq!(refused.status, 405);
    assert_eq!(refused.headers["allow"], "GET, HEAD");
}

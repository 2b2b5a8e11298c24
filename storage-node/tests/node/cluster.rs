//! A ring of nodes in the test's own process, with clients for it.

use std::path::Path;
use std::time::Duration;

use annulus_node::config::{Config, EngineKind};
use annulus_node::{Addresses, Node, StartError};
use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_proto::admin::v1::{GetPlacementRequest, GetStatusRequest, InstallPlacementRequest};
use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use annulus_ring::{
    Capacity, HashSeed, NodeAddresses, NodeId, NodeState, PartitionCount, Placement,
    PlacementDocument, ReplicationFactor, Zone, found,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tonic::transport::Channel;
use uuid::Uuid;

use crate::plain_http;
use crate::process::{FREE_SPACE, free_addresses};

/// Timeout for everything that must happen, long enough for a busy machine.
pub(crate) const SOON: Duration = Duration::from_secs(30);

/// The id and the hash seed of a cluster, unless a test has several.
const USUAL: (Uuid, HashSeed) = (Uuid::from_u128(9), HashSeed(7));

/// A ring of nodes. Its data is deleted when this is dropped.
pub(crate) struct Cluster {
    nodes: Vec<Option<Node>>,
    addresses: Vec<Addresses>,
    configs: Vec<Config>,
    pub(crate) http: reqwest::Client,
    _dir: tempfile::TempDir,
}

/// An HTTP answer.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: reqwest::header::HeaderMap,
    /// Body of the answer; `null` if there is none.
    pub(crate) body: Value,
}

/// Returns the configuration of a node on free ports, and writes the secret that it needs.
pub(crate) fn config(dir: &Path, name: &str, engine: EngineKind) -> Config {
    let secret = dir.join("context-key");
    std::fs::write(&secret, [7; 32]).unwrap();
    let yaml = format!(
        "{{name: {name}, data_dir: '{}', context_key_file: '{}', drain_timeout: 5s, storage: {{{FREE_SPACE}}}}}",
        dir.join(name).display(),
        secret.display()
    );
    let mut config = Config::parse(&yaml).unwrap();
    listen_at(&mut config, free_addresses());
    config.limits.default_request_timeout = SOON / 3; // a busy machine stalls for seconds
    config.redis.allow_flush = true;
    config.storage.engine = engine;
    config.storage.memtable_bytes = 1 << 20;
    config.storage.block_cache_bytes = 1 << 20;
    config
}

/// Starts a node once the former one has let go of its files and ports. In one process that may be later than its end:
/// its last tasks hold them, and so does a process that another test starts, until it has loaded its program.
async fn start_after_former(config: Config) -> Result<Node, StartError> {
    let mut started = None;
    until(async || {
        let tried = Node::start(config.clone()).await;
        let is_held = tried
            .as_ref()
            .is_err_and(|error| is_held(&error.to_string()));
        started = Some(tried);
        !is_held
    })
    .await;
    started.unwrap()
}

/// Whether an error says that a directory, a database or a port is in use.
pub(crate) fn is_held(error: &str) -> bool {
    error.contains("in use") || error.contains("lock hold by current process")
}

fn listen_at(config: &mut Config, addresses: Addresses) {
    config.listen.grpc = addresses.grpc;
    config.listen.http = addresses.http;
    config.listen.peer = addresses.peer;
    config.listen.admin = addresses.admin;
    config.listen.redis = addresses.redis;
    config.listen.redis_cluster = addresses.redis_cluster;
}

impl Cluster {
    /// Starts `count` nodes and waits until all serve and reach each other. Each owns every key, up to three copies.
    pub(crate) async fn start(count: usize, engine: EngineKind) -> Self {
        Self::start_with(count, engine, |_| ()).await
    }

    /// Starts nodes like [`Self::start`], with changes to every node's configuration.
    pub(crate) async fn start_with(
        count: usize,
        engine: EngineKind,
        change: impl Fn(&mut Config),
    ) -> Self {
        Self::start_as(USUAL, count, engine, change).await
    }

    /// Starts nodes like [`Self::start_with`], as the cluster with this id and hash seed.
    pub(crate) async fn start_as(
        cluster: (Uuid, HashSeed),
        count: usize,
        engine: EngineKind,
        change: impl Fn(&mut Config),
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (mut nodes, mut configs) = (Vec::new(), Vec::new());
        for number in 0..count {
            let mut config = config(dir.path(), &format!("node-{number}"), engine);
            change(&mut config);
            nodes.push(Node::start(config.clone()).await.unwrap());
            configs.push(config);
        }
        let addresses: Vec<_> = nodes.iter().map(Node::addresses).collect();
        let placement = founding_as(cluster, &nodes);
        let nodes = nodes.into_iter().map(Some).collect();
        let http = plain_http::client();
        let cluster = Self {
            nodes,
            addresses,
            configs,
            http,
            _dir: dir,
        };
        for number in 0..count {
            cluster.install(number, &placement).await;
        }
        for number in 0..count {
            cluster.until_ready(number).await;
            cluster.until_connected(number).await;
        }
        cluster
    }

    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn addresses(&self, node: usize) -> Addresses {
        self.addresses[node]
    }

    /// Stops a node in order.
    pub(crate) async fn stop(&mut self, node: usize) {
        self.nodes[node].take().unwrap().drain().await.unwrap();
    }

    /// Starts a copy of the ring as a cluster with another name and other addresses. All nodes of this ring must be
    /// stopped.
    pub(crate) async fn copied(&self, cluster_name: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut configs = self.configs.clone();
        for config in &mut configs {
            let original = config.data_dir.clone();
            config.data_dir = dir.path().join(&config.name);
            cluster_name.clone_into(&mut config.cluster_name);
            listen_at(config, free_addresses());
            copy(&original, &config.data_dir);
        }
        let nodes = start_together(configs.clone()).await;
        Self {
            addresses: nodes.iter().flatten().map(Node::addresses).collect(),
            nodes,
            configs,
            http: plain_http::client(),
            _dir: dir,
        }
    }

    /// Returns a node's data directory.
    pub(crate) fn data_dir(&self, node: usize) -> &Path {
        &self.configs[node].data_dir
    }

    /// Changes the configuration of a stopped node.
    pub(crate) fn reconfigure(&mut self, node: usize, change: impl FnOnce(&mut Config)) {
        change(&mut self.configs[node]);
    }

    /// Starts a stopped node with its data and addresses, and waits until it serves.
    pub(crate) async fn restart(&mut self, node: usize) {
        self.start_again(node).await.unwrap();
        self.until_ready(node).await;
    }

    /// Starts all nodes, which must be stopped, at the same time, and waits until they serve.
    pub(crate) async fn restart_all(&mut self) {
        let configs = (0..self.len()).map(|node| self.config_again(node));
        self.nodes = start_together(configs.collect()).await;
        for node in 0..self.len() {
            self.until_ready(node).await;
            self.until_connected(node).await;
        }
    }

    /// Starts a stopped node without waiting. Returns the error if it refuses to start.
    pub(crate) async fn start_again(&mut self, node: usize) -> Result<(), StartError> {
        self.nodes[node] = Some(start_after_former(self.config_again(node)).await?);
        Ok(())
    }

    /// Returns a node's configuration with the addresses that it had before.
    fn config_again(&self, node: usize) -> Config {
        let mut config = self.configs[node].clone();
        listen_at(&mut config, self.addresses[node]);
        config
    }

    pub(crate) async fn install(&self, node: usize, placement: &Placement) {
        let mut admin = self.admin(node).await;
        let request = InstallPlacementRequest {
            placement: Some(placement.into()),
        };
        admin.install_placement(request).await.unwrap();
    }

    /// Returns the placement that follows the first node's, with each member changed according to its number.
    pub(crate) async fn next_placement(
        &self,
        change: impl Fn(usize, &mut annulus_ring::Node),
    ) -> Placement {
        let mut admin = self.admin(0).await;
        let held = admin.get_placement(GetPlacementRequest {}).await.unwrap();
        let held = Placement::try_from(held.into_inner().placement.unwrap()).unwrap();
        let mut document = PlacementDocument::from(&held);
        document.epoch = held.epoch().next().unwrap();
        document.fingerprint = None;
        for node in &mut document.nodes {
            change(
                node.name.strip_prefix("node-").unwrap().parse().unwrap(),
                node,
            );
        }
        Placement::try_from(document).unwrap()
    }

    pub(crate) async fn admin(&self, node: usize) -> AdminClient<Channel> {
        AdminClient::connect(format!("http://{}", self.addresses[node].admin))
            .await
            .unwrap()
    }

    pub(crate) async fn grpc(&self, node: usize) -> KeyValueClient<Channel> {
        let client = KeyValueClient::connect(format!("http://{}", self.addresses[node].grpc));
        client.await.unwrap().max_encoding_message_size(usize::MAX)
    }

    async fn until_ready(&self, node: usize) {
        let url = format!("http://{}/readyz", self.addresses[node].admin);
        until(async || self.http.get(&url).send().await.unwrap().status() == 200).await;
    }

    /// Waits until a node reaches all others. It is ready as soon as it has heard half of them.
    pub(crate) async fn until_connected(&self, node: usize) {
        let mut admin = self.admin(node).await;
        until(async || {
            let status = admin.get_status(GetStatusRequest {}).await.unwrap();
            status.get_ref().peers.iter().all(|peer| peer.connected)
        })
        .await;
    }

    /// Sends a request to a node's client port.
    pub(crate) async fn send(
        &self,
        node: usize,
        method: &str,
        path: &str,
        body: impl Into<reqwest::Body>,
    ) -> Answer {
        let url = format!("http://{}{path}", self.addresses[node].http);
        let method = method.parse().unwrap();
        let answer = self
            .http
            .request(method, url)
            .body(body)
            .send()
            .await
            .unwrap();
        let (status, headers) = (answer.status().as_u16(), answer.headers().clone());
        let bytes = answer.bytes().await.unwrap();
        let body = match &*bytes {
            [] => Value::Null,
            json => serde_json::from_slice(json).unwrap(),
        };
        Answer {
            status,
            headers,
            body,
        }
    }

    pub(crate) async fn get(&self, node: usize, path: &str) -> Answer {
        self.send(node, "GET", path, "").await
    }

    /// Writes bytes under `/kv/…`; a blind write if the context is `null`.
    pub(crate) async fn put_kv(
        &self,
        node: usize,
        path: &str,
        value: &str,
        context: &Value,
    ) -> Answer {
        let body = json!({"value": STANDARD.encode(value), "context": context});
        self.send(node, "PUT", path, body.to_string()).await
    }
}

impl Answer {
    /// Returns the values of a `/kv/…` answer, in order.
    pub(crate) fn values(&self) -> Vec<String> {
        let values = self.body["values"]
            .as_array()
            .unwrap_or_else(|| panic!("{self:?}"));
        let text = |value: &Value| {
            String::from_utf8(STANDARD.decode(value["value"].as_str().unwrap()).unwrap()).unwrap()
        };
        let mut values: Vec<_> = values.iter().map(text).collect();
        values.sort();
        values
    }

    pub(crate) fn context(&self) -> &Value {
        &self.body["context"]
    }

    pub(crate) fn code(&self) -> &str {
        self.body["error"]["code"].as_str().unwrap_or_default()
    }
}

/// Starts nodes concurrently, because they wait for each other.
async fn start_together(configs: Vec<Config>) -> Vec<Option<Node>> {
    let starts = configs.into_iter().map(start_after_former);
    let nodes = futures::future::try_join_all(starts).await.unwrap();
    nodes.into_iter().map(Some).collect()
}

/// Copies a directory.
pub(crate) fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Returns the first placement of these nodes.
pub(crate) fn founding(nodes: &[Node]) -> Placement {
    founding_as(USUAL, nodes)
}

fn founding_as((id, seed): (Uuid, HashSeed), nodes: &[Node]) -> Placement {
    let mut members: Vec<_> = nodes
        .iter()
        .enumerate()
        .map(|(n, node)| member(n, node.id(), node.addresses()))
        .collect();
    members.sort_by_key(|member| member.id);
    let copies = ReplicationFactor::new(u8::try_from(nodes.len().min(3)).unwrap()).unwrap();
    let partitions = PartitionCount::new(16).unwrap();
    found(id, seed, partitions, copies, &members).unwrap()
}

/// Returns a node as a member of the placement.
pub(crate) fn member(number: usize, id: NodeId, addresses: Addresses) -> annulus_ring::Node {
    annulus_ring::Node {
        id,
        name: format!("node-{number}"),
        addresses: NodeAddresses {
            peer: addresses.peer.to_string(),
            grpc: addresses.grpc.to_string(),
            http: addresses.http.to_string(),
            admin: addresses.admin.to_string(),
        },
        zone: Zone::from("a"),
        capacity: Capacity::ONE,
        state: NodeState::Active,
    }
}

/// Waits until a condition is true.
pub(crate) async fn until(is_so: impl AsyncFnMut() -> bool) {
    until_within(SOON, is_so).await;
}

/// Waits until a condition is true that is known to take its time.
pub(crate) async fn until_within(limit: Duration, mut is_so: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !is_so().await {
            tokio::time::sleep(Duration::from_millis(10)).await; // paced: between two looks
        }
    };
    tokio::time::timeout(limit, waiting)
        .await
        .expect("it does not come to pass");
}

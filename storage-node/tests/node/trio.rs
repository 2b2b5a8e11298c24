//! Three nodes in their own processes, each the owner of every key, with a supervisor: like in Kubernetes, a process
//! that ends is started again.

use std::path::{Path, PathBuf};

use annulus_node::Addresses;
use annulus_proto::admin::v1 as pb;
use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_ring::{HashSeed, PartitionCount, Placement, ReplicationFactor, found};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use tokio::time::timeout;
use uuid::Uuid;

use crate::clocks::{Clocks, Off, bad_sector, hanging_disk};
use crate::cluster::{self, SOON, until};
use crate::plain_http;
use crate::process::{FREE_SPACE, free_addresses, is_connected, listen, peak_memory, spawn_with};

/// Settings with small buffers and short timeouts, so that little data fills files and tests wait briefly.
const STORAGE: &str = "memtable_bytes: 1048576, block_cache_bytes: 1048576, record_cache_bytes: 131072, rebuild: {retry: 100ms}";
const LIMITS: &str = "limits: {max_request_timeout: 2s, default_request_timeout: 1s}";

struct Member {
    child: Child,
    addresses: Addresses,
    config: PathBuf,
    data: PathBuf,
    environment: Vec<(&'static str, PathBuf)>,
}

/// Three nodes in their own processes, which are killed when this is dropped.
pub(crate) struct Trio {
    members: Vec<Member>,
    pub(crate) http: reqwest::Client,
    dir: tempfile::TempDir,
}

impl Trio {
    /// Starts the nodes as a new ring, and waits until all serve.
    pub(crate) async fn start() -> Self {
        Self::start_with("", None).await
    }

    /// Starts the nodes with these lines added to their configuration, and with clocks that can be [set
    /// wrong](Self::set_clock). `limits` among the lines replace the usual ones.
    pub(crate) async fn start_with(more: &str, clocks: Option<&Clocks>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("key"), "ab".repeat(32)).unwrap();
        let members = (0..3).map(|number| Member::start((dir.path(), number), more, clocks));
        let trio = Self {
            members: members.collect(),
            http: plain_http::client(),
            dir,
        };
        let mut nodes = Vec::new();
        for (number, member) in trio.members.iter().enumerate() {
            trio.until_answers(number, "livez").await;
            let status = trio.admin(number, "v1/status").await.unwrap();
            let id = status["node_id"].as_str().unwrap().parse().unwrap();
            nodes.push(cluster::member(number, id, member.addresses));
        }
        nodes.sort_by_key(|node| node.id);
        let (partitions, copies) = (PartitionCount::new(16), ReplicationFactor::new(3));
        let placement = found(
            Uuid::from_u128(9),
            HashSeed(7),
            partitions.unwrap(),
            copies.unwrap(),
            &nodes,
        );
        let placement = placement.unwrap();
        for number in 0..3 {
            let request = pb::InstallPlacementRequest {
                placement: Some((&placement).into()),
            };
            let mut admin = trio.admin_client(number).await.unwrap();
            admin.install_placement(request).await.unwrap();
        }
        for number in 0..3 {
            trio.until_answers(number, "readyz").await;
            until(async || {
                let status = trio.admin(number, "v1/status").await.unwrap_or_default();
                is_connected(&status, 2)
            })
            .await;
        }
        trio
    }

    pub(crate) fn addresses(&self, node: usize) -> Addresses {
        self.members[node].addresses
    }

    pub(crate) fn data_dir(&self, node: usize) -> &Path {
        &self.members[node].data
    }

    /// Ends a process with this signal, and waits for its end.
    pub(crate) async fn end(&mut self, node: usize, signal: Signal) {
        let child = &mut self.members[node].child;
        let id = i32::try_from(child.id().unwrap()).unwrap();
        kill(Pid::from_raw(id), signal).unwrap();
        let ended = timeout(SOON, child.wait()).await;
        ended.expect("it ends").unwrap();
    }

    /// Sends a process a signal that does not end it.
    pub(crate) fn signal(&self, node: usize, signal: Signal) {
        let id = i32::try_from(self.members[node].child.id().unwrap()).unwrap();
        let pid = Pid::from_raw(id);
        kill(pid, signal).unwrap();
        if signal == Signal::SIGSTOP {
            // Its other threads go on answering until one has been scheduled to take the signal.
            waitid(Id::Pid(pid), WaitPidFlag::WSTOPPED | WaitPidFlag::WNOWAIT).unwrap();
        }
    }

    /// Sets a node's clocks, running or not.
    pub(crate) fn set_clock(&self, node: usize, off: Off) {
        Clocks::set(&clock_file(self.dir.path(), node), off);
    }

    /// Makes the syncs of a node's files hang or continue.
    pub(crate) fn hang_disk(&self, node: usize, hangs: bool) {
        let file = hanging_disk(&clock_file(self.dir.path(), node));
        if hangs {
            std::fs::write(file, "").unwrap();
        } else {
            std::fs::remove_file(file).unwrap();
        }
    }

    /// Makes the beginning of one of a node's files unreadable.
    pub(crate) fn spoil_sector(&self, node: usize, file: &Path) {
        let name = bad_sector(&clock_file(self.dir.path(), node));
        std::fs::hard_link(file, name).unwrap();
    }

    /// Returns the peak memory of a node's process, in bytes.
    pub(crate) fn peak_memory(&self, node: usize) -> u64 {
        peak_memory(&self.members[node].child)
    }

    /// Runs a second process of a node with another directory and other addresses, until it ends by itself.
    ///
    /// Returns its output.
    pub(crate) async fn run_twin(&self, node: usize, data: &Path, at: Addresses) -> String {
        let member = &self.members[node];
        let (own, other) = (member.data.display(), data.display());
        let yaml = std::fs::read_to_string(&member.config).unwrap();
        let yaml = yaml
            .replace(&own.to_string(), &other.to_string())
            .replace(&listen(member.addresses), &listen(at));
        let config = self.dir.path().join("twin.yaml");
        std::fs::write(&config, yaml).unwrap();
        let running = Command::new(env!("CARGO_BIN_EXE_annulus-node"))
            .arg("--config")
            .arg(&config)
            .env("ANNULUS_NODE_LOG_LEVEL", "warn")
            .kill_on_drop(true)
            .output();
        String::from_utf8(running.await.unwrap().stderr).unwrap()
    }

    /// Starts all processes that have ended.
    pub(crate) fn look_after(&mut self) {
        for member in &mut self.members {
            if member.child.try_wait().unwrap().is_some() {
                member.child = spawn_with(&member.config, &member.environment);
            }
        }
    }

    /// Writes a key. Returns whether the write was acknowledged.
    pub(crate) async fn put(&self, node: usize, key: &str, value: &str, w: &str) -> bool {
        let url = format!("{}?w={w}", self.url(node, key));
        let body = json!({"value": value}).to_string();
        let answer = self.http.put(url).body(body).send().await;
        answer.is_ok_and(|answer| answer.status() == 200)
    }

    /// Reads a key. Returns the status, and the value if there is one; `None` if there was no answer.
    pub(crate) async fn get(&self, node: usize, key: &str, r: &str) -> Option<(u16, Value)> {
        let url = format!("{}?r={r}", self.url(node, key));
        let answer = self.http.get(url).send().await.ok()?;
        let status = answer.status().as_u16();
        let mut body: Value = answer.json().await.ok()?;
        Some((status, body["value"].take()))
    }

    /// Returns a node's vnodes; `None` if it does not answer.
    pub(crate) async fn vnodes(&self, node: usize) -> Option<Vec<pb::Vnode>> {
        let mut admin = self.admin_client(node).await?;
        let vnodes = admin.list_vnodes(pb::ListVnodesRequest {}).await.ok()?;
        Some(vnodes.into_inner().vnodes)
    }

    /// Returns whether all of a node's vnodes serve and none is known to be damaged.
    pub(crate) async fn is_whole(&self, node: usize) -> bool {
        self.whole_vnodes(node).await.is_some()
    }

    /// Returns a node's vnodes if it [is whole](Self::is_whole).
    pub(crate) async fn whole_vnodes(&self, node: usize) -> Option<Vec<pb::Vnode>> {
        let vnodes = self.vnodes(node).await?;
        let are_sound = vnodes.iter().all(|vnode| vnode.serving && !vnode.damaged);
        (vnodes.len() == 16 && are_sound).then_some(vnodes)
    }

    fn url(&self, node: usize, key: &str) -> String {
        format!("http://{}/v1/data/{key}", self.members[node].addresses.http)
    }

    pub(crate) async fn admin(&self, node: usize, path: &str) -> Option<Value> {
        let url = format!("http://{}/{path}", self.members[node].addresses.admin);
        self.http.get(url).send().await.ok()?.json().await.ok()
    }

    /// Returns the placement that a node holds.
    pub(crate) async fn placement(&self, node: usize) -> Placement {
        let mut admin = self.admin_client(node).await.unwrap();
        let held = admin.get_placement(pb::GetPlacementRequest {}).await;
        let held = held.unwrap().into_inner().placement;
        Placement::try_from(held.unwrap()).unwrap()
    }

    pub(crate) async fn admin_client(
        &self,
        node: usize,
    ) -> Option<AdminClient<tonic::transport::Channel>> {
        let address = self.members[node].addresses.admin;
        let connected = AdminClient::connect(format!("http://{address}"));
        connected.await.ok()
    }

    pub(crate) async fn until_answers(&self, node: usize, probe: &str) {
        until(async || self.probe(node, probe).await == Some(200)).await;
    }

    /// Returns the status of a probe's answer; `None` if there was no answer.
    pub(crate) async fn probe(&self, node: usize, probe: &str) -> Option<u16> {
        let url = format!("http://{}/{probe}", self.members[node].addresses.admin);
        let answer = self.http.get(url).send().await.ok()?;
        Some(answer.status().as_u16())
    }
}

fn clock_file(dir: &Path, node: usize) -> PathBuf {
    dir.join(format!("clock-{node}"))
}

impl Member {
    fn start((dir, number): (&Path, usize), more: &str, clocks: Option<&Clocks>) -> Self {
        let addresses = free_addresses();
        let listen = listen(addresses);
        let data = dir.join(format!("data-{number}"));
        let config = dir.join(format!("node-{number}.yaml"));
        let limits = if more.contains("limits:") { "" } else { LIMITS };
        let yaml = format!(
            "name: node-{number}\ndata_dir: '{}'\ncontext_key_file: '{}'\n{listen}\n\
             storage: {{{STORAGE}, {FREE_SPACE}}}\n{limits}\n{more}\n",
            data.display(),
            dir.join("key").display()
        );
        std::fs::write(&config, yaml).unwrap();
        let clock = clock_file(dir, number);
        let environment = clocks.map_or_else(Vec::new, |clocks| clocks.environment(&clock));
        Self {
            child: spawn_with(&config, &environment),
            addresses,
            config,
            data,
            environment,
        }
    }
}

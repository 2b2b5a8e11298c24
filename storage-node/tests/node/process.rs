//! Tests of the program itself: its command line, its signals, and its data over restarts.

use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use annulus_node::Addresses;
use annulus_proto::admin::v1 as pb;
use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_ring::{HashSeed, Node, PartitionCount, ReplicationFactor, found};
use annulus_test_support::ports::free_address;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::timeout;
use uuid::Uuid;

use crate::cluster::{self, SOON, until};
use crate::plain_http;

/// Storage settings for a machine whose own disk may be rather full: low thresholds, and no reserve file, since many
/// nodes run at a time.
pub(crate) const FREE_SPACE: &str = "free_space: {warn_percent: 4, background_percent: 3, values_percent: 2, \
     reserve_percent: 1, reserve_bytes: 0}";

/// A node in its own process, which is killed when this is dropped.
pub(crate) struct Process {
    child: Child,
    addresses: Addresses,
    config: PathBuf,
    dir: tempfile::TempDir,
}

impl Process {
    /// Starts a new node with these lines added to its configuration, and waits until it is alive.
    pub(crate) async fn start(more: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let more = format!("storage: {{{FREE_SPACE}}}\n{more}");
        Self::start_in(dir, &data, &more).await
    }

    /// Starts a new node with its data in this directory, and with `more` settings, those of its storage among them.
    pub(crate) async fn start_on(data: PathBuf, more: &str) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), &data, more).await
    }

    /// Starts the process again if it has ended, as a supervisor would.
    pub(crate) fn start_again_if_ended(&mut self) {
        if self.child.try_wait().unwrap().is_some() {
            self.child = spawn(&self.config);
        }
    }

    async fn start_in(dir: tempfile::TempDir, data: &Path, more: &str) -> Self {
        std::fs::write(dir.path().join("key"), "ab".repeat(32)).unwrap();
        let addresses = free_addresses();
        let listen = listen(addresses);
        let key = dir.path().join("key");
        let config = dir.path().join("node.yaml");
        let yaml = format!(
            "name: node-0\ndata_dir: '{}'\ncontext_key_file: '{}'\n{listen}\n{more}\n",
            data.display(),
            key.display()
        );
        std::fs::write(&config, yaml).unwrap();
        let child = spawn(&config);
        let process = Self {
            child,
            addresses,
            config,
            dir,
        };
        process.until_alive().await;
        process
    }

    pub(crate) fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Returns the peak memory of the process, in bytes.
    pub(crate) fn peak_memory(&self) -> u64 {
        peak_memory(&self.child)
    }

    /// Founds a ring with this node alone, and waits until it serves.
    pub(crate) async fn found(&self) {
        found_ring(&[self]).await;
    }

    async fn member(&self, number: usize) -> Node {
        let status = self.status().await;
        let id = status["node_id"].as_str().unwrap().parse().unwrap();
        cluster::member(number, id, self.addresses)
    }

    /// Kills the process (SIGKILL).
    pub(crate) async fn kill(&mut self) {
        assert!(!self.signal(Signal::SIGKILL).await.success());
    }

    /// Stops the process (SIGTERM): it must drain and end with success.
    pub(crate) async fn terminate(&mut self) {
        assert!(self.signal(Signal::SIGTERM).await.success());
    }

    async fn signal(&mut self, signal: Signal) -> ExitStatus {
        let id = i32::try_from(self.child.id().unwrap()).unwrap();
        kill(Pid::from_raw(id), signal).unwrap();
        timeout(SOON, self.child.wait())
            .await
            .expect("it ends")
            .unwrap()
    }

    pub(crate) async fn restart(&mut self) {
        self.child = spawn(&self.config);
        self.until_alive().await;
    }

    /// Starts the process again with its log going here, and waits until it serves.
    async fn restart_logging_to(&mut self, log: impl Into<Stdio>) {
        self.child = Command::new(env!("CARGO_BIN_EXE_annulus-node"))
            .arg("--config")
            .arg(&self.config)
            .env("ANNULUS_NODE_LOG_LEVEL", "info")
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        self.until_ready().await;
    }

    async fn until_alive(&self) {
        let url = format!("http://{}/livez", self.addresses.admin);
        until(async || plain_http::get(&url).await.is_ok()).await;
    }

    pub(crate) async fn until_ready(&self) {
        let url = format!("http://{}/readyz", self.addresses.admin);
        until(async || {
            plain_http::get(&url)
                .await
                .is_ok_and(|answer| answer.status() == 200)
        })
        .await;
    }

    pub(crate) async fn status(&self) -> Value {
        let url = format!("http://{}/v1/status", self.addresses.admin);
        plain_http::get(url).await.unwrap().json().await.unwrap()
    }

    pub(crate) fn data(&self, key: &str) -> String {
        format!("http://{}/v1/data/{key}", self.addresses.http)
    }
}

/// Founds a ring of these nodes, each of which owns every key, and waits until they serve.
pub(crate) async fn found_ring(nodes: &[&Process]) {
    let mut members = Vec::new();
    for (number, node) in nodes.iter().enumerate() {
        members.push(node.member(number).await);
    }
    members.sort_by_key(|member| member.id);
    let copies = ReplicationFactor::new(u8::try_from(nodes.len()).unwrap()).unwrap();
    let partitions = PartitionCount::new(16).unwrap();
    let placement = found(
        Uuid::from_u128(9),
        HashSeed(7),
        partitions,
        copies,
        &members,
    );
    let placement = placement.unwrap();
    for node in nodes {
        let client = AdminClient::connect(format!("http://{}", node.addresses.admin)).await;
        let placement = Some((&placement).into());
        let request = pb::InstallPlacementRequest { placement };
        client.unwrap().install_placement(request).await.unwrap();
    }
    for node in nodes {
        node.until_ready().await;
        until(async || is_connected(&node.status().await, nodes.len() - 1)).await;
    }
}

/// Returns whether a node's status shows links to `others` other nodes. It is ready as soon as it has heard one.
pub(crate) fn is_connected(status: &Value, others: usize) -> bool {
    (0..others).all(|peer| status["peers"][peer]["connected"] == true)
}

pub(crate) fn spawn(config: &Path) -> Child {
    spawn_with(config, &[])
}

/// Starts a node with additional environment variables.
pub(crate) fn spawn_with(config: &Path, environment: &[(&str, PathBuf)]) -> Child {
    Command::new(env!("CARGO_BIN_EXE_annulus-node"))
        .arg("--config")
        .arg(config)
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .env("ANNULUS_NODE_LOG_LEVEL", "warn")
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

/// Returns the peak memory of a process, in bytes.
pub(crate) fn peak_memory(process: &Child) -> u64 {
    let file = format!("/proc/{}/status", process.id().unwrap());
    let status = std::fs::read_to_string(file).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kibibytes = peak.unwrap().trim().strip_suffix(" kB").unwrap();
    kibibytes.parse::<u64>().unwrap() * 1024
}

/// Returns addresses that were free a moment ago.
pub(crate) fn free_addresses() -> Addresses {
    let [grpc, http, peer, admin, redis, redis_cluster] = [(); 6].map(|()| free_address());
    Addresses {
        grpc,
        http,
        peer,
        admin,
        redis,
        redis_cluster,
    }
}

/// Formats addresses as a line of a node's configuration.
pub(crate) fn listen(at: Addresses) -> String {
    let Addresses {
        grpc,
        http,
        peer,
        admin,
        redis,
        redis_cluster,
    } = at;
    format!(
        "listen: {{grpc: '{grpc}', http: '{http}', peer: '{peer}', admin: '{admin}', \
         redis: '{redis}', redis_cluster: '{redis_cluster}'}}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_on_a_disk_of_another_ring_answers_only_the_operator() {
    let mut node = Process::start("").await;
    node.found().await;
    let client = plain_http::client();
    let url = format!("http://{}/readyz", node.addresses.admin);
    let readiness = async || plain_http::get(&url).await.unwrap().text().await.unwrap();
    let [own, other] = [9, 10].map(|id| Uuid::from_u128(id).to_string());
    for (told, serves) in [(other, false), (own, true), (String::new(), true)] {
        node.terminate().await;
        let variable = ("ANNULUS_NODE_CLUSTER_ID", PathBuf::from(told));
        node.child = spawn_with(&node.config, &[variable]);
        node.until_alive().await;
        until(async || readiness().await != "waiting_for_placement\n").await;
        let body = json!({"value": 1}).to_string();
        let written = client.put(node.data("k")).body(body).send().await;
        assert_eq!(written.is_ok(), serves, "{written:?}");
        let said = if serves { "ok" } else { "disk_of_another_ring" };
        assert_eq!(readiness().await.trim(), said);
        assert_eq!(node.status().await["epoch"], 1);
    }
    node.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_on_a_disk_of_another_ring_talks_to_no_member_of_it() {
    let (mut node, mut member) = (Process::start("").await, Process::start("").await);
    found_ring(&[&node, &member]).await;
    node.terminate().await;
    member.terminate().await;
    let members_port = std::net::TcpListener::bind(member.addresses.peer).unwrap();
    members_port.set_nonblocking(true).unwrap();
    let other = PathBuf::from(Uuid::from_u128(10).to_string());
    node.child = spawn_with(&node.config, &[("ANNULUS_NODE_CLUSTER_ID", other)]);
    node.until_alive().await;
    let own_port = node.addresses.peer;
    until(async || tokio::net::TcpStream::connect(own_port).await.is_err()).await;
    let ring = Uuid::from_u128(9).to_string();
    assert_eq!(node.status().await["cluster_id"], ring);
    node.terminate().await;
    assert!(members_port.accept().is_err(), "the member was called");
}

#[tokio::test(flavor = "multi_thread")]
async fn data_and_identity_outlive_orderly_and_sudden_ends() {
    let mut node = Process::start("").await;
    node.found().await;
    let client = plain_http::client();
    let before = node.status().await;
    for (generation, end) in [
        (2, Signal::SIGTERM),
        (3, Signal::SIGKILL),
        (4, Signal::SIGINT),
    ] {
        let body = json!({"value": generation}).to_string();
        let key = format!("k{generation}");
        let written = client.put(node.data(&key)).body(body).send().await.unwrap();
        assert_eq!(written.status(), 200);
        let ended = node.signal(end).await;
        assert_eq!(ended.success(), end != Signal::SIGKILL, "{ended}");
        node.restart().await;
        node.until_ready().await;
        let status = node.status().await;
        assert_eq!(status["node_id"], before["node_id"]);
        assert_eq!(
            (&status["generation"], &status["epoch"]),
            (&json!(generation), &json!(1))
        );
        for earlier in 2..=generation {
            let found = client
                .get(node.data(&format!("k{earlier}")))
                .send()
                .await
                .unwrap();
            assert_eq!(found.status(), 200, "k{earlier} after {end}");
            assert_eq!(found.json::<Value>().await.unwrap()["value"], earlier);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_takes_no_huge_pages() {
    let node = Process::start("").await;
    let file = format!("/proc/{}/status", node.child.id().unwrap());
    let status = std::fs::read_to_string(file).unwrap();
    assert!(!status.contains("THP_enabled:\t1"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_leave_open_files_to_the_storage_and_to_probes() {
    const OPEN_FILES: usize = 256;
    let mut node = Process::start("limits: {header_read_timeout: 10m}").await;
    node.found().await;
    node.terminate().await;
    let limited = format!("ulimit -n {OPEN_FILES}; exec \"$0\" --config \"$1\"");
    node.child = Command::new("bash")
        .args(["-c", limited.as_str(), env!("CARGO_BIN_EXE_annulus-node")])
        .arg(&node.config)
        .env("ANNULUS_NODE_LOG_LEVEL", "error")
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    node.until_ready().await;
    let mut open = Vec::new();
    for _ in 0..OPEN_FILES {
        open.push(TcpStream::connect(node.addresses.redis).await.unwrap());
    }
    let is_closed = |stream: &TcpStream| matches!(stream.try_read(&mut [0]), Ok(0));
    until(async || open.iter().any(is_closed)).await;
    node.until_alive().await;
    let files = std::fs::read_dir(format!("/proc/{}/fd", node.child.id().unwrap()));
    let files = files.unwrap().count();
    assert!(files < OPEN_FILES * 7 / 8, "{files} files are open");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reserve_that_can_not_be_made_takes_one_line_of_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let (data, log) = (dir.path().join("data"), dir.path().join("log"));
    let steps = FREE_SPACE.replace("reserve_bytes: 0", "reserve_bytes: 10000");
    let mut node = Process::start_on(data.clone(), &format!("storage: {{{steps}}}")).await;
    node.found().await;
    node.terminate().await;
    std::fs::remove_file(data.join("reserve")).unwrap();
    std::fs::create_dir(data.join("reserve")).unwrap();
    let file = std::fs::File::create(&log).unwrap();
    node.restart_logging_to(file).await;
    node.status().await; // it measures the free space
    node.terminate().await;
    let said = std::fs::read_to_string(&log).unwrap();
    let lines = said.lines().filter(|line| line.contains("reserve"));
    assert_eq!(lines.count(), 1, "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_log_nobody_reads_serves_and_stops() {
    let mut node = Process::start("").await;
    node.found().await;
    node.terminate().await;
    let (log, _unread) = pipe::pipe().unwrap();
    log.writable().await.unwrap();
    while log.try_write(&[b'\n'; 4096]).is_ok() {}
    let full = log.into_blocking_fd().unwrap();
    node.restart_logging_to(full).await;
    let body = json!({"value": 1}).to_string();
    let written = plain_http::client().put(node.data("k")).body(body);
    assert_eq!(written.send().await.unwrap().status(), 200);
    node.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_starts_although_it_may_not_raise_its_limit_on_open_files() {
    const REFUSAL: &str = "#include <errno.h>\n\
        int setrlimit(int resource, const void *limit) { errno = EPERM; return -1; }\n\
        int setrlimit64(int resource, const void *limit) { errno = EPERM; return -1; }\n";
    let mut node = Process::start("").await;
    node.terminate().await;
    let [source, library] = ["refusal.c", "refusal.so"].map(|name| node.dir.path().join(name));
    std::fs::write(&source, REFUSAL).unwrap();
    let mut build = Command::new("cc");
    build.args(["-std=c23", "-shared", "-fPIC", "-o"]);
    let built = build.arg(&library).arg(&source).status().await;
    assert!(built.unwrap().success());
    let limited = "ulimit -Sn 512; LD_PRELOAD=\"$2\" exec \"$0\" --config \"$1\"";
    node.child = Command::new("bash")
        .args(["-c", limited, env!("CARGO_BIN_EXE_annulus-node")])
        .args([&node.config, &library])
        .env("ANNULUS_NODE_LOG_LEVEL", "error")
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    node.until_alive().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_can_not_open_the_same_data() {
    let node = Process::start("").await;
    let other = node.dir.path().join("other.yaml");
    let text = std::fs::read_to_string(&node.config).unwrap();
    std::fs::write(&other, text.replace("listen:", "#")).unwrap();
    let ports = ["grpc", "http", "peer", "admin", "redis", "redis-cluster"];
    let any = ports.map(|port| format!("--listen-{port}=127.0.0.1:0"));
    let command = Command::new(env!("CARGO_BIN_EXE_annulus-node"))
        .arg("--config")
        .arg(&other)
        .args(any)
        .stderr(Stdio::piped())
        .output();
    let ended = timeout(SOON, command).await.unwrap().unwrap();
    let said = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(1), "{said}");
    assert!(said.contains("in use by another process"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_configuration_is_named_and_nothing_starts() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.yaml");
    for (yaml, named) in [
        (
            "{name: a, data_dir: d, context_key_file: k, keyspace: {}}",
            "keyspace",
        ),
        ("{name: a, data_dir: d}", "context_key_file"),
        (
            "{name: a, data_dir: d, context_key_file: /nowhere, open: true}",
            "/nowhere",
        ),
        ("{name: a, data_dir: d, context_key_file: k}", "open: true"),
    ] {
        std::fs::write(&file, yaml).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_annulus-node"));
        let command = command
            .arg("--config")
            .arg(&file)
            .current_dir(dir.path())
            .output();
        let ended = timeout(SOON, command).await.unwrap().unwrap();
        let said = String::from_utf8(ended.stderr).unwrap();
        assert_eq!(ended.status.code(), Some(1), "{said}");
        assert!(said.contains(named), "{yaml}: {said}");
        assert!(
            !dir.path().join("d").exists(),
            "nothing is made before all is known to be good"
        );
    }
}

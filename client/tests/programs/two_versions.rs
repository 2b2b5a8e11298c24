//! Tests of rings that run two versions: they are upgraded node by node under load, and set back again.
//!
//! The next version is the current program with `ANNULUS_NODE_NEXT_VERSION` in its environment, which only builds with
//! debug assertions obey. `cargo xtask upgrade` also tries the real program of an earlier commit.
#![cfg(debug_assertions)]

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::dev_process::{
    DevRing, PATIENCE, dev_command, eventually, node_program, program, within,
};
use annulus_client::{Client, ClientError, ClientOptions, GetOptions, Key, PutOptions};
use annulus_test_support::ports::free_base_port;
use nix::sys::signal::{Signal, kill};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

const PRESENT: &str = env!("CARGO_PKG_VERSION");
const NEXT: &str = concat!(env!("CARGO_PKG_VERSION"), "+next");

const NODES: u16 = 3;
const WRITERS: usize = 2;

/// Interval at which each writer sends requests.
const PACE: Duration = Duration::from_millis(20);

/// Time within which a request must succeed, whichever node is down: clients reconnect to a node about 2 s after its
/// return.
const REQUEST_WITHIN: Duration = Duration::from_secs(10);

/// Returns the command `annulus dev` whose nodes run the versions set by [`set_version`].
fn dev(dir: &Path, base_port: u16, nodes: u16, more: &[&str]) -> Command {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    let wrapper = manifest.join("tests/programs/dev_process/node_with_environment.sh");
    let mut command = dev_command(dir, base_port, nodes, more);
    command
        .env("ANNULUS_NODE_BIN", wrapper)
        .env("ANNULUS_TEST_NODE", node_program());
    command
}

/// Sets the version that a node runs from its next start: the current one (`None`), or the next one (`messages`, or
/// `data` to include the next data format).
fn set_version(dir: &Path, node: u16, next: Option<&str>) {
    let variable = next.map(|next| format!("ANNULUS_NODE_NEXT_VERSION={next}\n"));
    set_environment(dir, node, &variable.unwrap_or_default());
}

fn set_environment(dir: &Path, node: u16, variables: &str) {
    let home = dir.join(format!("node-{node}"));
    std::fs::create_dir_all(&home).unwrap();
    std::fs::write(home.join("environment"), variables).unwrap();
}

/// Restarts a node in order with this version, and waits until the cluster is healthy.
fn restart_as(ring: &DevRing, node: u16, version: &str) {
    let next = (version == NEXT).then_some("messages");
    set_version(&ring.dir, node, next);
    kill(ring.pid(node).unwrap(), Signal::SIGTERM).unwrap();
    let (other, name) = (node % NODES + 1, format!("node-{node}"));
    eventually("the node is back, and all see it", || {
        let status = ring.annulus(other, &["status", "-o", "json"]).json();
        let runs = status["versions"][version].as_array();
        let is_back = runs.is_some_and(|names| names.iter().any(|found| *found == *name));
        let mut nodes = status["nodes"].as_array().unwrap().iter();
        is_back
            && status["health"]["state"] == "well"
            && nodes.all(|node| node["seen"]["alive"] == NODES - 1)
    });
}

fn key(writer: usize, number: usize) -> Key {
    Key::new(format!("{writer}-{number}")).unwrap()
}

/// Repeats a request while its error is retryable, as applications do.
async fn insist<T, F>(request: impl Fn() -> F) -> T
where
    F: Future<Output = Result<T, ClientError>>,
{
    let trying = async {
        let mut pace = interval(PACE);
        loop {
            pace.tick().await;
            match request().await {
                Ok(answer) => return answer,
                Err(error) => assert!(error.retryable, "{error}"),
            }
        }
    };
    let answer = timeout(REQUEST_WITHIN, trying).await;
    answer.expect("requests go on while one node is away")
}

async fn check(client: &Client, writer: usize, number: usize) {
    let (key, options) = (key(writer, number), GetOptions::default());
    let reading = insist(|| client.get(&key, &options)).await;
    // A value is there twice if it was written again because its first answer was lost.
    let mut values = reading.values.iter().map(|sibling| &sibling.value[..]);
    let expected = number.to_string();
    assert!(!reading.values.is_empty(), "{key:?} is lost");
    assert!(values.all(|value| value == expected.as_bytes()), "{key:?}");
}

/// Writes new keys and reads them back until told to stop. Returns the writer, and how many keys it wrote.
async fn write(client: Client, writer: usize, stop: Arc<AtomicBool>) -> (usize, usize) {
    let options = PutOptions::default();
    let mut pace = interval(PACE);
    let mut written = 0;
    while !stop.load(Ordering::Relaxed) {
        pace.tick().await;
        let key = key(writer, written);
        insist(|| client.put(&key, written.to_string(), &options)).await;
        check(&client, writer, written).await;
        written += 1;
    }
    (writer, written)
}

/// Writers that work on a ring until they are stopped.
struct Load {
    client: Client,
    stop: Arc<AtomicBool>,
    writers: JoinSet<(usize, usize)>,
}

impl Load {
    async fn start(ring: &DevRing) -> Self {
        let endpoints: Vec<String> = (1..=NODES).map(|node| ring.endpoint(node)).collect();
        let client = Client::connect(endpoints, ClientOptions::default());
        let client = client.await.unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let writers = (0..WRITERS).map(|writer| write(client.clone(), writer, stop.clone()));
        let writers = writers.collect();
        Self {
            client,
            stop,
            writers,
        }
    }

    /// Stops the writers, and reads back all that they have written.
    async fn stop_and_check(self) {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = 0;
        for (writer, written) in self.writers.join_all().await {
            all += written;
            for number in 0..written {
                check(&self.client, writer, number).await;
            }
        }
        assert!(all >= 100, "only {all} writes");
        eprintln!("all {all} acknowledged writes were read back");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ring_is_upgraded_and_set_back_node_by_node_while_it_is_written_to() {
    let dir = tempfile::tempdir().unwrap();
    let base_port = free_base_port(NODES);
    let started = dev(dir.path(), base_port, NODES, &["--respawn"]);
    let ring = DevRing::start_with(started, dir.path(), base_port, NODES);
    let load = Load::start(&ring).await;

    restart_as(&ring, 1, NEXT);
    let status = ring.annulus(2, &["status"]).ok().stdout;
    let mix = format!("Versions    {PRESENT} on node-2, node-3; {NEXT} on node-1\n");
    assert!(status.contains(&mix), "{status}");
    eventually("the others refuse what they do not know", || {
        let log = std::fs::read_to_string(dir.path().join("node-1/log")).unwrap();
        log.matches("unsupported").count() >= 2
    });
    restart_as(&ring, 2, NEXT);
    restart_as(&ring, 3, NEXT);
    let status = ring.annulus(2, &["status"]).ok().stdout;
    assert!(!status.contains("Versions"), "{status}");
    for node in 1..=NODES {
        restart_as(&ring, node, PRESENT);
    }

    load.stop_and_check().await;
    assert_eq!(ring.stop(), 0);
}

/// Waits until these nodes form the ring, all of them serve, and nothing moves.
fn await_members(ring: &DevRing, members: Range<u16>) {
    let names: Vec<String> = members.clone().map(|node| format!("node-{node}")).collect();
    within(4 * PATIENCE, &format!("the ring is {names:?}"), || {
        let status = ring.annulus(members.start, &["status", "-o", "json"]);
        let status: Value = serde_json::from_str(&status.stdout).unwrap_or_default();
        let nodes = || status["nodes"].as_array().into_iter().flatten();
        nodes().map(|node| &node["name"]).eq(&names)
            && nodes().all(|node| node["seen"]["alive"] == names.len() - 1)
            && status["ready_nodes"] == names.len()
            && status["moves"].is_null()
    });
}

/// The way back leads over empty disks, because the earlier program may refuse the present data format.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the node of an earlier commit: cargo xtask upgrade"]
async fn a_ring_of_an_earlier_commit_is_upgraded_and_comes_back() {
    let former = std::env::var("ANNULUS_FORMER_NODE").expect("ANNULUS_FORMER_NODE names a program");
    let former = format!("ANNULUS_TEST_FORMER_NODE='{former}'\n");
    let dir = tempfile::tempdir().unwrap();
    let (dir, base_port) = (dir.path(), free_base_port(2 * NODES));
    (1..=NODES).for_each(|node| set_environment(dir, node, &former));
    let started = dev(dir, base_port, NODES, &["--respawn", "--partitions", "64"]);
    let mut ring = DevRing::start_with(started, dir, base_port, NODES);
    let load = Load::start(&ring).await;

    for node in 1..=NODES {
        set_version(dir, node, None);
        let before = ring.pid(node).unwrap();
        kill(before, Signal::SIGTERM).unwrap();
        eventually("it restarts", || {
            ring.pid(node).is_some_and(|pid| pid != before)
        });
        await_members(&ring, 1..NODES + 1);
    }
    let change = |words: &[&str]| {
        let mut command = Command::new(program());
        let done = command.arg("dev").args(words).arg("--data-dir").arg(dir);
        assert!(done.status().unwrap().success(), "{words:?}");
    };
    for node in NODES + 1..=2 * NODES {
        ring.nodes = node;
        set_environment(dir, node, &former);
        change(&["add"]);
        await_members(&ring, 1..node + 1);
    }
    for node in 1..=NODES {
        change(&["remove", &format!("node-{node}")]);
        await_members(&ring, node + 1..ring.nodes + 1);
    }

    load.stop_and_check().await;
    assert_eq!(ring.stop(), 0);
}

/// Returns the content of all files in a directory.
fn content(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(content(&path));
        } else {
            let bytes = std::fs::read(&path).unwrap();
            found.insert(path, bytes);
        }
    }
    found
}

#[test]
fn data_of_a_later_version_is_refused_with_advice_and_not_touched() {
    let dir = tempfile::tempdir().unwrap();
    let base_port = free_base_port(1);
    let command = || dev(dir.path(), base_port, 1, &[]);
    let start = || DevRing::start_with(command(), dir.path(), base_port, 1);
    set_version(dir.path(), 1, Some("data"));
    let ring = start();
    ring.annulus(1, &["put", "k", "v"]).ok();
    assert_eq!(ring.stop(), 0);

    set_version(dir.path(), 1, None);
    let data = dir.path().join("node-1/data");
    let before = content(&data);
    let refused = command().output().unwrap();
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    let said = String::from_utf8_lossy(&refused.stderr);
    let by = format!("newer program ({NEXT})");
    for part in [
        by.as_str(),
        "nothing was changed",
        "start the newer program again",
    ] {
        assert!(said.contains(part), "{said}");
    }
    assert!(content(&data) == before, "the data was touched");

    set_version(dir.path(), 1, Some("data"));
    let ring = start();
    assert_eq!(ring.annulus(1, &["get", "k"]).ok().stdout, "v");
}

//! A node's disk goes back by a moment.

use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use tokio::time::Instant;

use crate::dev_process::{DevRing, eventually, node_program};

#[test]
fn a_lock_is_not_granted_twice() {
    let dir = tempfile::tempdir().unwrap();
    let ring = DevRing::start(dir.path(), 3, &[]);
    let file = |node: u16, name: &str| dir.path().join(format!("node-{node}/{name}"));
    let signal = |node, signal| kill(ring.pid(node).unwrap(), signal).unwrap();
    let lock = |node, key: &str, holder: &str| {
        let put = ["put", key, holder, "--keyspace", "locks", "--if-absent"];
        ring.annulus(node, &put).code == 0
    };
    // It ends with this test, which holds its input.
    let start = |node| {
        let mut command = Command::new(node_program());
        command.args(["--until-stdin-ends", "--config"]);
        command.arg(file(node, "config.yaml")).stdin(Stdio::piped());
        let log = std::fs::File::create(file(node, "log")).unwrap();
        command.stdout(log.try_clone().unwrap()).stderr(log);
        command.spawn().unwrap()
    };
    let (older, witness, away) = (1, 2, 3);
    ring.kill_node(away);
    eventually("two nodes grant locks", || lock(older, "warm", "one"));

    signal(older, Signal::SIGSTOP);
    let mut copy = Command::new("cp");
    copy.arg("-a")
        .args([file(older, "data"), file(older, "snapshot")]);
    assert!(copy.status().unwrap().success());
    signal(older, Signal::SIGCONT);
    assert!(lock(older, "lock", "one"));
    ring.kill_node(older);
    std::fs::remove_dir_all(file(older, "data")).unwrap();
    std::fs::rename(file(older, "snapshot"), file(older, "data")).unwrap();

    let first = start(older);
    eventually("the node has asked the witness about its disk", || {
        let log = std::fs::read_to_string(file(older, "log")).unwrap();
        let read = ring.annulus(older, &["get", "warm", "--keyspace", "locks"]);
        log.contains("older copy") || read.code == 0
    });
    signal(witness, Signal::SIGSTOP);
    let second = start(away);
    let until = Instant::now() + Duration::from_secs(20);
    while Instant::now() < until {
        assert!(!lock(older, "lock", "two"), "the lock has two holders");
    }
    signal(witness, Signal::SIGCONT);
    eventually("the first holder has the lock", || {
        let read = ring.annulus(witness, &["get", "lock", "--keyspace", "locks"]);
        read.stdout.trim() == "one"
    });
    for mut node in [first, second] {
        node.wait().unwrap();
    }
}

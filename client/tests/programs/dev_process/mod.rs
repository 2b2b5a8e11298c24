//! A running `annulus dev` for tests: started on free ports, waited for, killed in several ways.
//!
//! Needs the node's program: `ANNULUS_NODE_BIN`, or `annulus-node` beside the `annulus` under test.
//! Where there is none, tests fail: one that passes without running is worth nothing.
//! `cargo test --workspace` builds it; before `cargo test -p annulus-client` build it with
//! `cargo build -p annulus-node`. Nodes are numbered from 1.

pub(crate) mod kubectl;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, Output, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use annulus_test_support::ports::free_base_port;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Time within which a ring must be ready.
pub(crate) const READY_WITHIN: Duration = Duration::from_secs(60);

/// Timeout for everything else.
pub(crate) const PATIENCE: Duration = Duration::from_secs(40);

const POLL_EVERY: Duration = Duration::from_millis(50);

/// Returns the path of the command: `ANNULUS_BIN`, such as a release build, or the one that was built with the tests.
pub(crate) fn program() -> PathBuf {
    let given = std::env::var_os("ANNULUS_BIN");
    given.map_or_else(|| env!("CARGO_BIN_EXE_annulus").into(), PathBuf::from)
}

/// Returns the path of the node's program.
pub(crate) fn node_program() -> PathBuf {
    if let Some(path) = std::env::var_os("ANNULUS_NODE_BIN") {
        let path = PathBuf::from(path);
        assert!(
            path.is_file(),
            "ANNULUS_NODE_BIN names {}, which is no file",
            path.display()
        );
        return path;
    }
    let beside = program().with_file_name("annulus-node");
    assert!(
        beside.is_file(),
        "{} does not exist; build the node first (cargo build -p annulus-node, or test with \
         --workspace), or name it with ANNULUS_NODE_BIN",
        beside.display()
    );
    beside
}

/// A running ring. Dropping it kills all of its processes.
pub(crate) struct DevRing {
    child: Child,
    pub(crate) dir: PathBuf,
    pub(crate) base_port: u16,
    pub(crate) nodes: u16,
}

impl DevRing {
    /// Starts a ring on free ports and waits until it is ready.
    pub(crate) fn start(dir: &Path, nodes: u16, more: &[&str]) -> Self {
        Self::start_at(dir, free_base_port(nodes), nodes, more)
    }

    /// Starts a ring and waits until it is ready.
    pub(crate) fn start_at(dir: &Path, base_port: u16, nodes: u16, more: &[&str]) -> Self {
        Self::start_with(
            dev_command(dir, base_port, nodes, more),
            dir,
            base_port,
            nodes,
        )
    }

    /// Runs a command that starts a ring, and waits until it is ready. Nobody reads its stdout from then on.
    pub(crate) fn start_with(mut command: Command, dir: &Path, base_port: u16, nodes: u16) -> Self {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("start annulus dev");
        let stdout = child.stdout.take().expect("it is piped");
        let said = pass_on(child.stderr.take().expect("it is piped"));
        let (line, first_line) = mpsc::channel();
        std::thread::spawn(move || {
            let first = BufReader::new(stdout).lines().next();
            let _ = line.send(first.and_then(Result::ok)); // the test may have ended
        });
        let ring = Self {
            child,
            dir: dir.to_owned(),
            base_port,
            nodes,
        };
        let line = first_line.recv_timeout(READY_WITHIN);
        if line != Ok(Some("ready".to_owned())) {
            drop(ring);
            let said: Vec<_> = std::iter::from_fn(|| said.recv_timeout(PATIENCE).ok()).collect();
            panic!("the ring is not ready: {line:?} on stdout, {said:?} on stderr");
        }
        ring
    }

    pub(crate) fn endpoint(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.base_port + 100 * node)
    }

    /// Runs the command with one node as its endpoint.
    pub(crate) fn annulus(&self, node: u16, args: &[&str]) -> Answer {
        annulus(&self.endpoint(node), args)
    }

    /// Returns a running node's process id, from its file.
    pub(crate) fn pid(&self, node: u16) -> Option<Pid> {
        let text = fs::read_to_string(self.dir.join(format!("node-{node}/pid"))).ok()?;
        let pid = text.trim().parse();
        Some(Pid::from_raw(pid.expect("a pid file holds a number")))
    }

    /// Kills one node (SIGKILL) and waits until it is gone.
    pub(crate) fn kill_node(&self, node: u16) {
        let pid = self.pid(node).expect("the node runs");
        kill(pid, Signal::SIGKILL).expect("kill the node");
        eventually("the killed node is gone", || self.pid(node) != Some(pid));
    }

    /// Kills `annulus dev` and all nodes at once (SIGKILL), and waits until they are gone.
    pub(crate) fn kill_everything(mut self) {
        self.kill_and_wait();
    }

    /// Kills only `annulus dev` (SIGKILL). Returns the ring's directory and base port, and the nodes' process ids.
    pub(crate) fn kill_supervisor(mut self) -> (PathBuf, u16, Vec<Pid>) {
        let pids = (1..=self.nodes).filter_map(|node| self.pid(node)).collect();
        self.child.kill().expect("kill annulus dev");
        self.child.wait().expect("wait for annulus dev");
        let answer = (self.dir.clone(), self.base_port, pids);
        std::mem::forget(self);
        answer
    }

    /// Stops the ring (SIGTERM) and waits for its end. Returns the exit code.
    pub(crate) fn stop(self) -> i32 {
        self.stop_by(Signal::SIGTERM)
    }

    /// Stops the ring by this signal and waits for its end. Returns the exit code.
    pub(crate) fn stop_by(self, signal: Signal) -> i32 {
        self.signal(signal);
        self.wait()
    }

    /// Waits for the ring's end. Returns the exit code.
    pub(crate) fn wait(mut self) -> i32 {
        let mut status = None;
        eventually("annulus dev ends", || {
            status = self.child.try_wait().expect("wait for annulus dev");
            status.is_some()
        });
        status
            .and_then(|status| status.code())
            .expect("it ends by itself")
    }

    /// Sends a signal to `annulus dev` alone.
    pub(crate) fn signal(&self, signal: Signal) {
        kill(self.supervisor(), signal).expect("signal annulus dev");
    }

    fn supervisor(&self) -> Pid {
        Pid::from_raw(
            self.child
                .id()
                .try_into()
                .expect("process ids are positive"),
        )
    }

    fn kill_and_wait(&mut self) {
        // The supervisor is paused first, so that it notices no death and starts nothing; if it ended first, the nodes
        // would drain.
        let _ = kill(self.supervisor(), Signal::SIGSTOP);
        let mut pids: Vec<Pid> = (1..=self.nodes).filter_map(|node| self.pid(node)).collect();
        for pid in &pids {
            let _ = kill(*pid, Signal::SIGKILL); // may have ended by itself
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
        eventually("the killed nodes are gone", || {
            pids.retain(|pid| is_alive(*pid));
            pids.is_empty()
        });
    }
}

impl Drop for DevRing {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            self.kill_and_wait();
        }
    }
}

/// Copies a process's messages to the test's output, and to the returned channel.
fn pass_on(stderr: ChildStderr) -> mpsc::Receiver<String> {
    let (keep, kept) = mpsc::channel();
    std::thread::spawn(move || {
        for line in BufReader::new(stderr).lines().map_while(Result::ok) {
            eprintln!("{line}");
            let _ = keep.send(line); // they are wanted only if the start fails
        }
    });
    kept
}

/// Returns whether a process runs; one that has ended but was not waited for counts as gone.
///
/// The first thread of a killed process can be a zombie while another still waits for the disk. Ports and file locks
/// are held until the last one has ended.
pub(crate) fn is_alive(pid: Pid) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let has_ended = status.contains("State:\tZ") && status.contains("Threads:\t1\n");
    !status.is_empty() && !has_ended
}

/// Returns the command `annulus dev` with these arguments, without starting it.
pub(crate) fn dev_command(dir: &Path, base_port: u16, nodes: u16, more: &[&str]) -> Command {
    let mut command = Command::new(program());
    command
        .args([
            "dev",
            "--nodes",
            &nodes.to_string(),
            "--base-port",
            &base_port.to_string(),
        ])
        .arg("--data-dir")
        .arg(dir)
        .args(more)
        .env("ANNULUS_NODE_BIN", node_program());
    command
}

/// Output and exit status of a command.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Answer {
    /// Parses stdout as JSON.
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Fails unless the command succeeded.
    pub(crate) fn ok(self) -> Self {
        assert_eq!(self.code, 0, "{self:?}");
        self
    }
}

/// Runs the command against an endpoint.
pub(crate) fn annulus(endpoint: &str, args: &[&str]) -> Answer {
    let Output {
        status,
        stdout,
        stderr,
    } = Command::new(program())
        .args(["--endpoint", endpoint])
        .args(args)
        // As on a machine without certificate authorities, which a ring without encryption does not need.
        .envs([("SSL_CERT_FILE", "/dev/null"), ("SSL_CERT_DIR", "")])
        .stdin(Stdio::null())
        .output()
        .expect("run annulus");
    Answer {
        code: status.code().expect("it ends by itself"),
        stdout: String::from_utf8(stdout).expect("text"),
        stderr: String::from_utf8(stderr).expect("text"),
    }
}

/// Waits for a condition, with the usual timeout.
pub(crate) fn eventually(what: &str, holds: impl FnMut() -> bool) {
    within(PATIENCE, what, holds);
}

/// Waits for a condition, with the given timeout.
#[expect(clippy::disallowed_methods, reason = "a test waits in real time")]
pub(crate) fn within(time: Duration, what: &str, mut holds: impl FnMut() -> bool) {
    let give_up = Instant::now() + time;
    while !holds() {
        assert!(Instant::now() < give_up, "not within {time:?}: {what}");
        std::thread::sleep(POLL_EVERY); // paced: between two looks
    }
}

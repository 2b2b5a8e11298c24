//! Starts, watches and stops the process of a node. Its process id is in `DIR/node-<i>/pid` while it runs.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use anyhow::{Context, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;
use tracing::warn;

use super::files::replace;
use super::layout::{Layout, NodeOrdinal};
use super::supervisor::Event;

/// Environment variables that would override the node's configuration file.
const NODE_VARIABLES: [&str; 15] = [
    "ANNULUS_NODE_CONFIG",
    "ANNULUS_NODE_NAME",
    "ANNULUS_NODE_CLUSTER_NAME",
    "ANNULUS_NODE_CLUSTER_ID",
    "ANNULUS_NODE_OPEN",
    "ANNULUS_NODE_DATA_DIR",
    "ANNULUS_NODE_CONTEXT_KEY_FILE",
    "ANNULUS_NODE_TLS_DIR",
    "ANNULUS_NODE_CLIENT_TLS_DIR",
    "ANNULUS_NODE_LISTEN_GRPC",
    "ANNULUS_NODE_LISTEN_HTTP",
    "ANNULUS_NODE_LISTEN_PEER",
    "ANNULUS_NODE_LISTEN_ADMIN",
    "ANNULUS_NODE_LISTEN_REDIS",
    "ANNULUS_NODE_LISTEN_REDIS_CLUSTER",
];

/// Environment variable that tells a node its number of cores. Unlike a flag, earlier versions of the node ignore it.
const CORES_VARIABLE: &str = "ANNULUS_NODE_CORES";

/// Capacity of the queue of signals for one process; it only ever gets SIGTERM and SIGKILL.
const MAX_SIGNALS: usize = 4;

/// A running node: a handle to the task that watches its process.
pub(super) struct Process {
    signals: mpsc::Sender<Signal>,
    /// Bytes that earlier runs have left in the node's log.
    pub(super) log_before: u64,
}

impl Process {
    /// Starts one of `nodes` nodes. Its end is reported as [`Event::Exited`].
    pub(super) fn spawn(
        program: &Path,
        layout: &Layout,
        node: NodeOrdinal,
        nodes: usize,
        events: mpsc::Sender<Event>,
        tasks: &TaskTracker,
    ) -> anyhow::Result<Self> {
        let log_before = fs::metadata(layout.log_file(node)).map_or(0, |log| log.len());
        let child = start(program, layout, node, nodes)?;
        let pid_file = layout.pid_file(node);
        let id = child.id().expect("nobody has waited for it yet");
        replace(&pid_file, format!("{id}\n").as_bytes())?;
        let (signals, asked) = mpsc::channel(MAX_SIGNALS);
        tasks.spawn(async move {
            let how = watch(child, asked).await;
            if let Err(error) = fs::remove_file(&pid_file) {
                warn!(%error, file = %pid_file.display(), "the process id could not be removed");
            }
            // Sending fails only when the whole ring has ended.
            let _ = events.send(Event::Exited { node, how }).await;
        });
        Ok(Self {
            signals,
            log_before,
        })
    }

    /// Sends a signal to the process.
    pub(super) fn signal(&self, signal: Signal) {
        // Fails only if the process has ended or has enough signals waiting.
        let _ = self.signals.try_send(signal);
    }
}

/// Starts the process in a process group of its own, so that Ctrl-C in the terminal reaches only `annulus dev`, which
/// tells the node to drain. The node's standard input is a pipe: it closes when `annulus dev` ends for any reason, and
/// then the node ends, too.
fn start(
    program: &Path,
    layout: &Layout,
    node: NodeOrdinal,
    nodes: usize,
) -> anyhow::Result<Child> {
    let log_file = layout.log_file(node);
    let log = OpenOptions::new()
        .create(true)
        .append(true)
        .open(&log_file)
        .with_context(|| format!("open {}", log_file.display()))?;
    let mut command = Command::new(program);
    command
        .arg("--config")
        .arg(layout.config_file(node))
        .arg("--until-stdin-ends")
        .stdin(Stdio::piped())
        .stdout(log.try_clone().context("share the log file")?)
        .stderr(log)
        .process_group(0);
    for variable in NODE_VARIABLES {
        command.env_remove(variable);
    }
    // The nodes share the machine. If each had threads for all cores, these would mostly wake each other.
    if std::env::var_os(CORES_VARIABLE).is_none() {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        command.env(CORES_VARIABLE, cores.div_ceil(nodes.max(1)).to_string());
    }
    command
        .spawn()
        .with_context(|| format!("start {}", program.display()))
}

/// Waits for the process to end, and forwards signals meanwhile. Signals are sent only here and only before the process
/// was waited for, so its id can't belong to another process.
async fn watch(mut child: Child, mut asked: mpsc::Receiver<Signal>) -> String {
    // Kept open, because waiting for the process would close it.
    let _lifeline = child.stdin.take();
    loop {
        tokio::select! {
            ended = child.wait() => return describe(ended),
            Some(signal) = asked.recv() => {
                if let Some(pid) = child.id().and_then(|id| i32::try_from(id).ok())
                    && let Err(error) = kill(Pid::from_raw(pid), signal)
                {
                    warn!(%error, pid, %signal, "a node could not be signalled");
                }
            }
        }
    }
}

fn describe(ended: std::io::Result<ExitStatus>) -> String {
    ended.map_or_else(|error| error.to_string(), |status| status.to_string())
}

/// Returns the path of the node's program: `ANNULUS_NODE_BIN`, or the one next to this program.
pub(super) fn node_program() -> anyhow::Result<PathBuf> {
    if let Some(path) = std::env::var_os("ANNULUS_NODE_BIN") {
        let path = PathBuf::from(path);
        if !path.is_file() {
            bail!(
                "ANNULUS_NODE_BIN names {}, which is not a file",
                path.display()
            );
        }
        return Ok(path);
    }
    let own = std::env::current_exe().context("find this program")?;
    let beside = own.with_file_name("annulus-node");
    if !beside.is_file() {
        bail!(
            "{} does not exist; install annulus-node beside annulus, or name it with \
             ANNULUS_NODE_BIN",
            beside.display()
        );
    }
    Ok(beside)
}

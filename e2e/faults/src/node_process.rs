//! Starts, signals and stops the process of a node.

use std::fs::OpenOptions;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

use crate::fault::NodeOrdinal;
use crate::network;
use crate::site::Site;
use crate::wall_clock::WallClocks;

/// Time within which a process must end after SIGTERM; longer than its own limit for draining.
const STOP_WITHIN: Duration = Duration::from_secs(20);

/// Time within which a killed process must be gone.
const KILLED_WITHIN: Duration = Duration::from_secs(10);

/// Time within which a process whose write has failed must be seen to have ended.
const FAILS_WITHIN: Duration = Duration::from_secs(5);

/// Whether a node's process should be running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expected {
    /// The process must be running.
    Running,
    /// The process may end by itself, because its disk is full or damaged.
    MayEnd,
    /// The process was stopped or killed, and must not be running.
    Down,
}

/// Process of one node. It is killed when this is dropped.
#[derive(Debug)]
pub(crate) struct NodeProcess {
    node: NodeOrdinal,
    program: PathBuf,
    site: Site,
    clocks: Option<WallClocks>,
    child: Option<Child>,
    /// Until when the running process may still end of a fault that is over.
    excused_until: Option<Instant>,
    pub(crate) expected: Expected,
}

impl NodeProcess {
    /// Creates a node without starting it.
    pub(crate) fn new(
        node: NodeOrdinal,
        program: PathBuf,
        site: Site,
        clocks: Option<WallClocks>,
    ) -> Self {
        Self {
            node,
            program,
            site,
            clocks,
            child: None,
            excused_until: None,
            expected: Expected::Down,
        }
    }

    /// Starts the process, unless it is running.
    pub(crate) fn start(&mut self) -> Result<()> {
        if self.is_running() {
            return Ok(());
        }
        let log_file = self.site.log_file(self.node);
        let log = OpenOptions::new().create(true).append(true).open(&log_file);
        let log = log.with_context(|| format!("open {}", log_file.display()))?;
        let mut command = if self.site.is_isolated() {
            let mut nsenter = Command::new("nsenter");
            nsenter
                .arg(format!("--net={}", network::namespace(self.node).display()))
                .args(["--", "env"]);
            nsenter
        } else {
            Command::new("env")
        };
        // Set by `env` for the node only, so that the library is preloaded into no other program, and independent of
        // the caller's environment.
        for (name, value) in self.environment() {
            command.arg(format!("{name}={}", value.display()));
        }
        command
            .arg(&self.program)
            .arg("--config")
            .arg(self.site.config_file(self.node))
            .stdin(Stdio::null())
            .stdout(log.try_clone().context("share the log file")?)
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true);
        self.child = Some(command.spawn().context("start a node")?);
        self.excused_until = None;
        self.expected = Expected::Running;
        Ok(())
    }

    /// Starts the process, unless it is running, and expects it to keep running.
    pub(crate) fn start_expected(&mut self) -> Result<()> {
        self.start()?;
        self.expected = Expected::Running;
        Ok(())
    }

    /// Lets the running process end once in the next moments. One that is started later is not excused.
    pub(crate) fn excuse(&mut self) {
        self.excused_until = Some(Instant::now() + FAILS_WITHIN);
    }

    /// Returns whether an end of the process is still put down to a fault that is over.
    pub(crate) fn is_excused(&self) -> bool {
        self.excused_until
            .is_some_and(|until| Instant::now() < until)
    }

    fn environment(&self) -> Vec<(&'static str, PathBuf)> {
        let file = self.site.clock_file(self.node);
        let clocks = self.clocks.as_ref();
        clocks.map_or_else(Vec::new, |clocks| clocks.environment(&file).to_vec())
    }

    /// Returns whether the process is running.
    pub(crate) fn is_running(&mut self) -> bool {
        self.ended().is_none() && self.child.is_some()
    }

    /// Returns the exit status if the process has ended by itself.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        let ended = self.child.as_mut()?.try_wait();
        let status = ended.ok().flatten()?;
        self.child = None;
        Some(status)
    }

    /// Sends a signal to the process, if it is running.
    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        // The process was not waited for yet, so its id can't belong to another process.
        let Some(id) = self.child.as_ref().and_then(Child::id) else {
            return Ok(());
        };
        let pid = Pid::from_raw(i32::try_from(id).context("a process id")?);
        kill(pid, signal).with_context(|| format!("{signal} to node-{}", self.node + 1))
    }

    /// Kills the process (SIGKILL). It is gone when this returns.
    pub(crate) async fn kill(&mut self) -> Result<()> {
        self.expected = Expected::Down;
        self.signal(Signal::SIGKILL)?;
        if let Some(mut child) = self.child.take() {
            let gone = timeout(KILLED_WITHIN, child.wait()).await;
            gone.context("a killed process does not go away")??;
        }
        Ok(())
    }

    /// Stops the process (SIGTERM). It is gone when this returns. Fails if it does not end in order.
    pub(crate) async fn stop(&mut self) -> Result<()> {
        self.expected = Expected::Down;
        self.signal(Signal::SIGTERM)?;
        let Some(mut child) = self.child.take() else {
            return Ok(());
        };
        let Ok(status) = timeout(STOP_WITHIN, child.wait()).await else {
            self.child = Some(child);
            self.kill().await?;
            bail!(
                "node-{} had not stopped after {STOP_WITHIN:?}",
                self.node + 1
            )
        };
        let status = status?;
        if !status.success() && !self.is_excused() {
            bail!(
                "node-{} was asked to stop and ended with {status}",
                self.node + 1
            );
        }
        Ok(())
    }
}

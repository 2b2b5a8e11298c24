//! Clusters in network namespaces: calls the script `e2e/lab/lab`, which does the work.

use std::{path::PathBuf, process::Command};

use anyhow::{Context, Result};

use super::run;

/// The script that starts nodes as network namespaces.
#[derive(Debug)]
pub struct Netns {
    script: PathBuf,
}

impl Netns {
    /// Returns the lab, or the list of what this machine lacks for it.
    pub(super) fn find() -> Result<Self, String> {
        let script = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../lab/lab");
        let check = Command::new(&script)
            .arg("check")
            .output()
            .map_err(|error| format!("{} does not start: {error}", script.display()))?;
        if check.status.success() {
            Ok(Self { script })
        } else {
            Err(String::from_utf8_lossy(&check.stderr).into_owned())
        }
    }

    /// Has NetworkPolicies enforced, or ignored as they are at first.
    pub fn enforce_policies(&self, on: bool) -> Result<()> {
        self.call(["policies", if on { "on" } else { "off" }])
    }

    /// Drops the packets to a port, from and to one pod (`ip:port`). `None` lets all pass again.
    pub fn block(&self, address: Option<&str>) -> Result<()> {
        self.call(["block", address.unwrap_or("none")])
    }

    /// Kills the API server. Pods, kubelets and DNS go on.
    pub fn stop_api(&self) -> Result<()> {
        self.call(["stop-api"])
    }

    /// Starts the API server again, with a new key for tokens. Those of earlier keys still count.
    pub fn start_api(&self) -> Result<()> {
        self.call(["start-api"])
    }

    /// Kills all containers of a namespace, which kubelets then start again. Needs no API server.
    pub fn kill_containers(&self, namespace: &str) -> Result<()> {
        self.call(["kill-containers", namespace])
    }

    pub(super) fn call<'a>(&self, arguments: impl IntoIterator<Item = &'a str>) -> Result<()> {
        run(Command::new(&self.script).args(arguments))
    }

    pub(super) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(&self.script);
        command.args(["run", program]);
        command
    }

    /// Returns a node's number, by which the lab names it: 2 for `node2`.
    pub(super) fn number(node: &str) -> Result<&str> {
        node.strip_prefix("node")
            .with_context(|| format!("the lab's nodes are node1, node2, …, not {node}"))
    }
}

//! The Kubernetes cluster that tests run on, independent of its provider.
//!
//! Owns the choice: [kind](https://kind.sigs.k8s.io) if a Docker daemon answers, otherwise the lab of network
//! namespaces (`e2e/lab`). Both provide three zones, real pods, services, DNS, volumes, and nodes that can be killed or
//! cut off. Nodes are identified by their Kubernetes names, as in `spec.nodeName` of a pod.
//!
//! Invariant: inside [`Lab::command`], pods are reachable at their own IP addresses. Service addresses are not (no
//! kube-proxy runs there).

mod kind;
mod netns;

use std::{path::Path, process::Command};

use anyhow::{Context, Result, bail};

use kind::Kind;
pub use netns::Netns;

/// Neither kind nor the lab can run on this machine.
#[derive(Debug, thiserror::Error)]
#[error(
    "no Kubernetes can be started here.\nkind cannot run: {kind}\nthe lab (e2e/lab) cannot run:\n{netns}"
)]
pub struct NoLab {
    kind: String,
    netns: String,
}

/// A provider of Kubernetes clusters.
#[derive(Debug)]
pub enum Lab {
    /// Nodes are Docker containers.
    Kind(Kind),
    /// Nodes are network namespaces of this machine.
    Netns(Netns),
}

impl Lab {
    /// Returns the provider that works on this machine, or what each of them lacks.
    pub fn detect() -> Result<Self, NoLab> {
        let is_further = std::env::var_os("ANNULUS_LAB_NUMBER").is_some_and(|it| it != "1");
        let kind = match Kind::find() {
            Ok(_) if is_further => "only the lab runs several clusters".to_owned(),
            Ok(kind) => return Ok(Self::Kind(kind)),
            Err(lacking) => lacking,
        };
        match Netns::find() {
            Ok(netns) => Ok(Self::Netns(netns)),
            Err(netns) => Err(NoLab { kind, netns }),
        }
    }

    /// Starts a cluster of `nodes` nodes, in zones `z1`, `z2`, `z3` in turn. Does nothing if it is already running.
    pub fn up(&self, nodes: u8) -> Result<()> {
        match self {
            Self::Kind(kind) => kind.up(nodes),
            Self::Netns(lab) => lab.call(["up", &nodes.to_string()]),
        }
    }

    /// Loads the image of an OCI archive onto every node.
    pub fn load_image(&self, archive: &Path) -> Result<()> {
        let path = archive
            .to_str()
            .context("an archive's path must be UTF-8")?;
        match self {
            Self::Kind(kind) => kind.load_image(path),
            Self::Netns(lab) => lab.call(["load", path]),
        }
    }

    /// Kills everything on a node at once, including pods. Its disk is kept.
    pub fn kill_node(&self, node: &str) -> Result<()> {
        match self {
            Self::Kind(_) => run(Command::new("docker").args(["kill", node])),
            Self::Netns(lab) => lab.call(["kill-node", Netns::number(node)?]),
        }
    }

    /// Starts a killed node again, with the same disk.
    pub fn start_node(&self, node: &str) -> Result<()> {
        match self {
            Self::Kind(_) => run(Command::new("docker").args(["start", node])),
            Self::Netns(lab) => lab.call(["start-node", Netns::number(node)?]),
        }
    }

    /// Cuts a node off from all others and from the control plane; its pods continue to run.
    pub fn partition(&self, node: &str) -> Result<()> {
        match self {
            Self::Kind(_) => Kind::partition(node),
            Self::Netns(lab) => lab.call(["partition", Netns::number(node)?]),
        }
    }

    /// Undoes [`Lab::partition`].
    pub fn heal(&self, node: &str) -> Result<()> {
        match self {
            Self::Kind(_) => Kind::heal(node),
            Self::Netns(lab) => lab.call(["heal", Netns::number(node)?]),
        }
    }

    /// Stops the cluster and deletes all of its data.
    pub fn down(&self) -> Result<()> {
        match self {
            Self::Kind(kind) => kind.down(),
            Self::Netns(lab) => lab.call(["down"]),
        }
    }

    /// Returns a command that runs where pods can be reached, with `KUBECONFIG` set.
    pub fn command(&self, program: &str) -> Command {
        match self {
            Self::Kind(kind) => kind.command(program),
            Self::Netns(lab) => lab.command(program),
        }
    }
}

/// Runs a command and waits for it; its output is passed through.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let status = command
        .status()
        .with_context(|| format!("start {command:?}"))?;
    if !status.success() {
        bail!("{command:?} failed: {status}");
    }
    Ok(())
}

/// Runs a command and returns its output.
pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let output = command
        .output()
        .with_context(|| format!("start {command:?}"))?;
    if !output.status.success() {
        bail!(
            "{command:?} failed: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

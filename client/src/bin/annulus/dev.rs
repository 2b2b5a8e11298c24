//! `annulus dev`: runs a local ring of real node processes. This module sets it up; `driver` runs it.

mod directory;
mod driver;
mod files;
#[cfg(test)]
pub(crate) mod fixtures;
mod layout;
mod leftover;
mod local_ring;
mod lock;
mod node_calls;
mod process;
mod request;
mod security;
mod supervisor;
mod wanted;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use annulus_ring::{PartitionCount, Placement};
use anyhow::{Context, bail};
use clap::ValueHint;
use itertools::Itertools as _;

use crate::admin::natural;
use crate::dev::directory::{DirectoryError, readdressed};
use crate::dev::driver::Driver;
use crate::dev::layout::{Layout, NodeOrdinal};
use crate::dev::local_ring::{PARTITIONS, Shape};
pub(crate) use crate::dev::security::LocalUser;
use crate::dev::security::Security;
use crate::dev::wanted::{Request, Wanted};
use crate::exit::{Exit, UsageError};
use crate::output::say;

/// Runs a local ring of real nodes on loopback, without Kubernetes, until it is stopped.
///
/// Node i listens on 127.0.0.1, its ports moved up by 100·i: node 1 on 9700 (client gRPC), 9701
/// (client HTTP), 9702 (peers), 9703 (admin and metrics), 9704 (Redis), 9705 (Redis Cluster); node 2
/// on 9800 to 9805. It prints one line `ready` when all nodes serve and reach each other. SIGINT,
/// SIGTERM and the end of the terminal (unless under `nohup`) drain it. Started again on the same
/// directory, it resumes with the same data and identities.
///
/// Examples:
///   annulus dev
///   annulus dev --nodes 5 --data-dir /tmp/ring --base-port 20000
///   annulus dev --secure           # encrypted, and with a user
///   annulus dev add                # while it runs: one node more
///   annulus dev remove node-2      # moves its data away, then ends it
///   kill -9 $(cat ~/.local/state/annulus/dev/node-2/pid)    # and watch `annulus status`
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Dev {
    /// How many nodes; what the directory holds, else 3.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(layout::MAX_NODES)))]
    nodes: Option<u16>,

    /// Where data, logs and process ids are kept; $XDG_STATE_HOME/annulus/dev or
    /// ~/.local/state/annulus/dev by default.
    #[arg(long, global = true, value_name = "DIR", value_hint = ValueHint::DirPath)]
    data_dir: Option<PathBuf>,

    /// Zones that the nodes of a new ring are spread over, in turn. All processes share one machine,
    /// which is one zone, and the shares of one zone's nodes are equal. With more zones, replicas go
    /// to different zones first, so zones with unequal numbers of nodes make unequal shares. By
    /// default what the ring has, else 1. Members never change their zones.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(layout::MAX_NODES)))]
    zones: Option<u16>,

    /// Partitions of a new ring: a power of two, 256 by default. They can't be changed later.
    #[arg(long, value_name = "N", value_parser = partitions)]
    partitions: Option<u32>,

    /// Node i's first port is 100·i above this; what the ring had before, else 9600.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    base_port: Option<u16>,

    /// Starts a node that died again, after a second.
    #[arg(long)]
    respawn: bool,

    /// Turns on TLS and client authentication; the directory keeps this setting. If the ring is in the default
    /// directory, this command finds the CA and the credentials by itself. Other clients get both from client.env in
    /// the ring's directory. To return to plaintext, stop the ring and delete that file, ca.crt and ca.key.
    #[arg(long)]
    secure: bool,

    /// A YAML file with further fields for the configuration of each node, such as `reaping` or `sites`. It applies to
    /// this start only. With `sites`, node 1 listens for other sites on 9706, node 2 on 9806.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    settings: Option<PathBuf>,

    #[command(subcommand)]
    command: Option<DevCommand>,
}

fn partitions(text: &str) -> anyhow::Result<u32> {
    Ok(PartitionCount::new(text.parse()?)?.get())
}

/// How the local ring is to change.
#[derive(Debug, clap::Subcommand)]
enum DevCommand {
    /// Adds a node to the local ring. It gets its share of the data while requests go on.
    ///
    /// Example:
    ///   annulus dev add
    #[command(verbatim_doc_comment)]
    Add,
    /// Removes a node from the local ring, after its data was moved to the others. Its directory stays.
    ///
    /// Examples:
    ///   annulus dev remove node-2
    ///   annulus dev add && annulus dev remove node-2     # replaces it
    #[command(verbatim_doc_comment)]
    Remove {
        /// Name of the node, such as node-2.
        node: String,
    },
}

/// Drains a node of a local ring: its data moves to the others; it stays a member.
///
/// Example:
///   annulus drain node-2
///
/// On Kubernetes: kubectl annotate kvn NODE annulus.dev/drain=true
/// (and annulus.dev/drain- to take it back). To have a node leave for good, lower the number of nodes:
/// kubectl scale kvc/CLUSTER --replicas N
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Drain {
    /// Name of the node, such as node-2.
    node: String,

    /// The local ring's directory, as of `annulus dev`.
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    data_dir: Option<PathBuf>,
}

/// Manages moves of data between nodes.
///
/// Example:
///   annulus move cancel
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Move {
    /// Cancels a change of a local ring: it goes back to the nodes that it had before.
    ///
    /// Example:
    ///   annulus move cancel
    ///
    /// Moves that are nearly over end first, and are then reversed.
    ///
    /// On Kubernetes the spec is what counts: set the number of nodes back, with
    /// kubectl scale kvc/CLUSTER --replicas N
    #[command(verbatim_doc_comment)]
    Cancel {
        /// The local ring's directory, as of `annulus dev`.
        #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
        data_dir: Option<PathBuf>,
    },
}

pub(crate) async fn drain(command: Drain) -> anyhow::Result<Exit> {
    request::ask(command.data_dir, &Request::Drain(command.node)).await
}

pub(crate) async fn change_moves(command: Move) -> anyhow::Result<Exit> {
    let Move::Cancel { data_dir } = command;
    request::ask(data_dir, &Request::Cancel).await
}

/// Default number of nodes of a new ring.
const DEFAULT_NODES: u16 = 3;

pub(crate) async fn run(command: Dev) -> anyhow::Result<Exit> {
    match command.command {
        Some(DevCommand::Add) => return request::ask(command.data_dir, &Request::Add).await,
        Some(DevCommand::Remove { node }) => {
            return request::ask(command.data_dir, &Request::Remove(node)).await;
        }
        None => {}
    }
    let program = process::node_program()?;
    let dir = data_dir(command.data_dir)?;
    std::fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
    let dir = dir
        .canonicalize()
        .with_context(|| format!("find {}", dir.display()))?;
    let unnumbered = Layout::of_files(&dir);
    let lock = lock::Lock::take(&unnumbered.lock_file())?;
    let ring = files::read_ring(&unnumbered.ring_file())?;
    let nodes = first_nodes(ring.as_ref(), &unnumbered, command.nodes)?;
    let shape = shape_of(ring.as_ref(), command.zones, command.partitions)?;
    let most = nodes.iter().max().map_or(1, |last| last + 1);
    let had = ring.as_ref().and_then(layout::base_port_of);
    let base_port = command.base_port.or(had);
    let base_port = base_port.unwrap_or(layout::DEFAULT_BASE_PORT);
    let settings = files::read_settings(command.settings.as_deref())?;
    let layout = Layout::new(&dir, base_port, most).and_then(|layout| layout.with(settings));
    let layout = layout.map_err(UsageError)?;
    let now = ring.clone().map(|ring| readdressed(ring, &layout));
    let now = now.transpose()?;
    leftover::stop_leftovers(&layout, 0..layout::MAX_NODES).await?;
    let instead = had.filter(|had| *had != base_port).map_or_else(
        || "give another --base-port".to_owned(),
        |had| format!("leave --base-port out: the ring goes on at {had} then, as before"),
    );
    check_ports(&layout, &nodes, &instead).await?;
    if let Some(now) = &now {
        check_data(&layout, now)?;
        if ring.as_ref() != Some(now) {
            files::write_ring(&layout.ring_file(), now)?;
        }
    }
    let security = Security::open(&layout, command.secure)?;
    let layout = if security.is_some() {
        layout.encrypted()
    } else {
        layout
    };
    Driver::new(layout, (nodes, shape), program, (now, security))
        .run(&lock, command.respawn)
        .await
}

/// Returns the shape that is asked for; what is left out is as the ring has it.
fn shape_of(
    ring: Option<&Placement>,
    zones: Option<u16>,
    partitions: Option<u32>,
) -> Result<Shape, UsageError> {
    let existing = ring.map(|ring| ring.partitions().get());
    if let Some((existing, asked)) = existing.zip(partitions)
        && existing != asked
    {
        return Err(UsageError(format!(
            "--partitions: the directory holds a ring of {existing} partitions, not {asked}, and they can't be \
             changed; leave the option out, or give another --data-dir"
        )));
    }
    let members = ring.into_iter().flat_map(Placement::nodes);
    let numbers = members.filter_map(|node| node.zone.0.strip_prefix('z')?.parse::<u16>().ok());
    let had = numbers.max().filter(|had| *had > 0);
    if let Some((had, asked)) = had.zip(zones)
        && had != asked
    {
        say!("hint: the ring's nodes stay in their zones; --zones counts for those that are added");
    }
    Ok(Shape {
        zones: zones.or(had).unwrap_or(1),
        partitions: partitions.or(existing).unwrap_or(PARTITIONS),
    })
}

/// Returns the nodes to start: those of the ring and those that will join it; for a new ring, the requested number.
fn first_nodes(
    ring: Option<&Placement>,
    layout: &Layout,
    asked: Option<u16>,
) -> anyhow::Result<BTreeSet<NodeOrdinal>> {
    let Some(ring) = ring else {
        return Ok((0..asked.unwrap_or(DEFAULT_NODES)).collect());
    };
    let existing = ring.nodes().len();
    if let Some(asked) = asked.filter(|asked| usize::from(*asked) != existing) {
        return Err(DirectoryError::WrongSize { existing, asked }.into());
    }
    wanted::members_and_joining(ring, layout)
}

/// Returns the ring's directory, which may not exist yet.
fn data_dir(given: Option<PathBuf>) -> Result<PathBuf, UsageError> {
    let variable = |name| {
        std::env::var_os(name)
            .map(PathBuf::from)
            .filter(|p| p.is_absolute())
    };
    given
        .or_else(|| Some(variable("XDG_STATE_HOME")?.join("annulus/dev")))
        .or_else(|| Some(variable("HOME")?.join(".local/state/annulus/dev")))
        .ok_or_else(|| UsageError("HOME is not set; give --data-dir DIR".into()))
}

/// Returns the client addresses of the ring in the default directory, sorted by node name. Empty if there is no such
/// ring.
pub(crate) fn usual_nodes() -> Vec<String> {
    let dir = data_dir(None).ok();
    dir.map_or_default(|dir| nodes_in(&dir))
}

/// Returns the user of the ring in the default directory. `None` if the endpoint is not one of its nodes, or if the
/// ring needs no credentials.
pub(crate) fn user_at(endpoint: &str) -> anyhow::Result<Option<LocalUser>> {
    let Ok(dir) = data_dir(None) else {
        return Ok(None);
    };
    let layout = Layout::of_files(&dir);
    let endpoint = endpoint.replacen("localhost:", "127.0.0.1:", 1);
    if !layout.client_file().exists() || !nodes_in(&dir).contains(&endpoint) {
        return Ok(None);
    }
    security::user_of(&layout)
}

/// Returns the client addresses of the nodes in a directory. Problems with the directory are ignored here;
/// `annulus dev` reports them.
fn nodes_in(dir: &Path) -> Vec<String> {
    let Ok(Some(ring)) = files::read_ring(&Layout::of_files(dir).ring_file()) else {
        return Vec::new();
    };
    let nodes = ring.nodes().iter().sorted_by_key(|it| natural(&it.name));
    nodes.map(|node| node.addresses.grpc.clone()).collect()
}

/// Fails if no node of the ring has its data any more: such a ring can't be repaired.
fn check_data(layout: &Layout, ring: &Placement) -> anyhow::Result<()> {
    let members = Wanted::of(ring).nodes;
    let lost = members.iter().filter(|node| files::is_lost(layout, **node));
    let (lost, copies) = (lost.count(), ring.replication_factor().get());
    if lost > usize::from(copies / 2) && lost < members.len() {
        say!(
            "{lost} nodes have lost their data, which is too many to rebuild them where they held the same keys; \
             what is left can be read with --read-consistency one"
        );
    }
    if lost == members.len() {
        bail!(
            "the data of all nodes is gone; delete {} to found a new ring",
            layout.dir().display()
        );
    }
    Ok(())
}

/// Fails if a port of these nodes is taken. `instead`: what else people can do than to free it.
async fn check_ports(
    layout: &Layout,
    nodes: &BTreeSet<NodeOrdinal>,
    instead: &str,
) -> anyhow::Result<()> {
    for port in nodes.iter().flat_map(|node| layout.needed_ports(*node)) {
        if let Err(error) = leftover::until_free(port).await {
            bail!("port {port} is not free ({error}); stop who uses it, or {instead}");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::fixtures::founded;

    #[test]
    fn a_ring_keeps_its_shape_when_it_is_started_again() {
        let ring = founded(4);
        let shape = shape_of(Some(&ring), None, None).unwrap();
        assert_eq!(shape.zones, 3, "the next node would go to the first zone");
        assert!(shape_of(Some(&ring), Some(3), Some(PARTITIONS)).is_ok());
        assert!(shape_of(Some(&ring), None, Some(16)).is_err());
    }

    #[test]
    fn the_nodes_of_a_ring_are_found_by_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(nodes_in(dir.path()), [""; 0]);
        files::write_ring(&dir.path().join("ring.json"), &founded(11)).unwrap();
        let found = nodes_in(dir.path());
        assert_eq!(found.len(), 11);
        assert_eq!(found[1], "127.0.0.1:9800");
        assert_eq!(found[10], "127.0.0.1:10700");
    }
}

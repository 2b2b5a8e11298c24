//! `annulus backup restore`: restores a whole backup into a new cluster. `rewrite` restores one keyspace into a running
//! one.

use std::collections::{HashMap, HashSet};

use annulus_backup::{Damage, Manifest, Nodes, PATIENCE, Reading, restore, text_of_ms};
use annulus_client::{Client, KeyspaceName};
use annulus_proto::admin::v1::Vnode;
use annulus_ring::{NodeIndex, Placement};
use anyhow::{Context as _, ensure};
use serde::Serialize;

use super::checkpoints::{self, InCluster};
use super::chosen::Chosen;
use super::cluster::{Reached, connect};
use super::marks::{self, INSTEAD};
use super::progress::Progress;
use super::rewrite::{self, Rewrite};
use super::{keyspaces, report};
use crate::args::Connection;
use crate::exit::{Exit, UsageError};
use crate::output::{self, Format, say};
use crate::waiting::{Wait, insist};
use crate::{admin, text};

/// Restores a backup: into a new cluster, or one keyspace into a running one.
///
/// The new cluster may have any number of nodes, partitions and replicas. It refuses clients until
/// the restore is complete. With --keyspace, keys are written into a running cluster as clients
/// would write them: those that are there stay as they are, unless --overwrite is given. What is
/// damaged is named and left out, and the command fails then.
///
/// Examples:
///   annulus backup restore /mnt/backups --endpoint new-cluster:9600
///   annulus backup restore /mnt/backups --keyspace kv --prefix cart: --overwrite
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Restore {
    #[command(flatten)]
    chosen: Chosen,

    /// Resumes where the same command was interrupted, and skips the partitions that it had finished. It takes the
    /// same backup, even if there is a newer one by now.
    #[arg(long = "continue", conflicts_with_all = ["keyspace", "target", "prefix", "overwrite"])]
    goes_on: bool,

    /// Only this keyspace, into a running cluster.
    #[arg(long, value_name = "NAME", value_parser = KeyspaceName::new)]
    keyspace: Option<KeyspaceName>,

    #[command(flatten)]
    rewrite: Rewrite,
}

#[derive(Serialize)]
struct Answer {
    id: String,
    /// Time of the backup; all writes acknowledged by then are restored.
    as_of: String,
    /// Number of keys in the backup, including those of damaged files.
    keys: u64,
    damaged: Vec<Damage>,
}

pub(super) async fn run(
    connection: &Connection,
    format: Format,
    command: Restore,
) -> anyhow::Result<Exit> {
    let there = if command.goes_on {
        keyspaces::newest(&connect(connection).await?).await?
    } else {
        Vec::new()
    };
    let is_begun = |id: &str| {
        marks::mark_of(id).is_ok_and(|mark| there.iter().any(|it| it.name == mark.as_str()))
    };
    let (store, manifest) = command.chosen.open(is_begun).await?;
    let client = connect(connection).await?;
    say!(
        "restoring {}, a backup of the cluster {}",
        manifest.id,
        manifest.cluster.id
    );
    let reading = Reading {
        store: &store,
        manifest: &manifest,
        keyspace: command.keyspace.as_ref().map(KeyspaceName::as_str),
        rate: &command.chosen.rate(),
        watcher: &Progress::default(),
    };
    let work = Box::pin(bring_back((client, connection), format, &command, &reading));
    reading.keeping(work).await
}

/// Restores what the command asks for, and reports how that ended.
async fn bring_back(
    (client, connection): (Client, &Connection),
    format: Format,
    command: &Restore,
    reading: &Reading<'_>,
) -> anyhow::Result<Exit> {
    if let Some(keyspace) = &command.keyspace {
        return rewrite::run(&client, format, reading, (keyspace, &command.rewrite)).await;
    }
    let manifest = reading.manifest;
    let cluster = Reached::by(client.clone(), connection).await?;
    let nodes = Nodes::of(cluster.clone(), reading.watcher).await?;
    nodes.check_willing().await?;
    let vnodes = vnodes_of(insist(|| client.ring()).await?.as_ref(), manifest).await?;
    // Nodes that were waited for have not been asked yet.
    let nodes = Nodes::of(cluster, reading.watcher).await?;
    nodes.check_willing().await?;
    let has_keys = checkpoints::has_keys(&vnodes);
    let mark = marks::mark_of(&manifest.id)?;
    marks::set(&client, &mark, has_keys, command.goes_on).await?;
    if let Err(error) = keyspaces::make(&client, &manifest.keyspaces).await {
        // While the cluster has the mark, it is not backed up. If it has no keys, there is nothing to go on with.
        if !has_keys && let Err(left) = marks::remove(&client, &mark).await {
            return Err(error.context(left));
        }
        return Err(error);
    }
    let damaged = fill(&client, (reading, &nodes), &mark, &vnodes)
        .await
        .context("not all is restored; the same command with --continue resumes it")?;
    if damaged.is_empty() {
        marks::remove(&client, &mark).await?;
    }
    let answer = Answer {
        id: manifest.id.clone(),
        as_of: text_of_ms(manifest.began_ms),
        keys: manifest.all_keys(),
        damaged,
    };
    output::print_done(format, &answer, |answer| {
        let keys = text::show_count(answer.keys, true);
        let how = if answer.damaged.is_empty() {
            "restored"
        } else {
            "in the backup, not all of them restored"
        };
        format!("{keys} keys {how}, as of {}", answer.as_of)
    });
    let exit = report(&answer.damaged, "are damaged and were not restored");
    if !answer.damaged.is_empty() {
        say!(
            "hint: the cluster refuses clients so far. Once the files are repaired, --continue restores them. To give \
             them up and serve the rest, run `annulus keyspace delete {mark}`"
        );
    }
    Ok(exit)
}

/// Restores the partitions that have no checkpoint. Returns what is damaged.
async fn fill(
    client: &Client,
    (reading, nodes): (&Reading<'_>, &Nodes<'_>),
    mark: &KeyspaceName,
    vnodes: &[Vnode],
) -> anyhow::Result<Vec<Damage>> {
    let mut there = keyspaces::newest(client).await?;
    let kept = &reading.manifest.keyspaces;
    there.retain(|there| kept.iter().any(|it| it.name == there.name));
    let checkpoints = InCluster::new(client, mark, &there, vnodes);
    let damaged = restore(reading, nodes, &there, &checkpoints).await?;
    keyspaces::check_still_there(client, &there).await?;
    if damaged.is_empty() {
        check_readable(insist(|| client.ring()).await?.as_ref(), vnodes).await?;
    }
    Ok(damaged)
}

/// Fails unless most copies of each partition answer reads, and one of these is among the vnodes from `before`.
///
/// A copy accepts keys while it waits to be rebuilt, and may lose them later. So accepted keys prove no readable ring.
async fn check_readable(placement: &Placement, before: &[Vnode]) -> anyhow::Result<()> {
    let before: HashSet<u64> = before.iter().map(|vnode| vnode.vnode_id).collect();
    let (mut sound, mut wait) = (HashMap::new(), Wait::up_to(PATIENCE));
    for node in placement.node_indexes() {
        // A node that stays away has no copy that can be read.
        let vnodes = vnodes_at(placement, node, &mut wait)
            .await
            .unwrap_or_default();
        let vnodes = vnodes
            .into_iter()
            .filter(|vnode| vnode.serving && !vnode.damaged);
        sound.extend(vnodes.map(|vnode| ((node.0, vnode.partition), vnode.vnode_id)));
    }
    for partition in placement.partitions().ids() {
        let (owners, number) = (placement.owners(partition), u32::from(partition.0));
        let ids = owners.iter().filter_map(|it| sound.get(&(it.0, number)));
        let ids: Vec<u64> = ids.copied().collect();
        ensure!(
            ids.len() > owners.len() / 2,
            "partition {partition} can be read from only {} of its {} replicas: see with `annulus status` why. If \
             the others can't be rebuilt, restore into a new cluster",
            ids.len(),
            owners.len()
        );
        ensure!(
            ids.iter().any(|id| before.contains(id)),
            "all replicas of partition {partition} have moved, lost data or got new ids meanwhile"
        );
    }
    Ok(())
}

/// Returns the vnodes of all nodes. Fails for the cluster that the backup is of: old states have no effect where newer
/// ones exist.
async fn vnodes_of(placement: &Placement, manifest: &Manifest) -> anyhow::Result<Vec<Vnode>> {
    if placement.cluster_id() == manifest.cluster.id {
        let why = "this is the cluster that the backup is of, or a copy of it, and knows newer versions of its keys";
        return Err(UsageError(format!("{why}: {INSTEAD}")).into());
    }
    let mut vnodes = Vec::new();
    for node in placement.node_indexes() {
        vnodes.extend(vnodes_at(placement, node, &mut Wait::up_to(PATIENCE)).await?);
    }
    Ok(vnodes)
}

/// Returns all vnodes of a node, once it answers.
///
/// If it has just started, this waits until others have vouched for its disk: before that, its vnodes don't serve and
/// may get new ids, and earlier programs don't list them.
async fn vnodes_at(
    placement: &Placement,
    index: NodeIndex,
    wait: &mut Wait,
) -> anyhow::Result<Vec<Vnode>> {
    let node = placement.node(index);
    let owned = placement.partitions_of(index).count();
    let (name, address) = (&node.name, &node.addresses.admin);
    let is_judged = |vnode: &&Vnode| vnode.serving || vnode.damaged || vnode.rebuilding.is_some();
    loop {
        let why = match admin::vnodes(address, admin::NODE_TIMEOUT).await {
            Ok(vnodes) => {
                let judged = vnodes.iter().filter(is_judged).count();
                if judged >= owned {
                    return Ok(vnodes);
                }
                format!("{name} shows only {judged} of its {owned} replicas")
            }
            Err(why) => format!(
                "{name} does not answer at {address} ({why}): all nodes have to, to be restored to"
            ),
        };
        ensure!(
            wait.goes_on(&why).await,
            "{why}; see with `annulus status` why, and run this again"
        );
    }
}

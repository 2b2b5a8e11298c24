//! `annulus backup restore`: restores a whole backup into a new cluster. `rewrite` restores one keyspace into a running
//! one.

use std::collections::BTreeMap;

use annulus_client::KeyspaceName;
use annulus_proto::admin::v1::{KeyRecord, ListVnodesRequest};
use annulus_ring::Placement;
use anyhow::{Context as _, bail};
use futures::future::try_join_all;
use serde::Serialize;
use tokio::time::timeout;

use super::format::Manifest;
use super::marks::{self, INSTEAD};
use super::nodes::{Held, Nodes};
use super::progress::Progress;
use super::reading::{Chosen, Damage, Reading};
use super::rewrite::{self, Rewrite};
use super::{keyspaces, report, text_of_ms};
use crate::args::Connection;
use crate::exit::{Exit, UsageError};
use crate::output::{self, Format, say};
use crate::{admin, text};

/// Brings a backup back: into a new cluster, or one keyspace into a running one.
///
/// The new cluster may have any number of nodes, partitions and copies. Point no clients at it before
/// the command has ended. With --keyspace, keys are written into a running cluster as clients would
/// write them: those that are there stay as they are, unless --overwrite is given.
/// What is damaged is named and left out, and the command fails then.
///
/// Examples:
///   annulus backup restore /mnt/backups --endpoint new-cluster:9600
///   annulus backup restore /mnt/backups --keyspace kv --prefix cart: --overwrite
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Restore {
    #[command(flatten)]
    chosen: Chosen,

    /// Goes on where the same command was interrupted: the cluster is not empty any more.
    #[arg(long = "continue", conflicts_with = "keyspace")]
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
    keys: u64,
    damaged: Vec<Damage>,
}

pub(super) async fn run(
    connection: &Connection,
    format: Format,
    command: Restore,
) -> anyhow::Result<Exit> {
    let (store, manifest) = command.chosen.open().await?;
    let client = connection.client().await?;
    say(format_args!(
        "restoring {}, a backup of the cluster {}",
        manifest.id, manifest.cluster
    ));
    let reading = Reading {
        store: &store,
        manifest: &manifest,
        keyspace: command.keyspace.as_ref().map(KeyspaceName::as_str),
        rate: &command.chosen.rate(),
        progress: &Progress::new("restored", manifest.lists.len()),
    };
    if let Some(keyspace) = &command.keyspace {
        return rewrite::run(&client, format, &reading, (keyspace, &command.rewrite)).await;
    }
    let nodes = Nodes::of(client.clone(), connection.caller()?).await?;
    let has_keys = holds_keys(&nodes.held().await.placement, &manifest).await?;
    let mark = marks::mark_of(&manifest.id)?;
    marks::set(&client, &mark, has_keys, command.goes_on).await?;
    if let Err(error) = keyspaces::make(&client, &manifest.keyspaces).await {
        // While the cluster has the mark, it is not backed up. If it has no keys, there is nothing to go on with.
        let removed = if has_keys {
            Ok(())
        } else {
            marks::remove(&client, &mark).await
        };
        return Err(match removed {
            Ok(()) => error,
            Err(left) => error.context(left),
        });
    }
    // The location of keys depends on the internal names that the cluster's nodes give to keyspaces.
    let there = keyspaces::all(&client).await?;
    let there = there
        .iter()
        .map(|it| (it.name.as_str(), it.stored.as_str()));
    let there: BTreeMap<&str, &str> = there.collect();
    let damaged =
        reading.each(async |records: Vec<KeyRecord>| merge(&nodes, &there, &records).await);
    let damaged = damaged
        .await
        .context("not all is restored; the same command with --continue goes on")?;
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
        format!("{keys} keys restored, as of {}", answer.as_of)
    });
    let exit = report(&answer.damaged, "are damaged and were not restored");
    if !answer.damaged.is_empty() {
        say(format_args!(
            "hint: once the files are repaired, --continue restores them. If you give them up, run `annulus keyspace \
             delete {mark}`: this keyspace is empty, and only marks that the restore is not complete"
        ));
    }
    Ok(exit)
}

/// Returns whether the cluster holds keys, deleted ones included. Fails for the cluster that the backup is of: old
/// states have no effect where newer ones exist.
async fn holds_keys(placement: &Placement, manifest: &Manifest) -> anyhow::Result<bool> {
    if placement.cluster_id() == manifest.cluster {
        let why = "this is the cluster that the backup is of, and knows newer versions of its keys";
        return Err(UsageError(format!("{why}: {INSTEAD}")).into());
    }
    let mut keys = 0;
    for node in placement.nodes() {
        let mut admin = admin::client(&node.addresses.admin)?;
        let asked = timeout(admin::NODE_TIMEOUT, admin.list_vnodes(ListVnodesRequest {}));
        let Ok(Ok(answer)) = asked.await else {
            let (name, address) = (&node.name, &node.addresses.admin);
            bail!("{name} does not answer at {address}: all nodes have to, to be restored to");
        };
        let vnodes = answer.into_inner().vnodes;
        keys += vnodes
            .iter()
            .map(|vnode| u64::from(vnode.tree_keys))
            .sum::<u64>();
    }
    Ok(keys > 0)
}

/// Merges keys into all of their owners' copies. They are on disk everywhere when this returns.
async fn merge(
    nodes: &Nodes,
    there: &BTreeMap<&str, &str>,
    records: &[KeyRecord],
) -> anyhow::Result<()> {
    let merged = nodes.insist(async |held: &Held| {
        let placement = &held.placement;
        let mut shares = vec![Vec::new(); placement.nodes().len()];
        for record in records {
            let given = record.keyspace.as_str();
            let keyspace = there.get(given).copied().unwrap_or(given);
            let (partition, _) = placement.locate(keyspace, &record.key);
            for owner in placement.write_sets(partition).targets() {
                shares[usize::from(owner.0)].push(record.clone());
            }
        }
        let shares = placement.node_indexes().zip(shares);
        let shares = shares.filter(|(_, share)| !share.is_empty());
        let merges = shares.map(|(owner, share)| held.merge(owner, share));
        try_join_all(merges).await?;
        anyhow::Ok(())
    });
    merged.await
}

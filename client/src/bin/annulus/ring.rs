//! `annulus ring`: shows which nodes own what, and what a change would move.

mod plan;
mod shares;

use annulus_client::{Client, Key, KeyspaceName};
use annulus_ring::{NodeIndex, Placement};
use clap::Subcommand;
use serde::Serialize;

use crate::args::Connection;
use crate::exit::Exit;
use crate::output::{self, Format, say};
use crate::ring::shares::{Share, node_shares, zone_shares};
use crate::text;

/// Shows which node and zone owns how much of the ring, and where a key lives.
///
/// Examples:
///   annulus ring
///   annulus ring --key greeting
///   annulus ring plan --nodes 5
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Ring {
    /// Shows where this key lives instead.
    #[arg(long, value_parser = text::key)]
    key: Option<Key>,

    /// The key's keyspace.
    #[arg(long, default_value = "kv", value_name = "NAME", value_parser = KeyspaceName::new, requires = "key")]
    keyspace: KeyspaceName,

    #[command(subcommand)]
    command: Option<RingCommand>,
}

#[derive(Debug, Subcommand)]
enum RingCommand {
    Plan(plan::Plan),
}

#[derive(Serialize)]
struct Answer {
    cluster_id: String,
    epoch: u64,
    partitions: u32,
    replication_factor: u8,
    nodes: Vec<Share>,
    zones: Vec<Share>,
    /// For each partition, the names of its owners in preference order.
    owners: Vec<Vec<String>>,
}

#[derive(Serialize)]
struct Located {
    keyspace: String,
    key: String,
    partition: u16,
    owners: Vec<Owner>,
}

#[derive(Serialize)]
struct Owner {
    name: String,
    zone: String,
    endpoint: String,
}

pub(crate) async fn run(
    connection: &Connection,
    format: Format,
    command: Ring,
) -> anyhow::Result<Exit> {
    let client = connection.client().await?;
    let placement = client.ring().await?;
    match (command.command, command.key) {
        (Some(RingCommand::Plan(command)), _) => {
            return plan::run(&placement, format, &command, connection.node_timeout()).await;
        }
        (None, Some(key)) => {
            let Some(keyspace) = stored_name(&client, &command.keyspace).await? else {
                say!(
                    "error: keyspace {} does not exist, or this user may not read it",
                    command.keyspace
                );
                return Ok(Exit::NotFound);
            };
            let located = locate(&placement, &keyspace, &key);
            output::print(format, &located, key_table)?;
        }
        (None, None) => {
            output::print(format, &describe(&placement), ring_table)?;
        }
    }
    Ok(Exit::Done)
}

/// Returns the keyspace's internal name, which determines where its keys are; `None` if the node does not list it.
async fn stored_name(
    client: &Client,
    keyspace: &KeyspaceName,
) -> anyhow::Result<Option<KeyspaceName>> {
    let all = client.keyspaces().await?;
    let held = all.iter().find(|held| held.name == keyspace.given());
    let rules = held.and_then(|held| held.rules.as_ref());
    let has_types = rules.is_some_and(|rules| rules.conflict.as_deref() == Some("types"));
    Ok(held.map(|_| keyspace.stored(None, has_types)))
}

fn describe(placement: &Placement) -> Answer {
    let names = |owners: &[NodeIndex]| {
        owners
            .iter()
            .map(|owner| placement.node(*owner).name.clone())
            .collect()
    };
    Answer {
        cluster_id: placement.cluster_id().to_string(),
        epoch: placement.epoch().0,
        partitions: placement.partitions().get(),
        replication_factor: placement.replication_factor().get(),
        nodes: node_shares(placement),
        zones: zone_shares(placement),
        owners: placement
            .partitions()
            .ids()
            .map(|id| names(placement.owners(id)))
            .collect(),
    }
}

fn locate(placement: &Placement, keyspace: &KeyspaceName, key: &Key) -> Located {
    let (partition, owners) = placement.locate(keyspace.as_str(), key.as_bytes());
    let owner = |owner: &NodeIndex| {
        let node = placement.node(*owner);
        Owner {
            name: node.name.clone(),
            zone: node.zone.to_string(),
            endpoint: node.addresses.grpc.clone(),
        }
    };
    Located {
        keyspace: keyspace.to_string(),
        key: String::from_utf8_lossy(key.as_bytes()).into_owned(),
        partition: partition.0,
        owners: owners.iter().map(owner).collect(),
    }
}

fn ring_table(answer: &Answer) -> String {
    let table = |name, zone, shares: &[Share]| {
        let row = |share: &Share| {
            [
                share.name.clone(),
                share.zone.clone().unwrap_or_default(),
                share.vnodes.to_string(),
                share.preferred.to_string(),
                text::show_percent(share.part),
            ]
        };
        let header = [name, zone, "vnodes", "preferred", "share"];
        output::table(header, &[2, 3, 4], shares.iter().map(row))
    };
    let nodes = table("node", "zone", &answer.nodes);
    let zones = table("zone", "", &answer.zones);
    format!(
        "Epoch {}, {} partitions, {} replicas\n\n{nodes}\n\n{zones}",
        answer.epoch, answer.partitions, answer.replication_factor
    )
}

fn key_table(located: &Located) -> String {
    let rows = located.owners.iter().map(|owner| {
        [
            owner.name.clone(),
            owner.zone.clone(),
            owner.endpoint.clone(),
        ]
    });
    let owners = output::table(["owner", "zone", "endpoint"], &[], rows);
    format!(
        "Key {} is in partition {}\n\n{owners}",
        located.key, located.partition
    )
}

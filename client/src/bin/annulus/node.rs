//! `annulus node`: shows one node in detail.

use annulus_proto::admin::v1::GetStatusResponse;
use annulus_ring::{NodeAddresses, Placement};
use itertools::Itertools as _;
use serde::Serialize;

use crate::admin;
use crate::args::Connection;
use crate::endpoint;
use crate::exit::Exit;
use crate::output::{self, Format, say};
use crate::status::{self, NodeStatus};

/// Shows one node: how it is, what it owns, which peers it reaches.
///
/// Examples:
///   annulus node node-1
///   annulus node node-1 --admin 127.0.0.1:9603     # where its admin port was forwarded to
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct NodeArgs {
    /// The node's name or id, as `annulus status` shows it.
    name: String,

    /// Where the node's admin port can be reached, if not where the cluster has it.
    #[arg(long, value_name = "HOST:PORT", value_parser = endpoint::parse_admin)]
    admin: Option<String>,
}

#[derive(Serialize)]
struct Answer {
    #[serde(flatten)]
    node: NodeStatus,
    addresses: NodeAddresses,
    /// Numbers of the partitions that the node owns.
    partitions: Vec<u16>,
    peers: Vec<Peer>,
}

#[derive(Serialize)]
struct Peer {
    name: String,
    id: String,
    connected: bool,
}

pub(crate) async fn run(
    connection: &Connection,
    format: Format,
    command: NodeArgs,
) -> anyhow::Result<Exit> {
    let placement = connection.client().await?.ring().await?;
    let name = &command.name;
    let mut nodes = placement.node_indexes().zip(placement.nodes());
    let Some((index, node)) = nodes.find(|(_, it)| it.name == *name || it.id.to_string() == *name)
    else {
        let names = placement.nodes().iter().map(|node| &node.name).join(", ");
        say!("error: no node {name:?}; there are {names}");
        return Ok(Exit::NotFound);
    };
    let address = command.admin.as_ref().unwrap_or(&node.addresses.admin);
    let report = admin::status(address, connection.node_timeout()).await;
    if report.is_err() {
        say!(
            "hint: {} does not answer at {address}: it is down, or can't be reached from here. Then forward its \
             admin port, 9603 by default, and give --admin HOST:PORT",
            node.name
        );
    }
    let answer = Answer {
        addresses: node.addresses.clone(),
        partitions: placement
            .partitions_of(index)
            .map(|partition| partition.0)
            .collect(),
        peers: report
            .as_ref()
            .map_or_default(|report| peers(&placement, report)),
        node: status::merge(&placement, node, report),
    };
    output::print(format, &answer, table)?;
    Ok(Exit::Done)
}

fn peers(placement: &Placement, report: &GetStatusResponse) -> Vec<Peer> {
    let peer = |peer: &annulus_proto::admin::v1::PeerStatus| Peer {
        name: admin::name_of(placement, &peer.node_id)
            .unwrap_or("?")
            .to_owned(),
        id: peer.node_id.clone(),
        connected: peer.connected,
    };
    report.peers.iter().map(peer).collect()
}

fn table(answer: &Answer) -> String {
    let peers = answer.peers.iter().map(|peer| {
        let reached = if peer.connected {
            "connected"
        } else {
            "not connected"
        };
        [peer.name.clone(), reached.to_owned(), peer.id.clone()]
    });
    format!(
        "{}\n\n{}\ngRPC   {}\nHTTP   {}\npeer   {}\nadmin  {}\n\n{}",
        status::node_table(std::slice::from_ref(&answer.node)),
        status::details(&answer.node),
        answer.addresses.grpc,
        answer.addresses.http,
        answer.addresses.peer,
        answer.addresses.admin,
        output::table(["peer", "state", "id"], &[], peers),
    )
}

//! `annulus accept-loss`: shows what the replicas may have lost for good, and makes them serve without it.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use annulus_client::KeyspaceName;
use annulus_proto::admin::v1::copies_client::CopiesClient;
use annulus_proto::admin::v1::{AcceptLossRequest, KeyRecord, ListLossesRequest, Loss};
use annulus_ring::{Node, Placement};
use anyhow::{Context as _, bail};
use itertools::Itertools as _;
use serde::Serialize;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

use crate::admin::{self, Caller};
use crate::args::Connection;
use crate::exit::{Exit, UsageError};
use crate::output::{self, Format, say};
use crate::question;

/// Time that a node has to answer. It asks the other owners of each replica that lacks data.
const ANSWER_WITHIN: Duration = Duration::from_secs(300);

/// Makes replicas serve keys whose latest writes may be lost for good.
///
/// A replica refuses the keys that too few other owners could give it, as after the loss of one disk and a bad block on a
/// second. This shows those keys and asks. Afterwards each has the value that is left, which may be an older or a deleted
/// one. Needs a user who may write in all keyspaces.
#[derive(Debug, clap::Args)]
pub(crate) struct AcceptLoss {
    /// Only shows the losses.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,

    /// Does not ask.
    #[arg(long)]
    yes: bool,

    /// A node that does not answer and will not return. Name each, since it may have what is missing.
    #[arg(long, value_name = "NODE")]
    gone: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Answer {
    accepted: bool,
    losses: Vec<Shown>,
}

#[derive(Debug, Serialize)]
struct Shown {
    node: String,
    partition: u32,
    /// The share of the partition that is concerned, up to 1.
    share: f64,
    /// Number of records that the replica has there, which may be out of date.
    doubtful: u64,
    /// Number of further records that only a damaged replica has. Their keys can't be read.
    missing: u64,
    /// The first doubtful keys.
    keys: Vec<ShownKey>,
    /// Names of the other owners that don't answer.
    silent: Vec<String>,
}

#[derive(Debug, PartialEq, Serialize)]
struct ShownKey {
    keyspace: String,
    /// The key as text; bytes that are not text are replaced.
    key: String,
}

pub(crate) async fn run(
    connection: &Connection,
    format: Format,
    command: &AcceptLoss,
) -> anyhow::Result<Exit> {
    let placement = connection.client().await?.ring().await?;
    let caller = connection.caller()?;
    let gone = ids_of(&command.gone, &placement)?;
    let found = list(&placement, &caller, connection.node_timeout()).await?;
    let losses = found
        .iter()
        .map(|(node, loss)| show(node, loss, &placement));
    let mut answer = Answer {
        accepted: false,
        losses: losses.collect(),
    };
    if command.dry_run || found.is_empty() {
        output::print(format, &answer, text)?;
        return Ok(Exit::Done);
    }
    let silent = answer.losses.iter().flat_map(|loss| &loss.silent).unique();
    let unnamed = silent
        .filter(|name| !command.gone.contains(name))
        .join(", ");
    if !unnamed.is_empty() {
        bail!(
            "nothing is accepted, because owners that may have the data don't answer: {unnamed}. Bring them back, or give --gone for each that will not return"
        );
    }
    if !command.yes {
        question::check_terminal("a loss is accepted")?;
        let asked = format!("{}\nServe these keys as they are? [y/N]", text(&answer));
        if !question::agrees(asked)? {
            bail!("nothing is accepted");
        }
    }
    answer = Answer {
        accepted: true,
        losses: Vec::new(),
    };
    let mut failed = Vec::new();
    for (node, loss) in &found {
        match accept(node, loss, (&caller, &gone)).await {
            Ok(loss) => answer
                .losses
                .extend(loss.map(|it| show(node, &it, &placement))),
            Err(error) => failed.push((node, loss.partition, error)),
        }
    }
    if !failed.is_empty() {
        // Once one replica of a partition serves, the others are filled from it, and have nothing left to accept.
        let left = list(&placement, &caller, connection.node_timeout()).await?;
        let is_served = |partition| answer.losses.iter().any(|it| it.partition == partition);
        failed.retain(|(node, partition, _)| {
            !is_served(*partition)
                || left
                    .iter()
                    .any(|(it, loss)| it.id == node.id && loss.partition == *partition)
        });
    }
    for (node, _, error) in &failed {
        say!("error: {}: {error:#}", node.name);
    }
    output::print_done(format, &answer, text);
    Ok(if failed.is_empty() {
        Exit::Done
    } else {
        Exit::Failed
    })
}

/// Returns the ids of the members with these names.
fn ids_of(names: &[String], placement: &Placement) -> Result<BTreeSet<String>, UsageError> {
    let id_of = |name: &String| {
        let mut members = placement.nodes().iter();
        let member = members
            .find(|it| it.name == *name)
            .map(|it| it.id.to_string());
        member.ok_or_else(|| {
            UsageError(format!(
                "--gone: the ring has no node {name:?}; `annulus status` lists them"
            ))
        })
    };
    names.iter().map(id_of).collect()
}

/// Returns the losses of all nodes that run and have unsound replicas.
async fn list(
    placement: &Placement,
    caller: &Caller,
    within: Duration,
) -> anyhow::Result<Vec<(Node, Loss)>> {
    let mut found = Vec::new();
    for (node, status) in admin::statuses(placement, within).await {
        match status {
            Err(why) => say!("warning: {} does not answer: {why}", node.name),
            // A lost disk's address may be that of its successor.
            Ok(status) if status.vnodes_unsound == 0 || status.node_id != node.id.to_string() => {}
            Ok(_) => {
                let mut copies = copies(&node, caller)?;
                let listed =
                    admin::answer_to(copies.list_losses(ListLossesRequest {}), ANSWER_WITHIN);
                let listed = listed.await.map_err(anyhow::Error::msg);
                let listed =
                    listed.with_context(|| format!("{} does not list its losses", node.name))?;
                found.extend(listed.losses.into_iter().map(|loss| (node.clone(), loss)));
            }
        }
    }
    Ok(found)
}

/// Accepts one loss. Returns what was given up; `None`: the replica has got its data after all.
async fn accept(
    node: &Node,
    loss: &Loss,
    (caller, gone): (&Caller, &BTreeSet<String>),
) -> anyhow::Result<Option<Loss>> {
    let request = AcceptLossRequest {
        partition: loss.partition,
        vnode_id: loss.vnode_id,
        gone_owners: gone.iter().cloned().collect(),
    };
    let answer = admin::answer_to(copies(node, caller)?.accept_loss(request), ANSWER_WITHIN).await;
    Ok(answer.map_err(anyhow::Error::msg)?.loss)
}

fn copies(
    node: &Node,
    caller: &Caller,
) -> anyhow::Result<CopiesClient<InterceptedService<Channel, Caller>>> {
    let channel = admin::channel(&node.addresses.admin, caller)?;
    let client = CopiesClient::with_interceptor(channel, caller.clone());
    Ok(client.max_decoding_message_size(admin::MAX_ANSWER_BYTES))
}

fn show(node: &Node, loss: &Loss, placement: &Placement) -> Shown {
    let name = |id: &String| admin::name_of(placement, id).unwrap_or(id).to_owned();
    let key = |record: &KeyRecord| ShownKey {
        keyspace: KeyspaceName::from_stored(&record.keyspace).map_or_default(|it| it.to_string()),
        key: String::from_utf8_lossy(&record.key).into_owned(),
    };
    Shown {
        node: node.name.clone(),
        partition: loss.partition,
        share: loss.share,
        doubtful: loss.doubtful_records,
        missing: loss.missing_records,
        keys: loss.doubtful_keys.iter().map(key).dedup().collect(),
        silent: loss.silent_owners.iter().map(name).collect(),
    }
}

fn text(answer: &Answer) -> String {
    if answer.losses.is_empty() {
        return "No replica waits for a loss to be accepted. Those that are still being filled are not listed: if `annulus status` shows some, look again in a minute.".to_owned();
    }
    let rows = answer.losses.iter().map(|loss| {
        [
            loss.node.clone(),
            loss.partition.to_string(),
            if loss.share < 1.0 { "a part" } else { "all" }.to_owned(),
            loss.doubtful.to_string(),
            format!("{} or more", loss.missing),
            loss.silent.join(", "),
        ]
    });
    let header = [
        "node",
        "partition",
        "keys refused",
        "doubtful",
        "missing",
        "owners that don't answer",
    ];
    let mut text = output::table(header, &[1, 3, 4], rows);
    text.push_str("\nDoubtful keys may have an older or a deleted value. Missing ones are gone, and their names can't be read. Keys that only the lost disks had can't even be counted.");
    for key in answer.losses.iter().flat_map(|loss| &loss.keys) {
        let _ = write!(text, "\n  {}  {}", key.keyspace, key.key.escape_debug()); // a string takes all
    }
    if answer.accepted {
        text.push_str("\nThese replicas now serve with what they have.");
    }
    text
}

//! `annulus list`: lists the keys of a keyspace.

mod text_of_keys;

use std::pin::pin;

use annulus_client::{Consistency, KeyspaceName, ListOptions};
use futures::TryStreamExt as _;

use self::text_of_keys::KeysText;
use crate::args::Connection;
use crate::exit::Exit;
use crate::output::{self, Format, say};
use crate::pages;

/// Lists the keys of a keyspace, in no particular order.
///
/// Keys that were there throughout are all listed, each once; a key that is written or deleted
/// meanwhile may be. A listing reads every record of the cluster, those of other keyspaces
/// included: don't use it to look for a key.
///
/// Examples:
///   annulus list
///   annulus list user: --keyspace data
///   annulus list --limit 10 -o json
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct List {
    /// Only keys that begin with this.
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,

    /// The keyspace.
    #[arg(long, default_value = "kv", value_name = "NAME", value_parser = KeyspaceName::new)]
    keyspace: KeyspaceName,

    /// Ends after N keys.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,

    /// Replicas of each key that must answer: one, quorum, all, local_quorum or a number.
    #[arg(long, value_name = "LEVEL")]
    read_consistency: Option<Consistency>,
}

pub(crate) async fn run(
    connection: &Connection,
    format: Format,
    command: List,
) -> anyhow::Result<Exit> {
    let client = connection.client().await?;
    let mut left = command.limit.unwrap_or(u64::MAX);
    let options = ListOptions {
        prefix: command.prefix.into(),
        limit: u32::try_from(left).ok(),
        consistency: command.read_consistency,
        ..ListOptions::of(command.keyspace.clone())
    };
    let mut text = KeysText::new(format, &command.keyspace);
    let mut pages = pin!(pages::all(&client, &options));
    while left > 0
        && let Some(mut keys) = pages.try_next().await?
    {
        keys.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        left -= keys.len() as u64;
        if !output::write(text.page(&keys)?.as_bytes())? {
            return Ok(Exit::Done);
        }
    }
    output::write(text.end()?.as_bytes())?;
    if let Some(hint) = text.hint() {
        say!("{hint}");
    }
    Ok(Exit::Done)
}

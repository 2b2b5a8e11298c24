//! `annulus delete`: deletes a key, or all keys with a prefix.

mod by_prefix;
mod many;

use annulus_client::{Consistency, DeleteOptions, Key, KeyspaceName};
use serde::Serialize;

pub(crate) use self::many::delete_many;
use crate::args::Connection;
use crate::exit::{Exit, say_not_found};
use crate::output::{self, Format, say};
use crate::text::{self, Seen};
use crate::typed::delete_any;
use crate::when::When;

/// Deletes a key, or all keys with a prefix.
///
/// Without --context, what a read now shows is deleted; with it, exactly what was seen then, and
/// newer values stay. With --prefix, it can be interrupted: run the same command again to resume.
///
/// Examples:
///   annulus delete greeting
///   annulus delete --prefix bench-
///   annulus delete greeting --context "$(annulus get greeting -o json | jq -r .context)"
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Delete {
    /// The key: 1 to 256 characters.
    #[arg(value_parser = text::key, required_unless_present = "prefix", conflicts_with = "prefix")]
    key: Option<Key>,

    /// Deletes all keys that begin with this, after confirmation; `""` means every key.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,

    /// Deletes many keys without confirmation.
    #[arg(long, requires = "prefix")]
    yes: bool,

    /// The keyspace.
    #[arg(long, default_value = "kv", value_name = "NAME", value_parser = KeyspaceName::new)]
    keyspace: KeyspaceName,

    /// What was seen of the key and is now deleted, from `annulus get -o json`.
    #[arg(long, value_name = "CONTEXT", value_parser = text::seen, conflicts_with = "prefix")]
    context: Option<Seen>,

    /// Replicas that the read of a delete without context asks.
    #[arg(long, value_name = "LEVEL", conflicts_with = "context")]
    read_consistency: Option<Consistency>,

    /// Replicas that must hold the delete: one, quorum, all, local_quorum, a number, or each_quorum: a quorum at every site.
    #[arg(long, value_name = "LEVEL")]
    write_consistency: Option<Consistency>,

    /// Uses a sloppy quorum, if the keyspace allows it: other nodes stand in for owners that are down.
    #[arg(long)]
    sloppy: bool,

    #[command(flatten)]
    when: When,
}

#[derive(Serialize)]
struct Answer {
    keyspace: String,
    key: String,
    deleted: bool,
    context: Option<String>,
    /// Whether other nodes hold the delete for owners that are down (sloppy quorum).
    sloppy: bool,
}

pub(crate) async fn run(
    connection: &Connection,
    format: Format,
    command: Delete,
) -> anyhow::Result<Exit> {
    if command.context == Some(Seen(None)) {
        // Refused here, since a node would take an empty context for none and delete all values of the key.
        say!(
            "error: the context says that nothing was seen of the key, so nothing is deleted\n\
             hint: if the keyspace's conflict is strong, reads show no context: give --if-version instead"
        );
        return Ok(Exit::NotFound);
    }
    let options = DeleteOptions {
        read_consistency: command.read_consistency,
        write_consistency: command.write_consistency,
        context: command.context.and_then(|seen| seen.0),
        sloppy: command.sloppy,
        condition: command.when.condition(),
        ..DeleteOptions::of(command.keyspace.clone())
    };
    if let Some(prefix) = command.prefix {
        return by_prefix::run(connection, format, (prefix, options), command.yes).await;
    }
    let key = command
        .key
        .expect("clap asks for a key where there is no prefix");
    let removal = delete_any(&connection.client().await?, &key, &options).await?;
    let answer = Answer {
        keyspace: command.keyspace.to_string(),
        key: String::from_utf8_lossy(key.as_bytes()).into_owned(),
        deleted: removal.deleted,
        context: removal.context.as_ref().map(text::show_context),
        sloppy: removal.sloppy,
    };
    if removal.deleted {
        output::confirm(format, &answer, "deleted");
        return Ok(Exit::Done);
    }
    if format != Format::Table {
        output::print_done(format, &answer, |_| String::new());
    }
    say_not_found(&key, &command.keyspace);
    Ok(Exit::NotFound)
}

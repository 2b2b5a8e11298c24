//! `annulus get`: reads a key.

use std::io::IsTerminal;

use annulus_client::{Client, Consistency, GetOptions, KeyspaceName, Reading, TypesOptions};
use serde::Serialize;

use crate::args::{Connection, KeyArgs};
use crate::exit::{Exit, has_types, say_not_found};
use crate::output::{self, Format, say};
use crate::text::{self, Seen};
use crate::typed;

/// Reads a key and prints its value, byte for byte.
///
/// Concurrent values (siblings) are printed one a line. Merge them and write the result back with
/// the context that `-o json` shows. Members of a set, map, list or sorted set are printed one a
/// line, too.
///
/// Examples:
///   annulus get greeting
///   annulus get greeting --read-consistency all
///   annulus get greeting -o json
///   annulus get tags --keyspace types
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Get {
    #[command(flatten)]
    key: KeyArgs,

    /// Replicas that must answer: one, quorum, all, local_quorum or a number.
    #[arg(long, value_name = "LEVEL")]
    read_consistency: Option<Consistency>,

    /// A context from an earlier answer about this key: see at least that much.
    #[arg(long, value_name = "CONTEXT", value_parser = text::seen)]
    min_context: Option<Seen>,
}

#[derive(Serialize)]
struct Answer {
    keyspace: String,
    key: String,
    values: Vec<Value>,
    context: Option<String>,
    version: u64,
}

#[derive(Serialize)]
struct Value {
    /// The value as text; null if it is not UTF-8.
    text: Option<String>,
    /// The value's bytes in base64.
    #[serde(rename = "value")]
    base64: String,
    context: Option<String>,
    /// Time to live that is left, in seconds; null if the value does not expire.
    ttl: Option<u64>,
}

pub(crate) async fn run(
    connection: &Connection,
    format: Format,
    command: Get,
) -> anyhow::Result<Exit> {
    let client = connection.client().await?;
    let options = GetOptions {
        consistency: command.read_consistency,
        min_context: command.min_context.and_then(|seen| seen.0),
        ..GetOptions::of(command.key.keyspace.clone())
    };
    let reading = match client.get(&command.key.key, &options).await {
        Err(refusal) if has_types(&refusal) && options.min_context.is_none() => {
            let types = client.types(TypesOptions {
                keyspace: options.keyspace,
                read_consistency: options.consistency,
                ..TypesOptions::default()
            });
            return typed::get(&types, &command.key, format).await;
        }
        reading => reading?,
    };
    let answer = answer(&command.key, &reading);
    if reading.is_absent() {
        if format != Format::Table {
            output::print_done(format, &answer, |_| String::new());
        }
        say_not_found(&command.key.key, &command.key.keyspace);
        if let Some(keyspace) = elsewhere(&client, &command.key).await {
            say!("hint: it is in another: --keyspace {keyspace}");
        }
        return Ok(Exit::NotFound);
    }
    match format {
        Format::Table => print_values(&reading)?,
        format => {
            output::print(format, &answer, |_| String::new())?;
        }
    }
    Ok(Exit::Done)
}

/// Returns the other common keyspace if the key exists there, for a hint. Best effort: errors are ignored.
async fn elsewhere(client: &Client, key: &KeyArgs) -> Option<KeyspaceName> {
    let other = if key.keyspace == KeyspaceName::data() {
        KeyspaceName::kv()
    } else {
        KeyspaceName::data()
    };
    let reading = client.get(&key.key, &GetOptions::of(other.clone())).await;
    reading.ok().filter(|it| !it.is_absent()).map(|_| other)
}

fn print_values(reading: &Reading) -> anyhow::Result<()> {
    let ends_with_newline = reading.values.len() > 1 || std::io::stdout().is_terminal();
    for sibling in &reading.values {
        output::write(&sibling.value)?;
        if ends_with_newline {
            output::write(b"\n")?;
        }
    }
    if reading.values.len() > 1 {
        say!(
            "hint: {} concurrent values; merge them, and write the result back: \
             annulus put KEY VALUE --context (the outer context of `annulus get KEY -o json`)",
            reading.values.len()
        );
    }
    Ok(())
}

fn answer(key: &KeyArgs, reading: &Reading) -> Answer {
    let value = |sibling: &annulus_client::Sibling| Value {
        text: std::str::from_utf8(&sibling.value).ok().map(str::to_owned),
        base64: text::base64(&sibling.value),
        context: sibling.context.as_ref().map(text::show_context),
        ttl: sibling.ttl_seconds,
    };
    Answer {
        keyspace: key.keyspace.to_string(),
        key: String::from_utf8_lossy(key.key.as_bytes()).into_owned(),
        values: reading.values.iter().map(value).collect(),
        context: reading.context.as_ref().map(text::show_context),
        version: reading.version,
    }
}

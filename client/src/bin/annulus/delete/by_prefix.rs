//! `annulus delete --prefix`: deletes all keys with a prefix.

use std::pin::pin;

use annulus_client::{ClientError, DeleteOptions, Key, KeyspaceName, ListOptions};
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use serde::Serialize;

use super::many::delete_many;
use crate::args::Connection;
use crate::exit::Exit;
use crate::output::{self, Format, say};
use crate::{pages, question};

#[derive(Serialize)]
struct Answer {
    keyspace: String,
    prefix: String,
    deleted: u64,
}

/// Deletes all keys that begin with `prefix`, after confirmation by `--yes` or at the terminal.
pub(super) async fn run(
    connection: &Connection,
    format: Format,
    (prefix, options): (String, DeleteOptions),
    is_agreed: bool,
) -> anyhow::Result<Exit> {
    let keyspace = options.keyspace.clone();
    if !is_agreed {
        question::check_terminal("many keys are deleted")?;
    }
    let client = connection.client().await?;
    let list = ListOptions {
        prefix: prefix.clone().into(),
        consistency: options.read_consistency,
        ..ListOptions::of(keyspace.clone())
    };
    let mut pages = pin!(pages::all(&client, &list));
    let first = first_keys(&mut pages).await?;
    let mut deleted = 0;
    if !first.is_empty() {
        if !is_agreed && !agrees(&first, &prefix, &keyspace)? {
            say("nothing is deleted");
            return Ok(Exit::Failed);
        }
        let others = pages
            .map_ok(|keys| stream::iter(keys).map(Ok))
            .try_flatten();
        let keys = stream::iter(first).map(Ok).chain(others);
        deleted = delete_many(&client, &options, keys).await?;
    }
    let answer = Answer {
        keyspace: keyspace.to_string(),
        prefix,
        deleted,
    };
    match format {
        Format::Table => say(format_args!("{deleted} keys deleted")),
        format => output::print_done(format, &answer, |_| String::new()),
    }
    Ok(Exit::Done)
}

/// Returns the first page that contains keys.
async fn first_keys(
    pages: &mut (impl Stream<Item = Result<Vec<Key>, ClientError>> + Unpin),
) -> Result<Vec<Key>, ClientError> {
    while let Some(keys) = pages.try_next().await? {
        if !keys.is_empty() {
            return Ok(keys);
        }
    }
    Ok(Vec::new())
}

fn agrees(first: &[Key], prefix: &str, keyspace: &KeyspaceName) -> anyhow::Result<bool> {
    let which = if prefix.is_empty() {
        "ALL keys".to_owned()
    } else {
        format!("all keys that begin with {prefix:?}")
    };
    let (count, example) = (first.len(), &first[0]);
    question::agrees(format_args!(
        "Delete {which} from keyspace {keyspace}, {count} or more, such as {example}? [y/N]"
    ))
}

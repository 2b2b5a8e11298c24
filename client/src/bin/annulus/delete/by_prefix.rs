//! `annulus delete --prefix`: deletes all keys with a prefix.

use std::future::ready;
use std::pin::pin;

use annulus_client::{DeleteOptions, Key, KeyspaceName, ListOptions};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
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
    let pages = pages::all(&client, &list);
    let mut pages = pin!(pages.try_filter(|keys| ready(!keys.is_empty())));
    let mut deleted = 0;
    if let Some(first) = pages.try_next().await? {
        if !is_agreed && !agrees(&first, &prefix, &keyspace)? {
            say!("nothing is deleted");
            return Ok(Exit::Failed);
        }
        let pages = stream::iter([Ok(first)]).chain(pages);
        let keys = pages.map_ok(|keys| stream::iter(keys).map(Ok));
        deleted = delete_many(&client, &options, keys.try_flatten()).await?;
    }
    let answer = Answer {
        keyspace: keyspace.to_string(),
        prefix,
        deleted,
    };
    output::confirm(format, &answer, &format!("{deleted} keys deleted"));
    Ok(Exit::Done)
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

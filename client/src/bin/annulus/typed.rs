//! `annulus get` and `annulus delete` in keyspaces whose values have types.
//!
//! The command does not know a keyspace's conflict policy, so it comes here when a node has refused the ordinary call.

use std::io::IsTerminal as _;

use annulus_client::{
    Client, ClientError, DeleteOptions, Key, Removal, Typed, Types, TypesOptions, Value,
};
use bytes::Bytes;
use serde::Serialize;

use crate::args::KeyArgs;
use crate::exit::{Exit, has_types, say_not_found};
use crate::output::{self, Format};
use crate::text;

#[derive(Serialize)]
struct Answer {
    keyspace: String,
    key: String,
    /// Null if the key does not exist.
    r#type: Option<String>,
    values: Vec<Shown>,
}

/// A string, a number or a member of a collection.
struct Item {
    /// Name of a map's field or of a sorted set's member.
    name: Option<Bytes>,
    value: Bytes,
}

#[derive(Serialize)]
struct Shown {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// The value as text; null if it is not UTF-8.
    text: Option<String>,
    /// The value's bytes in base64.
    value: String,
}

impl Item {
    fn shown(&self) -> Shown {
        let name = self.name.as_deref().map(String::from_utf8_lossy);
        Shown {
            name: name.map(Into::into),
            text: std::str::from_utf8(&self.value).ok().map(str::to_owned),
            value: text::base64(&self.value),
        }
    }

    fn line(&self) -> Vec<u8> {
        match &self.name {
            Some(name) => [name, &b"\t"[..], &self.value, b"\n"].concat(),
            None => [&self.value, &b"\n"[..]].concat(),
        }
    }
}

/// Prints a value, or all members of a collection. A table is printed page by page.
pub(crate) async fn get(types: &Types, key: &KeyArgs, format: Format) -> anyhow::Result<Exit> {
    let mut answer = Answer {
        keyspace: key.keyspace.to_string(),
        key: String::from_utf8_lossy(key.key.as_bytes()).into_owned(),
        r#type: None,
        values: Vec::new(),
    };
    let mut after = None;
    while let Some(page) = types.read(&key.key, after.as_ref()).await? {
        let is_bare = matches!(page, Typed::One(_)) && !std::io::stdout().is_terminal();
        let (kind, items, next) = unpack(page);
        (answer.r#type, after) = (Some(kind), next);
        let is_read = match (format, &items[..]) {
            (Format::Table, [one]) if is_bare => output::write(&one.value)?,
            (Format::Table, _) => {
                output::write(&items.iter().flat_map(Item::line).collect::<Vec<_>>())?
            }
            _ => {
                answer.values.extend(items.iter().map(Item::shown));
                true
            }
        };
        if after.is_none() || !is_read {
            break;
        }
    }
    if format != Format::Table {
        output::print(format, &answer, |_| String::new())?;
    }
    if answer.r#type.is_some() {
        return Ok(Exit::Done);
    }
    say_not_found(&key.key, &key.keyspace);
    Ok(Exit::NotFound)
}

/// Returns a page's type, its items, and the cursor of the next page.
fn unpack(page: Typed) -> (String, Vec<Item>, Option<Bytes>) {
    let unnamed = |value| Item { name: None, value };
    match page {
        Typed::One(value) => {
            let kind = match value {
                Value::Text(_) => "string",
                Value::Number(_) => "counter",
            };
            (kind.to_owned(), vec![unnamed(bytes(value))], None)
        }
        Typed::Members {
            kind,
            members,
            next,
        } => {
            let item = |(name, value)| match kind.as_str() {
                "set" => unnamed(name),
                "list" => unnamed(bytes(value)),
                _ => Item {
                    name: Some(name),
                    value: bytes(value),
                },
            };
            let items = members.into_iter().map(item).collect();
            (kind, items, next)
        }
    }
}

fn bytes(value: Value) -> Bytes {
    match value {
        Value::Text(text) => text,
        Value::Number(number) => number.to_string().into(),
    }
}

/// Deletes a key of any keyspace. A typed value has no context and no version, so a delete that names one is refused.
pub(crate) async fn delete_any(
    client: &Client,
    key: &Key,
    options: &DeleteOptions,
) -> Result<Removal, ClientError> {
    let is_plain = options.context.is_none() && options.condition.is_none();
    match client.delete(key, options).await {
        Err(mut refusal) if options.sloppy && has_types(&refusal) => {
            refusal.message = format!(
                "sloppy: the values of keyspace {} have types",
                options.keyspace
            );
            return Err(refusal);
        }
        Err(refusal) if is_plain && has_types(&refusal) => {}
        done => return done,
    }
    let types = client.types(TypesOptions {
        keyspace: options.keyspace.clone(),
        read_consistency: options.read_consistency,
        write_consistency: options.write_consistency,
        timeout: options.timeout,
    });
    Ok(Removal {
        deleted: types.delete(key).await?,
        context: None,
        sloppy: false,
    })
}

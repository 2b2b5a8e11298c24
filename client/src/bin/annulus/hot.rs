//! `annulus hot`: shows the keys with the most requests.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use annulus_proto::admin::v1::HotKey;
use annulus_ring::Node;
use serde::Serialize;

use crate::admin;
use crate::args::Connection;
use crate::exit::Exit;
use crate::output::{self, Format, say};

/// Shows keys that clients request far more often than others.
///
/// Asks all nodes by their admin ports, and adds up what they say of the last ten seconds: keys that are read or
/// written at least 100 times a second at a node, and ten times as often as the average key or as often as all others
/// together.
#[derive(Debug, clap::Args)]
pub(crate) struct Hot {}

#[derive(Debug, Serialize)]
struct Answer {
    /// The hottest first.
    hot_keys: Vec<Shown>,
    /// Nodes that did not say.
    silent: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Shown {
    keyspace: String,
    /// The key as text; bytes that are not text are replaced.
    key: String,
    /// Kind of request: `read` or `write`.
    kind: String,
    /// Requests per second, over all nodes.
    per_second: u64,
    /// Names of the nodes on which the key is hot.
    nodes: Vec<String>,
}

pub(crate) async fn run(connection: &Connection, format: Format, _: &Hot) -> anyhow::Result<Exit> {
    let placement = connection.client().await?.ring().await?;
    let caller = connection.caller()?;
    let (mut said, mut silent) = (Vec::new(), Vec::new());
    let within = connection.node_timeout();
    let answers = admin::ask_all(&placement, |address| {
        admin::hot_keys(address, &caller, within)
    })
    .await;
    for (Node { name: node, .. }, answer) in answers {
        match answer {
            Ok(hot) => said.push((node, hot)),
            Err(why) => {
                say!("warning: {node} does not say: {why}");
                silent.push(node);
            }
        }
    }
    let is_any = !said.is_empty();
    let hot_keys = together(said);
    output::print(format, &Answer { hot_keys, silent }, table)?;
    Ok(if is_any { Exit::Done } else { Exit::Failed })
}

/// Adds up the nodes' figures for the same key.
fn together(said: Vec<(String, Vec<HotKey>)>) -> Vec<Shown> {
    let mut all: BTreeMap<_, (f64, Vec<String>)> = BTreeMap::new();
    for (node, hot_keys) in said {
        for hot in hot_keys {
            let of_all = all.entry((hot.keyspace, hot.key, hot.kind)).or_default();
            of_all.0 += hot.per_second;
            of_all.1.push(node.clone());
        }
    }
    let shown = all
        .into_iter()
        .map(|((keyspace, key, kind), (per_second, nodes))| Shown {
            keyspace,
            key: String::from_utf8_lossy(&key).into_owned(),
            kind,
            per_second: whole(per_second),
            nodes,
        });
    let mut shown: Vec<_> = shown.collect();
    shown.sort_by_key(|shown| Reverse(shown.per_second));
    shown
}

/// Rounds to the next whole number; a value that is not a number counts as 0.
fn whole(figure: f64) -> u64 {
    format!("{figure:.0}").parse().unwrap_or_default()
}

fn table(answer: &Answer) -> String {
    if answer.hot_keys.is_empty() && !answer.silent.is_empty() {
        return format!(
            "No hot key is known, but nothing was heard of {}. Each node shows its own at /v1/hot-keys and in the console.",
            answer.silent.join(", ")
        );
    }
    if answer.hot_keys.is_empty() {
        return "No key is hot.".to_owned();
    }
    let rows = answer.hot_keys.iter().map(|hot| {
        [
            hot.keyspace.clone(),
            hot.key.escape_debug().to_string(),
            hot.kind.clone(),
            hot.per_second.to_string(),
            hot.nodes.join(", "),
        ]
    });
    let header = ["keyspace", "key", "used", "a second", "at"];
    output::table(header, &[3], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_does_not_mean_that_no_key_is_hot() {
        let said = |silent| {
            table(&Answer {
                hot_keys: Vec::new(),
                silent,
            })
        };
        assert_eq!(said(Vec::new()), "No key is hot.");
        assert!(said(vec!["a".to_owned()]).contains("nothing was heard of a."));
    }

    #[test]
    fn what_nodes_say_of_a_key_is_added_up_and_the_hottest_comes_first() {
        let hot = |key: &'static str, per_second| HotKey {
            keyspace: "kv".to_owned(),
            key: key.into(),
            kind: "read".to_owned(),
            per_second,
            times_average: 20.0,
        };
        let said = vec![
            ("a".to_owned(), vec![hot("x", 200.4), hot("y", 150.0)]),
            ("b".to_owned(), vec![hot("y", 149.8)]),
        ];
        let shown = together(said);
        let shown: Vec<_> = shown
            .iter()
            .map(|hot| (&*hot.key, hot.per_second, hot.nodes.len()))
            .collect();
        assert_eq!(shown, [("y", 300, 2), ("x", 200, 1)]);
    }
}

//! `annulus keyspace`: shows, creates, changes and deletes keyspaces.

use std::time::Duration;

use annulus_backup::RulesText;
use annulus_client::{
    ClientError, Consistency, ErrorCode, Keyspace as Found, KeyspaceName, KeyspaceRules, Outcome,
};
use clap::Subcommand;
use serde::Serialize;

use crate::args::Connection;
use crate::exit::{Exit, UsageError};
use crate::output::{self, Format, say};
use crate::{question, text};

/// Lists, creates, changes and deletes keyspaces: groups of keys under one set of rules.
///
/// A change holds for all nodes at once, and needs more than half of them. On Kubernetes a KVKeyspace does
/// the same; a keyspace that it manages can only be changed there.
///
/// Examples:
///   annulus keyspace create sessions --conflict lww --default-ttl 1h
///   annulus keyspace list
///   annulus keyspace set sessions --default-ttl 2h
///   annulus keyspace delete sessions
#[derive(Debug, Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Keyspace {
    /// Creates a keyspace; omitted settings have their defaults.
    Create(Create),
    /// Lists all keyspaces with their rules.
    List,
    /// Changes the rules that are given.
    Set(Set),
    /// Deletes a keyspace with all its keys, after confirmation.
    Delete(Delete),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Create {
    /// Name of the keyspace: 1 to 63 lower-case letters, digits and hyphens.
    #[arg(value_parser = KeyspaceName::new)]
    name: KeyspaceName,

    /// How concurrent writes are resolved: all are kept until a client merges them (siblings, the default), the last
    /// writer wins (lww), values are CRDTs that merge automatically (types), or the owners reach consensus on each
    /// write, which may be conditional (strong). This can't be changed later.
    #[arg(long, value_name = "POLICY", value_parser = ["siblings", "lww", "types", "strong"])]
    conflict: Option<String>,

    #[command(flatten)]
    rules: Rules,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Set {
    /// Name of the keyspace.
    #[arg(value_parser = KeyspaceName::new)]
    name: KeyspaceName,

    /// Can't be changed; it is taken so that the node says why.
    #[arg(long, hide = true)]
    conflict: Option<String>,

    #[command(flatten)]
    rules: Rules,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Delete {
    /// Name of the keyspace.
    #[arg(value_parser = KeyspaceName::new)]
    name: KeyspaceName,

    /// Deletes without confirmation.
    #[arg(long)]
    yes: bool,
}

/// The rules that can be changed later.
#[derive(Debug, clap::Args)]
struct Rules {
    /// Replicas that must answer a read by default: one, quorum, all, local_quorum or a number.
    #[arg(long, value_name = "LEVEL")]
    read_consistency: Option<Consistency>,

    /// Replicas that must hold a write by default.
    #[arg(long, value_name = "LEVEL")]
    write_consistency: Option<Consistency>,

    /// Default time to live of a write, such as 60s or 2h; `never`: no expiry.
    #[arg(long, value_name = "TIME", value_parser = default_ttl)]
    default_ttl: Option<i64>,

    /// Durability of an acknowledged write: it is synced to disk (sync, the default), or not yet (async).
    #[arg(long, value_name = "WHEN", value_parser = ["sync", "async"])]
    durability: Option<String>,

    /// The largest value, such as 64KiB; up to 16MiB.
    #[arg(long, value_name = "SIZE", value_parser = text::bytes)]
    max_value_bytes: Option<usize>,

    /// Whether writes may use a sloppy quorum (`--sloppy`).
    #[arg(
        long,
        value_name = "BOOL",
        default_missing_value = "true",
        num_args = 0..=1,
        require_equals = true
    )]
    allow_sloppy: Option<bool>,

    /// Makes the keyspace a cache: when it is full, it evicts the least recently used (lru) or least frequently used
    /// (lfu) keys. Must be given at creation; the policy can be changed later.
    #[arg(long, value_name = "WHICH", value_parser = ["lru", "lfu"])]
    evict: Option<String>,

    /// The most bytes that a cache keeps at each node, such as 512MiB or 10GiB; 0: as many as the disk has to spare.
    #[arg(long, value_name = "SIZE", value_parser = text::bytes)]
    max_bytes: Option<usize>,
}

/// A keyspace, as programs get it.
#[derive(Serialize)]
struct Shown {
    name: String,
    #[serde(flatten, with = "RulesText")]
    rules: KeyspaceRules,
    managed_by: Option<String>,
}

#[derive(Serialize)]
struct Deleted {
    name: String,
    deleted: bool,
}

pub(crate) async fn run(
    connection: &Connection,
    format: Format,
    command: Keyspace,
) -> anyhow::Result<Exit> {
    match command {
        Keyspace::List => list(connection, format).await,
        Keyspace::Create(create) => {
            let rules = create.rules.with(create.conflict);
            let client = connection.client().await?;
            // A node's answer is the same whether or not the keyspace is new. Only the wording depends on this list.
            let before = client.keyspaces().await.unwrap_or_default();
            let created = client.create_keyspace(&create.name, rules).await;
            let created = created.map_err(refusal)?;
            let what = if before.iter().any(|there| there.name == created.name) {
                "exists already, with these rules"
            } else {
                "created"
            };
            output::confirm(format, &Shown::from(created), what);
            Ok(Exit::Done)
        }
        Keyspace::Set(set) => {
            let rules = set.rules.with(set.conflict);
            if rules == KeyspaceRules::default() {
                let why = "no rule is given, so nothing would change; `annulus keyspace set --help` lists them";
                return Err(UsageError(why.to_owned()).into());
            }
            let client = connection.client().await?;
            let changed = client.change_keyspace(&set.name, rules).await;
            output::confirm(format, &Shown::from(changed.map_err(refusal)?), "changed");
            Ok(Exit::Done)
        }
        Keyspace::Delete(command) => delete(connection, format, command).await,
    }
}

async fn list(connection: &Connection, format: Format) -> anyhow::Result<Exit> {
    let found = connection.client().await?.keyspaces().await?;
    let shown: Vec<_> = found.into_iter().map(Shown::from).collect();
    output::print(format, &shown, |shown| table(shown))?;
    Ok(Exit::Done)
}

async fn delete(connection: &Connection, format: Format, command: Delete) -> anyhow::Result<Exit> {
    let Delete { name, yes } = command;
    if !yes {
        question::check_terminal("a keyspace is deleted")?;
    }
    let client = connection.client().await?;
    let question = format!("Delete keyspace {name} with ALL its keys? [y/N]");
    if !yes && !question::agrees(question)? {
        say!("nothing is deleted");
        return Ok(Exit::Failed);
    }
    client.delete_keyspace(&name).await.map_err(refusal)?;
    let answer = Deleted {
        name: name.to_string(),
        deleted: true,
    };
    output::confirm(format, &answer, "deleted");
    Ok(Exit::Done)
}

/// Rewords a conflict about a keyspace: the usual advice for conflicts speaks of values. If an earlier attempt may
/// have made the change, the error stays as it is, for the exit code has to say so.
fn refusal(error: ClientError) -> anyhow::Error {
    if error.code == ErrorCode::Conflict && error.outcome == Outcome::Rejected {
        anyhow::Error::msg(error.message)
    } else {
        error.into()
    }
}

fn table(keyspaces: &[Shown]) -> String {
    let header = [
        "name",
        "conflict",
        "read",
        "write",
        "ttl",
        "durability",
        "value up to",
        "sloppy",
        "cache",
        "managed by",
    ];
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let rows = keyspaces.iter().map(|shown| {
        let rules = shown.rules.clone();
        let ttl = rules.default_ttl.and_then(|ttl| u64::try_from(ttl).ok());
        let ttl = ttl.filter(|seconds| *seconds > 0).map(Duration::from_secs);
        let sloppy = rules.allow_sloppy.map(|is| if is { "yes" } else { "no" });
        [
            shown.name.clone(),
            or_dash(rules.conflict),
            or_dash(rules.read),
            or_dash(rules.write),
            or_dash(ttl.map(|ttl| humantime::format_duration(ttl).to_string())),
            or_dash(rules.durability),
            or_dash(rules.max_value_bytes.map(text::show_bytes)),
            or_dash(sloppy.map(str::to_owned)),
            or_dash(cache(&shown.rules)),
            or_dash(shown.managed_by.clone()),
        ]
    });
    output::table(header, &[], rows)
}

/// Describes a cache's eviction: which keys go first, and when.
fn cache(rules: &KeyspaceRules) -> Option<String> {
    let evict = rules.evict.as_ref()?;
    let bound = rules.max_bytes.filter(|bytes| *bytes > 0);
    Some(match bound.map(text::show_bytes) {
        Some(bound) => format!("{evict}, {bound}"),
        None => evict.clone(),
    })
}

fn default_ttl(text: &str) -> Result<i64, String> {
    // HTTP and manifests say the same by 0.
    if text == "never" || text == "0" {
        return Ok(0);
    }
    let seconds = text::ttl(text)?.seconds();
    i64::try_from(seconds).map_err(|_| "is too long".to_owned())
}

impl Rules {
    /// Returns these rules as nodes take them, with a conflict policy.
    fn with(self, conflict: Option<String>) -> KeyspaceRules {
        let level = |level: Consistency| level.to_string();
        KeyspaceRules {
            conflict,
            read: self.read_consistency.map(level),
            write: self.write_consistency.map(level),
            default_ttl: self.default_ttl,
            durability: self.durability,
            max_value_bytes: self.max_value_bytes.map(|bytes| bytes as u64),
            allow_sloppy: self.allow_sloppy,
            evict: self.evict,
            max_bytes: self.max_bytes.map(|bytes| bytes as u64),
        }
    }
}

impl From<Found> for Shown {
    fn from(found: Found) -> Self {
        Self {
            name: found.name,
            rules: found.rules.unwrap_or_default(),
            managed_by: Some(found.managed_by).filter(|manager| !manager.is_empty()),
        }
    }
}

#[cfg(test)]
mod tests {
    use annulus_client::FieldRefused;

    use super::*;
    use crate::exit::report;

    #[test]
    fn a_conflict_is_a_plain_failure_only_if_nothing_was_changed() {
        let mut error = ClientError::from(FieldRefused::invalid("name", "has other rules"));
        error.code = ErrorCode::Conflict;
        assert_eq!(report(&refusal(error.clone())), Exit::Failed);
        error.outcome = Outcome::Unknown;
        assert_eq!(report(&refusal(error)), Exit::NoQuorum);
    }
}

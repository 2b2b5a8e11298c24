//! `annulus put`: writes a key.

use std::io::Read;

use annulus_client::{
    Client, ClientError, Consistency, ErrorCode, KeyspaceName, Outcome, PutOptions, Sibling,
    TimeToLive, UpdateOptions, Writing,
};
use anyhow::Context as _;
use bytes::Bytes;
use serde::Serialize;

use crate::args::{Connection, KeyArgs};
use crate::exit::{Exit, UsageError, is_unmet};
use crate::output::{self, Format, say};
use crate::text::{self, Seen};
use crate::when::When;

/// Largest value that is read from a file or stdin, in bytes; the server's own limit is lower.
const MAX_VALUE_BYTES: u64 = 32 << 20;

/// Writes a key.
///
/// What a read shows now is replaced. What others write meanwhile stays, as a concurrent value beside
/// this one, and is shown by `annulus get`. With --context exactly what was seen then is replaced;
/// with --blind nothing is.
///
/// Examples:
///   annulus put greeting hello
///   annulus put greeting hello --ttl 60s
///   annulus put picture @cat.png
///   date | annulus put now -
///   annulus put greeting merged --context "$(annulus get greeting -o json | jq -r .context)"
///   annulus put leader "$HOSTNAME" --keyspace locks --if-absent --ttl 15s
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Put {
    #[command(flatten)]
    key: KeyArgs,

    /// The value; `-` reads it from stdin, `@FILE` from a file. Put `--` before text that begins with a hyphen.
    #[arg(value_name = "VALUE|-|@FILE", allow_negative_numbers = true)]
    value: String,

    /// Time to live, such as 60s or 2h; a bare number is seconds.
    #[arg(long, value_name = "TIME", value_parser = text::ttl, allow_hyphen_values = true)]
    ttl: Option<TimeToLive>,

    /// What was seen of the key and is now replaced, from `annulus get -o json`.
    #[arg(long, value_name = "CONTEXT", value_parser = text::seen)]
    context: Option<Seen>,

    /// Replaces nothing and reads nothing first: in keyspace `kv` the value becomes a sibling of what
    /// is there.
    #[arg(long, conflicts_with = "context")]
    blind: bool,

    /// Replicas that the read before the write asks; as many as are to hold the write by default.
    #[arg(long, value_name = "LEVEL")]
    read_consistency: Option<Consistency>,

    /// Replicas that must hold the write: one, quorum, all, local_quorum, a number, or each_quorum: a quorum at every site.
    #[arg(long, value_name = "LEVEL")]
    write_consistency: Option<Consistency>,

    /// Uses a sloppy quorum, if the keyspace allows it: other nodes stand in for owners that are down.
    #[arg(long)]
    sloppy: bool,

    #[command(flatten)]
    when: When,
}

impl Put {
    /// Returns whether the key is read before it is written.
    fn reads_first(&self) -> bool {
        let says_what_was_seen = self.context.is_some() || self.when.condition().is_some();
        // No read is needed in `data`: the last write wins, whatever it has seen.
        !(self.blind || says_what_was_seen || self.key.keyspace == KeyspaceName::data())
    }
}

#[derive(Serialize)]
struct Answer {
    keyspace: String,
    key: String,
    context: Option<String>,
    version: u64,
    /// Whether other nodes hold the write for owners that are down (sloppy quorum).
    sloppy: bool,
}

pub(crate) async fn run(
    connection: &Connection,
    format: Format,
    command: Put,
) -> anyhow::Result<Exit> {
    if command.read_consistency.is_some() && !command.reads_first() {
        let why = "--read-consistency: nothing is read with --blind, --context or a condition, or in keyspace data";
        return Err(UsageError(why.to_owned()).into());
    }
    let value = read_value(&command.value)?;
    if command.key.keyspace == KeyspaceName::data()
        && serde_json::from_slice::<serde::de::IgnoredAny>(&value).is_err()
    {
        say!(
            "hint: the value is not JSON; over HTTP, /v1/data/… shows it as bytes. Write text as \
             '\"text\"'"
        );
    }
    let client = connection.client().await?;
    if command.context == Some(Seen(None)) && lacks_contexts(&client, &command.key).await? {
        let keyspace = &command.key.keyspace;
        let reason = format!(
            "--context: keyspace {keyspace} has none; --if-version or --if-absent replace just what you saw"
        );
        return Err(UsageError(reason).into());
    }
    let (writing, replaced) = write(&client, &command, value.into()).await?;
    let answer = Answer {
        keyspace: command.key.keyspace.to_string(),
        key: String::from_utf8_lossy(command.key.key.as_bytes()).into_owned(),
        context: writing.context.as_ref().map(text::show_context),
        version: writing.version,
        sloppy: writing.sloppy,
    };
    let line = if answer.sloppy {
        "written (sloppy)".to_owned()
    } else if replaced > 1 {
        format!("written in place of {replaced} concurrent values")
    } else if command.when.condition().is_some() {
        format!("written as version {}", answer.version)
    } else {
        "written".to_owned()
    };
    output::confirm(format, &answer, &line);
    Ok(Exit::Done)
}

/// Returns whether the key's keyspace is `strong`. A write without a context then replaces all that is there.
async fn lacks_contexts(client: &Client, key: &KeyArgs) -> Result<bool, ClientError> {
    let keyspaces = client.keyspaces().await?.into_iter();
    let mut its = keyspaces.filter(|it| it.name == key.keyspace.as_str());
    Ok(its.any(|it| it.rules.and_then(|rules| rules.conflict).as_deref() == Some("strong")))
}

/// Writes the key. Returns how many values that replaced, if they were read first.
async fn write(
    client: &Client,
    command: &Put,
    value: Bytes,
) -> Result<(Writing, usize), ClientError> {
    let (key, keyspace) = (&command.key.key, command.key.keyspace.clone());
    let without_reading = PutOptions {
        consistency: command.write_consistency,
        ttl: command.ttl,
        context: command.context.clone().and_then(|seen| seen.0),
        sloppy: command.sloppy,
        condition: command.when.condition(),
        ..PutOptions::of(keyspace.clone())
    };
    if !command.reads_first() {
        let writing = client.put(key, value, &without_reading).await?;
        return Ok((writing, 0));
    }
    let as_the_write = command.write_consistency.map(Consistency::at_one_site);
    let options = UpdateOptions {
        keyspace,
        read_consistency: command.read_consistency.or(as_the_write),
        write_consistency: command.write_consistency,
        ttl: command.ttl,
        sloppy: command.sloppy,
    };
    let mut replaced = 0;
    let merge = |seen: &[Sibling]| {
        replaced = seen.len();
        value.clone()
    };
    match client.update(key, &options, merge).await {
        // If too few owners can be read, a sloppy write goes ahead without reading.
        Err(error) if command.sloppy && lacks_owners(&error) => {
            let writing = client.put(key, value, &without_reading).await?;
            Ok((writing, 0))
        }
        // The read has the write's level, so that is the option to correct.
        Err(mut error)
            if command.read_consistency.is_none() && error.message.starts_with("r: ") =>
        {
            error.message.replace_range(..1, "w");
            Err(error)
        }
        // In `strong` keyspaces an update depends on the version it has read, and other writers were faster each time.
        // The caller set no condition, so write without one.
        Err(error) if is_unmet(&error) && error.outcome == Outcome::Rejected => {
            let writing = client.put(key, value, &without_reading).await?;
            Ok((writing, 1))
        }
        Err(error) if error.code == ErrorCode::PermissionDenied => {
            say!("hint: the key is read first, to replace what is there; --blind only writes");
            Err(error)
        }
        result => Ok((result?, replaced)),
    }
}

/// Returns whether a request had no effect because too few owners took part, or not in time.
fn lacks_owners(error: &ClientError) -> bool {
    let codes = [
        ErrorCode::QuorumUnavailable,
        ErrorCode::Unavailable,
        ErrorCode::Timeout,
    ];
    error.outcome == Outcome::Rejected && codes.contains(&error.code)
}

fn read_value(argument: &str) -> anyhow::Result<Vec<u8>> {
    if argument == "-" {
        read_bounded(std::io::stdin().lock(), "stdin")
    } else if let Some(path) = argument.strip_prefix('@') {
        let file = std::fs::File::open(path).with_context(|| {
            format!("open {path}, for the value begins with @; to write the text itself, give - and send it to stdin")
        })?;
        read_bounded(file, path)
    } else {
        Ok(argument.as_bytes().to_vec())
    }
}

fn read_bounded(source: impl Read, name: &str) -> anyhow::Result<Vec<u8>> {
    let mut value = Vec::new();
    source
        .take(MAX_VALUE_BYTES + 1)
        .read_to_end(&mut value)
        .with_context(|| format!("read the value from {name}"))?;
    if value.len() as u64 > MAX_VALUE_BYTES {
        let limit = text::show_bytes(MAX_VALUE_BYTES);
        return Err(UsageError(format!("{name} holds more than {limit}")).into());
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_comes_from_the_argument_or_a_file() {
        assert_eq!(read_value("hello").unwrap(), b"hello");
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), b"\0bytes").unwrap();
        assert_eq!(
            read_value(&format!("@{}", file.path().display())).unwrap(),
            b"\0bytes"
        );
        assert!(read_value("@/no/such/file").is_err());
    }

    #[test]
    fn a_mistyped_option_is_no_value() {
        use clap::Parser as _;
        let is_taken = |rest: &str| {
            let words = ["annulus", "put", "x"].into_iter().chain(rest.split(' '));
            crate::args::Args::try_parse_from(words).is_ok()
        };
        for rest in ["-", "-5", "-1.5 --blind", "--blind -5", "-- --blnd"] {
            assert!(is_taken(rest), "{rest}");
        }
        assert!(!is_taken("--blnd"));
    }

    #[test]
    fn an_endless_value_is_refused() {
        let error = read_bounded(std::io::repeat(0), "stdin").unwrap_err();
        assert!(error.is::<UsageError>());
    }
}

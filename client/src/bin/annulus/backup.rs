//! `annulus backup`: copies a cluster's keys into a folder or a bucket, and restores them into any cluster.
//!
//! | module | owns |
//! |---|---|
//! | [`create`], [`list`], [`verify`], [`restore`] | the commands |
//! | [`partition`] | copying one partition |
//! | [`slices`] | which parts must be read, and from how many copies (pure) |
//! | [`merging`] | merging the states of several copies (pure) |
//! | [`collections`] | collections that are spread over several answers or objects (pure) |
//! | [`objects`] | splitting keys into objects, and reading them back (pure) |
//! | [`mod@format`] | the format of files (pure) |
//! | [`encryption`] | encrypting files (pure) |
//! | [`place`], [`store`], [`folder`], [`bucket`] | reading and writing files in a folder or bucket |
//! | [`keyspaces`] | which keyspace a key belongs to, and the rules of keyspaces |
//! | [`catalogue`], [`keeping`] | the backups in a place; removing old ones |
//! | [`reading`] | reading a backup, even if it is damaged |
//! | [`marks`] | which cluster a whole backup may be restored into |
//! | [`rewrite`] | restoring one keyspace into a running cluster |
//! | [`nodes`] | the cluster's nodes, with retries |
//! | [`rate`], [`progress`] | rate limit; progress reports |
//!
//! Invariants: a backup contains every write that was acknowledged before it began. A backup exists once its manifest
//! does, which is written last. No key of a damaged object is restored. Memory use is bounded, however large a
//! partition is.
//!
//! Leaves to others: the content of copies (the nodes).

mod bucket;
mod catalogue;
mod collections;
mod create;
mod encryption;
mod folder;
mod format;
mod keeping;
mod keyspaces;
mod list;
mod marks;
mod merging;
mod nodes;
mod objects;
mod partition;
mod place;
mod progress;
mod rate;
mod reading;
mod restore;
mod rewrite;
mod slices;
mod store;
mod verify;

use std::time::{Duration, UNIX_EPOCH};

use clap::Subcommand;

use self::reading::Damage;
use crate::args::Connection;
use crate::exit::Exit;
use crate::output::{Format, say};

/// Number of partitions that are copied or restored concurrently.
const AT_ONCE: usize = 4;

/// Last time that has a year of four digits, in milliseconds since 1970.
const LAST_DATE_MS: u64 = 253_402_300_799_000;

/// Backs a cluster up, checks backups, and brings them back.
///
/// Examples:
///   annulus backup create /mnt/backups
///   annulus backup create s3://backups/orders       # with AWS_ENDPOINT, AWS_ACCESS_KEY_ID and the like
///   annulus backup list /mnt/backups
///   annulus backup verify /mnt/backups
///   annulus backup restore /mnt/backups --endpoint new-cluster:9600
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Backup {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    Create(create::Create),
    List(list::List),
    Verify(verify::Verify),
    Restore(restore::Restore),
}

pub(crate) async fn run(
    connection: &Connection,
    format: Format,
    command: Backup,
) -> anyhow::Result<Exit> {
    match command.action {
        Action::Create(command) => create::run(connection, format, command).await,
        Action::List(command) => list::run(format, command).await,
        Action::Verify(command) => verify::run(format, command).await,
        Action::Restore(command) => restore::run(connection, format, command).await,
    }
}

/// Reports what is damaged. The command fails if anything is.
fn report(damaged: &[Damage], what: &str) -> Exit {
    if damaged.is_empty() {
        return Exit::Done;
    }
    for one in damaged {
        say(format_args!("error: {}", one.told));
    }
    let count = damaged.len();
    say(format_args!("error: {count} files of the backup {what}"));
    Exit::Failed
}

/// Formats a wall clock time, in milliseconds since 1970, as UTC.
fn text_of_ms(since_1970: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_millis(since_1970.min(LAST_DATE_MS));
    humantime::format_rfc3339_seconds(time).to_string()
}

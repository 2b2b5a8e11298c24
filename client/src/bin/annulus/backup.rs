//! `annulus backup`: copies a cluster's keys into a folder or a bucket, and restores them into any cluster.
//!
//! | module | owns |
//! |---|---|
//! | [`create`], [`list`], [`verify`], [`restore`] | the commands |
//! | [`place`], [`folder`], [`bucket`] | reading and writing files in a folder or bucket |
//! | [`checkpoints`] | how far a restore has come |
//! | [`chosen`] | which backup is read |
//! | [`cluster`], [`keyspaces`] | the way to the cluster; its keyspaces |
//! | [`levels`] | what a keyspace's consistency levels mean with another number of copies |
//! | [`marks`] | which cluster a whole backup may be restored into |
//! | [`rewrite`] | restoring one keyspace into a running cluster |
//! | [`progress`] | progress reports |
//!
//! Leaves to others: how backups are made and read, and their format (`annulus-backup`).

mod bucket;
mod checkpoints;
mod chosen;
mod cluster;
mod create;
mod folder;
mod keyspaces;
mod levels;
mod list;
mod marks;
mod place;
mod progress;
mod providers;
mod restore;
mod rewrite;
mod verify;

use annulus_backup::Damage;
use clap::Subcommand;

use crate::args::Connection;
use crate::exit::Exit;
use crate::output::{Format, say};
use crate::text;

/// Backs a cluster up, and verifies and restores backups.
///
/// Examples:
///   annulus backup create /mnt/backups
///   annulus backup create s3://backups/orders       # with AWS_ENDPOINT, AWS_ACCESS_KEY_ID and the like
///   annulus backup list /mnt/backups
///   annulus backup verify /mnt/backups
///   annulus backup restore /mnt/backups --endpoint new-cluster:9600
#[derive(Debug, Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Backup {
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
    match command {
        Backup::Create(command) => create::run(connection, format, command).await,
        Backup::List(command) => list::run(format, command).await,
        Backup::Verify(command) => verify::run(format, command).await,
        Backup::Restore(command) => restore::run(connection, format, command).await,
    }
}

/// Reports what is damaged. The command fails if anything is.
fn report(damaged: &[Damage], what: &str) -> Exit {
    if damaged.is_empty() {
        return Exit::Done;
    }
    for one in damaged {
        say!("error: {}", one.told);
    }
    let count = damaged.len();
    say!("error: {count} files of the backup {what}");
    Exit::Failed
}

/// Parses a rate such as `50MiB`.
fn parse_rate(text: &str) -> Result<u64, String> {
    match text::bytes(text)? {
        0 => Err("must be greater than zero".to_owned()),
        bytes => Ok(bytes as u64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_more_than_nothing() {
        assert_eq!(parse_rate("2MiB"), Ok(2 << 20));
        assert!(parse_rate("0").is_err() && parse_rate("fast").is_err());
    }
}

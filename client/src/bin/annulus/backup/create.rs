//! `annulus backup create`: makes a backup.

use std::time::Duration;

use annulus_backup::{
    Catalogue, Made, Manifest, NewBackup, Nodes, Rate, Removed, Store, VARIABLE, remove_older,
};
use anyhow::bail;
use serde::Serialize;

use super::cluster::{Reached, connect};
use super::parse_rate;
use super::place::Place;
use super::progress::Progress;
use crate::args::Connection;
use crate::exit::{Exit, UsageError};
use crate::output::{self, Format, say};
use crate::{clock, text};

/// Backs a cluster up while it serves requests.
///
/// Every write that was acknowledged before is in the backup, or one that replaced it. What has not
/// changed since the last backup is not copied again. If interrupted, run the same command again to
/// resume.
///
/// Examples:
///   annulus backup create /mnt/backups
///   annulus backup create /mnt/backups --keep 7 --rate 20MiB
///   annulus backup create s3://backups/orders --key-file backup.key --verify-every 7d
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Create {
    #[command(flatten)]
    place: Place,

    /// Refuses to make a backup that is not encrypted, as it would be if the key was forgotten.
    #[arg(long)]
    encrypted: bool,

    /// Reads the backup back before it counts as complete, and before older ones are removed.
    #[arg(long)]
    verify: bool,

    /// Does what --verify does, unless one of the backups that are kept was verified so within this time, such as 7d.
    #[arg(long, value_name = "TIME", value_parser = text::duration, conflicts_with = "verify")]
    verify_every: Option<Duration>,

    /// Read rate limit per second for all nodes together, such as 50MiB. Unlimited by default;
    /// client requests always have priority.
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    rate: Option<u64>,

    /// Removes all but the newest N backups of the cluster, once this one is complete. One that a restore
    /// has read within a day stays.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
}

impl Create {
    /// Opens the place. Fails if the keys do not fit it: backups that can't be read would never be removed, and a key
    /// that was forgotten would leave values unprotected.
    async fn open(&self) -> anyhow::Result<(Store, Catalogue)> {
        let store = self.place.open()?;
        if self.encrypted && store.keys().fingerprint().is_none() {
            let why = format!(
                "--encrypted: there is no key in {VARIABLE} or --key-file, or `none` stands before it"
            );
            return Err(UsageError(why).into());
        }
        let catalogue = Catalogue::read(&store).await?;
        if let Some(why) = &catalogue.locked {
            // If no backup opens, the keys are wrong. If others do, the file's first bytes may be damaged, too.
            if catalogue.backups.is_empty() {
                bail!("{why}");
            }
            bail!("{why}. If it is damaged, or you give it up, delete that backup's folder");
        }
        Ok((store, catalogue))
    }

    /// Returns whether a backup that begins now is read back. `last_ms`: when the last one began that was.
    fn verifies(&self, last_ms: Option<u64>, now_ms: u64) -> bool {
        // A time in the future is by a wrong clock, and says nothing.
        let age = last_ms.and_then(|last_ms| now_ms.checked_sub(last_ms));
        // Scheduled backups begin a little sooner or later, and that must not put it off until the next one.
        let age = age.map(|age| Duration::from_millis(age + age / 20));
        let is_due = |every| age.is_none_or(|age| age >= every);
        self.verify || self.verify_every.is_some_and(is_due)
    }
}

#[derive(Serialize)]
struct Answer {
    id: String,
    /// The absolute path of the folder, or the URL.
    place: String,
    cluster_id: String,
    keys: u64,
    bytes: u64,
    /// Bytes of the backup that no earlier backup had.
    new_bytes: u64,
    seconds: f64,
    /// Fingerprint of the key that the backup is encrypted with.
    key: Option<String>,
    /// Whether the backup was read back.
    verified: bool,
    /// Names of nodes that did not answer all the time.
    left_out: Vec<String>,
    /// Names of older backups that were removed.
    removed: Vec<String>,
    /// Why not everything was removed that should have been. The backup itself is complete.
    not_removed: Option<String>,
}

pub(super) async fn run(
    connection: &Connection,
    format: Format,
    command: Create,
) -> anyhow::Result<Exit> {
    let began_ms = clock::wall_ms();
    let (store, catalogue) = command.open().await?;
    let reached = Reached::by(connect(connection).await?, connection).await?;
    let progress = Progress::default();
    let nodes = Nodes::of(reached, &progress).await?;
    let (cluster, key) = (nodes.origin().await, store.keys().fingerprint());
    let last_verified_ms = catalogue.last_verified_ms(&cluster, key.as_deref());
    let making = NewBackup {
        store: &store,
        catalogue: &catalogue,
        nodes: &nodes,
        rate: &Rate::new(command.rate),
        began_ms,
        verifies: command.verifies(last_verified_ms, began_ms),
    };
    let Made { manifest, left_out } = making.run().await?;
    let removed = match command.keep {
        Some(keep) => {
            remove_older(&store, &manifest.cluster, keep as usize, Some(&manifest.id)).await
        }
        None => Removed::default(),
    };
    tell(format, (&manifest, &command.place), left_out, removed);
    Ok(Exit::Done)
}

fn tell(
    format: Format,
    (manifest, place): (&Manifest, &Place),
    left_out: Vec<String>,
    removed: Removed,
) {
    if !left_out.is_empty() {
        say!(
            "hint: {} did not answer all the time: writes that no other node had acknowledged may be missing",
            left_out.join(", ")
        );
    }
    let Removed { ids, problem } = removed;
    let not_removed = problem.map(|problem| format!("{problem:#}"));
    if let Some(why) = &not_removed {
        say!("warning: the backup is complete, but not everything older could be removed: {why}");
    }
    let took = Duration::from_millis(manifest.ended_ms.saturating_sub(manifest.began_ms));
    let answer = Answer {
        id: manifest.id.clone(),
        place: place.name().to_owned(),
        cluster_id: manifest.cluster.id.to_string(),
        keys: manifest.all_keys(),
        bytes: manifest.bytes,
        new_bytes: manifest.new_bytes,
        seconds: took.as_secs_f64(),
        key: manifest.key.clone(),
        verified: manifest.verified,
        left_out,
        removed: ids,
        not_removed,
    };
    output::print_done(format, &answer, |answer| {
        let encrypted = answer.key.as_ref().map_or("", |_| "; encrypted");
        let verified = if answer.verified { "; verified" } else { "" };
        format!(
            "{}: {} keys, {}, of which {} are new{encrypted}{verified}; in {}",
            answer.id,
            text::show_count(answer.keys, true),
            text::show_bytes(answer.bytes),
            text::show_bytes(answer.new_bytes),
            answer.place,
        )
    });
}

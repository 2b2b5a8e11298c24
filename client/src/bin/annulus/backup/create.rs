//! `annulus backup create`: makes a backup.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::bail;
use futures::stream::{self, StreamExt as _};
use rand::RngCore as _;
use serde::Serialize;
use tokio::time::sleep;

use super::catalogue::Catalogue;
use super::encryption::VARIABLE;
use super::format::{FORMAT, Manifest, OBJECTS, ObjectName};
use super::keeping::{self, Removed};
use super::nodes::{Nodes, PATIENCE, PAUSE};
use super::partition::{Copying, Finds};
use super::place::Place;
use super::progress::Progress;
use super::rate::{self, Rate};
use super::store::Store;
use super::{AT_ONCE, LAST_DATE_MS, text_of_ms};
use super::{keyspaces, marks, verify};
use crate::args::Connection;
use crate::exit::{Exit, UsageError};
use crate::output::{self, Format, say};
use crate::{clock, text};

/// Backs a cluster up while it works.
///
/// Every write that was acknowledged before is in the backup, or one that replaced it. What has not
/// changed since the last backup is not copied again. Interrupted, the same command again goes on.
///
/// Examples:
///   annulus backup create /mnt/backups
///   annulus backup create /mnt/backups --keep 7 --rate 20MiB
///   annulus backup create s3://backups/orders --key-file backup.key --verify-every 7d
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Create {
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

    /// The most that is read from all nodes together in a second, such as 50MiB. By default as much
    /// as they give beside their clients, who come first in any case.
    #[arg(long, value_name = "SIZE", value_parser = rate::parse)]
    rate: Option<u64>,

    /// Removes older backups of the cluster than the newest so many, once this one is complete.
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
    let client = connection.client().await?;
    let keyspaces = keyspaces::all(&client).await?;
    marks::check_none(&keyspaces)?;
    let nodes = Nodes::of(client.clone(), connection.caller()?).await?;
    settle(&nodes).await?;
    let placement = nodes.held().await.placement.clone();
    let (cluster, partitions) = (placement.cluster_id(), placement.partitions());
    let (id, earlier) = (
        new_id(began_ms, catalogue.ids())?,
        catalogue.before(cluster),
    );
    let found = Finds::default();
    let there = objects_in(&store).await?;
    found.objects.lock().extend(there);
    let copying = Copying {
        store: &store,
        nodes: &nodes,
        rate: &Rate::new(command.rate),
        progress: &Progress::new("copied", partitions.ids().len()),
        cluster,
        backup: &id,
        began_ms,
        strong: keyspaces::strong(&keyspaces),
        earlier,
        found,
    };
    let copied = partitions
        .ids()
        .map(|partition| copying.partition(partition));
    let mut copied = stream::iter(copied).buffer_unordered(AT_ONCE);
    let (mut lists, mut bytes, mut objects) = (BTreeMap::new(), 0, HashMap::new());
    let mut keys: BTreeMap<String, u64> = BTreeMap::new();
    let names = keyspaces::names(&keyspaces);
    while let Some(partition) = copied.next().await {
        let (name, list) = partition?;
        bytes += list.objects().map(|object| object.bytes).sum::<u64>();
        objects.extend(list.objects().map(|object| (object.name, object.bytes)));
        for (keyspace, count) in list.pages.into_iter().flat_map(|page| page.keys) {
            if let Some(name) = names.get(keyspace.as_str()) {
                *keys.entry((*name).to_owned()).or_default() += count;
            }
        }
        lists.insert(list.partition, name);
    }
    drop(copied);
    // A restore may have begun meanwhile.
    marks::check_none(&keyspaces::all(&client).await?)?;
    let key = store.keys().fingerprint();
    let last_verified_ms = catalogue.last_verified_ms(cluster, key.as_deref());
    let manifest = Manifest {
        format: FORMAT,
        seal: None,
        program: env!("CARGO_PKG_VERSION").to_owned(),
        cluster,
        began_ms,
        ended_ms: clock::wall_ms(),
        keyspaces,
        keys,
        bytes,
        new_bytes: copying.found.new_bytes.load(Ordering::Relaxed),
        verified: command.verifies(last_verified_ms, began_ms),
        key,
        lists: lists.into_values().collect(),
        id: id.clone(),
    };
    if manifest.verified {
        verify::before_sealing(&store, &manifest).await?;
    }
    check_there(&store, &objects).await?;
    store.put(&Manifest::path(&id), manifest.write()?).await?;
    let left_out = copying.found.left_out.into_inner().into_iter().collect();
    let removed = match command.keep {
        Some(keep) => keeping::remove_older(&store, cluster, keep as usize).await,
        None => Removed::default(),
    };
    tell(format, &manifest, left_out, removed);
    Ok(Exit::Done)
}

/// Returns the names and sizes of the objects in the store.
async fn objects_in(store: &Store) -> anyhow::Result<HashMap<ObjectName, u64>> {
    let files = store.files(OBJECTS).await?.into_iter();
    let objects = files.filter_map(|file| {
        let name = ObjectName::try_from(file.name).ok()?;
        Some((name, file.bytes))
    });
    Ok(objects.collect())
}

/// Fails if any of a backup's objects is not in the store any more.
///
/// Another backup that ends in the same place removes objects that no backup uses, and can't know that this one counts
/// on some of them.
async fn check_there(store: &Store, objects: &HashMap<ObjectName, u64>) -> anyhow::Result<()> {
    let there = objects_in(store).await?;
    let mut objects = objects.iter();
    if let Some((name, _)) = objects.find(|(name, bytes)| there.get(*name) != Some(*bytes)) {
        bail!(
            "{} was removed while the backup was made, maybe by another backup into the same place: run the command \
             again, and only one at a time",
            name.path()
        );
    }
    Ok(())
}

/// Waits until hinted writes, which other nodes accepted for owners that were down, have reached these owners.
async fn settle(nodes: &Nodes) -> anyhow::Result<()> {
    let since = clock::now();
    loop {
        let held = nodes.held().await;
        let Some(kept) = held.keeps_for_others() else {
            return Ok(());
        };
        if since.elapsed() >= PATIENCE {
            bail!(
                "{kept}, and the backup would lack them: see with `annulus status` why they are not delivered"
            );
        }
        nodes.tell_wait(since, &kept);
        sleep(PAUSE).await;
        nodes.look_again(&held).await?;
    }
}

/// Returns a name for a backup that sorts after those of all others.
///
/// The name begins with the time. If another backup was made by a machine whose clock was ahead, it begins with the second
/// after that one's. Otherwise the older backup would count as the newest, and `--keep` could remove the new one.
fn new_id<'a>(began_ms: u64, others: impl Iterator<Item = &'a str>) -> anyhow::Result<String> {
    let newest_ms = others.filter_map(time_in).max();
    let time_ms = newest_ms.map_or(began_ms, |newest_ms| began_ms.max(newest_ms + 1000));
    if time_ms > LAST_DATE_MS {
        bail!(
            "a backup is dated at the end of the year 9999, so none can follow it: delete its folder"
        );
    }
    let time = text_of_ms(time_ms).replace(['-', ':'], "");
    Ok(format!("{time}-{:08x}", clock::random().next_u32()))
}

/// Returns the time in a backup's name, in milliseconds since 1970.
fn time_in(id: &str) -> Option<u64> {
    let (date, hour) = (id.get(..8)?, id.get(8..11)?);
    let (year, month, day) = (date.get(..4)?, date.get(4..6)?, date.get(6..)?);
    let (minute, second) = (id.get(11..13)?, id.get(13..16)?);
    let time = format!("{year}-{month}-{day}{hour}:{minute}:{second}");
    let since_1970 = humantime::parse_rfc3339(&time)
        .ok()?
        .duration_since(UNIX_EPOCH);
    u64::try_from(since_1970.ok()?.as_millis()).ok()
}

fn tell(format: Format, manifest: &Manifest, left_out: Vec<String>, removed: Removed) {
    if !left_out.is_empty() {
        say(format_args!(
            "hint: {} did not answer all the time: writes that no other node had acknowledged may be missing",
            left_out.join(", ")
        ));
    }
    let Removed { ids, problem } = removed;
    let not_removed = problem.map(|problem| format!("{problem:#}"));
    if let Some(why) = &not_removed {
        say(format_args!(
            "warning: the backup is complete, but not everything older could be removed: {why}"
        ));
    }
    let took = Duration::from_millis(manifest.ended_ms.saturating_sub(manifest.began_ms));
    let answer = Answer {
        id: manifest.id.clone(),
        cluster_id: manifest.cluster.to_string(),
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
            "{}: {} keys, {}, of which {} are new{encrypted}{verified}",
            answer.id,
            text::show_count(answer.keys, true),
            text::show_bytes(answer.bytes),
            text::show_bytes(answer.new_bytes),
        )
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_backup_sorts_last_even_if_a_clock_was_ahead() {
        let began_ms = 1_767_323_045_678;
        let alone = new_id(began_ms, ["lost+found"].into_iter()).unwrap();
        assert_eq!(alone.split_once('-').unwrap().0, "20260102T030405Z");
        assert_eq!(time_in(&alone), Some(1_767_323_045_000));
        let ahead = "20991231T235959Z-ffffffff";
        for other in [ahead, &alone] {
            let new = new_id(began_ms, [other, "20200101T000000Z-00000000"].into_iter()).unwrap();
            assert!(new.as_str() > other, "{new}, {other}");
        }
        assert!(new_id(began_ms, ["99991231T235959Z-0"].into_iter()).is_err());
    }

    #[tokio::test]
    async fn a_backup_whose_objects_were_removed_meanwhile_is_not_complete() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::at(dir.path());
        let names = [&b"one"[..], b"two"].map(ObjectName::of);
        for name in names {
            store.put(&name.path(), "content".into()).await.unwrap();
        }
        let objects = HashMap::from(names.map(|name| (name, 7)));
        check_there(&store, &objects).await.unwrap();
        store.delete(&names[1].path()).await.unwrap();
        let said = check_there(&store, &objects).await.unwrap_err();
        assert!(said.to_string().contains(&names[1].path()), "{said}");
    }
}

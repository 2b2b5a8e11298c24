//! Reads a backup. Damaged parts are reported and left out.

use annulus_proto::admin::v1::KeyRecord;
use futures::stream::{self, StreamExt as _};
use serde::Serialize;

use super::AT_ONCE;
use super::catalogue::Catalogue;
use super::collections::Orphans;
use super::format::{self, Manifest, ObjectName, Page, PartitionList};
use super::keyspaces::{self, Kept};
use super::objects;
use super::place::Place;
use super::progress::Progress;
use super::rate::{self, Rate};
use super::store::Store;
use crate::exit::UsageError;

/// Which backup is read, and how fast.
#[derive(Debug, clap::Args)]
pub(super) struct Chosen {
    #[command(flatten)]
    place: Place,

    /// Which backup, as `annulus backup list` shows it; the newest by default.
    #[arg(long, value_name = "ID")]
    backup: Option<String>,

    /// The most that is read in a second, such as 50MiB.
    #[arg(long, value_name = "SIZE", value_parser = rate::parse)]
    rate: Option<u64>,
}

impl Chosen {
    /// Opens the place, and reads the manifest of the chosen backup.
    pub(super) async fn open(&self) -> anyhow::Result<(Store, Manifest)> {
        let store = self.place.open()?;
        let catalogue = Catalogue::read(&store).await?;
        let manifest = catalogue.choose(self.backup.as_deref())?;
        if self.backup.is_none() && manifest.key.is_none() && store.keys().fingerprint().is_some() {
            let why = format!(
                "--backup: the newest one, {}, is not encrypted, so anybody may have written it; name the one you mean",
                manifest.id
            );
            return Err(UsageError(why).into());
        }
        Ok((store, manifest))
    }

    pub(super) fn rate(&self) -> Rate {
        Rate::new(self.rate)
    }
}

/// A file of a backup that is missing or damaged.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct Damage {
    #[serde(skip)]
    pub(super) path: String,
    /// The path, what is wrong and what is lost by that, for people.
    pub(super) told: String,
}

/// A backup that is being read.
pub(super) struct Reading<'a> {
    pub(super) store: &'a Store,
    pub(super) manifest: &'a Manifest,
    /// Keyspace to which reading is limited: only pages with values of it are read. `None`: all pages.
    pub(super) keyspace: Option<&'a str>,
    pub(super) rate: &'a Rate,
    pub(super) progress: &'a Progress,
}

impl Reading<'_> {
    /// Passes the keys of each object to `work`. Returns all damage.
    pub(super) async fn each(
        &self,
        work: impl AsyncFn(Vec<KeyRecord>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<Damage>> {
        let partitions = 0..self.manifest.lists.len();
        let read = partitions.map(|partition| self.partition(partition, &work));
        let mut read = stream::iter(read).buffer_unordered(AT_ONCE);
        let mut damaged = Vec::new();
        while let Some(found) = read.next().await {
            damaged.extend(found?);
            self.progress.partition_done();
        }
        Ok(damaged)
    }

    async fn partition(
        &self,
        partition: usize,
        work: &impl AsyncFn(Vec<KeyRecord>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<Damage>> {
        let path = PartitionList::path(&self.manifest.id, partition);
        let file = self.store.get(&path).await?.and_then(Result::ok);
        let content = file.map(|file| file.content);
        let intact = content.filter(|list| ObjectName::of(list) == self.manifest.lists[partition]);
        let Some(content) = intact else {
            let told =
                format!("{path} is gone or damaged: no key of partition {partition} can be read");
            return Ok(vec![Damage { path, told }]);
        };
        let list: PartitionList = format::read(&path, &content)?;
        // Each file with what is wrong, and how many keys are lost by that.
        let mut damaged: Vec<(String, String, usize)> = Vec::new();
        let mut orphans = Orphans::default();
        for object in list
            .pages
            .iter()
            .filter(|page| self.wants(page))
            .flat_map(|page| &page.objects)
        {
            let path = object.name.path();
            let file = self.store.get(&path).await?;
            let bytes = file.iter().flatten().map(|file| file.content.len()).sum();
            self.progress.passed(bytes);
            self.rate.spend(bytes).await;
            match objects::open(object, file) {
                Ok(mut records) => {
                    let lost = orphans.remove(&mut records);
                    if let Some((.., keys)) = damaged.last_mut() {
                        *keys += lost;
                    }
                    work(keyspaces::named(records, &self.manifest.keyspaces)).await?;
                }
                Err(why) => {
                    orphans.lose();
                    damaged.push((path, why, object.records));
                }
            }
        }
        let damaged = damaged.into_iter().map(|(path, why, keys)| Damage {
            told: format!("{path} {why} ({keys} keys of partition {partition})"),
            path,
        });
        Ok(damaged.collect())
    }

    fn wants(&self, page: &Page) -> bool {
        let has = |kept: &Kept| page.keys.contains_key(&kept.stored);
        let mut kept = self.manifest.keyspaces.iter();
        let keyspace = self.keyspace;
        keyspace.is_none_or(|keyspace| kept.any(|kept| kept.name == keyspace && has(kept)))
    }
}

//! Reads a backup. Damaged parts are reported and left out.

use annulus_proto::admin::v1::KeyRecord;
use anyhow::{Context as _, bail, ensure};
use futures::stream::{self, StreamExt as _};
use serde::Serialize;

use crate::AT_ONCE;
use crate::collections::Orphans;
use crate::format::{self, Manifest, ObjectName, Page, PartitionList};
use crate::keyspaces::{self, Kept};
use crate::objects;
use crate::rate::Rate;
use crate::store::{Read, Store};
use crate::watcher::Watcher;

/// A file of a backup that is missing or damaged.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub struct Damage {
    #[serde(skip)]
    pub(crate) path: String,
    /// The path, what is wrong and what is lost by that, for people.
    pub told: String,
}

/// A backup that is being read.
#[derive(derive_more::Debug)]
#[debug("Reading({})", manifest.id)]
pub struct Reading<'a> {
    /// Where the backup is.
    pub store: &'a Store,
    /// Which backup.
    pub manifest: &'a Manifest,
    /// Keyspace to which reading is limited: only pages with values of it are read. `None`: all pages.
    pub keyspace: Option<&'a str>,
    /// Limit on the bytes that are read.
    pub rate: &'a Rate,
    /// Who is told the progress.
    pub watcher: &'a dyn Watcher,
}

impl Reading<'_> {
    /// Passes the keys of each object to `work`. Returns all damage. `done`: what the watcher calls that, such as `read`.
    pub async fn each(
        &self,
        done: &'static str,
        work: impl AsyncFn(Vec<KeyRecord>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<Damage>> {
        let read = async |partition| self.partition(partition, &work).await;
        self.each_partition(done, read).await
    }

    /// Calls `read` for all partitions of a complete backup. Returns all damage that it has found.
    ///
    /// Fails if files are missing because the backup was removed meanwhile. Its manifest goes first then.
    pub(crate) async fn each_partition(
        &self,
        done: &'static str,
        read: impl AsyncFn(usize) -> anyhow::Result<Vec<Damage>>,
    ) -> anyhow::Result<Vec<Damage>> {
        let damaged = self.find_damage(done, read).await?;
        let id = &self.manifest.id;
        ensure!(
            damaged.is_empty() || self.store.get(&Manifest::path(id)).await?.is_some(),
            "the backup {id} was removed while it was read, maybe by a backup with --keep: `annulus backup list` shows \
             those that are left"
        );
        Ok(damaged)
    }

    /// Calls `read` for all partitions, some at a time. Returns all damage that it has found.
    async fn find_damage(
        &self,
        done: &'static str,
        read: impl AsyncFn(usize) -> anyhow::Result<Vec<Damage>>,
    ) -> anyhow::Result<Vec<Damage>> {
        let partitions = 0..self.manifest.lists.len();
        self.watcher.begin(done, partitions.len());
        let read = partitions.map(|partition| read(partition));
        let mut read = stream::iter(read).buffer_unordered(AT_ONCE);
        let mut damaged = Vec::new();
        while let Some(found) = read.next().await {
            damaged.extend(found?);
            self.watcher.partition_done();
        }
        Ok(damaged)
    }

    /// Reads a backup back before its manifest is written, and fails if anything is damaged.
    ///
    /// Files that are damaged at a second reading, too, are removed then. Otherwise each later backup would take them
    /// over, and fail like this one.
    pub(crate) async fn before_sealing(&self) -> anyhow::Result<()> {
        let first = self.read_back().await?;
        if first.is_empty() {
            return Ok(());
        }
        // A file may also have been spoilt on its way here. Older backups need it then.
        let mut damaged = self.read_back().await?;
        if damaged.is_empty() {
            return Ok(());
        }
        damaged.retain(|again| first.iter().any(|damage| damage.path == again.path));
        // Two different findings don't make a good backup: behind a spoilt list, no object was read.
        ensure!(
            !damaged.is_empty(),
            "the backup could not be verified: two readings found different files damaged, so some are corrupted in \
             transit. Nothing was removed: run the command again"
        );
        for damage in &damaged {
            self.watcher.say(&format!("error: {}", damage.told));
            self.store.delete(&damage.path).await?;
        }
        bail!(
            "the backup is not complete. The damaged files are removed ({}): run the command again to copy their keys \
             again. Older backups may lack these keys: check them with `annulus backup verify --backup ID`",
            damaged.len()
        )
    }

    /// Reads all files of a backup that has no manifest yet. Returns all damage.
    async fn read_back(&self) -> anyhow::Result<Vec<Damage>> {
        let ignore = async |_: Vec<KeyRecord>| anyhow::Ok(());
        let read = async |partition| self.partition(partition, &ignore).await;
        self.find_damage("verified", read).await
    }

    /// Passes the keys of one partition's objects to `work`. Returns its damage.
    pub(crate) async fn partition(
        &self,
        partition: usize,
        work: &impl AsyncFn(Vec<KeyRecord>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<Damage>> {
        let path = PartitionList::path(&self.manifest.id, partition);
        let file = self.get(&path).await?.and_then(Result::ok);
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
        let pages = list.pages.iter().filter(|page| self.wants(page));
        for object in pages.flat_map(|page| &page.objects) {
            let path = object.name.path();
            let file = self.get(&path).await?;
            let bytes = file.iter().flatten().map(|file| file.content.len()).sum();
            self.watcher.passed(bytes);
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

    /// Reads a file. A failure is no damage: it may be that of a network or a permission, and damaged files get removed.
    async fn get(&self, path: &str) -> anyhow::Result<Read> {
        let advice = "a file can't be read (try again; if it is always this one, move it away to go on without it)";
        self.store.get(path).await.context(advice)
    }

    fn wants(&self, page: &Page) -> bool {
        let has = |kept: &Kept| page.keys.contains_key(&kept.stored);
        let mut kept = self.manifest.keyspaces.iter();
        let keyspace = self.keyspace;
        keyspace.is_none_or(|keyspace| kept.any(|kept| kept.name == keyspace && has(kept)))
    }
}

//! Makes a backup: copies all partitions, and writes the manifest last.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

use anyhow::bail;
use futures::stream::{self, StreamExt as _};

use crate::catalogue::Catalogue;
use crate::clock::{self, LAST_DATE_MS, text_of_ms};
use crate::format::{Manifest, OBJECTS, ObjectName, PartitionList};
use crate::mistake::Mistake;
use crate::nodes::Nodes;
use crate::partition::{Copying, Finds};
use crate::rate::Rate;
use crate::reading::Reading;
use crate::store::Store;
use crate::{AT_ONCE, keyspaces, notices};

/// A backup that is to be made.
#[derive(Debug)]
pub struct NewBackup<'a> {
    /// Where it is to be.
    pub store: &'a Store,
    /// The backups that are there already. What has not changed since is not copied again.
    pub catalogue: &'a Catalogue,
    /// The nodes to read.
    pub nodes: &'a Nodes<'a>,
    /// Limit on the bytes that are read from all nodes together.
    pub rate: &'a Rate,
    /// A time before the nodes were first asked, in milliseconds since 1970. All writes acknowledged by then are in it.
    pub began_ms: u64,
    /// Whether all files are read back before the manifest is written.
    pub verifies: bool,
}

/// A backup that is complete.
#[derive(Debug)]
pub struct Made {
    /// Manifest of the backup.
    pub manifest: Manifest,
    /// Names of nodes that did not answer all the time.
    pub left_out: Vec<String>,
}

impl NewBackup<'_> {
    /// Makes the backup. If this fails or is dropped, there is none, and the next one goes on with what was copied.
    pub async fn run(self) -> anyhow::Result<Made> {
        let Self { store, nodes, .. } = self;
        let keyspaces = nodes.cluster.keyspaces().await?;
        nodes.settle().await?;
        let id = new_id(self.began_ms, self.catalogue.ids())?;
        let mut manifest = Manifest {
            began_ms: self.began_ms,
            keyspaces,
            verified: self.verifies,
            key: store.keys().fingerprint(),
            ..Manifest::empty(&id, nodes.origin().await)
        };
        let (objects, found) = self.copy(&mut manifest).await?;
        self.check_source(&mut manifest).await?;
        manifest.ended_ms = clock::wall_ms();
        if self.verifies {
            let reading = Reading {
                store,
                manifest: &manifest,
                keyspace: None,
                rate: &Rate::new(None),
                watcher: nodes.watcher,
            };
            reading.before_sealing().await?;
        }
        notices::wait_for_deletes(store, |name| objects.contains_key(name), nodes.watcher).await?;
        if !Mistake::SealedWithoutObjects.is_made() {
            check_there(store, &objects).await?;
        }
        check_lists(store, &manifest).await?;
        store.put(&Manifest::path(&id), manifest.write()?).await?;
        let left_out = found.left_out.into_inner().into_iter().collect();
        Ok(Made { manifest, left_out })
    }

    /// Fails if what was to be copied has gone meanwhile: the last partitions would lack their keys.
    ///
    /// A deleted keyspace that no earlier backup has is taken out of the manifest instead. Failing would save nothing
    /// of it, and where keyspaces come and go all the time, hardly any backup would be made.
    async fn check_source(&self, manifest: &mut Manifest) -> anyhow::Result<()> {
        let now = self.nodes.cluster.keyspaces().await?; // fails if a restore has begun
        self.nodes.check_cluster(&manifest.cluster).await?;
        for kept in std::mem::take(&mut manifest.keyspaces) {
            if kept.rules.evict.is_some() || kept.is_among(&now) {
                manifest.keyspaces.push(kept);
                continue;
            }
            let (name, mut earlier) = (&kept.name, self.catalogue.of(&manifest.cluster));
            anyhow::ensure!(
                !earlier.any(|it| kept.is_among(&it.keyspaces)),
                "keyspace {name} was deleted while it was copied, so no backup was made; if it is still needed, restore \
                 it from an earlier one before you run this again"
            );
            manifest.keys.remove(name);
            self.nodes.watcher.say(&format!(
                "warning: keyspace {name} was deleted while it was copied: neither this backup nor an earlier one has it"
            ));
        }
        Ok(())
    }

    /// Copies all partitions, and enters them into the manifest. Returns their objects with their sizes.
    async fn copy(
        &self,
        manifest: &mut Manifest,
    ) -> anyhow::Result<(HashMap<ObjectName, u64>, Finds)> {
        let partitions = self.nodes.held().await.placement.partitions().ids();
        self.nodes.watcher.begin("copied", partitions.len());
        let found = Finds::default();
        let there = objects_in(self.store).await?;
        found.objects.lock().extend(there);
        let copying = Copying {
            store: self.store,
            nodes: self.nodes,
            rate: self.rate,
            cluster: &manifest.cluster,
            backup: &manifest.id,
            began_ms: self.began_ms,
            strong: keyspaces::strong(&manifest.keyspaces),
            earlier: self.catalogue.before(&manifest.cluster),
            found,
        };
        let copied = partitions.map(|partition| copying.partition(partition));
        let mut copied = stream::iter(copied).buffer_unordered(AT_ONCE);
        let (mut lists, mut objects) = (BTreeMap::new(), HashMap::new());
        let names = keyspaces::names(&manifest.keyspaces);
        while let Some(partition) = copied.next().await {
            let (name, list) = partition?;
            manifest.bytes += list.objects().map(|object| object.bytes).sum::<u64>();
            objects.extend(list.objects().map(|object| (object.name, object.bytes)));
            for (keyspace, count) in list.pages.into_iter().flat_map(|page| page.keys) {
                if let Some(name) = names.get(keyspace.as_str()) {
                    *manifest.keys.entry((*name).to_owned()).or_default() += count;
                }
            }
            lists.insert(list.partition, name);
        }
        drop(copied);
        manifest.lists = lists.into_values().collect();
        manifest.new_bytes = copying.found.new_bytes.load(Ordering::Relaxed);
        Ok((objects, copying.found))
    }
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
        return Err(removed(&name.path()));
    }
    Ok(())
}

/// Fails if any of a backup's lists is not in the store any more: a person, or after a day another backup, may have
/// taken this one for a failed attempt.
async fn check_lists(store: &Store, manifest: &Manifest) -> anyhow::Result<()> {
    let folder = PartitionList::folder(&manifest.id);
    let files = store.files(&folder).await?.into_iter();
    let there: HashSet<String> = files.map(|it| format!("{folder}/{}", it.name)).collect();
    for partition in 0..manifest.lists.len() {
        let path = PartitionList::path(&manifest.id, partition);
        if !there.contains(&path) {
            return Err(removed(&path));
        }
    }
    Ok(())
}

fn removed(path: &str) -> anyhow::Error {
    anyhow::anyhow!(
        "{path} was removed while the backup was made, maybe by another backup into the same location: run the \
         command again"
    )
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
    Ok(format!(
        "{time}-{:08x}",
        u32::from_le_bytes(clock::random())
    ))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Memory;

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
        let store = Store::at(&Memory::default());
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

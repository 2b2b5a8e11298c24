//! Removes old backups, and the objects that no backup uses any more.
//!
//! Invariants: a backup's manifest is deleted first, so that the rest never looks like a backup. An object is never
//! deleted if a backup names it, or if a backup in progress may be about to name it. So no object younger than
//! [`SETTLED`] is deleted, and none at all while another backup younger than that has no manifest, or while something
//! can't be read. A backup that has not written any list yet is not seen. Deleting stops as soon as it is; it waits for
//! the deletes that [`notices`] announce, and looks for its objects before it ends. Only files with names
//! of the forms that backups write are deleted, because the place may hold those of others.

use std::collections::HashSet;

use anyhow::bail;
use futures::future::join_all;

use crate::catalogue::Catalogue;
use crate::format::{self, BACKUPS, Manifest, OBJECTS, ObjectName, Origin, PartitionList};
use crate::mistake::Mistake;
use crate::notices::{self, SETTLED};
use crate::store::{Found, Store, is_unfinished};

/// Deletes that a sweep makes concurrently, and after which it looks for new backups again.
///
/// A large backup has millions of objects, and buckets charge for each listing.
const DELETES_PER_LOOK: usize = 32;

/// What was removed.
#[derive(Debug, Default)]
pub struct Removed {
    /// Names of the backups.
    pub ids: Vec<String>,
    /// Why there is still something that should be removed.
    pub problem: Option<anyhow::Error>,
}

/// Removes a cluster's backups except for the newest `keep` and those being read, and the objects that no backup uses.
///
/// A problem is no failure of the new backup. If the command failed, it would be run again, and each further backup
/// would push out an older one.
///
/// The backup that was just `made` stays, even if one that overlapped it has a later name because clocks differ.
pub async fn remove_older(
    store: &Store,
    cluster: &Origin,
    keep: usize,
    made: Option<&str>,
) -> Removed {
    let mut ids = Vec::new();
    let removed = remove(store, cluster, (keep, made), &mut ids).await;
    let problem = removed.err();
    Removed { ids, problem }
}

/// Does the work of [`remove_older`]. Adds the names of the removed backups to `removed`.
async fn remove(
    store: &Store,
    cluster: &Origin,
    (keep, made): (usize, Option<&str>),
    removed: &mut Vec<String>,
) -> anyhow::Result<()> {
    let catalogue = Catalogue::read(store).await?;
    for manifest in catalogue.of(cluster).skip(keep) {
        let id = &manifest.id;
        if Some(id.as_str()) == made || notices::is_in_use(store, id).await? {
            continue;
        }
        store.delete(&Manifest::path(id)).await?;
        removed.push(id.clone());
        // A restore that has begun just now has read the manifest, and needs only the rest.
        if !notices::is_in_use(store, id).await? {
            remove_lists(store, id).await?;
        }
    }
    sweep(store).await?;
    notices::remove_settled(store).await
}

/// Removes the objects that no backup uses.
async fn sweep(store: &Store) -> anyhow::Result<()> {
    let catalogue = Catalogue::read(store).await?;
    if let Some((id, why)) = catalogue.unreadable.first() {
        bail!(
            "no objects are removed, for nobody knows which are in use: {why}; if you give up the backup {id}, \
             delete its folder"
        );
    }
    for id in &catalogue.unfinished {
        if notices::is_in_use(store, id).await? {
            return Ok(()); // its objects are in use, though no manifest says so
        }
        let lists = lists_of(store, id).await?;
        if lists.iter().any(|list| list.age < SETTLED) && !Mistake::PurgedBesideBackup.is_made() {
            // If each night's first attempt fails, this happens every time, so people have to learn of it.
            if catalogue.backups.iter().any(|later| later.id > *id) {
                bail!(
                    "no objects are removed, for the earlier backup {id} may still be under way; if it has failed, delete its \
                     folder, or wait a day"
                );
            }
            return Ok(()); // it may be under way: the next backup removes what is left
        }
        remove_lists(store, id).await?;
    }
    let mut used = HashSet::new();
    for manifest in &catalogue.backups {
        for partition in 0..manifest.lists.len() {
            let path = PartitionList::path(&manifest.id, partition);
            let file = store.get(&path).await?.and_then(Result::ok);
            let Some(file) = file.filter(|file| manifest.has_list(partition, &file.content)) else {
                bail!(
                    "no objects are removed, for nobody knows which are in use: {path} is gone or damaged"
                );
            };
            let list: PartitionList = format::read(&path, &file.content)?;
            used.extend(list.objects().map(|object| object.name));
        }
    }
    let mut unused = store.files(OBJECTS).await?;
    unused.retain(|file| {
        let is_used = match ObjectName::try_from(file.name.clone()) {
            Ok(name) => used.contains(&name),
            Err(_) => !is_unfinished(&file.name),
        };
        file.age >= SETTLED && !is_used
    });
    for files in unused.chunks(DELETES_PER_LOOK) {
        if !notices::deleting(store, files, delete_if_alone(store, &catalogue, files)).await? {
            break; // the next backup removes what is left
        }
    }
    Ok(())
}

/// Deletes objects, unless another backup may count on them. Returns whether it has.
async fn delete_if_alone(
    store: &Store,
    seen: &Catalogue,
    objects: &[Found],
) -> anyhow::Result<bool> {
    for id in store.folders(BACKUPS).await? {
        // The lists of unfinished backups were removed. If one has any now, it is under way after all.
        let is_another = if seen.unfinished.contains(&id) {
            !lists_of(store, &id).await?.is_empty()
        } else {
            seen.ids().all(|it| it != id.as_str())
        };
        if is_another {
            return Ok(false);
        }
    }
    let delete = async |file: &Found| store.delete(&format!("{OBJECTS}/{}", file.name)).await;
    for deleted in join_all(objects.iter().map(delete)).await {
        deleted?;
    }
    Ok(true)
}

/// Returns the lists of a backup, also the unfinished ones, but no files of others.
async fn lists_of(store: &Store, id: &str) -> anyhow::Result<Vec<Found>> {
    let mut files = store.files(&PartitionList::folder(id)).await?;
    files.retain(|file| {
        let number = file.name.strip_suffix(".json");
        number.is_some_and(|it| it.parse::<usize>().is_ok()) || is_unfinished(&file.name)
    });
    Ok(files)
}

async fn remove_lists(store: &Store, id: &str) -> anyhow::Result<()> {
    let folder = PartitionList::folder(id);
    for list in lists_of(store, id).await? {
        store.delete(&format!("{folder}/{}", list.name)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use bytes::Bytes;
    use futures::future::LocalBoxFuture;
    use uuid::Uuid;

    use super::*;
    use crate::encryption::Keys;
    use crate::format::{Object, Page};
    use crate::memory::Memory;
    use crate::rate::Rate;
    use crate::reading::Reading;
    use crate::store::{Files, UNFINISHED};

    /// Returns the origin with this name, and the id that all have here.
    fn cluster(name: &str) -> Origin {
        let (id, name) = (Uuid::from_u128(1), name.to_owned());
        Origin { id, name }
    }

    async fn put_object(store: &Store, content: &'static str) -> Object {
        let name = ObjectName::of(content.as_bytes());
        store.put(&name.path(), content.into()).await.unwrap();
        Object {
            name,
            bytes: 1,
            records: 1,
        }
    }

    /// Stores a backup with these objects.
    async fn put_backup(store: &Store, id: &str, objects: &[&Object]) {
        let page = Page {
            slices: 0..4096,
            sum: None,
            keys: [].into(),
            objects: objects.iter().map(|object| (*object).clone()).collect(),
        };
        let list = PartitionList::new(cluster(""), 0, vec![page]);
        let list = Bytes::from(serde_json::to_vec(&list).unwrap());
        let mut manifest = Manifest::empty(id, cluster(""));
        manifest.lists = vec![ObjectName::of(&list)];
        store.put(&PartitionList::path(id, 0), list).await.unwrap();
        let path = Manifest::path(id);
        store.put(&path, manifest.write().unwrap()).await.unwrap();
    }

    /// Returns a reading of all keyspaces of a backup.
    fn whole<'a>(store: &'a Store, manifest: &'a Manifest, rate: &'a Rate) -> Reading<'a> {
        Reading {
            store,
            manifest,
            keyspace: None,
            rate,
            watcher: &(),
        }
    }

    /// Removes older backups, which must succeed. Returns their names.
    async fn removed(store: &Store, keep: usize) -> Vec<String> {
        let removed = remove_older(store, &cluster(""), keep, None).await;
        assert!(removed.problem.is_none(), "{removed:?}");
        removed.ids
    }

    #[tokio::test]
    async fn a_copy_of_a_cluster_leaves_the_backups_of_the_original() {
        let memory = Memory::default();
        let store = Store::at(&memory);
        let names = [
            "",
            "shop/orders",
            "test/orders",
            "shop/orders",
            "test/orders",
        ];
        for (number, name) in names.into_iter().enumerate() {
            let manifest = Manifest::empty(&format!("t{number}"), cluster(name));
            let path = Manifest::path(&manifest.id);
            store.put(&path, manifest.write().unwrap()).await.unwrap();
        }
        let removed = remove_older(&store, &cluster("test/orders"), 2, None).await;
        assert!(removed.ids.is_empty(), "t0 may be the original's");
        let removed = remove_older(&store, &cluster("test/orders"), 1, None).await;
        assert_eq!(removed.ids, ["t2"]);
        let removed = remove_older(&store, &cluster(""), 0, None).await;
        assert_eq!(removed.ids, ["t0"]);
    }

    #[tokio::test]
    async fn old_backups_go_with_the_objects_that_they_alone_had() {
        let memory = Memory::default();
        let store = Store::at(&memory);
        let [alone, shared, new] = ["alone", "shared", "new"];
        let (alone, shared) = (
            put_object(&store, alone).await,
            put_object(&store, shared).await,
        );
        put_backup(&store, "t1", &[&alone, &shared]).await;
        put_backup(&store, "t2", &[&shared]).await;
        let half = format!("{OBJECTS}/0123456789abcdef{UNFINISHED}");
        store.put(&half, Bytes::new()).await.unwrap();
        memory.age(2 * SETTLED);
        let new = put_object(&store, new).await;
        let is_there = async |object: &Object| {
            let found = store.get(&object.name.path()).await;
            found.unwrap().is_some()
        };

        store
            .put(&PartitionList::path("t3", 0), Bytes::new())
            .await
            .unwrap();
        assert_eq!(removed(&store, 1).await, ["t1"]);
        assert!(is_there(&alone).await, "a backup is under way");

        store.delete(&PartitionList::path("t3", 0)).await.unwrap();
        assert!(removed(&store, 1).await.is_empty());
        assert!(!is_there(&alone).await);
        assert!(store.get(&half).await.unwrap().is_none());
        assert!(is_there(&shared).await && is_there(&new).await);
        let left = Catalogue::read(&store).await.unwrap();
        assert_eq!((left.backups.len(), left.unfinished.len()), (1, 0));
    }

    #[tokio::test]
    async fn files_of_others_stay_and_keep_no_object() {
        let memory = Memory::default();
        let store = Store::at(&memory);
        let foreign = [
            "restores/customers.sql",
            "deletes/list",
            "backups/host/partitions/sda.sfdisk",
            "objects/photo.new",
        ];
        for path in foreign {
            store.put(path, Bytes::new()).await.unwrap();
        }
        let unused = put_object(&store, "unused").await;
        memory.age(2 * SETTLED);
        put_backup(&store, "t1", &[]).await;
        assert!(removed(&store, 1).await.is_empty());
        for path in foreign {
            assert!(store.get(path).await.unwrap().is_some(), "{path}");
        }
        assert!(store.get(&unused.name.path()).await.unwrap().is_none());
    }

    #[tokio::test]
    async fn a_backup_does_not_remove_itself_for_one_with_a_later_name() {
        let store = Store::at(&Memory::default());
        for id in ["t1", "t3", "t2"] {
            put_backup(&store, id, &[]).await;
        }
        let removed = remove_older(&store, &cluster(""), 1, Some("t2")).await;
        assert_eq!(removed.ids, ["t1"]);
    }

    /// A place in memory that takes time, as a bucket does.
    #[derive(Debug, Default)]
    struct Distant {
        memory: Memory,
        /// Object of a backup that is made just when the objects are listed.
        overtaking: Option<Object>,
        /// Number of round trips that were made one after the other for deletes.
        round_trips: AtomicUsize,
        /// Number of lists that are still to arrive spoilt.
        spoilt_lists: AtomicUsize,
    }

    type Answer<'a, T> = LocalBoxFuture<'a, anyhow::Result<T>>;

    impl Files for Distant {
        fn put<'a>(&'a self, name: &'a str, content: Bytes) -> Answer<'a, ()> {
            self.memory.put(name, content)
        }

        fn get<'a>(&'a self, name: &'a str) -> Answer<'a, Option<Bytes>> {
            let is_list = name.contains("/partitions/");
            if is_list && self.spoilt_lists.load(Ordering::Relaxed) > 0 {
                self.spoilt_lists.fetch_sub(1, Ordering::Relaxed);
                return Box::pin(async { Ok(Some("spoilt".into())) });
            }
            self.memory.get(name)
        }

        fn files<'a>(&'a self, folder: &'a str) -> Answer<'a, Vec<Found>> {
            Box::pin(async move {
                if let (OBJECTS, Some(object)) = (folder, &self.overtaking) {
                    put_backup(&Store::at(&self.memory), "t2", &[object]).await;
                }
                self.memory.files(folder).await
            })
        }

        fn folders<'a>(&'a self, folder: &'a str) -> Answer<'a, Vec<String>> {
            self.memory.folders(folder)
        }

        fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
            Box::pin(async move {
                let before = self.round_trips.load(Ordering::Relaxed);
                tokio::task::yield_now().await;
                self.round_trips.fetch_max(before + 1, Ordering::Relaxed);
                self.memory.delete(name).await
            })
        }
    }

    #[tokio::test]
    async fn a_backup_that_overtakes_a_sweep_keeps_its_objects() {
        let memory = Memory::default();
        let reused = put_object(&Store::at(&memory), "reused").await;
        let path = reused.name.path();
        memory.age(2 * SETTLED);
        let place = Distant {
            memory,
            overtaking: Some(reused),
            ..Distant::default()
        };
        let store = Store::new(Arc::new(place), Keys::default());
        put_backup(&store, "t1", &[]).await;
        assert!(removed(&store, 1).await.is_empty());
        assert!(store.get(&path).await.unwrap().is_some());
    }

    #[tokio::test]
    async fn a_sweep_does_not_take_a_round_trip_for_each_object() {
        let place = Arc::new(Distant::default());
        let store = Store::new(place.clone(), Keys::default());
        for number in 0..200_u8 {
            let path = ObjectName::of(&[number][..]).path();
            store.put(&path, Bytes::new()).await.unwrap();
        }
        place.memory.age(2 * SETTLED);
        put_backup(&store, "t1", &[]).await;
        assert!(removed(&store, 1).await.is_empty());
        assert!(store.files(OBJECTS).await.unwrap().is_empty());
        let round_trips = place.round_trips.load(Ordering::Relaxed);
        assert!(round_trips <= 50, "{round_trips} for 200 objects");
    }

    #[tokio::test]
    async fn a_failed_attempt_that_keeps_all_objects_is_named() {
        let store = Store::at(&Memory::default());
        let of_attempt = PartitionList::path("t1", 0);
        store.put(&of_attempt, Bytes::new()).await.unwrap();
        put_backup(&store, "t2", &[]).await;
        let removed = remove_older(&store, &cluster(""), 1, None).await;
        assert!(removed.problem.unwrap().to_string().contains("backup t1"));
    }

    #[tokio::test]
    async fn a_copy_of_a_backup_under_another_name_pushes_out_nothing() {
        let store = Store::at(&Memory::default());
        put_backup(&store, "t1", &[]).await;
        put_backup(&store, "t2", &[]).await;
        let copy = store
            .get(&Manifest::path("t1"))
            .await
            .unwrap()
            .unwrap()
            .unwrap();
        store.put(&Manifest::path("x"), copy.content).await.unwrap();
        let removed = remove_older(&store, &cluster(""), 1, None).await;
        assert_eq!(removed.ids, ["t1"]);
        let problem = removed.problem.unwrap().to_string();
        assert!(problem.contains("belongs to the backup t1"), "{problem}");
    }

    #[tokio::test]
    async fn no_object_is_removed_by_a_damaged_list() {
        let memory = Memory::default();
        let store = Store::at(&memory);
        let used = put_object(&store, "used").await;
        put_backup(&store, "t1", &[&used]).await;
        let path = PartitionList::path("t1", 0);
        let list = store.get(&path).await.unwrap().unwrap().unwrap().content;
        let other = String::from(ObjectName::of(b"other"));
        let damaged = String::from_utf8_lossy(&list).replace(&String::from(used.name), &other);
        store.put(&path, damaged.into()).await.unwrap();
        memory.age(2 * SETTLED);
        let removed = remove_older(&store, &cluster(""), 1, None).await;
        assert!(removed.problem.is_some());
        assert!(store.get(&used.name.path()).await.unwrap().is_some());
    }

    #[tokio::test]
    async fn a_backup_that_is_removed_while_it_is_read_does_not_count_as_damaged() {
        let store = Store::at(&Memory::default());
        let object = put_object(&store, "no keys").await;
        put_backup(&store, "t1", &[&object]).await;
        let catalogue = Catalogue::read(&store).await.unwrap();
        let rate = Rate::new(None);
        let reading = whole(&store, &catalogue.backups[0], &rate);
        let damaged = reading.each("verified", async |_| Ok(())).await;
        assert_eq!(damaged.unwrap().len(), 1, "damage in a backup that is kept");
        put_backup(&store, "t2", &[]).await;
        assert_eq!(removed(&store, 1).await, ["t1"]);
        let said = reading.each("verified", async |_| Ok(())).await;
        let said = said.unwrap_err().to_string();
        assert!(said.contains("t1 was removed while it was read"), "{said}");
    }

    #[tokio::test]
    async fn a_list_that_arrives_spoilt_hides_no_damaged_object() {
        let place = Distant {
            spoilt_lists: 1.into(),
            ..Distant::default()
        };
        let store = Store::new(Arc::new(place), Keys::default());
        let object = put_object(&store, "no keys").await;
        put_backup(&store, "t1", &[&object]).await;
        let catalogue = Catalogue::read(&store).await.unwrap();
        let rate = Rate::new(None);
        let reading = whole(&store, &catalogue.backups[0], &rate);
        reading.before_sealing().await.unwrap_err();
        let kept = store.get(&object.name.path()).await.unwrap();
        assert!(kept.is_some(), "it was read only once");
    }
}

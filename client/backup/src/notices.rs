//! Notices: small files by which the commands that use a place at the same time learn of each other.
//!
//! Each side writes first and looks then, so at least one of two sees the other. The place needs no conditional writes.
//!
//! | one side | the other side |
//! |---|---|
//! | a sweep posts the objects that it will delete, and looks for new backups | a backup writes its lists, and looks for such notices |
//! | a restore or `verify` posts its backup, and looks for the manifest | `--keep` deletes the manifest, and looks for such notices before it deletes the rest |
//!
//! Invariants: a notice is never changed, and counts only until it is [`SETTLED`]. So a command that is killed needs
//! nobody to clean up, and clocks may differ by hours. Waits are measured by the clock of the one who waits.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use crate::clock;
use crate::format::{Manifest, ObjectName};
use crate::nodes::PAUSE;
use crate::reading::Reading;
use crate::store::{Found, Store, is_random, is_unfinished};
use crate::watcher::Watcher;

/// Time after which no backup is still in progress, and no notice counts.
pub(crate) const SETTLED: Duration = Duration::from_hours(24);

/// Name of the folder with the notices of sweeps. Each has the names of some objects, one in a line.
const DELETES: &str = "deletes";

/// Time after which a sweep gives up the deletes of a notice. Backups wait twice as long, for requests on their way.
const LONGEST_DELETES: Duration = Duration::from_mins(5);

/// Name of the folder with the notices of restores and of `verify`. They are empty, and named after their backup.
const RESTORES: &str = "restores";

/// Time after which a restore posts its next notice.
const RENEWAL: Duration = Duration::from_hours(1);

impl Reading<'_> {
    /// Runs `work`, and keeps the backup from being removed until a day after its last notice.
    ///
    /// The notices stay, because a restore is often continued, or followed by another one of the same backup. If the place
    /// takes none, this warns and goes on.
    pub async fn keeping<T>(
        &self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        self.announced(work, &mut Vec::new()).await
    }

    /// Runs `work` like [`Self::keeping`], but keeps the backup only until the work has ended.
    ///
    /// Otherwise somebody who verifies each backup would keep all those of a day.
    pub async fn keeping_meanwhile<T>(
        &self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let mut posted = Vec::new();
        let done = self.announced(work, &mut posted).await;
        for path in posted {
            let _ = self.store.delete(&path).await; // one that stays counts only for a day
        }
        done
    }

    /// Runs `work` under notices that name the backup. Adds their paths to `posted`.
    async fn announced<T>(
        &self,
        work: impl Future<Output = anyhow::Result<T>>,
        posted: &mut Vec<String>,
    ) -> anyhow::Result<T> {
        let id = &self.manifest.id;
        posted.extend(self.announce().await);
        let is_there = self.store.get(&Manifest::path(id)).await?.is_some();
        ensure!(is_there, "the backup {id} has just been removed");
        let renew = async {
            loop {
                sleep(RENEWAL).await;
                posted.extend(self.announce().await);
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            never = renew => never,
        }
    }

    /// Posts a notice that names the backup, and returns its path. Warns if the place takes none.
    async fn announce(&self) -> Option<String> {
        let id = &self.manifest.id;
        let posted = post(self.store, RESTORES, id, Bytes::new()).await;
        if let Err(error) = &posted {
            self.watcher.say(&format!(
                "warning: a backup with --keep may remove {id} while it is read, for that can't be noted in the \
                 backup location: {error:#}"
            ));
        }
        posted.ok()
    }
}

/// Returns whether a restore or `verify` needs a backup.
pub(crate) async fn is_in_use(store: &Store, id: &str) -> anyhow::Result<bool> {
    let notices = current(store, RESTORES).await?;
    Ok(notices.iter().any(|name| name.starts_with(id)))
}

/// Runs `delete` under a notice that names these objects. It has to look for new backups before it deletes any.
pub(crate) async fn deleting<T>(
    store: &Store,
    objects: &[Found],
    delete: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let names: Vec<&str> = objects.iter().map(|file| file.name.as_str()).collect();
    let path = post(store, DELETES, "objects", names.join("\n").into()).await?;
    // After a failure the notice stays: the request may still have its effect.
    let done = timeout(LONGEST_DELETES, delete).await;
    let done = done.context("the backup location takes too long to delete objects")??;
    store.delete(&path).await?;
    Ok(done)
}

/// Waits until no sweep deletes objects that a backup needs. Its lists must be written, so that no further one begins.
pub(crate) async fn wait_for_deletes(
    store: &Store,
    is_needed: impl Fn(&ObjectName) -> bool,
    watcher: &dyn Watcher,
) -> anyhow::Result<()> {
    let spares_all = |notice: &[u8]| {
        let text = String::from_utf8_lossy(notice);
        let mut names = text
            .lines()
            .map(|line| ObjectName::try_from(line.to_owned()));
        !names.any(|name| name.is_ok_and(|name| is_needed(&name)))
    };
    let since = clock::now();
    for name in current(store, DELETES).await? {
        let path = format!("{DELETES}/{name}");
        let notice = store.get(&path).await?;
        // A notice that can't be opened may name any object.
        if notice.is_none_or(|notice| notice.is_ok_and(|notice| spares_all(&notice.content))) {
            continue;
        }
        watcher.say("waiting for another backup, whose --keep removes files that this one needs");
        while since.elapsed() < 2 * LONGEST_DELETES && store.get(&path).await?.is_some() {
            sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// Removes the notices that don't count any more.
pub(crate) async fn remove_settled(store: &Store) -> anyhow::Result<()> {
    for folder in [DELETES, RESTORES] {
        for notice in store.files(folder).await? {
            if notice.age >= SETTLED && (is_notice(&notice.name) || is_unfinished(&notice.name)) {
                store.delete(&format!("{folder}/{}", notice.name)).await?;
            }
        }
    }
    Ok(())
}

/// Writes a notice under a new name that begins with `subject`. Returns its path.
async fn post(
    store: &Store,
    folder: &str,
    subject: &str,
    content: Bytes,
) -> anyhow::Result<String> {
    let path = format!(
        "{folder}/{subject}-{:016x}",
        u64::from_le_bytes(clock::random())
    );
    store.put(&path, content).await?;
    Ok(path)
}

/// Returns whether a file has a name as [`post`] gives it. The place may have files of others, too.
fn is_notice(name: &str) -> bool {
    name.rsplit_once('-').is_some_and(|(_, end)| is_random(end))
}

/// Returns the names of the notices in a folder that count.
///
/// An unfinished one does not: its writer has yet to look for the other side, or was killed.
async fn current(store: &Store, folder: &str) -> anyhow::Result<Vec<String>> {
    let notices = store.files(folder).await?.into_iter();
    let notices = notices.filter(|notice| notice.age < SETTLED && is_notice(&notice.name));
    Ok(notices.map(|notice| notice.name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Memory;

    #[tokio::test(start_paused = true)]
    async fn a_killed_sweep_holds_up_only_backups_with_its_objects_and_not_for_ever() {
        let memory = Memory::default();
        let store = Store::at(&memory);
        let name = String::from(ObjectName::of(b"unused"));
        post(&store, DELETES, "objects", name.into()).await.unwrap();
        let waits = async |is_needed: bool| {
            let since = clock::now();
            wait_for_deletes(&store, |_| is_needed, &()).await.unwrap();
            since.elapsed()
        };
        assert_eq!(waits(false).await, Duration::ZERO);
        assert!(waits(true).await > LONGEST_DELETES);
        memory.age(SETTLED);
        assert_eq!(waits(true).await, Duration::ZERO);
        remove_settled(&store).await.unwrap();
        assert!(store.files(DELETES).await.unwrap().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_notice_that_was_never_finished_holds_up_nobody() {
        use crate::encryption::Keys;
        use crate::store::{Files as _, UNFINISHED};

        let memory = Memory::default();
        let keys = Keys::parse("AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=").unwrap();
        let store = Store::new(std::sync::Arc::new(memory.clone()), keys);
        let half = format!("{DELETES}/0123456789abcdef{UNFINISHED}");
        memory.put(&half, Bytes::new()).await.unwrap();
        let since = clock::now();
        wait_for_deletes(&store, |_| true, &()).await.unwrap();
        assert_eq!(since.elapsed(), Duration::ZERO);
        memory.age(SETTLED);
        remove_settled(&store).await.unwrap();
        assert!(store.files(DELETES).await.unwrap().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_restore_keeps_its_backup_however_long_it_takes_and_not_for_ever() {
        let memory = Memory::default();
        let store = Store::at(&memory);
        let reading = Reading {
            store: &store,
            manifest: &Manifest::empty("t1", uuid::Uuid::nil()),
            keyspace: None,
            rate: &crate::rate::Rate::new(None),
            watcher: &(),
        };
        let gone = reading.keeping(async { anyhow::Ok(()) }).await;
        assert!(gone.is_err(), "it has no manifest");
        store
            .put(&Manifest::path("t1"), Bytes::new())
            .await
            .unwrap();
        let long = async {
            memory.age(SETTLED);
            sleep(2 * RENEWAL).await;
            is_in_use(&store, "t1").await
        };
        assert!(reading.keeping(long).await.unwrap());
        assert!(!is_in_use(&store, "t2").await.unwrap());
        memory.age(SETTLED);
        assert!(!is_in_use(&store, "t1").await.unwrap());
    }
}

//! Backups in a folder of this machine or of a shared disk.

use std::fs::{self, DirEntry, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use annulus_backup::{BACKUPS, Files, Found, UNFINISHED};
use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use rand::Rng as _;
use tokio::time::timeout;

use crate::clock;
use crate::disk::{self, unless_missing};

/// Time without an answer after which a disk is given up. A shared one whose server is gone would never fail.
const LONGEST_SILENCE: Duration = Duration::from_mins(15);

/// A place for backups in a folder.
#[derive(Debug, Clone)]
pub(super) struct Folder(pub(super) PathBuf);

impl Files for Folder {
    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        let (root, path) = (self.0.clone(), self.0.join(name));
        Box::pin(off_runtime(move || {
            let folder = path.parent().unwrap_or(Path::new("."));
            make(&root, folder).with_context(|| format!("make {}", folder.display()))?;
            // A random name, because two backups may write the same object at the same time.
            let half = format!("{:016x}{UNFINISHED}", clock::random().next_u64());
            disk::replace_by(&folder.join(half), &path, &content)
        }))
    }

    fn get<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, anyhow::Result<Option<Bytes>>> {
        let path = self.0.join(name);
        Box::pin(off_runtime(move || Ok(disk::read(&path)?.map(Bytes::from))))
    }

    fn files<'a>(&'a self, folder: &'a str) -> LocalBoxFuture<'a, anyhow::Result<Vec<Found>>> {
        Box::pin(async move {
            let now = clock::wall();
            self.look(folder, move |entry| file(entry, now)).await
        })
    }

    fn folders<'a>(&'a self, folder: &'a str) -> LocalBoxFuture<'a, anyhow::Result<Vec<String>>> {
        Box::pin(self.look(folder, name_of_folder))
    }

    fn delete<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        let (root, path) = (self.0.clone(), self.0.join(name));
        Box::pin(off_runtime(move || {
            disk::remove(&path)?;
            let folders = path.ancestors().skip(1);
            for folder in folders.take_while(|folder| *folder != root) {
                if fs::remove_dir(folder).is_err() {
                    break; // something is in it
                }
            }
            Ok(())
        }))
    }

    fn check_exists(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        let root = self.0.clone();
        Box::pin(off_runtime(move || {
            fs::metadata(&root).with_context(|| format!("look into {}", root.display()))?;
            Ok(())
        }))
    }
}

impl Folder {
    async fn look<T: Send + 'static>(
        &self,
        folder: &str,
        found: impl Fn(&DirEntry) -> io::Result<Option<T>> + Send + 'static,
    ) -> anyhow::Result<Vec<T>> {
        let path = self.0.join(folder);
        // A folder with millions of files may take long, so each of them counts as an answer.
        let has_answered = Arc::new(AtomicBool::new(false));
        let answers = has_answered.clone();
        let found = move |entry: &DirEntry| {
            answers.store(true, Ordering::Relaxed);
            found(entry)
        };
        let look =
            move || entries(&path, found).with_context(|| format!("look into {}", path.display()));
        while_answering(look, || has_answered.swap(false, Ordering::Relaxed)).await
    }
}

/// Makes a folder durably unless it exists. A new one beside the backups gets their owner, where that is allowed.
///
/// Only root can restore the backups of another user, and their `--keep` has to read and remove the notices of that.
fn make(root: &Path, folder: &Path) -> io::Result<()> {
    let is_new_at_top = folder.parent() == Some(root) && !folder.exists();
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    let missing: Vec<&Path> = folder.ancestors().take_while(is_missing).collect();
    fs::create_dir_all(folder)?;
    if is_new_at_top && let Ok(backups) = fs::metadata(root.join(BACKUPS)) {
        let _ = lchown(folder, Some(backups.uid()), None); // only root may give files away
    }
    for made in missing {
        File::open(made.join(".."))?.sync_all()?; // the name of a folder is stored in its parent
    }
    Ok(())
}

/// Applies `found` to the entries of a folder and returns its results. A folder that does not exist has no entries.
fn entries<T>(
    path: &Path,
    found: impl Fn(&DirEntry) -> io::Result<Option<T>>,
) -> io::Result<Vec<T>> {
    let Some(entries) = unless_missing(fs::read_dir(path))? else {
        return Ok(Vec::new());
    };
    let mut all = Vec::new();
    for entry in entries {
        all.extend(unless_missing(found(&entry?))?.flatten()); // it may have gone away meanwhile
    }
    Ok(all)
}

fn file(entry: &DirEntry, now: SystemTime) -> io::Result<Option<Found>> {
    let metadata = entry.metadata()?;
    let written = metadata.modified()?;
    Ok(metadata.is_file().then(|| Found {
        name: entry.file_name().to_string_lossy().into_owned(),
        bytes: metadata.len(),
        age: now.duration_since(written).unwrap_or_default(),
    }))
}

fn name_of_folder(entry: &DirEntry) -> io::Result<Option<String>> {
    let name = entry.file_name().to_string_lossy().into_owned();
    Ok(entry.file_type()?.is_dir().then_some(name))
}

async fn off_runtime<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    while_answering(work, || false).await
}

/// Runs work on a thread, and fails if the disk is silent for too long. `has_answered`: since it was last called.
async fn while_answering<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
    has_answered: impl Fn() -> bool,
) -> anyhow::Result<T> {
    let mut working = tokio::task::spawn_blocking(work);
    loop {
        if let Ok(done) = timeout(LONGEST_SILENCE, &mut working).await {
            return done?;
        }
        ensure!(
            has_answered(),
            "the disk with the backups has not answered for {} minutes: check it, and run the command again",
            LONGEST_SILENCE.as_secs() / 60
        );
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::chown;
    use std::process::Command;

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_restore_by_root_leaves_no_folder_that_is_closed_to_backups() {
        const MAKER: u32 = 4711;
        let place = tempfile::tempdir().unwrap();
        let backups = place.path().join("backups");
        fs::create_dir(&backups).unwrap();
        if chown(&backups, Some(MAKER), None).is_err() {
            return; // only root can read the backups of another user
        }
        let folder = Folder(place.path().to_owned());
        folder.put("restores/t1-1", Bytes::new()).await.unwrap();
        let made = fs::metadata(place.path().join("restores")).unwrap();
        assert_eq!(made.uid(), MAKER);
    }

    #[tokio::test(start_paused = true)]
    async fn a_disk_that_never_answers_is_given_up() {
        let place = tempfile::tempdir().unwrap();
        let pipe = place.path().join("silent");
        assert!(
            Command::new("mkfifo")
                .arg(&pipe)
                .status()
                .unwrap()
                .success()
        );
        let folder = Folder(place.path().to_owned());
        let mut read = folder.get("silent");
        assert!((&mut read).now_or_never().is_none());
        tokio::time::advance(std::time::Duration::from_secs(3600)).await;
        tokio::task::yield_now().await;
        let ended = read.now_or_never();
        fs::write(&pipe, "").unwrap(); // ends the thread that reads
        let said = format!("{:#}", ended.expect("it still waits").unwrap_err());
        assert!(said.contains("has not answered"), "{said}");
    }
}

//! Ensures that only one `annulus dev` runs per directory. The lock is a kernel lock on an open file, so it ends with
//! the process in any case and never becomes stale.

use std::fs::{File, Metadata, OpenOptions, TryLockError};
use std::io::{ErrorKind, Read, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

/// File lock that is held while the ring runs.
#[derive(Debug)]
pub(crate) struct Lock {
    file: File,
    path: PathBuf,
}

impl Lock {
    /// Takes the lock. If it is taken, fails with the holder's process id.
    pub(crate) fn take(path: &Path) -> anyhow::Result<Self> {
        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)
            .with_context(|| format!("open {}", path.display()))?;
        let locked = file.try_lock();
        let mut holder = Vec::new();
        file.read_to_end(&mut holder)
            .with_context(|| format!("read {}", path.display()))?;
        let holder = String::from_utf8_lossy(&holder);
        // After a crash of the machine, a file may hold zeros.
        let is_own = |it: char| it.is_ascii_digit() || matches!(it, '\n' | '\0');
        match locked {
            Ok(()) if holder.chars().all(is_own) => {}
            Ok(()) => bail!(
                "{} is not a local ring's, and would be replaced; give another --data-dir",
                path.display()
            ),
            Err(TryLockError::WouldBlock) => {
                bail!(
                    "{} is in use by another `annulus dev` (process {}); stop it, \
                     or give another --data-dir",
                    path.parent().unwrap_or(path).display(),
                    holder.trim()
                );
            }
            Err(TryLockError::Error(error)) => {
                return Err(error).with_context(|| format!("lock {}", path.display()));
            }
        }
        file.set_len(0)?;
        file.rewind()?;
        writeln!(file, "{}", std::process::id())?;
        let path = path.to_owned();
        Ok(Self { file, path })
    }

    /// Fails if the file was deleted or moved: another ring can then take the directory.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let identify = |file: Metadata| (file.dev(), file.ino());
        let is_in_place = match self.path.metadata() {
            Ok(found) => identify(found) == identify(self.file.metadata()?),
            // Other errors don't tell whether it was moved.
            Err(error) => error.kind() != ErrorKind::NotFound,
        };
        if !is_in_place {
            let path = self.path.display();
            bail!("{path} was deleted or moved, perhaps with its directory, so the ring ends");
        }
        Ok(())
    }
}

/// Waits until no other command changes what the ring in a directory should be. Dropping the file ends the turn.
pub(super) fn take_turn(dir: &Path) -> anyhow::Result<File> {
    let turn = File::open(dir).and_then(|dir| dir.lock().map(|()| dir));
    turn.with_context(|| format!("lock {}", dir.display()))
}

/// Returns whether some process holds the lock.
pub(super) fn is_held(path: &Path) -> bool {
    let tried = File::open(path).map(|file| file.try_lock_shared());
    matches!(tried, Ok(Err(TryLockError::WouldBlock)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_ring_in_the_same_directory_is_refused_by_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let held = Lock::take(&path).unwrap();
        let message = Lock::take(&path).unwrap_err().to_string();
        assert!(
            message.contains(&std::process::id().to_string()),
            "{message}"
        );
        assert!(is_held(&path));
        drop(held);
        assert!(!is_held(&path));
        Lock::take(&path).unwrap();
    }

    #[test]
    fn what_a_dead_process_left_behind_is_no_lock() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        std::fs::write(&path, "4194304\n").unwrap();
        Lock::take(&path).unwrap();
    }
}

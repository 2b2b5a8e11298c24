//! A file that only takes up space. It is deleted when the disk is full, so that deletes and compactions, which free
//! space, still find some.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use nix::fcntl::posix_fallocate;
use nix::sys::statvfs::statvfs;

const FILE: &str = "reserve";

/// The reserve takes at most this fraction of the disk: one hundredth.
const DISK_PARTS: u64 = 100;

/// The errors of a full disk. On CephFS and ZFS, the size of a volume is a quota.
const FULL: [io::ErrorKind; 2] = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];

/// The reserve file.
#[derive(Debug)]
pub(super) struct Reserve {
    path: PathBuf,
    bytes: u64,
    /// Whether the last attempt to create the file has failed.
    has_failed: AtomicBool,
}

impl Reserve {
    /// Describes a reserve of this size, or smaller on a small disk. The file is not created yet.
    pub(super) fn in_directory(directory: &Path, bytes: u64) -> Self {
        let most = statvfs(directory).map_or(bytes, |disk| {
            disk.blocks().saturating_mul(disk.fragment_size()) / DISK_PARTS
        });
        Self {
            path: directory.join(FILE),
            bytes: bytes.min(most),
            has_failed: AtomicBool::new(false),
        }
    }

    pub(super) fn is_made(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|file| file.len() == self.bytes)
    }

    /// Creates the file, if it does not exist. Blocks, on some file systems until every block is written.
    ///
    /// A failure is only logged, because nothing depends on the reserve; and only the first one in a row.
    pub(super) fn make(&self) {
        if self.bytes == 0 || self.is_made() {
            return;
        }
        let made = self.allocate();
        let had_failed = self.has_failed.swap(made.is_err(), Ordering::Relaxed);
        if let Err(error) = made {
            let _ = fs::remove_file(&self.path); // there may be none
            if !had_failed {
                tracing::warn!(path = %self.path.display(), %error, "no reserve file");
            }
        }
    }

    fn allocate(&self) -> io::Result<()> {
        let file = File::create(&self.path)?;
        let bytes = i64::try_from(self.bytes).map_err(io::Error::other)?;
        posix_fallocate(&file, 0, bytes)?;
        Ok(())
    }

    /// Deletes the file, if it exists.
    pub(super) fn give_up(&self) {
        delete(&self.path);
    }
}

/// Writes a small file that the node can't start without. If the disk is full, this deletes the directory's reserve
/// file and tries again.
pub(super) fn write_with_reserve(
    directory: &Path,
    write: impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    match write() {
        Err(error) if FULL.contains(&error.kind()) => {
            delete(&directory.join(FILE));
            write()
        }
        written => written,
    }
}

fn delete(reserve: &Path) {
    match fs::remove_file(reserve) {
        Ok(()) => {
            tracing::warn!(path = %reserve.display(), "the disk is full: reserve given up");
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(%error, "the reserve can't be given up"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_makes_room_only_for_what_finds_none() {
        let directory = tempfile::tempdir().unwrap();
        let reserve = directory.path().join(FILE);
        fs::write(&reserve, "reserve").unwrap();
        let write = |failure: io::ErrorKind| {
            write_with_reserve(directory.path(), || {
                if reserve.exists() {
                    Err(failure.into())
                } else {
                    Ok(())
                }
            })
        };
        assert!(write(io::ErrorKind::PermissionDenied).is_err());
        assert!(reserve.exists());
        assert!(write(io::ErrorKind::StorageFull).is_ok());
        assert!(!reserve.exists());
    }

    #[test]
    fn the_reserve_makes_room_within_a_quota() {
        let directory = tempfile::tempdir().unwrap();
        let reserve = directory.path().join(FILE);
        fs::write(&reserve, "reserve").unwrap();
        let written = write_with_reserve(directory.path(), || {
            if reserve.exists() {
                Err(io::Error::from_raw_os_error(nix::libc::EDQUOT))
            } else {
                Ok(())
            }
        });
        written.unwrap();
    }
}

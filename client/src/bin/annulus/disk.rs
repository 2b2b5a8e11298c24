//! Reads, removes and atomically replaces files, with errors that name them. A missing file is no error.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::Context as _;

/// Turns the error that a file or folder does not exist into `None`.
pub(crate) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Reads a file; `None` if it does not exist.
pub(crate) fn read(path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    unless_missing(fs::read(path)).with_context(|| format!("read {}", path.display()))
}

/// Reads a small text file; `None` if it does not exist.
pub(crate) fn read_text(path: &Path) -> anyhow::Result<Option<String>> {
    unless_missing(fs::read_to_string(path)).with_context(|| format!("read {}", path.display()))
}

/// Removes a file if it exists.
pub(crate) fn remove(path: &Path) -> anyhow::Result<()> {
    unless_missing(fs::remove_file(path)).with_context(|| format!("remove {}", path.display()))?;
    Ok(())
}

/// Replaces a file's content atomically, by writing `temporary` first and renaming it. Nothing else may write
/// `temporary` meanwhile; on failure it is removed.
pub(crate) fn replace_by(temporary: &Path, path: &Path, content: &[u8]) -> anyhow::Result<()> {
    let write = || {
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(temporary)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(temporary, path)?;
        File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
    };
    let written = write();
    if written.is_err() {
        let _ = fs::remove_file(temporary); // what is left of it takes room, if nothing worse
    }
    written.with_context(|| format!("write {}", path.display()))
}

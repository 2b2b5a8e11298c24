//! Records what happens as JSON lines, for the checker to read at the end of the run or later.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};

use annulus_checker::{KeyName, OperationId, Record, json_lines};
use anyhow::{Context as _, Result};
use parking_lot::Mutex;

/// A recording that is being written.
#[derive(Debug)]
pub(crate) struct Recording {
    path: PathBuf,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    writer: json_lines::Writer<BufWriter<File>>,
    /// First error while writing.
    failed: Option<std::io::Error>,
    operations: u64,
    keys: BTreeSet<KeyName>,
}

impl Recording {
    /// Starts a recording in a new file in `dir`.
    pub(crate) fn begin(dir: &Path) -> Result<Self> {
        let path = dir.join("history.jsonl");
        let file = File::create(&path).with_context(|| format!("make {}", path.display()))?;
        let writer = json_lines::Writer::new(BufWriter::new(file)).context("write the history")?;
        Ok(Self {
            path,
            inner: Mutex::new(Inner {
                writer,
                failed: None,
                operations: 0,
                keys: BTreeSet::new(),
            }),
        })
    }

    /// Returns the path of the file.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the number for the next operation.
    pub(crate) fn number(&self) -> OperationId {
        let mut inner = self.inner.lock();
        inner.operations += 1;
        OperationId(inner.operations)
    }

    /// Notes that clients use a key.
    pub(crate) fn uses(&self, key: &KeyName) {
        let mut inner = self.inner.lock();
        if !inner.keys.contains(key) {
            inner.keys.insert(key.clone());
        }
    }

    /// Returns all keys that clients have used.
    pub(crate) fn keys(&self) -> Vec<KeyName> {
        self.inner.lock().keys.iter().cloned().collect()
    }

    /// Adds a record.
    pub(crate) fn add(&self, record: &Record) {
        let mut inner = self.inner.lock();
        if let Err(error) = inner.writer.write(record) {
            inner.failed.get_or_insert(error);
        }
    }

    /// Flushes the file. Fails if any write has failed.
    pub(crate) fn flush(&self) -> Result<()> {
        let mut inner = self.inner.lock();
        let failed = inner.failed.take().map_or(Ok(()), Err);
        let flushed = failed.and_then(|()| inner.writer.flush());
        flushed.with_context(|| format!("write {}", self.path.display()))
    }
}

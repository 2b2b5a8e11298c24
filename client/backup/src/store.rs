//! Storage for backups: named files, written atomically.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::LocalBoxFuture;

use crate::clock;
use crate::encryption::{Closed, Keys, Opened};

/// Suffix of files that are being written, or whose writing was interrupted.
pub const UNFINISHED: &str = ".new";

/// Returns whether a file is one whose writing is under way or was interrupted: a random name, and [`UNFINISHED`].
pub(crate) fn is_unfinished(name: &str) -> bool {
    name.strip_suffix(UNFINISHED).is_some_and(is_random)
}

/// Returns whether a text has the form of the random part of a name: 16 hexadecimal digits.
pub(crate) fn is_random(text: &str) -> bool {
    text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Where the files of backups are, such as a folder or a bucket. Names are paths with `/`.
pub trait Files: fmt::Debug + Send + Sync {
    /// Writes a file as a whole or not at all. It is stored durably when this returns.
    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> LocalBoxFuture<'a, anyhow::Result<()>>;

    /// Reads a file; `None` where there is none.
    fn get<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, anyhow::Result<Option<Bytes>>>;

    /// Returns the files in a folder, in no particular order.
    fn files<'a>(&'a self, folder: &'a str) -> LocalBoxFuture<'a, anyhow::Result<Vec<Found>>>;

    /// Returns the names of the folders in a folder, in no particular order.
    fn folders<'a>(&'a self, folder: &'a str) -> LocalBoxFuture<'a, anyhow::Result<Vec<String>>>;

    /// Removes a file if it exists, and folders that are empty afterwards.
    fn delete<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, anyhow::Result<()>>;

    /// Fails if the place does not exist. The other calls may take such a place for an empty one.
    fn check_exists(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

/// A file in the store.
#[derive(Debug)]
pub struct Found {
    /// Name of the file without its folder.
    pub name: String,
    /// Size of the file.
    pub bytes: u64,
    /// Time since the file was written.
    pub age: Duration,
}

/// A place for backups, with the keys of its files. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Store {
    files: Arc<dyn Files>,
    keys: Keys,
}

/// What reading a file gives: `None` if there is none, or why it can't be opened.
pub(crate) type Read = Option<Result<Opened, Closed>>;

impl Store {
    /// Creates a store whose files are encrypted with these keys, if there are any.
    pub fn new(files: Arc<dyn Files>, keys: Keys) -> Self {
        Self { files, keys }
    }

    /// Returns a store in memory, without encryption.
    #[cfg(test)]
    pub(crate) fn at(memory: &crate::memory::Memory) -> Self {
        Self::new(Arc::new(memory.clone()), Keys::default())
    }

    /// Returns the keys.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Writes a file, encrypted if there is a key. It is stored durably when this returns.
    pub(crate) async fn put(&self, name: &str, content: Bytes) -> anyhow::Result<()> {
        let file = self.keys.encrypt(name, content, &clock::random());
        self.files.put(name, file).await
    }

    /// Reads a file.
    pub(crate) async fn get(&self, name: &str) -> anyhow::Result<Read> {
        let file = self.files.get(name).await?;
        Ok(file.map(|file| self.keys.open(name, file)))
    }

    pub(crate) async fn files(&self, folder: &str) -> anyhow::Result<Vec<Found>> {
        self.files.files(folder).await
    }

    pub(crate) async fn folders(&self, folder: &str) -> anyhow::Result<Vec<String>> {
        self.files.folders(folder).await
    }

    pub(crate) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        self.files.delete(name).await
    }
}

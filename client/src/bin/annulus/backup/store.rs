//! Storage for backups: named files, written atomically.

use std::time::Duration;

use bytes::Bytes;

use super::bucket::Bucket;
use super::encryption::{Closed, Keys, Opened};
use super::folder::Folder;
use crate::clock;

/// A place for backups, with the keys of its files. Names in it are paths with `/`. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Store {
    files: Files,
    keys: Keys,
}

/// Where the files of a store are.
#[derive(Debug, Clone)]
pub(super) enum Files {
    Folder(Folder),
    Bucket(Bucket),
}

/// What reading a file gives: `None` if there is none, or why it can't be opened.
pub(super) type Read = Option<Result<Opened, Closed>>;

/// A file in the store.
#[derive(Debug)]
pub(super) struct Found {
    /// Name of the file without its folder.
    pub(super) name: String,
    pub(super) bytes: u64,
    /// Time since the file was written.
    pub(super) age: Duration,
}

impl Files {
    /// Parses a place: a folder, `file:///folder` or `s3://bucket/prefix`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if let Some(bucket) = text.strip_prefix("s3://") {
            return Bucket::open(bucket).map(Self::Bucket);
        }
        let path = text.strip_prefix("file://").unwrap_or(text);
        if path.is_empty() || path.contains("://") {
            let forms = "/mnt/backups, file:///mnt/backups or s3://bucket/prefix";
            return Err(format!("is no place for backups; write it as {forms}"));
        }
        Ok(Self::Folder(Folder(path.into())))
    }
}

impl Store {
    pub(super) fn new(files: Files, keys: Keys) -> Self {
        Self { files, keys }
    }

    /// Returns a store in a folder, without encryption.
    #[cfg(test)]
    pub(super) fn at(folder: &std::path::Path) -> Self {
        Self::new(Files::Folder(Folder(folder.into())), Keys::default())
    }

    pub(super) fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Writes a file, encrypted if there is a key. It is stored durably when this returns.
    pub(super) async fn put(&self, name: &str, content: Bytes) -> anyhow::Result<()> {
        let file = self.keys.encrypt(name, content, &clock::random_secret());
        match &self.files {
            Files::Folder(folder) => folder.put(name, file).await,
            Files::Bucket(bucket) => bucket.put(name, file).await,
        }
    }

    /// Reads a file.
    pub(super) async fn get(&self, name: &str) -> anyhow::Result<Read> {
        let file = match &self.files {
            Files::Folder(folder) => folder.get(name).await?,
            Files::Bucket(bucket) => bucket.get(name).await?,
        };
        Ok(file.map(|file| self.keys.open(name, file)))
    }

    /// Returns the files in a folder, in no particular order.
    pub(super) async fn files(&self, folder: &str) -> anyhow::Result<Vec<Found>> {
        match &self.files {
            Files::Folder(place) => place.files(folder).await,
            Files::Bucket(place) => place.files(folder).await,
        }
    }

    /// Returns the names of the folders in a folder, in no particular order.
    pub(super) async fn folders(&self, folder: &str) -> anyhow::Result<Vec<String>> {
        match &self.files {
            Files::Folder(place) => place.folders(folder).await,
            Files::Bucket(place) => place.folders(folder).await,
        }
    }

    /// Removes a file if it exists, and folders that are empty afterwards.
    pub(super) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        match &self.files {
            Files::Folder(folder) => folder.delete(name).await,
            Files::Bucket(bucket) => bucket.delete(name).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::memory::InMemory;
    use object_store::prefix::PrefixStore;

    use super::*;

    async fn keeps_files(files: Files) {
        let store = Store::new(files, Keys::default());
        assert!(store.get("a/b/c").await.unwrap().is_none());
        assert!(store.files("a/b").await.unwrap().is_empty());
        store.put("a/b/c", Bytes::from_static(b"x")).await.unwrap();
        store.put("a/d", Bytes::new()).await.unwrap();
        let read = store.get("a/b/c").await.unwrap().unwrap();
        assert_eq!(read.unwrap().content, "x");
        let found = store.files("a/b").await.unwrap();
        assert_eq!((found[0].name.as_str(), found[0].bytes), ("c", 1));
        assert!(found[0].age < Duration::from_secs(3600));
        assert_eq!(store.folders("a").await.unwrap(), ["b"]);
        store.delete("a/b/c").await.unwrap();
        store.delete("a/b/c").await.unwrap();
        assert!(store.folders("a").await.unwrap().is_empty());
        assert!(store.get("a/d").await.unwrap().is_some());
    }

    #[tokio::test]
    async fn folders_and_buckets_keep_files_alike() {
        let dir = tempfile::tempdir().unwrap();
        let folder = format!("file://{}", dir.path().display());
        keeps_files(Files::parse(&folder).unwrap()).await;
        let bucket = PrefixStore::new(InMemory::new(), "some/prefix");
        keeps_files(Files::Bucket(Bucket(Arc::new(bucket)))).await;
    }

    #[test]
    fn what_is_no_place_is_refused() {
        for bad in ["", "file://", "s3://", "s4://bucket", "https://host/x"] {
            assert!(Files::parse(bad).is_err(), "{bad}");
        }
    }
}

//! The arguments that say where backups are, and which keys open them.

use std::path::PathBuf;
use std::sync::Arc;

use annulus_backup::{Files, Keys, Store, VARIABLE};
use anyhow::Context as _;
use clap::ValueHint;

use super::bucket::Bucket;
use super::folder::Folder;
use crate::exit::UsageError;

/// Where backups are, and their encryption keys.
#[derive(Debug, clap::Args)]
pub(super) struct Place {
    /// Where the backups are: a folder, or s3://bucket/prefix.
    #[arg(value_name = "PLACE", value_parser = parse, value_hint = ValueHint::DirPath)]
    place: Arc<dyn Files>,

    /// A file with the key that backups are encrypted with, such as `openssl rand -base64 32` writes. By default
    /// $ANNULUS_BACKUP_KEY holds it; without either, backups are not encrypted. Earlier keys may follow after commas,
    /// and `none` for backups without encryption.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    key_file: Option<PathBuf>,
}

impl Place {
    /// Reads the keys, and returns the store.
    pub(super) fn open(&self) -> anyhow::Result<Store> {
        let given = match &self.key_file {
            Some(file) => {
                // The file is not named: somebody may have given the key itself.
                let text = std::fs::read(file).context("--key-file: read the file with the key")?;
                Some(("--key-file", text))
            }
            None => std::env::var_os(VARIABLE).map(|text| (VARIABLE, text.into_encoded_bytes())),
        };
        let keys = given.map(|(source, text)| {
            Keys::parse(&String::from_utf8_lossy(&text)).map_err(|why| {
                UsageError(format!(
                    "{source}: {why}; `openssl rand -base64 32` makes one"
                ))
            })
        });
        let keys = keys.transpose()?.unwrap_or_default();
        Ok(Store::new(self.place.clone(), keys))
    }

    /// Opens a place that has to exist, so that a mistyped folder does not look like one without backups.
    pub(super) async fn open_existing(&self) -> anyhow::Result<Store> {
        let store = self.open()?;
        self.place.check_exists().await?;
        Ok(store)
    }
}

/// Parses a place: a folder, `file:///folder` or `s3://bucket/prefix`.
fn parse(text: &str) -> Result<Arc<dyn Files>, String> {
    if let Some(bucket) = text.strip_prefix("s3://") {
        return Ok(Arc::new(Bucket::open(bucket)?));
    }
    let path = text.strip_prefix("file://").unwrap_or(text);
    if path.is_empty() || path.contains("://") {
        let forms = "/mnt/backups, file:///mnt/backups or s3://bucket/prefix";
        return Err(format!("is not a backup location; write it as {forms}"));
    }
    Ok(Arc::new(Folder(path.into())))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use object_store::memory::InMemory;
    use object_store::prefix::PrefixStore;

    use super::*;

    async fn keeps_files(store: Arc<dyn Files>) {
        assert!(store.get("a/b/c").await.unwrap().is_none());
        assert!(store.files("a/b").await.unwrap().is_empty());
        store.put("a/b/c", Bytes::from_static(b"x")).await.unwrap();
        store.put("a/d", Bytes::new()).await.unwrap();
        let read = store.get("a/b/c").await.unwrap().unwrap();
        assert_eq!(read, "x");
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
        keeps_files(parse(&folder).unwrap()).await;
        let bucket = PrefixStore::new(InMemory::new(), "some/prefix");
        keeps_files(Arc::new(Bucket(Arc::new(bucket)))).await;
    }

    #[test]
    fn what_is_no_place_is_refused() {
        for bad in ["", "file://", "s3://", "s4://bucket", "https://host/x"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}

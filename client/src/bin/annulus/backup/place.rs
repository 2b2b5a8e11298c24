//! The arguments that say where backups are, and which keys open them.

use std::path::PathBuf;
use std::sync::Arc;

use annulus_backup::{Files, Keys, Store, VARIABLE};
use anyhow::{Context as _, anyhow, ensure};
use clap::ValueHint;
use object_store::path::Path;
use object_store::prefix::PrefixStore;

use super::bucket::Bucket;
use super::folder::Folder;
use super::providers::{self, Provider};
use crate::exit::UsageError;

/// Where backups are, and their encryption keys.
#[derive(Debug, clap::Args)]
pub(super) struct Place {
    /// Where the backups are: a folder, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix.
    #[arg(value_name = "PLACE", value_parser = parse, value_hint = ValueHint::DirPath)]
    place: Location,

    /// A file with the key that backups are encrypted with, such as `openssl rand -base64 32` writes. By default
    /// $ANNULUS_BACKUP_KEY holds it; without either, backups are not encrypted. Earlier keys may follow after commas,
    /// and `none` for backups without encryption.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    key_file: Option<PathBuf>,
}

/// A folder or a bucket.
#[derive(Debug, Clone)]
struct Location {
    /// The absolute path, or the URL.
    name: String,
    files: Arc<dyn Files>,
}

impl Place {
    /// Returns the place in a form that is the same from any working directory.
    pub(super) fn name(&self) -> &str {
        &self.place.name
    }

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
            Keys::parse(&annulus_tls::text_of(&text)).map_err(|why| {
                UsageError(format!(
                    "{source}: {why}; `openssl rand -base64 32` makes one"
                ))
            })
        });
        let keys = keys.transpose()?.unwrap_or_default();
        Ok(Store::new(self.place.files.clone(), keys))
    }

    /// Opens a place that has to exist, so that a mistyped folder does not look like one without backups.
    pub(super) async fn open_existing(&self) -> anyhow::Result<Store> {
        let store = self.open()?;
        self.place.files.check_exists().await?;
        Ok(store)
    }
}

/// Parses a place. What is neither a known store nor plainly a folder is refused: a backup in a folder of a container
/// would end with the container.
fn parse(text: &str) -> Result<Location, String> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
    let scheme = scheme.to_ascii_lowercase();
    let location = match providers::of_scheme(&scheme) {
        Some(provider) => bucket(provider, &scheme, rest),
        None if scheme == "file" && rest.starts_with('/') => folder(rest),
        None if rest == text && is_plain(text) => folder(text),
        None => Err(anyhow!(
            "is not a backup location; write it as /mnt/backups, ./backups, s3://bucket/prefix, gs://bucket/prefix or \
             az://container/prefix. Only a shell replaces ~ and variables"
        )),
    };
    location.map_err(|error| format!("{error:#}"))
}

/// Whether a text can only be meant as a folder. Any name is one after `./`.
fn is_plain(path: &str) -> bool {
    let first = path.split('/').next().unwrap_or_default();
    let is_ordinary = |it: char| it.is_alphanumeric() || " ._-+".contains(it);
    let lacks_colon = !first.is_empty() && path[first.len()..].starts_with("//");
    !path.is_empty() && path.trim() == path && first.chars().all(is_ordinary) && !lacks_colon
}

fn folder(path: &str) -> anyhow::Result<Location> {
    Ok(Location {
        name: std::path::absolute(path)?.display().to_string(),
        files: Arc::new(Folder(path.into())),
    })
}

fn bucket(open: Provider, scheme: &str, place: &str) -> anyhow::Result<Location> {
    let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
    let is_name = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    ensure!(
        !bucket.is_empty() && bucket.chars().all(is_name) && prefix.trim() == prefix,
        "names no bucket; write it as {scheme}://bucket/prefix"
    );
    let prefix = Path::parse(prefix).map_err(|error| anyhow!("has no valid prefix: {error}"))?;
    Ok(Location {
        name: format!("{scheme}://{bucket}/{prefix}"),
        files: Arc::new(Bucket(Arc::new(PrefixStore::new(open(bucket)?, prefix)))),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use object_store::memory::InMemory;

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
        keeps_files(parse(&folder).unwrap().files).await;
        let bucket = PrefixStore::new(InMemory::new(), "some/prefix");
        keeps_files(Arc::new(Bucket(Arc::new(bucket)))).await;
    }

    #[test]
    fn what_is_no_place_is_refused() {
        let unknown = [
            "",
            "file://",
            "file://host/x",
            "s4://bucket",
            "https://host/x",
            "://x",
        ];
        let mistyped = [
            "s3:/bucket/x",
            "s3:bucket",
            "s3//bucket",
            "s3:\\\\bucket",
            " s3://bucket",
        ];
        let unexpanded = [
            "~/backups",
            "$PLACE/x",
            "\"/backups\"",
            "me@host:backups",
            "/backups\n",
        ];
        let buckets = [
            "s3://",
            "s3:///bucket",
            "gs://key:secret@bucket",
            "az://a b",
            "s3://b/../x",
        ];
        for bad in [&unknown[..], &mistyped, &unexpanded, &buckets].concat() {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_place_is_named_as_it_is_understood() {
        let name = |text| parse(text).unwrap().name;
        assert_eq!(name("S3://bucket/größe/~a/"), "s3://bucket/größe/~a");
        assert_eq!(name("/mnt/2027-01-10T02:00"), "/mnt/2027-01-10T02:00");
        let here = std::env::current_dir().unwrap();
        assert_eq!(name("my backups"), format!("{}/my backups", here.display()));
        assert_eq!(
            name("./s3:/bucket"),
            format!("{}/s3:/bucket", here.display())
        );
    }
}

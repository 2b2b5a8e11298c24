//! Backups in a bucket of an object store.

use std::sync::Arc;
use std::time::SystemTime;

use annulus_backup::{Files, Found};
use annulus_proto::root_cause;
use anyhow::anyhow;
use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::LocalBoxFuture;
use object_store::path::Path;
use object_store::{Error, ObjectMeta, ObjectStore, ObjectStoreExt as _};

use crate::clock;

/// A place for backups in a bucket.
#[derive(Debug, Clone)]
pub(super) struct Bucket(pub(super) Arc<dyn ObjectStore>);

impl Files for Bucket {
    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            let written = self.0.put(&Path::from(name), content.into()).await;
            written.map_err(|error| failed("write", name, &error))?;
            Ok(())
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, anyhow::Result<Option<Bytes>>> {
        Box::pin(async move {
            let unread = |error: Error| failed("read", name, &error);
            match self.0.get(&Path::from(name)).await {
                Ok(found) => found.bytes().await.map(Some).map_err(unread),
                Err(Error::NotFound { .. }) => Ok(None),
                Err(error) => Err(unread(error)),
            }
        })
    }

    fn files<'a>(&'a self, folder: &'a str) -> LocalBoxFuture<'a, anyhow::Result<Vec<Found>>> {
        Box::pin(async move {
            let now = clock::wall();
            let found = |file: ObjectMeta| {
                let written = SystemTime::from(file.last_modified);
                Found {
                    name: file.location.filename().unwrap_or_default().to_owned(),
                    bytes: file.size,
                    age: now.duration_since(written).unwrap_or_default(),
                }
            };
            let files = self.0.list(Some(&Path::from(folder)));
            let files = files.map_ok(found).try_collect::<Vec<_>>().await;
            files.map_err(|error| failed("list", folder, &error))
        })
    }

    fn folders<'a>(&'a self, folder: &'a str) -> LocalBoxFuture<'a, anyhow::Result<Vec<String>>> {
        Box::pin(async move {
            let path = Path::from(folder);
            let listed = self.0.list_with_delimiter(Some(&path)).await;
            let listed = listed.map_err(|error| failed("list", folder, &error))?;
            let names = listed.common_prefixes.iter().filter_map(Path::filename);
            Ok(names.map(str::to_owned).collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            match self.0.delete(&Path::from(name)).await {
                Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(failed("remove", name, &error)),
            }
        })
    }
}

/// Returns the error of doing something with a file or a folder.
fn failed(to: &str, name: &str, error: &Error) -> anyhow::Error {
    told(error).context(format!("{to} {name}"))
}

/// Builds an error with its causes, each mentioned once: the store's errors repeat the text of their causes, except for
/// the last.
fn told(error: &Error) -> anyhow::Error {
    let (said, cause) = (error.to_string(), root_cause(error));
    if said.contains(&cause) {
        anyhow!(said)
    } else {
        anyhow!("{said}: {cause}")
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn errors_say_everything_once() {
        let refused = |source: anyhow::Error| Error::Generic {
            store: "S3",
            source: source.into(),
        };
        let cause = io::Error::other("connection refused");
        let deep = anyhow::Error::new(cause).context("no answer");
        let said = told(&refused(deep)).to_string();
        assert_eq!(said, "Generic S3 error: no answer: connection refused");
        let flat = told(&refused(anyhow!("no such bucket")));
        assert_eq!(format!("{flat:#}"), "Generic S3 error: no such bucket");
    }
}

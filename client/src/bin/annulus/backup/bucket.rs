//! Backups in an S3 bucket, of any provider that supports the protocol.

use std::env;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use annulus_backup::{Files, Found};
use annulus_proto::root_cause;
use annulus_tls::read_pem;
use anyhow::anyhow;
use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::LocalBoxFuture;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{
    BackoffConfig, Certificate, ClientConfigKey, ClientOptions, Error, ObjectMeta, ObjectStore,
    ObjectStoreExt as _, RetryConfig,
};

use crate::clock;

/// Timeout of one request; failed requests are retried.
const TIMEOUT: &str = "5m";

/// Retries of a failed request: for about a minute, as for nodes.
const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(500),
        max_backoff: Duration::from_secs(2),
        base: 2.0,
    },
    max_retries: 50,
    // Longer than `TIMEOUT`, or a request that hangs would never be retried. Its signature lasts for 15 minutes.
    retry_timeout: Duration::from_mins(6),
};

/// Environment variable with the bucket's region, which counts before `AWS_REGION`.
///
/// EKS sets `AWS_REGION` of a pod with a role to the cluster's region, and that replaces the value from a Secret.
const REGION: &str = "ANNULUS_BACKUP_REGION";

/// Environment variable with further authorities to trust: the name of a file, or its contents.
const AUTHORITIES: &str = "AWS_CA_BUNDLE";

/// A place for backups in an S3 bucket.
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

impl Bucket {
    /// Opens `bucket` or `bucket/prefix`. Endpoint and credentials come from the usual environment variables of S3
    /// clients.
    pub(super) fn open(place: &str) -> Result<Self, String> {
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        if bucket.is_empty() {
            return Err("names no bucket; write it as s3://bucket/prefix".to_owned());
        }
        let timeout = AmazonS3ConfigKey::Client(ClientConfigKey::Timeout);
        let settings = from_environment()?
            .with_bucket_name(bucket)
            .with_config(timeout, TIMEOUT)
            .with_disable_bulk_delete(true) // files are removed one by one, and not all stores know the other request
            .with_allow_http(true); // whoever gives such an endpoint means it
        // Credentials keep the library's few retries, or whoever has forgotten the keys would wait for minutes.
        let bucket = settings.clone().build().and_then(|impatient| {
            let settings = settings.with_credentials(impatient.credentials().clone());
            settings.with_retry(RETRIES).build()
        });
        let bucket = bucket.map_err(|error| error.to_string())?;
        Ok(Self(Arc::new(PrefixStore::new(bucket, prefix))))
    }
}

/// Returns the settings in the environment.
///
/// The library's own way takes values as they are, and panics later at those that don't fit into a request.
fn from_environment() -> Result<AmazonS3Builder, String> {
    use AmazonS3ConfigKey::{Endpoint, S3Endpoint, StsEndpoint};

    let mut builder = AmazonS3Builder::new().with_client_options(trusting()?);
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names.filter(|name| name.starts_with("AWS_")) {
        let key = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>();
        let (Ok(key), Some(value)) = (key, variable(&name)) else {
            continue;
        };
        if matches!(key, Endpoint | S3Endpoint | StsEndpoint) && !is_endpoint(&value) {
            return Err(format!(
                "{name} is not an address; write it as https://s3.example, without credentials"
            ));
        }
        builder = builder.with_config(key, value);
    }
    if let Some(region) = variable(REGION) {
        builder = builder.with_region(region);
    }
    Ok(builder)
}

/// Returns options that trust the authorities in [`AUTHORITIES`], beside those of the system.
fn trusting() -> Result<ClientOptions, String> {
    let options = ClientOptions::new();
    let Some(given) = variable(AUTHORITIES) else {
        return Ok(options);
    };
    let pem = read_pem(given).map_err(|error| format!("{AUTHORITIES}: {error}"))?;
    let found = Certificate::from_pem_bundle(&pem).unwrap_or_default();
    if found.is_empty() {
        return Err(format!("{AUTHORITIES} has no certificates in PEM"));
    }
    Ok(found
        .into_iter()
        .fold(options, ClientOptions::with_root_certificate))
}

/// Returns an environment variable, unless it is empty. A Secret that is made of files has line breaks, which are cut off.
fn variable(name: &str) -> Option<String> {
    let value = env::var(name).ok()?.trim().to_owned();
    (!value.is_empty()).then_some(value)
}

/// Returns whether the text is an address for both of the parsers that requests pass, and has no password: errors
/// would show it.
fn is_endpoint(text: &str) -> bool {
    let is_http =
        |url: reqwest::Url| matches!(url.scheme(), "http" | "https") && url.password().is_none();
    text.parse::<hyper::Uri>().is_ok() && reqwest::Url::parse(text).is_ok_and(is_http)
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

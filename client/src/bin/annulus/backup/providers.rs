//! Opens a bucket of S3, Google Cloud Storage or Azure Blob Storage, with the provider's usual environment variables.

use std::env;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use annulus_tls::{read_pem, text_of};
use anyhow::{Context as _, ensure};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{BackoffConfig, Certificate, ClientOptions, ObjectStore, RetryConfig};

/// Timeout of one request; failed requests are retried.
const TIMEOUT: Duration = Duration::from_mins(5);

/// Retries of a failed request: for about a minute, as for nodes.
///
/// Credentials keep the library's few retries, or whoever has forgotten the keys would wait for minutes.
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

/// Environment variable with the region of an S3 bucket, which counts before `AWS_REGION`.
///
/// EKS sets `AWS_REGION` of a pod with a role to the cluster's region, and that replaces the value from a Secret.
const REGION: &str = "ANNULUS_BACKUP_REGION";

/// Environment variable with further authorities to trust: the name of a file, or its contents.
const AUTHORITIES: &str = "AWS_CA_BUNDLE";

/// Opens the bucket of this name.
pub(super) type Provider = fn(&str) -> anyhow::Result<Arc<dyn ObjectStore>>;

/// Returns the provider that the scheme of a place stands for.
pub(super) fn of_scheme(scheme: &str) -> Option<Provider> {
    match scheme {
        "s3" => Some(s3),
        "gs" => Some(google),
        "az" => Some(azure),
        _ => None,
    }
}

fn s3(bucket: &str) -> anyhow::Result<Arc<dyn ObjectStore>> {
    let builder = AmazonS3Builder::new().with_client_options(client_options()?);
    let mut builder = configured(builder, "AWS_", AmazonS3Builder::with_config)?
        .with_bucket_name(bucket)
        .with_disable_bulk_delete(true); // files are removed one by one, and not all stores know the other request
    if let Some(region) = variable(REGION) {
        builder = builder.with_region(region);
    }
    let credentials = builder.clone().build()?.credentials().clone();
    Ok(Arc::new(
        builder
            .with_credentials(credentials)
            .with_retry(RETRIES)
            .build()?,
    ))
}

fn google(bucket: &str) -> anyhow::Result<Arc<dyn ObjectStore>> {
    let builder = GoogleCloudStorageBuilder::new().with_client_options(client_options()?);
    let builder = configured(builder, "GOOGLE_", GoogleCloudStorageBuilder::with_config)?
        .with_bucket_name(bucket)
        .with_disable_bulk_delete(true);
    let credentials = builder.clone().build()?.credentials().clone();
    Ok(Arc::new(
        builder
            .with_credentials(credentials)
            .with_retry(RETRIES)
            .build()?,
    ))
}

fn azure(container: &str) -> anyhow::Result<Arc<dyn ObjectStore>> {
    let builder = MicrosoftAzureBuilder::new().with_client_options(client_options()?);
    let builder = configured(builder, "AZURE_", MicrosoftAzureBuilder::with_config)?
        .with_container_name(container);
    let impatient = builder.clone().build();
    let impatient = impatient.context("check AZURE_STORAGE_ACCOUNT_NAME and the credentials")?;
    let builder = builder.with_credentials(impatient.credentials().clone());
    Ok(Arc::new(builder.with_retry(RETRIES).build()?))
}

/// Gives a builder the settings in the environment variables that begin so.
///
/// The library's own way takes values as they are, and panics later at those that don't fit into a request.
fn configured<B, K: FromStr>(
    mut builder: B,
    prefix: &str,
    set: fn(B, K, String) -> B,
) -> anyhow::Result<B> {
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names.filter(|name| name.starts_with(prefix)) {
        let (Ok(key), Some(value)) = (name.to_ascii_lowercase().parse(), variable(&name)) else {
            continue;
        };
        let is_address = ["ENDPOINT", "BASE_URL", "AUTHORITY_HOST"]
            .iter()
            .any(|it| name.contains(it))
            && !name.contains("USE_");
        ensure!(
            !is_address || is_endpoint(&value),
            "{name} is not an address; write it as https://store.example, without credentials"
        );
        builder = set(builder, key, value);
    }
    Ok(builder)
}

/// Returns the options of all requests. They trust the authorities in [`AUTHORITIES`], beside those of the system.
fn client_options() -> anyhow::Result<ClientOptions> {
    // Whoever gives an endpoint without TLS means it.
    let options = ClientOptions::new()
        .with_timeout(TIMEOUT)
        .with_allow_http(true);
    let Some(given) = variable(AUTHORITIES) else {
        return Ok(options);
    };
    let pem = read_pem(given).context(AUTHORITIES)?;
    let found = Certificate::from_pem_bundle(text_of(&pem).as_bytes()).unwrap_or_default();
    ensure!(
        !found.is_empty(),
        "{AUTHORITIES} has no certificates in PEM"
    );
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

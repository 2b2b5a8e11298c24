//! Backups in a bucket, whose server knows only the core of the S3 protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Query, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::net::TcpListener;

use crate::dev_process::{Answer, DevRing, program};

const PLACE: &str = "s3://bucket/orders";

/// What the server has, and how it behaves.
#[derive(Default)]
struct Served {
    files: BTreeMap<String, Bytes>,
    /// Number of requests that are still answered with "slow down".
    overloaded: u32,
    /// Header `authorization` of the last request.
    signature: String,
}

/// A server with one bucket.
struct Server {
    endpoint: String,
    served: Arc<Mutex<Served>>,
}

impl Server {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let served = Arc::new(Mutex::new(Served::default()));
        let router = Router::new().fallback(answer).with_state(served.clone());
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Self { endpoint, served }
    }

    /// Runs `annulus backup` with the variables of this server. `variables` add to them, or replace them.
    fn backup(&self, args: &[&str], variables: &[(&str, &str)]) -> Answer {
        let mut command = Command::new(program());
        command.arg("backup").args(args).env_clear();
        command.envs([
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ]);
        command.env("AWS_ENDPOINT", &self.endpoint);
        let output = command.envs(variables.iter().copied()).output().unwrap();
        Answer {
            code: output.status.code().unwrap(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

async fn answer(
    State(served): State<Arc<Mutex<Served>>>,
    Query(query): Query<BTreeMap<String, String>>,
    request: Parts,
    content: Bytes,
) -> Response {
    let mut served = served.lock();
    if let Some(signature) = request.headers.get("authorization") {
        let signature = signature.to_str().unwrap();
        signature.clone_into(&mut served.signature);
    }
    if served.overloaded > 0 {
        served.overloaded -= 1;
        return (StatusCode::SERVICE_UNAVAILABLE, "SlowDown").into_response();
    }
    match (request.method, request.uri.path().strip_prefix("/bucket/")) {
        (Method::GET, None) => list(&served.files, &query).into_response(),
        (Method::GET, Some(name)) => {
            let file = served.files.get(name).cloned();
            file.ok_or(StatusCode::NOT_FOUND).into_response()
        }
        (Method::PUT, Some(name)) => {
            served.files.insert(name.to_owned(), content);
            [("etag", "1")].into_response()
        }
        (Method::DELETE, Some(name)) => {
            served.files.remove(name);
            StatusCode::NO_CONTENT.into_response()
        }
        _ => (StatusCode::BAD_REQUEST, "NotImplemented").into_response(),
    }
}

fn list(files: &BTreeMap<String, Bytes>, query: &BTreeMap<String, String>) -> String {
    let prefix = query["prefix"].as_str();
    let entries = files.iter().filter_map(|(name, content)| {
        let folder = name.strip_prefix(prefix)?.split_once('/');
        Some(match folder.filter(|_| query.contains_key("delimiter")) {
            Some((folder, _)) => {
                format!("<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
            }
            None => format!(
                "<Contents><Key>{name}</Key><Size>{}</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>",
                content.len()
            ),
        })
    });
    let entries: String = entries.collect::<BTreeSet<_>>().into_iter().collect();
    format!("<ListBucketResult>{entries}</ListBucketResult>")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_that_is_overloaded_for_seconds_is_waited_for() {
    let server = Server::start().await;
    server.served.lock().overloaded = 11;
    let listed = server.backup(&["list", PLACE], &[]).ok();
    assert!(listed.stderr.contains("503"), "{listed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn old_backups_are_removed_from_a_store_without_bulk_deletes() {
    let (server, dir) = (Server::start().await, tempfile::tempdir().unwrap());
    let ring = DevRing::start(dir.path(), 1, &["--partitions", "8"]);
    let endpoint = ring.endpoint(1);
    let create = [
        "create",
        PLACE,
        "--keep=1",
        "-ojson",
        "--endpoint",
        &endpoint,
    ];
    let [first, second] = [(); 2].map(|()| server.backup(&create, &[]).ok().json());
    assert!(second["not_removed"].is_null(), "{second}");
    assert_eq!(second["removed"][0], first["id"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn variables_may_end_with_a_line_break_and_a_wrong_endpoint_is_named() {
    let server = Server::start().await;
    let list = |name: &str, value: &str| server.backup(&["list", PLACE], &[(name, value)]);
    list("AWS_ACCESS_KEY_ID", "id\n").ok();
    list("AWS_ENDPOINT", &format!("{}\n", server.endpoint)).ok();
    list("AWS_ENDPOINT_URL_S3", "").ok();
    for wrong in [
        "s3.example",
        "s3.example:9000",
        "https://s3 example",
        "http://id:secret@127.0.0.1:1",
    ] {
        let refused = list("AWS_ENDPOINT", wrong);
        assert!(
            refused.code == 2 && refused.stderr.contains("AWS_ENDPOINT"),
            "{refused:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_may_be_in_another_region_than_the_one_that_eks_gives_the_pod() {
    let server = Server::start().await;
    let variables = [
        ("ANNULUS_BACKUP_REGION", "eu-west-1"),
        ("AWS_DEFAULT_REGION", "eu-north-1"),
        ("AWS_REGION", "eu-north-1"),
    ];
    server.backup(&["list", PLACE], &variables).ok();
    let signature = server.served.lock().signature.clone();
    assert!(signature.contains("/eu-west-1/s3/"), "{signature}");
}

/// A command without keys asks the service that gives machines of AWS their credentials.
#[tokio::test(flavor = "multi_thread")]
async fn credentials_that_are_missing_are_not_waited_for_like_a_bucket() {
    let server = Server::start().await;
    server.served.lock().overloaded = 100;
    let without_keys = [
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_SECRET_ACCESS_KEY", ""),
        ("AWS_METADATA_ENDPOINT", server.endpoint.as_str()),
    ];
    let refused = server.backup(&["list", PLACE], &without_keys);
    assert_ne!(refused.code, 0, "{refused:?}");
    let asked = 100 - server.served.lock().overloaded;
    assert!((1..20).contains(&asked), "{asked} requests: {refused:?}");
}

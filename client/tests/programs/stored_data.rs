//! Data that released programs have stored opens whole. The archives in `tests/stored_data` are never written again; the
//! script beside them shows what `69987a2e.tar.gz` holds.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annulus_test_support::ports::free_base_port;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::{Certificate, Method, StatusCode};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{interval, timeout};

use crate::dev_process::{DevRing, PATIENCE, node_program};

/// Time at which the values of `69987a2e` with a time to live expire, to a minute, in seconds since 1970.
const EXPIRY: u64 = 2_114_899_025;

fn unpack(commit: &str) -> TempDir {
    let archives = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored_data");
    let dir = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf")
        .arg(archives.join(format!("{commit}.tar.gz")));
    assert!(tar.current_dir(&dir).status().unwrap().success());
    dir
}

/// An HTTP client of a local ring's first node. It reads from all owners.
struct Reader {
    http: reqwest::Client,
    url: String,
    password: Option<String>,
}

impl Reader {
    fn plain(ring: &DevRing) -> Self {
        let http = reqwest::Client::builder().tls_certs_only([]);
        Self {
            http: http.build().unwrap(),
            url: format!("http://127.0.0.1:{}", ring.base_port + 101),
            password: None,
        }
    }

    /// Takes the CA and the password from a ring's directory. Call it before the ring starts, which may replace them.
    fn secure(dir: &Path, base_port: u16) -> Self {
        let authority = Certificate::from_pem(&fs::read(dir.join("ca.crt")).unwrap());
        let http = reqwest::Client::builder().tls_certs_only([authority.unwrap()]);
        let environment = fs::read_to_string(dir.join("client.env")).unwrap();
        let mut lines = environment.lines();
        let password = lines.find_map(|line| line.strip_prefix("ANNULUS_PASSWORD="));
        Self {
            http: http.build().unwrap(),
            url: format!("https://127.0.0.1:{}", base_port + 101),
            password: Some(password.unwrap().to_owned()),
        }
    }

    /// Sends a request until a node is up and has a quorum for it.
    async fn send(&self, method: Method, path: &str, body: Option<Value>) -> (StatusCode, Value) {
        let trying = async {
            let mut pace = interval(Duration::from_millis(100));
            loop {
                pace.tick().await;
                let mut request = self
                    .http
                    .request(method.clone(), format!("{}{path}", self.url));
                if self.password.is_some() {
                    request = request.basic_auth("app", self.password.as_ref());
                }
                if let Some(body) = &body {
                    request = request.json(body);
                }
                match request.send().await {
                    Ok(response) if !response.status().is_server_error() => {
                        return (response.status(), response.json().await.unwrap());
                    }
                    other => eprintln!("{path}: {other:?}"),
                }
            }
        };
        timeout(2 * PATIENCE, trying).await.expect(path)
    }

    /// Returns the response to a read; `None` if there is no such key.
    async fn get(&self, path: &str) -> Option<Value> {
        let is_key = path.matches('/').count() > 3 || !path.starts_with("/v1/keyspaces");
        let all = if is_key && !path.contains("/locks/") {
            "?r=all"
        } else {
            ""
        };
        let (status, body) = self.send(Method::GET, &format!("{path}{all}"), None).await;
        assert!(matches!(status.as_u16(), 200 | 404), "{path}: {body}");
        status.is_success().then_some(body)
    }

    async fn has(&self, path: &str, value: Value) {
        assert_eq!(self.get(path).await.expect(path)["value"], value, "{path}");
    }

    async fn lacks(&self, path: &str) {
        assert_eq!(self.get(path).await, None, "{path}");
    }

    async fn has_siblings(&self, path: &str, expected: &[&[u8]]) {
        let found = self.get(path).await.expect(path);
        let values = found["values"].as_array().unwrap().iter();
        let decode = |it: &Value| STANDARD.decode(it["value"].as_str().unwrap()).unwrap();
        let mut values: Vec<_> = values.map(decode).collect();
        values.sort();
        assert!(values == expected, "{path}: {found}");
    }

    /// Checks a value that ends at [`EXPIRY`].
    #[expect(clippy::disallowed_methods, reason = "the values expire in real time")]
    async fn has_until_expiry(&self, path: &str, value: Value) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let left = EXPIRY.saturating_sub(now.as_secs());
        match self.get(path).await {
            Some(found) => {
                assert_eq!(found["value"], value, "{path}");
                assert!(
                    found["ttl"].as_u64().unwrap().abs_diff(left) < 300,
                    "{found}"
                );
            }
            None => assert!(left < 300, "{path} is gone"),
        }
    }

    /// Checks the keys that both archives have: `d1` up to `end`, the deleted `d0`, and the siblings of `cart`.
    async fn has_plain_keys(&self, end: usize) {
        for number in 1..end {
            self.has(&format!("/v1/data/d{number}"), json!({"n": number}))
                .await;
        }
        self.lacks("/v1/data/d0").await;
        self.has_siblings("/kv/cart", &[b"eggs", b"milk"]).await;
    }

    /// Checks all that both the ring and the backup of `69987a2e` hold.
    async fn has_every_kind(&self) {
        self.has_plain_keys(100).await;
        self.has_siblings("/kv/bytes", &[b"\0\xff\0"]).await;
        self.has_siblings("/kv/large", &[&vec![b'x'; 300_000]])
            .await;
        for (path, value) in [
            ("/v1/keyspaces/again/data/new", json!(2)),
            ("/v1/types/string", json!("text")),
            ("/v1/types/counter", json!(42)),
            ("/v1/types/set", json!(["kept"])),
            ("/v1/types/map", json!({"name": "Ada", "visits": 3})),
            ("/v1/types/list", json!(["b", "c"])),
            ("/v1/keyspaces/locks/data/leader", json!("b")),
            ("/v1/keyspaces/locks/types/ids", json!(7)),
        ] {
            self.has(path, value).await;
        }
        for (path, value) in [
            ("/v1/data/lasting", json!("for ten years")),
            ("/v1/keyspaces/sessions/data/ann", json!("signed in")),
            ("/v1/keyspaces/scores/types/board", json!({"ann": 1.5})),
        ] {
            self.has_until_expiry(path, value).await;
        }
        for path in [
            "/v1/data/expired",
            "/v1/types/deleted",
            "/v1/keyspaces/again/data/old",
            "/v1/keyspaces/locks/data/released",
        ] {
            self.lacks(path).await;
        }
        for (keyspace, rule, value) in [
            ("sessions", "durability", json!("async")),
            ("sessions", "default_ttl", json!(315_360_000)),
            ("carts", "allow_sloppy", json!(true)),
            ("locks", "conflict", json!("strong")),
        ] {
            let rules = self.get(&format!("/v1/keyspaces/{keyspace}")).await;
            assert_eq!(rules.expect(keyspace)[rule], value);
        }
    }

    /// Checks that a write with the context of stored siblings replaces them.
    async fn replaces_the_cart(&self) {
        let context = self.get("/kv/cart").await.unwrap()["context"].take();
        let body = json!({"value": STANDARD.encode("both"), "context": context});
        let (status, _) = self.send(Method::PUT, "/kv/cart", Some(body)).await;
        assert_eq!(status, StatusCode::CREATED);
        self.has_siblings("/kv/cart", &[b"both"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ring_without_a_format_mark_opens_whole() {
    let dir = unpack("2dce0be");
    let ring = DevRing::start(&dir.path().join("ring"), 3, &[]);
    let reader = Reader::plain(&ring);
    reader.has_plain_keys(200).await;
    reader.replaces_the_cart().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ring_of_data_format_3_opens_whole() {
    let dir = unpack("69987a2e");
    let (home, base_port) = (dir.path().join("ring"), free_base_port(4));
    let reader = Reader::secure(&home, base_port);
    let ring = DevRing::start_at(&home, base_port, 4, &[]);
    delivers_hints(&reader, &ring).await;
    reader.has_every_kind().await;
    let page = "/v1/keyspaces/pages/data/home";
    reader.has_until_expiry(page, json!("cached")).await;
    for number in 0..8 {
        // Node 4 has the values, and the others have tombstones.
        reader.lacks(&format!("/kv/missed{number}")).await;
        let sloppy = format!("/v1/keyspaces/carts/kv/sloppy{number}");
        reader.has_siblings(&sloppy, &[b"hinted"]).await;
    }
    reader.replaces_the_cart().await;
}

/// `annulus dev` hands the users over at each start. A node that starts alone waits half a minute for that, and then
/// believes its file.
#[tokio::test(flavor = "multi_thread")]
async fn users_of_data_format_3_can_log_in() {
    let dir = unpack("69987a2e");
    let (home, base_port) = (dir.path().join("ring"), free_base_port(4));
    let users = home.join("node-1/data/access.bin");
    let stored_users = fs::read(&users).unwrap();
    let reader = Reader::secure(&home, base_port);
    // This writes the node's configuration.
    assert_eq!(DevRing::start_at(&home, base_port, 4, &[]).stop(), 0);
    fs::write(&users, stored_users).unwrap();
    let mut node = tokio::process::Command::new(node_program());
    node.arg("--config").arg(home.join("node-1/config.yaml"));
    let _node = node.kill_on_drop(true).spawn().unwrap();
    assert!(reader.get("/v1/keyspaces/carts").await.is_some());
    let password = Some("wrong".to_owned());
    let stranger = Reader { password, ..reader };
    let (status, _) = stranger
        .send(Method::GET, "/v1/keyspaces/carts", None)
        .await;
    assert_eq!(status, StatusCode::UNAUTHORIZED);
}

/// Waits until stored hints are delivered. Those of sloppy writes never expire.
async fn delivers_hints(reader: &Reader, ring: &DevRing) {
    let delivered = async |node: u16| {
        let url = format!(
            "https://127.0.0.1:{}/metrics",
            ring.base_port + 100 * node + 3
        );
        let metrics = reader
            .http
            .get(url)
            .send()
            .await
            .unwrap()
            .text()
            .await
            .unwrap();
        let mut lines = metrics.lines();
        lines.any(|it| it.starts_with("annulus_node_hints_delivered_total") && !it.ends_with(" 0"))
    };
    let waiting = async {
        let mut pace = interval(Duration::from_millis(100));
        while !(delivered(1).await || delivered(2).await || delivered(3).await) {
            pace.tick().await;
        }
    };
    timeout(PATIENCE, waiting)
        .await
        .expect("hints are delivered");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_format_1_is_restored_whole() {
    let dir = unpack("69987a2e");
    let ring = DevRing::start(&dir.path().join("new"), 3, &[]);
    let backup = dir.path().join("backup");
    for command in ["verify", "restore"] {
        ring.annulus(1, &["backup", command, backup.to_str().unwrap()])
            .ok();
    }
    let reader = Reader::plain(&ring);
    reader.has_every_kind().await;
    for number in 0..8 {
        reader
            .has_siblings(&format!("/kv/missed{number}"), &[b"old"])
            .await;
    }
}

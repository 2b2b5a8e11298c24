//! What somebody without any credential gets: how a node is, but no key and no change.

use std::process::Stdio;

use annulus_client::Login;
use axum::body::Body;
use axum::http::Method;
use tokio::process::Command;
use tokio::time::Instant;
use tonic::Code;

use super::calls::{
    call, http, is_taken_for_a_node, methods, plain, put, put_of, services, soon, text,
};
use super::ring::{APP, Port, Ring};
use crate::dev_process::node_program;

/// Beginnings of the paths of the gRPC methods on the admin port.
pub(crate) const OF_ADMIN_PORT: [&str; 2] = ["/annulus.admin.", "/annulus.kv.v1.Keyspaces/"];

/// The calls that `annulus status` makes, which are open to everybody.
pub(crate) const OPEN: [&str; 4] = [
    "/annulus.admin.v1.Admin/GetStatus",
    "/annulus.admin.v1.Admin/GetPlacement",
    "/annulus.admin.v1.Admin/ListVnodes",
    "/annulus.admin.v1.Admin/GetMoves",
];

#[tokio::test(flavor = "multi_thread")]
async fn ports_of_clients_and_nodes_answer_no_call_of_a_stranger() {
    let ring = Ring::shared();
    for port in [Port::Grpc, Port::Peer] {
        let listed = services(&plain(&ring.address(1, port))).await;
        assert_eq!(listed, None, "{port:?}");
    }
    let (peer, placement) = (ring.address(1, Port::Peer), ring.placement(1).await);
    assert!(!is_taken_for_a_node(plain(&peer), &placement).await);
    assert_eq!(services(&ring.channel(1, Port::Peer)).await, None);

    let encrypted = ring.channel(1, Port::Grpc);
    for method in methods(&["/annulus."]) {
        let answer = call(&encrypted, None, &method).await;
        assert_eq!(answer, Some(Code::Unauthenticated), "{method}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_port_tells_strangers_how_a_node_is_and_nothing_else() {
    const SECRET: &str = "confidential";
    let ring = Ring::shared();
    let clients = ring.channel(1, Port::Grpc);
    let written = put(&clients, &ring.login(), put_of(SECRET, SECRET)).await;
    written.unwrap();

    let unencrypted = plain(&ring.address(1, Port::Admin));
    for stranger in [unencrypted, ring.channel(1, Port::Admin)] {
        let listed = services(&stranger).await.unwrap();
        assert!(listed.contains("annulus.admin.v1.Admin"), "{listed}");
        for method in methods(&OF_ADMIN_PORT) {
            let is_open = OPEN.contains(&method.as_str());
            let due = if is_open {
                Code::Ok
            } else {
                Code::PermissionDenied
            };
            assert_eq!(call(&stranger, None, &method).await, Some(due), "{method}");
        }
        let pages = ["/metrics", "/v1/status"].map(|path| (Method::GET, path, Body::empty()));
        let calls = OPEN.map(|path| (Method::POST, path, Body::from(vec![0; 5])));
        for (method, path, body) in pages.into_iter().chain(calls) {
            let answer = http(&stranger, None, (method, path), body).await.unwrap();
            assert_eq!(answer.status(), 200, "{path}");
            let shown = text(answer).await;
            let tells = shown.contains(SECRET) || shown.contains(&ring.password);
            assert!(!shown.is_empty() && !tells, "{path}: {shown}");
        }
    }
}

#[tokio::test]
async fn a_node_without_certificates_does_not_start_beyond_loopback() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("context-key");
    std::fs::write(&key, [7; 32]).unwrap();
    let ports = ["grpc", "http", "peer", "admin", "redis", "redis-cluster"];
    for exposed in ports {
        let listen = ports.map(|port| {
            let host = if port == exposed {
                "0.0.0.0"
            } else {
                "127.0.0.1"
            };
            format!("--listen-{port}={host}:0")
        });
        let mut node = Command::new(node_program());
        node.args(["--name", "exposed", "--data-dir"])
            .arg(dir.path().join("data"))
            .arg("--context-key-file")
            .arg(&key)
            .args(listen)
            .env_clear()
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let ended = soon("the node ends", node.output()).await.unwrap();
        assert!(!ended.status.success(), "{ended:?}");
        let said = String::from_utf8(ended.stderr).unwrap();
        let field = format!("listen.{}", exposed.replace('-', "_"));
        for word in [field.as_str(), "tls_dir", "open"] {
            assert!(said.contains(word), "{word}: {said}");
        }
    }
}

#[tokio::test]
#[ignore = "compares times, and needs a quiet machine"]
async fn the_time_of_a_refusal_does_not_tell_whether_the_user_exists() {
    let ring = Ring::start(1);
    let channel = ring.channel(1, Port::Http);
    let logins = [APP, "ann"].map(|user| Login::new(user, "wrong").unwrap());
    let mut times = [Vec::new(), Vec::new()];
    // In the order A B B A, so that neither gains from coming first.
    for which in [0, 1, 1, 0].into_iter().cycle().take(8_000) {
        let (read, began) = ((Method::GET, "/kv/x"), Instant::now());
        let answer = http(&channel, Some(&logins[which]), read, Body::empty()).await;
        times[which].push(began.elapsed());
        let answer = answer.unwrap();
        let (status, said) = (answer.status(), text(answer).await);
        assert_eq!(status, 401, "{said}");
    }
    let [known, unknown] = times.map(|mut times| {
        times.sort();
        times[times.len() / 2]
    });
    println!("median of refusals: {known:?} if the user exists, {unknown:?} if not");
    assert!(known.abs_diff(unknown) < known / 20);
}

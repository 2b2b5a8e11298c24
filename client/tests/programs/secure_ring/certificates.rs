//! Which versions of TLS and which certificates a node accepts, and how its own certificate is replaced.

use std::cell::Cell;
use std::fs;
use std::process::Command;
use std::time::Duration;

use annulus_tls::{Issued, Lifetime};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::join_all;
use tokio::time::{MissedTickBehavior, interval};
use tonic::Code;

use super::calls::{call, channel, get, is_taken_for_a_node, put, put_of, target, until};
use super::openssl::{self_signed, talk};
use super::ring::{ALWAYS, OPERATOR, Port, Ring, issue, other_authority};
use crate::dev_process::program;

const NODE_2: &str = "annulus://dev/node/node-2";

const REFUSED: &str = "annulus_node_certificates_refused";

/// Shortest time between two writes of one client.
const WRITE_EVERY: Duration = Duration::from_millis(10);

/// Replaces one of a node's files in one step, as the kubelet does.
fn replace(ring: &Ring, node: u16, file: &str, content: &str) {
    let next = ring.file(node, "tls/next");
    fs::write(&next, content).unwrap();
    fs::rename(next, ring.file(node, &format!("tls/{file}"))).unwrap();
}

/// Returns the certificate that a node shows on a new connection.
async fn shown(ring: &Ring, node: u16, port: Port) -> Vec<u8> {
    let target = target(&ring.address(node, port));
    let connection = ring.nobody().dial(&target).await.unwrap();
    connection.get_ref().1.peer_certificates().unwrap()[0].to_vec()
}

fn der(issued: &Issued) -> Vec<u8> {
    let lines = issued.certificate.lines();
    let body: String = lines.filter(|line| !line.starts_with('-')).collect();
    STANDARD.decode(body).unwrap()
}

/// Writes and reads through a node until `is_over`. Fails if a single request does.
async fn load(ring: &Ring, node: u16, is_over: &Cell<bool>) -> usize {
    let (channel, login) = (ring.channel(node, Port::Grpc), ring.login());
    let mut pace = interval(WRITE_EVERY);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut written = 0;
    while !is_over.get() {
        pace.tick().await;
        let key = format!("{node}-{written}");
        put(&channel, &login, put_of(&key, "v")).await.unwrap();
        assert_eq!(get(&channel, &login, &key).await.unwrap(), "v");
        written += 1;
    }
    written
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_keeps_its_certificate_while_new_files_are_unusable() {
    let ring = Ring::start(1);
    let (pids, old) = (ring.pids(), shown(&ring, 1, Port::Grpc).await);
    assert_eq!(ring.metric(1, REFUSED).await, 0);
    // The node's key stays, so it does not fit this certificate.
    let unfit = issue(&ring.authority, "annulus://dev/node/node-1", ALWAYS).certificate;
    let mut reason = String::new();
    for content in ["garbage", &unfit] {
        replace(&ring, 1, "tls.crt", content);
        until("the status says why the files are refused", async || {
            let told = ring.status(1).await.unwrap().certificate_refused;
            std::mem::replace(&mut reason, told) != reason
        })
        .await;
        assert!(reason.contains("tls."), "{reason}");
        assert_eq!(ring.metric(1, REFUSED).await, 1);
        for port in [Port::Grpc, Port::Peer, Port::Admin] {
            assert!(shown(&ring, 1, port).await == old, "{port:?}");
        }
        let channel = ring.channel(1, Port::Grpc);
        let written = put(&channel, &ring.login(), put_of("k", "v")).await;
        written.unwrap();
    }
    assert_eq!(ring.pids(), pids);
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_replaced_under_load_without_a_restart_or_a_failed_request() {
    const TERMS: &str = r#"{"nodes": "require", "clients": "known", "issue": "renewed"}"#;
    let ring = Ring::start(3);
    let (pids, is_over) = (ring.pids(), Cell::new(false));
    let renew = async |node| {
        let identity = format!("annulus://dev/node/node-{node}");
        let new = issue(&ring.authority, &identity, ALWAYS);
        replace(&ring, node, "tls.crt", &new.certificate);
        replace(&ring, node, "tls.key", &new.key);
        replace(&ring, node, "terms.json", TERMS);
        until("all streams to other nodes are made anew", async || {
            ring.status(node).await.unwrap().certificates == "renewed"
        })
        .await;
        for port in [Port::Grpc, Port::Http, Port::Peer, Port::Admin, Port::Redis] {
            assert!(shown(&ring, node, port).await == der(&new), "{port:?}");
        }
    };
    let renewing = async {
        join_all((1..=3).map(renew)).await;
        is_over.set(true);
    };
    let loads = join_all((1..=3).map(|node| load(&ring, node, &is_over)));
    let (written, ()) = tokio::join!(loads, renewing);
    println!("writes through each node: {written:?}");
    assert_eq!(ring.pids(), pids);
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_speak_tls_1_3_alone_and_clients_nothing_old_or_weak() {
    let ring = Ring::shared();
    let node = issue(&ring.authority, NODE_2, ALWAYS);
    let at = async |port, options| talk(&ring.address(1, port), options, Some(&node)).await;
    // An alert shows that it was the node that refused, and not `openssl` itself.
    let is_refused = async |port, options| {
        let errors = at(port, options).await.expect_err(options);
        assert!(errors.contains("alert number"), "{options}: {errors}");
    };
    at(Port::Peer, "-tls1_3").await.unwrap();
    is_refused(Port::Peer, "-tls1_2").await;
    at(Port::Grpc, "-tls1_3").await.unwrap();
    at(Port::Grpc, "-tls1_2").await.unwrap();
    for port in [
        Port::Grpc,
        Port::Http,
        Port::Peer,
        Port::Admin,
        Port::Redis,
        Port::RedisCluster,
    ] {
        is_refused(port, "-tls1_1 -cipher ALL:@SECLEVEL=0").await;
        let weak = "-tls1_2 -cipher NULL:aNULL:RC4:3DES:SHA1:@SECLEVEL=0";
        is_refused(port, weak).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_port_for_nodes_says_nothing_to_a_caller_without_a_certificate() {
    let ring = Ring::shared();
    let peer = ring.address(1, Port::Peer);
    let node = issue(&ring.authority, NODE_2, ALWAYS);
    talk(&peer, "", Some(&node)).await.unwrap();
    let errors = talk(&peer, "", None).await.unwrap_err();
    assert!(errors.contains("certificate required"), "{errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_self_signed_and_expired_certificates_count_for_nothing() {
    const FOR_OPERATORS: &str = "/annulus.kv.v1.Keyspaces/ListKeyspaces";
    let ring = Ring::shared();
    let forged = async |identity: &str| {
        let over = Lifetime {
            until: Duration::from_secs(1_000_000_000),
            ..ALWAYS
        };
        let elsewhere = identity.replace("//dev/", "//other/");
        [
            ("authority", issue(&other_authority().0, identity, ALWAYS)),
            ("cluster", issue(&ring.authority, &elsewhere, ALWAYS)),
            ("self-signed", self_signed(identity).await),
            ("expired", issue(&ring.authority, identity, over)),
        ]
    };
    let (peer, placement) = (ring.address(1, Port::Peer), ring.placement(1).await);
    assert!(is_taken_for_a_node(channel(&ring.certified(NODE_2), &peer), &placement).await);
    for (flaw, shown) in forged(NODE_2).await {
        let channel = channel(&ring.showing(&shown), &peer);
        assert!(!is_taken_for_a_node(channel, &placement).await, "{flaw}");
    }

    let admin = ring.address(1, Port::Admin);
    let real = channel(&ring.certified(OPERATOR), &admin);
    assert_eq!(call(&real, None, FOR_OPERATORS).await, Some(Code::Ok));
    for (flaw, shown) in forged(OPERATOR).await {
        let channel = channel(&ring.showing(&shown), &admin);
        let answer = call(&channel, None, FOR_OPERATORS).await;
        let is_refused = matches!(answer, None | Some(Code::PermissionDenied));
        assert!(is_refused, "{flaw}: {answer:?}");
    }
}

/// A node stands in for the store: that it answers at all shows that its certificate was accepted.
#[test]
fn backups_reach_a_store_whose_authority_is_private() {
    let ring = Ring::start(1);
    let file = ring.dev.dir.join("ca.crt");
    let endpoint = format!("https://{}", ring.address(1, Port::Http));
    for authority in [ring.trusted.as_str(), file.to_str().unwrap()] {
        let mut list = Command::new(program());
        list.args(["backup", "list", "s3://bucket"]).env_clear();
        list.envs([("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")]);
        list.env("AWS_ENDPOINT", &endpoint);
        let output = list.env("AWS_CA_BUNDLE", authority).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains("status code: 4"), "{said}");
    }
}

//! Forged placements and rumors, also with a valid certificate, and a wrong process at a node's address.

use std::fs;
use std::process::Stdio;

use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_proto::admin::v1::{self as admin, InstallPlacementRequest};
use annulus_proto::kv::v1::PutRequest;
use annulus_proto::peer::v1::{Gossip, InstallPlacement, Liveness, Rumor, reply, request};
use annulus_proto::ring::v1::Placement;
use annulus_tls::Issued;
use bytes::Bytes;
use tokio::process::{Child, Command};
use tonic::Code;
use uuid::Uuid;

use super::calls::{as_node, channel, get, id_of, put, put_of, until};
use super::ring::{ALWAYS, OPERATOR, Port, Ring, issue, other_authority};
use crate::dev_process::node_program;

const NODE_2: &str = "annulus://dev/node/node-2";

const KEYS: usize = 30;

async fn put_all(ring: &Ring, node: u16, prefix: &str) {
    let (channel, login) = (ring.channel(node, Port::Grpc), ring.login());
    for key in (0..KEYS).map(|number| format!("{prefix}-{number}")) {
        put(&channel, &login, put_of(&key, "safe")).await.unwrap();
    }
}

async fn get_all(ring: &Ring, node: u16, prefix: &str) {
    let (channel, login) = (ring.channel(node, Port::Grpc), ring.login());
    for key in (0..KEYS).map(|number| format!("{prefix}-{number}")) {
        assert_eq!(get(&channel, &login, &key).await.unwrap(), "safe", "{key}");
    }
}

/// Waits until each node in turn has heard from both others anew, and takes them for alive. So what node 1 knew has
/// gone round. Returns how often each node has started, by its own account and by that of the others.
async fn runs_after_gossip(ring: &Ring) -> Vec<u64> {
    let mut runs = Vec::new();
    for node in 1..=3 {
        let mut status = ring.status(node).await.unwrap();
        let began_ms = status.uptime_ms;
        until("the node hears from both others", async || {
            status = ring.status(node).await.unwrap();
            let waited_ms = status.uptime_ms - began_ms;
            status.peers.iter().all(|peer| {
                let is_heard = peer.heard_ms_ago.is_some_and(|ago| ago < waited_ms);
                is_heard && peer.generation > 0 && peer.liveness() == admin::Liveness::Alive
            })
        })
        .await;
        runs.push(status.generation);
        runs.extend(status.peers.iter().map(|peer| peer.generation));
    }
    runs
}

/// Returns placements that would cost the nodes their keys: two that give all partitions to unknown nodes, and the
/// present one with the last epoch.
fn forged(placement: &Placement) -> [Placement; 3] {
    let at = |epoch| Placement {
        epoch,
        fingerprint: 0,
        ..placement.clone()
    };
    let given_away = |epoch| {
        let mut forged = at(epoch);
        for (number, node) in (1..).zip(&mut forged.nodes) {
            node.id = Uuid::from_u128(number).to_string();
        }
        forged
    };
    let next = placement.epoch + 1;
    [given_away(next), given_away(u64::MAX), at(u64::MAX)]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forged_placement_is_refused_whoever_brings_it() {
    let ring = Ring::start(3);
    put_all(&ring, 1, "key").await;
    let (pids, placement) = (ring.pids(), ring.placement(1).await);
    let [admin, peer] = [Port::Admin, Port::Peer].map(|port| ring.address(1, port));
    let node = ring.certified(NODE_2);
    for forged in forged(&placement) {
        let forged = Some(forged);
        for (dialer, due) in [
            (&ring.nobody(), Code::PermissionDenied),
            (&node, Code::PermissionDenied),
            (&ring.certified(OPERATOR), Code::InvalidArgument),
        ] {
            let request = InstallPlacementRequest {
                placement: forged.clone(),
            };
            let mut client = AdminClient::new(channel(dialer, &admin));
            let refusal = client.install_placement(request).await.unwrap_err();
            assert_eq!(refusal.code(), due, "{refusal}");
        }
        let install = request::Body::InstallPlacement(InstallPlacement { placement: forged });
        let stranger = ring.channel(1, Port::Peer);
        let told = as_node(stranger, &placement, (2, 1), install.clone()).await;
        told.unwrap_err();
        let reply = as_node(channel(&node, &peer), &placement, (2, 1), install).await;
        let is_refused =
            matches!(&reply, Ok(reply::Body::Error(it)) if it.message.contains("epoch"));
        assert!(is_refused, "{reply:?}");
    }
    for node in 1..=3 {
        assert_eq!(ring.placement(node).await, placement);
        get_all(&ring, node, "key").await;
    }
    assert_eq!(ring.pids(), pids);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rumor_of_the_last_generation_restarts_no_node() {
    let ring = Ring::start(3);
    let (pids, placement) = (ring.pids(), ring.placement(1).await);
    let before = runs_after_gossip(&ring).await;
    let id = |node| {
        let id: Uuid = id_of(&placement, node).parse().unwrap();
        Bytes::copy_from_slice(id.as_bytes())
    };
    let (peer, node) = (ring.address(1, Port::Peer), ring.certified(NODE_2));
    for generation in [u64::MAX, u64::MAX - 1] {
        for (about, liveness) in [
            (3, Liveness::Suspect),
            (3, Liveness::Down),
            (1, Liveness::Suspect),
        ] {
            let rumors = vec![Rumor {
                node: id(about),
                generation,
                liveness: liveness.into(),
                accusers: vec![7],
                ..Rumor::default()
            }];
            let from = id(2);
            let gossip = request::Body::Gossip(Gossip { from, rumors });
            let stranger = ring.channel(1, Port::Peer);
            let told = as_node(stranger, &placement, (2, 1), gossip.clone()).await;
            told.unwrap_err();
            let reply = as_node(channel(&node, &peer), &placement, (2, 1), gossip).await;
            assert!(matches!(reply, Ok(reply::Body::Gossip(_))), "{reply:?}");
        }
    }
    assert_eq!(runs_after_gossip(&ring).await, before);
    assert_eq!(ring.pids(), pids);
    put_all(&ring, 1, "key").await;
}

/// Starts a process with the addresses, the id and the disk of node 3, which must have ended. Only its certificate
/// differs. It trusts these authorities, and writes the node's file `impostor.log`.
fn impostor(ring: &Ring, shown: &Issued, trusted: &str) -> Child {
    for (file, content) in [
        ("tls/tls.crt", &*shown.certificate),
        ("tls/tls.key", &shown.key),
        ("tls/ca.crt", trusted),
    ] {
        fs::write(ring.file(3, file), content).unwrap();
    }
    let log = fs::File::create(ring.file(3, "impostor.log")).unwrap();
    let mut command = Command::new(node_program());
    command
        .arg("--config")
        .arg(ring.file(3, "config.yaml"))
        .args(["--until-stdin-ends", "--log-level"])
        .arg("info,annulus_edge::listener=debug")
        .stdin(Stdio::piped())
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .kill_on_drop(true);
    command.spawn().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_talks_to_a_process_of_another_cluster_at_a_nodes_address() {
    let ring = Ring::start(3);
    let third = id_of(&ring.placement(1).await, 3);
    ring.dev.kill_node(3);
    let (other, its_certificate) = other_authority();
    let shown = issue(&other, "annulus://dev/node/node-3", ALWAYS);
    // It would let the ring's nodes in, so it is up to them to refuse it.
    let mut impostor = impostor(&ring, &shown, &(its_certificate + &ring.trusted));
    let log = || fs::read_to_string(ring.file(3, "impostor.log")).unwrap();
    until("nodes have called it, and broken off", async || {
        log().matches("a connection is rejected").count() >= 2
    })
    .await;

    for node in [1, 2] {
        put_all(&ring, node, &format!("through-{node}")).await;
        get_all(&ring, 3 - node, &format!("through-{node}")).await;
        let to_all = PutRequest {
            write_consistency: "all".to_owned(),
            ..put_of("everywhere", "v")
        };
        let written = put(&ring.channel(node, Port::Grpc), &ring.login(), to_all).await;
        written.unwrap_err();
        let peers = ring.status(node).await.unwrap().peers;
        let seen = peers.iter().find(|peer| peer.node_id == third).unwrap();
        assert!(!seen.connected, "{seen:?}");
    }
    let status = ring.status(3).await.unwrap();
    assert_eq!((status.node_id, status.keys), (third, 0));
    let has_heard = |peer: &admin::PeerStatus| peer.connected || peer.heard_ms_ago.is_some();
    assert!(!status.peers.iter().any(has_heard), "{:?}", status.peers);
    impostor.kill().await.unwrap();
}

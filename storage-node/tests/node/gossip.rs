//! Gossip between real processes, as visible in their status, their metrics, and their answers to clients.

use annulus_proto::admin::v1 as pb;
use annulus_proto::admin::v1::admin_client::AdminClient;
use serde_json::Value;

use crate::cluster::until;
use crate::plain_http;
use crate::process::{Process, found_ring};

/// Settings that detect failures quickly but leave a busy machine enough time to refute them.
const GOSSIP: &str = "gossip: {interval: 250ms, probe_timeout: 250ms, down_after: 2s}";

/// Returns what a node's status says about another node.
async fn peer(observer: &Process, id: &Value) -> Value {
    let status = observer.status().await;
    let peers = status["peers"].as_array().unwrap();
    let found = peers.iter().find(|peer| peer["node_id"] == *id);
    found.unwrap().clone()
}

/// Returns everything that a node knows about another one, by gRPC.
async fn sighting(observer: &Process, id: &Value) -> pb::PeerStatus {
    let address = format!("http://{}", observer.addresses().admin);
    let mut admin = AdminClient::connect(address).await.unwrap();
    let status = admin.get_status(pb::GetStatusRequest {}).await.unwrap();
    let mut peers = status.into_inner().peers.into_iter();
    peers.find(|peer| peer.node_id == *id).unwrap()
}

async fn until_seen(observers: &[&Process], id: &Value, liveness: &str) {
    for observer in observers {
        until(async || peer(observer, id).await["liveness"] == liveness).await;
    }
}

async fn metrics(node: &Process) -> String {
    let url = format!("http://{}/metrics", node.addresses().admin);
    plain_http::get(url).await.unwrap().text().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_node_is_seen_down_by_all_and_alive_when_it_is_back() {
    let (one, two) = (Process::start(GOSSIP).await, Process::start(GOSSIP).await);
    let mut killed = Process::start(GOSSIP).await;
    found_ring(&[&one, &two, &killed]).await;
    let id = killed.status().await["node_id"].clone();
    // The epoch arrives with the second gossip round at the latest.
    until(async || sighting(&one, &id).await.epoch == 1).await;
    assert!(peer(&one, &id).await["heard_ms_ago"].is_u64());
    let told = sighting(&one, &id).await;
    assert_eq!(told.version, env!("CARGO_PKG_VERSION"));
    assert!(told.speaks > 0 && told.reads_placements > 0, "{told:?}");

    killed.kill().await;
    until_seen(&[&one, &two], &id, "down").await;
    let seen = sighting(&one, &id).await;
    assert_eq!(seen.liveness(), pb::Liveness::Down);
    assert_eq!((seen.generation, seen.epoch), (1, 1), "{seen:?}");
    let down = "annulus_node_gossip_peers{state=\"down\"} 1";
    until(async || metrics(&one).await.contains(down)).await;

    // Requests that need the missing node must fail at once, with the reason.
    let url = format!("http://{}/kv/k?r=all&timeout=60s", one.addresses().http);
    let refused = plain_http::get(url).await.unwrap();
    assert_eq!(refused.status(), 503);
    let refused: Value = refused.json().await.unwrap();
    let message = refused["error"]["message"].as_str().unwrap();
    assert_eq!(refused["error"]["code"], "quorum_unavailable");
    assert!(message.contains("1 of the key's 3 owners"), "{message}");

    killed.restart().await;
    killed.until_ready().await;
    until_seen(&[&one, &two], &id, "alive").await;
    until(async || !metrics(&one).await.contains(down)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_stops_in_order_is_known_to_be_down_at_once() {
    // With these settings, no node detects the failure on its own during this test.
    let slow = "gossip: {interval: 1s, down_after: 10m}";
    let (one, two) = (Process::start(slow).await, Process::start(slow).await);
    let mut stopped = Process::start(slow).await;
    found_ring(&[&one, &two, &stopped]).await;
    let id = stopped.status().await["node_id"].clone();
    until(async || peer(&one, &id).await["heard_ms_ago"].is_u64()).await;
    stopped.terminate().await;
    until_seen(&[&one, &two], &id, "down").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_reaches_nobody_is_ready_unless_the_operator_says_that_others_serve() {
    let (node, mut other) = (Process::start(GOSSIP).await, Process::start(GOSSIP).await);
    found_ring(&[&node, &other]).await;
    let id = other.status().await["node_id"].clone();
    let address = format!("http://{}", node.addresses().admin);
    let admin = AdminClient::connect(address.clone()).await.unwrap();
    let withhold = async |seconds: u32| {
        let (mut admin, request) = (admin.clone(), pb::WithholdReadinessRequest { seconds });
        admin.withhold_readiness(request).await.unwrap();
    };
    let readiness = async || {
        let answer = plain_http::get(format!("{address}/readyz")).await;
        answer.unwrap().status().as_u16()
    };

    other.kill().await;
    until(async || peer(&node, &id).await["connected"] == false).await;
    assert_eq!(readiness().await, 200);
    withhold(3600).await;
    assert_eq!(readiness().await, 503);
    withhold(0).await;
    assert_eq!(readiness().await, 200);

    withhold(3600).await;
    other.restart().await;
    node.until_ready().await;
}

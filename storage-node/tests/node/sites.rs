//! Replication between two clusters with the same keyspaces, over connections that tests can cut.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use annulus_causality::KeyState;
use annulus_node::config::{Config, EngineKind};
use annulus_proto::kv::v1::PutRequest;
use annulus_proto::site::v1::sites_client::SitesClient;
use annulus_proto::site::v1::{MergeRequest, NodeTime, Record, RecordState};
use annulus_ring::HashSeed;
use annulus_test_support::ports::free_address;
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tonic::Code;
use tonic::codec::CompressionEncoding;
use uuid::Uuid;

use crate::cluster::{Cluster, SOON, until, until_within};
use crate::plain_http;
use crate::reaping::{hurry, keys, status};

const ORDERS: &str = "/v1/keyspaces/orders";
const ORDER: &str = "/v1/keyspaces/orders/data/x";

/// The query of a write that waits for all sites, long enough for a busy machine.
const EVERYWHERE: &str = "w=each_quorum&timeout=20s";

/// A proxy that forwards connections and can cut them.
pub(crate) struct Wire {
    pub(crate) address: SocketAddr,
    is_cut: watch::Sender<bool>,
}

impl Wire {
    async fn to(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (is_cut, cut) = watch::channel(false);
        tokio::spawn(async move {
            while let Ok((mut from, _)) = listener.accept().await {
                let mut cut = cut.clone();
                tokio::spawn(async move {
                    if *cut.borrow() {
                        return;
                    }
                    let Ok(mut to) = TcpStream::connect(target).await else {
                        return;
                    };
                    tokio::select! {
                        _ = copy_bidirectional(&mut from, &mut to) => {}
                        _ = cut.wait_for(|cut| *cut) => {}
                    }
                });
            }
        });
        Self { address, is_cut }
    }

    fn cut(&self, is_cut: bool) {
        self.is_cut.send_replace(is_cut);
    }
}

/// Two clusters whose first nodes reach each other over these proxies.
pub(crate) struct Two {
    pub(crate) clusters: [Cluster; 2],
    pub(crate) wires: [Wire; 2],
}

impl Two {
    pub(crate) async fn start(nodes: usize, change: impl Fn(usize, &mut Config)) -> Self {
        let listens = [free_address(), free_address()];
        let wires = [Wire::to(listens[0]).await, Wire::to(listens[1]).await];
        let start = async |own: usize| {
            let (names, other) = (["fra", "ams"], 1 - own);
            let addresses = vec![wires[other].address.to_string()];
            let others = BTreeMap::from([(names[other].to_owned(), addresses)]);
            let configure = |config: &mut Config| {
                names[own].clone_into(&mut config.sites.name);
                config.sites.others.clone_from(&others);
                config.sites.keyspaces = ["kv", "data"].map(str::to_owned).into();
                let is_first = config.name == "node-0";
                let any = "127.0.0.1:0".parse().unwrap();
                config.sites.listen = if is_first { listens[own] } else { any };
                change(own, config);
            };
            let cluster = (Uuid::from_u128(1 + own as u128), HashSeed(own as u64));
            Cluster::start_as(cluster, nodes, EngineKind::Memory, configure).await
        };
        let clusters = [start(0).await, start(1).await];
        Self { clusters, wires }
    }

    pub(crate) fn cut(&self, is_cut: bool) {
        self.wires.iter().for_each(|wire| wire.cut(is_cut));
    }

    /// Waits until a key of `data` has this value at a cluster.
    pub(crate) async fn until_has(&self, cluster: usize, key: &str, value: &Value) {
        let path = format!("/v1/data/{key}");
        let cluster = &self.clusters[cluster];
        until(async || cluster.get(0, &path).await.body["value"] == *value).await;
    }

    pub(crate) async fn put(&self, cluster: usize, node: usize, key: &str, value: &Value) {
        let (path, body) = (format!("/v1/data/{key}"), json!({"value": value}));
        let cluster = &self.clusters[cluster];
        let answer = cluster.send(node, "PUT", &path, body.to_string()).await;
        assert_eq!(answer.status, 200, "{answer:?}");
    }

    /// Returns a metric of a node about the other cluster.
    async fn figure(&self, cluster: usize, node: usize, name: &str) -> f64 {
        figure(&self.clusters[cluster], node, name).await
    }

    pub(crate) async fn until_even(&self) {
        for (cluster, ring) in self.clusters.iter().enumerate() {
            for node in 0..ring.len() {
                until(async || self.figure(cluster, node, "lag_seconds").await == 0.0).await;
            }
        }
    }
}

/// Returns how many tombstones a cluster keeps for this reason.
pub(crate) async fn held_up(cluster: &Cluster, reason: &str) -> u64 {
    let mut count = 0;
    for node in 0..cluster.len() {
        let status = status(cluster, node).await;
        let blocked = status["reaping"]["blocked"].as_array().unwrap().iter();
        let blocked = blocked.filter(|block| block["reason"] == reason);
        count += blocked
            .filter_map(|it| it["tombstones"].as_u64())
            .sum::<u64>();
    }
    count
}

/// Sends a request for each of these keys of `data`, until it succeeds.
async fn for_keys(cluster: &Cluster, count: usize, (method, body): (&str, &'static str)) {
    let send = async |key: usize| {
        let path = format!("/v1/data/k-{key}");
        until(async || {
            let status = cluster
                .send(key % cluster.len(), method, &path, body)
                .await
                .status;
            status < 300 || status == 404
        })
        .await;
    };
    for first in (0..count).step_by(20) {
        join_all((first..count.min(first + 20)).map(&send)).await;
    }
}

/// Returns a metric of a node about the only other site.
pub(crate) async fn figure(cluster: &Cluster, node: usize, name: &str) -> f64 {
    let admin = cluster.addresses(node).admin;
    let text = plain_http::get(format!("http://{admin}/metrics")).await;
    let text = text.unwrap().text().await.unwrap();
    let name = format!("annulus_node_site_{name}{{");
    let line = text.lines().find(|line| line.starts_with(&name)).unwrap();
    line.rsplit_once(' ').unwrap().1.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_written_at_one_site_is_read_at_the_other() {
    let two = Two::start(3, |_, _| ()).await;
    for (site, node) in [(0, 0), (0, 2), (1, 1)] {
        let key = format!("k-{site}-{node}");
        two.put(site, node, &key, &json!(7)).await;
        two.until_has(1 - site, &key, &json!(7)).await;
    }
    let gone = two.clusters[1]
        .send(0, "DELETE", "/v1/data/k-0-0", "")
        .await;
    assert!(gone.status < 300, "{gone:?}");
    two.until_has(0, "k-0-0", &Value::Null).await;
    two.until_even().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sites_that_were_cut_off_catch_up_and_keep_what_both_wrote() {
    let two = Two::start(1, |_, _| ()).await;
    two.until_even().await;
    two.cut(true);
    for (cluster, value) in two.clusters.iter().zip(["a", "b"]) {
        let answer = cluster.put_kv(0, "/kv/both", value, &Value::Null).await;
        assert_eq!(answer.status, 201, "{answer:?}");
    }
    for key in 0..100 {
        two.put(0, 0, &format!("k-{key}"), &json!(key)).await;
    }
    until(async || two.figure(0, 0, "lag_seconds").await > 1.0).await;
    assert!(two.figure(0, 0, "pending_keys").await >= 100.0);
    assert_eq!(two.clusters[1].get(0, "/v1/data/k-5").await.status, 404);
    two.cut(false);
    for key in 0..100 {
        two.until_has(1, &format!("k-{key}"), &json!(key)).await;
    }
    for cluster in &two.clusters {
        until(async || cluster.get(0, "/kv/both").await.values() == ["a", "b"]).await;
    }
    two.until_even().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_found_no_room_to_be_noted_is_found_by_comparing() {
    let two = Two::start(1, |_, config| config.sites.notes_bytes = 1 << 16).await;
    two.until_even().await;
    two.cut(true);
    for key in 0..400 {
        two.put(0, 0, &format!("k-{key}"), &json!(key)).await;
    }
    assert!(two.figure(0, 0, "marked_partitions").await >= 1.0);
    two.cut(false);
    for key in 0..400 {
        two.until_has(1, &format!("k-{key}"), &json!(key)).await;
    }
    two.until_even().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_key_does_not_come_back_after_a_cut_that_was_longer_than_deletes_live() {
    let two = Two::start(1, |_, config| hurry(config)).await;
    two.put(0, 0, "gone", &json!(1)).await;
    two.until_has(1, "gone", &json!(1)).await;
    two.cut(true);
    let deleted = two.clusters[0].send(0, "DELETE", "/v1/data/gone", "").await;
    assert!(deleted.status < 300, "{deleted:?}");
    until(async || {
        let status = status(&two.clusters[0], 0).await;
        status["reaping"]["blocked"][0]["reason"] == "site_away"
    })
    .await;
    two.cut(false);
    two.until_has(1, "gone", &Value::Null).await;
    two.until_even().await;
    two.until_has(0, "gone", &Value::Null).await;
}

pub(crate) fn name_an_absent_site(config: &mut Config) {
    "fra".clone_into(&mut config.sites.name);
    config.sites.listen = "127.0.0.1:0".parse().unwrap();
    let nowhere = vec!["127.0.0.1:1".to_owned()];
    config.sites.others.insert("ams".to_owned(), nowhere);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_alone_does_not_say_that_the_other_site_has_its_writes() {
    let mut ring = Cluster::start_with(3, EngineKind::Rocksdb, name_an_absent_site).await;
    let written = ring.put_kv(0, "/kv/unsent", "v", &Value::Null).await;
    assert_eq!(written.status, 201, "{written:?}");
    for node in 0..3 {
        ring.stop(node).await;
    }
    ring.start_again(0).await.unwrap();
    assert!(figure(&ring, 0, "lag_seconds").await > 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_compares_nothing_with_the_other_site_before_it_knows_the_keyspaces() {
    let two = Two::start(3, |_, config| {
        config.storage.engine = EngineKind::Rocksdb;
        config.gossip.down_after = 2 * config.gossip.interval;
    });
    let mut two = two.await;
    two.until_even().await;
    let ring = &mut two.clusters[0];
    for node in 0..3 {
        ring.stop(node).await;
    }
    std::fs::remove_file(ring.data_dir(0).join("keyspaces.json")).unwrap();
    std::fs::remove_dir_all(ring.data_dir(0).join("rocksdb")).unwrap();
    ring.start_again(0).await.unwrap();
    tokio::time::sleep(Duration::from_secs(8)).await; // paced: it finds itself alone, and could compare
    assert!(figure(ring, 0, "lag_seconds").await > 0.0);
    ring.restart(1).await;
    ring.restart(2).await;
    two.until_even().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_keyspace_is_not_deleted_without_a_node_that_would_go_on_sending_its_keys() {
    let mut ring = Cluster::start_with(3, EngineKind::Rocksdb, |config| {
        name_an_absent_site(config);
        config.sites.keyspaces.insert("orders".to_owned());
    })
    .await;
    let unshared = "/v1/keyspaces/carts";
    for keyspace in [ORDERS, unshared] {
        assert_eq!(ring.send(0, "PUT", keyspace, "{}").await.status, 201);
    }
    ring.stop(2).await;
    assert_eq!(ring.send(0, "DELETE", unshared, "").await.status, 204);
    let refused = ring.send(0, "DELETE", ORDERS, "").await;
    assert_eq!(refused.status, 503, "{refused:?}");
    assert_eq!(ring.send(0, "GET", ORDERS, "").await.status, 200);
    ring.restart(2).await;
    until(async || ring.send(0, "DELETE", ORDERS, "").await.status == 204).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_gets_old_tombstones_that_are_kept_for_other_sites() {
    let mut ring = Cluster::start_with(3, EngineKind::Rocksdb, |config| {
        hurry(config);
        config.hints.max_bytes = 0; // so that only a comparison brings them
        name_an_absent_site(config);
    })
    .await;
    ring.stop(2).await;
    let written = ring.put_kv(0, "/kv/gone", "v", &Value::Null).await;
    assert_eq!(written.status, 201, "{written:?}");
    let deleted = ring.send(0, "DELETE", "/kv/gone", "").await;
    assert_eq!(deleted.status, 200, "{deleted:?}");
    let is_old = async |node| {
        let status = status(&ring, node).await;
        status["reaping"]["blocked"][0]["reason"] == "site_away"
    };
    until(async || is_old(0).await || is_old(1).await).await;
    ring.restart(2).await;
    until(async || keys(&ring, 2).await == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_that_the_other_site_lacks_holds_up_no_other_and_follows_once_it_is_made() {
    let two = Two::start(1, |_, config| {
        config.sites.keyspaces.insert("orders".to_owned());
    });
    let two = two.await;
    let make = async |cluster: usize| {
        let rules = r#"{"conflict": "lww"}"#;
        let made = two.clusters[cluster].send(0, "PUT", ORDERS, rules).await;
        assert_eq!(made.status, 201, "{made:?}");
    };
    make(0).await;
    let written = two.clusters[0].send(0, "PUT", ORDER, r#"{"value": 1}"#);
    assert_eq!(written.await.status, 200);
    until(async || two.figure(0, 0, "refused_keyspaces").await > 0.0).await;
    two.put(0, 0, "k", &json!(1)).await;
    two.until_has(1, "k", &json!(1)).await;
    two.until_even().await;
    make(1).await;
    until(async || two.clusters[1].get(0, ORDER).await.body["value"] == 1).await;

    // Deleted and made again so quickly that the other site never finds it missing.
    two.until_even().await;
    let deleted = two.clusters[1].send(0, "DELETE", ORDERS, "").await;
    assert_eq!(deleted.status, 204, "{deleted:?}");
    make(1).await;
    for site in 0..2 {
        until(async || two.figure(site, 0, "refused_keyspaces").await > 0.0).await;
    }
    assert_eq!(two.clusters[1].get(0, ORDER).await.status, 404);
    let deleted = two.clusters[0].send(0, "DELETE", ORDERS, "").await;
    assert_eq!(deleted.status, 204, "{deleted:?}");
    make(0).await;
    let written = two.clusters[0].send(0, "PUT", ORDER, r#"{"value": 2}"#);
    assert_eq!(written.await.status, 200);
    until(async || two.clusters[1].get(0, ORDER).await.body["value"] == 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_comparison_that_meets_a_keyspace_before_the_site_was_asked_for_it_is_repeated_soon() {
    let two = Two::start(1, |_, config| {
        config.sites.keyspaces.insert("orders".to_owned());
        config.sites.notes_bytes = 1 << 16;
    });
    let two = two.await;
    let here = &two.clusters[0];
    two.cut(true);
    for_keys(here, 400, ("PUT", r#"{"value": 1}"#)).await;
    two.cut(false);
    two.until_even().await; // by a comparison, so the site has just been asked
    let made = here.send(0, "PUT", ORDERS, r#"{"conflict": "lww"}"#).await;
    assert_eq!(made.status, 201, "{made:?}");
    // More keys than can be noted, so that their partitions are compared at once.
    for key in 0..400 {
        let path = format!("{ORDER}-{key}");
        let written = here.send(0, "PUT", &path, r#"{"value": 1}"#).await;
        assert_eq!(written.status, 200, "{written:?}");
    }
    two.until_even().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_the_same_cluster_is_refused_as_a_site() {
    let two = Two::start(1, |_, _| ()).await;
    let client = SitesClient::connect(format!("http://{}", two.wires[0].address));
    let request = MergeRequest {
        from: "ams".to_owned(),
        to: "fra".to_owned(),
        cluster_id: Uuid::from_u128(1).to_string(),
        ..MergeRequest::default()
    };
    let refused = client.await.unwrap().merge(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
    assert!(refused.message().contains("copies"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_written_with_each_quorum_is_read_at_once_at_the_other_site() {
    let two = Two::start(3, |_, _| ()).await;
    two.until_even().await;
    let [here, there] = &two.clusters;
    let write_and_delete = async |key: usize| {
        let path = format!("/v1/data/k-{key}?{EVERYWHERE}");
        let read = format!("/v1/data/k-{key}?r=local_quorum&timeout=20s");
        let body = json!({"value": key}).to_string();
        let written = here.send(key % 3, "PUT", &path, body).await;
        assert_eq!(written.status, 200, "{written:?}");
        assert_eq!(there.get(key % 3, &read).await.body["value"], key);
        let deleted = there.send(key % 3, "DELETE", &path, "").await;
        assert!(deleted.status < 300, "{deleted:?}");
        assert_eq!(here.get(key % 3, &read).await.status, 404);
    };
    for first in (0..100).step_by(50) {
        join_all((first..first + 50).map(&write_and_delete)).await;
    }
    let put = PutRequest {
        key: "by-grpc".into(),
        value: "v".into(),
        write_consistency: "each_quorum".to_owned(),
        ..PutRequest::default()
    };
    here.grpc(1).await.put(put).await.unwrap();
    assert_eq!(there.get(2, "/kv/by-grpc").await.values(), ["v"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_quorum_is_unknown_when_the_link_breaks_and_rejected_once_that_is_known() {
    let two = Two::start(1, |_, _| ()).await;
    two.until_even().await;
    let write = async |key: &str| {
        let path = format!("/v1/data/{key}?{EVERYWHERE}");
        let cluster = &two.clusters[0];
        cluster.send(0, "PUT", &path, r#"{"value": 1}"#).await
    };
    two.cut(true);
    let broken = write("broken").await;
    assert_eq!(broken.body["error"]["outcome"], "unknown", "{broken:?}");
    until(async || two.figure(0, 0, "unreached_seconds").await > 2.0).await;
    let refused = write("refused").await;
    assert_eq!(
        (refused.status, refused.code()),
        (503, "quorum_unavailable")
    );
    assert_eq!(refused.body["error"]["outcome"], "rejected");
    two.put(0, 0, "ordinary", &json!(1)).await;
    two.cut(false);
    until(async || write("healed").await.status == 200).await;
    two.until_has(1, "broken", &json!(1)).await;
    for cluster in &two.clusters {
        assert_eq!(cluster.get(0, "/v1/data/refused").await.status, 404);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_quorum_is_refused_where_it_can_not_be_kept() {
    let two = Two::start(1, |_, config| {
        config.sites.keyspaces.remove("kv");
    });
    let two = two.await;
    for (method, path, body, why) in [
        ("GET", "/v1/data/k?r=each_quorum", "", "reads only ask"),
        ("DELETE", "/v1/data/k?r=each_quorum", "", "reads only ask"),
        ("DELETE", "/kv/k?w=each_quorum", "", "not shared"),
        ("PUT", ORDERS, r#"{"write": "each_quorum"}"#, "default"),
    ] {
        let answer = two.clusters[0].send(0, method, path, body).await;
        assert_eq!(answer.status, 400, "{answer:?}");
        assert!(answer.body.to_string().contains(why), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_other_sites_each_quorum_is_quorum() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let path = "/kv/k?w=each_quorum";
    assert_eq!(ring.put_kv(0, path, "v", &Value::Null).await.status, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn tombstones_wait_for_a_site_that_is_cut_off_and_then_go_at_both() {
    let two = Two::start(3, |_, config| {
        hurry(config);
        config.sites.compare_interval = Duration::from_secs(2);
    });
    let two = two.await;
    let [here, there] = &two.clusters;
    let all_have = async |count: usize| {
        let nodes = [here, there].map(|cluster| join_all((0..3).map(|node| keys(cluster, node))));
        join_all(nodes).await.concat() == [count; 6]
    };
    for_keys(here, 201, ("PUT", r#"{"value": 1}"#)).await;
    two.until_even().await;
    two.cut(true);
    for_keys(here, 200, ("DELETE", "")).await;
    until(async || held_up(here, "site_away").await == 200).await;
    assert_eq!(there.get(0, "/v1/data/k-7").await.status, 200);
    two.cut(false);
    let mut key = 0;
    until_within(4 * SOON, async || {
        key = (key + 1) % 200;
        let read = here.get(key % 3, &format!("/v1/data/k-{key}?r=all")).await;
        assert_ne!(read.status, 200, "{read:?}");
        key % 20 == 0 && all_have(1).await
    })
    .await;
    for cluster in [here, there] {
        until(async || cluster.get(0, "/v1/data/k-200").await.body["value"] == 1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tombstones_stay_while_a_node_of_the_other_site_names_a_third_one() {
    let two = Two::start(2, |own, config| {
        hurry(config);
        // "ams" has the first turn, and hears only of the first node at "fra".
        if own == 0 && config.name == "node-1" {
            let nowhere = vec!["127.0.0.1:1".to_owned()];
            config.sites.others.insert("zrh".to_owned(), nowhere);
        }
    });
    let two = two.await;
    for request in [("PUT", r#"{"value": 1}"#), ("DELETE", "")] {
        for_keys(&two.clusters[1], 1, request).await;
    }
    until(async || held_up(&two.clusters[1], "site_lists_differ").await == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_may_be_too_old_is_not_merged() {
    let two = Two::start(1, |_, _| ()).await;
    let client = SitesClient::connect(format!("http://{}", two.wires[0].address));
    let mut client = client.await.unwrap();
    let state = RecordState {
        donor: None,
        record: Some(Record {
            keyspace: "data".to_owned(),
            conflict: "lww".to_owned(),
            key: "k".into(),
        }),
        state: KeyState::new().encode(),
    };
    let mut merge = async |not_after| {
        let request = MergeRequest {
            from: "ams".to_owned(),
            to: "fra".to_owned(),
            within_ms: 15_000,
            states: vec![state.clone()],
            not_after,
            ..MergeRequest::default()
        };
        client.merge(request).await.unwrap().into_inner()
    };
    let undated = merge(None).await;
    assert_eq!(undated.refusals, ["unsupported"]);
    let NodeTime { run, ms } = undated.time.unwrap();
    let later = ms + 60_000;
    for (run, ms, is_late) in [(run, ms, true), (run ^ 2, later, true), (run, later, false)] {
        assert_eq!(merge(Some(NodeTime { run, ms })).await.is_late, is_late);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_few_compressed_bytes_take_little_memory() {
    let two = Two::start(1, |_, _| ()).await;
    let plain = SitesClient::connect(format!("http://{}", two.wires[0].address));
    let mut plain = plain.await.unwrap();
    let mut compressed = plain.clone().send_compressed(CompressionEncoding::Zstd);
    let zeros = |bytes| MergeRequest {
        from: "ams".to_owned(),
        to: "fra".to_owned(),
        states: vec![RecordState {
            donor: None,
            record: None,
            state: vec![0; bytes].into(),
        }],
        ..MergeRequest::default()
    };
    let small = compressed.merge(zeros(2 << 20)).await.unwrap();
    assert!(small.into_inner().takes_zstd);
    let large = compressed.merge(zeros(8 << 20)).await.unwrap_err();
    assert_eq!(large.code(), Code::ResourceExhausted, "{large}");
    plain.merge(zeros(8 << 20)).await.unwrap();
}

//! Creating, changing and deleting keyspaces while the ring runs, through any node.

use std::net::SocketAddr;
use std::time::Duration;

use annulus_node::config::{Config, EngineKind};
use annulus_proto::admin::v1::GetStatusRequest;
use annulus_proto::kv::v1 as pb;
use annulus_proto::kv::v1::keyspaces_client::KeyspacesClient;
use annulus_ring::NodeState;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::anti_entropy::metrics;
use crate::cluster::{Cluster, SOON, until};
use crate::reaping::{hurry, keys};

const ORDERS: &str = "/v1/keyspaces/orders";
const ORDER: &str = "/v1/keyspaces/orders/data/x";

/// Repeats [`make`] until the node has the keyspace: on a busy disk, votes come too late.
async fn make_at_last(ring: &Cluster, node: usize, rules: Value) {
    match make(ring, node, rules.clone()).await {
        503 | 504 => {}
        status => return assert_eq!(status, 201),
    }
    until(async || {
        make(ring, node, rules.clone()).await;
        ring.get(node, ORDERS).await.status == 200
    })
    .await;
}

/// Repeats the deletion until the node lacks the keyspace: on a busy disk, votes come too late.
async fn delete_at_last(ring: &Cluster, node: usize) {
    match ring.send(node, "DELETE", ORDERS, "").await.status {
        503 | 504 => {}
        status => return assert_eq!(status, 204),
    }
    until(async || ring.send(node, "DELETE", ORDERS, "").await.status == 404).await;
}

async fn make(ring: &Cluster, node: usize, rules: Value) -> u16 {
    ring.send(node, "PUT", ORDERS, rules.to_string())
        .await
        .status
}

#[tokio::test(flavor = "multi_thread")]
async fn one_made_through_one_node_serves_on_all_also_on_one_that_was_down() {
    let mut ring = Cluster::start(3, EngineKind::Rocksdb).await;
    assert_eq!(ring.get(1, ORDER).await.status, 400, "there is none yet");
    ring.stop(2).await;
    make_at_last(&ring, 0, json!({"conflict": "lww"})).await;
    let written = ring.send(1, "PUT", ORDER, r#"{"value": 1}"#).await;
    assert_eq!(written.status, 200, "{written:?}");
    ring.restart(2).await;
    let read = ring.get(2, ORDER).await;
    assert_eq!(read.body["value"], 1, "{read:?}");
    let shown = ring.get(2, ORDERS).await;
    assert_eq!(shown.body["conflict"], "lww", "{shown:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_at_once_one_is_made_everywhere() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    for round in 0..10 {
        let path = format!("/v1/keyspaces/orders-{round}");
        let make = async |node: usize, ttl: u32| {
            let rules = json!({"default_ttl": ttl}).to_string();
            ring.send(node, "PUT", &path, rules).await
        };
        let (one, other) = tokio::join!(make(0, 1), make(1, 2));
        let ttl = match (one.status, other.status) {
            (201, 409) => 1,
            (409, 201) => 2,
            _ => panic!("{one:?} {other:?}"),
        };
        for node in 0..3 {
            until(async || ring.get(node, &path).await.body["default_ttl"] == ttl).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_change_for_all_nodes_and_the_conflict_policy_never() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    make_at_last(&ring, 0, json!({"conflict": "lww"})).await;
    assert_eq!(make(&ring, 1, json!({})).await, 409, "that keeps siblings");
    let changed = ring.send(1, "PATCH", ORDERS, r#"{"max_value_bytes": 4}"#);
    let changed = changed.await;
    assert_eq!(changed.body["max_value_bytes"], 4, "{changed:?}");
    until(async || {
        let too_large = ring.send(2, "PUT", ORDER, r#"{"value": "longer"}"#).await;
        too_large.status == 413
    })
    .await;
    let refused = ring.send(2, "PATCH", ORDERS, r#"{"conflict": "siblings"}"#);
    let refused = refused.await;
    assert_eq!(refused.status, 400);
    let message = refused.body["error"]["message"].as_str().unwrap();
    assert!(message.contains("can't be changed"), "{message}");
    assert_eq!(ring.get(0, ORDERS).await.body["conflict"], "lww");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_one_leaves_all_disks_and_does_not_come_back_with_its_name() {
    let mut ring = Cluster::start_with(3, EngineKind::Rocksdb, hurry).await;
    make_at_last(&ring, 0, json!({"conflict": "lww"})).await;
    for key in 0..30 {
        let path = format!("/v1/keyspaces/orders/data/{key}?w=all");
        let written = ring.send(key % 3, "PUT", &path, r#"{"value": 1}"#).await;
        assert_eq!(written.status, 200, "{written:?}");
    }
    let kept = ring.put_kv(0, "/kv/kept?w=all", "v", &Value::Null).await;
    assert_eq!(kept.status, 201, "{kept:?}");
    ring.stop(2).await;
    delete_at_last(&ring, 1).await;
    assert_eq!(ring.send(1, "DELETE", ORDERS, "").await.status, 404);
    until(async || ring.get(0, ORDER).await.status == 400).await;
    ring.restart(2).await;
    make_at_last(&ring, 1, json!({"conflict": "siblings"})).await;
    for node in 0..3 {
        let path = "/v1/keyspaces/orders/kv/1?r=all";
        until(async || ring.get(node, path).await.status == 404).await;
        until(async || keys(&ring, node).await == 1).await;
    }
    assert_eq!(ring.get(2, "/kv/kept").await.values(), ["v"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_most_nodes_nothing_changes() {
    let mut ring = Cluster::start(3, EngineKind::Rocksdb).await;
    ring.stop(1).await;
    ring.stop(2).await;
    let refused = ring.send(0, "PUT", ORDERS, "{}").await;
    assert_eq!(refused.code(), "quorum_unavailable", "{refused:?}");
    assert_eq!(refused.body["error"]["outcome"], "rejected");
    ring.restart(1).await;
    until(async || ring.get(0, ORDERS).await.status == 404).await;
    make_at_last(&ring, 0, json!({})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_begun_without_most_nodes_ends_before_anybody_changes_something() {
    let mut ring = Cluster::start(3, EngineKind::Rocksdb).await;
    let version =
        async |ring: &Cluster| ring.get(0, "/v1/keyspaces").await.body["version"].as_u64();
    ring.stop(1).await;
    ring.stop(2).await;
    let refused = ring.send(0, "PUT", ORDERS, "{}").await;
    assert_eq!(refused.code(), "quorum_unavailable", "{refused:?}");
    let before = version(&ring).await;
    ring.restart(1).await;
    until(async || version(&ring).await > before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_whose_client_goes_away_happens_now_and_not_with_the_next_change() {
    let ring = Cluster::start(3, EngineKind::Rocksdb).await;
    make_at_last(&ring, 0, json!({})).await;
    until(async || ring.get(1, ORDERS).await.status == 200).await;
    let mut client = TcpStream::connect(ring.addresses(0).http).await.unwrap();
    let request = format!("DELETE {ORDERS} HTTP/1.1\r\nhost: orders\r\n\r\n");
    client.write_all(request.as_bytes()).await.unwrap();
    sleep(Duration::from_millis(5)).await; // paced: the node begins, and is not done
    drop(client);
    let is_gone = until(async || ring.get(1, ORDERS).await.status == 404);
    if timeout(SOON / 2, is_gone).await.is_err() {
        // A busy node may find the connection closed before it begins.
        let next = ring.send(0, "PUT", "/v1/keyspaces/next", "{}").await;
        assert_eq!(next.status, 201, "{next:?}");
        assert_eq!(ring.get(0, ORDERS).await.status, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configuration_makes_the_first_ones_and_changes_none() {
    let configure = |rules: &str| {
        let yaml = format!("{{name: x, keyspaces: {{orders: {rules}}}}}");
        let keyspaces = Config::parse(&yaml).unwrap().keyspaces;
        move |config: &mut Config| config.keyspaces.clone_from(&keyspaces)
    };
    let first = configure("{conflict: lww}");
    let mut ring = Cluster::start_with(1, EngineKind::Rocksdb, first).await;
    assert_eq!(ring.get(0, ORDERS).await.body["conflict"], "lww");
    ring.stop(0).await;
    ring.reconfigure(0, configure("{conflict: siblings}"));
    std::fs::remove_file(ring.data_dir(0).join("keyspaces.json")).unwrap();
    ring.restart(0).await;
    assert_eq!(ring.get(0, ORDERS).await.body["conflict"], "lww");
    assert_eq!(ring.send(0, "DELETE", ORDERS, "").await.status, 204);
    ring.stop(0).await;
    ring.restart(0).await;
    assert_eq!(ring.get(0, ORDERS).await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn who_looks_after_one_changes_it_alone() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let addresses = ring.addresses(0);
    let connect = async |address: SocketAddr| {
        let client = KeyspacesClient::connect(format!("http://{address}"));
        client.await.unwrap()
    };
    let mut manager = connect(addresses.admin).await;
    let wanted = |managed_by: &str, ttl| pb::Keyspace {
        name: "orders".to_owned(),
        rules: Some(pb::KeyspaceRules {
            default_ttl: Some(ttl),
            ..Default::default()
        }),
        managed_by: managed_by.to_owned(),
        made: 0,
    };
    let create = pb::CreateKeyspaceRequest {
        keyspace: Some(wanted("me", 5)),
    };
    let created = manager.create_keyspace(create).await.unwrap().into_inner();
    assert_eq!(created.keyspace.unwrap().managed_by, "me");
    let refused = ring.send(0, "DELETE", ORDERS, "").await;
    assert_eq!((refused.status, refused.code()), (409, "conflict"));
    let mut other = connect(addresses.grpc).await;
    let change = |managed_by| pb::ChangeKeyspaceRequest {
        keyspace: Some(wanted(managed_by, 6)),
    };
    let refused = other.change_keyspace(change("")).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::Aborted, "{refused:?}");
    let posing = change("KVKeyspace shop/orders");
    let refused = other.change_keyspace(posing).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{refused:?}");
    let changed = manager.change_keyspace(change("me")).await.unwrap();
    let rules = changed.into_inner().keyspace.unwrap().rules.unwrap();
    assert_eq!(rules.default_ttl, Some(6));
    let delete = pb::DeleteKeyspaceRequest {
        name: "orders".to_owned(),
        managed_by: "me".to_owned(),
    };
    manager.delete_keyspace(delete).await.unwrap();
    let listed = other
        .list_keyspaces(pb::ListKeyspacesRequest::default())
        .await;
    let listed = listed.unwrap().into_inner().keyspaces;
    let names: Vec<_> = listed.iter().map(|keyspace| &*keyspace.name).collect();
    assert_eq!(names, ["data", "kv", "types"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_is_told_the_levels_of_keyspaces() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let rules = json!({"read": "all", "write": "one"});
    make_at_last(&ring, 0, rules).await;
    let mut admin = ring.admin(0).await;
    let status = admin.get_status(GetStatusRequest {}).await.unwrap();
    let told = status.into_inner().keyspace_levels.into_iter();
    let told: Vec<_> = told.map(|levels| [levels.read, levels.write]).collect();
    assert_eq!(told, [["quorum", "quorum"], ["all", "one"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_alone_does_not_say_which_keyspaces_and_rules_there_are() {
    let mut ring = Cluster::start(3, EngineKind::Memory).await;
    make_at_last(&ring, 0, json!({"default_ttl": 9})).await;
    let same = r#"{"default_ttl": 9}"#;
    ring.stop(1).await;
    until(async || ring.send(0, "PATCH", ORDERS, same).await.status == 200).await;
    ring.stop(2).await;
    // For all that it knows, the others have changed them.
    for (method, path, body) in [
        ("PATCH", ORDERS, same),
        ("PUT", ORDERS, r#"{"default_ttl": 8}"#),
        ("PATCH", "/v1/keyspaces/other", same),
        ("DELETE", "/v1/keyspaces/other", ""),
        ("GET", "/v1/keyspaces/other", ""),
        ("GET", "/v1/keyspaces/other/kv/1?r=one", ""),
    ] {
        let told = ring.send(0, method, path, body).await;
        assert_eq!(told.status, 503, "{method} {path}: {told:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_leave_do_not_say_that_the_rules_are_as_wanted() {
    let mut ring = Cluster::start(5, EngineKind::Memory).await;
    let shrinking = ring.next_placement(|number, node| {
        if number >= 3 {
            node.state = NodeState::Draining;
        }
    });
    let shrinking = shrinking.await;
    for node in 0..5 {
        ring.install(node, &shrinking).await;
    }
    make_at_last(&ring, 2, json!({"default_ttl": 9})).await;
    // These two are most of the voters now, and can change the rules by themselves.
    ring.stop(0).await;
    ring.stop(1).await;
    let told = ring.send(2, "PATCH", ORDERS, r#"{"default_ttl": 9}"#).await;
    assert_eq!(told.status, 503, "{told:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_is_not_used_again_while_a_node_may_serve_the_deleted_one() {
    let mut ring = Cluster::start(5, EngineKind::Rocksdb).await;
    make_at_last(&ring, 0, json!({})).await;
    ring.stop(3).await;
    ring.stop(4).await;
    until(async || ring.send(0, "DELETE", ORDERS, "").await.status == 404).await;
    let refused = ring.send(0, "PUT", ORDERS, "{}").await;
    assert_eq!(refused.code(), "quorum_unavailable", "{refused:?}");
    until(async || ring.send(0, "PUT", "/v1/keyspaces/new", "{}").await.status < 300).await;
    ring.restart(3).await;
    let refused = ring.send(0, "PUT", ORDERS, "{}").await;
    assert_eq!(refused.code(), "quorum_unavailable", "{refused:?}");
    ring.restart(4).await;
    make_at_last(&ring, 0, json!({})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_of_a_deleted_one_go_with_it() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    make_at_last(&ring, 0, json!({"conflict": "lww"})).await;
    ring.get(0, ORDER).await;
    ring.get(0, "/kv/x").await;
    let (orders, kv) = (r#"keyspace="orders""#, r#"keyspace="kv""#);
    assert!(metrics(&ring, 0).await.contains(orders));
    assert_eq!(ring.send(0, "DELETE", ORDERS, "").await.status, 204);
    until(async || !metrics(&ring, 0).await.contains(orders)).await;
    assert!(metrics(&ring, 0).await.contains(kv));
}

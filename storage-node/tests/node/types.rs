//! `/v1/types/…`: typed values that several nodes change concurrently.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_node::config::EngineKind;
use serde_json::{Value, json};

use crate::cluster::{Answer, Cluster};

async fn change(ring: &Cluster, node: usize, key: &str, body: Value) -> Answer {
    let path = format!("/v1/types/{key}");
    let answer = ring.send(node, "POST", &path, body.to_string()).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    answer
}

#[tokio::test(flavor = "multi_thread")]
async fn what_all_nodes_add_at_a_time_counts_once_each() {
    const ROUNDS: usize = 20;
    let mut ring = Cluster::start(3, EngineKind::Rocksdb).await;
    let add = async |node: usize| {
        for _ in 0..ROUNDS {
            change(&ring, node, "hits", json!({"counter": {"add": 1}})).await;
        }
    };
    tokio::join!(add(0), add(1), add(2));
    ring.stop(1).await;
    for _ in 0..ROUNDS {
        change(&ring, 2, "hits", json!({"counter": {"add": -1}})).await;
    }
    ring.restart(1).await;
    change(&ring, 1, "hits", json!({"counter": {"add": 100}})).await;
    for node in 0..ring.len() {
        let found = ring.get(node, "/v1/types/hits").await;
        let expected = json!({"type": "counter", "value": 2 * ROUNDS + 100});
        assert_eq!(found.body, expected, "node {node}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_owner_goes_on_from_the_changes_that_it_has_missed() {
    // Enough that the restarted node is the first owner of some.
    const KEYS: usize = 12;
    let mut ring = Cluster::start_with(3, EngineKind::Rocksdb, |config| {
        config.hints.replay_jitter = Duration::from_secs(60);
    })
    .await;
    let add = || json!({"counter": {"add": 1}});
    let add_to_all = async |ring: &Cluster, node, sum: u64| {
        for key in 0..KEYS {
            let counter = change(ring, node, &format!("counter{key}"), add()).await;
            assert_eq!(counter.body["value"], sum);
            let field = json!({"map": {"add": {"n": 1}}});
            let map = change(ring, node, &format!("map{key}"), field).await;
            assert_eq!(map.body["value"]["n"], sum);
        }
    };
    add_to_all(&ring, 0, 1).await;
    ring.stop(1).await;
    add_to_all(&ring, 0, 2).await;
    for key in 0..KEYS {
        change(&ring, 0, &format!("reset{key}"), add()).await;
    }
    ring.restart(1).await;
    add_to_all(&ring, 1, 3).await;
    for key in (0..KEYS).map(|key| format!("reset{key}")) {
        change(&ring, 1, &key, json!({"counter": {"set": 0}})).await;
        let found = ring.get(1, &format!("/v1/types/{key}")).await;
        assert_eq!(found.body["value"], 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_set_is_read_by_pages_and_deleted_as_a_whole() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let members: Vec<_> = (0..250).map(|number| format!("m{number}")).collect();
    let added = change(&ring, 0, "set", json!({"set": {"add": members}})).await;
    assert_eq!(added.body, json!({"type": "set", "changed": 250}));
    let again = json!({"set": {"add": ["m1", "new"], "remove": ["m2", "none"]}});
    assert_eq!(change(&ring, 1, "set", again).await.body["changed"], 2);
    let (mut seen, mut after) = (BTreeSet::new(), String::new());
    loop {
        let page = ring.get(2, &format!("/v1/types/set?limit=60{after}")).await;
        let found = page.body["value"].as_array().unwrap();
        assert!(found.len() <= 60, "{}", found.len());
        for member in found {
            assert!(seen.insert(member.as_str().unwrap().to_owned()), "{member}");
        }
        let Some(next) = page.body["next"].as_str() else {
            break;
        };
        after = format!("&after={next}");
    }
    let kept = members.iter().filter(|member| *member != "m2").cloned();
    let expected: BTreeSet<_> = kept.chain(["new".to_owned()]).collect();
    assert_eq!(seen, expected);
    assert_eq!(
        ring.send(1, "DELETE", "/v1/types/set", "").await.status,
        204
    );
    assert_eq!(ring.get(2, "/v1/types/set").await.status, 404);
    // After the delete, the key can be used for another type.
    let field = json!({"map": {"set": {"f": "v"}, "add": {"n": 5}}, "ttl": 60});
    let made = change(&ring, 2, "set", field).await;
    let expected = json!({"type": "map", "changed": 2, "value": {"n": 5}});
    assert_eq!(made.body, expected);
    let found = ring.get(0, "/v1/types/set").await.body;
    assert_eq!(found["value"], json!({"f": "v", "n": 5}));
    assert!(found["ttl"].as_u64().is_some_and(|left| left <= 60));
    // A new string does not expire with the old value.
    for ttl in [Some(60), None] {
        let mut text = json!({"string": {"set": "v"}});
        if let Some(ttl) = ttl {
            text["ttl"] = ttl.into();
        }
        assert_eq!(change(&ring, 0, "set", text).await.status, 200);
        let found = ring.get(1, "/v1/types/set").await.body;
        assert_eq!(found["ttl"].is_null(), ttl.is_none(), "{found}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_tell_what_is_there_now_and_what_was_taken() {
    let ring = Cluster::start(2, EngineKind::Memory).await;
    for (body, expected) in [
        (
            json!({"counter": {"add": 2}}),
            json!({"type": "counter", "value": 2}),
        ),
        (
            json!({"counter": {"set": 7}}),
            json!({"type": "counter", "value": 7}),
        ),
    ] {
        assert_eq!(change(&ring, 0, "hits", body).await.body, expected);
    }
    for (body, popped) in [
        (
            json!({"list": {"push_right": ["a", "b"], "pop_left": 1}}),
            json!([]),
        ),
        (
            json!({"list": {"push_left": ["c"], "pop_left": 1}}),
            json!(["a"]),
        ),
        (json!({"list": {"pop_left": 5}}), json!(["c", "b"])),
    ] {
        assert_eq!(change(&ring, 1, "list", body).await.body["popped"], popped);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_method_is_told_those_of_typed_values() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let refused = ring.send(0, "PUT", "/v1/types/k", String::new()).await;
    assert_eq!(refused.status, 405);
    assert_eq!(refused.headers["allow"], "GET, HEAD, POST, DELETE");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_has_one_type_and_is_no_plain_value() {
    let ring = Cluster::start(2, EngineKind::Memory).await;
    change(&ring, 0, "k", json!({"string": {"set": "text"}})).await;
    let set = json!({"set": {"add": ["a"]}}).to_string();
    let refused = ring.send(1, "POST", "/v1/types/k", set).await;
    assert_eq!(refused.status, 409);
    let message = refused.body["error"]["message"].as_str().unwrap();
    assert!(message.contains("is a string"), "{message}");
    let path = "/v1/keyspaces/types/kv/k";
    for (method, body) in [("GET", ""), ("PUT", r#"{"value": "eA=="}"#), ("DELETE", "")] {
        let answer = ring.send(0, method, path, body).await;
        assert_eq!(answer.status, 400, "{method}: {answer:?}");
    }
    assert_eq!(ring.get(0, "/v1/types/k").await.body["value"], "text");
}

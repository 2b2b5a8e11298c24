//! `strong` keyspaces, whose owners agree on each change, over HTTP and gRPC.

use annulus_node::config::{Config, EngineKind, KeyspaceRules};
use annulus_proto::kv::v1 as pb;
use annulus_proto::model::{ErrorCode, Outcome};
use annulus_proto::read_status;
use annulus_replica::keyspace::ConflictPolicy;
use serde_json::json;

use crate::cluster::Cluster;

const PATH: &str = "/v1/keyspaces/locks/data/leader";

async fn start(engine: EngineKind) -> Cluster {
    let with_locks = |config: &mut Config| {
        let rules = KeyspaceRules {
            conflict: Some(ConflictPolicy::Strong),
            ..KeyspaceRules::default()
        };
        config.keyspaces.insert("locks".into(), rules);
    };
    Cluster::start_with(3, engine, with_locks).await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_many_gets_a_key_and_the_others_are_told_what_is_there() {
    let ring = start(EngineKind::Rocksdb).await;
    let absent = |who: usize| json!({"value": who, "if": {"absent": true}}).to_string();
    let tries = (0..6).map(|who| ring.send(who % 3, "PUT", PATH, absent(who)));
    let tries = futures::future::join_all(tries).await;
    let (won, lost): (Vec<_>, Vec<_>) = tries.into_iter().partition(|it| it.status == 200);
    assert_eq!(won.len(), 1, "{won:?} {lost:?}");
    let version = &won[0].body["version"];
    for lost in lost {
        assert_eq!((lost.status, lost.code()), (409, "conflict"), "{lost:?}");
        let error = &lost.body["error"];
        assert_eq!(error["outcome"], "rejected");
        assert_eq!(&error["current"]["version"], version);
    }
    for node in 0..3 {
        assert_eq!(&ring.get(node, PATH).await.body["version"], version);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_and_bodies_name_the_same_conditions() {
    let ring = start(EngineKind::Memory).await;
    let send = async |method: &str, header: Option<(&str, String)>, body: String| {
        let url = format!("http://{}{PATH}", ring.addresses(1).http);
        let mut request = ring.http.request(method.parse().unwrap(), url).body(body);
        if let Some((name, value)) = header {
            request = request.header(name, value);
        }
        request.send().await.unwrap().status().as_u16()
    };
    let value = || json!({"value": "a"}).to_string();
    let none = Some(("if-none-match", "*".to_owned()));
    assert_eq!(send("PUT", none.clone(), value()).await, 200);
    assert_eq!(send("PUT", none.clone(), value()).await, 409);
    let held = ring.get(0, PATH).await.body["version"].as_u64().unwrap();
    let one = |version: u64| Some(("if-match", format!("\"{version}\"")));
    assert_eq!(send("DELETE", one(held + 1), String::new()).await, 409);
    let both = json!({"value": "b", "if": {"value": "a"}}).to_string();
    assert_eq!(send("PUT", one(held), both.clone()).await, 400);
    assert_eq!(send("PUT", None, both.clone()).await, 200);
    assert_eq!(send("PUT", None, both).await, 409);
    let present = json!({"if": {"present": true}}).to_string();
    assert_eq!(send("DELETE", None, present.clone()).await, 204);
    assert_eq!(send("DELETE", None, present).await, 409);
}

/// Reads in these keyspaces return an empty context. A write with it would replace what others have written since, so
/// it must be refused.
#[tokio::test(flavor = "multi_thread")]
async fn contexts_are_refused_also_those_that_reads_show() {
    const BYTES: &str = "/v1/keyspaces/locks/kv/leader";
    let ring = start(EngineKind::Memory).await;
    let written = ring.send(0, "PUT", BYTES, json!({"value": "YQ=="}).to_string());
    assert_eq!(written.await.status, 201);
    let context = ring.get(1, BYTES).await.body["context"].clone();
    let next = json!({"value": "Yg==", "context": context}).to_string();
    let refused = ring.send(0, "PUT", BYTES, next).await;
    assert_eq!((refused.status, refused.code()), (400, "invalid_argument"));
    let seen = json!({"context": context}).to_string();
    assert_eq!(ring.send(0, "DELETE", BYTES, seen).await.status, 400);
    assert_eq!(ring.get(2, BYTES).await.body["values"][0]["value"], "YQ==");
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_names_conditions_and_versions_too() {
    let ring = start(EngineKind::Memory).await;
    let put = |condition: pb::key_condition::Kind| pb::PutRequest {
        keyspace: "locks".into(),
        key: "leader".into(),
        value: "me".into(),
        condition: Some(pb::KeyCondition {
            kind: Some(condition),
        }),
        ..pb::PutRequest::default()
    };
    let mut node = ring.grpc(0).await;
    let absent = pb::key_condition::Kind::Present(false);
    let written = node.put(put(absent.clone())).await.unwrap().into_inner();
    assert!(written.context.is_empty(), "there is nothing to hand back");
    let refused = read_status(&node.put(put(absent)).await.unwrap_err());
    assert_eq!(
        (refused.code, refused.outcome, refused.current),
        (
            ErrorCode::Conflict,
            Outcome::Rejected,
            Some(written.version)
        )
    );
    let same = pb::key_condition::Kind::Version(written.version);
    let next = node.put(put(same)).await.unwrap().into_inner();
    assert!(next.version > written.version);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_keyspaces_take_no_conditions() {
    let ring = start(EngineKind::Memory).await;
    let body = json!({"value": 1, "if": {"absent": true}}).to_string();
    let refused = ring.send(0, "PUT", "/v1/data/x", body).await;
    assert_eq!((refused.status, refused.code()), (400, "invalid_argument"));
    assert_eq!(ring.get(0, "/v1/data/x").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_is_read_from_one_owner_if_the_client_asks_for_that() {
    let ring = start(EngineKind::Memory).await;
    let path = "/v1/keyspaces/locks/types/n";
    let add = json!({"counter": {"add": 7}}).to_string();
    assert_eq!(ring.send(0, "POST", path, add).await.status, 200);
    crate::cluster::until(async || {
        let read = ring.get(0, &format!("{path}?r=one")).await;
        assert_ne!(read.status, 400, "{read:?}");
        read.body["value"] == 7
    })
    .await;
    assert_ne!(ring.get(0, &format!("{path}?r=1")).await.status, 400);
    assert_eq!(ring.get(0, &format!("{path}?r=all")).await.status, 400);
}

//! Redis commands in `strong` keyspaces, whose owners agree on each change: locks that only one client has, and numbers
//! that are given only once.

use std::collections::BTreeSet;

use annulus_node::config::{Config, EngineKind, KeyspaceRules};
use annulus_replica::keyspace::ConflictPolicy;
use futures::future::join_all;
use serde_json::json;

use super::client;
use crate::cluster::Cluster;

/// Starts three nodes on which database 1 is the `strong` keyspace `locks`.
pub(super) async fn ring() -> Cluster {
    let with_locks = |config: &mut Config| {
        let rules = KeyspaceRules {
            conflict: Some(ConflictPolicy::Strong),
            ..KeyspaceRules::default()
        };
        config.keyspaces.insert("locks".into(), rules);
        config.redis.databases.insert(1, "locks".into());
    };
    Cluster::start_with(3, EngineKind::Memory, with_locks).await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_many_takes_a_lock_and_no_number_comes_twice() {
    const TURNS: usize = 10;
    let ring = ring().await;
    let ring = &ring;
    let ask = |node: usize| async move {
        let mut redis = client(ring, node % 3).await;
        assert_eq!(redis.ask("select 1").await, "OK");
        let take = format!("set lock {node} nx px 30000");
        let taken = redis.at_last(&take).await;
        let mut numbers = Vec::new();
        for _ in 0..TURNS {
            numbers.push(redis.at_last("incr ids").await);
        }
        (taken == "OK", numbers)
    };
    let told = join_all((0..6).map(ask)).await;
    assert_eq!(told.iter().filter(|(taken, _)| *taken).count(), 1);
    let numbers: BTreeSet<_> = told.into_iter().flat_map(|(_, numbers)| numbers).collect();
    let expected: BTreeSet<_> = (1..=6 * TURNS).map(|number| number.to_string()).collect();
    assert_eq!(numbers, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn strings_and_numbers_are_as_elsewhere_and_there_is_nothing_else() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis
        .talk(&[
            ("select 1", "OK"),
            ("set a 1 ex 100", "OK"),
            ("incrby a 4", "5"),
        ])
        .await;
    let left: u32 = redis.ask("ttl a").await.parse().unwrap();
    assert!((50..=100).contains(&left), "it ends as before: {left}");
    redis
        .talk(&[
            ("getset a x", "5"),
            ("ttl a", "-1"),
            ("incr a", "!ERR value is not an integer or out of range"),
            ("set a y xx get", "x"),
            ("append a z", "2"),
            ("type a", "string"),
            ("setnx a w", "0"),
            ("expire a 50", "1"),
            ("persist a", "1"),
            ("mset b 1 c 2", "OK"),
            ("mget a b c d", "[yz 1 2 nil]"),
            ("getdel a", "yz"),
            ("exists a b b", "2"),
            ("pexpireat b 1", "1"),
            ("get b", "nil"),
            // A transaction may have only one key, because owners agree on each key separately.
            ("watch c", "OK"),
            ("multi", "OK"),
            ("incr c", "QUEUED"),
            ("expire c 100", "QUEUED"),
            ("exec", "[3 1]"),
            ("multi", "OK"),
            ("rename c d", "QUEUED"),
            (
                "exec",
                "!EXECABORT nothing was done: a transaction in this database can have only one key",
            ),
            ("del a b c", "1"),
        ])
        .await;
    let refused = redis.ask("sadd s x").await;
    assert!(refused.contains("strings and numbers alone"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_ways_in_see_the_same_values() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let path = "/v1/keyspaces/locks/data/n";
    let written = ring.send(1, "PUT", path, json!({"value": 7}).to_string());
    assert_eq!(written.await.status, 200);
    redis.talk(&[("select 1", "OK"), ("incr n", "8")]).await;
    assert_eq!(ring.get(2, path).await.body["value"], 8);
    let add = json!({"counter": {"add": 1}}).to_string();
    let added = ring.send(1, "POST", "/v1/keyspaces/locks/types/n", add);
    assert_eq!(added.await.body["value"], 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_stored_from_itself_keeps_what_was_set_meanwhile() {
    let ring = ring().await;
    let (mut one, mut other) = (client(&ring, 0).await, client(&ring, 0).await);
    assert_eq!(one.ask("select 1").await, "OK");
    assert_eq!(other.ask("select 1").await, "OK");
    for _ in 0..20 {
        assert_eq!(one.at_last("set bits @").await, "OK");
        let (length, set) = tokio::join!(
            one.at_last("bitop or bits bits none"),
            other.at_last("set bits A")
        );
        assert_eq!([length, set], ["1", "OK"]);
        assert_eq!(one.at_last("get bits").await, "A");
    }
}

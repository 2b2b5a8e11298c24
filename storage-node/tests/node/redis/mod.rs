//! The Redis protocol over real connections.

mod agreed;
mod channels;
mod client;
mod connections;
mod half_done;
mod large_answers;
mod large_collections;
mod races;
mod scripts;
mod slots;
mod transactions;
mod users;
mod values;
mod waiting;
mod wrong_clock;

use std::collections::BTreeSet;

use annulus_node::config::EngineKind;

use self::client::{Redis, sorted};
use crate::cluster::Cluster;

async fn ring() -> Cluster {
    Cluster::start(1, EngineKind::Memory).await
}

async fn client(ring: &Cluster, node: usize) -> Redis {
    Redis::connect(ring.addresses(node).redis).await
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_serves_any_key() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let (mut one, mut other) = (client(&ring, 0).await, client(&ring, 2).await);
    for key in 0..20 {
        assert_eq!(
            one.ask(&format!("incrby {key} {key}")).await,
            key.to_string()
        );
        assert_eq!(
            other.ask(&format!("incr {key}")).await,
            (key + 1).to_string()
        );
    }
    // One command with keys of several slots.
    assert_eq!(other.ask("mset a 1 b 2 c 3").await, "OK");
    assert_eq!(one.ask("mget a b c d").await, "[1 2 3 nil]");
    assert_eq!(one.ask("del a b c d").await, "3");
    let refused = one.ask("msetnx a 1 b 2").await;
    assert!(refused.starts_with("!CROSSSLOT"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_shows_each_key_once() {
    const KEYS: usize = 500;
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    for key in 0..KEYS {
        redis.write(format!("set key:{key} x\r\n")).await;
    }
    for _ in 0..KEYS {
        assert_eq!(redis.read().await, "OK");
    }
    assert_eq!(redis.ask("sadd other x").await, "1");
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let page = redis
            .ask(&format!("scan {cursor} match key:* count 10"))
            .await;
        let (next, keys) = page[1..page.len() - 1].split_once(' ').unwrap();
        found.extend(sorted(keys).into_iter().map(str::to_owned));
        if next == "0" {
            break;
        }
        next.clone_into(&mut cursor);
    }
    assert_eq!(found.len(), KEYS);
    assert_eq!(found.iter().collect::<BTreeSet<_>>().len(), KEYS);
    assert_eq!(sorted(&redis.ask("keys key:1?").await).len(), 10);
    redis
        .talk(&[
            ("scan 0 type set count 1000", "[0 [other]]"),
            ("dbsize", "501"),
            ("flushall", "OK"),
            ("dbsize", "0"),
            ("randomkey", "nil"),
            ("scan x", "!ERR invalid cursor"),
        ])
        .await;
}

/// With long patterns, one client could keep a node busy with comparing.
#[tokio::test(flavor = "multi_thread")]
async fn patterns_that_are_too_long_are_refused() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let (most, long) = ("x".repeat(1_024), "x".repeat(1_025));
    for (command, none) in [
        ("keys", "[]"),
        ("scan 0 match", "[0 []]"),
        ("hscan h 0 match", "[0 []]"),
        ("config get", "[]"),
        ("pubsub channels", "[]"),
    ] {
        assert_eq!(redis.ask(&format!("{command} {most}")).await, none);
        let refused = redis.ask(&format!("{command} {long}")).await;
        let expected = "!ERR patterns can have 1024 bytes at most";
        assert_eq!(refused, expected, "{command}");
    }
    let refused = redis.ask(&format!("publish {long} x")).await;
    let expected = "!ERR a channel's name has 1024 bytes at most";
    assert_eq!(refused, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_clients_learn_who_has_a_slot() {
    let ring = Cluster::start(4, EngineKind::Memory).await;
    let mut plain = client(&ring, 0).await;
    let disabled = plain.ask("cluster slots").await;
    assert_eq!(disabled, "!ERR This instance has cluster support disabled");
    let mut redis = Redis::connect(ring.addresses(0).redis_cluster).await;
    redis
        .talk(&[
            ("cluster keyslot 123456789", "12739"),
            ("cluster keyslot {123456789}.x", "12739"),
            ("select 1", "!ERR DB index is out of range"),
            (
                "mget {a}1 {a}2 b",
                "!CROSSSLOT Keys in request don't hash to the same slot",
            ),
        ])
        .await;
    let shards = redis.ask("cluster nodes").await;
    assert_eq!(shards.lines().count(), 4);
    assert_eq!(shards.matches("myself").count(), 1);
    // Each of the four nodes owns only three quarters of the keys.
    let (mut served, mut moved) = (0, 0);
    for key in 0..100 {
        match redis.ask(&format!("set {key} x")).await {
            answer if answer == "OK" => served += 1,
            answer if answer.starts_with("!MOVED ") => moved += 1,
            other => panic!("{other}"),
        }
    }
    assert!(served > 30 && moved > 5, "{served} {moved}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_random_key_is_found_among_many_emptied_ones() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    for key in 0..400 {
        assert_eq!(redis.ask(&format!("sadd {key} x")).await, "1");
        assert_eq!(redis.ask(&format!("srem {key} x")).await, "1");
    }
    for key in 'a'..='j' {
        assert_eq!(redis.ask(&format!("set {key} x")).await, "OK");
        assert_eq!(redis.ask("randomkey").await, key.to_string());
        assert_eq!(redis.ask(&format!("del {key}")).await, "1");
    }
}

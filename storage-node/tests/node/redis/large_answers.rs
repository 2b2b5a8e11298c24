//! Commands whose answers would be far larger than they are themselves.

use annulus_node::config::EngineKind;

use super::client::{Redis, command};
use super::{client, ring};
use crate::cluster::Cluster;

/// Sends a command whose last word is a value of nearly 1 MiB: the name of a field counts towards that limit, too.
async fn with_large_value(redis: &mut Redis, words: &[&str]) {
    let value = "v".repeat((1 << 20) - 1);
    redis.write(command(&[words, &[&value]].concat())).await;
    let answer = redis.read().await;
    assert!(answer == "OK" || answer == "1", "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_is_named_many_times_counts_each_time() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    with_large_value(&mut redis, &["hset", "h", "f"]).await;
    let answer = redis.ask(&format!("hmget h{}", " f".repeat(200))).await;
    assert!(answer.contains("more than 64 MiB"), "{answer:.200}");

    with_large_value(&mut redis, &["set", "big"]).await;
    redis.ask("multi").await;
    redis
        .write(command(&["eval", "return 1", "1", "big"]))
        .await;
    redis.read().await;
    redis.ask(&format!("mget{}", " big".repeat(200))).await;
    let answer = redis.ask("exec").await;
    assert!(answer.contains("TRYAGAIN"), "{answer:.200}");
}

#[tokio::test(flavor = "multi_thread")]
async fn more_old_values_than_fit_into_a_message_are_deleted_through_any_node() {
    let ring = Cluster::start(2, EngineKind::Memory).await;
    for node in 0..2 {
        let mut redis = client(&ring, node).await;
        let keys: Vec<String> = (0..70).map(|number| format!("{{big}}{number}")).collect();
        for key in &keys {
            with_large_value(&mut redis, &["set", key]).await;
        }
        assert_eq!(redis.ask(&format!("del {}", keys.join(" "))).await, "70");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_compares_messages_with_a_limited_amount_of_patterns() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let subscribe = |number: usize| format!("psubscribe *{number:01023}");
    for number in 0..256 {
        assert!(
            redis
                .ask(&subscribe(number))
                .await
                .starts_with("[psubscribe")
        );
    }
    assert!(redis.ask(&subscribe(256)).await.contains("TRYAGAIN"));
    redis.ask(&subscribe(0).replace("psub", "punsub")).await;
    assert!(redis.ask(&subscribe(256)).await.starts_with("[psubscribe"));
}

#[tokio::test(flavor = "multi_thread")]
async fn watching_too_much_is_an_error_and_no_conflict_to_retry() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    for number in 0..50 {
        let key = format!("{{big}}{number}");
        with_large_value(&mut redis, &["set", &key]).await;
        assert_eq!(redis.ask(&format!("watch {key}")).await, "OK");
    }
    redis
        .talk(&[("multi", "OK"), ("set {big}x v", "QUEUED")])
        .await;
    let answer = redis.ask("exec").await;
    assert!(answer.contains("MiB"), "{answer:.200}");
}

//! Commands that need only a small part of a large collection.

use annulus_node::config::EngineKind;
use annulus_replica::clock::{Clock as _, SystemClock};

use super::client::{Redis, command, sorted};
use super::{client, ring};
use crate::cluster::Cluster;
use crate::costs::done;

/// Adds the numbers below 6,000, which fill six pages.
async fn fill(redis: &mut Redis, adding: &str) {
    let numbers: Vec<_> = (0..6_000).map(|number| number.to_string()).collect();
    for some in numbers.chunks(1_000) {
        let answer = redis.ask(&format!("{adding} {}", some.join(" "))).await;
        assert!(!answer.starts_with('!'), "{answer}");
    }
}

/// Checks the answers to commands, and that none causes more than `most` of an operation.
async fn talk_within(ring: &Cluster, (operation, most): (&str, u64), rows: &[(&str, &str)]) {
    let mut redis = client(ring, 0).await;
    let began = SystemClock.now();
    for row in rows {
        let before = done(ring, operation).await;
        redis.talk_since(began, &[*row]).await;
        let caused = done(ring, operation).await - before;
        assert!(caused <= most, "{}: {caused} times {operation}", row.0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn whether_a_key_exists_is_told_without_a_count() {
    let ring = ring().await;
    let made = [
        ("sadd s a b", "2"),
        ("sadd emptied a", "1"),
        ("srem emptied a", "1"),
    ];
    client(&ring, 0).await.talk(&made).await;
    let rows = [
        ("exists s emptied", "1"),
        ("type s", "set"),
        ("type emptied", "none"),
        ("expire s 1000", "1"),
        ("ttl s", "1000"),
        ("persist s", "1"),
        ("randomkey", "s"),
        ("scan 0 type set count 1000", "[0 [s]]"),
    ];
    talk_within(&ring, ("crowd", 0), &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_in_a_list_ends_with_its_last_match() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    fill(&mut redis, "rpush l").await;
    let near = [
        ("lpos l 7", "7"),
        ("lpos l 5000 maxlen 100", "nil"),
        ("lrem l 1 3", "1"),
        ("lrem l -1 5990", "1"),
        ("linsert l before 4 5000", "5999"),
    ];
    talk_within(&ring, ("members", 2), &near).await;
    let far = [
        ("lpos l 5000 rank 2", "5000"),
        ("lpos l 5000 rank -1 count 0", "[5000 3]"),
        ("lpos l 5000 rank -1 maxlen 999", "5000"),
        ("lpos l 5000 rank -1 maxlen 998", "nil"),
        ("linsert l before x y", "-1"),
        ("lrem l 0 5000", "2"),
    ];
    redis.talk(&far).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_members_of_a_small_set_are_looked_up_in_a_large_one() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    fill(&mut redis, "sadd large").await;
    assert_eq!(redis.ask("sadd small 1 2 3 x").await, "4");
    let rows = [
        ("sinter large small", "[1 2 3]"),
        ("sinter large none", "[]"),
        ("sdiff small large", "[x]"),
    ];
    talk_within(&ring, ("members", 2), &rows).await;
    assert_eq!(sorted(&redis.ask("sdiff large small").await).len(), 5_997);
    assert_eq!(sorted(&redis.ask("sunion small large").await).len(), 6_001);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_set_that_fits_no_answer_is_popped_in_large_batches() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    let mut redis = client(&ring, 0).await;
    for part in 0..30 {
        let members = (0..1_000).map(|number| format!(" {part}:{number:02000}"));
        let sadd = format!("sadd s{}", members.collect::<String>());
        assert_eq!(redis.ask(&sadd).await, "1000");
    }
    assert_eq!(sorted(&redis.ask("spop s 10000").await).len(), 10_000);
    assert_eq!(redis.ask("scard s").await, "20000");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collection_that_fits_no_answer_is_searched_and_trimmed() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    let mut redis = client(&ring, 0).await;
    let value = "v".repeat(1_000_000);
    for length in (1..=56).map(|length| length.to_string()) {
        redis.write(command(&["rpush", "l", &value])).await;
        assert_eq!(redis.read().await, length);
        redis.write(command(&["hset", "h", &length, &value])).await;
        assert_eq!(redis.read().await, "1");
    }
    for whole in ["hgetall h", "lrange l 0 -1"] {
        let answer = redis.ask(whole).await;
        assert!(
            answer.starts_with("!ERR a command can read"),
            "{answer:.200}"
        );
    }
    assert_eq!(sorted(&redis.ask("hkeys h").await).len(), 56);
    assert_eq!(sorted(&redis.ask("hrandfield h 9").await).len(), 9);
    let rows = [
        ("rpush l a b", "58"),
        ("lpos l b", "57"),
        ("linsert l after b c", "59"),
        ("lrem l 0 b", "1"),
        ("ltrim l -2 -1", "OK"),
        ("lrange l 0 -1", "[a c]"),
    ];
    redis.talk(&rows).await;
}

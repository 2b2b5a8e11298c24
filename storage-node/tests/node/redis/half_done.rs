//! Commands of several parts, of which some fail.

use std::time::Duration;

use annulus_node::config::EngineKind;

use super::client::command;
use super::{client, ring};
use crate::cluster::{Cluster, until};
use crate::costs::sum;

#[tokio::test(flavor = "multi_thread")]
async fn a_command_says_that_nothing_was_changed_only_if_all_its_parts_say_so() {
    let mut ring = Cluster::start(4, EngineKind::Memory).await;
    ring.stop(2).await;
    ring.stop(3).await;
    let mut redis = client(&ring, 0).await;
    let (mut served, mut unserved) = (Vec::new(), Vec::new());
    for key in 0..60 {
        let answer = redis.ask(&format!("set {key} old")).await;
        if answer == "OK" {
            served.push(key);
        } else if answer.starts_with("!CLUSTERDOWN") {
            unserved.push(key);
        }
    }
    assert!(served.len() > 5 && unserved.len() > 5);
    for (good, bad) in served.iter().zip(&unserved) {
        let answer = redis.ask(&format!("mset {good} new {bad} new")).await;
        if !answer.starts_with("!ERR outcome unknown") {
            // This goes through the owner that would make the other change.
            let found = redis.ask(&format!("getset {good} newer")).await;
            assert_eq!(found, "old", "after {answer}");
        }
    }
    let answer = format!("mset {} new {} new", unserved[0], unserved[1]);
    let answer = redis.ask(&answer).await;
    assert!(answer.starts_with("!CLUSTERDOWN"), "{answer}");

    // go-redis and redis-py would send the whole pipeline again after such a word.
    let [good, bad] = [served[0], unserved[0]].map(|key| format!("append {key} x\r\n"));
    for pipeline in [[&*bad, &*good], [&*good, &*bad]] {
        redis.write(pipeline.concat()).await;
        let answers = [redis.read().await, redis.read().await];
        let is_told = |answer: &String| answer.starts_with("!ERR not executed: CLUSTERDOWN");
        assert!(answers.iter().any(is_told), "{answers:?}");
    }
    let alone = redis.ask(bad.trim()).await;
    assert!(alone.starts_with("!CLUSTERDOWN"), "{alone}");
}

#[tokio::test(flavor = "multi_thread")]
async fn scores_that_are_compared_one_by_one_are_checked_together() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let large = "v".repeat((1 << 20) + 1);
    let words = ["zadd", "z", "gt", "1", "a", "2", &large];
    redis.write(command(&words)).await;
    let answer = redis.read().await;
    assert!(answer.starts_with("!ERR value: has"), "{answer:.200}");
    assert_eq!(redis.ask("zcard z").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_pop_that_fails_halfway_answers_with_what_it_has_taken() {
    const PART: usize = 10_000;
    let mut ring = Cluster::start_with(3, EngineKind::Memory, |config| {
        config.limits.default_request_timeout = Duration::from_secs(20);
    })
    .await;
    let mut redis = client(&ring, 0).await;
    let members: Vec<_> = (0..3 * PART).map(|name| format!("1 {name}")).collect();
    for some in members.chunks(1_000) {
        let added = redis.ask(&format!("zadd z {}", some.join(" "))).await;
        assert_eq!(added, "1000");
    }
    let is_update = r#"operation="update""#;
    let updates =
        async |ring: &Cluster| sum(ring, "request_duration_seconds_count", is_update).await;
    let before = updates(&ring).await;
    redis.write(command(&["zpopmin", "z", "30000"])).await;
    until(async || updates(&ring).await > before).await;
    ring.stop(1).await;
    ring.stop(2).await;
    let answer = redis.read().await;
    let words = answer.split(' ').count();
    assert!(words >= 2 * PART, "{answer:.200}");
}

/// A `FLUSHDB` that went on would delete what is written minutes after a person has stopped it.
#[tokio::test(flavor = "multi_thread")]
async fn flushdb_ends_after_its_first_page_once_its_client_has_left() {
    let ring = ring().await;
    let (mut redis, mut leaving) = (client(&ring, 0).await, client(&ring, 0).await);
    for first in (0..10_500).step_by(500) {
        let pairs = (first..first + 500).map(|key| format!(" {{a}}{key} x"));
        let pairs: String = pairs.collect();
        assert_eq!(redis.ask(&format!("mset{pairs}")).await, "OK");
    }
    leaving.write("flushdb\r\n").await;
    leaving.end_writing().await;
    let answer = leaving.read().await;
    assert!(answer.starts_with("!ERR outcome unknown"), "{answer}");
    let left: usize = redis.ask("dbsize").await.parse().unwrap();
    assert!(left >= 500, "{left}");
}

//! Commands that read one key and write another, while a second client changes the same keys through another node.

use annulus_node::config::EngineKind;

use super::client;
use super::client::{Redis, sorted};
use crate::cluster::Cluster;

/// Number of times that each race is run. Each of them once lost data in most of its runs.
const ROUNDS: usize = 10;

async fn two_clients() -> (Cluster, Redis, Redis) {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let (one, other) = (client(&ring, 0).await, client(&ring, 1).await);
    (ring, one, other)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_two_clients_move_arrives() {
    let (_ring, mut one, mut other) = two_clients().await;
    for (from, to) in [("{s}a", "{s}b"), ("a", "b")].repeat(ROUNDS) {
        one.ask(&format!("del {from} {to}")).await;
        one.ask(&format!("sadd {from} x")).await;
        let smove = format!("smove {from} {to} x");
        let mut answers = <[_; 2]>::from(tokio::join!(one.ask(&smove), other.ask(&smove)));
        answers.sort();
        assert_eq!(answers, ["0", "1"]);
        assert_eq!(one.ask(&format!("smembers {to}")).await, "[x]");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_free_name_goes_to_one_collection_and_a_collection_to_one_name() {
    let (_ring, mut one, mut other) = two_clients().await;
    for _ in 0..ROUNDS {
        one.ask("del {n}a {n}b {n}c {n}d {n}e").await;
        one.talk(&[("rpush {n}a A", "1"), ("rpush {n}b B", "1")])
            .await;
        let (first, second) = tokio::join!(
            one.ask("renamenx {n}a {n}c"),
            other.ask("renamenx {n}b {n}c")
        );
        assert_ne!(first, second);
        assert_eq!(one.ask("exists {n}a {n}b {n}c").await, "2");

        let (first, second) =
            tokio::join!(one.ask("rename {n}c {n}d"), other.ask("rename {n}c {n}e"));
        assert_ne!(first, second);
        assert_eq!(one.ask("exists {n}c {n}d {n}e").await, "1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_stored_from_itself_keeps_what_was_added_meanwhile() {
    let (_ring, mut one, mut other) = two_clients().await;
    for _ in 0..ROUNDS {
        one.ask("del d s z bits").await;
        one.talk(&[
            ("sadd d old", "1"),
            ("sadd s more", "1"),
            ("zadd z 1 old", "1"),
            ("set bits @", "OK"),
        ])
        .await;
        tokio::join!(one.ask("sunionstore d d s"), other.ask("sadd d new"));
        assert_eq!(sorted(&one.ask("smembers d").await), ["more", "new", "old"]);
        tokio::join!(one.ask("zunionstore z 2 z s"), other.ask("zadd z 2 new"));
        assert_eq!(one.ask("zcard z").await, "3");
        tokio::join!(one.ask("bitop or bits bits none"), other.ask("set bits A"));
        assert_eq!(one.ask("get bits").await, "A");
    }
}

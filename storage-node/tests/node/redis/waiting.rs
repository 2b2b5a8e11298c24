//! Blocking pops: commands that wait for an element.

use std::time::Duration;

use annulus_node::config::EngineKind;
use futures::future::join_all;
use nix::sys::signal::Signal;
use tokio::time::timeout;

use super::client::{Redis, sorted};
use super::{client, ring};
use crate::cluster::{Cluster, until};
use crate::trio::Trio;

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_client_gets_what_comes_by_way_of_any_node() {
    let ring = Cluster::start(2, EngineKind::Memory).await;
    let (mut one, mut other) = (client(&ring, 0).await, client(&ring, 1).await);
    for (pop, expected) in [("blpop", "[b x]"), ("brpop", "[b y]")] {
        one.write(format!("{pop} a b 20\r\nping\r\n")).await;
        let pushed = other.ask("rpush b x y").await;
        assert!(!pushed.starts_with('!'), "{pushed}");
        assert_eq!(one.read().await, expected);
        assert_eq!(one.read().await, "PONG");
        assert_eq!(other.ask("del b").await, "1");
    }
    for (pop, expected) in [
        ("bzpopmin a z 20", "[z x 1]"),
        ("bzpopmax a z 20", "[z y 2]"),
        ("bzmpop 20 2 a z max count 5", "[z [[y 2] [x 1]]]"),
    ] {
        one.write(format!("{pop}\r\n")).await;
        assert_eq!(other.ask("zadd z 1 x 2 y").await, "2");
        assert_eq!(one.read().await, expected);
        other.ask("del z").await;
    }
    one.write("blmpop 20 2 a b left count 5\r\n").await;
    let pushed = other.ask("rpush b x y").await;
    assert!(!pushed.starts_with('!'), "{pushed}");
    assert_eq!(one.read().await, "[b [x y]]");
    one.write("brpoplpush {m}a {m}b 20\r\n").await;
    let pushed = other.ask("rpush {m}a x").await;
    assert!(!pushed.starts_with('!'), "{pushed}");
    assert_eq!(one.read().await, "x");
    one.talk(&[
        ("lrange {m}b 0 -1", "[x]"),
        ("blpop a b 0.05", "nil"),
        ("bzpopmin a b 0.05", "nil"),
        ("blmove {m}a {m}b left right 0.05", "nil"),
        ("blpop a -1", "!ERR timeout is negative"),
        ("blpop a x", "!ERR timeout is not a float or out of range"),
        ("set a x", "OK"),
        (
            "brpop a 1",
            "!WRONGTYPE Operation against a key holding the wrong kind of value",
        ),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_has_hung_up_takes_nothing() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    // A client may have sent more before it left, which waits for the pop.
    for sent in ["blpop list 0\r\n", "blpop list 0\r\nquit\r\n"] {
        let mut waiting = client(&ring, 0).await;
        assert_eq!(waiting.ask("ping").await, "PONG");
        waiting.write(sent).await;
        until(async || {
            redis
                .ask("info clients")
                .await
                .contains("blocked_clients:1\r\n")
        })
        .await;
        drop(waiting);
        until(async || redis.ask("client list").await.lines().count() == 1).await;
        until(async || {
            redis
                .ask("info clients")
                .await
                .contains("blocked_clients:0\r\n")
        })
        .await;
        redis
            .talk(&[
                ("rpush list x", "1"),
                ("blpop none 0.5", "nil"),
                ("llen list", "1"),
                ("del list", "1"),
            ])
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pop_ends_whose_client_has_sent_more_than_is_read_behind_it() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.body_read_timeout = Duration::from_millis(300);
    })
    .await;
    let (mut redis, mut waiting) = (client(&ring, 0).await, client(&ring, 0).await);
    waiting.write("blpop list 0\r\n").await;
    let is_blocked = "blocked_clients:1\r\n";
    until(async || redis.ask("info clients").await.contains(is_blocked)).await;
    waiting.write(vec![b'\n'; 1 << 20]).await;
    drop(waiting);
    until(async || !redis.ask("info clients").await.contains(is_blocked)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_key_is_meanwhile_does_not_end_a_wait() {
    let ring = ring().await;
    let (mut redis, mut waiting) = (client(&ring, 0).await, client(&ring, 0).await);
    waiting.write("blpop list 20\r\n").await;
    until(async || {
        redis
            .ask("info clients")
            .await
            .contains("blocked_clients:1\r\n")
    })
    .await;
    assert_eq!(redis.ask("set list x").await, "OK");
    tokio::time::sleep(Duration::from_millis(300)).await; // paced: longer than between two looks
    assert_eq!(redis.ask("del list").await, "1");
    let pushed = redis.ask("rpush list y").await;
    assert!(!pushed.starts_with('!'), "{pushed}");
    assert_eq!(waiting.read().await, "[list y]");
}

#[tokio::test(flavor = "multi_thread")]
async fn owners_that_hang_are_not_asked_again_and_again() {
    let trio = Trio::start().await; // its requests take a second at most
    let mut redis = Redis::connect(trio.addresses(0).redis).await;
    redis
        .talk(&[("sadd set a b", "2"), ("rpush list a", "1")])
        .await;
    (1..3).for_each(|node| trio.signal(node, Signal::SIGSTOP));
    // The last one needs an exact count, the others are content with an estimate. They ask at the same time, before the
    // owners count as down.
    let asked = ["type set", "scard set", "lpop list 0"].map(async |line| {
        let mut redis = Redis::connect(trio.addresses(0).redis).await;
        let answer = timeout(Duration::from_secs(5), redis.ask(line)).await;
        let answer = answer.expect("it gives up soon");
        assert!(answer.starts_with('!'), "{line}: {answer}");
    });
    join_all(asked).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pops_behind_one_that_waits_take_nothing() {
    let ring = ring().await;
    let (mut redis, mut waiting) = (client(&ring, 0).await, client(&ring, 0).await);
    assert_eq!(redis.ask("rpush jobs a b").await, "2");
    let sent = "blpop none 0\r\nblpop jobs 0\r\nlpop jobs\r\n";
    waiting.write(sent).await;
    until(async || {
        let info = redis.ask("info clients").await;
        info.contains("blocked_clients:1\r\n")
    })
    .await;
    drop(waiting);
    until(async || redis.ask("client list").await.lines().count() == 1).await;
    assert_eq!(redis.ask("lrange jobs 0 -1").await, "[a b]");
}

#[tokio::test(flavor = "multi_thread")]
async fn who_hangs_up_behind_the_pop_of_another_takes_nothing() {
    let trio = Trio::start().await;
    let address = trio.addresses(0).redis;
    let mut redis = Redis::connect(address).await;
    for key in 0..30 {
        // A write fails if the disks take more than a second.
        let add = format!("zadd {key} 1 a 2 b");
        until(async || !redis.ask(&add).await.starts_with('!')).await;
        assert_eq!(redis.ask(&format!("zrange {key} 0 -1")).await, "[a b]");
    }
    // This port lists the keys whose changes its node makes.
    let mut owner = Redis::connect(trio.addresses(1).redis_cluster).await;
    let keys = owner.ask("keys *").await;
    let key = sorted(&keys)[0];
    let (mut first, mut second) = (Redis::connect(address).await, Redis::connect(address).await);
    trio.signal(1, Signal::SIGSTOP);
    // Commands that arrive together begin together, so the first answer shows that the pop has begun.
    let sent = format!("exists none\r\nzpopmin {key}\r\n");
    first.write(sent).await;
    assert_eq!(first.read().await, "0");
    second.write(format!("bzpopmin {key} 0\r\n")).await;
    // It counts the members once before it waits for its turn.
    for _ in 0..3 {
        redis.ask(&format!("zcard {key}")).await;
    }
    drop(second);
    assert_eq!(redis.ask("exists none").await, "0");
    trio.signal(1, Signal::SIGCONT);
    first.read().await;
    until(async || redis.ask("client list").await.lines().count() == 2).await;
    assert_eq!(redis.ask(&format!("zscore {key} b")).await, "2");
}

/// Clients with types expect an element of a move, and a list of a pop.
#[tokio::test(flavor = "multi_thread")]
async fn a_move_in_a_transaction_finds_no_element_and_a_pop_no_list() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let commands = "multi\r\nbrpoplpush {m}a {m}b 0\r\nblpop {m}a 0\r\nexec\r\n";
    redis.write(commands).await;
    for line in ["+OK", "+QUEUED", "+QUEUED", "*2", "$-1", "*-1"] {
        assert_eq!(redis.read_line().await, line);
    }
}

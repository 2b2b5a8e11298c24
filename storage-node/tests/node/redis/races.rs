//! Commands that read before they write, while a second client changes the same keys through another node.

use std::cell::Cell;

use annulus_node::config::EngineKind;
use futures::future::join_all;

use super::client;
use super::client::{Redis, command, sorted};
use super::transactions::transact;
use crate::cluster::{Cluster, until};
use crate::costs::sum;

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
async fn what_is_added_all_the_time_is_renamed_away_once() {
    const ADDITIONS: u32 = 300;
    let (ring, mut one, mut other) = two_clients().await;
    let mut adder = client(&ring, 2).await;
    for (add, read) in [("hincrby {b} f 1", "hget TO f"), ("rpush {b} x", "llen TO")] {
        let is_over = Cell::new(false);
        let adding = async {
            adder
                .write(format!("{add}\r\n").repeat(ADDITIONS as usize))
                .await;
            for _ in 0..ADDITIONS {
                assert!(!adder.read().await.starts_with('!'));
            }
            is_over.set(true);
        };
        let drain = async |redis: &mut Redis, to: &str| {
            let mut sum = 0;
            loop {
                let was_over = is_over.get();
                if redis.ask(&format!("rename {{b}} {to}")).await == "OK" {
                    sum += redis
                        .ask(&read.replace("TO", to))
                        .await
                        .parse::<u32>()
                        .unwrap();
                } else if was_over {
                    return sum;
                }
            }
        };
        let sums = tokio::join!(drain(&mut one, "{b}1"), drain(&mut other, "{b}2"), adding);
        assert_eq!(sums.0 + sums.1, ADDITIONS, "{add}");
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

#[tokio::test(flavor = "multi_thread")]
async fn set_nx_get_says_to_one_client_that_there_was_nothing() {
    let (_ring, mut one, mut other) = two_clients().await;
    for round in 0..ROUNDS {
        let set = |who| format!("set lock{round} {who} nx get");
        let (mine, theirs) = (set("one"), set("other"));
        let answers = <[_; 2]>::from(tokio::join!(one.ask(&mine), other.ask(&theirs)));
        let holder = one.ask(&format!("get lock{round}")).await;
        assert_eq!(
            answers.iter().filter(|it| **it == holder).count(),
            1,
            "{answers:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_expiry_passes_to_the_value_of_another_client() {
    let (_ring, mut one, mut other) = two_clients().await;
    for _ in 0..ROUNDS {
        one.ask("set k old").await;
        let (read, _) = tokio::join!(one.ask("getex k ex 100"), other.ask("set k new"));
        assert_eq!(one.ask("ttl k").await == "-1", read == "old");

        one.ask("set {r}a old ex 100").await;
        tokio::join!(one.ask("rename {r}a {r}b"), other.ask("set {r}a new"));
        let is_new = one.ask("get {r}b").await == "new";
        assert_eq!(one.ask("ttl {r}b").await == "-1", is_new);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_on_lists_and_sorted_sets_notice_the_changes_of_another_client() {
    let (_ring, mut one, mut other) = two_clients().await;
    for _ in 0..ROUNDS {
        one.ask("rpush l p q").await;
        let (inserted, _) = tokio::join!(one.ask("linsert l after p x"), other.ask("lpop l"));
        let left = if inserted == "-1" { "[q]" } else { "[x q]" };
        assert_eq!(one.ask("lrange l 0 -1").await, left);
        tokio::join!(one.ask("rpushx l n"), other.ask("del l"));
        assert_eq!(one.ask("lrange l 0 -1").await, "[]");

        one.ask("rpush l p q").await;
        let (set, _) = tokio::join!(one.ask("lset l 0 x"), other.ask("lpop l"));
        assert_eq!(set, "OK");
        one.ask("del l").await;

        one.ask("rpush l p").await;
        tokio::join!(one.ask("lset l 0 x"), other.ask("ltrim l 1 -1"));
        assert_eq!(one.ask("exists l").await, "0");

        one.ask("zadd z 1 m").await;
        let (removed, _) =
            tokio::join!(one.ask("zremrangebyscore z 0 10"), other.ask("zadd z 2 m"));
        assert_eq!(removed, "1");
        one.ask("del z").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_whose_element_is_popped_at_once_does_not_answer_that_it_was_refused() {
    let (_ring, mut one, mut other) = two_clients().await;
    for _ in 0..10 * ROUNDS {
        one.ask("rpush l p").await;
        let (length, popped) = tokio::join!(one.ask("rpushx l n"), other.ask("lpop l 2"));
        assert!(length != "0" || popped == "[p]", "{popped}");
        one.ask("del l").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pops_find_an_element_that_was_just_inserted() {
    let (_ring, mut one, _) = two_clients().await;
    for _ in 0..ROUNDS {
        one.talk(&[
            ("rpush l a b c", "3"),
            ("lpop l", "a"),
            ("linsert l before c x", "3"),
        ])
        .await;
        one.talk(&[("lpop l", "b"), ("lpop l", "x"), ("lpop l", "c")])
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_popped_for_a_client_that_has_left_behind_a_long_pipeline() {
    let ring = super::ring().await;
    let (mut one, mut other) = (client(&ring, 0).await, client(&ring, 0).await);
    let set = command(&["set", "x", &"v".repeat(100_000)]);
    one.write(command(&["blpop", "q", "0"]) + &command(&["ping"]) + &set)
        .await;
    until(async || other.ask("info").await.contains("blocked_clients:1")).await;
    drop(one);
    until(async || other.ask("info").await.contains("connected_clients:1")).await;
    other.talk(&[("rpush q job", "1"), ("lpop q", "job")]).await;
    assert_eq!(other.ask("exists x").await, "0", "as in Redis");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watched_key_guards_the_reads_of_other_keys_behind_it_in_a_pipeline() {
    const INCREMENTS: usize = 4 * ROUNDS;
    let (ring, mut one, _) = two_clients().await;
    one.talk(&[("set {t}data 0", "OK")]).await;
    let count_up = async |node| {
        let (mut redis, mut done) = (client(&ring, node).await, 0);
        while done < INCREMENTS {
            redis
                .write(command(&["watch", "{t}guard"]) + &command(&["get", "{t}data"]))
                .await;
            assert_eq!(redis.read().await, "OK");
            let next = redis.read().await.parse::<usize>().unwrap() + 1;
            let changes = [
                format!("set {{t}}data {next}"),
                "hincrby {t}guard n 1".to_owned(),
            ];
            let answer = transact(&mut redis, &changes.each_ref().map(String::as_str)).await;
            done += usize::from(answer.contains("OK"));
        }
    };
    join_all([0, 1, 2].map(count_up)).await;
    assert_eq!(one.ask("get {t}data").await, (3 * INCREMENTS).to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_scripts_finds_that_a_hash_is_absent() {
    let (_ring, mut one, mut other) = two_clients().await;
    let script = "if redis.call('exists', KEYS[1]) == 1 then return 0 end return redis.call('hset', KEYS[1], ARGV[1], 1)";
    for _ in 0..ROUNDS {
        one.write(command(&["eval", script, "1", "lock", "one"]))
            .await;
        other
            .write(command(&["eval", script, "1", "lock", "other"]))
            .await;
        assert_ne!(one.read().await, other.read().await);
        one.talk(&[("hlen lock", "1"), ("del lock", "1")]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_fails_for_a_type_that_its_key_does_not_have() {
    let (_ring, mut one, mut other) = two_clients().await;
    for _ in 0..ROUNDS {
        one.ask("del {w}a").await;
        let both = transact(&mut one, &["set {w}a 2 nx", "hset {w}a f 3"]);
        let (both, _) = tokio::join!(both, other.ask("hset {w}a g 1"));
        assert!(both == "[nil 1]" || both.starts_with("[OK "), "{both}");

        one.talk(&[("del {w}a", "1"), ("sadd {w}a x", "1")]).await;
        let (renamed, _) = tokio::join!(one.ask("rename {w}a {w}b"), other.ask("set {w}a 1"));
        assert_eq!(renamed, "OK");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pop_of_all_members_ends_though_others_go_on_adding() {
    let ring = &Cluster::start(3, EngineKind::Rocksdb).await;
    let is_over = &Cell::new(false);
    let add = |adder: usize| async move {
        let (mut redis, mut member) = (client(ring, adder % 3).await, 0_u64);
        while !is_over.get() {
            member += 1;
            redis.ask(&format!("sadd s {adder}:{member}")).await;
        }
    };
    let pop = async {
        let mut redis = client(ring, 0).await;
        while sorted(&redis.ask("srandmember s 10").await).len() < 10 {}
        let popped = redis.ask("spop s 9223372036854775807").await;
        is_over.set(true);
        popped
    };
    let (popped, _) = tokio::join!(pop, join_all((0..9).map(add)));
    assert!(sorted(&popped).len() >= 10, "{popped}");
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_for_strings_spare_a_set_that_has_taken_the_key() {
    let (_ring, mut one, mut other) = two_clients().await;
    assert_eq!(one.ask("sadd s x").await, "1");
    for line in ["getdel k", "getset k new", "getex k ex 100"].repeat(ROUNDS) {
        assert_eq!(one.ask("set k old").await, "OK");
        let (stored, got) = tokio::join!(other.ask("sunionstore k s"), one.ask(line));
        assert_eq!(stored, "1");
        assert!(
            got == "old" || got.starts_with("!WRONGTYPE"),
            "{line}: {got}"
        );
        one.talk(&[("smembers k", "[x]"), ("ttl k", "-1")]).await;
        std::mem::swap(&mut one, &mut other);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn getset_spares_a_set_that_has_taken_a_busy_key() {
    let ring = &Cluster::start(1, EngineKind::Rocksdb).await;
    let mut redis = client(ring, 0).await;
    redis.talk(&[("sadd s x", "1"), ("set k v", "OK")]).await;
    let is_over = &Cell::new(false);
    let swap = |_: usize| async move {
        let mut redis = client(ring, 0).await;
        while !is_over.get() {
            // The key is never absent, so nil would mean that the set was replaced.
            let got = redis.at_last("getset k v").await;
            assert!(got == "v" || got.starts_with("!WRONGTYPE"), "{got}");
        }
    };
    let store = async {
        for _ in 0..5 * ROUNDS {
            // Meanwhile the others use up their first tries.
            redis.talk(&[("set k v", "OK"); 4]).await;
            assert_eq!(redis.ask("sunionstore k s").await, "1");
        }
        is_over.set(true);
    };
    tokio::join!(store, join_all((0..8).map(swap)));
}

/// Number of clients in a [`crowd`].
const CLIENTS: u64 = 64;

/// Starts a ring, and connects many clients to its first node.
async fn crowd() -> (Cluster, Vec<Redis>) {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let clients = join_all((0..CLIENTS).map(|_| client(&ring, 0))).await;
    (ring, clients)
}

/// Returns the number of requests that the ring has answered.
async fn requests(ring: &Cluster) -> u64 {
    sum(ring, "request_duration_seconds_count", "").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_work_on_a_busy_value_does_not_grow_with_the_square_of_its_clients() {
    let (ring, mut clients) = crowd().await;
    for (change, read) in [
        ("incrbyfloat f 1", "get f"),
        ("zincrby z 1 m", "zscore z m"),
    ] {
        let before = requests(&ring).await;
        let answers = join_all(clients.iter_mut().map(|redis| redis.ask(change))).await;
        let made = requests(&ring).await - before;
        // A read and a write for each try. A command fails at its first, and for each first try of another that overtakes it.
        assert!(made <= 2 * 3 * CLIENTS, "{change}: {made} requests");
        let done = answers.iter().filter(|it| !it.starts_with("!TRYAGAIN"));
        assert_eq!(clients[0].ask(read).await, done.count().to_string());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_that_were_overtaken_try_again_one_by_one() {
    let (ring, mut clients) = crowd().await;
    join_all(clients.iter_mut().map(|it| transact(it, &["append s x"]))).await;
    let made = requests(&ring).await;
    assert!(made <= 3 * 3 * CLIENTS, "{made} requests");
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_cap_one_list_share_their_trims() {
    let (ring, mut clients) = crowd().await;
    let fill = format!("rpush l{}", " x".repeat(1_000));
    for (trim, left) in [("ltrim l 0 99", "100"), ("ltrim l -10 -1", "10")] {
        clients[0].ask(&fill).await;
        let before = requests(&ring).await;
        let answers = join_all(clients.iter_mut().map(|redis| redis.ask(trim))).await;
        let is_known = |it: &String| it == "OK" || it.starts_with("!TRYAGAIN");
        assert!(answers.iter().all(is_known), "{answers:?}");
        let made = requests(&ring).await - before;
        assert!(made < CLIENTS, "{trim}: {made} requests");
        assert_eq!(clients[0].ask("llen l").await, left);
    }
    // A trim that has begun before a client's push does not count for that client.
    clients[0].ask("del l").await;
    let own = clients.iter_mut().enumerate().map(async |(at, redis)| {
        redis.ask(&format!("lpush l {at} newer")).await;
        if redis.ask("ltrim l 0 0").await != "OK" {
            return; // a busy machine has kept it waiting for too long
        }
        let left = redis.ask("lrange l 0 -1").await;
        assert!(
            !left.split(['[', ' ', ']']).any(|it| it == at.to_string()),
            "{at}: {left}"
        );
    });
    join_all(own).await;
}

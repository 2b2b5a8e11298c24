//! Several commands at once: transactions and watched keys.

use annulus_node::config::EngineKind;
use annulus_replica::clock::{Clock as _, SystemClock};

use super::client::{Redis, command};
use super::{client, ring};
use crate::cluster::{Cluster, SOON};

/// Sends all lines at once, between `MULTI` and `EXEC`, as most clients do. Returns the answer to `EXEC`.
pub(super) async fn transact(redis: &mut Redis, lines: &[&str]) -> String {
    let all = [&["multi"][..], lines, &["exec"][..]].concat();
    let sent = all.iter().map(|line| {
        let words: Vec<&str> = line.split(' ').collect();
        command(&words)
    });
    redis.write(sent.collect::<Vec<_>>().concat()).await;
    for _ in 0..=lines.len() {
        redis.read().await;
    }
    redis.read().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiry_in_the_past_takes_nothing_along_that_is_written_next() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    for expire in ["expire {t}b 0", "expireat {t}b 1"] {
        transact(&mut redis, &["rpush {t}a 1", "rpush {t}b 1"]).await;
        let lines = ["expire {t}a 0", "rpush {t}a x", expire, "rpush {t}b y"];
        assert_eq!(transact(&mut redis, &lines).await, "[1 1 1 1]");
        assert_eq!(redis.ask("pttl {t}b").await, "-1");
        assert_eq!(redis.ask("lrange {t}b 0 -1").await, "[y]");
    }
    let lines = [
        "set {t}c x pxat 1",
        "incr {t}c",
        "set {t}d 5 pxat 1",
        "incr {t}d",
    ];
    assert_eq!(transact(&mut redis, &lines).await, "[OK 1 OK 1]");
    assert_eq!(redis.ask("pttl {t}d").await, "-1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_watches_may_select_the_database_that_it_is_in() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis.talk(&[("watch k", "OK"), ("select 0", "OK")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_done_as_a_whole() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let mut redis = client(&ring, 1).await;
    let began = SystemClock.now();
    let made = transact(&mut redis, &["set a 0 nx", "incr a", "expire a 60"]).await;
    assert_eq!(made, "[OK 1 1]");
    let kept = transact(&mut redis, &["set a 0 nx", "incr a", "ping"]).await;
    assert_eq!(kept, "[nil 2 PONG]");
    let read = transact(&mut redis, &["get a", "incrby a 5", "ttl a"]).await;
    // The time to live runs down meanwhile, and is rounded to whole seconds.
    let mut gone = 0..=(began.elapsed().as_millis() + 500) / 1_000;
    assert!(
        gone.any(|gone| read == format!("[2 7 {}]", 60 - gone)),
        "{read}"
    );
    let rows: &[(&[&str], &str)] = &[
        (
            &["hset {t}h f v", "sadd {t}s x y", "del {t}h", "scard {t}s"],
            "[1 2 1 2]",
        ),
        (&["hgetall {t}h", "smove {t}s {t}u x"], "[[] 1]"),
        (&["rpush l a b c d", "lpop l", "llen l"], "[4 a 3]"),
        (
            &["lpush l x y", "ltrim l 0 2", "lrange l 0 -1"],
            "[5 OK [y x b]]",
        ),
        (&["rpoplpush l l", "lindex l 0"], "[b b]"),
        (&["zadd z 1 a 2 b", "expire z 60"], "[2 1]"),
        (
            &["zremrangebyscore z 0 1", "zadd z 3 c", "zcard z"],
            "[1 1 2]",
        ),
        (
            &["rpush q a b", "blpop q 0", "brpop q 0", "blpop q 0"],
            "[2 [q a] [q b] nil]",
        ),
        (&["rpush {p}l x", "sadd {p}s x"], "[1 1]"),
        (
            &["lpop {p}l 9", "rpush {p}l a", "spop {p}s 9", "sadd {p}s a"],
            "[[x] 1 [x] 1]",
        ),
        (&["lrange {p}l 0 -1", "smembers {p}s"], "[[a] [a]]"),
        (&["brpoplpush {t}none {t}q 0", "exists {t}q"], "[nil 0]"),
        (&["bzpopmin z 0"], "[[z b 2]]"),
        (
            &["set text 1", "append text 2", "get text", "set text 3"],
            "[OK 2 12 OK]",
        ),
        (
            &["rpush {t}m a b", "blpop {t}l {t}m 0", "lrem {t}m 0 b"],
            "[2 [{t}m a] 1]",
        ),
        (
            &["zadd z gt 5 c 1 d", "zincrby z 2 d", "zrange z 0 -1"],
            "[1 3 [d c]]",
        ),
        (&[], "[]"),
    ];
    for (lines, expected) in rows {
        assert_eq!(transact(&mut redis, lines).await, *expected, "{lines:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_at_fault_says_so_in_its_place() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    assert_eq!(redis.ask("hset h f v").await, "1");
    let wrong = "!WRONGTYPE Operation against a key holding the wrong kind of value";
    for (lines, expected) in [
        (["hincrby h n 1", "incr h"], format!("[1 {wrong}]")),
        (["get h", "hincrby h n 1"], format!("[{wrong} 2]")),
    ] {
        assert_eq!(transact(&mut redis, &lines).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_done_of_a_transaction_that_cannot_be_done_at_once() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    for lines in [
        &["set a 1", "set b 1"][..],
        &["set a 1", "fly"],
        &["set a 1", "keys *"],
        &["set a 1", "select 0"],
    ] {
        let refused = transact(&mut redis, lines).await;
        assert!(refused.starts_with("!EXECABORT "), "{lines:?}: {refused}");
        assert_eq!(redis.ask("exists a b").await, "0", "{lines:?}");
    }
    redis
        .talk(&[
            ("exec", "!ERR EXEC without MULTI"),
            ("discard", "!ERR DISCARD without MULTI"),
            ("multi", "OK"),
            ("multi", "!ERR MULTI calls can not be nested"),
            ("incr a", "QUEUED"),
            ("discard", "OK"),
            ("multi", "OK"),
            (
                "exec now",
                "!EXECABORT nothing was done: ERR wrong number of arguments for 'exec' command",
            ),
            ("multi", "OK"),
            ("reset", "RESET"),
            ("incr a", "1"),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_comes_after_a_transaction_does_not_spoil_it() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let sent = ["multi", "incr a", "exec", "fly", "incr a"].map(|word| format!("{word}\r\n"));
    redis.write(sent.concat()).await;
    for expected in ["OK", "QUEUED", "[1]"] {
        assert_eq!(redis.read().await, expected);
    }
    let unknown = redis.read().await;
    assert!(unknown.starts_with("!ERR unknown command"), "{unknown}");
    assert_eq!(redis.read().await, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_takes_many_elements_one_by_one() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let all: Vec<String> = (0..200).map(|number| number.to_string()).collect();
    let pushed = redis.ask(&format!("rpush queue {}", all.join(" "))).await;
    assert_eq!(pushed, "200");
    let taken = transact(&mut redis, &["lpop queue"; 150]).await;
    assert_eq!(taken, format!("[{}]", all[..150].join(" ")));
    assert_eq!(redis.ask("llen queue").await, "50");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watched_key_that_changes_undoes_the_transaction() {
    let ring = Cluster::start(2, EngineKind::Memory).await;
    let (mut redis, mut other) = (client(&ring, 0).await, client(&ring, 1).await);
    redis
        .talk(&[
            ("set {t}text a", "OK"),
            ("sadd {t}set a", "1"),
            ("watch {t}text {t}set {t}none", "OK"),
        ])
        .await;
    assert_eq!(transact(&mut redis, &["incr {t}n"]).await, "[1]");
    for change in [
        "set {t}text b",
        "sadd {t}set b",
        "incr {t}none",
        "del {t}text",
    ] {
        assert_eq!(redis.ask("watch {t}text {t}set {t}none").await, "OK");
        assert!(!other.ask(change).await.starts_with('!'));
        let undone = transact(&mut redis, &["incr {t}n"]).await;
        assert_eq!(undone, "nil", "{change}");
    }
    redis
        .talk(&[
            ("get {t}n", "1"),
            ("watch {t}n", "OK"),
            ("incr {t}n", "2"),
            ("unwatch", "OK"),
        ])
        .await;
    assert_eq!(transact(&mut redis, &["incr {t}n"]).await, "[3]");
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_that_read_and_write_take_turns() {
    const ROUNDS: usize = 20;
    let ring = Cluster::start(2, EngineKind::Memory).await;
    let add = async |node| {
        let mut redis = client(&ring, node).await;
        for _ in 0..ROUNDS {
            let done = transact(&mut redis, &["append a x", "incr {a}n"]).await;
            assert!(done.starts_with('['), "{done}");
        }
    };
    tokio::join!(add(0), add(1));
    let all = (2 * ROUNDS).to_string();
    let all = all.as_str();
    let mut redis = client(&ring, 0).await;
    redis.talk(&[("strlen a", all), ("get {a}n", all)]).await;
}

/// Reads that had begun would keep their place in the node's line, where all others give up after 2 s.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_waits_for_its_transaction_holds_nobody_up() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let others: Vec<String> = (0..250).map(|number| format!("{{q}}{number}")).collect();
    let mut slow = Vec::new();
    for name in ["mget", "sunion", "exists"].repeat(9) {
        let read = format!("{name} {{q}}a {}", others.join(" "));
        let lines = ["del {q}a", read.as_str()];
        let most = std::time::Duration::from_millis(1_900);
        let begun = tokio::time::Instant::now();
        let done = transact(&mut redis, &lines).await;
        slow.extend((begun.elapsed() >= most).then_some(name));
        // Once, it may be the machine that stalls.
        assert!(slow.len() <= 1, "it waits for itself: {slow:?}");
        assert!(done.starts_with("[0 ") && !done.contains('!'), "{done}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_does_not_take_what_came_and_was_taken_meanwhile() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let (mut watcher, mut other) = (client(&ring, 0).await, client(&ring, 1).await);
    other.ask("zadd full 9 later").await;
    let mut taken = Vec::new();
    for (key, add, read, take) in [
        (
            "full",
            "zadd full 1 job",
            "zrange full 0 0",
            "zrem full job",
        ),
        ("l", "rpush l job", "lindex l 0", "lpop l"),
        ("h", "hset h f job", "hget h f", "hdel h f"),
        ("s", "sadd s job", "scard s", "srem s job"),
        ("t", "set t job", "get t", "del t"),
    ] {
        watcher.ask(&format!("watch {key}")).await;
        other.ask(add).await;
        watcher.ask(read).await;
        other.ask(take).await;
        taken.push(transact(&mut watcher, &[take]).await);
        // What is over before the watch begins does not count.
        watcher.ask(&format!("watch {key}")).await;
        watcher.ask(read).await;
        assert_ne!(transact(&mut watcher, &[take]).await, "nil", "{key}");
    }
    assert_eq!(taken, ["nil"; 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_that_is_emptied_and_filled_from_another_one_does_not_expire() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    transact(
        &mut redis,
        &["rpush {t}a x", "expire {t}a 600", "rpush {t}b y"],
    )
    .await;
    let moved = transact(&mut redis, &["lpop {t}a", "rpoplpush {t}b {t}a"]).await;
    assert_eq!(moved, "[x y]");
    assert_eq!(redis.ask("ttl {t}a").await, "-1");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_answers_that_a_transaction_holds_count_as_its_memory() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_request_bytes = 64 << 20;
        config.limits.body_read_timeout = 2 * SOON;
    })
    .await;
    // Together, their commands take 20 MB and the answers about 100.
    let mut open = Vec::new();
    for _ in 0..60 {
        let mut redis = client(&ring, 0).await;
        redis.ask("multi").await;
        for _ in 0..10 {
            redis.write("info\r\n".repeat(499)).await;
            for _ in 0..499 {
                assert_eq!(redis.read().await, "QUEUED");
            }
        }
        open.push(redis);
    }
    let mut refused = 0;
    for redis in &mut open {
        // Those that have waited while memory was short are closed.
        let answer = redis.ask_unless_closed("exec").await;
        refused += usize::from(answer.is_none_or(|it| it.contains("had no memory budget left")));
    }
    assert!(refused > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn short_commands_that_make_long_strings_need_memory_for_them() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let mut redis = client(&ring, 0).await;
    let lines = (0..300).map(|key| format!("setbit {{t}}{key} 8388607 1"));
    let lines: Vec<_> = lines.collect();
    let lines: Vec<_> = lines.iter().map(String::as_str).collect();
    let refused = transact(&mut redis, &lines).await;
    assert!(refused.starts_with("!TRYAGAIN "), "{refused:.200}");
    assert_eq!(redis.ask("exists {t}0").await, "0");
    assert_eq!(transact(&mut redis, &lines[..2]).await, "[0 0]");
}

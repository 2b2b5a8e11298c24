//! Commands whose answers would be far larger than they are themselves.

use annulus_node::config::EngineKind;
use futures::future::join_all;

use super::client::{Redis, command};
use super::{client, ring};
use crate::anti_entropy::metrics;
use crate::cluster::{Cluster, until};
use crate::process::Process;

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
    assert!(answer.contains("read part by part"), "{answer:.200}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_element_that_a_transaction_moves_many_times_counts_each_time() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis.ask("multi").await;
    redis
        .ask(&format!("rpush k {}", "v".repeat(1_000_000)))
        .await;
    redis.talk(&[("rpoplpush k k", "QUEUED"); 200]).await;
    redis.ask("blpop k k 0").await;
    let answer = redis.ask("exec").await;
    assert!(answer.contains("read part by part"), "{answer:.200}");
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_elements_count_towards_the_changes_of_a_script() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let script = "local t = {} for i = 1, 7000 do t[i] = '' end \
        for i = 1, 20 do redis.call('rpush', KEYS[1], unpack(t)) end return redis.call('del', KEYS[1])";
    redis.write(command(&["eval", script, "1", "k"])).await;
    let answer = redis.read().await;
    assert!(answer.contains("changes more than"), "{answer:.200}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_of_many_strings_ends_once_its_answer_has_no_room() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    let mut redis = client(&ring, 0).await;
    with_large_value(&mut redis, &["set", "big"]).await;
    let answer = redis.ask(&format!("mget{}", " big".repeat(2_000))).await;
    assert!(answer.starts_with('!'), "{answer:.200}");
    let metrics = metrics(&ring, 0).await;
    let requests: u64 = metrics
        .lines()
        .filter(|line| line.starts_with("annulus_node_request_duration_seconds_count"))
        .filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok())
        .sum();
    assert!((2..1_000).contains(&requests), "{requests}");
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
async fn more_members_than_fit_into_a_message_are_stored_and_removed_through_any_node() {
    let ring = Cluster::start(2, EngineKind::Memory).await;
    let mut redis = client(&ring, 0).await;
    for number in 0..70 {
        let member = format!("{number}{}", "m".repeat(1_000_000));
        redis.write(command(&["zadd", "z", "1", &member])).await;
        assert_eq!(redis.read().await, "1");
    }
    for node in 0..2 {
        let talk = [
            ("zrangestore {c}a z 0 39", "40"),
            ("rename {c}a {c}b", "OK"),
            ("zcard {c}b", "40"),
            ("zunionstore copy 1 z", "70"),
            ("zremrangebyrank copy 0 -1", "70"),
        ];
        client(&ring, node).await.talk(&talk).await;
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

#[tokio::test(flavor = "multi_thread")]
async fn a_list_of_more_than_one_answer_can_carry_is_renamed() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let value = "v".repeat(1 << 20);
    for length in 1..=50 {
        redis.write(command(&["rpush", "{l}a", &value])).await;
        assert_eq!(redis.read().await, length.to_string());
    }
    let renamed = [
        ("rename {l}a {l}b", "OK"),
        ("llen {l}a", "0"),
        ("llen {l}b", "50"),
    ];
    redis.talk(&renamed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_whose_last_part_is_too_large_changes_nothing() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let large = "v".repeat((1 << 20) + 1);
    let many: Vec<String> = (0..10_000).map(|number| number.to_string()).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    for words in [
        [&["mset"], &many[..41]].concat(),
        [&["sadd", "set"], &many[..]].concat(),
        [&["rpush", "list"], &many[..]].concat(),
    ] {
        redis
            .write(command(&[&words[..], &[&large]].concat()))
            .await;
        let answer = redis.read().await;
        assert!(answer.starts_with("!ERR value: has"), "{answer:.200}");
        assert_eq!(redis.ask("dbsize").await, "0", "{}", words[0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collection_that_is_watched_and_read_counts_once() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let keys: Vec<String> = (0..251).map(|number| format!("{{w}}{number}")).collect();
    for key in &keys {
        assert_eq!(redis.ask(&format!("hset {key} f v")).await, "1");
    }
    for with_script in [false, true] {
        assert_eq!(redis.ask(&format!("watch {}", keys.join(" "))).await, "OK");
        assert_eq!(redis.ask("multi").await, "OK");
        if with_script {
            assert_eq!(redis.ask("eval return(1) 1 {w}0").await, "QUEUED");
        }
        for key in &keys {
            assert_eq!(redis.ask(&format!("hget {key} f")).await, "QUEUED");
        }
        let answer = redis.ask("exec").await;
        assert!(answer.ends_with("v v]"), "{answer:.200}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_scripts_make_up_takes_memory_of_answers() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    let mut redis = client(&ring, 0).await;
    let script = "eval_ro return(('x'):rep(8e6)) 1 a";
    redis.talk(&[("multi", "OK"), ("set a 1", "QUEUED")]).await;
    redis.talk(&[(script, "QUEUED"); 9]).await;
    let answer = redis.ask("exec").await;
    assert!(answer.starts_with("!TRYAGAIN "), "{answer:.200}");
    assert_eq!(redis.ask("get a").await, "nil");
    assert_eq!(redis.ask(script).await.len(), 8_000_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_node_tells_of_its_clients_takes_memory_of_answers() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    let (mut listeners, rest) = (Vec::new(), "x".repeat(1_000));
    for listener in 0..5 {
        let mut redis = client(&ring, 0).await;
        let names = (0..10_000).map(|number| format!("{listener}-{number}{rest}"));
        let names = names.collect::<Vec<_>>().join(" ");
        redis.ask(&format!("subscribe {names}")).await;
        listeners.push(redis);
    }
    let mut redis = client(&ring, 0).await;
    let answer = redis.ask("pubsub channels").await;
    assert!(answer.starts_with("!TRYAGAIN "), "{answer:.200}");
    let answer = redis.ask("pubsub channels 0-99*").await;
    assert!(answer.starts_with("[0-99"), "{answer:.200}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limited_number_of_commands_is_described_at_once() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    for what in ["info", "docs"] {
        for (names, begins) in [(1_000, "["), (1_001, "!ERR ")] {
            let line = format!("command {what}{}", " set".repeat(names));
            let answer = redis.ask(&line).await;
            assert!(answer.starts_with(begins), "{answer:.200}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tiny_members_take_memory_of_answers() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
        config.limits.default_request_timeout = std::time::Duration::from_secs(20);
    })
    .await;
    let mut redis = client(&ring, 0).await;
    let members: Vec<_> = (0..1_000).map(|it| format!("{it:032}")).collect();
    redis.ask(&format!("sadd s {}", members.join(" "))).await;
    assert_eq!(redis.ask("sintercard 2 s s").await, "1000");
    let answer = redis
        .ask(&format!("sintercard 900{}", " s".repeat(900)))
        .await;
    assert!(answer.contains("read part by part"), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn elements_that_are_skipped_take_no_memory_of_answers() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    let mut redis = client(&ring, 0).await;
    let value = "v".repeat(1 << 20);
    for length in 1..=56 {
        redis.write(command(&["rpush", "l", &value])).await;
        assert_eq!(redis.read().await, length.to_string());
    }
    let rows = [
        ("rpush l a b", "58"),
        ("lrange l 56 57", "[a b]"),
        ("ltrim l 0 56", "OK"),
        ("lindex l -1", "a"),
    ];
    redis.talk(&rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn popped_elements_take_memory_of_answers_and_none_is_lost() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    let (mut redis, mut slow) = (client(&ring, 0).await, client(&ring, 0).await);
    let value = "v".repeat(1 << 20);
    for length in 1..=64 {
        redis.write(command(&["rpush", "l", &value])).await;
        assert_eq!(redis.read().await, length.to_string());
    }
    slow.write(command(&["lpop", "l", "32"])).await;
    let popped = async { while redis.ask("llen l").await != "32" {} };
    let popped = tokio::time::timeout(std::time::Duration::from_secs(20), popped);
    popped.await.unwrap();
    let taken = redis.ask("lpop l 32").await.len() >> 20;
    assert!(taken < 32, "both answers don't fit");
    assert_eq!(redis.ask("llen l").await, (32 - taken).to_string());
    assert_eq!(slow.read().await.len() >> 20, 32);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_names_that_keys_finds_take_memory_of_answers() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    let mut redis = client(&ring, 0).await;
    for part in 0..24 {
        let pairs = (0..500).map(|it| format!(" {{{part}}}{it:0250} v"));
        let pairs: String = pairs.collect();
        redis
            .write(command(
                &format!("mset{pairs}").split(' ').collect::<Vec<_>>(),
            ))
            .await;
        assert_eq!(redis.read().await, "OK");
    }
    let value = "v".repeat(1 << 20);
    for length in 1..=46 {
        redis.write(command(&["rpush", "l", &value])).await;
        assert_eq!(redis.read().await, length.to_string());
    }
    let mut slow = Vec::new();
    for left in ["23", "0"] {
        let mut popper = client(&ring, 0).await;
        popper.write(command(&["lpop", "l", "23"])).await;
        slow.push(popper);
        let popped = async { while redis.ask("llen l").await != left {} };
        let popped = tokio::time::timeout(std::time::Duration::from_secs(20), popped);
        popped.await.unwrap();
    }
    let answer = redis.ask("keys *").await;
    assert!(answer.starts_with('!'), "{answer:.100}");
    assert!(redis.ask("keys {1}*").await.starts_with('['));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pop_of_many_members_holds_no_memory_for_those_that_stay() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    let (mut redis, mut slow) = (client(&ring, 0).await, client(&ring, 0).await);
    let rest = "m".repeat(100 << 10);
    for number in 0..400 {
        let added = redis.ask(&format!("zadd z {number} {number}{rest}")).await;
        assert_eq!(added, "1");
    }
    slow.write(command(&["zpopmin", "z", "160"])).await;
    until(async || redis.ask("zcard z").await == "240").await;
    // The members that stay fit beside the popped ones, but not beside all that the pop has read.
    until(async || redis.ask("zcount z -inf +inf").await == "240").await;
    assert_eq!(slow.read().await.len() >> 20, 15);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_begins_again_gives_back_the_memory_of_its_earlier_try() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    with_large_value(&mut client(&ring, 0).await, &["set", "big"]).await;
    // There is room for one copy of the value for each client, but not for two.
    let mut clients = join_all((0..40).map(|_| client(&ring, 0))).await;
    let asked = clients.iter_mut().map(|it| it.ask("setrange big 0 x"));
    let answers = join_all(asked).await;
    assert!(answers.iter().any(|it| it == "1048575"), "{answers:?}");
    let lacks_memory = |it: &String| it.contains("take answers") || it.contains("part by part");
    assert!(!answers.iter().any(lacks_memory), "{answers:?}");
}

/// The first key has the wrong type, so that each command ends before it has read the others.
#[tokio::test(flavor = "multi_thread")]
async fn keys_that_wait_to_be_read_take_little_memory() {
    let node = Process::start("").await;
    node.found().await;
    let mut redis = Redis::connect(node.addresses().redis).await;
    assert_eq!(redis.at_last("set text v").await, "OK");
    assert_eq!(redis.at_last("sadd set m").await, "1");
    let (memory, keys) = (node.peak_memory(), " k".repeat(200_000));
    for start in ["sunion text", "zunion 200001 text", "bitop or result set"] {
        let answer = redis.at_last(&format!("{start}{keys}")).await;
        assert!(answer.starts_with("!WRONGTYPE "), "{start}: {answer}");
        let taken = node.peak_memory().saturating_sub(memory) >> 20;
        assert!(taken < 256, "{start}: {taken} MiB");
    }
}

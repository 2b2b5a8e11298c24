//! Clients' scripts: what they see of their own changes, that these are made together or not at all, and the locks of
//! client libraries.

use std::time::Duration;

use annulus_node::config::EngineKind;
use annulus_replica::clock::{Clock as _, SystemClock};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::client::{Redis, command};
use super::{client, ring};
use crate::cluster::{Cluster, until};

/// Runs a script on these keys with these arguments.
async fn eval(redis: &mut Redis, script: &str, keys: &[&str], arguments: &[&str]) -> String {
    let count = keys.len().to_string();
    redis
        .write(command(
            &[&["eval", script, &count], keys, arguments].concat(),
        ))
        .await;
    redis.read().await
}

/// Gives a node a script, and returns its name for `evalsha`.
async fn load(redis: &mut Redis, script: &str) -> String {
    redis.write(command(&["script", "load", script])).await;
    redis.read().await
}

/// Client libraries send what belongs together in one pipeline, and not all scripts name the keys that they read.
#[tokio::test(flavor = "multi_thread")]
async fn a_script_sees_what_was_written_before_it() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let mut redis = client(&ring, 0).await;
    let script = "return redis.call('get', '{a}limit')";
    for round in 0..20 {
        let round = round.to_string();
        let set = command(&["set", "{a}limit", &round]);
        let eval = command(&["eval", script, "1", "{a}user"]);
        redis.write([set, eval].concat()).await;
        assert_eq!(redis.read().await, "OK");
        assert_eq!(redis.read().await, round);
    }
}

/// The connection runs commands of other slots meanwhile, so such a write could replace a later one.
#[tokio::test(flavor = "multi_thread")]
async fn a_script_stays_in_the_slots_that_it_names() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let script = "return redis.call('set', KEYS[1] .. ':v', 'first')";
    let refused = eval(&mut redis, script, &["u"], &[]).await;
    assert!(
        refused.contains("CROSSSLOT the script can't use 'u:v'"),
        "{refused}"
    );
    assert_eq!(eval(&mut redis, script, &["{u}"], &[]).await, "OK");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_lists_keys_of_all_slots() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis
        .talk(&[("set a 1", "OK"), ("set b 1", "OK"), ("sadd c 1", "1")])
        .await;
    let script = "redis.call('randomkey')
        local strings = redis.call('scan', 0, 'count', 100, 'type', 'string')[2]
        return redis.call('incrby', KEYS[1], redis.call('echo', #strings))";
    assert_eq!(eval(&mut redis, script, &["strings"], &[]).await, "2");
}

/// Sends the lines of its argument as commands, and returns all answers.
const SAY_ALL: &str = "
    local answers = {}
    for line in ARGV[1]:gmatch('[^\\n]+') do
        local words = {}
        for word in line:gmatch('%S+') do words[#words + 1] = word end
        answers[#answers + 1] = redis.pcall(unpack(words))
    end
    return answers";

/// Commands on a few keys of any type, so that many of them meet a value of another.
const LINES: &[&str] = &[
    "set {t}a 5",
    "set {t}a x nx",
    "set {t}b 7 ex 100",
    "get {t}a",
    "incr {t}a",
    "incrby {t}b 10",
    "append {t}b 1",
    "getdel {t}b",
    "del {t}a",
    "del {t}l {t}h",
    "exists {t}a {t}l {t}h {t}s {t}z",
    "type {t}a",
    "expire {t}l 100",
    "persist {t}l",
    "ttl {t}l",
    "rpush {t}l a b c",
    "lpush {t}l x y",
    "lpop {t}l",
    "rpop {t}l 2",
    "llen {t}l",
    "lrange {t}l 0 -1",
    "lrange {t}l 1 2",
    "lindex {t}l -1",
    "lset {t}l 0 new",
    "lrem {t}l 0 a",
    "ltrim {t}l 0 2",
    "rpoplpush {t}l {t}l",
    "rpoplpush {t}l {t}a",
    "hset {t}h f 1 g 2",
    "hsetnx {t}h f 9",
    "hincrby {t}h f 3",
    "hget {t}h f",
    "hdel {t}h f g",
    "sadd {t}h q",
    "lpush {t}h q",
    "hlen {t}h",
    "hgetall {t}h",
    "sadd {t}s a b c",
    "srem {t}s a",
    "sismember {t}s b",
    "scard {t}s",
    "smembers {t}s",
    "smove {t}s {t}h b",
    "zadd {t}z 1 a 2 b",
    "zincrby {t}z 5 a",
    "zrem {t}z b",
    "zrange {t}z 0 -1 withscores",
    "zpopmin {t}z",
    "zcard {t}z",
    "rename {t}a {t}b",
];

/// Sends the lines by themselves and in a script, each way to keys of its own, and then reads these keys. Returns the
/// first difference between the answers.
async fn difference(redis: &mut Redis, name: &str, lines: &[&str]) -> Option<String> {
    let plain = format!("{{plain-{name}}}");
    let mut expected = Vec::new();
    for line in lines {
        expected.push(redis.ask(&line.replace("{t}", &plain)).await);
    }
    let expected = format!("[{}]", expected.join(" "));
    let within = format!("{{script-{name}}}");
    let text = lines.join("\n").replace("{t}", &within);
    let key = format!("{within}a");
    let answers = eval(redis, SAY_ALL, &[&key], &[&text]).await;
    if answers != expected {
        return Some(format!("{answers} instead of {expected} for {text}"));
    }
    for line in [
        "get {t}a",
        "get {t}b",
        "lrange {t}l 0 -1",
        "hgetall {t}h",
        "smembers {t}s",
        "zrange {t}z 0 -1",
        "ttl {t}b",
        "ttl {t}l",
    ] {
        let answer = redis.ask(&line.replace("{t}", &within)).await;
        let expected = redis.ask(&line.replace("{t}", &plain)).await;
        if answer != expected {
            return Some(format!(
                "{line}: {answer} instead of {expected} after {text}"
            ));
        }
    }
    None
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_do_the_same_in_a_script() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    for seed in 0..60 {
        let mut rng = StdRng::seed_from_u64(seed);
        let count = rng.random_range(1..30);
        let lines: Vec<&str> = (0..count)
            .filter_map(|_| LINES.choose(&mut rng).copied())
            .collect();
        let mut tries = 0;
        until(async || {
            tries += 1;
            let began = SystemClock.now();
            let found = difference(&mut redis, &format!("{seed}-{tries}"), &lines).await;
            let Some(found) = found else {
                return true;
            };
            // A time to live is shown a second shorter after half a second, so a slow try is repeated with new keys.
            assert!(began.elapsed() > Duration::from_millis(400), "{found}");
            println!("{found}");
            false
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_script_reads_is_still_so_when_it_writes() {
    const ROUNDS: usize = 25;
    const MOVE: &str = "
        local from, to = tonumber(redis.call('get', KEYS[1])), tonumber(redis.call('get', KEYS[2]) or 0)
        if from == 0 then return 0 end
        redis.call('set', KEYS[1], from - 1)
        redis.call('set', KEYS[2], to + 1)
        return 1";
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let all = (4 * ROUNDS).to_string();
    let mut redis = client(&ring, 0).await;
    assert_eq!(redis.ask(&format!("set {{m}}from {all}")).await, "OK");
    let work = async |node| {
        let mut redis = client(&ring, node).await;
        let script = load(&mut redis, MOVE).await;
        let moving = format!("evalsha {script} 2 {{m}}from {{m}}to");
        for _ in 0..ROUNDS {
            let moved = redis.at_last(&moving).await;
            assert_eq!(moved, "1");
        }
    };
    tokio::join!(work(0), work(0), work(1), work(2));
    redis
        .talk(&[("mget {m}from {m}to", &format!("[0 {all}]"))])
        .await;
}

/// Adds to a field of a hash by reading it first. Returns the new number.
const ADD: &str = "
    local number = tonumber(redis.call('hget', KEYS[1], 'f') or 0) + 1
    redis.call('hset', KEYS[1], 'f', number)
    return number";

#[tokio::test(flavor = "multi_thread")]
async fn no_change_of_a_collection_is_lost_between_nodes() {
    const ROUNDS: usize = 60;
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let by_script = async |node| {
        let mut redis = client(&ring, node).await;
        let adding = format!("evalsha {} 1 h", load(&mut redis, ADD).await);
        for _ in 0..ROUNDS {
            let number = redis.at_last(&adding).await;
            assert!(number.parse::<usize>().is_ok(), "{number}");
        }
    };
    let watching = async |node| {
        let (mut redis, mut done) = (client(&ring, node).await, 0);
        while done < ROUNDS {
            assert_eq!(redis.ask("watch h").await, "OK");
            let before = redis.ask("hget h f").await.parse::<usize>().unwrap_or(0);
            let set = format!("hset h f {}", before + 1);
            let answers = [redis.ask("multi").await, redis.ask(&set).await];
            assert_eq!(answers, ["OK", "QUEUED"]);
            let said = redis.ask("exec").await;
            done += usize::from(said != "nil" && !said.starts_with("!TRYAGAIN "));
        }
    };
    let plain = async |node| {
        let mut redis = client(&ring, node).await;
        for _ in 0..ROUNDS {
            redis.at_last("hincrby h f 1").await;
        }
    };
    tokio::join!(
        by_script(0),
        by_script(1),
        watching(2),
        watching(0),
        plain(1),
        plain(2)
    );
    let all = (6 * ROUNDS).to_string();
    client(&ring, 0).await.talk(&[("hget h f", &all)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_is_a_part_of_its_transaction() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    for (line, expected) in [
        (&["multi"][..], "OK"),
        (&["set", "{p}a", "10"], "QUEUED"),
        (
            &["eval", "return redis.call('incr', KEYS[1])", "1", "{p}a"],
            "QUEUED",
        ),
        (
            &[
                "eval",
                "redis.call('del', KEYS[1]) error('no')",
                "1",
                "{p}a",
            ],
            "QUEUED",
        ),
        (&["append", "{p}a", "0"], "QUEUED"),
        (&["exec"], "[OK 11 !ERR user_script:1: no 3]"),
        (&["get", "{p}a"], "110"),
    ] {
        redis.write(command(line)).await;
        assert_eq!(redis.read().await, expected, "{line:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_within_a_transaction_rests_on_what_is_still_so() {
    const COMPARE: &str = "
        local one, other = redis.call('get', KEYS[1]), redis.call('get', KEYS[2])
        if one ~= other then error('torn') end
        return 'equal'";
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let change = async || {
        let mut redis = client(&ring, 0).await;
        for number in 0..200 {
            let set = format!("mset {{e}}one {number} {{e}}other {number}");
            assert_eq!(redis.ask(&set).await, "OK");
        }
    };
    let look = async || {
        let mut redis = client(&ring, 1).await;
        for _ in 0..50 {
            assert_eq!(redis.ask("multi").await, "OK");
            let queued = eval(&mut redis, COMPARE, &["{e}one", "{e}other"], &[]).await;
            assert_eq!(queued, "QUEUED");
            let found = redis.ask("exec").await;
            assert!(
                found == "[equal]" || found.starts_with("!TRYAGAIN"),
                "{found}"
            );
        }
    };
    tokio::join!(change(), look());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_that_only_reads_is_refused_to_write() {
    const WRITE: &str = "return redis.call('set', KEYS[1], 1)";
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    for (line, expected) in [
        (&["set", "k", "v"][..], "OK"),
        (
            &["eval_ro", "return redis.call('get', KEYS[1])", "1", "k"],
            "v",
        ),
        (
            &["eval", "#!lua\nreturn redis.call('del', KEYS[1])", "1", "k"],
            "1",
        ),
        (
            &[
                "eval",
                "#!lua flags=no-writes\nreturn redis.call('exists', KEYS[1])",
                "1",
                "k",
            ],
            "0",
        ),
        (
            &["eval", "#!python\nreturn 1", "0"],
            "!ERR Unexpected engine in script shebang: python",
        ),
        (
            &["eval", "#!lua a=b\nreturn 1", "0"],
            "!ERR Unknown lua shebang option: a=b",
        ),
        (
            &["eval", "#!lua flags=x\nreturn 1", "0"],
            "!ERR Unexpected flag in script shebang: x",
        ),
    ] {
        redis.write(command(line)).await;
        assert_eq!(redis.read().await, expected, "{line:?}");
    }
    let marked = format!("#!lua flags=no-writes,allow-oom\n{WRITE}");
    for line in [["eval_ro", WRITE, "1", "k"], ["eval", &marked, "1", "k"]] {
        redis.write(command(&line)).await;
        let refused = redis.read().await;
        assert!(
            refused.starts_with("!ERR Write commands are not allowed"),
            "{refused}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_can_change_a_large_value_often() {
    const FILL: &str = "
        for bit = 1, 64 do redis.call('setbit', KEYS[1], 8000000 + bit, 1) end
        return redis.call('bitcount', KEYS[1])";
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    assert_eq!(eval(&mut redis, FILL, &["large"], &[]).await, "64");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_that_fails_changes_nothing() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    for (script, part) in [
        (
            "redis.call('set', KEYS[1], 1) redis.call('lpush', KEYS[1], 1)",
            "!WRONGTYPE",
        ),
        (
            "redis.call('set', KEYS[1], 1) error('no')",
            "!ERR user_script:1: no",
        ),
        (
            "redis.call('set', KEYS[1], 1) redis.call('set', 'elsewhere', 1)",
            "!CROSSSLOT",
        ),
        (
            "redis.call('set', KEYS[1], 1) redis.call('flushall')",
            "!ERR This Redis command is not allowed",
        ),
        (
            "redis.call('set', KEYS[1], 1) redis.call('nothing')",
            "!ERR Unknown Redis command",
        ),
        (
            "redis.call('set', KEYS[1], 1) while true do end",
            "!ERR the script took too long",
        ),
    ] {
        let failed = eval(&mut redis, script, &["k"], &[]).await;
        assert!(failed.starts_with(part), "{script}: {failed}");
        assert_eq!(redis.ask("exists k").await, "0", "{script}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_are_known_by_their_hashes() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let name = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"; // of `return 1`
    redis
        .talk(&[(&format!("script exists {name}"), "[0]")])
        .await;
    let unknown = redis.ask(&format!("evalsha {name} 0")).await;
    assert!(unknown.starts_with("!NOSCRIPT "), "{unknown}");
    redis.write(command(&["script", "load", "return 1"])).await;
    assert_eq!(redis.read().await, name);
    redis
        .talk(&[
            (&format!("evalsha {} 0", name.to_uppercase()), "1"),
            (&format!("script exists {name}"), "[1]"),
            ("script flush", "OK"),
            (&format!("script exists {name}"), "[0]"),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_are_released_and_extended_by_who_holds_them() {
    const RELEASE: &str = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
    const EXTEND: &str = "
        if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
        local left = redis.call('pttl', KEYS[1])
        if left < 0 then return 0 end
        return redis.call('pexpire', KEYS[1], left + ARGV[2])";
    let ring = super::agreed::ring().await;
    let mut redis = client(&ring, 0).await;
    // In database 1 the owners agree on each change.
    for database in ["0", "1"] {
        assert_eq!(redis.ask(&format!("select {database}")).await, "OK");
        assert_eq!(redis.ask("set lock mine nx px 100000").await, "OK");
        for (script, arguments, expected) in [
            (EXTEND, ["other", "50000"], "0"),
            (EXTEND, ["mine", "50000"], "1"),
            (RELEASE, ["other", ""], "0"),
            (RELEASE, ["mine", ""], "1"),
            (RELEASE, ["mine", ""], "0"),
        ] {
            let answer = eval(&mut redis, script, &["lock"], &arguments).await;
            assert_eq!(answer, expected, "{arguments:?} in {database}");
            if (script, expected) == (EXTEND, "1") {
                let left: u64 = redis.ask("ttl lock").await.parse().unwrap();
                assert!((149..=151).contains(&left), "{left} in {database}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expression_as_deep_as_a_script_is_long_leaves_the_node_alive() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let levels = (0..450).rev();
    let sums = levels.map(|level: usize| "+a".repeat(250.min(900 - 2 * level)) + ")");
    let (opened, sums) = ("(".repeat(450), sums.collect::<String>());
    let script = format!("local a = #KEYS return {opened}a{sums}");
    let answer = eval(&mut redis, &script, &[], &[]).await;
    assert!(answer == "0" || answer.contains("ERR"), "{answer}");
    assert_eq!(redis.ask("ping").await, "PONG");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scripts_of_a_transaction_share_their_time() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis.ask("multi").await;
    for script in ["while true do end", "return redis.call('set', KEYS[1], 1)"] {
        assert_eq!(eval(&mut redis, script, &["k"], &[]).await, "QUEUED");
    }
    let answer = redis.ask("exec").await;
    assert_eq!(answer.matches("took too long").count(), 2, "{answer}");
    assert_eq!(redis.ask("exists k").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_that_a_script_returns_keeps_its_changes_and_one_that_it_raises_does_not() {
    let ring = Cluster::start(1, EngineKind::Memory).await;
    let mut redis = client(&ring, 0).await;
    for (end, answer) in [
        ("return redis.error_reply('LIMIT no')", "!LIMIT no"),
        ("error(redis.error_reply('LIMIT no'))", "!LIMIT no"),
        ("error({err = true})", "!ERR "),
    ] {
        let script = format!("redis.call('incr', KEYS[1]) {end}");
        let answered = eval(&mut redis, &script, &["tries"], &[]).await;
        assert!(answered.starts_with(answer), "{end}: {answered}");
        assert_eq!(redis.ask("get tries").await, "1", "{end}");
    }
}

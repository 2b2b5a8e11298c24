//! Redis commands for data, each group on one node.

use annulus_node::config::{Config, EngineKind, KeyspaceRules};
use annulus_replica::keyspace::ConflictPolicy;

use super::client::sorted;
use super::{client, ring};
use crate::cluster::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn strings_and_numbers() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis
        .talk(&[
            ("get a", "nil"),
            ("set a 1 xx", "nil"),
            ("set a 1 nx", "OK"),
            ("set a 2 nx get", "1"),
            ("set a 2 get", "1"),
            ("set a 2 nx xx", "!ERR syntax error"),
            ("setnx a 3", "0"),
            ("getset a 5", "2"),
            ("incr a", "6"),
            ("decrby a 10", "-4"),
            ("incrbyfloat a 4.5", "0.5"),
            ("incrbyfloat f 0.1", "0.1"),
            ("incrbyfloat f 0.2", "0.3"),
            ("incr a", "!ERR value is not an integer or out of range"),
            ("set a 9223372036854775807", "OK"),
            ("incr a", "!ERR increment or decrement would overflow"),
            ("append b ab", "2"),
            ("append b cd", "4"),
            ("strlen b", "4"),
            ("getrange b 1 -2", "bc"),
            ("setrange b 2 xyz", "5"),
            ("get b", "abxyz"),
            (
                "setrange b 9999999 x",
                "!ERR string exceeds maximum allowed size (1048576 bytes)",
            ),
            ("mset {t}a 1 {t}b 2 {t}a 3", "OK"),
            ("mget {t}a {t}b {t}c", "[3 2 nil]"),
            ("msetnx {t}c 1 {t}a 1", "0"),
            ("msetnx {t}c 1 {t}d 1", "1"),
            ("getdel {t}c", "1"),
            ("getdel {t}c", "nil"),
            ("setbit bits 7 1", "0"),
            ("getbit bits 7", "1"),
            ("bitcount bits", "1"),
            ("bitpos bits 1", "7"),
            ("bitop not inverse bits", "1"),
            ("bitcount inverse", "7"),
            ("hset hash f v", "1"),
            (
                "get hash",
                "!WRONGTYPE Operation against a key holding the wrong kind of value",
            ),
            (
                "incr hash",
                "!WRONGTYPE Operation against a key holding the wrong kind of value",
            ),
            ("mget a hash", "[9223372036854775807 nil]"),
            ("set hash x", "OK"),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_of_strings_end_where_they_do_in_redis() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis
        .talk(&[
            ("set a ab", "OK"),
            ("getrange a 0 -100", "a"),
            ("getrange a -100 -100", "a"),
            ("getrange a 1 -100", ""),
            ("getrange a -5 -6", ""),
            ("getrange none 0 -100", ""),
            ("bitcount a 0 -100", "3"),
            ("bitcount a -5 -6", "0"),
            ("bitpos a 1 0 -100", "1"),
            ("bitpos a 0 0 -100 bit", "0"),
            ("bitpos none 0", "0"),
            ("set empty ", "OK"),
            ("bitpos empty 0", "-1"),
            ("bitcount empty", "0"),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_when_they_end() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis
        .talk(&[
            ("ttl a", "-2"),
            ("expire a 10", "0"),
            ("set a 1 ex 100", "OK"),
            ("ttl a", "100"),
            ("expire a 50 gt", "0"),
            ("expire a 50 lt", "1"),
            ("ttl a", "50"),
            ("incr a", "2"),
            ("ttl a", "50"),
            ("persist a", "1"),
            ("persist a", "0"),
            ("ttl a", "-1"),
            ("expire a 50 xx", "0"),
            ("getex a ex 60", "2"),
            ("ttl a", "60"),
            ("set a 3 keepttl", "OK"),
            ("ttl a", "60"),
            ("set a 3", "OK"),
            ("pexpiretime a", "-1"),
            ("expireat a 4102444800", "1"),
            ("expiretime a", "4102444800"),
            ("pexpireat a 4102444800600", "1"),
            ("expiretime a", "4102444801"),
            (
                "expire a 9223372036854776",
                "!ERR invalid expire time in 'expire' command",
            ),
            ("set a 1 ex 0", "!ERR invalid expire time in 'set' command"),
            ("expire a -1", "1"),
            ("exists a", "0"),
            ("set {t}a x ex 100", "OK"),
            ("rename {t}a {t}b", "OK"),
            ("ttl {t}b", "100"),
            ("rename {t}a {t}c", "!ERR no such key"),
            ("hset {t}h f v g w", "2"),
            ("rename {t}h {t}b", "OK"),
            ("keys {t}h", "[]"),
            ("keys {t}b", "[{t}b]"),
            ("type {t}b", "hash"),
            ("ttl {t}b", "-1"),
            ("copy {t}b other", "1"),
            ("copy {t}b other", "0"),
            ("copy {t}b other replace", "1"),
            ("hget other g", "w"),
            ("set {t}new x", "OK"),
            ("renamenx {t}b {t}new", "0"),
            ("rename other {t}new", "OK"),
            ("renamenx {t}b {t}c", "1"),
            ("exists {t}b other {t}c {t}c", "2"),
            ("object encoding {t}c", "hashtable"),
            // Size of three records and their texts.
            ("memory usage {t}c", "308"),
            ("memory usage {t}new samples 0", "310"),
            ("memory usage {t}none", "nil"),
            ("unlink {t}new {t}c gone", "2"),
            ("type {t}new", "none"),
        ])
        .await;
    assert_eq!(redis.ask("set a 1 px 50").await, "OK");
    crate::cluster::until(async || redis.ask("get a").await == "nil").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hashes() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis
        .talk(&[
            ("hset h a 1 b 2", "2"),
            ("hset h a 3 c 4", "1"),
            (
                "hset h a",
                "!ERR wrong number of arguments for 'hset' command",
            ),
            ("hsetnx h a 5", "0"),
            ("hsetnx h d 5", "1"),
            ("hmget h a x d", "[3 nil 5]"),
            ("hlen h", "4"),
            ("hexists h x", "0"),
            ("hstrlen h a", "1"),
            ("hincrby h a 4", "7"),
            ("hincrby h new 4", "4"),
            ("hincrbyfloat h a 0.5", "7.5"),
            (
                "hincrby h a 1",
                "!ERR value is not an integer or out of range",
            ),
            ("hdel h a x new", "2"),
            ("hrandfield nothing", "nil"),
            ("hrandfield nothing 5", "[]"),
            ("hgetall nothing", "[]"),
            ("sadd s x", "1"),
            (
                "hget s a",
                "!WRONGTYPE Operation against a key holding the wrong kind of value",
            ),
        ])
        .await;
    assert_eq!(sorted(&redis.ask("hkeys h").await), ["b", "c", "d"]);
    assert_eq!(sorted(&redis.ask("hvals h").await), ["2", "4", "5"]);
    let all = ["2", "4", "5", "b", "c", "d"];
    assert_eq!(sorted(&redis.ask("hgetall h").await), all);
    assert_eq!(sorted(&redis.ask("hrandfield h 9 withvalues").await), all);
    let page = redis.ask("hscan h 0 match [bc]").await;
    assert_eq!(
        sorted(page.strip_prefix("[0 ").unwrap()),
        ["2", "4", "b", "c"]
    );
    assert_eq!(redis.ask("hdel h b c d").await, "3");
    assert_eq!(redis.ask("exists h").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn sets() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis
        .talk(&[
            ("sadd {t}a a b c", "3"),
            ("sadd {t}a c d", "1"),
            ("sadd {t}b c d e", "3"),
            ("srem {t}a a x", "1"),
            ("scard {t}a", "3"),
            ("sismember {t}a b", "1"),
            ("smismember {t}a b x", "[1 0]"),
            ("sintercard 2 {t}a {t}b limit 1", "1"),
            ("sinterstore {t}c {t}a {t}b", "2"),
            ("sdiffstore {t}d {t}c {t}c", "0"),
            ("exists {t}d", "0"),
            ("smove {t}a {t}b b", "1"),
            ("smove {t}a {t}b b", "0"),
            ("sdiff {t}a {t}b", "[]"),
            ("spop nothing", "nil"),
            ("srandmember nothing 3", "[]"),
            ("set text x", "OK"),
            ("smove {text}nothing text b", "0"),
            (
                "sadd text x",
                "!WRONGTYPE Operation against a key holding the wrong kind of value",
            ),
        ])
        .await;
    assert_eq!(
        sorted(&redis.ask("sunion {t}a {t}b").await),
        ["b", "c", "d", "e"]
    );
    assert_eq!(sorted(&redis.ask("sinter {t}a {t}b").await), ["c", "d"]);
    assert_eq!(
        sorted(&redis.ask("srandmember {t}b 9").await),
        ["b", "c", "d", "e"]
    );
    assert_eq!(sorted(&redis.ask("srandmember {t}b -9").await).len(), 9);
    let mut popped = sorted(&redis.ask("spop {t}b 3").await).len();
    popped += sorted(&redis.ask("smembers {t}b").await).len();
    assert_eq!(popped, 4);
}

const MOVED_APART: &str = "!CROSSSLOT an element can only be moved within a slot, so that it is never lost: give both lists the same \
                           {tag}, as in {jobs}todo and {jobs}doing";

#[tokio::test(flavor = "multi_thread")]
async fn lists() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis
        .talk(&[
            ("lpushx l a", "0"),
            ("rpush l c d", "2"),
            ("lpush l b a", "4"),
            ("lrange l 0 -1", "[a b c d]"),
            ("lrange l 1 2", "[b c]"),
            ("lrange l -2 -1", "[c d]"),
            ("lindex l -4", "a"),
            ("lindex l 9", "nil"),
            ("linsert l before c x", "5"),
            ("linsert l after z x", "-1"),
            ("lset l 0 c", "OK"),
            ("lset l 9 c", "!ERR index out of range"),
            ("lrange l 0 -1", "[c b x c d]"),
            ("lpos l c", "0"),
            ("lpos l c rank -1", "3"),
            ("lpos l c count 0", "[0 3]"),
            ("lrem l -1 c", "1"),
            ("lrange l 0 -1", "[c b x d]"),
            ("ltrim l 1 -2", "OK"),
            ("lrange l 0 -1", "[b x]"),
            ("ltrim l 0 5", "OK"),
            ("lmove l l left right", "b"),
            ("lrange l 0 -1", "[x b]"),
            ("rpoplpush l l", "b"),
            ("lmove l other left left", MOVED_APART),
            ("lmove {m}a {m}b left left", "nil"),
            ("rpush {m}a 1 2 3", "3"),
            ("lmove {m}a {m}b left right", "1"),
            ("rpoplpush {m}a {m}b", "3"),
            ("lrange {m}b 0 -1", "[3 1]"),
            ("ltrim {m}b 5 -1", "OK"),
            ("exists {m}b", "0"),
            ("rpop l", "x"),
            ("lmpop 2 none l left count 5", "[l [b]]"),
            ("lpop l", "nil"),
            (
                "rpop l 1 1",
                "!ERR wrong number of arguments for 'rpop' command",
            ),
            ("exists l", "0"),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sorted_sets() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis
        .talk(&[
            ("zadd {t}z 1 a 2 b 3 c", "3"),
            ("zadd {t}z ch 5 a 3 c 4 d", "2"),
            ("zadd {t}z gt 1 a 9 c", "0"),
            ("zadd {t}z nx 1 a", "0"),
            ("zadd {t}z incr 1.5 a", "6.5"),
            ("zincrby {t}z -6 a", "0.5"),
            ("zscore {t}z c", "9"),
            ("zmscore {t}z a x", "[0.5 nil]"),
            ("zrange {t}z 0 -1 withscores", "[a 0.5 b 2 d 4 c 9]"),
            ("zrangebyscore {t}z (2 +inf limit 0 1", "[d]"),
            ("zrangebyscore {t}z (2 1e400", "[d c]"),
            ("zadd {t}z 1e400 a", "!ERR value is not a valid float"),
            ("zrange {t}z 0 1 limit 1 -1", "[a b]"),
            ("zrevrange {t}z 0 0", "[c]"),
            ("zrank {t}z d", "2"),
            ("zrevrank {t}z x", "nil"),
            ("zcount {t}z 2 4", "2"),
            ("zcard {t}z", "4"),
            ("zunionstore {t}u 2 {t}z {t}z weights 1 2", "4"),
            ("zscore {t}u b", "6"),
            ("zpopmax {t}z", "[c 9]"),
            ("zremrangebyrank {t}z 0 0", "1"),
            ("zmpop 2 {t}none {t}u max count 2", "[{t}u [[c 27] [d 12]]]"),
            ("zmpop 1 {t}none min", "nil"),
            (
                "zinter 0 {t}z",
                "!ERR at least 1 input key is needed for 'zinter' command",
            ),
            ("zrem {t}z b x", "1"),
            ("zrange {t}z 0 -1", "[d]"),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_collection_that_was_emptied_begins_anew() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let mut redis = client(&ring, 0).await;
    for (add, remove) in [
        ("rpush k a", "lpop k"),
        ("sadd k a", "srem k a"),
        ("hset k a 1", "hdel k a"),
        ("zadd k 1 a", "zpopmin k"),
    ] {
        redis.ask("del k").await;
        for line in [add, "expire k 1000", remove, add] {
            let answer = redis.ask(line).await;
            assert!(!answer.starts_with('!'), "{line}: {answer}");
        }
        assert_eq!(redis.ask("ttl k").await, "-1", "{add}");
    }
    redis
        .talk(&[
            ("rpush l a b", "2"),
            ("expire l 1000", "1"),
            ("lpop l", "a"),
            ("rpush l c", "2"),
            ("lpop l", "b"),
            ("lmove l l left right", "c"),
        ])
        .await;
    let ttl: u64 = redis.ask("ttl l").await.parse().unwrap();
    assert!((900..=1000).contains(&ttl), "{ttl}: it was never empty");
    for line in ["multi", "lpop l", "rpush l d"] {
        redis.ask(line).await;
    }
    assert_eq!(redis.ask("exec").await, "[c 1]");
    assert_eq!(redis.ask("ttl l").await, "-1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_takes_thousands_of_members() {
    const MEMBERS: usize = 12_000;
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let members: Vec<_> = (0..MEMBERS).map(|member| member.to_string()).collect();
    let (members, count) = (members.join(" "), MEMBERS.to_string());
    assert_eq!(redis.ask(&format!("sadd set {members}")).await, count);
    assert_eq!(redis.ask(&format!("rpush list {members}")).await, count);
    assert_eq!(redis.ask("scard set").await, count);
    let taken = redis.ask(&format!("lpop list {count}")).await;
    assert_eq!(taken, format!("[{members}]"));
    assert_eq!(redis.ask("exists list").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pop_takes_no_more_than_an_answer_can_hold() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let push = format!(
        "rpush list{}",
        format!(" {}", "x".repeat(1 << 20)).repeat(20)
    );
    assert_eq!(redis.ask(&push).await, "20");
    assert_eq!(redis.ask(&push).await, "40");
    for (pop, left) in [("lpop list 1000000000", "8"), ("rpop list 1000", "0")] {
        let taken = redis.ask(pop).await;
        assert!(taken.starts_with("[x"), "{pop}: {} bytes", taken.len());
        assert_eq!(redis.ask("llen list").await, left, "{pop}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_client_removes_as_many_equal_elements_as_it_wants() {
    const CLIENTS: usize = 4;
    const REMOVALS: usize = 10;
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let all = CLIENTS * REMOVALS;
    let push = format!("rpush list{}", " x".repeat(all));
    assert_eq!(redis.ask(&push).await, all.to_string());
    let mut busy = Vec::new();
    for _ in 0..CLIENTS {
        let mut one = client(&ring, 0).await;
        one.write("lrem list 1 x\r\n".repeat(REMOVALS)).await;
        busy.push(one);
    }
    for one in &mut busy {
        for _ in 0..REMOVALS {
            assert_eq!(one.read().await, "1");
        }
    }
    assert_eq!(redis.ask("exists list").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_list_is_not_read_for_its_length() {
    const CLIENTS: usize = 48;
    const PUSHES: usize = 20;
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let mut redis = client(&ring, 0).await;
    let push = format!("rpush list{}", " x".repeat(3_000));
    assert_eq!(redis.ask(&push).await, "3000");
    let mut busy = Vec::new();
    for at in 0..CLIENTS {
        let mut one = client(&ring, at % 3).await;
        one.write("lpush list x\r\n".repeat(PUSHES)).await;
        busy.push(one);
    }
    for one in &mut busy {
        for _ in 0..PUSHES {
            let length = one.read().await;
            assert!(length.parse::<usize>().is_ok(), "{length}");
        }
    }
    let all = 3_000 + CLIENTS * PUSHES;
    assert_eq!(redis.ask("llen list").await, all.to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn new_values_expire_when_their_keyspace_says_so() {
    let with_sessions = |config: &mut Config| {
        let rules = KeyspaceRules {
            conflict: Some(ConflictPolicy::Types),
            default_ttl: Some(1_000),
            ..KeyspaceRules::default()
        };
        config.keyspaces.insert("sessions".into(), rules);
        config.redis.databases.insert(1, "sessions".into());
    };
    let ring = Cluster::start_with(1, EngineKind::Memory, with_sessions).await;
    let mut redis = client(&ring, 0).await;
    redis.talk(&[("select 1", "OK"), ("set a 1", "OK")]).await;
    redis.talk(&[("setnx b 1", "1"), ("mset c 1", "OK")]).await;
    redis
        .talk(&[("getset d 1", "nil"), ("sadd e x", "1")])
        .await;
    redis.talk(&[("bitop not f a", "1"), ("incr g", "1")]).await;
    redis
        .talk(&[
            ("select 0", "OK"),
            ("set h 1", "OK"),
            ("sadd i x", "1"),
            ("copy h h db 1", "1"),
            ("copy i i db 1", "1"),
            ("select 1", "OK"),
        ])
        .await;
    for line in ["sadd j x", "persist j", "srem j x", "sadd j y"] {
        assert_eq!(redis.ask(line).await, "1", "{line}");
    }
    for key in ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"] {
        let left: i64 = redis.ask(&format!("ttl {key}")).await.parse().unwrap();
        assert!((900..=1_000).contains(&left), "{key}: {left}");
    }
    redis
        .talk(&[
            ("persist a", "1"),
            ("set a 2 keepttl", "OK"),
            ("ttl a", "-1"),
            ("persist e", "1"),
            (
                "eval return(redis.call('set',KEYS[1],'x','keepttl')) 1 e",
                "OK",
            ),
            ("ttl e", "-1"),
            ("set b 2 ex 5", "OK"),
            ("ttl b", "5"),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_that_need_no_elements_still_need_a_list() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    assert_eq!(redis.ask("set k v").await, "OK");
    for line in ["lrange k 2 0", "lrange k -1 -2", "ltrim k 0 -1"] {
        let answer = redis.ask(line).await;
        assert!(answer.starts_with("!WRONGTYPE"), "{line}: {answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_whose_weighted_scores_are_zero_are_ordered_by_name() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis
        .talk(&[
            ("zadd likes 0 a", "1"),
            ("zadd dislikes 0 b", "1"),
            ("zunion 2 likes dislikes weights 1 -1", "[a b]"),
        ])
        .await;
}

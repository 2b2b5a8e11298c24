//! Commands about connections, and how connections end.

use std::time::Duration;

use annulus_node::config::EngineKind;
use futures::future::{join, join_all};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::client::command;
use super::{client, ring};
use crate::cluster::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn a_client_sets_up_its_connection() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let greeting = redis.ask("hello 3 auth default x setname me").await;
    let begins = "{server redis version 7.0.15 proto 3 id ";
    assert!(greeting.starts_with(begins), "{greeting}");
    redis
        .talk(&[
            ("client getname", "me"),
            ("client setinfo lib-name redis-py", "OK"),
            ("client maint_notifications on", "!ERR unknown subcommand or wrong number of arguments for 'client|maint_notifications'"),
            ("select 0", "OK"),
            ("select 5", "!ERR DB index is out of range"),
            ("get nothing", "nil"),
            ("config get save", "{save }"),
            ("config set save x hz 20", "OK"),
            ("config get hz", "{hz 20}"),
            ("function flush", "OK"),
            ("command getkeys mset a 1 b 2", "[a b]"),
            ("command info nothing", "[nil]"),
            ("ping", "PONG"),
            ("ping hi", "hi"),
            ("ping a b", "!ERR wrong number of arguments for 'ping' command"),
            ("get", "!ERR wrong number of arguments for 'get' command"),
            ("fly a b", "!ERR unknown command 'fly', with args beginning with: 'a' 'b' "),
            ("hello 4", "!NOPROTO unsupported protocol version"),
            ("reset", "RESET"),
            ("client getname", "nil"),
        ])
        .await;
    let info = redis.ask("info").await;
    assert!(info.contains("redis_version:7.0.15\r\n"), "{info}");
    let list = redis.ask("client list").await;
    assert!(list.contains("lib-name=redis-py"), "{list}");
    redis.write("quit\r\nset a b\r\n").await;
    assert_eq!(redis.read().await, "OK");
    assert!(redis.is_closed().await);
    assert_eq!(client(&ring, 0).await.ask("exists a").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_come_in_the_order_of_their_commands() {
    const ROUNDS: usize = 100;
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let mut redis = client(&ring, 0).await;
    let mut sent = String::new();
    for round in 0..ROUNDS {
        let key = format!("key{}", round % 7);
        sent += &command(&["set", &key, &round.to_string()]);
        sent += &command(&["get", &key]);
        sent += &command(&["incr", "all"]);
        sent += "ping\r\nfly\r\n";
    }
    redis.write(sent).await;
    for round in 0..ROUNDS {
        assert_eq!(redis.read().await, "OK");
        assert_eq!(redis.read().await, round.to_string());
        assert_eq!(redis.read().await, (round + 1).to_string());
        assert_eq!(redis.read().await, "PONG");
        assert!(redis.read().await.starts_with("!ERR unknown command"));
    }
}

/// Reads that arrive together are carried out together; nobody may notice.
#[tokio::test(flavor = "multi_thread")]
async fn gets_of_a_pipeline_find_what_each_would_find_alone() {
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let mut redis = client(&ring, 0).await;
    redis
        .talk(&[
            ("mset a 1 b 2", "OK"),
            ("sadd s m", "1"),
            ("incr n", "1"),
            ("set gone x", "OK"),
            ("del gone", "1"),
        ])
        .await;
    let lines = "get a\r\nget s\r\nget nothing\r\nget a\r\nset a 3\r\nget a\r\nget n\r\nget gone\r\nget b\r\n\
                 client reply skip\r\nget a\r\nget b\r\nping\r\nmget a s b nothing\r\n\
                 multi\r\nget a\r\nget a\r\nexec\r\nwatch a\r\nget a\r\nget b\r\n";
    redis.write(lines).await;
    let wrong = "!WRONGTYPE Operation against a key holding the wrong kind of value";
    let expected = [
        "1",
        wrong,
        "nil",
        "1",
        "OK",
        "3",
        "1",
        "nil",
        "2",
        "2",
        "PONG",
        "[3 nil 2 nil]",
        "OK",
        "QUEUED",
        "QUEUED",
        "[3 3]",
        "OK",
        "3",
        "2",
    ];
    for (at, expected) in expected.iter().enumerate() {
        assert_eq!(redis.read().await, *expected, "answer {at}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_that_wait_for_their_client_keep_the_form_of_their_time() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    redis
        .write(command(&["set", "a", &"x".repeat(1 << 20)]))
        .await;
    assert_eq!(redis.read().await, "OK");
    let gets = "get a\r\n".repeat(20);
    redis
        .write(gets + "client reply off\r\nget a\r\nclient reply on\r\n")
        .await;
    for _ in 0..20 {
        assert_eq!(redis.read().await.len(), 1 << 20);
    }
    assert_eq!(redis.read().await, "OK");
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_can_be_left_out() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let lines = "client reply off\r\nset a 1\r\nclient reply on\r\nclient reply skip\r\nincr a\r\nget a\r\n";
    redis.write(lines).await;
    assert_eq!(redis.read().await, "OK");
    assert_eq!(redis.read().await, "2");
    // Messages of a subscription are sent even if replies are off.
    redis
        .write("client reply off\r\nping\r\nsubscribe news\r\n")
        .await;
    assert_eq!(redis.read().await, "[subscribe news 1]");
}

#[tokio::test(flavor = "multi_thread")]
async fn whoever_speaks_another_protocol_is_told_so_and_cut() {
    let ring = ring().await;
    for (bytes, expected) in [
        (
            "*1\r\nfoo\r\n",
            "!ERR Protocol error: expected '$', got 'f'",
        ),
        (
            "*3000000000\r\n",
            "!ERR Protocol error: invalid multibulk length",
        ),
        (
            "POST / HTTP/1.1\r\nhost: a\r\n\r\nset a b\r\n",
            "!ERR this is not an HTTP port",
        ),
    ] {
        let mut redis = client(&ring, 0).await;
        redis.write(bytes).await;
        assert_eq!(redis.read().await, expected);
        assert!(redis.is_closed().await, "{bytes:?}");
    }
    assert_eq!(client(&ring, 0).await.ask("exists a").await, "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_does_not_end_is_not_waited_for() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.body_read_timeout = Duration::from_millis(100);
    })
    .await;
    let mut redis = client(&ring, 0).await;
    redis.write("*2\r\n$3\r\nGET\r\n$5\r\nab").await;
    assert!(redis.is_closed().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_are_too_large_are_refused_and_the_connection_goes_on() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    for length in [2 << 20, 40 << 20] {
        redis
            .write(command(&["set", "a", &"x".repeat(length)]))
            .await;
        let refused = redis.read().await;
        assert!(refused.starts_with("!ERR "), "{refused}");
        assert_eq!(redis.ask("exists a").await, "0");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_take_no_answers_do_not_fill_the_memory() {
    const CLIENTS: usize = 10;
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    let mut redis = client(&ring, 0).await;
    redis
        .write(command(&["set", "a", &"x".repeat(1 << 20)]))
        .await;
    assert_eq!(redis.read().await, "OK");
    // Each connection requests more memory than all together may use.
    let mut silent = Vec::new();
    for _ in 0..CLIENTS {
        let mut one = client(&ring, 0).await;
        one.write("get a\r\n".repeat(100)).await;
        silent.push(one);
    }
    for _ in 0..20 {
        assert_eq!(redis.ask("get a").await.len(), 1 << 20);
    }
    let first = silent.first_mut().unwrap();
    for _ in 0..100 {
        assert_eq!(first.read().await.len(), 1 << 20);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_drawn_many_times_takes_memory_each_time() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    let mut redis = client(&ring, 0).await;
    let value = "x".repeat(1 << 19);
    assert_eq!(redis.ask(&format!("hset h f {value}")).await, "1");
    let refused = redis.ask("hrandfield h -1000 withvalues").await;
    assert!(refused.starts_with("!TRYAGAIN "), "{}", refused.len());
    let drawn = redis.ask("hrandfield h -3 withvalues").await;
    assert_eq!(drawn.matches(&value).count(), 3);
    assert_eq!(redis.ask("hrandfield h -1000").await.len(), 2 * 1000 + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn elements_that_are_only_looked_at_take_no_memory_of_answers() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_answer_bytes = 64 << 20;
    })
    .await;
    let mut redis = client(&ring, 0).await;
    let push = format!("rpush l{}", format!(" {}", "x".repeat(1 << 20)).repeat(16));
    assert_eq!(redis.ask(&push).await, "16");
    // Together they read more than fits, and a transaction keeps the memory of its answers until its end.
    for line in ["multi"].into_iter().chain(["lrem l 1 y"; 5]) {
        redis.ask(line).await;
    }
    assert_eq!(redis.ask("exec").await, "[0 0 0 0 0]");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_lets_its_clients_go() {
    let mut ring = ring().await;
    let mut redis = client(&ring, 0).await;
    assert_eq!(redis.ask("set a 1").await, "OK");
    let ((), is_closed) = tokio::join!(ring.stop(0), redis.is_closed());
    assert!(is_closed);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_too_many_is_told_so() {
    const MOST: usize = 4;
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_connections = MOST;
    })
    .await;
    let mut connected = Vec::new();
    for _ in 0..MOST {
        let mut redis = client(&ring, 0).await;
        assert_eq!(redis.ask("ping").await, "PONG");
        connected.push(redis);
    }
    let refused = client(&ring, 0).await.read().await;
    assert_eq!(refused, "!ERR max number of clients reached");
}

/// One client pops for all that wait. What it has begun is finished, even if it vanishes meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn clients_that_vanish_cost_others_nothing() {
    const POPS: usize = 100;
    let ring = Cluster::start(3, EngineKind::Memory).await;
    let members: Vec<_> = (0..10 * POPS).map(|member| member.to_string()).collect();
    let add = format!("sadd s {}", members.join(" "));
    client(&ring, 0).await.ask(&add).await;
    let vanishing = async {
        for _ in 0..POPS {
            let mut gone = TcpStream::connect(ring.addresses(0).redis).await.unwrap();
            gone.write_all(b"ping\r\nspop s\r\n").await.unwrap();
            gone.readable().await.unwrap();
            drop(gone); // with an unread answer, which resets the connection
        }
    };
    let others = (0..4).map(async |_| {
        let mut redis = client(&ring, 0).await;
        for _ in 0..POPS {
            let popped = redis.ask("spop s").await;
            assert!(popped.parse::<usize>().is_ok(), "{popped}");
        }
    });
    join(vanishing, join_all(others)).await;
}

/// Many libraries read no answer before they have sent the whole pipeline.
#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_may_be_larger_than_the_buffers_of_its_connection() {
    const COMMANDS: usize = 400;
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let word = "x".repeat(64 << 10);
    let sending = redis.write(command(&["echo", &word]).repeat(COMMANDS));
    let sent = tokio::time::timeout(Duration::from_secs(10), sending).await;
    sent.expect("the node goes on reading");
    for _ in 0..COMMANDS {
        assert_eq!(redis.read().await.len(), word.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelines_whose_answers_are_not_taken_leave_memory_to_others() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_request_bytes = 64 << 20;
    })
    .await;
    let pipeline = command(&["echo", &"x".repeat(64 << 10)]).repeat(800);
    let mut greedy = join_all((0..4).map(|_| client(&ring, 0))).await;
    let sending = join_all(greedy.iter_mut().map(|redis| redis.write(&pipeline)));
    // The node stops reading at some point.
    let _ = tokio::time::timeout(Duration::from_secs(1), sending).await;
    let (mut redis, word) = (client(&ring, 0).await, "x".repeat(12 << 20));
    redis.write(command(&["echo", &word])).await;
    let answer = redis.read().await;
    assert_eq!(answer.len(), word.len(), "{answer:.200}");
}

//! Publish and subscribe.

use annulus_node::config::EngineKind;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::client::{Redis, command};
use super::{client, ring};
use crate::cluster::{Cluster, SOON, until};
use crate::process::Process;

#[tokio::test(flavor = "multi_thread")]
async fn what_is_said_is_heard_at_all_nodes() {
    let ring = Cluster::start(2, EngineKind::Memory).await;
    let (mut one, mut other) = (client(&ring, 0).await, client(&ring, 1).await);
    one.talk(&[
        ("subscribe news", "[subscribe news 1]"),
        ("ping", "[pong ]"),
        ("psubscribe o?d", "[psubscribe o?d 2]"),
    ])
    .await;
    let refused = one.ask("get a").await;
    assert!(refused.starts_with("!ERR Can't execute 'get'"), "{refused}");
    other
        .talk(&[
            ("publish news hello", "1"),
            ("publish none hello", "0"),
            ("publish old hello", "1"),
            ("multi", "OK"),
            ("set a 1", "QUEUED"),
            ("publish news done", "QUEUED"),
            ("exec", "[OK 1]"),
        ])
        .await;
    for message in [
        "[message news hello]",
        "[pmessage o?d old hello]",
        "[message news done]",
    ] {
        assert_eq!(one.read().await, message);
    }
    one.talk(&[
        ("unsubscribe news none", "[unsubscribe news 1]"),
        ("punsubscribe", "[unsubscribe none 1]"),
    ])
    .await;
    assert_eq!(one.read().await, "[punsubscribe o?d 0]");
    one.talk(&[("get a", "1"), ("publish news x", "0")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_can_tell_messages_from_answers_may_do_anything_meanwhile() {
    let ring = ring().await;
    let mut redis = client(&ring, 0).await;
    let greeted = redis.ask("hello 3").await;
    assert!(greeted.starts_with("{server redis "), "{greeted}");
    redis
        .talk(&[
            ("subscribe news", "[subscribe news 1]"),
            ("set a 1", "OK"),
            ("publish news x", "1"),
        ])
        .await;
    assert_eq!(redis.read().await, "[message news x]");
    redis.talk(&[("get a", "1"), ("quit", "OK")]).await;
    assert!(redis.is_closed().await);
}

/// Checks that these bytes come next.
async fn receive(stream: &mut TcpStream, expected: &str) {
    let mut came = vec![0; expected.len()];
    let read = timeout(SOON, stream.read_exact(&mut came)).await;
    read.expect("they come").unwrap();
    assert!(came == expected.as_bytes(), "{expected:.80}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_message_is_not_copied_for_each_who_listens() {
    let node = Process::start("keyspaces: {types: {max_value_bytes: 16777216}}").await;
    node.found().await;
    let mut listeners = Vec::new();
    for _ in 0..32 {
        let mut stream = TcpStream::connect(node.addresses().redis).await.unwrap();
        stream.write_all(b"subscribe c\r\n").await.unwrap();
        receive(&mut stream, "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n").await;
        listeners.push(stream);
    }
    let (memory, message) = (node.peak_memory(), "0123456789".repeat(1_600_000));
    let mut redis = Redis::connect(node.addresses().redis).await;
    redis.write(command(&["publish", "c", &message])).await;
    assert_eq!(redis.read().await, "32");
    let whole = command(&["message", "c", &message]);
    let (start, rest) = whole.split_at(100);
    for stream in &mut listeners {
        receive(stream, start).await;
    }
    let taken = node.peak_memory().saturating_sub(memory) >> 20;
    assert!(taken < 256, "{taken} MiB");

    // An answer comes behind the message, not within it.
    listeners[0].write_all(b"ping\r\n").await.unwrap();
    receive(&mut listeners[0], rest).await;
    receive(&mut listeners[0], &command(&["pong", ""])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_too_far_behind_is_cut_off_in_the_middle_of_a_message() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.answer_timeout = 2 * SOON;
    })
    .await;
    let (mut stalled, mut redis) = (client(&ring, 0).await, client(&ring, 0).await);
    assert_eq!(stalled.ask("subscribe c").await, "[subscribe c 1]");
    // More than may wait at the node and in the sockets together.
    let publish = command(&["publish", "c", &"x".repeat(1_000_000)]);
    for _ in 0..32 {
        redis.write(&publish).await;
        redis.read().await;
    }
    until(async || redis.ask("pubsub numsub c").await == "[c 0]").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_that_repeat_their_commands_take_memory_until_they_are_taken() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_request_bytes = 64 << 20;
    })
    .await;
    let word = "x".repeat(24 << 20);
    let echo = command(&["echo", &word]);
    let transaction = format!("multi\r\n{echo}exec\r\n");
    let mut slow = Vec::new();
    for (sent, start) in [
        (command(&["unsubscribe", &word]), "*3\r\n"),
        (transaction, "+OK\r\n+QUEUED\r\n*1\r\n"),
    ] {
        let mut stream = TcpStream::connect(ring.addresses(0).redis).await.unwrap();
        stream.write_all(sent.as_bytes()).await.unwrap();
        receive(&mut stream, start).await;
        slow.push(stream);
    }
    let mut redis = client(&ring, 0).await;
    redis.write(&echo).await;
    let answer = redis.read().await;
    assert!(answer.starts_with("!TRYAGAIN "), "{answer:.200}");

    // The memory is free again once a client has its answer.
    receive(&mut slow[1], &format!("${}\r\n{word}\r\n", word.len())).await;
    let answer = redis.at_last(&format!("echo {word}")).await;
    assert_eq!(answer.len(), word.len(), "{answer:.200}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_command_that_ends_many_subscriptions_needs_memory_for_its_answer() {
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.limits.max_request_bytes = 64 << 20;
    })
    .await;
    let mut listener = client(&ring, 0).await;
    for channel in 0..5_000 {
        listener.ask(&format!("subscribe {channel:01000}")).await;
    }
    let sent = command(&["unsubscribe", &"x".repeat(20 << 20)]);
    let mut slow = Vec::new();
    for _ in 0..3 {
        slow.push(TcpStream::connect(ring.addresses(0).redis).await.unwrap());
    }
    // At the same time, because clients that take nothing soon lose their memory.
    futures::future::join_all(slow.iter_mut().map(async |stream| {
        stream.write_all(sent.as_bytes()).await.unwrap();
        receive(stream, "*3\r\n").await;
    }))
    .await;
    let answer = listener.ask("unsubscribe").await;
    assert!(
        answer.starts_with("!ERR there is no memory"),
        "{answer:.99}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelines_of_costly_commands_leave_the_node_s_threads_to_others() {
    let node = Process::start("").await;
    node.found().await;
    let mut other = Redis::connect(node.addresses().redis).await;
    let mut listener = Redis::connect(node.addresses().redis).await;
    for channel in 0..100 {
        listener.ask(&format!("subscribe {channel:01000}")).await;
    }
    // If each kept its thread, they could not all be under way at once.
    let pipelines = std::thread::available_parallelism().unwrap().get() + 1;
    let costly = "pubsub channels *00000000x\r\n".repeat(500);
    let sent = format!("client setname busy\r\n{costly}client setname done\r\n");
    let mut busy = Vec::new();
    for _ in 0..pipelines {
        let mut redis = Redis::connect(node.addresses().redis).await;
        redis.write(&sent).await;
        busy.push(redis);
    }
    loop {
        let clients = other.ask("client list").await;
        assert!(!clients.contains("name=done"), "{clients}");
        if clients.matches("name=busy").count() == pipelines {
            break;
        }
    }
}

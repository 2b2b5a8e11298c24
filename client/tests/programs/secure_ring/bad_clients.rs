//! One client tries to take a node's connections, its memory or its log. Each attack has a ring of its own.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use annulus_client::Login;
use axum::body::{Body, to_bytes};
use axum::http::{Method, Response};
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::Pid;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tonic::Code;

use super::calls::{channel, code, endpoint, get, http, put, put_of, soon, target, text, until};
use super::ring::{APP, Port, Ring};

const MIB: usize = 1 << 20;

/// Writes a value of 1 MiB, and reads it 1,024 times on one connection to node 1 whose window is closed. Returns the
/// answers that have the value, once all heads have come. Others can still read small values then.
async fn untaken_answers(ring: &Ring) -> Vec<Response<Body>> {
    let (other, login) = (ring.channel(1, Port::Grpc), ring.login());
    for (key, bytes) in [("large", MIB), ("small", 1)] {
        let written = put(&other, &login, put_of(key, vec![b'x'; bytes])).await;
        written.unwrap();
    }
    let address = ring.address(1, Port::Http);
    let closed = endpoint(&address).initial_stream_window_size(0);
    let stuck = ring.nobody().connect_lazy(&closed, target(&address));
    let read = (Method::GET, "/kv/large?timeout=30s");
    let reads = (0..1_024).map(|_| http(&stuck, Some(&login), read.clone(), Body::empty()));
    let answers = join_all(reads).await.into_iter().flatten();
    let found: Vec<_> = answers.filter(|answer| answer.status() == 200).collect();
    assert!(!found.is_empty());
    get(&other, &login, "small").await.unwrap();
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_takes_no_answers_holds_little_memory() {
    // With several nodes, a read keeps its value while it waits for the others.
    let ring = Ring::start(3);
    let (pids, memory) = (ring.pids(), ring.peak_mib(1));
    let untaken = untaken_answers(&ring).await;
    let taken = ring.peak_mib(1) - memory;
    println!("{} answers wait; {taken} MiB more", untaken.len());
    assert!(taken < 300, "{taken} MiB");
    assert_eq!(ring.pids(), pids);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_takes_no_answers_is_cut() {
    /// Time within which nodes cut a client that takes nothing.
    const CUT_WITHIN: Duration = Duration::from_secs(30);
    let ring = Ring::start(1);
    let pids = ring.pids();
    let mut untaken = untaken_answers(&ring).await;
    let began = Instant::now();
    // The window is never opened, so this waits until the node cuts the connection.
    let body = to_bytes(untaken.swap_remove(0).into_body(), usize::MAX);
    let ended = timeout(CUT_WITHIN, body).await;
    ended.expect("the connection is cut").unwrap_err();
    println!("cut after {:?}", began.elapsed());
    let (other, login) = (ring.channel(1, Port::Grpc), ring.login());
    until("large values are read again", async || {
        get(&other, &login, "large").await.is_ok()
    })
    .await;
    assert_eq!(ring.pids(), pids);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_huge_time_to_live_is_refused_without_taking_memory() {
    let ring = Ring::start(1);
    let (login, memory) = (ring.login(), ring.peak_mib(1));
    let many = r#"{"":0},"#.repeat(1_500_000 / 7);
    let body = Bytes::from(format!(r#"{{"value":1,"ttl":[{many}1]}}"#));
    let write = async || {
        let channel = ring.channel(1, Port::Http);
        let write = (Method::PUT, "/v1/data/x");
        let answer = http(&channel, Some(&login), write, body.clone().into()).await;
        let answer = answer.unwrap();
        let (status, said) = (answer.status(), text(answer).await);
        assert!(status == 400 && said.contains("ttl"), "{status} {said}");
    };
    // As a tree of values, a single one of these bodies would take 140 MB.
    write().await;
    let by_one = ring.peak_mib(1) - memory;
    assert!(by_one < 50, "{by_one} MiB");
    for _ in 0..4 {
        join_all((0..50).map(|_| write())).await;
    }
    let by_all = ring.peak_mib(1) - memory;
    println!("{by_one} MiB more for one, {by_all} MiB for 50 at a time");
    assert!(by_all < 300, "{by_all} MiB");
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_without_their_last_byte_are_given_up_and_others_write_on() {
    /// Bytes of each call. Together they are more than a node keeps of requests.
    const BYTES: usize = 3 * MIB / 2;
    let ring = Ring::start(1);
    let (pids, login) = (ring.pids(), ring.login());
    let mut begun = vec![0; 5 + BYTES - 1];
    begun[1..5].copy_from_slice(&u32::try_from(BYTES).unwrap().to_be_bytes());
    let begun = Bytes::from(begun);
    let stuck = ring.channel(1, Port::Grpc);
    let begin = async |login| {
        let body = stream::iter([Ok::<_, Infallible>(begun.clone())]).chain(stream::pending());
        let call = (Method::POST, "/annulus.kv.v1.KeyValue/Put");
        let answer = http(&stuck, login, call, Body::from_stream(body)).await;
        answer.as_ref().map(code)
    };
    assert_eq!(begin(None).await, Some(Code::Unauthenticated));

    let began = Instant::now();
    let codes = join_all((0..200).map(|_| begin(Some(&login)))).await;
    println!("all are given up after {:?}", began.elapsed());
    assert!(codes.contains(&Some(Code::DeadlineExceeded)), "{codes:?}");
    assert!(!codes.contains(&Some(Code::Ok)), "{codes:?}");
    let other = ring.channel(1, Port::Grpc);
    let written = put(&other, &login, put_of("large", vec![b'x'; MIB])).await;
    written.unwrap();
    assert_eq!(ring.pids(), pids);
}

/// Connects from one of the many addresses that loopback has.
async fn connect_from(from: Ipv4Addr, to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((from, 0).into()).unwrap();
    soon("a connection", socket.connect(to)).await.unwrap()
}

/// Asks whether the node lives, as the kubelet does: on a new connection, from an address of its own.
async fn probe(admin: SocketAddr) {
    let mut connection = connect_from(Ipv4Addr::new(127, 2, 0, 1), admin).await;
    let request = b"GET /livez HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n";
    connection.write_all(request).await.unwrap();
    let mut answer = String::new();
    let read = soon("a probe", connection.read_to_string(&mut answer)).await;
    assert!(answer.starts_with("HTTP/1.1 200 "), "{read:?} {answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn probes_are_answered_while_thousands_of_connections_say_one_byte() {
    crowd_the_admin_port(Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes two minutes"]
async fn probes_are_answered_for_two_minutes_of_such_connections() {
    crowd_the_admin_port(Duration::from_secs(120)).await;
}

/// Opens more connections than the port accepts, again and again for this time, but at least once.
async fn crowd_the_admin_port(time: Duration) {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    assert!(most >= 14_000, "this test needs 14,000 files, not {most}");
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
    let ring = Ring::start(1);
    let (pids, began) = (ring.pids(), Instant::now());
    loop {
        one_crowd(ring.address(1, Port::Admin).parse().unwrap()).await;
        if began.elapsed() >= time {
            break;
        }
    }
    let refused = "annulus_node_connections_refused_total";
    println!("{} found the port full", ring.metric(1, refused).await);
    assert_eq!(ring.pids(), pids);
}

/// Says one byte on each of many connections, and probes the node until it has closed them all.
async fn one_crowd(admin: SocketAddr) {
    /// More than a port accepts.
    const CONNECTIONS: usize = 13_000;
    /// Number of their addresses. It takes more than four to fill a port.
    const ADDRESSES: u8 = 5;
    let mut begun = Vec::new();
    for (number, address) in (1..=CONNECTIONS).zip((1..=ADDRESSES).cycle()) {
        let mut connection = connect_from(Ipv4Addr::new(127, 1, 0, address), admin).await;
        let _ = connection.write_all(b"P").await; // it may be closed already
        begun.push(connection);
        if number % 100 == 0 {
            probe(admin).await;
        }
    }
    for (number, mut connection) in begun.into_iter().enumerate() {
        let mut said = Vec::new();
        let _ = soon("the node closes it", connection.read_to_end(&mut said)).await; // or resets it
        if number % 100 == 0 {
            probe(admin).await;
        }
    }
}

/// Reads a key at a steady pace for some time. Returns the time that 99 of 100 reads took at most.
async fn p99_of_reads(ring: &Ring, time: Duration) -> Duration {
    let (channel, login) = (ring.channel(1, Port::Grpc), ring.login());
    get(&channel, &login, "key").await.unwrap();
    let mut pace = interval(Duration::from_millis(5));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut times, end) = (Vec::new(), Instant::now() + time);
    while times.is_empty() || Instant::now() < end {
        pace.tick().await;
        let began = Instant::now();
        get(&channel, &login, "key").await.unwrap();
        times.push(began.elapsed());
    }
    times.sort();
    times[times.len() * 99 / 100]
}

/// Keeps a process, or else the calling thread, on one processor. On a machine without that one, nothing changes.
fn pin(process: Option<Pid>, processor: &str) {
    let thread = std::fs::read_link("/proc/thread-self").unwrap();
    let mut taskset = std::process::Command::new("taskset");
    match process {
        Some(process) => taskset.args(["-acp", processor, &process.to_string()]),
        None => taskset
            .args(["-cp", processor])
            .arg(thread.file_name().unwrap()),
    };
    taskset.output().unwrap();
}

/// Sends a wrong password each millisecond, from a processor of its own, as if from another machine.
/// Returns how many were answered: now and then the node closes the guesser's connection, which is then made anew.
async fn guess(ring: &Ring, guesses: u64) -> u64 {
    let (dialer, address) = (ring.nobody(), ring.address(1, Port::Grpc));
    let guessing = async move {
        let (guesser, began) = (channel(&dialer, &address), Instant::now());
        let guess = async |number: u64| {
            tokio::time::sleep_until(began + Duration::from_millis(number)).await; // paced: the rate of the attack
            let login = Login::new(APP, &format!("guess-{number}")).unwrap();
            let refusal = get(&guesser, &login, "key").await.unwrap_err();
            u64::from(refusal.code() == Code::Unauthenticated)
        };
        let answered = stream::iter(0..guesses).map(guess).buffer_unordered(32);
        answered.collect::<Vec<_>>().await.iter().sum()
    };
    let (sender, ended) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        pin(None, "1");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        sender.send(runtime.unwrap().block_on(guessing)).unwrap();
    });
    ended.await.unwrap()
}

/// Reads for `seconds` seconds before, during and after an attack with wrong passwords. Returns the p99 of each.
async fn reads_around_guesses(ring: &Ring, seconds: u64) -> [Duration; 3] {
    let (time, guesses) = (Duration::from_secs(seconds), 1_000 * seconds);
    let channel = ring.channel(1, Port::Grpc);
    let written = put(&channel, &ring.login(), put_of("key", "v")).await;
    written.unwrap();
    let log = || std::fs::read_to_string(ring.file(1, "log")).unwrap();
    let lines = log().lines().count();

    let before = p99_of_reads(ring, time).await;
    let (during, answered) = tokio::join!(p99_of_reads(ring, time), guess(ring, guesses));
    let after = p99_of_reads(ring, time).await;
    println!(
        "p99 of others: {before:?} before, {during:?} during {guesses} guesses, {after:?} after"
    );

    let denied = ring.metric(1, "annulus_node_requests_denied_total").await;
    assert!(
        guesses * 9 / 10 <= answered && (answered..=guesses).contains(&denied),
        "{answered} answered, {denied} denied"
    );
    let audit = ring.audit(1);
    let told = audit.iter().filter(|line| line.contains("were refused"));
    assert!(
        told.clone().count() < 15 && told.into_iter().any(|line| line.contains("=900 ")),
        "{audit:?}"
    );
    let log = log();
    assert!(log.lines().count() - lines < 50, "{log}");
    assert!(!log.contains("guess-"), "{log}");
    [before, during, after]
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_passwords_fail_no_request_of_others_and_do_not_fill_the_log() {
    reads_around_guesses(&Ring::start(1), 3).await;
}

#[tokio::test]
#[ignore = "measures for three minutes, and needs a quiet machine"]
async fn a_minute_of_wrong_passwords_slows_nobody_down() {
    let ring = Ring::start(1);
    // The node and the reader share one processor.
    pin(ring.dev.pid(1), "0");
    pin(None, "0");
    let [before, during, after] = reads_around_guesses(&ring, 60).await;
    assert!(during <= before.max(after).mul_f64(1.25));
}

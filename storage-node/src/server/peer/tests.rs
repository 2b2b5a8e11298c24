//! Nodes that talk over real connections on loopback.

mod addresses;
mod encrypted;
mod stalled;
mod versions;

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{
    ConflictPolicy, Content, HlcStamp, NewWrite, VersionVector, VnodeClock, VnodeId,
};
use annulus_cluster::coordinator::tests::{Ask, TestNode};
use annulus_cluster::net::{Network, Resolver};
use annulus_cluster::peer::{Call, ClusterName, PeerCallError, TonicTransport, Transport as _};
use annulus_cluster::placement::examples::document_of;
use annulus_proto::model::{ErrorCode, Outcome};
use annulus_proto::peer::v1::peer_client::PeerClient;
use annulus_proto::peer::v1::{
    Hello, KeyRef, Merge, MergeReason, ReadDigest, Request, RequestFrame, Write, reply, request,
};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::entropy::SystemRandomness;
use annulus_replica::versions::PEER;
use annulus_ring::{Placement, PlacementDocument, RingEpoch};
use futures::StreamExt as _;
use futures::future::join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::PeerService;
use crate::config::Limits;
use crate::server::connections;
use crate::telemetry::Metrics;
use annulus_edge::listener::{Listener, Protocol, Stop};

/// Name of the cluster that the nodes belong to.
const NAME: &str = "shop/orders";

/// A node that listens on the loopback address.
struct Server {
    node: TestNode,
    transport: TonicTransport,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

impl Server {
    async fn start(document: &PlacementDocument, number: usize, listener: Listener) -> Self {
        let network = Network::System(Resolver::default());
        Self::start_over(network, document, number, listener).await
    }

    async fn start_over(
        network: Network,
        document: &PlacementDocument,
        number: usize,
        listener: Listener,
    ) -> Self {
        let (tasks, shutdown) = (TaskTracker::new(), CancellationToken::new());
        let mut transport = None;
        let node = TestNode::start(document.nodes[number].id, |placement| {
            let (clock, randomness) = (Arc::new(SystemClock), Arc::new(SystemRandomness));
            let (tasks, shutdown) = (tasks.clone(), shutdown.clone());
            let started = TonicTransport::start(
                network,
                ClusterName::new(NAME),
                placement,
                clock,
                randomness,
                tasks,
                shutdown,
            );
            transport = Some(started.clone());
            Arc::new(started)
        })
        .await;
        let placement = Placement::try_from(document.clone()).unwrap();
        node.placement.install(placement).await.unwrap();
        let transport = transport.unwrap();
        let service = PeerService::new(
            node.components.responder.clone(),
            transport.clone(),
            ClusterName::new(NAME),
            tasks.clone(),
            shutdown.clone(),
        );
        let metrics = Metrics::complete(Metrics::registry(), "/".as_ref()).requests;
        let stop = Stop {
            drain: shutdown.clone(),
            ..Stop::default()
        };
        tasks.spawn(connections::serve(
            listener,
            service.router(),
            Limits::default(),
            metrics,
            stop,
        ));
        Self {
            node,
            transport,
            tasks,
            shutdown,
        }
    }

    async fn stop(self) {
        self.shutdown.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

async fn listen_on(address: &str) -> Listener {
    let address = address.parse().unwrap();
    let network = Network::System(Resolver::default());
    let listener = Listener::bind(&network, "peer", address, Protocol::Peer);
    listener.await.unwrap()
}

async fn listen(count: u16) -> (PlacementDocument, Vec<Listener>) {
    let mut document = document_of(count, 1);
    let mut listeners = Vec::new();
    for node in &mut document.nodes {
        let listener = listen_on("127.0.0.1:0").await;
        node.addresses.peer = listener.address().to_string();
        listeners.push(listener);
    }
    (document, listeners)
}

async fn start(count: u16) -> (PlacementDocument, Vec<Server>) {
    let (document, listeners) = listen(count).await;
    let servers = listeners
        .into_iter()
        .enumerate()
        .map(|(number, listener)| Server::start(&document, number, listener));
    let servers = join_all(servers).await;
    (document, servers)
}

async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let patience = SystemClock.now() + Duration::from_secs(20);
    while !holds().await {
        assert!(SystemClock.now() < patience, "never: {what}");
        sleep(Duration::from_millis(5)).await;
    }
}

fn soon() -> Instant {
    SystemClock.now() + Duration::from_secs(2)
}

fn question() -> Call {
    Call {
        epoch: RingEpoch(1),
        session: None,
        logs: None,
        body: request::Body::Digest(ReadDigest { key: None }),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_serves_every_key() {
    let (_, servers) = start(4).await;
    for (turn, server) in servers.iter().enumerate() {
        let ask = Ask::key(&format!("key-{turn}")).w("all").r("all");
        server.node.put(&ask, "value").await.unwrap();
        for reader in &servers {
            assert_eq!(reader.node.values(&ask).await, ["value"]);
        }
        assert!(server.node.delete(&ask).await.unwrap().existed);
    }
    eventually("all are connected", async || {
        servers.iter().all(|server| {
            server
                .transport
                .peers()
                .iter()
                .all(|(_, connected)| *connected)
        })
    })
    .await;
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_requests_and_large_values_share_a_stream() {
    let (_, servers) = start(3).await;
    let large = "x".repeat(1 << 20);
    let writes = (0..600).map(|turn| {
        let (node, large) = (&servers[turn % 3].node, &large);
        async move {
            let ask = Ask::key(&format!("key-{turn}")).w("all").within_ms(30_000);
            let value = if turn % 60 == 0 {
                large.as_str()
            } else {
                "small"
            };
            node.put(&ask, value).await.unwrap();
            let read = servers_next(turn);
            (ask, value.len(), read)
        }
    });
    for (ask, size, reader) in join_all(writes).await {
        let values = servers[reader].node.values(&ask.r("all")).await;
        assert_eq!(values.iter().map(String::len).collect::<Vec<_>>(), [size]);
    }
}

fn servers_next(turn: usize) -> usize {
    (turn + 1) % 3
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_is_noticed_and_one_that_returns_is_found_again() {
    let (document, mut servers) = start(3).await;
    let all = Ask::key("k").w("all");
    servers[0].node.put(&all, "first").await.unwrap();
    servers.pop().unwrap().stop().await;
    eventually("writes to all are rejected", async || {
        let error = servers[0].node.put(&all, "second").await.unwrap_err();
        error.code == ErrorCode::QuorumUnavailable && error.outcome == Outcome::Rejected
    })
    .await;
    servers[0].node.put(&Ask::key("k"), "third").await.unwrap();
    let listener = listen_on(&document.nodes[2].addresses.peer).await;
    servers.push(Server::start(&document, 2, listener).await);
    eventually("writes to all succeed", async || {
        servers[0].node.put(&all, "fourth").await.is_ok()
    })
    .await;
}

/// A merge request for a write with a stamp of this age.
fn merge_of(key: &str, stamped_ms_ago: u64, lifetime_ms: u32) -> Call {
    let mut vnode = VnodeClock::create(VnodeId(7));
    let lease = vnode.needs_lease().unwrap();
    vnode.lease_granted(&lease);
    let write = NewWrite {
        content: Content::Value("v".into()),
        stamp: HlcStamp::at_ms(SystemClock.wall_ms() - stamped_ms_ago),
        expires_at_ms: None,
        request_id: None,
    };
    let (nothing, policy) = (VersionVector::new(), ConflictPolicy::Lww);
    let minted = vnode.mint(None, &nothing, write, policy).unwrap();
    let key = KeyRef {
        keyspace: "data".to_owned(),
        key: key.to_owned().into(),
        ..KeyRef::default()
    };
    Call {
        epoch: RingEpoch(1),
        session: None,
        logs: None,
        body: request::Body::Merge(Merge {
            key: Some(key),
            state: minted.state.encode(),
            reason: MergeReason::Write.into(),
            lifetime_ms,
        }),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_write_by_a_clock_that_is_behind_is_refused() {
    let (document, servers) = start(2).await;
    let to = document.nodes[1].id;
    let transport = &servers[0].transport;
    assert!(transport.reach(to, soon()).await);
    // A client's write is refused if its stamp is older than its lifetime explains. A lifetime of 0 means none given.
    for (stamped_ms_ago, lifetime_ms, is_taken) in [
        (0, 2_000, true),
        (3_000, 2_000, false),
        (3_000, 5_000, true),
        (3_600_000, 0, true),
    ] {
        let call = merge_of(&format!("{stamped_ms_ago}"), stamped_ms_ago, lifetime_ms);
        let answer = transport.call(to, call, soon()).await.unwrap().body;
        let taken = matches!(answer, reply::Body::Merge(_));
        assert_eq!(taken, is_taken, "{stamped_ms_ago}: {answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_different_clusters_never_talk() {
    let (document, listeners) = listen(3).await;
    let mut foreign = document.clone();
    foreign.cluster_id = uuid::Uuid::from_u128(0xc2);
    let mut servers = Vec::new();
    for (number, listener) in listeners.into_iter().enumerate() {
        let document = if number == 0 { &foreign } else { &document };
        servers.push(Server::start(document, number, listener).await);
    }
    let error = servers[0]
        .node
        .put(&Ask::key("k"), "value")
        .await
        .unwrap_err();
    assert_eq!(
        (error.code, error.outcome),
        (ErrorCode::QuorumUnavailable, Outcome::Rejected)
    );
    servers[1].node.put(&Ask::key("k"), "value").await.unwrap();
    assert_eq!(servers[1].transport.peers().len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_accepts_and_says_nothing_is_unreachable_and_was_not_asked() {
    let (document, mut listeners) = listen(3).await;
    let silent = listeners.pop().unwrap(); // the system accepts; nobody answers
    let server = Server::start(&document, 0, listeners.remove(0)).await;
    let asked = server
        .transport
        .call(document.nodes[2].id, question(), soon())
        .await;
    assert!(matches!(asked, Err(PeerCallError::NotSent(_))), "{asked:?}");
    drop(silent);
}

/// A node that was paused reads late what other nodes wrote long ago. They have continued without it: the write, if it
/// got its stamp only now, would win over later ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_lay_around_past_its_deadline_is_not_carried_out() {
    let (document, servers) = start(3).await;
    let ask = Ask::key("k").lww();
    let address = format!("http://{}", document.nodes[0].addresses.peer);
    let mut client = PeerClient::connect(address).await.unwrap();
    let hello = Hello {
        cluster_id: document.cluster_id.to_string(),
        from: document.nodes[1].id.to_string(),
        to: document.nodes[0].id.to_string(),
        speaks: 0,
        ..Hello::default()
    };
    let write = Request {
        logs: None,
        session: String::new(),
        id: 1,
        epoch: 1,
        deadline_ms: 1_000,
        body: Some(request::Body::Write(Write {
            key: Some(KeyRef {
                keyspace: ask.keyspace.as_str().into(),
                key: ask.key.to_bytes(),
                ..KeyRef::default()
            }),
            value: Some("late".into()),
            write_quorum: 2,
            read_quorum: 2,
            request_client: 7,
            ..Write::default()
        })),
    };
    let greeting = RequestFrame {
        hello: Some(hello),
        written_ms: 5_000,
        ..RequestFrame::default()
    };
    // Written 2 s before the greeting, and read with it.
    let late = RequestFrame {
        requests: vec![write],
        written_ms: 3_000,
        ..RequestFrame::default()
    };
    let frames = futures::stream::iter([greeting, late]);
    let mut replies = client.exchange(frames).await.unwrap().into_inner();
    let mut answers = Vec::new();
    while let Some(frame) = replies.message().await.unwrap() {
        answers.extend(frame.replies);
    }
    let [reply::Body::Error(error)] = &answers
        .iter()
        .filter_map(|a| a.body.clone())
        .collect::<Vec<_>>()[..]
    else {
        panic!("{answers:?}");
    };
    assert_eq!(error.code, "timeout");
    for server in &servers {
        assert_eq!(server.node.copy(&ask).await, None);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_to_a_node_that_left_the_ring_ends() {
    let (mut document, servers) = start(4).await;
    let leaver = document.nodes[3].id;
    // The node first loses its vnodes, as every node that leaves; moving them takes a while.
    let three = document_of(3, 2);
    document.nodes.pop();
    document.epoch = RingEpoch(20);
    document.owners = three.owners;
    let smaller = Placement::try_from(document).unwrap();
    servers[0].node.placement.install(smaller).await.unwrap();
    eventually("it is no peer any more", async || {
        servers[0]
            .transport
            .peers()
            .iter()
            .all(|(peer, _)| *peer != leaver)
    })
    .await;
    let asked = servers[0].transport.call(leaver, question(), soon()).await;
    assert!(matches!(asked, Err(PeerCallError::NotSent(_))), "{asked:?}");
}

/// Copies bytes until more than `most` come at once, and then hangs, as TCP does behind a packet that never passes.
async fn pass_small(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, most: usize) {
    let mut packet = vec![0; 1 << 16];
    while let Ok(bytes @ 1..) = from.read(&mut packet).await {
        if bytes > most || to.write_all(&packet[..bytes]).await.is_err() {
            break;
        }
    }
    std::future::pending::<()>().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_path_that_drops_full_packets_carries_no_stream() {
    const ANY: usize = usize::MAX;
    for (there, back) in [(ANY, ANY), (1400, ANY), (ANY, 1400)] {
        let (mut document, mut listeners) = listen(3).await;
        let path = TcpSocket::new_v4().unwrap();
        path.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let path = path.listen(1).unwrap();
        let before = path.local_addr().unwrap().to_string();
        let behind = std::mem::replace(&mut document.nodes[1].addresses.peer, before);
        tokio::spawn(async move {
            let (mut near, _) = path.accept().await.unwrap();
            let far = TcpSocket::new_v4().unwrap();
            let mut far = far.connect(behind.parse().unwrap()).await.unwrap();
            let (near, far) = (near.split(), far.split());
            tokio::join!(
                pass_small(near.0, far.1, there),
                pass_small(far.0, near.1, back)
            )
        });
        let callee = Server::start(&document, 1, listeners.remove(1)).await;
        let caller = Server::start(&document, 0, listeners.remove(0)).await;
        let is_reached = caller.transport.reach(document.nodes[1].id, soon()).await;
        assert_eq!(is_reached, there == back, "{there} {back}");
        caller.shutdown.cancel();
        callee.shutdown.cancel();
    }
}

/// Connects as the second node, and sends these frames.
async fn exchange(
    document: &PlacementDocument,
    frames: Vec<RequestFrame>,
) -> Result<usize, tonic::Status> {
    let address = format!("http://{}", document.nodes[0].addresses.peer);
    let client = PeerClient::connect(address).await.unwrap();
    let mut client = client.max_encoding_message_size(usize::MAX);
    let frames = futures::stream::iter(frames).chain(futures::stream::pending());
    let mut replies = client.exchange(frames).await?.into_inner();
    let mut answered = 0;
    while let Some(frame) = replies.message().await? {
        answered += frame.replies.len();
        if answered >= 256 {
            break;
        }
    }
    Ok(answered)
}

fn greeting(document: &PlacementDocument) -> RequestFrame {
    let hello = Hello {
        cluster_id: document.cluster_id.to_string(),
        from: document.nodes[1].id.to_string(),
        to: document.nodes[0].id.to_string(),
        speaks: PEER,
        ..Hello::default()
    };
    RequestFrame {
        hello: Some(hello),
        ..RequestFrame::default()
    }
}

fn empty_requests(count: usize) -> RequestFrame {
    RequestFrame {
        requests: vec![Request::default(); count],
        ..RequestFrame::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frame_takes_no_more_than_its_caller_may_ask_for() {
    let (document, servers) = start(2).await;
    let after_greeting = |frame| exchange(&document, vec![greeting(&document), frame]);
    assert_eq!(after_greeting(empty_requests(256)).await.unwrap(), 256);
    let refused = after_greeting(empty_requests(257)).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{refused}");
    // 2 MiB on the wire, hundreds in memory.
    let refused = after_greeting(empty_requests(1 << 20)).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::ResourceExhausted, "{refused}");
    // Before the greeting, no other message is read.
    let refused = exchange(&document, vec![empty_requests(1 << 12)]).await;
    let refused = refused.unwrap_err();
    assert!(refused.message().contains("a greeting has"), "{refused}");
    for server in servers {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_the_ring_in_another_cluster_is_refused() {
    let (document, _servers) = start(3).await;
    let greet = async |name: &str| {
        let mut greeting = greeting(&document);
        greeting.hello.as_mut().unwrap().cluster_name = name.to_owned();
        exchange(&document, vec![greeting, empty_requests(256)]).await
    };
    assert_eq!(greet(NAME).await.unwrap(), 256);
    let refused = greet("staging/orders").await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition, "{refused}");
    assert!(refused.message().contains("are copies"), "{refused}");
}

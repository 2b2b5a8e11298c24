//! Nodes of different versions.

use std::collections::BTreeMap;

use annulus_cluster::peer::wire;
use annulus_proto::peer::v1::peer_server::{Peer, PeerServer};
use annulus_proto::peer::v1::{AskDisk, InstallPlacement, PeerError, Reply, ReplyFrame, Welcome};
use annulus_ring::NodeId;
use futures::stream::BoxStream;
use tonic::service::Routes;
use tonic::{Response, Status, Streaming};

use super::*;
use crate::server::connections;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_peer_of_the_next_version_the_present_one_is_spoken() {
    let (document, _servers) = start(3).await;
    let address = format!("http://{}", document.nodes[0].addresses.peer);
    let mut client = PeerClient::connect(address).await.unwrap();
    for (theirs, both) in [(0, 1), (PEER, PEER), (PEER + 1, PEER)] {
        let mut greeting = greeting(&document);
        greeting.hello.as_mut().unwrap().speaks = theirs;
        let frames = futures::stream::iter([greeting]);
        let mut replies = client.exchange(frames).await.unwrap().into_inner();
        let first = replies.message().await.unwrap().unwrap();
        assert_eq!(first.welcome.unwrap().speaks, both, "{theirs}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_only_later_versions_know_is_told_from_what_is_wrong_and_ends_no_stream() {
    let (document, _servers) = start(3).await;
    let placement = Placement::try_from(document.clone()).unwrap();
    let mut later = annulus_proto::ring::v1::Placement::from(&placement);
    (later.epoch, later.format) = (2, later.format + 1);
    let install = InstallPlacement {
        placement: Some(later),
    };
    let asks = |id, body| Request {
        logs: None,
        id,
        epoch: 1,
        deadline_ms: 2_000,
        body,
        ..Request::default()
    };
    let requests = vec![
        asks(1, None), // all that is read of a kind that is not known
        asks(2, Some(request::Body::InstallPlacement(install))),
        asks(3, Some(request::Body::Digest(ReadDigest { key: None }))),
        asks(4, Some(request::Body::AskDisk(AskDisk {}))),
    ];
    let asked = RequestFrame {
        requests,
        ..RequestFrame::default()
    };
    let address = format!("http://{}", document.nodes[0].addresses.peer);
    let mut client = PeerClient::connect(address).await.unwrap();
    let frames = futures::stream::iter([greeting(&document), asked]);
    let mut replies = client.exchange(frames).await.unwrap().into_inner();
    let mut answers = BTreeMap::new();
    while let Some(frame) = replies.message().await.unwrap() {
        answers.extend(frame.replies.into_iter().map(|reply| {
            let Some(reply::Body::Error(error)) = reply.body else {
                return (reply.id, "done".to_owned());
            };
            (reply.id, format!("{}, {}", error.code, error.outcome))
        }));
    }
    let answers: Vec<String> = answers.into_values().collect();
    let expected = [
        "unsupported, rejected",
        "unsupported, rejected",
        "invalid_argument, rejected",
        "done",
    ];
    assert_eq!(answers, expected);
}

/// A node of an earlier version, which knows none of the requests that it gets.
#[derive(Debug)]
pub(super) struct EarlierNode(pub(super) NodeId);

#[tonic::async_trait]
impl Peer for EarlierNode {
    type ExchangeStream = BoxStream<'static, Result<ReplyFrame, Status>>;

    async fn exchange(
        &self,
        requests: tonic::Request<Streaming<RequestFrame>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let welcome = Welcome {
            node_id: self.0.to_string(),
            ..Welcome::default()
        };
        let welcome = ReplyFrame {
            welcome: Some(welcome),
            ..ReplyFrame::default()
        };
        let refuse = |request: Request| Reply {
            logs: None,
            id: request.id,
            body: Some(reply::Body::Error(PeerError {
                code: "unsupported".into(),
                outcome: "rejected".into(),
                ..PeerError::default()
            })),
        };
        let refusals = requests.into_inner().map(move |frame| {
            frame.map(|frame| ReplyFrame {
                replies: frame.requests.into_iter().map(refuse).collect(),
                ..ReplyFrame::default()
            })
        });
        let replies = futures::stream::iter([Ok(welcome)]).chain(refusals);
        Ok(Response::new(replies.boxed()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_asks_an_earlier_node_what_it_does_not_know_goes_on_without_it() {
    let (document, mut listeners) = listen(3).await;
    let earlier = document.nodes[2].id;
    let router = Routes::new(PeerServer::new(EarlierNode(earlier))).into_axum_router();
    let metrics = Metrics::complete(Metrics::registry(), "/".as_ref()).requests;
    let listener = listeners.pop().unwrap();
    tokio::spawn(connections::serve(
        listener,
        router,
        Limits::default(),
        metrics,
        Stop::default(),
    ));
    let mut servers = Vec::new();
    for (number, listener) in listeners.into_iter().enumerate() {
        servers.push(Server::start(&document, number, listener).await);
    }
    for _ in 0..2 {
        let asked = servers[0].transport.call(earlier, question(), soon());
        let answer = asked.await.map(|replied| replied.body);
        let Ok(reply::Body::Error(error)) = answer else {
            panic!("{answer:?}");
        };
        let error = wire::read_peer_error(error);
        assert_eq!(error.code, ErrorCode::Unsupported);
        assert_eq!(error.outcome, Outcome::Rejected);
    }
    for number in 0..20 {
        let ask = Ask::key(&format!("key-{number}"));
        servers[number % 2].node.put(&ask, "value").await.unwrap();
        assert_eq!(servers[1].node.values(&ask).await, ["value"]);
    }
}

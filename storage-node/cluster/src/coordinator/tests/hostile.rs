//! Whatever a node is sent, and whatever it is answered, it goes on.

use std::time::Duration;

use annulus_proto::peer::v1::{AskDisk, Reply, Request, reply, request};
use annulus_test_support::panics;
use prost::Message as _;
use tokio::time::{sleep, timeout};

use super::cluster::{Ask, Cluster};
use crate::components::Job;
use crate::peer::Grant;

use annulus_test_support::any_message::AnyMessage;
use annulus_test_support::killers::{Target, killers};

/// Requests of one run.
const REQUESTS: u64 = 4000;

/// Time limit for any answer, longer than one ever takes.
const PATIENCE: Duration = Duration::from_secs(30);

/// Returns a generator of random messages that knows valid values, so that messages get past the checks of their
/// first field.
async fn informed(cluster: &Cluster, seed: u64) -> AnyMessage {
    let mut any = AnyMessage::new(seed);
    let placement = cluster.placement(1);
    for node in placement.nodes() {
        any.texts.push(node.id.to_string());
        any.bytes.push(node.id.0.as_bytes().to_vec());
    }
    let texts = ["kv", "kv", "kv", "", "data", "e1-p0", "e0-p0"].map(str::to_owned);
    any.texts.extend(texts);
    any.texts.push(format!("e{}-p{}", u64::MAX, u16::MAX));
    any.bytes.extend(["k", "k", "other", ""].map(Vec::from));
    let state = cluster.nodes[0].copy(&Ask::key("k")).await;
    any.bytes.extend(state.map(|state| state.encode().to_vec()));
    let placement = annulus_proto::ring::v1::Placement {
        fingerprint: 0, // that of the content, which changes
        ..(&placement).into()
    };
    let name = "annulus.ring.v1.Placement";
    any.valid.insert(name, placement.encode_to_vec());
    any
}

async fn start() -> Cluster {
    panics::watch();
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").w("all");
    cluster.nodes[0].put(&ask, "value").await.unwrap();
    for node in &cluster.nodes {
        node.run(Job::Moves);
    }
    cluster
}

async fn ask(cluster: &Cluster, request: Request) -> Reply {
    let name = format!("{request:?}");
    let answer = timeout(
        PATIENCE,
        cluster.nodes[0]
            .components
            .responder
            .respond(annulus_ring::NodeId(uuid::Uuid::nil()), request),
    );
    let answer = answer.await;
    panics::assert_none();
    answer.unwrap_or_else(|_| panic!("no answer to {name:.2000}"))
}

#[tokio::test]
async fn every_request_is_answered_or_refused() {
    let cluster = start().await;
    let mut any = informed(&cluster, 7).await;
    let mut refused = 0;
    for turn in 0..REQUESTS {
        let bytes = any.make("annulus.peer.v1.Request");
        let mut request = Request::decode(&bytes[..]).unwrap();
        request.deadline_ms %= 20;
        // Most of them are refused for an unknown move or epoch otherwise.
        if turn % 4 != 0 {
            (request.epoch, request.session) = (1, String::new());
        }
        let reply = ask(&cluster, request).await;
        refused += u64::from(matches!(reply.body, Some(reply::Body::Error(_))));
    }
    let most = REQUESTS * 9 / 10;
    assert!(refused < most, "{refused} did not get past the first look");
}

#[tokio::test]
async fn messages_that_once_ended_a_node_do_not() {
    let cluster = start().await;
    let placement = cluster.placement(1);
    let node = cluster.nodes[0].id;
    let target = Target {
        node,
        placement: &placement,
    };
    for (name, body) in killers(&target) {
        let request = Request {
            epoch: 1,
            deadline_ms: 1000,
            body: Some(body),
            ..Request::default()
        };
        for _ in 0..3 {
            ask(&cluster, request.clone()).await;
        }
        let held = cluster.nodes[0].placement.epoch();
        assert_eq!(held.0, 1, "{name}");
        let values = cluster.nodes[0].values(&Ask::key("k")).await;
        assert_eq!(values, ["value"], "{name}");
    }
}

/// A stream runs none of its requests while it waits for its caller to take replies.
#[tokio::test]
async fn the_time_that_a_request_waits_for_its_turn_counts_against_its_deadline() {
    let cluster = Cluster::start(3).await;
    let request = Request {
        epoch: 1,
        deadline_ms: 20,
        body: Some(request::Body::AskDisk(AskDisk::default())),
        ..Request::default()
    };
    let answer = cluster.nodes[0]
        .components
        .responder
        .respond(annulus_ring::NodeId(uuid::Uuid::nil()), request);
    sleep(Duration::from_millis(21)).await; // paced: the deadline passes
    let reply = answer.await.body;
    let is_late = matches!(&reply, Some(reply::Body::Error(error)) if error.code == "timeout");
    assert!(is_late, "{reply:?}");
}

#[tokio::test]
async fn leave_for_all_bytes_there_are_is_paid_for_soon() {
    let cluster = start().await;
    let hints = &cluster.nodes[0].hints;
    assert_eq!(hints.ask_credit(u64::MAX), Grant::Send);
    let until_send = async {
        while let Grant::Wait(wait) = hints.ask_credit(1) {
            sleep(wait).await; // paced: as it is told
        }
    };
    timeout(PATIENCE, until_send).await.expect("it is paid for");
}

#[tokio::test]
async fn a_node_whose_peers_answer_anything_goes_on() {
    let cluster = start().await;
    cluster.lie(informed(&cluster, 11).await);
    let node = &cluster.nodes[0];
    for turn in 0..400 {
        let key = format!("key-{}", turn % 20);
        let ask = Ask::key(&key).within_ms(30);
        let work = async {
            // Whether they succeed is for the peers to say.
            let _ = node.put(&ask, "value").await;
            let _ = node.get(&ask.clone().r("all")).await;
            let _ = node.delete(&ask).await;
        };
        timeout(PATIENCE, work).await.expect("it ends");
        panics::assert_none();
    }
}

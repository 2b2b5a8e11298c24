//! Nodes that are not at the address at which they are looked for.

use std::net::SocketAddr;

use annulus_proto::peer::v1::ReplyFrame;
use annulus_proto::peer::v1::peer_server::{Peer, PeerServer};
use futures::stream::BoxStream;
use tonic::service::Routes;
use tonic::{Response, Status, Streaming};

use super::versions::EarlierNode;
use super::*;
use crate::server::connections;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_dns_does_not_know_is_found_where_it_calls_from() {
    let (mut document, mut listeners) = listen(2).await;
    let moved = &mut document.nodes[1].addresses.peer;
    *moved = moved.replace("127.0.0.1", "moved.invalid");
    let stayed = Server::start(&document, 0, listeners.remove(0)).await;
    let peer = document.nodes[1].id;
    assert!(!stayed.transport.reach(peer, soon()).await);
    let moved = Server::start(&document, 1, listeners.remove(0)).await;
    eventually("it is reached", async || {
        stayed.transport.reach(peer, soon()).await
    })
    .await;
    let ask = Ask::key("key").w("all");
    stayed.node.put(&ask, "value").await.unwrap();
    assert_eq!(moved.node.values(&ask).await, ["value"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_attempt_at_a_silent_old_address_does_not_hold_up_the_new_one() {
    let (mut document, mut listeners) = listen(2).await;
    let new = listeners[1].address();
    let old = SocketAddr::from(([127, 0, 0, 2], new.port()));
    // A socket whose backlog is full does not answer, like the address of a pod that is gone.
    let silent = TcpSocket::new_v4().unwrap();
    silent.bind(old).unwrap();
    let _silent = silent.listen(0).unwrap();
    let _backlog = TcpSocket::new_v4().unwrap().connect(old).await.unwrap();
    // This form is left to the system's resolver, like a name.
    document.nodes[1].addresses.peer = format!("127.2:{}", new.port());
    let _moved = Server::start(&document, 1, listeners.remove(1)).await;
    let stayed = Server::start(&document, 0, listeners.remove(0)).await;
    let peer = document.nodes[1].id;
    let calls = eventually("the first attempt ends", async || {
        stayed.transport.called_from(peer, new.ip());
        false
    });
    tokio::select! {
        is_reached = stayed.transport.reach(peer, soon()) => assert!(is_reached),
        () = calls => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_node_at_a_peers_address_is_never_asked() {
    let (mut document, listeners) = listen(3).await;
    let [second, third] = [1, 2].map(|node| document.nodes[node].addresses.peer.clone());
    (
        document.nodes[1].addresses.peer,
        document.nodes[2].addresses.peer,
    ) = (third, second);
    let mut servers = Vec::new();
    for (number, listener) in listeners.into_iter().enumerate() {
        servers.push(Server::start(&document, number, listener).await);
    }
    let node = document.nodes[1].id;
    let asked = servers[0].transport.call(node, question(), soon()).await;
    assert!(matches!(asked, Err(PeerCallError::NotSent(_))), "{asked:?}");
    let error = servers[0]
        .node
        .put(&Ask::key("k"), "value")
        .await
        .unwrap_err();
    assert_eq!(
        (error.code, error.outcome),
        (ErrorCode::QuorumUnavailable, Outcome::Rejected)
    );
}

/// Life of a stream that counts as a success, even if its caller hears the greeting as late as it may.
const STREAM_LIFE: Duration = Duration::from_millis(2_300);

/// A node that ends each stream soon after it has come to count as a success, as new certificates do.
#[derive(Debug)]
struct EndsStreams(EarlierNode);

#[tonic::async_trait]
impl Peer for EndsStreams {
    type ExchangeStream = BoxStream<'static, Result<ReplyFrame, Status>>;

    async fn exchange(
        &self,
        requests: tonic::Request<Streaming<RequestFrame>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let replies = self.0.exchange(requests).await?.into_inner();
        let end = sleep(STREAM_LIFE); // paced: the life of a stream
        Ok(Response::new(replies.take_until(end).boxed()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_called_back_is_not_looked_for_at_its_old_address_again() {
    let (mut document, mut listeners) = listen(2).await;
    let (peer, listener) = (document.nodes[1].id, listeners.remove(1));
    let new = listener.address();
    let old = SocketAddr::from(([127, 0, 0, 2], new.port()));
    let silent = TcpSocket::new_v4().unwrap();
    silent.bind(old).unwrap();
    let _silent = silent.listen(0).unwrap();
    let _backlog = TcpSocket::new_v4().unwrap().connect(old).await.unwrap();
    document.nodes[1].addresses.peer = format!("127.2:{}", new.port());
    let router = Routes::new(PeerServer::new(EndsStreams(EarlierNode(peer)))).into_axum_router();
    let metrics = Metrics::complete(Metrics::registry(), "/".as_ref()).requests;
    tokio::spawn(connections::serve(
        listener,
        router,
        Limits::default(),
        metrics,
        Stop::default(),
    ));
    let stayed = Server::start(&document, 0, listeners.remove(0)).await;
    let links = &stayed.transport;
    let first = links.reach(peer, soon());
    links.called_from(peer, old.ip());
    assert!(!first.await);
    sleep(Duration::from_millis(300)).await; // paced: the next attempt is under way
    links.called_from(peer, new.ip());
    eventually("it is reached", async || links.reach(peer, soon()).await).await;
    let end = SystemClock.now() + STREAM_LIFE + Duration::from_millis(700);
    eventually("its stream was made anew", async || {
        assert!(links.reach(peer, soon()).await);
        SystemClock.now() > end
    })
    .await;
}

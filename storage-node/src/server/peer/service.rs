//! The gRPC service for other nodes: takes batches of requests and returns batches of replies.
//!
//! Each stream is served by one task. Its requests run concurrently, and all replies that are ready leave in one frame.
//! The limits on running requests and their bytes are the same as those on a caller's requests in flight, so a caller
//! that respects its own limits never has to wait.
//!
//! Until its greeting is checked, only a few KiB are read from a caller ([`first_frame`]). The memory that a frame
//! needs is known before it is read (`annulus_proto::weight`).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::access::Refusals;
use annulus_cluster::peer::outbox::{self, MAX_CALL_BYTES, MAX_CALLS, MAX_FRAME_REQUESTS};
use annulus_cluster::peer::{ClusterName, MAX_MESSAGE_BYTES, TonicTransport};
use annulus_cluster::responder::Responder;
use annulus_proto::peer::v1::peer_server::{Peer, PeerServer};
use annulus_proto::peer::v1::{Hello, Reply, ReplyFrame, Request, RequestFrame, Welcome};
use annulus_replica::versions;
use annulus_ring::NodeId;
use annulus_tls::{Identity, Role};
use axum::Router;
use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;
use tonic::{Response, Status, Streaming};

use super::first_frame;
use crate::server::frame_age::FrameAges;

/// Timeout for a caller's greeting.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// Most reply frames that wait to be sent to one caller.
const MAX_WAITING_FRAMES: usize = 8;

/// Longest wait for room for a reply frame, after which the stream ends. Meanwhile the caller's running requests
/// stand still, and keep the locks and turns that the requests of others need.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);

/// Shortest interval, on each stream, between two replies that carry the newer placement to a caller with an old one.
const TELL_PLACEMENT_EVERY: Duration = Duration::from_millis(100);

/// Most replies in one frame.
const MAX_FRAME_REPLIES: usize = 256;

/// Most bytes of replies in one frame; a single larger one is still sent.
const MAX_FRAME_BYTES: usize = 1 << 20;

/// The service for other nodes.
#[derive(Debug, Clone)]
pub(crate) struct PeerService {
    responder: Responder,
    /// The node's own links, which are told where their peers call from.
    links: TonicTransport,
    cluster_name: ClusterName,
    /// Counts the greetings that were refused.
    refusals: Refusals,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

impl PeerService {
    /// Creates a service whose streams end at `shutdown`.
    pub(crate) fn new(
        responder: Responder,
        links: TonicTransport,
        cluster_name: ClusterName,
        tasks: TaskTracker,
        shutdown: CancellationToken,
    ) -> Self {
        Self {
            responder,
            links,
            cluster_name,
            refusals: Refusals::default(),
            tasks,
            shutdown,
        }
    }

    /// Returns the router with everything that is served to other nodes.
    pub(crate) fn router(self) -> Router {
        let service = PeerServer::new(self)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let router = Routes::new(service).into_axum_router();
        router.layer(axum::middleware::map_request(first_frame::bounded))
    }

    /// Refuses a caller whose certificate is for another node than the one that it claims to be. A node that is missing
    /// in the placement is accepted, because it may have just joined.
    fn check_name(&self, hello: &Hello, caller: &Identity) -> Result<(), Status> {
        let placement = self.responder.placement().current();
        let member = placement
            .as_ref()
            .and_then(|held| held.node_by_id(hello.from.parse().ok()?));
        match member {
            Some(member) if caller.role != Role::Node(member.name.clone()) => {
                let message = format!("the certificate is of {caller}, not of {}", member.name);
                Err(Status::permission_denied(message))
            }
            _ => Ok(()),
        }
    }

    fn check(&self, hello: &Hello) -> Result<(), Status> {
        let same_name = self.cluster_name.check(&hello.cluster_name);
        same_name.map_err(Status::failed_precondition)?;
        let placement = self.responder.placement();
        let node = placement.node().to_string();
        if hello.to != node {
            let message = format!("this is node {node}, not {}", hello.to);
            return Err(Status::failed_precondition(message));
        }
        let cluster = placement
            .current()
            .map(|placement| placement.cluster_id().to_string());
        match cluster {
            Some(cluster) if cluster != hello.cluster_id => {
                let message = format!("this is cluster {cluster}, not {}", hello.cluster_id);
                Err(Status::failed_precondition(message))
            }
            _ => Ok(()),
        }
    }

    /// Counts a greeting that was refused, and logs it if a line is due.
    fn log_refusal(&self, hello: &Hello, origin: Option<IpAddr>, refusal: &Status) {
        if let Some(refused) = self.refusals.count(self.responder.clock().now()) {
            tracing::warn!(
                target: "audit",
                refused,
                address = origin.map(tracing::field::display),
                peer = hello.from.as_str(),
                ring = hello.cluster_id.as_str(),
                last = refusal.message(),
                "nodes were refused"
            );
        }
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type ExchangeStream = ReceiverStream<Result<ReplyFrame, Status>>;

    async fn exchange(
        &self,
        request: tonic::Request<Streaming<RequestFrame>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let caller = request.extensions().get::<Arc<Identity>>().cloned();
        let origin = request.extensions().get::<IpAddr>().copied();
        let mut requests = request.into_inner();
        let first = timeout(HELLO_TIMEOUT, requests.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no hello came"))??;
        let mut ages = FrameAges::new(self.responder.clock().now());
        let hello = first.and_then(|frame| {
            ages.age(frame.written_ms, self.responder.clock().now());
            frame.hello
        });
        let hello =
            hello.ok_or_else(|| Status::invalid_argument("the first frame is not a hello"))?;
        let log = |refusal: &Status| self.log_refusal(&hello, origin, refusal);
        self.check(&hello).inspect_err(log)?;
        if let Some(caller) = caller {
            self.check_name(&hello, &caller).inspect_err(log)?;
        }
        let from = hello.from.parse();
        let from = from.map_err(|_| Status::invalid_argument("from: is no node id"))?;
        if let Some(origin) = origin {
            self.links.called_from(from, origin);
        }
        let speaks = versions::common(hello.speaks);

        let (frames, receiver) = mpsc::channel(MAX_WAITING_FRAMES);
        let node_id = self.responder.placement().node().to_string();
        let welcome = ReplyFrame {
            welcome: Some(Welcome {
                node_id,
                speaks,
                padding: hello.padding,
            }),
            replies: Vec::new(),
        };
        frames
            .try_send(Ok(welcome))
            .map_err(|_| Status::internal("a new channel is full"))?;
        let (responder, shutdown) = (self.responder.clone(), self.shutdown.clone());
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = serve_stream(&responder, from, requests, ages, frames) => {}
                () = shutdown.cancelled() => {}
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

/// Serves one stream until the caller ends it or no longer takes replies.
async fn serve_stream(
    responder: &Responder,
    from: NodeId,
    mut requests: Streaming<RequestFrame>,
    mut ages: FrameAges,
    frames: mpsc::Sender<Result<ReplyFrame, Status>>,
) {
    let mut running = FuturesUnordered::new();
    let mut running_bytes = 0;
    let mut told_placement: Option<Instant> = None;
    let mut open = true;
    while open || !running.is_empty() {
        tokio::select! {
            biased; // what is ready leaves before more is taken on
            // Both futures are cancel-safe: they keep their progress in `requests` and `running`.
            Some((first, asked)) = running.next(), if !running.is_empty() => {
                running_bytes -= asked;
                let mut replies = vec![first];
                let mut bytes = size_of(&replies[0]);
                while replies.len() < MAX_FRAME_REPLIES && bytes < MAX_FRAME_BYTES {
                    let Some(Some((next, asked))) = running.next().now_or_never() else { break };
                    running_bytes -= asked;
                    bytes += size_of(&next);
                    replies.push(next);
                }
                tell_placement(responder, &mut replies, &mut told_placement);
                let frame = ReplyFrame { welcome: None, replies };
                if frames.send_timeout(Ok(frame), SEND_TIMEOUT).await.is_err() {
                    return;
                }
            }
            frame = requests.message(), if open && has_room(running.len(), running_bytes) => match frame {
                Ok(Some(frame)) if frame.requests.len() > MAX_FRAME_REQUESTS => {
                    let message = format!("a frame has {MAX_FRAME_REQUESTS} requests at most");
                    let _ = frames.try_send(Err(Status::invalid_argument(message)));
                    return;
                }
                Ok(Some(frame)) => {
                    let age = ages.age(frame.written_ms, responder.clock().now());
                    for request in frame.requests {
                        let bytes = request.body.as_ref().map_or(0, outbox::size_of);
                        running_bytes += bytes;
                        let answer = responder.respond(from, aged(request, age));
                        running.push(answer.map(move |reply| (reply, bytes)));
                    }
                }
                Ok(None) => open = false,
                Err(status) => {
                    // Either the connection broke and nobody takes replies any more, or the frame was refused.
                    let _ = frames.try_send(Err(status));
                    return;
                }
            },
        }
    }
}

/// Whether another frame may be read from a caller: not while its running requests reach the limit on its requests in
/// flight.
fn has_room(running: usize, bytes: usize) -> bool {
    running < MAX_CALLS && bytes < MAX_CALL_BYTES
}

/// Reduces a request's remaining time by its age.
fn aged(request: Request, age: Duration) -> Request {
    let age = u32::try_from(age.as_millis()).unwrap_or(u32::MAX);
    Request {
        deadline_ms: request.deadline_ms.saturating_sub(age),
        ..request
    }
}

/// Attaches the newer placement to a reply that refuses an old epoch, at most once per interval. It is repeated because
/// the first such reply may reach a caller that has gone.
fn tell_placement(responder: &Responder, replies: &mut [Reply], told: &mut Option<Instant>) {
    let now = responder.clock().now();
    for reply in replies {
        let is_due = told.is_none_or(|told| now >= told + TELL_PLACEMENT_EVERY);
        if is_due && responder.attach_newer_placement(reply) {
            *told = Some(now);
        }
    }
}

fn size_of(reply: &Reply) -> usize {
    reply.encoded_len()
}

#[cfg(test)]
mod tests {
    use annulus_proto::peer::v1::{KeySummary, Leaf, LeavesReply, Reply, reply};

    #[test]
    fn the_keys_of_leaves_count_towards_the_size_of_a_frame() {
        let leaves = vec![Leaf {
            keys: vec![KeySummary::default(); 1_000],
            ..Leaf::default()
        }];
        let reply = Reply {
            body: Some(reply::Body::Leaves(LeavesReply { leaves })),
            ..Reply::default()
        };
        assert!(super::size_of(&reply) >= 1_000);
    }
}

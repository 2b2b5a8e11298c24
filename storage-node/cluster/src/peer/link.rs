//! The stream to one peer: connects, greets, carries requests, and reconnects.
//!
//! After an established stream has broken, callers wait for one attempt to reconnect, since the peer may just have been
//! restarted. If that fails, calls fail at once until a later attempt succeeds. Each attempt resolves the address
//! again, since a peer that moved has a new one behind the same name. DNS may name the old one for half a minute,
//! so every other attempt goes to where the peer has lately called from, if it has. If it calls during an
//! attempt, both addresses are tried side by side: the old one may be silent until the timeout.
//!
//! When the node's certificates change, its streams are reconnected one after the other, each at a moment at which no
//! request is in flight on it, so that no request fails.

use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use annulus_proto::peer::v1::peer_client::PeerClient;
use annulus_proto::peer::v1::{Hello, ReplyFrame, RequestFrame, Welcome};
use annulus_proto::root_cause;
use annulus_replica::clock::Clock;
use annulus_replica::entropy::Randomness;
use annulus_replica::versions;
use annulus_replica::watched::Watched;
use annulus_ring::{Node, NodeId, Placement};
use annulus_tls::Held;
use futures::Stream;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use super::cluster_name::ClusterName;
use super::outbox::{MAX_CALL_BYTES, Outbox};
use super::transport::Reachability;
use crate::backoff::Backoff;
use crate::net::{Attempt, Network};
use crate::placement::PlacementStore;

/// Largest frame in either direction, in bytes. It has room for 1 MiB of requests, or for a single one with the
/// largest state that merges may build.
pub const MAX_MESSAGE_BYTES: usize = MAX_CALL_BYTES + (1 << 20);

/// HTTP/2 flow control window in bytes: how much may be in transit in each direction before the receiver has taken it.
pub const WINDOW_BYTES: u32 = 8 << 20;

/// Timeout for a connection, including the lookup of its name and its greeting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Makes a greeting fill two Ethernet packets; a callee reads 4 KiB at most. Over a path that silently drops full
/// packets, a stream would otherwise be made, hang at its first large value, and be made again, without end.
const PADDING: &[u8] = &[0; 3000];

/// Pauses between attempts to connect.
const BACKOFF: Backoff = Backoff {
    first: Duration::from_millis(100),
    longest: Duration::from_secs(2),
};

/// Time for which the address that a peer has called from is tried. After that, DNS knows at least as much.
const ORIGIN_LASTS: Duration = Duration::from_secs(60);

/// Shortest life of a stream that counts as a success. If it breaks sooner, the next attempt comes after a pause.
const SHORT_LIFE: Duration = Duration::from_secs(1);

/// How long to wait for requests in flight before a stream is reconnected. New requests are held back meanwhile.
const FINISH_WITHIN: Duration = Duration::from_millis(500);

/// Pause before the next attempt to reconnect a stream whose requests in flight took too long.
const FINISH_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Time between two keepalive pings on a connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// Timeout for the answer to a keepalive ping, after which the connection is given up.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Why an attempt to connect failed, or a stream ended.
#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error("it is not in the placement")]
    NotPlaced,
    #[error("address {address:?}: {cause}")]
    Connect { address: String, cause: String },
    #[error(
        "no greeting within {CONNECT_TIMEOUT:?}: DNS does not answer for its name, it is silent, or packets are \
         dropped, perhaps only full ones (MTU)"
    )]
    Timeout,
    #[error("{0}")]
    Stream(#[from] Box<tonic::Status>),
    #[error("it ended the stream")]
    Ended,
    #[error("{found:?} answers at its address")]
    OtherNode { found: String },
    #[error("it is reopened with other certificates")]
    Renewed,
}

/// Permission to reconnect a stream for new certificates. A node reconnects one stream at a time.
type Turn = OwnedMutexGuard<()>;

/// What all links of a node work with.
#[derive(Debug)]
pub(super) struct OwnSide {
    pub(super) network: Network,
    pub(super) cluster_name: ClusterName,
    pub(super) placement: PlacementStore,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) randomness: Arc<dyn Randomness>,
    /// Locked by the link that is being reconnected for new certificates, so that it is only one at a time.
    pub(super) renewals: Arc<AsyncMutex<()>>,
}

/// The link to one peer. [`Self::run`] keeps it connected.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) own: Arc<OwnSide>,
    pub(super) peer: NodeId,
    pub(super) outbox: Arc<Outbox>,
    pub(super) stop: CancellationToken,
    /// The certificates that the last stream was made with.
    pub(super) made_with: Mutex<Option<Arc<Held>>>,
    /// The IP address that the peer has last called from, and when; `None`: it has never called.
    pub(super) called_from: Watched<Option<(IpAddr, Instant)>>,
}

impl Link {
    pub(super) fn is_connected(&self) -> bool {
        self.outbox.reachability().get() == Reachability::Connected
    }

    /// Keeps the peer connected until the link is stopped.
    pub(super) async fn run(self: Arc<Self>) {
        let mut attempt = Attempt::default();
        let mut turn = None;
        while !self.stop.is_cancelled() {
            let (began, called) = (self.own.clock.now(), self.called_from.get());
            let stood_long = tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                stood_long = self.session(attempt, &mut turn) => stood_long,
            };
            if stood_long {
                attempt.failures = 0;
                // If the peer has moved since the attempt began, DNS may not know of it yet.
                let has_moved = |now: IpAddr| called.is_some_and(|(before, _)| before != now);
                let is_there = |now: &IpAddr| attempt.origin == Some(*now) || has_moved(*now);
                attempt.origin = self.origin().filter(is_there);
                continue; // at once, and callers may wait for it
            }
            attempt.failures += 1;
            tokio::select! {
                biased;
                () = self.stop.cancelled() => break,
                () = sleep(self.pause(attempt.failures)) => {}
                () = self.called_after(began) => {}
            }
            attempt.origin = self.origin().filter(|now| attempt.origin != Some(*now));
        }
        self.outbox.close(
            "this node stops, or the peer left the ring",
            Reachability::Unreachable,
        );
    }

    /// Waits until the peer has called after this moment, and then for the shortest pause: two nodes whose streams
    /// break at once must not call each other in a tight loop.
    async fn called_after(&self, moment: Instant) {
        let is_later = |call: Option<(_, Instant)>| call.is_some_and(|(_, at)| at > moment);
        self.called_from.wait_for(is_later).await;
        sleep(BACKOFF.first / 2).await;
    }

    /// Returns the IP address that the peer has called from within [`ORIGIN_LASTS`].
    fn origin(&self) -> Option<IpAddr> {
        let (origin, at) = self.called_from.get()?;
        (self.own.clock.now() < at + ORIGIN_LASTS).then_some(origin)
    }

    /// Makes one attempt to connect, and carries requests while the stream lasts. Returns `true` if the stream lasted
    /// for a while, or is to be reconnected for new certificates.
    async fn session(&self, attempt: Attempt, turn: &mut Option<Turn>) -> bool {
        let session = self.outbox.begin_session();
        let peer = self.peer;
        let held = self.own.network.held();
        let greeted = timeout(CONNECT_TIMEOUT, self.greet(session, attempt)).await;
        *turn = None;
        match greeted {
            Ok(Ok(replies)) => {
                tracing::info!(%peer, "peer connected");
                self.made_with.lock().clone_from(&held);
                self.outbox.open(session);
                let opened = self.own.clock.now();
                let error = self.carry(session, replies, held.as_ref(), turn).await;
                let is_renewed = matches!(error, SessionError::Renewed);
                if !is_renewed {
                    tracing::warn!(%peer, %error, "peer disconnected");
                }
                self.outbox
                    .close("the connection broke", Reachability::Connecting);
                is_renewed || self.own.clock.now() >= opened + SHORT_LIFE
            }
            failed => {
                let error = match failed {
                    Ok(Err(error)) => error,
                    _ => SessionError::Timeout,
                };
                if attempt.failures == 0 {
                    let address = self.address().unwrap_or_default();
                    tracing::warn!(%peer, %address, %error, "peer can't be reached; trying on");
                }
                self.outbox
                    .close("it can't be reached", Reachability::Unreachable);
                false
            }
        }
    }

    /// Returns the peer's address in the placement, which is usually a name.
    fn address(&self) -> Option<String> {
        let placement = self.own.placement.current()?;
        Some(placement.node_by_id(self.peer)?.addresses.peer.clone())
    }

    /// Connects to the peer, and exchanges greetings.
    async fn greet(
        &self,
        session: u64,
        attempt: Attempt,
    ) -> Result<Streaming<ReplyFrame>, SessionError> {
        let placement = self
            .own
            .placement
            .current()
            .ok_or(SessionError::NotPlaced)?;
        let node = placement
            .node_by_id(self.peer)
            .ok_or(SessionError::NotPlaced)?;
        let address = &node.addresses.peer;
        let failed = |error: tonic::transport::Error| SessionError::Connect {
            address: address.clone(),
            cause: root_cause(&error),
        };
        let pings = (KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT);
        let endpoint = endpoint(address, CONNECT_TIMEOUT, pings).map_err(failed)?;
        let channel = tokio::select! {
            biased;
            channel = self.own.network.connect(&endpoint, node, attempt) => channel,
            Some(channel) = self.call_back(&endpoint, node, attempt) => Ok(channel),
        };
        let channel = channel.map_err(failed)?;
        let mut client = PeerClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let requests = Requests {
            hello: Some(self.hello(&placement)),
            #[cfg(debug_assertions)]
            unknown: versions::next::unknown_request(),
            began: self.own.clock.now(),
            session,
            outbox: self.outbox.clone(),
            clock: self.own.clock.clone(),
            has_waited: false,
        };
        let mut replies = client
            .exchange(requests)
            .await
            .map_err(Box::new)?
            .into_inner();
        let first = replies
            .message()
            .await
            .map_err(Box::new)?
            .ok_or(SessionError::Ended)?;
        let Welcome {
            node_id, speaks, ..
        } = first.welcome.unwrap_or_default();
        if node_id != self.peer.to_string() {
            return Err(SessionError::OtherNode { found: node_id });
        }
        tracing::debug!(peer = %self.peer, version = versions::common(speaks), "spoken with the peer");
        Ok(replies)
    }

    /// Waits for the peer's next call, and connects to where it came from. `None`: that fails, or `beside` goes there.
    async fn call_back(
        &self,
        endpoint: &Endpoint,
        node: &Node,
        beside: Attempt,
    ) -> Option<Channel> {
        self.called_after(self.own.clock.now()).await;
        let origin = self.origin();
        if origin == beside.origin {
            return None;
        }
        let attempt = Attempt { origin, ..beside };
        self.own.network.connect(endpoint, node, attempt).await.ok()
    }

    fn hello(&self, placement: &Placement) -> Hello {
        Hello {
            cluster_id: placement.cluster_id().to_string(),
            from: self.own.placement.node().to_string(),
            to: self.peer.to_string(),
            cluster_name: self.own.cluster_name.to_wire(),
            speaks: versions::own().peer,
            padding: PADDING.into(),
        }
    }

    /// Receives replies until the stream ends, or until it has to be reconnected for new certificates and no request is
    /// in flight.
    async fn carry(
        &self,
        session: u64,
        mut replies: Streaming<ReplyFrame>,
        held: Option<&Arc<Held>>,
        turn: &mut Option<Turn>,
    ) -> SessionError {
        let mut pause = Duration::ZERO;
        loop {
            let mut renewal = pin!(self.renewal(held, pause));
            let taken = loop {
                // Both branches can be cancelled safely: a partly received reply stays in `replies`.
                tokio::select! {
                    biased;
                    frame = replies.message() => if let Err(error) = self.take(frame) {
                        return error;
                    },
                    taken = renewal.as_mut() => break taken,
                }
            };
            self.outbox.pause();
            let deadline = self.own.clock.now() + FINISH_WITHIN;
            while self.outbox.has_in_flight() {
                match timeout_at(deadline, replies.message()).await {
                    Ok(frame) => {
                        if let Err(error) = self.take(frame) {
                            return error;
                        }
                    }
                    Err(_) => break,
                }
            }
            if !self.outbox.has_in_flight() {
                *turn = Some(taken);
                return SessionError::Renewed;
            }
            self.outbox.open(session);
            pause = FINISH_AGAIN_AFTER;
        }
    }

    /// Waits until the node has other certificates than the stream was made with, and it is this stream's turn to be
    /// reconnected.
    async fn renewal(&self, held: Option<&Arc<Held>>, pause: Duration) -> Turn {
        self.own.network.replaced(held).await;
        sleep(pause).await;
        self.own.renewals.clone().lock_owned().await
    }

    fn take(&self, frame: Result<Option<ReplyFrame>, tonic::Status>) -> Result<(), SessionError> {
        let frame = frame.map_err(Box::new)?.ok_or(SessionError::Ended)?;
        for reply in frame.replies {
            #[cfg(debug_assertions)]
            versions::next::note_refusal(self.peer, &reply);
            self.outbox.answered(reply);
        }
        Ok(())
    }

    /// Returns the pause before the next attempt to connect. It doubles with each failure up to a limit, and varies
    /// randomly by half in either direction, so that many nodes don't reconnect to a restarted one at the same moment.
    fn pause(&self, failures: u32) -> Duration {
        let pause = BACKOFF.pause(failures.saturating_sub(1));
        let percent = u32::try_from(50 + self.own.randomness.u64() % 100).expect("below 150");
        pause * percent / 100
    }
}

/// Returns the settings of a connection to another node, of this site or of another one.
pub(crate) fn endpoint(
    address: &str,
    connect_within: Duration,
    (ping_every, ping_within): (Duration, Duration),
) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .tcp_nodelay(true)
        .connect_timeout(connect_within)
        .http2_keep_alive_interval(ping_every)
        .keep_alive_timeout(ping_within)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES))
}

/// The frames that one session sends: first the greeting, then the requests in the outbox.
///
/// If a frame would be partly filled, it waits for one more turn of the scheduler, so that tasks that are about to send
/// requests can add theirs. A frame costs the same system calls and wake-ups on both sides, however many requests it
/// carries.
struct Requests {
    hello: Option<Hello>,
    /// A request that only the next version would send, to test that this version can handle it.
    #[cfg(debug_assertions)]
    unknown: Option<annulus_proto::peer::v1::Request>,
    began: Instant,
    session: u64,
    outbox: Arc<Outbox>,
    clock: Arc<dyn Clock>,
    has_waited: bool,
}

impl Stream for Requests {
    type Item = RequestFrame;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<RequestFrame>> {
        let now = self.clock.now();
        let since = now.saturating_duration_since(self.began).as_millis();
        let written_ms = u64::try_from(since).unwrap_or(u64::MAX);
        if let Some(hello) = self.hello.take() {
            return Poll::Ready(Some(RequestFrame {
                hello: Some(hello),
                written_ms,
                ..RequestFrame::default()
            }));
        }
        #[cfg(debug_assertions)]
        if let Some(request) = self.unknown.take() {
            return Poll::Ready(Some(RequestFrame {
                requests: vec![request],
                written_ms,
                ..RequestFrame::default()
            }));
        }
        if !self.has_waited && self.outbox.has_part_of_a_frame(self.session) {
            self.has_waited = true;
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.has_waited = false;
        let frame = self.outbox.poll_frame(self.session, now, context);
        frame.map(|frame| {
            frame.map(|frame| RequestFrame {
                written_ms,
                ..frame
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use annulus_proto::peer::v1::{AskDisk, request};
    use annulus_replica::clock::SystemClock;
    use annulus_ring::RingEpoch;
    use futures::StreamExt as _;

    use super::super::transport::Call;
    use super::*;

    #[test]
    fn a_timeout_names_dns_as_a_cause_since_it_includes_the_lookup() {
        let told = SessionError::Timeout.to_string();
        assert!(told.contains("DNS"), "{told}");
    }

    #[tokio::test]
    async fn who_asks_at_the_same_time_shares_a_frame() {
        let outbox = Arc::new(Outbox::new());
        let session = outbox.begin_session();
        outbox.open(session);
        let mut requests = Requests {
            hello: None,
            #[cfg(debug_assertions)]
            unknown: None,
            began: SystemClock.now(),
            session,
            outbox: outbox.clone(),
            clock: Arc::new(SystemClock),
            has_waited: false,
        };
        let ask = || {
            let call = Call {
                epoch: RingEpoch(1),
                session: None,
                logs: None,
                body: request::Body::AskDisk(AskDisk {}),
            };
            outbox
                .enqueue(call, SystemClock.now() + SHORT_LIFE)
                .unwrap()
        };
        let first = ask();
        let (frame, second) = futures::join!(requests.next(), async { ask() });
        let ids: Vec<_> = frame.unwrap().requests.iter().map(|it| it.id).collect();
        assert_eq!(ids, [first.id, second.id]);
    }
}

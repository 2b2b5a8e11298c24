//! A listening socket and the connections that come from it.
//!
//! Owns: accepting connections, limits on their number, how long a client may keep a connection waiting, HTTP/1 and
//! HTTP/2 on one port, orderly closing of connections. All ports are served here, so they behave alike.
//!
//! Invariant: a client that is answered can read the answer, even if it sends its whole request before it reads.
//!
//! Leaves to others: what is answered (`served`), and connections that speak no HTTP (`redis`).

mod answering;
mod calls;
mod door;
mod open_files;
mod patience;
mod places;
mod socket;
mod unread;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::access::Refusals;
use annulus_cluster::net::{Acceptor, Connection, Network};
use annulus_cluster::peer::WINDOW_BYTES;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::answering::Answering;
use self::calls::Calls;
pub(crate) use self::door::{Door, Entry};
use self::open_files::FilesLeft;
use self::patience::Waits;
use self::places::Places;
use self::socket::{SharedPatience, Socket};
use crate::config::Limits;
use crate::server::backlog::{Backlog, STREAM_WINDOW_BYTES};
use crate::server::request_bytes::RequestBytes;
use crate::server::served::Served;
use crate::telemetry::RequestMetrics;

/// Pause before connections are accepted again after the system ran out of files or memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Interval between two pings on an HTTP/2 connection with a client.
const PING_EVERY: Duration = Duration::from_secs(20);
/// Timeout for the answer to a ping on a client's connection.
const PING_WITHIN: Duration = Duration::from_secs(20);
/// Interval between two pings on a connection with another node. It is shorter because a node's silence matters sooner.
const PEER_PING_EVERY: Duration = Duration::from_secs(5);
/// Timeout for the answer to a ping on another node's connection.
const PEER_PING_WITHIN: Duration = Duration::from_secs(5);
/// Flow-control window of one HTTP/2 connection, over all of its streams.
///
/// The window also limits the small frames that wait unread: h2 may end a connection that has more than one for every
/// 512 bytes of the window.
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
/// Largest head of an HTTP/1 request in bytes. A larger one is answered 431, without a body.
const HTTP1_HEAD_BYTES: usize = 32 << 10;
/// Shortest idle timeout of HTTP/2 connections. Pings show that their clients are alive, so they may be idle for longer
/// than HTTP/1.
const HTTP2_IDLE: Duration = Duration::from_secs(300);
/// How long a client may continue to send a body after an answer that closes the connection.
const FAREWELL: Duration = Duration::from_secs(10);
/// How long a client has to react when its connection is closed because of a timeout.
const LAST_WORDS: Duration = Duration::from_secs(1);
/// How long requests may go on after their connection would no longer be let in: as long as the longest timeout that a
/// client may set.
const LAST_REQUESTS: Duration = Duration::from_secs(30);
/// Most surplus connections that are answered with an error at the same time; beyond that, they are closed without an
/// answer.
const MAX_REFUSALS: usize = 1_000;

/// Protocol of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// HTTP/1 and HTTP/2.
    Http,
    /// Only HTTP/2.
    Grpc,
    /// Only HTTP/2, with other nodes.
    Peer,
    /// Redis, not HTTP: such a port is served through [`Listener::take`].
    Redis,
}

/// The two ways to stop a listener: `drain` lets connections finish their requests, `abort` closes them at once.
#[derive(Debug, Clone, Default)]
pub(crate) struct Stop {
    pub(crate) drain: CancellationToken,
    pub(crate) abort: CancellationToken,
}

/// Writes to the audit log which connections one port refuses. Clones share the same count.
#[derive(Debug, Clone)]
pub(crate) struct RefusalLog {
    port: &'static str,
    refusals: Refusals,
}

impl RefusalLog {
    /// Counts a connection that was refused for this reason, and logs it if a line is due.
    pub(crate) fn tell(&self, last: &std::io::Error) {
        if let Some(refused) = self.refusals.count(Instant::now()) {
            tracing::warn!(target: "audit", port = self.port, refused, %last, "connections were refused");
        }
    }
}

/// A bound socket, with its protocol and the rules for who may connect.
#[derive(Debug)]
pub(crate) struct Listener {
    name: &'static str,
    socket: Acceptor,
    /// The address that was bound.
    address: SocketAddr,
    protocol: Protocol,
    door: Door,
    files_left: FilesLeft,
}

impl Listener {
    /// Binds the address; port 0 takes a free one.
    pub(crate) async fn bind(
        network: &Network,
        name: &'static str,
        address: SocketAddr,
        protocol: Protocol,
    ) -> std::io::Result<Self> {
        let socket = network.listen(address).await?;
        Ok(Self {
            name,
            address: socket.address()?,
            socket,
            protocol,
            door: Door::default(),
            files_left: FilesLeft::Quarter,
        })
    }

    /// Returns this listener with rules for who may connect.
    pub(crate) fn behind(self, door: Door) -> Self {
        Self { door, ..self }
    }

    /// Returns this listener as one that still takes connections when clients have used up their open files.
    pub(crate) fn before_clients(self) -> Self {
        let files_left = FilesLeft::Eighth;
        Self { files_left, ..self }
    }

    /// Returns the rules for who may connect, for callers that handle connections themselves through
    /// [`take`](Self::take).
    pub(crate) fn door(&self) -> Door {
        self.door.clone()
    }

    /// Returns a new log for the connections that this port refuses.
    pub(crate) fn refusal_log(&self) -> RefusalLog {
        RefusalLog {
            port: self.name,
            refusals: Refusals::default(),
        }
    }

    /// Returns the address that was bound.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves connections until `stop.drain`, and returns once every connection has ended.
    pub(crate) async fn serve(
        self,
        served: impl Into<Served>,
        limits: Limits,
        metrics: RequestMetrics,
        stop: Stop,
    ) {
        let waits = waits(self.protocol, &limits);
        let server = Arc::new(Server {
            http: http_builder(self.protocol, &limits),
            served: served.into(),
            protocol: self.protocol,
            refusals: self.refusal_log(),
            door: self.door.clone(),
            waits,
            backlogs: (self.protocol == Protocol::Grpc)
                .then(|| RequestBytes::new(&limits, &metrics)),
            calls: Arc::new(Calls::new(&limits, metrics.clone())),
            drain: stop.drain.clone(),
        });
        let tells = self.protocol == Protocol::Http;
        let serve = |stream: Connection| {
            let server = Arc::clone(&server);
            async move { server.serve(stream).await }
        };
        let refuse = |stream: Connection| tells.then(|| refuse(stream, waits));
        let most = limits.max_connections;
        self.take(most, &metrics, &stop, serve, refuse).await;
    }

    /// Accepts connections until `stop.drain`, at most `most` at a time. Surplus ones are passed to `refuse`, or closed
    /// without an answer. Returns once every connection has ended; `stop.abort` forces this.
    pub(crate) async fn take<S, R>(
        self,
        most: usize,
        metrics: &RequestMetrics,
        stop: &Stop,
        serve: impl Fn(Connection) -> S,
        refuse: impl Fn(Connection) -> Option<R>,
    ) where
        S: Future<Output = ()> + Send + 'static,
        R: Future<Output = ()> + Send + 'static,
    {
        let places = Places::new(most);
        let refusals = Arc::new(Semaphore::new(MAX_REFUSALS));
        let connections = TaskTracker::new();
        while let Some(stream) = self.accept(&stop.drain).await {
            if self.files_left.include(&stream) {
                metrics.refuse_connection();
                continue; // an answer would keep the file open
            }
            if let Some(place) = places.take(stream.origin()) {
                let held = (place, metrics.connect());
                let (abort, serving) = (stop.abort.clone(), serve(stream));
                connections.spawn(async move {
                    // Whether it was aborted or ended by itself does not matter.
                    let _ = abort.run_until_cancelled(serving).await;
                    drop(held);
                });
                continue;
            }
            metrics.refuse_connection();
            if let Ok(permit) = Arc::clone(&refusals).try_acquire_owned()
                && let Some(refusing) = refuse(stream)
            {
                connections.spawn(async move {
                    refusing.await;
                    drop(permit);
                });
            }
        }
        drop(self.socket);
        connections.close();
        connections.wait().await;
    }

    /// Accepts the next connection; `None` once the listener is draining.
    async fn accept(&self, drain: &CancellationToken) -> Option<Connection> {
        loop {
            let accepted = tokio::select! {
                biased;
                () = drain.cancelled() => return None,
                accepted = self.socket.accept() => accepted,
            };
            match accepted {
                Ok(stream) => return Some(stream),
                Err(error) => {
                    tracing::warn!(listener = self.name, %error, "accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

struct Server {
    refusals: RefusalLog,
    http: auto::Builder<TokioExecutor>,
    served: Served,
    protocol: Protocol,
    door: Door,
    waits: Waits,
    /// Limit on the backlogs of all connections, if the port serves batch streams.
    backlogs: Option<RequestBytes>,
    calls: Arc<Calls>,
    drain: CancellationToken,
}

impl Server {
    async fn serve(&self, stream: Connection) {
        let entry = self.door.let_in(stream, self.waits.head, &self.drain);
        let (stream, caller) = match entry.await {
            Entry::Open(stream, caller) => (stream, caller),
            Entry::Plain(stream) if self.protocol == Protocol::Http => {
                return tell(stream, self.waits, &not_encrypted()).await;
            }
            Entry::Refused(why) => return self.refusals.tell(&why),
            Entry::Plain(_) | Entry::Over => return,
        };
        let is_plain = matches!(stream, Connection::System(_));
        let calls = (Arc::clone(&self.calls), stream.origin());
        let origin = stream.origin().filter(|_| self.protocol == Protocol::Peer);
        let patience = SharedPatience::new(self.waits);
        // Encrypted connections gather by themselves.
        let gathers = is_plain && self.protocol == Protocol::Grpc;
        let backlog = self.backlogs.clone().map(Backlog::new);
        let socket = Socket::new(stream, patience.clone(), backlog.clone(), gathers);
        let socket = TokioIo::new(socket);
        let answering = Answering {
            served: self.served.for_connection(),
            patience: patience.clone(),
            backlog,
            caller: caller.as_ref().map(|caller| caller.identity.clone()),
            origin,
            calls,
        };
        let mut connection = pin!(self.http.serve_connection(socket, answering));
        // The stream of another node would never end by itself.
        let of_nodes = (self.protocol == Protocol::Peer).then_some(LAST_WORDS);
        let cut_after = tokio::select! {
            biased;
            () = self.drain.cancelled() => None,
            ended = connection.as_mut() => return report(ended),
            () = patience.overdue() => Some(LAST_WORDS),
            // Plain connections of clients may finish their requests when encryption becomes mandatory.
            () = self.door.closes_to_plain(), if is_plain => of_nodes.or(Some(LAST_REQUESTS)),
            // Whoever has a leaked certificate must not keep its connection by never ending a request.
            () = self.door.disowns(caller.as_ref()) => of_nodes.or(Some(LAST_REQUESTS)),
        };
        connection.as_mut().graceful_shutdown();
        let last_moment = async {
            match cut_after {
                Some(time) => sleep(time).await,
                None => patience.overdue().await,
            }
        };
        tokio::select! {
            biased;
            ended = connection => report(ended),
            () = last_moment => tracing::debug!("a connection is cut that its client does not end"),
        }
    }
}

fn report(ended: Result<(), Box<dyn std::error::Error + Send + Sync>>) {
    if let Err(error) = ended {
        tracing::debug!(%error, "connection ended early");
    }
}

fn waits(protocol: Protocol, limits: &Limits) -> Waits {
    let of_clients = |wait| (protocol != Protocol::Peer).then_some(wait);
    Waits {
        head: limits.header_read_timeout,
        idle: of_clients(limits.idle_timeout),
        idle_http2: Some(match protocol {
            Protocol::Http | Protocol::Grpc | Protocol::Redis => {
                limits.idle_timeout.max(HTTP2_IDLE)
            }
            // Another node opens its only stream at once and keeps it, so its connection is never idle.
            Protocol::Peer => limits.idle_timeout,
        }),
        taking: of_clients(limits.answer_timeout),
        farewell: FAREWELL,
    }
}

fn http_builder(protocol: Protocol, limits: &Limits) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // Timeouts are handled by `patience`: hyper's timer has only one timeout for both heads and idle connections.
    builder
        .http1()
        .header_read_timeout(None)
        .max_buf_size(HTTP1_HEAD_BYTES);
    let (stream_window, connection_window, ping_every, ping_within) = match protocol {
        Protocol::Http | Protocol::Grpc | Protocol::Redis => (
            STREAM_WINDOW_BYTES,
            CONNECTION_WINDOW_BYTES,
            PING_EVERY,
            PING_WITHIN,
        ),
        // Other nodes use a single stream, so it gets the whole window of the connection.
        Protocol::Peer => (
            WINDOW_BYTES,
            WINDOW_BYTES,
            PEER_PING_EVERY,
            PEER_PING_WITHIN,
        ),
    };
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.max_streams_per_connection)
        // After a pause of the node, all of a client's calls may have timed out unread. By default the 21st would end
        // the connection, with all other calls on it.
        .max_pending_accept_reset_streams(limits.max_streams_per_connection as usize)
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(connection_window)
        .keep_alive_interval(ping_every)
        .keep_alive_timeout(ping_within);
    match protocol {
        Protocol::Http | Protocol::Redis => builder,
        Protocol::Grpc | Protocol::Peer => builder.http2_only(),
    }
}

/// Answers an HTTP/1 client that there are too many connections. A client that speaks HTTP/2 only sees the connection
/// close.
async fn refuse(stream: Connection, waits: Waits) {
    const BODY: &str = concat!(
        r#"{"error":{"code":"overloaded","message":"too many connections, of all clients or from "#,
        r#"this address; try again later","#,
        r#""retryable":true,"outcome":"rejected"}}"#,
    );
    let answer = last_answer("429 Too Many Requests\r\nretry-after: 1", BODY);
    tell(stream, waits, &answer).await;
}

/// Returns the answer to plain HTTP on a port that accepts only TLS.
fn not_encrypted() -> String {
    const BODY: &str = concat!(
        r#"{"error":{"code":"invalid_argument","message":"this port speaks TLS: use https://","#,
        r#""retryable":false,"outcome":"rejected"}}"#,
    );
    last_answer("400 Bad Request", BODY)
}

/// Returns the text of an answer after which the connection closes. `head` is its status line and its own headers.
fn last_answer(head: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {head}\r\ncontent-type: application/json\r\nconnection: close\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len(),
    )
}

/// Sends one answer, and closes the connection.
async fn tell(stream: Connection, waits: Waits, answer: &str) {
    /// Longest time for this: a client that neither reads its answer nor ends its request is not waited for.
    const WITHIN: Duration = Duration::from_secs(2);
    let patience = SharedPatience::new(waits);
    patience.lock().leave_body();
    let mut socket = Socket::new(stream, patience, None, false);
    let telling = async {
        socket.write_all(answer.as_bytes()).await?;
        socket.shutdown().await
    };
    // An error means that the client has gone, so nothing is left to do.
    let _ = timeout(WITHIN, telling).await;
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "tests of real sockets")]
mod tests;

//! Connections that speak HTTP or gRPC.
//!
//! Owns: how long a client may keep a connection waiting, HTTP/1 and HTTP/2 on one port, and orderly closing. All such
//! ports are served here, so they behave alike.
//!
//! Invariant: a client that is answered can read the answer, even if it sends its whole request before it reads.
//!
//! Leaves to others: accepting connections (`annulus_edge::listener`), and what is answered (`served`).

mod answering;
mod calls;
mod patience;
mod socket;
mod unread;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::net::Connection;
use annulus_cluster::overload::Budget;
use annulus_cluster::peer::WINDOW_BYTES;
use annulus_edge::listener::{Door, Entry, Listener, Protocol, RefusalLog, Stop};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::answering::Answering;
use self::calls::Calls;
use self::patience::Waits;
use self::socket::{SharedPatience, Socket};
use crate::config::Limits;
use crate::server::backlog::{Backlog, STREAM_WINDOW_BYTES};
use crate::server::served::Served;
use annulus_edge::RequestMetrics;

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

/// Serves connections until `stop.drain`, and returns once every connection has ended.
pub(crate) async fn serve(
    listener: Listener,
    served: impl Into<Served>,
    limits: Limits,
    metrics: RequestMetrics,
    stop: Stop,
) {
    let protocol = listener.protocol();
    let waits = waits(protocol, &limits);
    let served: Served = served.into();
    let backlogs =
        (protocol == Protocol::Grpc).then(|| Budget::for_large(limits.max_request_bytes));
    let server = Arc::new(Server {
        http: http_builder(protocol, &limits),
        served,
        protocol,
        refusals: listener.refusal_log(),
        door: listener.door(),
        waits,
        backlogs,
        calls: Arc::new(Calls::new(&limits, metrics.clone())),
        drain: stop.drain.clone(),
    });
    let tells = protocol == Protocol::Http;
    let serve = |stream: Connection| {
        let server = Arc::clone(&server);
        async move { server.serve(stream).await }
    };
    let refuse = |stream: Connection| tells.then(|| refuse(stream, waits));
    let most = limits.max_connections;
    listener.take(most, &metrics, &stop, serve, refuse).await;
}

struct Server {
    refusals: RefusalLog,
    http: auto::Builder<TokioExecutor>,
    served: Served,
    protocol: Protocol,
    door: Door,
    waits: Waits,
    /// Limit on the backlogs of all connections, if the port serves batch streams.
    backlogs: Option<Budget>,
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
        let backlog = self.backlogs.as_ref().map(Backlog::new);
        let socket = Socket::new(stream, patience.clone(), backlog.clone(), gathers);
        let socket = TokioIo::new(socket);
        let holder = backlog.clone();
        let holds_backlog = move || holder.as_ref().is_some_and(Backlog::holds_room);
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
            () = patience.hoards(self.served.answer_budget(), || true) => return report_hoarding(),
            () = patience.hoards(self.backlogs.as_ref(), holds_backlog) => return report_hoarding(),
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
            () = last_moment => tracing::debug!("a connection is closed because its client does not close it"),
        }
    }
}

fn report_hoarding() {
    tracing::debug!("a stalled connection is closed for its memory");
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

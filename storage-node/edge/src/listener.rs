//! A listening socket: accepts connections, limits their number, and ends them when the node stops.
//!
//! Leaves to others: the protocol of a connection.

mod door;
mod open_files;
pub mod places;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::access::Refusals;
use annulus_cluster::net::{Acceptor, Connection, Network};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::door::{Door, Entry};
use self::open_files::FilesLeft;
use self::places::Places;
use crate::RequestMetrics;

/// Pause before connections are accepted again after the system ran out of files or memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Most surplus connections that are answered with an error at the same time; beyond that, they are closed without an
/// answer.
const MAX_REFUSALS: usize = 1_000;

/// Protocol of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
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
pub struct Stop {
    /// Stops accepting connections and requests.
    pub drain: CancellationToken,
    /// Closes all connections.
    pub abort: CancellationToken,
}

/// Writes to the audit log which connections one port refuses. Clones share the same count.
#[derive(Debug, Clone)]
pub struct RefusalLog {
    port: &'static str,
    refusals: Refusals,
}

impl RefusalLog {
    /// Counts a connection that was refused for this reason, and logs it if a line is due.
    pub fn tell(&self, last: &std::io::Error) {
        if let Some(refused) = self.refusals.count(Instant::now()) {
            tracing::warn!(target: "audit", port = self.port, refused, %last, "connections were refused");
        }
    }
}

/// A bound socket, with its protocol and the rules for who may connect.
#[derive(Debug)]
pub struct Listener {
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
    pub async fn bind(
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
    #[must_use]
    pub fn behind(self, door: Door) -> Self {
        Self { door, ..self }
    }

    /// Returns this listener as one that still takes connections when clients have used up their open files.
    #[must_use]
    pub fn before_clients(self) -> Self {
        let files_left = FilesLeft::Eighth;
        Self { files_left, ..self }
    }

    /// Returns the rules for who may connect, for callers that handle connections themselves through
    /// [`take`](Self::take).
    pub fn door(&self) -> Door {
        self.door.clone()
    }

    /// Returns a new log for the connections that this port refuses.
    pub fn refusal_log(&self) -> RefusalLog {
        RefusalLog {
            port: self.name,
            refusals: Refusals::default(),
        }
    }

    /// Returns the address that was bound.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the protocol of the port.
    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Accepts connections until `stop.drain`, at most `most` at a time. Surplus ones are passed to `refuse`, or closed
    /// without an answer. Returns once every connection has ended; `stop.abort` forces this.
    pub async fn take<S, R>(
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

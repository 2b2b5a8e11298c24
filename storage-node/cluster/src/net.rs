//! Network connections, injected into the node.
//!
//! This is the only place that opens sockets. All other code is given a [`Network`], so that a simulation can decide
//! what arrives, when, and what breaks.
//!
//! Invariant: without the feature `simulation` there are only the system's TCP connections, encrypted or not.
//!
//! Leaves to others: what is spoken over a connection (`server::connections`, `peer::link`).

mod resolver;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use annulus_ring::Node;
use annulus_tls::{
    Accepted, Certificates, Held, Identity, Role, SITE_HOST, SiteCertificates, Stage, Target,
};
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

pub use self::resolver::Resolver;
#[cfg(feature = "simulation")]
pub use simulated::{SimulatedAcceptor, SimulatedConnection, SimulatedNetwork};

/// Time without traffic after which the system checks whether the other side still exists. Some clients disappear
/// without closing their connection, and balancers forget one that is idle for a few minutes.
const KEEPALIVE: Duration = Duration::from_secs(60);

/// Time between two such checks that get no answer. Linux closes the connection after nine. Until then, a blocked pop
/// may take an element for a client that is gone.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// What decides the address at which a node is looked for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Attempt {
    /// Number of attempts in a row that have failed. Each leads to the next address of the node's name.
    pub failures: u32,
    /// The IP address that the node has called from, to be tried in place of those of its name.
    pub origin: Option<IpAddr>,
}

/// The network that connections are made and accepted on.
#[derive(Debug, Clone)]
pub enum Network {
    /// TCP of the operating system, without encryption.
    System(Resolver),
    /// TCP of the operating system. Connections to other nodes are encrypted as far as the terms next to the
    /// certificates say.
    Encrypted(Certificates, Resolver),
    /// The network of a simulation.
    #[cfg(feature = "simulation")]
    Simulated(Arc<dyn SimulatedNetwork>),
}

impl Network {
    /// Listens on an address. Port 0 takes a free port.
    pub async fn listen(&self, address: SocketAddr) -> io::Result<Acceptor> {
        match self {
            Self::System(_) | Self::Encrypted(..) => bind(address).await.map(Acceptor::System),
            #[cfg(feature = "simulation")]
            Self::Simulated(network) => network.listen(address).await.map(Acceptor::Simulated),
        }
    }

    /// Connects to another node's peer port, to which `endpoint` points.
    pub async fn connect(
        &self,
        endpoint: &Endpoint,
        node: &Node,
        attempt: Attempt,
    ) -> Result<Channel, tonic::transport::Error> {
        match self {
            Self::Encrypted(certificates, resolver) => {
                let known = resolver.find(&node.addresses.peer, attempt).await;
                let held = certificates.held();
                if held.terms.nodes == Stage::Accept {
                    return connect(endpoint, known).await;
                }
                let dialer = held.credentials.dialer();
                dialer.connect(endpoint, target(node, &held, known)).await
            }
            Self::System(resolver) => {
                let known = resolver.find(&node.addresses.peer, attempt).await;
                connect(endpoint, known).await
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(network) => {
                simulated::connect(network.clone(), endpoint, &node.addresses.peer).await
            }
        }
    }

    /// Connects to a cluster in another place (a site) at `address`, to which `endpoint` points as well.
    pub async fn connect_to_site(
        &self,
        endpoint: &Endpoint,
        address: &str,
        certificates: Option<&SiteCertificates>,
    ) -> Result<Channel, tonic::transport::Error> {
        match (self, certificates) {
            #[cfg(feature = "simulation")]
            (Self::Simulated(network), _) => {
                simulated::connect(network.clone(), endpoint, address).await
            }
            (_, None) => endpoint.connect().await,
            (_, Some(certificates)) => {
                let target = Target {
                    address: address.to_owned(),
                    host: Some(SITE_HOST.to_owned()),
                    identity: None, // whom the site's authority has given that name
                };
                let held = certificates.held();
                held.credentials.dialer().connect(endpoint, target).await
            }
        }
    }

    /// Returns the node's certificates, if it has any.
    pub fn certificates(&self) -> Option<&Certificates> {
        let Self::Encrypted(certificates, _) = self else {
            return None;
        };
        Some(certificates)
    }

    /// Returns the credentials that connections are made with now; `None`: connections are not encrypted, so nothing
    /// can change.
    pub fn held(&self) -> Option<Arc<Held>> {
        self.certificates().map(Certificates::held)
    }

    /// Waits until connections are made with other credentials than these. Never ends for a node without certificates.
    pub async fn replaced(&self, held: Option<&Arc<Held>>) {
        match (self.certificates(), held) {
            (Some(certificates), Some(held)) => {
                certificates.until(|now| !Arc::ptr_eq(now, held)).await;
            }
            _ => std::future::pending().await,
        }
    }
}

/// Connects to the known address, or else to that of the endpoint.
async fn connect(
    endpoint: &Endpoint,
    known: Option<SocketAddr>,
) -> Result<Channel, tonic::transport::Error> {
    let Some(known) = known else {
        return endpoint.connect().await;
    };
    let connector = service_fn(move |_| connect_there(known));
    endpoint.connect_with_connector(connector).await
}

#[expect(
    clippy::disallowed_methods,
    reason = "the one place that connects; simulations have a network of their own"
)]
async fn connect_there(address: SocketAddr) -> io::Result<TokioIo<TcpStream>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(TokioIo::new(stream))
}

/// Describes a node of the same cluster, under its name in the placement, as the target of an encrypted connection.
/// `known`: the address that the name resolved to.
fn target(node: &Node, held: &Held, known: Option<SocketAddr>) -> Target {
    let named = &node.addresses.peer;
    let host = named.rsplit_once(':').map(|(host, _)| host.to_owned());
    Target {
        address: known.map_or_else(|| named.clone(), |known| known.to_string()),
        host: host.filter(|_| known.is_some()),
        identity: Some(Identity {
            cluster: held.identity.cluster.clone(),
            role: Role::Node(node.name.clone()),
        }),
    }
}

/// Listens on an address. `[::]` means all addresses, including those of IPv4. On a machine without IPv6 it falls back
/// to all IPv4 addresses.
#[expect(
    clippy::disallowed_methods,
    reason = "the one place that listens; simulations have a network of their own"
)]
async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    match TcpListener::bind(address).await {
        Err(error)
            if address.ip() == Ipv6Addr::UNSPECIFIED
                && error.kind() != io::ErrorKind::AddrInUse =>
        {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        bound => bound,
    }
}

/// Accepts connections on an address.
#[derive(Debug)]
pub enum Acceptor {
    /// A listener of the operating system.
    System(TcpListener),
    /// A listener of a simulation.
    #[cfg(feature = "simulation")]
    Simulated(Box<dyn SimulatedAcceptor>),
}

impl Acceptor {
    /// Returns the address that it listens on.
    pub fn address(&self) -> io::Result<SocketAddr> {
        match self {
            Self::System(listener) => listener.local_addr(),
            #[cfg(feature = "simulation")]
            Self::Simulated(acceptor) => acceptor.address(),
        }
    }

    /// Accepts the next connection. Nagle's algorithm is switched off, so that small answers are sent at once. If that
    /// fails, answers are only slower; and without keepalive, connections that are dead are closed later.
    pub async fn accept(&self) -> io::Result<Connection> {
        match self {
            Self::System(listener) => {
                let (stream, _) = listener.accept().await?;
                let _ = stream.set_nodelay(true);
                let keepalive = TcpKeepalive::new()
                    .with_time(KEEPALIVE)
                    .with_interval(KEEPALIVE_INTERVAL);
                let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
                Ok(Connection::System(stream))
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(acceptor) => acceptor.accept().await.map(Connection::Simulated),
        }
    }
}

/// A connection that was accepted.
pub enum Connection {
    /// TCP connection without encryption.
    System(TcpStream),
    /// TCP connection with encryption.
    Encrypted(Box<Accepted>),
    /// Connection of a simulation.
    #[cfg(feature = "simulation")]
    Simulated(Box<dyn SimulatedConnection>),
}

impl Connection {
    /// Returns the address and port of the other side, if the system knows them.
    pub fn peer(&self) -> Option<SocketAddr> {
        match self {
            Self::System(stream) => stream.peer_addr().ok(),
            Self::Encrypted(stream) => stream.get_ref().get_ref().0.peer_addr().ok(),
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => None,
        }
    }

    /// Returns the IP address that the connection comes from, if it is known. Simulations have none, and so no limits
    /// per address.
    pub fn origin(&self) -> Option<IpAddr> {
        Some(self.peer()?.ip().to_canonical())
    }

    /// Waits for the first bytes, and copies them without consuming them. Returns 0 if the other side closed the
    /// connection.
    pub async fn peek(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::System(stream) => stream.peek(bytes).await,
            // The first bytes were inspected before the encryption began.
            Self::Encrypted(_) => Err(io::ErrorKind::Unsupported.into()),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => {
                let mut buffer = ReadBuf::new(bytes);
                std::future::poll_fn(|context| stream.poll_peek(context, &mut buffer)).await
            }
        }
    }
}

macro_rules! on_either {
    ($connection:expr, $stream:ident => $work:expr) => {
        match $connection.get_mut() {
            Self::System($stream) => $work,
            Self::Encrypted($stream) => $work,
            #[cfg(feature = "simulation")]
            Self::Simulated($stream) => $work,
        }
    };
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        on_either!(self, stream => Pin::new(stream).poll_read(context, buffer))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        on_either!(self, stream => Pin::new(stream).poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        on_either!(self, stream => Pin::new(stream).poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::System(stream) => stream.is_write_vectored(),
            Self::Encrypted(stream) => stream.is_write_vectored(),
            #[cfg(feature = "simulation")]
            Self::Simulated(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_either!(self, stream => Pin::new(stream).poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        on_either!(self, stream => Pin::new(stream).poll_shutdown(context))
    }
}

#[cfg(feature = "simulation")]
mod simulated {
    use std::fmt::Debug;

    use futures::future::BoxFuture;

    use super::{
        Arc, AsyncRead, AsyncWrite, Channel, Context, Endpoint, Poll, ReadBuf, SocketAddr, TokioIo,
        io, service_fn,
    };

    /// The network that a simulation uses in place of the system's.
    pub trait SimulatedNetwork: Debug + Send + Sync + 'static {
        /// Listens on a port of the node that calls this.
        fn listen(
            &self,
            address: SocketAddr,
        ) -> BoxFuture<'static, io::Result<Box<dyn SimulatedAcceptor>>>;

        /// Connects the calling node to `name:port`.
        fn connect(
            &self,
            address: String,
        ) -> BoxFuture<'static, io::Result<Box<dyn SimulatedConnection>>>;
    }

    /// Accepts connections in a simulation.
    pub trait SimulatedAcceptor: Debug + Send + Sync + 'static {
        /// Returns the address that it listens on.
        fn address(&self) -> io::Result<SocketAddr>;

        /// Accepts the next connection.
        fn accept(&self) -> BoxFuture<'_, io::Result<Box<dyn SimulatedConnection>>>;
    }

    /// A connection of a simulation.
    pub trait SimulatedConnection: AsyncRead + AsyncWrite + Unpin + Send + 'static {
        /// Reads bytes without consuming them.
        fn poll_peek(
            &mut self,
            context: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<usize>>;
    }

    pub(super) async fn connect(
        network: Arc<dyn SimulatedNetwork>,
        endpoint: &Endpoint,
        address: &str,
    ) -> Result<Channel, tonic::transport::Error> {
        let address = address.to_owned();
        let connector = service_fn(move |_| {
            let connecting = network.connect(address.clone());
            async move { connecting.await.map(TokioIo::new) }
        });
        endpoint.connect_with_connector(connector).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "a test of real sockets")]
    async fn clients_that_disappear_are_noticed() {
        let network = Network::System(Resolver::default());
        let listener = network.listen((Ipv4Addr::LOCALHOST, 0).into()).await;
        let listener = listener.unwrap();
        let address = listener.address().unwrap();
        let _client = TcpStream::connect(address).await.unwrap();
        let Ok(Connection::System(stream)) = listener.accept().await else {
            panic!("it is a connection of the system");
        };
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), KEEPALIVE);
        assert_eq!(socket.tcp_keepalive_interval().unwrap(), KEEPALIVE_INTERVAL);
    }

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "a test of real sockets")]
    async fn all_addresses_are_those_of_ipv6_and_of_ipv4() {
        let all = "[::]:0".parse().unwrap();
        let network = Network::System(Resolver::default());
        let listener = network.listen(all).await.unwrap();
        let port = listener.address().unwrap().port();
        let connected = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await;
        connected.expect("on a machine without IPv6, too");
        let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok();
        let connected = TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await;
        assert_eq!(connected.is_ok(), has_ipv6);
    }
}

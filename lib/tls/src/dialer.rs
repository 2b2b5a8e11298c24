//! Makes connections over TLS, and checks the certificate of the other side.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use hyper_util::rt::TokioIo;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use crate::credentials::{CertificateError, authorities, unusable};
use crate::gathering::Gathering;
use crate::identity::Identity;

/// Makes connections over TLS. It has the trusted authorities, and the certificate to present, if any. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Dialer(..)")]
pub struct Dialer(Arc<ClientConfig>);

/// A connection that is being made.
type Connecting = BoxFuture<'static, io::Result<TokioIo<Gathering<TlsStream<TcpStream>>>>>;

/// Destination of a connection, and the identity expected there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Address as `host:port`.
    pub address: String,
    /// DNS name that the other side's certificate must have; `None` for the host of the address.
    pub host: Option<String>,
    /// Identity that the other side's certificate must have; `None` if any is accepted.
    pub identity: Option<Identity>,
}

impl Dialer {
    /// Returns a dialer that trusts these authorities, given as PEM, and presents no certificate.
    pub fn trusting(pem: &[u8]) -> Result<Self, CertificateError> {
        let config = builder(Arc::new(authorities(pem)?))?.with_no_client_auth();
        Ok(Self::new(config))
    }

    pub(crate) fn showing(
        authorities: Arc<RootCertStore>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Self, CertificateError> {
        let config = builder(authorities)?.with_client_auth_cert(chain, key);
        Ok(Self::new(
            config.map_err(|error| unusable("tls.crt", error))?,
        ))
    }

    fn new(mut config: ClientConfig) -> Self {
        config.alpn_protocols = vec![b"h2".to_vec()];
        Self(Arc::new(config))
    }

    /// Connects a gRPC channel. The endpoint's address must begin with `http://` nevertheless, because the channel does
    /// not know about TLS.
    pub async fn connect(
        &self,
        endpoint: &Endpoint,
        target: Target,
    ) -> Result<Channel, tonic::transport::Error> {
        let connector = service_fn(self.connector(time_of(endpoint), target));
        endpoint.connect_with_connector(connector).await
    }

    /// Returns a channel that connects as [`Self::connect`] does, but at the first request, and again after the
    /// connection has broken.
    pub fn connect_lazy(&self, endpoint: &Endpoint, target: Target) -> Channel {
        endpoint.connect_with_connector_lazy(service_fn(self.connector(time_of(endpoint), target)))
    }

    /// Returns a function that makes a channel's connections. `time` limits reaching the target, but not the handshake.
    pub fn connector(
        &self,
        time: Duration,
        target: Target,
    ) -> impl FnMut(Uri) -> Connecting + Send + use<> {
        let dialer = self.clone();
        move |_| {
            let (dialer, target) = (dialer.clone(), target.clone());
            Box::pin(async move {
                let stream = dialer.dial_within(time, &target).await?;
                Ok(TokioIo::new(Gathering::new(stream, true)))
            })
        }
    }

    /// Connects without a gRPC channel, for other protocols than HTTP/2.
    pub async fn dial(&self, target: &Target) -> io::Result<TlsStream<TcpStream>> {
        self.dial_within(Duration::MAX, target).await
    }

    /// Connects to one of the target's addresses within this time.
    async fn dial_within(
        &self,
        time: Duration,
        target: &Target,
    ) -> io::Result<TlsStream<TcpStream>> {
        let host = target.host.as_deref();
        let host = host.unwrap_or_else(|| host_of(&target.address));
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let addresses = lookup_host(&target.address).await?.collect();
        let stream = first_that_answers(addresses, time, TcpStream::connect).await?;
        stream.set_nodelay(true)?;
        let connector = TlsConnector::from(self.0.clone());
        let stream = connector.connect(name, stream).await.map_err(explained)?;
        let shown = stream.get_ref().1.peer_certificates();
        let found = shown.and_then(|chain| Identity::of(chain.first()?));
        match &target.identity {
            Some(wanted) if found.as_ref() != Some(wanted) => {
                let found = found.map_or_else(|| "nobody we know".to_owned(), |it| it.to_string());
                let why = format!("the certificate there is of {found}, not of {wanted}");
                Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
            }
            _ => Ok(stream),
        }
    }
}

fn time_of(endpoint: &Endpoint) -> Duration {
    endpoint.get_connect_timeout().unwrap_or(Duration::MAX)
}

/// Connects to the first of these addresses that answers. Each is tried once the one before it has failed, or was
/// silent for its share of the time. A silent one may still answer later: it is given up only when all of the time is
/// over. The shares fill half of the time, so that the last address can be slow, too.
async fn first_that_answers<T, F>(
    addresses: Vec<SocketAddr>,
    time: Duration,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let shares = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
    let share = time / 2 / shares.max(1);
    let connecting = async {
        let mut begun = FuturesUnordered::new();
        let mut failed = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
        for address in addresses {
            begun.push(connect(address));
            match timeout(share, begun.next()).await {
                Ok(Some(Ok(connection))) => return Ok(connection),
                Ok(Some(Err(error))) => failed = error,
                Ok(None) | Err(_) => {}
            }
        }
        while let Some(ended) = begun.next().await {
            match ended {
                Ok(connection) => return Ok(connection),
                Err(error) => failed = error,
            }
        }
        Err(failed)
    };
    let connected = timeout(time, connecting).await;
    connected.unwrap_or_else(|_| {
        let why = "no address of the name answers";
        Err(io::Error::new(io::ErrorKind::TimedOut, why))
    })
}

type Builder = ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>;

fn builder(authorities: Arc<RootCertStore>) -> Result<Builder, CertificateError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| unusable("ca.crt", error))?;
    Ok(builder.with_root_certificates(authorities))
}

/// Gives an error a clear text if the other side does not speak TLS, or closes the connection.
fn explained(error: io::Error) -> io::Error {
    let inner = error.get_ref();
    let inner = inner.and_then(|it| it.downcast_ref::<rustls::Error>());
    let is_odd = matches!(inner, Some(rustls::Error::InvalidMessage(_)));
    if is_odd || error.kind() == io::ErrorKind::UnexpectedEof {
        return io::Error::new(error.kind(), "TLS is not spoken there");
    }
    error
}

/// Returns the host of `host:port`. An IPv6 address has no brackets then.
fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_leaves_time_to_the_others() {
        let addresses: [SocketAddr; 2] =
            ["192.0.2.1:1", "192.0.2.2:1"].map(|it| it.parse().unwrap());
        let [silent, answering] = addresses;
        let time = Duration::from_secs(1);
        let connecting = first_that_answers(addresses.to_vec(), time, |address| async move {
            if address == silent {
                pending::<()>().await;
            }
            Ok(address)
        });
        let reached = timeout(time, connecting).await;
        assert_eq!(reached.unwrap().unwrap(), answering);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_address_is_reached_among_many_silent_ones() {
        let addresses: Vec<SocketAddr> = (0..100_u8)
            .map(|number| SocketAddr::from(([192, 0, 2, number], 1)))
            .collect();
        let time = Duration::from_secs(1);
        for (slow, delay) in [(addresses[0], time / 2), (addresses[99], time / 4)] {
            let connecting = first_that_answers(addresses.clone(), time, |address| async move {
                if address != slow {
                    pending::<()>().await;
                }
                sleep(delay).await;
                Ok(address)
            });
            assert_eq!(connecting.await.unwrap(), slow);
        }
    }

    #[test]
    fn the_host_is_what_stands_before_the_port() {
        for (address, host) in [
            (
                "orders-default-0.orders-peers.shop.svc:9602",
                "orders-default-0.orders-peers.shop.svc",
            ),
            ("127.0.0.1:1", "127.0.0.1"),
            ("[::1]:9602", "::1"),
        ] {
            assert_eq!(host_of(address), host);
        }
    }
}

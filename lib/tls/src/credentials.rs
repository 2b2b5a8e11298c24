//! Credentials: a certificate, its key and the trusted authorities, parsed and checked to belong together.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{DEFAULT_VERSIONS, RootCertStore, ServerConfig, SupportedProtocolVersion};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::dialer::Dialer;
use crate::gathering::Gathering;
use crate::identity::{Identity, Role, SITE_HOST};
use crate::text::text_of;

/// Protocols offered on accepted connections: HTTP/2, or HTTP/1 where that is served.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// A connection that was accepted over TLS.
pub type Accepted = Gathering<tokio_rustls::server::TlsStream<TcpStream>>;

/// Reason why certificates can't be used. Those that were used before stay in use.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A file can't be read.
    #[error("read {path:?}: {source}")]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The content of a file can't be used.
    #[error("{file}: {reason}")]
    Unusable {
        /// Name of the file.
        file: &'static str,
        /// Description of the problem.
        reason: String,
    },
}

pub(crate) fn unusable(file: &'static str, reason: impl fmt::Display) -> CertificateError {
    CertificateError::Unusable {
        file,
        reason: reason.to_string(),
    }
}

/// A certificate, its key, and trusted authorities in PEM format.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The certificate, followed by those of intermediate authorities.
    pub certificate: Vec<u8>,
    /// Private key of the certificate.
    pub key: Vec<u8>,
    /// Certificates of the trusted authorities.
    pub authorities: Vec<u8>,
}

/// The other side of an accepted connection, known by the certificate that it presented.
#[derive(Debug, Clone)]
pub struct Caller {
    /// Identity in the certificate.
    pub identity: Arc<Identity>,
    chain: Chain,
    /// When the certificate was accepted, or the end of its validity if that was earlier.
    accepted: UnixTime,
}

impl Caller {
    /// Describes who presented this certificate just now; `None` if it has no identity.
    pub(crate) fn of(chain: Chain, now: UnixTime) -> Option<Self> {
        let identity = Identity::of(chain.0.first()?)?;
        // It may have expired: a session that is resumed is accepted without another look at the dates.
        let ends = chain.ends().map(UnixTime::since_unix_epoch);
        Some(Self {
            identity: Arc::new(identity),
            accepted: ends.map_or(now, |ends| ends.min(now)),
            chain,
        })
    }
}

/// Accepts connections over TLS. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Acceptor(..)")]
pub struct Acceptor(Arc<ServerConfig>);

impl Acceptor {
    /// Returns an acceptor that presents this certificate, given as PEM, and asks the other side for none.
    pub fn showing(certificate: &[u8], key: &[u8]) -> Result<Self, CertificateError> {
        let callers = WebPkiClientVerifier::no_client_auth();
        let chain = Chain::read(certificate)?.0;
        Self::new(DEFAULT_VERSIONS, callers, chain, read_key(key)?)
    }

    /// Returns an acceptor that checks callers as this one does, but presents the certificate of `other`. Only those who
    /// ask for [`SITE_HOST`], which any node of the cluster may answer for, are shown this one's.
    #[must_use]
    pub fn showing_that_of(&self, other: &Self) -> Self {
        let mut config = ServerConfig::clone(&self.0);
        config.cert_resolver = Arc::new(ByHost {
            own: self.0.cert_resolver.clone(),
            usual: other.0.cert_resolver.clone(),
        });
        Self(Arc::new(config))
    }

    fn new(
        versions: &[&'static SupportedProtocolVersion],
        callers: Arc<dyn ClientCertVerifier>,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Self, CertificateError> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_protocol_versions(versions)
            .map_err(|error| unusable("tls.crt", error))?
            .with_client_cert_verifier(callers)
            .with_single_cert(chain, key)
            .map_err(|error| unusable("tls.crt", error))?;
        config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
        Ok(Self(Arc::new(config)))
    }

    /// Accepts a connection. Returns it with its caller, if that presents a certificate with an identity. A certificate
    /// that no trusted authority issued, or that has expired, ends the connection.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<(Accepted, Option<Caller>)> {
        let stream = TlsAcceptor::from(self.0.clone()).accept(stream).await?;
        let shown = stream.get_ref().1.peer_certificates();
        let now = UnixTime::now();
        let caller = shown.and_then(|chain| Caller::of(Chain(chain.to_vec()), now));
        // A resumed session has had no look at the dates. Nodes may go on, so that a late renewal splits no ring.
        if caller
            .as_ref()
            .is_some_and(|it| it.accepted < now && !matches!(it.identity.role, Role::Node(_)))
        {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "its certificate has expired",
            ));
        }
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(PROTOCOLS[0]);
        Ok((Gathering::new(stream, is_http2), caller))
    }
}

/// Chooses between a node's own certificate and the usual one by the host that a client asks for (SNI).
#[derive(Debug)]
struct ByHost {
    own: Arc<dyn ResolvesServerCert>,
    usual: Arc<dyn ResolvesServerCert>,
}

impl ResolvesServerCert for ByHost {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        match hello.server_name() {
            Some(SITE_HOST) => self.own.resolve(hello),
            _ => self.usual.resolve(hello),
        }
    }
}

/// A certificate with those of intermediate authorities, which others verify it by.
#[derive(Debug, Clone)]
pub(crate) struct Chain(Vec<CertificateDer<'static>>);

impl Chain {
    /// Reads the certificates from PEM.
    pub(crate) fn read(pem: &[u8]) -> Result<Self, CertificateError> {
        certificates("tls.crt", pem).map(Self)
    }

    /// Checks that the certificate is valid at this time for somebody who trusts these authorities.
    fn verify(&self, authorities: &RootCertStore, now: UnixTime) -> Result<(), rustls::Error> {
        let [first, between @ ..] = &self.0[..] else {
            return Ok(()); // none is read without a certificate
        };
        let algorithms = default_provider().signature_verification_algorithms.all;
        let first = ParsedCertificate::try_from(first)?;
        verify_server_cert_signed_by_trust_anchor(&first, authorities, between, now, algorithms)
    }

    /// Checks that the certificate is valid at this time, whoever signed it.
    pub(crate) fn check_date(&self, now: UnixTime) -> Result<(), CertificateError> {
        use rustls::CertificateError as Flaw;
        // The dates are checked before the issuer, so an error about the issuer means that the dates are right.
        match self.verify(&RootCertStore::empty(), now) {
            Err(rustls::Error::InvalidCertificate(Flaw::Expired | Flaw::ExpiredContext { .. })) => {
                Err(unusable("tls.crt", "it is out of date"))
            }
            Err(rustls::Error::InvalidCertificate(
                Flaw::NotValidYet | Flaw::NotValidYetContext { .. },
            )) => Err(unusable("tls.crt", "it is not valid yet")),
            _ => Ok(()),
        }
    }

    /// Returns the end of the certificate's validity, as the time since 1970.
    pub(crate) fn ends(&self) -> Option<Duration> {
        use rustls::CertificateError::ExpiredContext;
        let after_all = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
        match self.verify(&RootCertStore::empty(), after_all) {
            Err(rustls::Error::InvalidCertificate(ExpiredContext { not_after, .. })) => {
                Some(Duration::from_secs(not_after.as_secs()))
            }
            _ => None,
        }
    }
}

/// A certificate with its key and the trusted authorities, ready to accept and make connections. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Credentials {
    identity: Option<Identity>,
    chain: Chain,
    authorities: Arc<RootCertStore>,
    callers: Arc<dyn ClientCertVerifier>,
    acceptor: Acceptor,
    node_acceptor: Acceptor,
    dialer: Dialer,
}

impl Credentials {
    /// Reads credentials from PEM. Fails if the key does not belong to the certificate, or if a part is missing or
    /// invalid.
    pub fn read(pem: &Pem) -> Result<Self, CertificateError> {
        let chain = Chain::read(&pem.certificate)?;
        let key = read_key(&pem.key)?;
        let authorities = Arc::new(authorities(&pem.authorities)?);
        let provider = Arc::new(default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(authorities.clone(), provider);
        let unusable = |error| unusable("ca.crt", error);
        let nodes = verifier.clone().build().map_err(unusable)?;
        // Clients need no certificate: the port decides about them.
        let callers = verifier.allow_unauthenticated().build().map_err(unusable)?;
        let acceptor = |versions: &[&'static SupportedProtocolVersion], callers| {
            Acceptor::new(versions, callers, chain.0.clone(), key.clone_key())
        };
        Ok(Self {
            identity: chain.0.first().and_then(Identity::of),
            acceptor: acceptor(DEFAULT_VERSIONS, callers.clone())?,
            node_acceptor: acceptor(&[&TLS13], nodes)?,
            dialer: Dialer::showing(authorities.clone(), chain.0.clone(), key)?,
            chain,
            authorities,
            callers,
        })
    }

    /// Returns whether a trusted authority still stands for a caller that was accepted before. Whether its certificate
    /// has expired since does not matter: otherwise nodes whose certificates are renewed late would lose each other.
    pub fn trusts(&self, caller: &Caller) -> bool {
        let [first, between @ ..] = &caller.chain.0[..] else {
            return false; // none is accepted without a certificate
        };
        let verified = self
            .callers
            .verify_client_cert(first, between, caller.accepted);
        verified.is_ok()
    }

    /// Checks that the certificate is valid at this time for somebody who trusts the same authorities.
    pub(crate) fn check(&self, now: UnixTime) -> Result<(), CertificateError> {
        self.chain.check_date(now)?;
        let verified = self.chain.verify(&self.authorities, now);
        verified.map_err(|error| {
            let why = format!("no CA in ca.crt verifies it ({error})");
            unusable("tls.crt", why)
        })?;
        let [first, between @ ..] = &self.chain.0[..] else {
            return Ok(()); // none is read without a certificate
        };
        let verified = self.callers.verify_client_cert(first, between, now);
        verified.map(drop).map_err(|error| {
            let why = format!("a node that connects needs the usage clientAuth ({error})");
            unusable("tls.crt", why)
        })
    }

    /// Checks that the certificate is valid at this time, whoever signed it.
    pub(crate) fn check_date(&self, now: UnixTime) -> Result<(), CertificateError> {
        self.chain.check_date(now)
    }

    /// Returns the end of the certificate's validity, as the time since 1970.
    pub fn ends(&self) -> Option<Duration> {
        self.chain.ends()
    }

    /// Returns the identity in the certificate; `None` if it has none.
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Returns the acceptor for clients. It supports TLS 1.2, too, because some clients know no later version.
    pub fn acceptor(&self) -> &Acceptor {
        &self.acceptor
    }

    /// Returns the acceptor for connections of nodes, which all use TLS 1.3 and present a certificate.
    pub fn node_acceptor(&self) -> &Acceptor {
        &self.node_acceptor
    }

    /// Returns the dialer that connects with these credentials.
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }
}

/// Stands for the errors of the parser. They quote a line, which may be a whole private key.
const NO_PEM: &str = "is not PEM of the right kind; has it kept its line breaks?";

fn read_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, CertificateError> {
    PrivateKeyDer::from_pem_slice(text_of(pem).as_bytes()).map_err(|_| unusable("tls.key", NO_PEM))
}

pub(crate) fn authorities(pem: &[u8]) -> Result<RootCertStore, CertificateError> {
    let mut authorities = RootCertStore::empty();
    for authority in certificates("ca.crt", pem)? {
        authorities
            .add(authority)
            .map_err(|error| unusable("ca.crt", error))?;
    }
    Ok(authorities)
}

/// Returns the PEM that is given as text, or that is in the file at the given path.
pub fn read_pem(given: String) -> Result<Vec<u8>, CertificateError> {
    if given.contains("-----BEGIN ") {
        return Ok(given.into_bytes());
    }
    let path = PathBuf::from(given);
    std::fs::read(&path).map_err(|source| CertificateError::Read { path, source })
}

/// Returns whether a text has the certificates of one or more authorities, as PEM.
pub fn are_authorities(pem: &str) -> bool {
    authorities(pem.as_bytes()).is_ok()
}

fn certificates(
    file: &'static str,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let pem = text_of(pem);
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let all = all.map_err(|_| unusable(file, NO_PEM))?;
    if all.is_empty() {
        return Err(unusable(file, "there is no certificate in it"));
    }
    Ok(all)
}

//! Access control for new connections: whether they are encrypted, and which certificates are accepted.
//!
//! Encrypted and plain connections arrive at the same port. They can be told apart because no other protocol begins
//! with the first byte of TLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::net::Connection;
use annulus_tls::{
    Acceptor, BetweenSites, Caller, Certificates, ClientCertificate, Clients, Held, Identity, Role,
    SiteCertificates, Stage,
};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// First byte of a TLS connection: the type of a handshake record.
const TLS: u8 = 0x16;

/// Timeout of a TLS handshake.
const HANDSHAKE: Duration = Duration::from_secs(5);

/// Rules for who may connect to a port, and whether encryption is required.
#[derive(Debug, Clone, Default)]
pub enum Door {
    /// Anyone may connect; nothing is encrypted.
    #[default]
    Open,
    /// Only nodes of the same cluster. While plain connections are still accepted, anyone may open one.
    Nodes(Certificates),
    /// Anyone, encrypted or not: the service behind the port decides what a caller may do.
    Anybody(Certificates),
    /// Clients, encrypted or not as configured. They are shown the second certificate, if there is one.
    Clients(Option<Certificates>, Option<ClientCertificate>),
    /// Only nodes of other sites, always encrypted.
    Sites(SiteCertificates),
}

/// Result of the access control for one connection.
pub enum Entry {
    /// Accepted: the connection to use, and who called if the client showed a certificate.
    Open(Connection, Option<Caller>),
    /// Refused because it is not encrypted. Its client may be told so.
    Plain(Connection),
    /// Closed for this reason: the handshake failed, or the certificate does not count here.
    Refused(io::Error),
    /// Closed: no data came in time, or the node is draining.
    Over,
}

impl Door {
    /// Checks a new connection, and does the TLS handshake where needed. Its first byte must arrive within
    /// `first_within`, and before `drain`.
    pub async fn let_in(
        &self,
        mut connection: Connection,
        first_within: Duration,
        drain: &CancellationToken,
    ) -> Entry {
        // Peeking leaves the byte in the socket. Before the first byte, neither the protocol's own timeouts nor its
        // draining apply.
        let mut first = [0];
        let has_come = tokio::select! {
            biased;
            () = drain.cancelled() => false,
            peeked = timeout(first_within, connection.peek(&mut first)) => matches!(peeked, Ok(Ok(1..))),
        };
        let [first] = first;
        if !has_come {
            return Entry::Over;
        }
        if !self.takes(first) {
            return Entry::Plain(connection);
        }
        match timeout(HANDSHAKE, self.enter(connection, first)).await {
            Ok(Ok((connection, caller))) => Entry::Open(connection, caller),
            Ok(Err(error)) => {
                tracing::debug!(%error, "a connection is rejected");
                Entry::Refused(error)
            }
            Err(_) => Entry::Over,
        }
    }

    /// Whether a connection that begins with this byte is accepted.
    fn takes(&self, first: u8) -> bool {
        first == TLS || !self.is_closed_to_plain()
    }

    /// Does the TLS handshake if the connection begins with one. Also returns who called if the client showed a
    /// certificate.
    async fn enter(
        &self,
        connection: Connection,
        first: u8,
    ) -> io::Result<(Connection, Option<Caller>)> {
        let (stream, acceptor) = match (connection, self.acceptor()) {
            (Connection::System(stream), Some(acceptor)) if first == TLS => (stream, acceptor),
            (connection, _) => return Ok((connection, None)),
        };
        let (stream, caller) = acceptor.accept(stream).await?;
        let identity = caller.as_ref().map(|caller| &*caller.identity);
        if !self.knows(identity) {
            let shown = identity.map_or_else(|| "nobody".to_owned(), ToString::to_string);
            let why = format!("its certificate is of {shown}, who may not come in here");
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
        }
        let connection = Connection::Encrypted(Box::new(stream));
        Ok((
            connection,
            caller.filter(|it| !self.is_foreign(&it.identity)),
        ))
    }

    /// Whether a certificate is of another cluster that has the same authority. Its holder is taken for anybody.
    fn is_foreign(&self, caller: &Identity) -> bool {
        match self {
            Self::Anybody(own) | Self::Clients(Some(own), _) => {
                caller.cluster != own.held().identity.cluster
            }
            Self::Open | Self::Nodes(_) | Self::Clients(None, _) | Self::Sites(_) => false,
        }
    }

    /// Whether the holder of this certificate may connect. That a trusted authority signed it was checked before.
    fn knows(&self, caller: Option<&Identity>) -> bool {
        let is_node = |it: &Identity| matches!(it.role, Role::Node(_));
        match self {
            Self::Nodes(certificates) => {
                let own = certificates.held();
                caller.is_some_and(|it| it.cluster == own.identity.cluster && is_node(it))
            }
            Self::Sites(_) => caller.is_some_and(is_node),
            Self::Open | Self::Anybody(_) | Self::Clients(..) => true,
        }
    }

    /// Resolves once plain connections are no longer allowed.
    pub async fn closes_to_plain(&self) {
        match self {
            Self::Nodes(certificates) | Self::Clients(Some(certificates), _) => {
                certificates.until(|held| self.refuses_plain(held)).await;
            }
            Self::Open | Self::Anybody(_) | Self::Clients(None, _) | Self::Sites(_) => {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Resolves once no trusted authority stands for the caller's certificate any more.
    ///
    /// This holds for clients, too: a node's certificate counts as a login, and has no mark by which it could be revoked.
    pub async fn disowns(&self, caller: Option<&Caller>) {
        match (self, caller) {
            (
                Self::Nodes(certificates)
                | Self::Anybody(certificates)
                | Self::Clients(Some(certificates), _),
                Some(caller),
            ) => {
                let disowns = |held: &Arc<Held>| !held.credentials.trusts(caller);
                certificates.until(disowns).await;
            }
            (Self::Sites(certificates), Some(caller)) => {
                let disowns = |held: &Arc<BetweenSites>| !held.credentials.trusts(caller);
                certificates.until(disowns).await;
            }
            (Self::Open | Self::Clients(None, _), _) | (_, None) => {
                std::future::pending::<()>().await;
            }
        }
    }

    fn acceptor(&self) -> Option<Acceptor> {
        let own = |it: &Certificates| it.held().credentials.acceptor().clone();
        match self {
            Self::Open => None,
            Self::Nodes(certificates) => {
                Some(certificates.held().credentials.node_acceptor().clone())
            }
            Self::Anybody(certificates) => Some(own(certificates)),
            Self::Clients(Some(certificates), Some(shown)) => {
                Some(own(certificates).showing_that_of(&shown.held().acceptor))
            }
            Self::Clients(None, Some(shown)) => Some(shown.held().acceptor.clone()),
            Self::Clients(certificates, None) => certificates.as_ref().map(own),
            Self::Sites(certificates) => Some(certificates.held().credentials.acceptor().clone()),
        }
    }

    fn is_closed_to_plain(&self) -> bool {
        match self {
            Self::Nodes(certificates) | Self::Clients(Some(certificates), _) => {
                self.refuses_plain(&certificates.held())
            }
            Self::Sites(_) => true,
            Self::Open | Self::Anybody(_) | Self::Clients(None, _) => false,
        }
    }

    fn refuses_plain(&self, held: &Held) -> bool {
        match self {
            Self::Nodes(_) => held.terms.nodes == Stage::Require,
            Self::Clients(..) => held.terms.clients != Clients::Accept,
            Self::Sites(_) => true,
            Self::Open | Self::Anybody(_) => false,
        }
    }
}

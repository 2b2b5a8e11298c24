//! Certificates of a node: for other nodes and the operator, for clients, and for other sites.

use std::time::Duration;

use derive_more::Display;
use rustls::pki_types::UnixTime;

use crate::credentials::{Acceptor, CertificateError, Chain, Credentials, Pem, unusable};
use crate::followed::{Files, Followed, InFiles};
use crate::identity::{Identity, Role};
use crate::terms::{Clients, Terms};

/// A node's certificate and connection terms, read again when their files change.
pub type Certificates = Followed<Held>;

/// A separate certificate for connections of clients, read again when its files change.
pub type ClientCertificate = Followed<Shown>;

/// A node's certificate for connections between sites, with the authorities of other sites, read again when their files
/// change.
pub type SiteCertificates = Followed<BetweenSites>;

/// A node's certificate, the authorities that it trusts, and its connection terms.
#[derive(Debug, Display)]
#[display("{identity}, {}", terms.issue)]
pub struct Held {
    /// The certificate with its key and the trusted authorities.
    pub credentials: Credentials,
    /// Identity of the node, from its certificate.
    pub identity: Identity,
    /// Terms by which the node makes and accepts connections.
    pub terms: Terms,
    /// Whether the terms for clients are stated in the file, and not the default ones.
    states_clients: bool,
}

impl Held {
    /// Refuses terms that let every client in only because they say nothing. For nodes that had stricter ones.
    pub fn check_states_clients(&self) -> Result<(), CertificateError> {
        if self.states_clients {
            return Ok(());
        }
        let why = r#"it is gone, or no longer has "clients"; write "clients": "known" if they must log in, "require" if they must only encrypt, or "accept" to let everybody in"#;
        Err(unusable("terms.json", why))
    }
}

impl InFiles for Held {
    const NAMES: &'static [&'static str] = &["tls.crt", "tls.key", "ca.crt", "terms.json"];
    const NEEDED: usize = 3;

    fn read(files: &Files) -> Result<Self, CertificateError> {
        let (credentials, terms) = (credentials_in(files)?, files.get(3));
        let identity = credentials.identity().cloned();
        let identity = identity.filter(|it| matches!(it.role, Role::Node(_)));
        let nobody = "it is of no node: one of its names must be annulus://<cluster>/node/<name>";
        let fields = serde_json::from_slice::<serde_json::Value>(terms);
        let states_clients = fields.is_ok_and(|fields| fields.get("clients").is_some());
        let terms = match terms {
            [] => Ok(Terms::default()),
            json => serde_json::from_slice(json),
        };
        Ok(Self {
            credentials,
            identity: identity.ok_or_else(|| unusable("tls.crt", nobody))?,
            terms: terms.map_err(|error| unusable("terms.json", error))?,
            states_clients,
        })
    }

    fn check(&self, now: UnixTime) -> Result<(), CertificateError> {
        self.credentials.check(now)
    }

    fn ends(&self) -> Option<Duration> {
        self.credentials.ends()
    }

    fn check_same(&self, before: &Self) -> Result<(), CertificateError> {
        if before.terms.clients != Clients::Accept {
            self.check_states_clients()?;
        }
        if self.identity == before.identity {
            return Ok(());
        }
        let (new, old) = (&self.identity, &before.identity);
        let why = format!("it is of {new}, and this node is {old} until it restarts");
        Err(unusable("tls.crt", why))
    }
}

/// Reads credentials from the first three files: the certificate, its key, and the authorities.
fn credentials_in(files: &Files) -> Result<Credentials, CertificateError> {
    Credentials::read(&Pem {
        certificate: files.get(0).to_vec(),
        key: files.get(1).to_vec(),
        authorities: files.get(2).to_vec(),
    })
}

/// A certificate for connections of clients.
#[derive(Debug, Display)]
#[display("what clients are shown")]
pub struct Shown {
    /// Accepts connections of clients with this certificate.
    pub acceptor: Acceptor,
    chain: Chain,
}

impl InFiles for Shown {
    const NAMES: &'static [&'static str] = &["tls.crt", "tls.key"];
    const NEEDED: usize = 2;

    fn read(files: &Files) -> Result<Self, CertificateError> {
        Ok(Self {
            acceptor: Acceptor::showing(files.get(0), files.get(1))?,
            chain: Chain::read(files.get(0))?,
        })
    }

    /// Checks only the dates: whether the issuer is trusted is up to the clients.
    fn check(&self, now: UnixTime) -> Result<(), CertificateError> {
        self.chain.check_date(now)
    }

    fn ends(&self) -> Option<Duration> {
        self.chain.ends()
    }
}

/// A node's certificate for connections between sites, and the authorities of the other sites.
#[derive(Debug, Display)]
#[display("what other sites are shown")]
pub struct BetweenSites {
    /// The certificate with its key, and the authorities of the other sites.
    pub credentials: Credentials,
}

impl InFiles for BetweenSites {
    /// `sites.crt` has the authorities of the other sites. They are trusted only on the port for sites.
    const NAMES: &'static [&'static str] = &["tls.crt", "tls.key", "sites.crt"];
    const NEEDED: usize = 3;

    fn read(files: &Files) -> Result<Self, CertificateError> {
        if files.get(2).is_empty() {
            return Err(unusable("sites.crt", "there is no certificate in it"));
        }
        let credentials = credentials_in(files).map_err(|error| match error {
            CertificateError::Unusable {
                file: "ca.crt",
                reason,
            } => unusable("sites.crt", reason),
            other => other,
        })?;
        Ok(Self { credentials })
    }

    /// Checks only the dates: whether the issuer is trusted is up to the other sites.
    fn check(&self, now: UnixTime) -> Result<(), CertificateError> {
        self.credentials.check_date(now)
    }

    fn ends(&self) -> Option<Duration> {
        self.credentials.ends()
    }
}

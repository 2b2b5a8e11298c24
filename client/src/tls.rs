//! TLS connections to nodes, and the certificate authorities that they trust.

use annulus_tls::{CertificateError, Credentials, Dialer, Pem, Target, read_pem};
use tonic::transport::{Channel, Endpoint};

use crate::error::ClientError;

/// Environment variable with the trusted certificate authorities: PEM, or the path of a PEM file.
const AUTHORITIES: &str = "ANNULUS_CA";

/// Environment variables with a user's certificate and its key, in the same way.
const CERTIFICATE: &str = "ANNULUS_CERTIFICATE";
const KEY: &str = "ANNULUS_CERTIFICATE_KEY";

/// Environment variable with the name that the certificates of nodes must have, if not that of their address.
const HOST: &str = "ANNULUS_TLS_HOST";

/// TLS configuration of all connections to nodes, with the trusted certificate authorities. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Tls {
    pub(crate) dialer: Dialer,
    /// Name that the certificates of nodes must have; `None`: that of the host that is connected to.
    host: Option<String>,
}

impl Tls {
    fn new(dialer: Dialer) -> Self {
        Self { dialer, host: None }
    }

    /// Trusts nodes whose certificate names the host that is connected to and is signed by one of these authorities,
    /// given as PEM certificates.
    pub fn trusting(authorities: &[u8]) -> Result<Self, ClientError> {
        let dialer = Dialer::trusting(authorities);
        dialer.map(Self::new).map_err(|error| {
            ClientError::invalid(format!("these CA certificates can't be used: {error}"))
        })
    }

    /// Trusts nodes as [`Self::trusting`] does, and logs in with a user's certificate and its key, given as PEM. A
    /// [`Login`](crate::Login) counts instead of the certificate, if there is one.
    pub fn showing(
        authorities: &[u8],
        certificate: &[u8],
        key: &[u8],
    ) -> Result<Self, ClientError> {
        let credentials = Credentials::read(&Pem {
            certificate: certificate.to_vec(),
            key: key.to_vec(),
            authorities: authorities.to_vec(),
        });
        let credentials = credentials.map_err(|error| {
            ClientError::invalid(format!("this certificate can't be used: {error}"))
        })?;
        Ok(Self::new(credentials.dialer().clone()))
    }

    /// Reads the trusted authorities from `$ANNULUS_CA`, and a user's certificate, if any, from `$ANNULUS_CERTIFICATE`
    /// and `$ANNULUS_CERTIFICATE_KEY`. Each is PEM text, or the path of a PEM file. `None` if none is set: connections
    /// are then not encrypted. A name in `$ANNULUS_TLS_HOST` counts as in [`Self::for_host`].
    pub fn from_env() -> Result<Option<Self>, ClientError> {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Does what [`Self::from_env`] does, with variables from elsewhere.
    pub fn from_variables(
        get: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, ClientError> {
        let [authorities, certificate, key] = [AUTHORITIES, CERTIFICATE, KEY].map(|name| {
            let given = get(name).filter(|given| !given.is_empty());
            let pem = given.map(read_pem).transpose();
            pem.map_err(|error| match error {
                // What was taken for a path may be the key itself, in base64.
                CertificateError::Read { source, .. } if name == KEY => ClientError::invalid(
                    format!("{name}: is neither PEM nor a file that can be read: {source}"),
                ),
                error => ClientError::invalid(format!("{name}: {error}")),
            })
        });
        let tls = match (authorities?, certificate?, key?) {
            (None, None, None) => return Ok(None),
            (Some(authorities), None, None) => Self::trusting(&authorities)
                .map_err(|error| ClientError::invalid(format!("{AUTHORITIES}: {}", error.message))),
            (Some(authorities), Some(certificate), Some(key)) => {
                Self::showing(&authorities, &certificate, &key)
            }
            _ => Err(ClientError::invalid(format!(
                "a certificate needs all of {AUTHORITIES}, {CERTIFICATE} and {KEY}; one of them is not set"
            ))),
        };
        let host = get(HOST).filter(|host| !host.is_empty());
        Ok(Some(Self { host, ..tls? }))
    }

    /// Asks all nodes for a certificate with this DNS name, whatever their addresses are, as through a tunnel.
    #[must_use]
    pub fn for_host(self, host: impl Into<String>) -> Self {
        let host = Some(host.into());
        Self { host, ..self }
    }

    /// Returns a channel to the node's port at `address` (`host:port`), which must be where `endpoint` leads. It
    /// connects at the first request.
    pub fn channel(&self, endpoint: &Endpoint, address: &str) -> Channel {
        self.dialer.connect_lazy(endpoint, self.target(address))
    }

    /// Returns the destination at `address`, with the name that its certificate must have.
    pub(crate) fn target(&self, address: &str) -> Target {
        Target {
            address: address.to_owned(),
            host: self.host.clone(),
            identity: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use annulus_tls::{Authority, Lifetime};

    use super::*;

    #[test]
    fn authorities_are_given_as_text_or_as_a_file() {
        let lifetime = Lifetime {
            from: Duration::ZERO,
            until: Duration::from_secs(4_000_000_000),
        };
        let pem = Authority::make("test", lifetime).unwrap().1.certificate;
        let given =
            |text: &str| Tls::from_variables(|name| (name == AUTHORITIES).then(|| text.to_owned()));
        given(&pem).unwrap().unwrap();
        let without_key = Tls::from_variables(|name| (name != KEY).then(|| pem.clone()));
        assert!(without_key.unwrap_err().message.contains(KEY));
        let encoded = |name: &str| Some(if name == KEY { "c2VjcmV0" } else { &pem }.to_owned());
        let message = Tls::from_variables(encoded).unwrap_err().message;
        assert!(!message.contains("c2VjcmV0"), "{message}");
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("ca.crt");
        let file = file.to_str().unwrap();
        let refusal = || given(file).unwrap_err().message;
        assert!(refusal().contains("ca.crt"), "{}", refusal());
        std::fs::write(file, "nothing").unwrap();
        assert!(refusal().contains("no certificate"), "{}", refusal());
        std::fs::write(file, pem).unwrap();
        given(file).unwrap();
    }
}

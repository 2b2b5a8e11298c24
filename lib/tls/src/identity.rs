//! Identity in a certificate: one URI among its names.
//!
//! The URI is `annulus://<cluster>/node/<name>`, `annulus://<cluster>/operator` or
//! `annulus://<cluster>/user/<name>/<mark>`. The cluster is the uid of its KVCluster, or any other word that all of its
//! certificates share.

use derive_more::Display;
use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

const SCHEME: &str = "annulus://";

/// DNS name that each node's certificate has beside those of its addresses. Other sites check for it, because they may
/// connect through load balancers, whose names say nothing.
pub const SITE_HOST: &str = "node.annulus.internal";

/// Identity of a node, an operator or a user.
#[derive(Debug, Clone, PartialEq, Eq, Display)]
#[display("{SCHEME}{cluster}/{role}")]
pub struct Identity {
    /// Cluster that the holder belongs to.
    pub cluster: String,
    /// Role of the holder in the cluster.
    pub role: Role,
}

/// Role of a certificate's holder in a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Display)]
pub enum Role {
    /// The node with this name.
    #[display("node/{_0}")]
    Node(String),
    /// The operator, which manages the nodes.
    #[display("operator")]
    Operator,
    /// A user, who reads and writes keys.
    #[display("user/{name}/{mark}")]
    User {
        /// Name of the user.
        name: String,
        /// Word by which the certificate is revoked: nodes are told which marks of a user count.
        mark: String,
    },
}

impl Identity {
    /// Parses the URI; `None` if it has another form.
    pub fn parse(uri: &str) -> Option<Self> {
        let (cluster, role) = uri.strip_prefix(SCHEME)?.split_once('/')?;
        let role = match role.split_once('/') {
            None if role == "operator" => Role::Operator,
            Some(("node", name)) if is_word(name) => Role::Node(name.to_owned()),
            Some(("user", rest)) => {
                let (name, mark) = rest.split_once('/')?;
                let (name, mark) = (name.to_owned(), mark.to_owned());
                (is_word(&name) && is_word(&mark)).then_some(Role::User { name, mark })?
            }
            _ => return None,
        };
        is_word(cluster).then(|| Self {
            cluster: cluster.to_owned(),
            role,
        })
    }

    /// Returns the identity in a certificate; `None` if there is none, or more than one. The certificate is not
    /// verified here: the caller must have done that.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = EndEntityCert::try_from(certificate).ok()?;
        let mut named = certificate.valid_uri_names().filter_map(Self::parse);
        let first = named.next()?;
        named.next().is_none().then_some(first)
    }
}

fn is_word(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    !text.is_empty() && text.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_read_as_it_is_written() {
        for text in [
            "annulus://u-1/node/orders-default-0",
            "annulus://u-1/operator",
            "annulus://u-1/user/cart/0a1b",
        ] {
            assert_eq!(Identity::parse(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn what_is_almost_an_identity_is_none() {
        for text in [
            "",
            "https://u-1/operator",
            "annulus://operator",
            "annulus:///operator",
            "annulus://u-1/Operator",
            "annulus://u-1/operator/x",
            "annulus://u-1/node/",
            "annulus://u-1/node/a/b",
            "annulus://u-1/node/a b",
            "annulus://u-1/nodes/a",
            "annulus://u-1/user/a",
            "annulus://u-1/user/a/",
            "annulus://u-1/user/a/b/c",
        ] {
            assert_eq!(Identity::parse(text), None, "{text}");
        }
    }
}

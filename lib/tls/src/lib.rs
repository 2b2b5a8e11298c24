//! Authentication of connections: certificates, the identities in them, and TLS.
//!
//! | module | owns |
//! |---|---|
//! | [`identity`](Identity) | the identity of a certificate's holder |
//! | [`terms`](Terms) | the progress of a cluster from plain to encrypted connections |
//! | [`credentials`](Credentials) | a certificate, its key and the trusted authorities, checked to belong together |
//! | [`followed`](Followed) | values that are read from files, and again when the files change |
//! | [`certificates`](Certificates) | the certificates of a node: for other nodes, for clients and for other sites |
//! | [`dialer`](Dialer) | making connections, and checking the certificate of the other side |
//! | [`gathering`](Gathering) | fewer, larger records for HTTP/2 |
//! | [`authority`](Authority) | issuing certificates |
//!
//! Invariant: certificates that can't be used never replace usable ones.
//!
//! Decided elsewhere: what an authenticated caller may do (by the nodes), and when certificates are issued (by the
//! operator).
#![forbid(unsafe_code)]

mod authority;
mod certificates;
mod credentials;
mod dialer;
mod followed;
mod gathering;
mod identity;
mod terms;
#[cfg(test)]
mod tests;
mod text;

pub use authority::{Authority, IssueError, Issued, Lifetime, Subject};
pub use certificates::{
    BetweenSites, Certificates, ClientCertificate, Held, Shown, SiteCertificates,
};
pub use credentials::{
    Accepted, Acceptor, Caller, CertificateError, Credentials, Pem, are_authorities, read_pem,
};
pub use dialer::{Dialer, Target};
pub use followed::{Files, Followed, InFiles};
pub use gathering::Gathering;
pub use identity::{Identity, Role, SITE_HOST};
pub use terms::{Clients, Stage, Terms};
pub use text::text_of;

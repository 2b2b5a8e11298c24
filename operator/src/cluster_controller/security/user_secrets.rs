//! What users log in with, and what their Secrets hold. Pure, but for the keys of new certificates.
//!
//! Passwords and the marks of certificates are stored only in these Secrets, which the operator can't read: it derives
//! them again from the authorities' keys.

use std::collections::BTreeMap;

use annulus_tls::{Identity, IssueError, Role};
use kube::ResourceExt;

use crate::certificates::Authorities;
use crate::cluster_controller::build::shows_issued_certificate;
use crate::cluster_controller::observe::ObservedCluster;
use crate::cluster_controller::security::certify::Issuing;
use crate::cluster_controller::spec::validate::ValidCluster;
use crate::crd::KVUser;
use crate::names;

/// Returns the valid passwords of a user, the present one first.
pub(crate) fn passwords(user: &KVUser, authorities: &Authorities) -> Vec<String> {
    derived(user, authorities, "")
        .filter(|_| user.spec.password)
        .collect()
}

/// Returns the marks of a user's valid certificates, the present one first.
pub(crate) fn marks(user: &KVUser, authorities: &Authorities) -> Vec<String> {
    let secrets = derived(user, authorities, " certificate").filter(|_| user.spec.certificate);
    secrets.map(|secret| digest(&secret)).collect()
}

/// Returns a secret for this purpose for the present rotation and the one before, and for each authority.
fn derived(
    user: &KVUser,
    authorities: &Authorities,
    purpose: &str,
) -> impl Iterator<Item = String> {
    let (uid, rotation) = (user.uid().unwrap_or_default(), user.spec.rotation);
    let rotations = [Some(rotation), rotation.checked_sub(1)];
    let all = rotations.into_iter().flatten();
    all.flat_map(move |rotation| authorities.passwords(&format!("{uid} {rotation}{purpose}")))
}

/// What a user's Secret is to hold.
pub(crate) struct Contents<'a> {
    /// Environment variables for an application, without the certificate.
    variables: BTreeMap<String, String>,
    /// What the certificate is to say; `None` if there is to be none.
    identity: Option<Identity>,
    issuing: &'a Issuing,
}

impl<'a> Contents<'a> {
    pub(crate) fn of(
        cluster: &ValidCluster,
        world: &ObservedCluster,
        user: &KVUser,
        issuing: &'a Issuing,
    ) -> Self {
        let (name, namespace, port) = (&cluster.name, &cluster.namespace, names::GRPC_PORT);
        let mut all = vec![("ANNULUS_ENDPOINT", format!("{name}.{namespace}.svc:{port}"))];
        if let Some(password) = passwords(user, &issuing.authorities).into_iter().next() {
            all.extend([
                ("ANNULUS_USER", user.name_any()),
                ("ANNULUS_PASSWORD", password),
            ]);
        }
        // A certificate that users provide reaches the nodes one by one, or never.
        let mut pods = world.nodes.values().filter_map(|view| view.pod.as_deref());
        if cluster.client_secret().is_none() || pods.any(shows_issued_certificate) {
            all.push(("ANNULUS_CA", issuing.published()));
        }
        let mark = marks(user, &issuing.authorities).into_iter().next();
        Self {
            variables: all
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
            identity: mark.map(|mark| Identity {
                cluster: cluster.certified_as.clone(),
                role: Role::User {
                    name: user.name_any(),
                    mark,
                },
            }),
            issuing,
        }
    }

    /// Returns a short text that changes whenever the Secret has to be written anew.
    pub(crate) fn digest(&self) -> String {
        let variables = &self.variables;
        digest(&match &self.identity {
            Some(identity) => format!("{variables:?} {identity} {}", self.issuing.users_edition()),
            None => format!("{variables:?}"),
        })
    }

    /// Returns the environment variables for an application, with a new certificate.
    pub(crate) fn into_variables(mut self) -> Result<BTreeMap<String, String>, IssueError> {
        if let Some(identity) = self.identity {
            let pem = self.issuing.issue_to_user(identity)?;
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            self.variables.extend([
                ("ANNULUS_CERTIFICATE".to_owned(), text(&pem.certificate)),
                ("ANNULUS_CERTIFICATE_KEY".to_owned(), text(&pem.key)),
            ]);
        }
        Ok(self.variables)
    }
}

/// Returns a short hash of a text, which tells texts apart without revealing them.
pub(crate) fn digest(text: &str) -> String {
    let hash = blake3::hash(text.as_bytes()).to_hex();
    hash[..16].to_owned()
}

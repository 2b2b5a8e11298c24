//! Security of an encrypted local ring: its own certificate authority, certificates for its nodes, and a user with all
//! rights.
//!
//! All files are in the ring's directory and readable only by their owner. `client.env` contains what a client needs; a
//! ring is encrypted if and only if this file exists. Nodes get new certificates whenever they start.

use std::fs;
use std::path::Path;
use std::time::Duration;

use annulus_client::{Login, Tls};
use annulus_proto::admin::v1::{Access, Grant, User};
use annulus_ring::Placement;
use annulus_tls::{
    Authority, Clients, Credentials, Dialer, Identity, Issued, Lifetime, Pem, Role, Stage, Subject,
    Terms,
};
use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::files;
use super::layout::{Layout, NodeOrdinal, node_name};
use super::wanted::Wanted;
use crate::{clock, disk};

/// Name of the certificate authority.
const AUTHORITY: &str = "annulus dev";

/// Name of the cluster in certificates.
const CLUSTER: &str = "dev";

/// Name of the user.
const USER: &str = "app";

/// Text before the password in `client.env`.
const PASSWORD: &str = "ANNULUS_PASSWORD=";

/// Lifetime of certificates, longer than anybody keeps a local ring.
const LIFETIME: Lifetime = Lifetime {
    from: Duration::ZERO,
    until: Duration::from_secs(4_000_000_000),
};

/// Certificates, credentials and access rules of an encrypted local ring.
pub(super) struct Security {
    authority: Authority,
    /// Certificate of the authority, as PEM.
    believed: String,
    /// TLS configuration that connects to nodes as the operator.
    pub(super) operator: Dialer,
    /// Access rules: users and their rights.
    pub(super) access: Access,
    password: String,
}

/// Credentials of a local ring's user, with the authority to trust.
#[derive(Debug)]
pub(crate) struct LocalUser {
    pub(crate) tls: Tls,
    pub(crate) login: Login,
}

impl Security {
    /// Opens the security files of the ring in this directory. Creates them if they are missing and `is_wanted`.
    /// `None`: the ring is not encrypted.
    pub(super) fn open(layout: &Layout, is_wanted: bool) -> anyhow::Result<Option<Self>> {
        let password = match password(layout)? {
            Some(password) => password,
            None if is_wanted => {
                let files = [layout.authority_key_file(), layout.authority_file()];
                if let Some(taken) = files.iter().find(|it| it.exists()) {
                    bail!(
                        "--secure would replace {}; give another --data-dir, or delete ca.key and ca.crt there if an \
                         earlier run has left them",
                        taken.display()
                    );
                }
                let (_, kept) = Authority::make(AUTHORITY, LIFETIME)?;
                files::replace(&layout.authority_key_file(), kept.key.as_bytes())?;
                files::replace(&layout.authority_file(), kept.certificate.as_bytes())?;
                URL_SAFE_NO_PAD.encode(clock::random_secret())
            }
            None => return Ok(None),
        };
        let authority = Authority::read(AUTHORITY, &read(layout, &layout.authority_key_file())?)?;
        let believed = read(layout, &layout.authority_file())?;
        let own = issue(&authority, Role::Operator)?;
        let own = Credentials::read(&Pem {
            certificate: own.certificate.into_bytes(),
            key: own.key.into_bytes(),
            authorities: believed.clone().into_bytes(),
        })?;
        let security = Self {
            authority,
            believed,
            operator: own.dialer().clone(),
            access: access(&password),
            password,
        };
        // The ring may have other ports than before.
        let ring = files::read_ring(&layout.ring_file())?;
        security.tell_clients(layout, ring.as_ref())?;
        Ok(Some(security))
    }

    /// Brings `client.env` up to date: it names the first node that the ring has, or that a new ring will have.
    pub(super) fn tell_clients(
        &self,
        layout: &Layout,
        ring: Option<&Placement>,
    ) -> anyhow::Result<()> {
        let first = ring.and_then(|ring| Wanted::of(ring).nodes.first().copied());
        let text = environment(layout, first.unwrap_or_default(), &self.password);
        let path = layout.client_file();
        if disk::read_text(&path)?.is_some_and(|had| had == text) {
            return Ok(());
        }
        files::replace(&path, text.as_bytes())
    }

    /// Gives a node a new certificate.
    pub(super) fn equip(&self, layout: &Layout, node: NodeOrdinal) -> anyhow::Result<()> {
        let issued = issue(&self.authority, Role::Node(node_name(node)))?;
        let terms = Terms {
            nodes: Stage::Require,
            clients: Clients::Known,
            issue: String::new(),
        };
        let dir = layout.tls_dir(node);
        fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
        for (file, content) in [
            ("tls.crt", issued.certificate),
            ("tls.key", issued.key),
            ("ca.crt", self.believed.clone()),
            ("terms.json", serde_json::to_string(&terms)?),
        ] {
            files::replace(&dir.join(file), content.as_bytes())?;
        }
        Ok(())
    }
}

/// Returns the user of the ring in this directory; `None` if the ring needs no credentials.
pub(super) fn user_of(layout: &Layout) -> anyhow::Result<Option<LocalUser>> {
    let Some(password) = password(layout)? else {
        return Ok(None);
    };
    let believed = read(layout, &layout.authority_file())?;
    Ok(Some(LocalUser {
        tls: Tls::trusting(believed.as_bytes())?,
        login: Login::new(USER, &password)?,
    }))
}

fn password(layout: &Layout) -> anyhow::Result<Option<String>> {
    let path = layout.client_file();
    let Some(text) = disk::read_text(&path)? else {
        return Ok(None);
    };
    let password = text.lines().find_map(|line| line.strip_prefix(PASSWORD));
    let password = password.with_context(|| {
        let path = path.display();
        format!("{path} has no password; delete it, ca.crt and ca.key, and give --secure again")
    })?;
    Ok(Some(password.to_owned()))
}

fn read(layout: &Layout, path: &Path) -> anyhow::Result<String> {
    fs::read_to_string(path).with_context(|| {
        let (path, client) = (path.display(), layout.client_file());
        let client = client.display();
        format!("read {path}; if it is lost, delete {client}, ca.crt and ca.key, and give --secure again")
    })
}

/// Returns the content of `client.env`, in a form that shells and readers of such files understand.
fn environment(layout: &Layout, node: NodeOrdinal, password: &str) -> String {
    let endpoint = layout.addresses(node).grpc;
    let believed = layout.authority_file().display().to_string();
    let believed = believed.replace('\'', r"'\''");
    format!(
        "# Written by `annulus dev`. For applications, in a shell: set -a; . THIS-FILE; set +a\n\
         ANNULUS_ENDPOINT={endpoint}\nANNULUS_CA='{believed}'\nANNULUS_USER={USER}\n{PASSWORD}{password}\n"
    )
}

fn issue(authority: &Authority, role: Role) -> anyhow::Result<Issued> {
    let subject = Subject {
        identity: Identity {
            cluster: CLUSTER.to_owned(),
            role,
        },
        hosts: vec!["127.0.0.1".to_owned(), "localhost".to_owned()],
    };
    Ok(authority.issue(&subject, LIFETIME)?)
}

/// Returns the access rules for this password. Their name shows whether a node has this version, without revealing the
/// password.
fn access(password: &str) -> Access {
    let hash = blake3::hash(password.as_bytes());
    let everything = Grant {
        keyspaces: vec!["*".to_owned()],
        read: true,
        write: true,
    };
    Access {
        issue: blake3::hash(hash.as_bytes()).to_hex().to_string(),
        users: vec![User {
            name: USER.to_owned(),
            passwords: vec![hash.as_bytes().to_vec().into()],
            grants: vec![everything],
            ..User::default()
        }],
        token_issuer: None,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_ring_is_encrypted_once_that_was_wanted_and_has_the_same_user_then() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path(), 9600, 3).unwrap();
        assert!(Security::open(&layout, false).unwrap().is_none());
        assert!(user_of(&layout).unwrap().is_none());
        let first = Security::open(&layout, true).unwrap().unwrap();
        let elsewhere = Layout::new(dir.path(), 20_000, 3).unwrap();
        let again = Security::open(&elsewhere, false).unwrap().unwrap();
        assert_eq!(again.access, first.access);
        assert_eq!(again.believed, first.believed);
        assert!(user_of(&layout).unwrap().is_some());
        let client = fs::read_to_string(layout.client_file()).unwrap();
        assert!(client.contains("127.0.0.1:20100"), "{client}");
    }

    #[test]
    fn clients_are_sent_to_a_node_that_the_ring_still_has() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path(), 9600, 4).unwrap();
        let ring = crate::dev::fixtures::founded(3);
        let mut ring = annulus_ring::PlacementDocument::from(&ring);
        for (node, ordinal) in ring.nodes.iter_mut().zip(1..4) {
            node.name = node_name(ordinal);
            node.addresses = layout.addresses(ordinal);
        }
        ring.fingerprint = None;
        let without_the_first = annulus_ring::Placement::try_from(ring).unwrap();
        files::write_ring(&layout.ring_file(), &without_the_first).unwrap();
        Security::open(&layout, true).unwrap().unwrap();
        let client = fs::read_to_string(layout.client_file()).unwrap();
        assert!(client.contains("ENDPOINT=127.0.0.1:9800"), "{client}");
    }

    #[test]
    fn a_node_s_certificate_is_its_own_and_secrets_are_for_the_owner_alone() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path(), 9600, 3).unwrap();
        let security = Security::open(&layout, true).unwrap().unwrap();
        security.equip(&layout, 1).unwrap();
        let of_node = |file| fs::read(layout.tls_dir(1).join(file)).unwrap();
        let [certificate, key, authorities] = ["tls.crt", "tls.key", "ca.crt"].map(of_node);
        let pem = Pem {
            certificate,
            key,
            authorities,
        };
        let identity = Credentials::read(&pem).unwrap().identity().cloned();
        assert_eq!(identity.unwrap().to_string(), "annulus://dev/node/node-2");
        for secret in [
            layout.client_file(),
            layout.authority_key_file(),
            layout.tls_dir(1).join("tls.key"),
        ] {
            let mode = fs::metadata(&secret).unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{}", secret.display());
        }
    }
}

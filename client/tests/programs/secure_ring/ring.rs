//! A running `annulus dev --secure`, with the key of its authority, so that tests can have any certificate.

use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use annulus_client::Login;
use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_proto::admin::v1::{GetPlacementRequest, GetStatusRequest, GetStatusResponse};
use annulus_proto::ring::v1::Placement;
use annulus_tls::{Authority, Credentials, Dialer, Identity, Issued, Lifetime, Pem, Subject};
use nix::unistd::Pid;
use parking_lot::Mutex;
use tempfile::TempDir;
use tonic::transport::Channel;

use super::calls::{channel, plain};
use crate::dev_process::{DevRing, is_alive};

/// Name of the authority of each local ring.
const AUTHORITY: &str = "annulus dev";

/// Name of the user of each local ring, who has all rights.
pub(crate) const APP: &str = "app";

pub(crate) const OPERATOR: &str = "annulus://dev/operator";

pub(crate) const ALWAYS: Lifetime = Lifetime {
    from: Duration::ZERO,
    until: Duration::from_secs(4_000_000_000),
};

/// The ports of a node, in the order of their numbers.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Port {
    Grpc,
    Http,
    Peer,
    Admin,
    Redis,
    RedisCluster,
}

/// An encrypted ring. Nodes are numbered from 1.
pub(crate) struct Ring {
    pub(crate) dev: DevRing,
    pub(crate) authority: Authority,
    /// Certificate of the authority, as PEM.
    pub(crate) trusted: String,
    /// Password of [`APP`].
    pub(crate) password: String,
    /// Dropped last, when the processes have ended.
    _dir: TempDir,
}

impl Ring {
    pub(crate) fn start(nodes: u16) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let dev = DevRing::start(dir.path(), nodes, &["--secure"]);
        let read = |file| fs::read_to_string(dir.path().join(file)).unwrap();
        let client = read("client.env");
        let mut lines = client.lines();
        let password = lines.find_map(|line| line.strip_prefix("ANNULUS_PASSWORD="));
        Self {
            dev,
            authority: Authority::read(AUTHORITY, &read("ca.key")).unwrap(),
            trusted: read("ca.crt"),
            password: password.unwrap().to_owned(),
            _dir: dir,
        }
    }

    /// Returns a ring of two nodes for tests that don't disturb each other. It ends when none of them runs.
    pub(crate) fn shared() -> Arc<Self> {
        static SHARED: Mutex<Weak<Ring>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock();
        let ring = shared.upgrade().unwrap_or_else(|| Arc::new(Self::start(2)));
        *shared = Arc::downgrade(&ring);
        ring
    }

    pub(crate) fn address(&self, node: u16, port: Port) -> String {
        let port = self.dev.base_port + 100 * node + port as u16;
        format!("127.0.0.1:{port}")
    }

    /// Returns the path of a file in a node's directory.
    pub(crate) fn file(&self, node: u16, name: &str) -> PathBuf {
        self.dev.dir.join(format!("node-{node}")).join(name)
    }

    pub(crate) fn login(&self) -> Login {
        Login::new(APP, &self.password).unwrap()
    }

    /// Returns a dialer that shows no certificate.
    pub(crate) fn nobody(&self) -> Dialer {
        Dialer::trusting(self.trusted.as_bytes()).unwrap()
    }

    /// Returns a dialer that shows this certificate, whoever has signed it.
    pub(crate) fn showing(&self, shown: &Issued) -> Dialer {
        let credentials = Credentials::read(&Pem {
            certificate: shown.certificate.clone().into_bytes(),
            key: shown.key.clone().into_bytes(),
            authorities: self.trusted.clone().into_bytes(),
        });
        credentials.unwrap().dialer().clone()
    }

    /// Returns a dialer that shows a valid certificate with this identity.
    pub(crate) fn certified(&self, identity: &str) -> Dialer {
        self.showing(&issue(&self.authority, identity, ALWAYS))
    }

    /// Returns an encrypted channel without a certificate, as most clients have.
    pub(crate) fn channel(&self, node: u16, port: Port) -> Channel {
        channel(&self.nobody(), &self.address(node, port))
    }

    /// Returns a node's status; `None` if it does not answer.
    pub(crate) async fn status(&self, node: u16) -> Option<GetStatusResponse> {
        let mut admin = AdminClient::new(plain(&self.address(node, Port::Admin)));
        let status = admin.get_status(GetStatusRequest {}).await;
        Some(status.ok()?.into_inner())
    }

    pub(crate) async fn placement(&self, node: u16) -> Placement {
        let mut admin = AdminClient::new(self.channel(node, Port::Admin));
        let answer = admin.get_placement(GetPlacementRequest {}).await.unwrap();
        answer.into_inner().placement.unwrap()
    }

    /// Returns the sum of a node's metric over all labels.
    pub(crate) async fn metric(&self, node: u16, name: &str) -> u64 {
        let url = format!("http://{}/metrics", self.address(node, Port::Admin));
        let client = reqwest::Client::builder()
            .tls_certs_only([])
            .no_proxy()
            .build()
            .unwrap();
        let text = client.get(url).send().await.unwrap().text().await.unwrap();
        let series = text.lines().filter_map(|line| line.strip_prefix(name));
        let series = series.filter(|rest| rest.starts_with([' ', '{']));
        let values = series.map(|rest| rest.rsplit(' ').next().unwrap().parse::<u64>().unwrap());
        values.sum()
    }

    /// Returns the lines of a node's audit log.
    pub(crate) fn audit(&self, node: u16) -> Vec<String> {
        let log = fs::read_to_string(self.file(node, "log")).unwrap();
        let lines = log.lines().filter(|line| line.contains("audit"));
        lines.map(str::to_owned).collect()
    }

    /// Returns the process ids of all nodes. Fails if one has ended.
    pub(crate) fn pids(&self) -> Vec<Pid> {
        let running = |node| self.dev.pid(node).filter(|pid| is_alive(*pid));
        let pids = (1..=self.dev.nodes).map(|node| running(node).expect("the node runs"));
        pids.collect()
    }

    /// Returns the most memory that a node has had so far, in MiB.
    pub(crate) fn peak_mib(&self, node: u16) -> u64 {
        let pid = self.dev.pid(node).expect("the node runs");
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let line = status.lines().find(|line| line.starts_with("VmHWM:"));
        let kib = line.unwrap().split_whitespace().nth(1).unwrap();
        kib.parse::<u64>().unwrap() >> 10
    }
}

pub(crate) fn issue(authority: &Authority, identity: &str, lifetime: Lifetime) -> Issued {
    let subject = Subject {
        identity: Identity::parse(identity).unwrap(),
        hosts: vec!["127.0.0.1".to_owned()],
    };
    authority.issue(&subject, lifetime).unwrap()
}

/// Returns the authority of another local ring, with its certificate as PEM. Only its key differs from this ring's.
pub(crate) fn other_authority() -> (Authority, String) {
    let (authority, kept) = Authority::make(AUTHORITY, ALWAYS).unwrap();
    (authority, kept.certificate)
}

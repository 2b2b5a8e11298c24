//! Nodes that know each other by their certificates.

use std::sync::atomic::{AtomicBool, Ordering};

use annulus_tls::{Authority, Certificates, Identity, Lifetime, Stage, Subject, Terms};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use annulus_edge::listener::Door;

const ALWAYS: Lifetime = Lifetime {
    from: Duration::ZERO,
    until: Duration::from_secs(4_000_000_000),
};

/// An authority, and its certificate.
struct Signer(Authority, String);

impl Signer {
    fn new() -> Self {
        let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
        Self(authority, kept.certificate)
    }
}

/// Certificate files in a node's directory.
#[derive(Clone, Copy)]
struct Papers<'a> {
    signer: &'a Signer,
    believes: &'a [&'a Signer],
    cluster: &'a str,
    name: &'a str,
    lifetime: Lifetime,
    nodes: Stage,
    issue: &'a str,
}

impl Papers<'_> {
    fn write(&self, directory: &TempDir) {
        let identity = format!("annulus://{}/node/{}", self.cluster, self.name);
        let subject = Subject {
            identity: Identity::parse(&identity).unwrap(),
            hosts: vec!["127.0.0.1".to_owned()],
        };
        let issued = self.signer.0.issue(&subject, self.lifetime).unwrap();
        let authorities = self.believes.iter().map(|it| it.1.as_str());
        let terms = Terms {
            nodes: self.nodes,
            issue: self.issue.to_owned(),
            ..Terms::default()
        };
        for (file, text) in [
            ("tls.crt", issued.certificate),
            ("tls.key", issued.key),
            ("ca.crt", authorities.collect()),
            ("terms.json", serde_json::to_string(&terms).unwrap()),
        ] {
            std::fs::write(directory.path().join(file), text).unwrap();
        }
    }
}

/// Returns the files of `papers` for each of three nodes, named as in `document_of`.
fn for_all(papers: Papers<'_>) -> [Papers<'_>; 3] {
    ["node-1", "node-2", "node-3"].map(|name| Papers { name, ..papers })
}

/// Valid files.
fn right<'a>(signer: &'a Signer, believes: &'a [&'a Signer]) -> Papers<'a> {
    Papers {
        signer,
        believes,
        cluster: "c",
        name: "node-3",
        lifetime: ALWAYS,
        nodes: Stage::Require,
        issue: "",
    }
}

/// Three nodes with certificates.
struct Trio {
    servers: Vec<Server>,
    certificates: Vec<Certificates>,
    directories: Vec<TempDir>,
    document: PlacementDocument,
}

impl Trio {
    async fn start(papers: &[Papers<'_>; 3]) -> Self {
        let (document, listeners) = listen(3).await;
        let (mut servers, mut all, mut directories) = (Vec::new(), Vec::new(), Vec::new());
        for (number, (listener, papers)) in listeners.into_iter().zip(papers).enumerate() {
            let directory = tempfile::tempdir().unwrap();
            papers.write(&directory);
            let certificates = Certificates::open(directory.path()).await.unwrap();
            let listener = listener.behind(Door::Nodes(certificates.clone()));
            let network = Network::Encrypted(certificates.clone(), Resolver::default());
            servers.push(Server::start_over(network, &document, number, listener).await);
            all.push(certificates);
            directories.push(directory);
        }
        Self {
            servers,
            certificates: all,
            directories,
            document,
        }
    }

    /// Replaces the certificate files of all nodes, and waits until they use them.
    async fn renew(&self, papers: Papers<'_>) {
        for (number, papers) in for_all(papers).into_iter().enumerate() {
            papers.write(&self.directories[number]);
            assert!(self.certificates[number].refresh().await.unwrap());
        }
        eventually("all streams are made anew", async || {
            let mut servers = self.servers.iter();
            servers.all(|server| server.transport.certificates_issue() == papers.issue)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_certificates_talk_to_each_other_and_to_nobody_without() {
    let signer = Signer::new();
    let trio = Trio::start(&for_all(right(&signer, &[&signer]))).await;
    let all = Ask::key("k").w("all");
    trio.servers[0].node.put(&all, "value").await.unwrap();
    assert_eq!(trio.servers[1].node.values(&all).await, ["value"]);

    let address = &trio.document.nodes[0].addresses.peer;
    #[expect(clippy::disallowed_methods, reason = "a test of real sockets")]
    let mut plain = tokio::net::TcpStream::connect(address).await.unwrap();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    plain.write_all(preface).await.unwrap();
    let mut answer = Vec::new();
    // A reset also ends the connection.
    let _ = plain.read_to_end(&mut answer).await;
    assert!(answer.is_empty(), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_wrong_certificate_is_left_out() {
    let (signer, other) = (Signer::new(), Signer::new());
    let (believes, others) = ([&signer], [&other]);
    let right_one = right(&signer, &believes);
    let over = Lifetime {
        until: Duration::from_secs(1),
        ..ALWAYS
    };
    let elsewhere = Papers {
        cluster: "d",
        ..right_one
    };
    let of_another = Papers {
        name: "node-2",
        ..right_one
    };
    let old = Papers {
        lifetime: over,
        ..right_one
    };
    for (wrong, what) in [
        (right(&other, &others), "another authority"),
        (elsewhere, "another cluster"),
        (of_another, "another node"),
        (old, "out of date"),
    ] {
        let [one, two, _] = for_all(right_one);
        let trio = Trio::start(&[one, two, wrong]).await;
        let [first, _, last] = &trio.servers[..] else {
            panic!("not three");
        };
        let (all, most) = (Ask::key("k").w("all"), Ask::key("k"));
        let error = first.node.put(&all, "value").await.unwrap_err();
        let refused = (error.code, error.outcome);
        let unreachable = (ErrorCode::QuorumUnavailable, Outcome::Rejected);
        assert_eq!(refused, unreachable, "{what}");
        first.node.put(&most, "value").await.unwrap();
        let error = last.node.put(&most, "value").await.unwrap_err();
        assert_eq!(error.code, ErrorCode::QuorumUnavailable, "{what}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_notices_how_encryption_comes_and_authorities_change() {
    let (old, new) = (Signer::new(), Signer::new());
    let (first, both, last) = ([&old], [&old, &new], [&new]);
    let step = |papers, nodes, issue| Papers {
        nodes,
        issue,
        ..papers
    };
    let plain = step(right(&old, &first), Stage::Accept, "0");
    let trio = Trio::start(&for_all(plain)).await;
    let is_over = AtomicBool::new(false);
    let (rounds, mut done) = tokio::sync::watch::channel(0_u32);
    let writing = async {
        while !is_over.load(Ordering::Relaxed) {
            let writes = trio.servers.iter().enumerate().map(|(number, server)| {
                let (ask, value) = (
                    Ask::key(&format!("key-{number}")),
                    rounds.borrow().to_string(),
                );
                async move { server.node.put(&ask.w("all"), &value).await.unwrap() }
            });
            join_all(writes).await;
            rounds.send_modify(|rounds| *rounds += 1);
        }
    };
    let changing = async {
        for papers in [
            step(right(&old, &first), Stage::Speak, "1"),
            step(right(&old, &first), Stage::Require, "2"),
            step(right(&old, &both), Stage::Require, "3"),
            step(right(&new, &both), Stage::Require, "4"),
            step(right(&new, &last), Stage::Require, "5"),
        ] {
            trio.renew(papers).await;
            // Each step meets a whole round of writes, however slow the machine is.
            let whole = *done.borrow() + 2;
            done.wait_for(|rounds| *rounds >= whole).await.unwrap();
        }
        is_over.store(true, Ordering::Relaxed);
    };
    futures::join!(writing, changing);
}

//! Nodes with certificates, which encrypt their connections.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use annulus_node::Node;
use annulus_node::config::EngineKind;
use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_proto::admin::v1::{GetStatusRequest, InstallPlacementRequest};
use annulus_proto::kv::v1::GetRequest;
use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use annulus_proto::peer::v1::RequestFrame;
use annulus_proto::peer::v1::peer_client::PeerClient;
use annulus_tls::{
    Authority, Credentials, Dialer, Identity, Issued, Lifetime, Pem, SITE_HOST, Subject, Target,
};
use futures::stream;
use tonic::Code;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt as _;

use crate::cluster::{Cluster, config, founding, until};
use crate::plain_http;

pub(crate) const ALWAYS: Lifetime = Lifetime {
    from: Duration::ZERO,
    until: Duration::from_secs(4_000_000_000),
};

pub(crate) fn issue(authority: &Authority, identity: &str) -> Issued {
    issue_for(authority, identity, ALWAYS)
}

fn issue_for(authority: &Authority, identity: &str, lifetime: Lifetime) -> Issued {
    let subject = Subject {
        identity: Identity::parse(identity).unwrap(),
        hosts: vec!["127.0.0.1".to_owned(), SITE_HOST.to_owned()],
    };
    authority.issue(&subject, lifetime).unwrap()
}

pub(crate) fn write(directory: &Path, issued: &Issued, authority: &str) {
    std::fs::write(directory.join("tls.crt"), &issued.certificate).unwrap();
    std::fs::write(directory.join("tls.key"), &issued.key).unwrap();
    std::fs::write(directory.join("ca.crt"), authority).unwrap();
}

/// Returns a client of the admin service with the operator's certificate.
pub(crate) async fn operator(
    authority: &Authority,
    certificate: &str,
    address: SocketAddr,
) -> AdminClient<Channel> {
    let shown = dialer(authority, certificate, "annulus://c/operator");
    AdminClient::new(dial(&shown, address).await.unwrap())
}

/// Returns a TLS configuration with a certificate that `authority` signed for `identity`, and which trusts the
/// authority with this certificate.
pub(crate) fn dialer(authority: &Authority, certificate: &str, identity: &str) -> Dialer {
    let shown = issue(authority, identity);
    let credentials = Credentials::read(&Pem {
        certificate: shown.certificate.into_bytes(),
        key: shown.key.into_bytes(),
        authorities: certificate.as_bytes().to_vec(),
    });
    credentials.unwrap().dialer().clone()
}

/// Returns whether the peer port accepts a connection. An accepted peer that does not introduce itself gets an error
/// about that.
pub(crate) async fn is_let_in(dialer: &Dialer, address: SocketAddr) -> bool {
    let Ok(channel) = dial(dialer, address).await else {
        return false;
    };
    let frames = stream::iter([RequestFrame::default()]);
    let refusal = PeerClient::new(channel).exchange(frames).await;
    refusal.unwrap_err().code() == Code::InvalidArgument
}

pub(crate) async fn dial(
    dialer: &Dialer,
    address: SocketAddr,
) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let target = Target {
        address: address.to_string(),
        host: None,
        identity: None,
    };
    dialer.connect(&endpoint, target).await
}

/// Connects like a client, trusting the given authority.
pub(crate) async fn believe(
    authority: &str,
    address: SocketAddr,
) -> Result<Channel, tonic::transport::Error> {
    let dialer = Dialer::trusting(authority.as_bytes()).unwrap();
    dial(&dialer, address).await
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_asked_by_everybody_and_told_by_the_operator_alone() {
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let certificates = dir.path().join("tls");
    std::fs::create_dir(&certificates).unwrap();
    let own = issue(&authority, "annulus://c/node/node-0");
    write(&certificates, &own, &kept.certificate);
    let mut config = config(dir.path(), "node-0", EngineKind::Memory);
    config.tls_dir = certificates;
    let node = Node::start(config).await.unwrap();
    let address = node.addresses().admin;
    let nodes = [node];
    let placement = founding(&nodes);
    let request = || InstallPlacementRequest {
        placement: Some((&placement).into()),
    };

    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let mut anybody = AdminClient::new(endpoint.connect().await.unwrap());
    anybody.get_status(GetStatusRequest {}).await.unwrap();
    let refusal = anybody.install_placement(request()).await.unwrap_err();
    assert_eq!(refusal.code(), Code::PermissionDenied, "{refusal}");

    let mut operator = operator(&authority, &kept.certificate, address).await;
    operator.install_placement(request()).await.unwrap();
    let ready = format!("http://{address}/readyz");
    until(async || plain_http::get(&ready).await.unwrap().status() == 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_talks_as_an_equal_to_nodes_of_its_cluster_alone() {
    let [(authority, kept), (other, _)] =
        [(); 2].map(|()| Authority::make("test", ALWAYS).unwrap());
    let dir = tempfile::tempdir().unwrap();
    let certificates = dir.path().join("tls");
    std::fs::create_dir(&certificates).unwrap();
    let own = issue(&authority, "annulus://c/node/node-0");
    write(&certificates, &own, &kept.certificate);
    let mut config = config(dir.path(), "node-0", EngineKind::Memory);
    config.tls_dir = certificates;
    let nodes = [Node::start(config).await.unwrap()];
    let addresses = nodes[0].addresses();

    let shown = |authority, identity| dialer(authority, &kept.certificate, identity);
    let node = shown(&authority, "annulus://c/node/node-1");
    assert!(is_let_in(&node, addresses.peer).await);
    let nobody = Dialer::trusting(kept.certificate.as_bytes()).unwrap();
    for (who, stranger) in [
        ("nobody", nobody),
        ("a user", shown(&authority, "annulus://c/user/node-1/1")),
        ("the operator", shown(&authority, "annulus://c/operator")),
        (
            "another cluster",
            shown(&authority, "annulus://d/node/node-1"),
        ),
        (
            "another authority",
            shown(&other, "annulus://c/node/node-1"),
        ),
    ] {
        assert!(!is_let_in(&stranger, addresses.peer).await, "{who}");
    }

    let placement = founding(&nodes);
    let user = shown(&authority, "annulus://c/user/operator/1");
    for impostor in [node, user, shown(&other, "annulus://c/operator")] {
        let request = InstallPlacementRequest {
            placement: Some((&placement).into()),
        };
        if let Ok(channel) = dial(&impostor, addresses.admin).await {
            let told = AdminClient::new(channel).install_placement(request).await;
            told.unwrap_err();
        }
    }
}

#[tokio::test]
async fn it_does_not_start_without_what_it_was_promised() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path(), "node-0", EngineKind::Memory);
    config.tls_dir = dir.path().join("nowhere");
    let error = Node::start(config).await.unwrap_err().to_string();
    assert!(
        error.contains("tls_dir") && error.contains("nowhere"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_told_to_encrypt_and_shown_the_certificate_for_them() {
    let dir = tempfile::tempdir().unwrap();
    let [nodes, clients] = ["nodes", "clients"].map(|name| dir.path().join(name));
    let [between_nodes, known] = [&nodes, &clients].map(|directory| {
        let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
        std::fs::create_dir(directory).unwrap();
        let issued = issue(&authority, "annulus://c/node/node-0");
        write(directory, &issued, &kept.certificate);
        kept.certificate
    });
    let terms = r#"{"nodes": "accept", "clients": "require"}"#;
    std::fs::write(nodes.join("terms.json"), terms).unwrap();
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        config.tls_dir.clone_from(&nodes);
        config.client_tls_dir.clone_from(&clients);
    });
    let ring = ring.await;

    let plain = ring.get(0, "/kv/x").await;
    assert_eq!((plain.status, plain.code()), (400, "invalid_argument"));
    assert!(plain.body.to_string().contains("https://"), "{plain:?}");

    let addresses = ring.addresses(0);
    let over_http = believe(&known, addresses.http).await.unwrap();
    let request = http::Request::get("/kv/x").body(Body::empty()).unwrap();
    assert_eq!(over_http.oneshot(request).await.unwrap().status(), 404);
    let grpc = believe(&known, addresses.grpc).await.unwrap();
    let mut key_value = KeyValueClient::new(grpc);
    let key = GetRequest {
        key: "x".into(),
        ..GetRequest::default()
    };
    let absent = key_value.get(key).await.unwrap_err();
    assert_eq!(absent.code(), Code::NotFound);
    let mistaken = believe(&between_nodes, addresses.grpc).await;
    assert!(mistaken.is_err(), "that is for nodes");

    let (company, kept) = Authority::make("renewed", ALWAYS).unwrap();
    let renewed = issue(&company, "annulus://c/node/node-0");
    write(&clients, &renewed, &kept.certificate);
    until(async || believe(&kept.certificate, addresses.grpc).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_for_clients_is_told_and_the_nodes_own_can_be_asked_for() {
    let [nodes, clients] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let give = |directory: &Path, until| {
        let issued = issue_for(
            &authority,
            "annulus://c/node/node-0",
            Lifetime { until, ..ALWAYS },
        );
        write(directory, &issued, &kept.certificate);
    };
    give(nodes.path(), ALWAYS.until);
    give(clients.path(), Duration::from_secs(1));
    let terms = r#"{"nodes": "accept", "clients": "accept"}"#;
    std::fs::write(nodes.path().join("terms.json"), terms).unwrap();
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        nodes.path().clone_into(&mut config.tls_dir);
        clients.path().clone_into(&mut config.client_tls_dir);
    });
    let ring = ring.await;
    let expired = async || {
        let status = ring.admin(0).await.get_status(GetStatusRequest {}).await;
        status.unwrap().into_inner().certificate_expired
    };
    assert_eq!(expired().await, "the certificate for clients has expired");
    let shown = ring.get(0, "/v1/cluster").await.body;
    assert_eq!(shown["problems"][0]["id"], "AnnulusCertificateEnds");

    let address = ring.addresses(0).grpc;
    assert!(believe(&kept.certificate, address).await.is_err());
    let own = Target {
        address: address.to_string(),
        host: Some(SITE_HOST.to_owned()),
        identity: None,
    };
    let dialer = Dialer::trusting(kept.certificate.as_bytes()).unwrap();
    dialer.dial(&own).await.unwrap();

    give(clients.path(), ALWAYS.until);
    until(async || expired().await.is_empty()).await;
}

//! Tests of certificates with real connections on loopback.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::version::TLS12;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A period that includes the present for a long time to come.
const ALWAYS: Lifetime = Lifetime {
    from: Duration::ZERO,
    until: Duration::from_secs(4_000_000_000),
};

const OVER: Lifetime = Lifetime {
    from: Duration::ZERO,
    until: SECOND,
};

/// An authority, and its certificate.
struct Signer(Authority, String);

impl Signer {
    fn new() -> Self {
        let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
        Self(authority, kept.certificate)
    }

    fn pem(&self, identity: &str, lifetime: Lifetime) -> Pem {
        let subject = Subject {
            identity: Identity::parse(identity).unwrap(),
            hosts: vec!["127.0.0.1".to_owned()],
        };
        let issued = self.0.issue(&subject, lifetime).unwrap();
        Pem {
            certificate: issued.certificate.into_bytes(),
            key: issued.key.into_bytes(),
            authorities: self.1.clone().into_bytes(),
        }
    }

    fn credentials(&self, identity: &str, lifetime: Lifetime) -> Credentials {
        Credentials::read(&self.pem(identity, lifetime)).unwrap()
    }
}

const SERVER: &str = "annulus://c/node/server";
const CLIENT: &str = "annulus://c/node/client";

/// Connects a client to a server. Returns the client's identity as the server sees it, if each accepts the other's
/// certificate.
async fn meet(server: &Credentials, client: &Credentials, wanted: &str) -> Result<String, String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let target = Target {
        address: listener.local_addr().unwrap().to_string(),
        host: None,
        identity: Identity::parse(wanted),
    };
    let taking = async {
        let (stream, _) = listener.accept().await.unwrap();
        let (mut stream, caller) = server
            .acceptor()
            .accept(stream)
            .await
            .map_err(|it| it.to_string())?;
        stream.write_all(b"!").await.map_err(|it| it.to_string())?;
        stream.flush().await.map_err(|it| it.to_string())?;
        Ok(caller.map_or_else(String::new, |it| it.identity.to_string()))
    };
    let calling = async {
        let stream = client.dialer().dial(&target).await;
        let mut stream = stream.map_err(|it| it.to_string())?;
        // A client learns only by reading that the server refused its certificate.
        stream.read_u8().await.map_err(|it| it.to_string())
    };
    let (taken, called): (Result<String, String>, Result<u8, String>) =
        tokio::join!(taking, calling);
    match (taken, called) {
        (Ok(caller), Ok(_)) => Ok(caller),
        // The side that refuses knows the reason; the other side may not.
        (taken, called) => Err(format!("{taken:?} {called:?}")),
    }
}

#[tokio::test]
async fn each_side_knows_who_the_other_is() {
    let signer = Signer::new();
    let server = signer.credentials(SERVER, ALWAYS);
    let client = signer.credentials(CLIENT, ALWAYS);
    assert_eq!(meet(&server, &client, SERVER).await.as_deref(), Ok(CLIENT));
}

#[tokio::test]
async fn clients_may_speak_an_older_tls_and_nodes_may_not() {
    let pem = Signer::new().pem(SERVER, ALWAYS);
    let server = Credentials::read(&pem).unwrap();
    let authorities = credentials::authorities(&pem.authorities).unwrap();
    let older = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&TLS12])
        .unwrap()
        .with_root_certificates(authorities)
        .with_no_client_auth();
    let connector = TlsConnector::from(Arc::new(older));
    for (acceptor, is_taken) in [(server.acceptor(), true), (server.node_acceptor(), false)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let taking = async {
            let (stream, _) = listener.accept().await.unwrap();
            acceptor.accept(stream).await.is_ok()
        };
        let calling = async {
            let stream = TcpStream::connect(address).await.unwrap();
            let name = ServerName::try_from("127.0.0.1").unwrap();
            let called = connector.connect(name, stream).await;
            called.map(drop).map_err(|error| error.to_string())
        };
        let (taken, called) = tokio::join!(taking, calling);
        assert_eq!((taken, called.is_ok()), (is_taken, is_taken));
        let why = called.err();
        assert!(
            why.as_ref()
                .is_none_or(|why| why.contains("ProtocolVersion")),
            "{why:?}"
        );
    }
}

#[tokio::test]
async fn who_is_somebody_else_or_out_of_date_is_refused_on_either_side() {
    let (signer, other) = (Signer::new(), Signer::new());
    let server = signer.credentials(SERVER, ALWAYS);
    let client = signer.credentials(CLIENT, ALWAYS);
    let refused = async |server: &Credentials, client: &Credentials, why: &str| {
        let refusal = meet(server, client, SERVER).await.unwrap_err();
        assert!(refusal.to_lowercase().contains(why), "{why}: {refusal}");
    };
    let elsewhere = signer.credentials("annulus://d/node/server", ALWAYS);
    refused(&elsewhere, &client, "annulus://d/node/server").await;
    refused(&signer.credentials(SERVER, OVER), &client, "expired").await;
    refused(&server, &signer.credentials(CLIENT, OVER), "expired").await;
    refused(&other.credentials(SERVER, ALWAYS), &client, "badsignature").await;
    refused(&server, &other.credentials(CLIENT, ALWAYS), "badsignature").await;
}

#[test]
fn who_comes_back_with_an_expired_certificate_is_trusted_as_long_as_its_authority_is() {
    let (signer, other) = (Signer::new(), Signer::new());
    let shown = signer.pem(CLIENT, OVER).certificate;
    let chain = credentials::Chain::read(&shown).unwrap();
    let caller = Caller::of(chain, UnixTime::now()).unwrap();
    assert!(signer.credentials(SERVER, ALWAYS).trusts(&caller));
    assert!(!other.credentials(SERVER, ALWAYS).trusts(&caller));
}

#[test]
fn files_count_however_an_editor_has_saved_them() {
    let (signer, other) = (Signer::new(), Signer::new());
    let pem = signer.pem(SERVER, ALWAYS);
    let marked = |file: &[u8]| {
        format!(
            "\u{feff}{}",
            str::from_utf8(file).unwrap().replace('\n', "\r\n")
        )
    };
    let wide = marked(&pem.key);
    let saved = Pem {
        certificate: marked(&pem.certificate).into(),
        key: wide.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        authorities: (marked(&pem.authorities) + &marked(other.1.as_bytes())).into(),
    };
    let chain = credentials::Chain::read(&other.pem(CLIENT, ALWAYS).certificate).unwrap();
    let caller = Caller::of(chain, UnixTime::now()).unwrap();
    assert!(Credentials::read(&saved).unwrap().trusts(&caller));
}

#[tokio::test]
async fn who_does_not_speak_tls_is_told_from_who_is_not_believed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let target = Target {
        address: listener.local_addr().unwrap().to_string(),
        host: None,
        identity: None,
    };
    let answering = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let answer = b"HTTP/1.1 400 Bad Request\r\n\r\n";
        stream.write_all(answer).await.unwrap();
        stream
    };
    let dialer = Dialer::trusting(Signer::new().1.as_bytes()).unwrap();
    let (told, _open) = tokio::join!(dialer.dial(&target), answering);
    assert_eq!(told.unwrap_err().to_string(), "TLS is not spoken there");
}

#[tokio::test]
async fn an_authority_that_was_kept_signs_as_before() {
    let (_, kept) = Authority::make("test", ALWAYS).unwrap();
    let again = Authority::read("test", &kept.key).unwrap();
    let damaged = Authority::read("test", &kept.key.replace("\n-----END", "\n\n-----END"));
    let (refusal, line) = (damaged.err().unwrap(), kept.key.lines().nth(1).unwrap());
    assert!(!refusal.to_string().contains(line), "{refusal}");
    let signer = Signer(again, kept.certificate);
    let server = signer.credentials(SERVER, ALWAYS);
    let client = signer.credentials(CLIENT, ALWAYS);
    assert_eq!(meet(&server, &client, SERVER).await.as_deref(), Ok(CLIENT));
}

fn write(directory: &Path, pem: &Pem) {
    std::fs::write(directory.join("tls.crt"), &pem.certificate).unwrap();
    std::fs::write(directory.join("tls.key"), &pem.key).unwrap();
    std::fs::write(directory.join("ca.crt"), &pem.authorities).unwrap();
}

#[tokio::test]
async fn files_that_change_count_once_they_fit() {
    let (signer, directory) = (Signer::new(), tempfile::tempdir().unwrap());
    let directory = directory.path();
    write(directory, &signer.pem(SERVER, ALWAYS));
    let certificates = Certificates::open(directory).await.unwrap();
    let first = certificates.held();
    assert!(!certificates.refresh().await.unwrap(), "nothing is new");

    let next = signer.pem(SERVER, ALWAYS);
    std::fs::write(directory.join("tls.key"), &next.key).unwrap();
    let refusal = certificates.refresh().await.unwrap_err().to_string();
    assert!(refusal.contains("tls.crt"), "{refusal}");
    assert!(std::sync::Arc::ptr_eq(&certificates.held(), &first));

    write(directory, &next);
    std::fs::write(
        directory.join("terms.json"),
        r#"{"nodes": "speak", "issue": "2"}"#,
    )
    .unwrap();
    assert!(certificates.refresh().await.unwrap());
    let held = certificates.held();
    assert_eq!(held.terms.nodes, Stage::Speak);
    assert_eq!(held.terms.issue, "2");
    certificates.until(|held| held.terms.issue == "2").await;
}

#[tokio::test]
async fn terms_that_are_emptied_misspelt_or_removed_let_no_stranger_in() {
    let (signer, directory) = (Signer::new(), tempfile::tempdir().unwrap());
    let (directory, terms) = (directory.path(), directory.path().join("terms.json"));
    write(directory, &signer.pem(SERVER, ALWAYS));
    std::fs::write(&terms, r#"{"clients": "known"}"#).unwrap();
    let certificates = Certificates::open(directory).await.unwrap();

    std::fs::write(&terms, "").unwrap();
    assert!(certificates.refresh().await.is_err());
    assert!(Certificates::open(directory).await.is_err());
    std::fs::write(&terms, r#"{"client": "known"}"#).unwrap();
    assert!(certificates.refresh().await.is_err());
    std::fs::remove_file(&terms).unwrap();
    let refusal = certificates.refresh().await.unwrap_err().to_string();
    assert!(refusal.contains("terms.json"), "{refusal}");
    assert_eq!(certificates.held().terms.clients, crate::Clients::Known);
    std::fs::write(&terms, r#"{"clients": "accept"}"#).unwrap();
    assert!(certificates.refresh().await.unwrap());
}

#[tokio::test]
async fn what_nobody_would_believe_replaces_nothing_that_counts() {
    let (signer, directory) = (Signer::new(), tempfile::tempdir().unwrap());
    let directory = directory.path();
    write(directory, &signer.pem(SERVER, ALWAYS));
    let certificates = Certificates::open(directory).await.unwrap();
    let first = certificates.held();
    let of_another_authority = Pem {
        authorities: signer.1.clone().into_bytes(),
        ..Signer::new().pem(SERVER, ALWAYS)
    };
    for (wrong, why) in [
        (signer.pem(SERVER, OVER), "out of date"),
        (of_another_authority, "no CA in ca.crt"),
        (signer.pem(CLIENT, ALWAYS), CLIENT),
        (signer.pem("annulus://d/node/server", ALWAYS), "://d/"),
    ] {
        write(directory, &wrong);
        let refusal = certificates.refresh().await.unwrap_err().to_string();
        assert!(refusal.contains(why), "{why}: {refusal}");
        assert!(std::sync::Arc::ptr_eq(&certificates.held(), &first));
    }
    write(directory, &signer.pem(SERVER, ALWAYS));
    assert!(certificates.refresh().await.unwrap());
}

#[tokio::test]
async fn a_certificate_for_servers_only_does_not_replace_that_of_a_node() {
    let (signer, directory) = (Signer::new(), tempfile::tempdir().unwrap());
    let directory = directory.path();
    write(directory, &signer.pem(SERVER, ALWAYS));
    let certificates = Certificates::open(directory).await.unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::default();
    params.subject_alt_names = vec![rcgen::SanType::URI(SERVER.try_into().unwrap())];
    params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
    let certificate = params.self_signed(&key).unwrap().pem().into_bytes();
    let for_servers = Pem {
        authorities: certificate.clone(),
        certificate,
        key: key.serialize_pem().into_bytes(),
    };
    write(directory, &for_servers);
    let refusal = certificates.refresh().await.unwrap_err().to_string();
    assert!(refusal.contains("clientAuth"), "{refusal}");
}

#[tokio::test]
async fn what_is_out_of_date_is_replaced_by_anything() {
    let (signer, directory) = (Signer::new(), tempfile::tempdir().unwrap());
    let directory = directory.path();
    write(directory, &signer.pem(SERVER, OVER));
    let certificates = Certificates::open(directory).await.unwrap();
    assert_eq!(certificates.ends(), Some(SECOND));
    write(directory, &signer.pem(SERVER, OVER));
    assert!(certificates.refresh().await.unwrap());
    write(directory, &signer.pem(SERVER, ALWAYS));
    assert!(certificates.refresh().await.unwrap());
    assert_eq!(certificates.ends(), Some(ALWAYS.until));
}

#[tokio::test]
async fn what_is_no_certificate_of_a_node_is_refused_with_the_file() {
    let (signer, directory) = (Signer::new(), tempfile::tempdir().unwrap());
    let directory = directory.path();
    let refusal = async || Certificates::open(directory).await.unwrap_err().to_string();
    assert!(refusal().await.contains("tls.crt"));
    write(directory, &signer.pem("annulus://c/operator", ALWAYS));
    assert!(refusal().await.contains("of no node"));
    let mut pem = signer.pem(SERVER, ALWAYS);
    pem.authorities.clear();
    write(directory, &pem);
    assert!(refusal().await.contains("ca.crt"));
}

/// The parser quotes the line, as decimal bytes. The refusal goes into logs, and into a status that needs no login.
#[tokio::test]
async fn a_key_without_line_breaks_is_refused_without_being_shown() {
    let (signer, directory) = (Signer::new(), tempfile::tempdir().unwrap());
    let mut pem = signer.pem(SERVER, ALWAYS);
    pem.key.retain(|byte| *byte != b'\n');
    let mut both = pem.clone();
    both.certificate.extend(&pem.key);
    for pem in [pem, both] {
        write(directory.path(), &pem);
        let refusal = Certificates::open(directory.path()).await.unwrap_err();
        let refusal = refusal.to_string();
        assert!(!refusal.contains(char::is_numeric), "{refusal}");
    }
}

#[tokio::test]
async fn a_user_can_not_resume_a_session_after_the_certificate_has_expired() {
    let signer = Signer::new();
    let server = signer.credentials(SERVER, ALWAYS);
    let until = Duration::from_secs(UnixTime::now().as_secs() + 3);
    let user = signer.credentials("annulus://c/user/cart/1", Lifetime { until, ..ALWAYS });
    let refused = async {
        let mut pace = tokio::time::interval(SECOND / 10);
        while meet(&server, &user, SERVER).await.is_ok() {
            pace.tick().await;
        }
        assert!(UnixTime::now().as_secs() > until.as_secs(), "too early");
    };
    let refused = tokio::time::timeout(20 * SECOND, refused).await;
    refused.expect("the session ends with the certificate");
}

#[test]
fn keys_are_on_the_curve_that_all_clients_accept() {
    let (_, authority) = Authority::make("test", ALWAYS).unwrap();
    let issued = Signer::new().pem(SERVER, ALWAYS).key;
    for key in [authority.key, String::from_utf8(issued).unwrap()] {
        let key = rcgen::KeyPair::from_pem(&key).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}

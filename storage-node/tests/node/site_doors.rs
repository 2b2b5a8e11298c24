//! What a site refuses: other sites where they don't belong, and clients while it joins or where it is not the home.

use std::net::SocketAddr;

use annulus_cluster::site_notes::Home;
use annulus_node::config::EngineKind;
use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_proto::admin::v1::copies_client::CopiesClient;
use annulus_proto::admin::v1::{GetStatusRequest, InstallPlacementRequest, ReadSumsRequest};
use annulus_proto::site::v1::sites_client::SitesClient;
use annulus_proto::site::v1::{CompareRequest, Record, RecordDigest, ShareRequest, SharedKeyspace};
use annulus_tls::{Authority, Dialer, Identity, SITE_HOST, Subject};
use serde_json::json;
use tonic::Code;

use crate::anti_entropy::metrics;
use crate::cluster::{Cluster, SOON, until, until_within};
use crate::encrypted::{ALWAYS, dial, dialer, is_let_in, write};
use crate::plain_http;
use crate::sites::{Two, name_an_absent_site};

/// Returns whether the admin port looks at a placement from this caller, and finds that it is empty.
async fn may_install(dialer: &Dialer, address: SocketAddr) -> bool {
    let Ok(admin) = dial(dialer, address).await else {
        return false;
    };
    let placement = InstallPlacementRequest::default();
    let refused = AdminClient::new(admin).install_placement(placement).await;
    refused.unwrap_err().code() == Code::InvalidArgument
}

#[tokio::test(flavor = "multi_thread")]
async fn the_certificate_of_a_site_opens_shared_keyspaces_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let signers = ["fra", "ams"].map(|name| Authority::make(name, ALWAYS).unwrap());
    for (own, (authority, kept)) in signers.iter().enumerate() {
        let certificates = dir.path().join(own.to_string());
        std::fs::create_dir(&certificates).unwrap();
        let identity = format!("annulus://c-{own}/node/node-0");
        let subject = Subject {
            identity: Identity::parse(&identity).unwrap(),
            hosts: vec!["127.0.0.1".to_owned(), SITE_HOST.to_owned()],
        };
        let issued = authority.issue(&subject, ALWAYS).unwrap();
        write(&certificates, &issued, &kept.certificate);
        let others = &signers[1 - own].1.certificate;
        std::fs::write(certificates.join("sites.crt"), others).unwrap();
        let terms = r#"{"nodes": "accept", "clients": "accept"}"#;
        std::fs::write(certificates.join("terms.json"), terms).unwrap();
    }
    let two = Two::start(1, |own, config| {
        config.tls_dir = dir.path().join(own.to_string());
        config.sites.keyspaces = ["data".to_owned()].into();
    });
    let two = two.await;
    two.put(0, 0, "k", &json!(1)).await;
    two.until_has(1, "k", &json!(1)).await;
    let stranger = two.wires[1].address;
    let plain = plain_http::get(format!("http://{stranger}/")).await;
    assert!(plain.is_err(), "nobody is answered without a certificate");

    let (ams, fra) = (&signers[1].0, &signers[0].1.certificate);
    let (ams, at) = (
        dialer(ams, fra, "annulus://c-1/node/node-0"),
        two.clusters[0].addresses(0),
    );
    assert!(!is_let_in(&ams, at.peer).await);
    assert!(!may_install(&ams, at.admin).await);
    let own = |identity| dialer(&signers[0].0, fra, identity);
    assert!(is_let_in(&own("annulus://c-0/node/node-0"), at.peer).await);
    assert!(may_install(&own("annulus://c-0/operator"), at.admin).await);
    let mut door = SitesClient::new(dial(&ams, two.wires[0].address).await.unwrap());
    let keyspaces = [("data", "lww"), ("kv", "siblings")].map(|(name, conflict)| SharedKeyspace {
        incarnation: bytes::Bytes::new(),
        name: name.to_owned(),
        conflict: conflict.to_owned(),
    });
    let from = |site: &str| ShareRequest {
        from: site.to_owned(),
        to: "fra".to_owned(),
        keyspaces: keyspaces.to_vec(),
        ..ShareRequest::default()
    };
    assert_eq!(
        door.share(from("ams")).await.unwrap().into_inner().refused,
        [1]
    );
    let has_left = door.share(from("zrh")).await.unwrap_err();
    assert_eq!(has_left.code(), Code::PermissionDenied);
    let local = CompareRequest {
        is_routine: false,
        from: "ams".to_owned(),
        to: "fra".to_owned(),
        within_ms: 5_000,
        records: vec![RecordDigest {
            record: Some(Record {
                keyspace: "kv".to_owned(),
                conflict: "siblings".to_owned(),
                key: "k".into(),
            }),
            digest: 0,
        }],
    };
    let told = door.compare(local).await.unwrap().into_inner();
    assert!(
        told.absent.is_empty(),
        "it tells of keys that are not shared"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn authorities_of_other_sites_that_are_unusable_count_as_a_refused_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("fra", ALWAYS).unwrap();
    let subject = Subject {
        identity: Identity::parse("annulus://c-0/node/node-0").unwrap(),
        hosts: vec!["127.0.0.1".to_owned(), SITE_HOST.to_owned()],
    };
    let issued = authority.issue(&subject, ALWAYS).unwrap();
    write(dir.path(), &issued, &kept.certificate);
    let of_sites = dir.path().join("sites.crt");
    std::fs::write(&of_sites, &kept.certificate).unwrap();
    let terms = r#"{"nodes": "accept", "clients": "accept"}"#;
    std::fs::write(dir.path().join("terms.json"), terms).unwrap();
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        name_an_absent_site(config);
        config.tls_dir = dir.path().into();
    });
    let ring = ring.await;
    let refuses = async |count: u32| {
        let line = format!("annulus_node_certificates_refused {count}");
        metrics(&ring, 0).await.contains(&line)
    };
    assert!(refuses(0).await);
    std::fs::write(&of_sites, "").unwrap();
    until(async || refuses(1).await).await;
    let status = ring.admin(0).await.get_status(GetStatusRequest {}).await;
    let why = status.unwrap().into_inner().certificate_refused;
    assert!(why.contains("sites.crt"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_with_a_home_is_served_there_and_other_sites_say_where() {
    let two = Two::start(1, |_, config| {
        let (site, address) = ("fra".to_owned(), "orders.fra.example:9600".to_owned());
        config.sites.homes = [("locks".to_owned(), Home { site, address })].into();
    });
    let [fra, ams] = &two.await.clusters;
    let (rules, value) = (r#"{"conflict": "strong"}"#, r#"{"value": 1}"#);
    let lock = "/v1/keyspaces/locks/data/leader";
    for site in [fra, ams] {
        until(async || {
            site.send(0, "PUT", "/v1/keyspaces/locks", rules)
                .await
                .status
                < 300
        })
        .await;
    }
    until(async || fra.send(0, "PUT", lock, value).await.status == 200).await;
    for answer in [
        ams.send(0, "PUT", lock, value).await,
        ams.get(0, lock).await,
    ] {
        assert_eq!((answer.status, answer.code()), (421, "elsewhere"));
        assert_eq!(answer.body["error"]["outcome"], "rejected");
        assert!(answer.body.to_string().contains("orders.fra.example:9600"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_that_joins_says_which_keyspace_it_waits_for() {
    let two = Two::start(1, |own, config| {
        config.sites.join = own == 1;
        config.sites.keyspaces.insert("orders".to_owned());
        config.sites.compare_interval = std::time::Duration::from_secs(1);
        if own == 0 {
            let orders = serde_json::from_value(json!({"conflict": "lww"})).unwrap();
            config.keyspaces.insert("orders".to_owned(), orders);
        }
    });
    let [fra, ams] = &two.await.clusters;
    let order = "/v1/keyspaces/orders/data/first";
    until(async || fra.send(0, "PUT", order, r#"{"value": 1}"#).await.status == 200).await;
    until(async || {
        let answer = ams.get(0, "/v1/data/any").await;
        assert_eq!((answer.status, answer.code()), (503, "unavailable"));
        answer.body.to_string().contains("create it here")
    })
    .await;
    let made = ams.send(0, "PUT", "/v1/keyspaces/orders", r#"{"conflict": "lww"}"#);
    assert!(made.await.status < 300);
    until_within(2 * SOON, async || {
        let status = ams.get(0, order).await.status;
        assert_ne!(status, 404);
        status == 200
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_that_joins_does_not_open_without_a_keyspace_that_the_other_does_not_share() {
    let two = Two::start(1, |own, config| {
        config.sites.join = own == 1;
        if own == 0 {
            config.sites.keyspaces.remove("data");
        }
    });
    let [_, ams] = &two.await.clusters;
    until(async || {
        let answer = ams.get(0, "/v1/data/any").await;
        assert_eq!(answer.status, 503);
        answer.body.to_string().contains("does not share keyspace")
    })
    .await;
    let copies = CopiesClient::connect(format!("http://{}", ams.addresses(0).admin));
    let sums = copies
        .await
        .unwrap()
        .read_sums(ReadSumsRequest::default())
        .await;
    assert!(sums.unwrap_err().message().contains("joining"));
    let tells = async || {
        ams.get(0, "/v1/cluster")
            .await
            .body
            .to_string()
            .contains("AnnulusSiteJoining")
    };
    until(tells).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_tells_of_a_site_that_refuses_a_keyspace_or_is_not_reached() {
    let two = Two::start(1, |own, config| {
        config.sites.compare_interval = std::time::Duration::from_secs(1);
        if own == 1 {
            config.sites.keyspaces.remove("data");
        }
    });
    let two = two.await;
    let tells = async |text: &str| {
        let state = two.clusters[0].get(0, "/v1/cluster").await;
        state.body["problems"].to_string().contains(text)
    };
    until(async || tells("site ams does not take all shared keyspaces").await).await;
    two.cut(true);
    until(async || tells("site ams is not reached").await).await;
}

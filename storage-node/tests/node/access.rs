//! Nodes that authenticate clients.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use annulus_cluster::access::TestIssuer;
use annulus_node::config::EngineKind;
use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_proto::admin::v1::copies_client::CopiesClient;
use annulus_proto::admin::v1::{
    Access, GetStatusRequest, Grant, InstallAccessRequest, ListDigestsRequest, ReadSumsRequest,
    User,
};
use annulus_proto::kv::v1 as pb;
use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use annulus_proto::kv::v1::keyspaces_client::KeyspacesClient;
use annulus_proto::kv::v1::ring_client::RingClient;
use annulus_proto::kv::v1::types_client::TypesClient;
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_tls::{Authority, Issued};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tower::ServiceExt as _;

use crate::cluster::{Cluster, SOON, until};
use crate::encrypted::{ALWAYS, believe, dial, dialer, issue, operator, write};

/// HTTP credentials of the user `cart` with the password `secret`.
const LOGIN: &str = "Basic Y2FydDpzZWNyZXQ=";

/// HTTP credentials of the user `shop` with the same password.
const SHOP: &str = "Basic c2hvcDpzZWNyZXQ=";

/// Time for which nodes count requests before they call a key hot.
const HOT_FOR: Duration = Duration::from_secs(10);

/// Returns access rules by which the user `cart` may read in keyspace `kv`.
pub(crate) fn access() -> InstallAccessRequest {
    let user = User {
        name: "cart".to_owned(),
        passwords: vec![blake3::hash(b"secret").as_bytes().to_vec().into()],
        grants: vec![Grant {
            keyspaces: vec!["kv".to_owned()],
            read: true,
            write: false,
        }],
        token_subjects: vec!["account".to_owned()],
        certificates: vec!["1".to_owned()],
    };
    InstallAccessRequest {
        access: Some(Access {
            issue: "1".to_owned(),
            users: vec![user],
            token_issuer: None,
        }),
    }
}

async fn status(channel: &Channel, method: &str, path: &str, login: &str) -> u16 {
    let request = http::Request::builder().method(method).uri(path);
    let mut request = request.body(Body::empty()).unwrap();
    if !login.is_empty() {
        request
            .headers_mut()
            .insert("authorization", login.parse().unwrap());
    }
    let answer = channel.clone().oneshot(request).await.unwrap();
    answer.status().as_u16()
}

/// Returns a request with these credentials.
pub(crate) fn asked<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    let login = LOGIN.parse().unwrap();
    request.metadata_mut().insert("authorization", login);
    request
}

/// Checks that users see only the keyspaces that they may read, and can't change any.
async fn show_what_may_be_read(grpc: Channel) {
    let mut keyspaces = KeyspacesClient::new(grpc);
    let unknown = keyspaces
        .list_keyspaces(pb::ListKeyspacesRequest::default())
        .await;
    assert_eq!(unknown.unwrap_err().code(), Code::Unauthenticated);
    let listed = asked(pb::ListKeyspacesRequest::default());
    let listed = keyspaces.list_keyspaces(listed).await.unwrap().into_inner();
    let names = listed.keyspaces.into_iter().map(|keyspace| keyspace.name);
    assert_eq!(names.collect::<Vec<_>>(), ["kv"]);
    let delete = asked(pb::DeleteKeyspaceRequest {
        name: "kv".to_owned(),
        ..pb::DeleteKeyspaceRequest::default()
    });
    let refusal = keyspaces.delete_keyspace(delete).await.unwrap_err();
    assert_eq!(refusal.code(), Code::PermissionDenied);
}

/// Starts a node that authenticates clients and has these certificates.
pub(crate) async fn guarded(dir: &Path, authority: &Authority, kept: &Issued) -> Cluster {
    let own = issue(authority, "annulus://c/node/node-0");
    write(dir, &own, &kept.certificate);
    let terms = r#"{"nodes": "accept", "clients": "known"}"#;
    std::fs::write(dir.join("terms.json"), terms).unwrap();
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        dir.clone_into(&mut config.tls_dir);
    });
    ring.await
}

/// Starts a node that knows the user of [`access`]. Returns it, its authority's certificate, and the operator's client.
pub(crate) async fn with_a_user(dir: &Path) -> (Cluster, Issued, AdminClient<Channel>) {
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let ring = guarded(dir, &authority, &kept).await;
    let mut operator = operator(&authority, &kept.certificate, ring.addresses(0).admin).await;
    operator.install_access(access()).await.unwrap();
    (ring, kept, operator)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_users_starts_open_only_if_its_terms_say_so() {
    let dir = tempfile::tempdir().unwrap();
    let (mut ring, ..) = with_a_user(dir.path()).await;
    ring.stop(0).await;
    let terms = dir.path().join("terms.json");
    std::fs::write(&terms, r#"{"nodes": "accept", "client": "known"}"#).unwrap();
    for _ in 0..2 {
        let refusal = ring.start_again(0).await.unwrap_err().to_string();
        assert!(refusal.contains(r#""clients": "known""#), "{refusal}");
        let _ = std::fs::remove_file(&terms); // the second start has no file
    }
    std::fs::write(&terms, r#"{"nodes": "accept", "clients": "accept"}"#).unwrap();
    ring.restart(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_is_no_user_any_more_is_told_no_more() {
    let dir = tempfile::tempdir().unwrap();
    let (ring, kept, mut operator) = with_a_user(dir.path()).await;
    let addresses = ring.addresses(0);
    let over_http = believe(&kept.certificate, addresses.http).await.unwrap();
    let watching = http::Request::get("/v1/cluster/events").header("authorization", LOGIN);
    let watching = watching.body(Body::empty()).unwrap();
    let answer = over_http.oneshot(watching).await.unwrap();
    assert_eq!(answer.status(), 200);
    let mut told = answer.into_body();
    told.frame().await.unwrap().unwrap();

    let mut others = access();
    let user = &mut others.access.as_mut().unwrap().users[0];
    "shop".clone_into(&mut user.name);
    user.grants[0].write = true;
    operator.install_access(others).await.unwrap();
    let mut put = Request::new(pb::PutRequest {
        key: "news".into(),
        ..pb::PutRequest::default()
    });
    put.metadata_mut()
        .insert("authorization", SHOP.parse().unwrap());
    let grpc = believe(&kept.certificate, addresses.grpc).await.unwrap();
    KeyValueClient::new(grpc).put(put).await.unwrap();
    let ending = async { while told.frame().await.is_some() {} };
    let ended = tokio::time::timeout(SOON, ending).await;
    ended.expect("the stream ends with the next change");
}

#[tokio::test(flavor = "multi_thread")]
async fn who_became_a_user_while_a_node_was_away_is_told_to_try_again() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let mut ring = guarded(dir.path(), &authority, &kept).await;
    let addresses = ring.addresses(0);
    let mut before = operator(&authority, &kept.certificate, addresses.admin).await;
    before.install_access(access()).await.unwrap();
    drop(before);
    ring.stop(0).await;
    ring.restart(0).await;

    let over_http = believe(&kept.certificate, addresses.http).await.unwrap();
    let look = async |login| status(&over_http, "GET", "/v1/keyspaces/kv", login).await;
    assert_eq!(look(LOGIN).await, 200, "users are kept");
    assert_eq!((look(SHOP).await, look("").await), (503, 401));
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    operator.install_access(access()).await.unwrap();
    assert_eq!(look(SHOP).await, 401, "nothing was missed");
}

#[tokio::test(flavor = "multi_thread")]
async fn users_may_do_what_they_are_granted_whichever_way_they_ask() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let ring = guarded(dir.path(), &authority, &kept).await;
    let addresses = ring.addresses(0);
    let over_http = believe(&kept.certificate, addresses.http).await.unwrap();
    let early = status(&over_http, "GET", "/kv/x", LOGIN).await;
    assert_eq!(early, 503, "the node knows no users yet");

    let refusal = ring.admin(0).await.install_access(access()).await;
    assert_eq!(refusal.unwrap_err().code(), Code::PermissionDenied);
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    operator.install_access(access()).await.unwrap();
    let told = operator.get_status(GetStatusRequest {}).await.unwrap();
    assert_eq!(told.into_inner().access, "1");

    for (method, path, login, expected) in [
        ("GET", "/kv/x", "", 401),
        ("GET", "/kv/x", LOGIN, 404),
        ("DELETE", "/kv/x", LOGIN, 403),
        ("GET", "/v1/data/x", LOGIN, 403),
        ("GET", "/v1/keyspaces/data/keys", LOGIN, 403),
        ("GET", "/v1/keyspaces/nosuch/kv/x", LOGIN, 403),
        ("GET", "/v1/keyspaces", "", 401),
        ("GET", "/v1/keyspaces/kv", LOGIN, 200),
        ("GET", "/v1/keyspaces/data", LOGIN, 403),
        ("DELETE", "/v1/keyspaces/kv", LOGIN, 403),
        ("GET", "/v1/cluster", "", 401),
        ("GET", "/v1/cluster", LOGIN, 200),
        ("GET", "/v1/ring?keyspace=data&key=x", LOGIN, 403),
        ("GET", "/v1/copies?keyspace=kv&key=x", "", 401),
        ("GET", "/v1/copies?keyspace=kv&key=x", LOGIN, 200),
        ("GET", "/v1/copies?keyspace=data&key=x", LOGIN, 403),
        ("GET", "/console/", "", 200),
    ] {
        let status = status(&over_http, method, path, login).await;
        assert_eq!(status, expected, "{method} {path}");
    }

    let admin = believe(&kept.certificate, addresses.admin).await.unwrap();
    let all_keys = asked(ReadSumsRequest::default());
    let refusal = CopiesClient::new(admin).read_sums(all_keys).await;
    assert_eq!(refusal.unwrap_err().code(), Code::PermissionDenied);

    let grpc = believe(&kept.certificate, addresses.grpc).await.unwrap();
    let mut placement = RingClient::new(grpc.clone());
    let unknown = placement.get_ring(pb::GetRingRequest::default()).await;
    assert_eq!(unknown.unwrap_err().code(), Code::Unauthenticated);
    let known = asked(pb::GetRingRequest::default());
    placement.get_ring(known).await.unwrap();
    show_what_may_be_read(grpc.clone()).await;

    let key = || "x".into();
    let get = pb::batch_request::Request::Get(pb::GetRequest {
        key: key(),
        ..pb::GetRequest::default()
    });
    let put = pb::batch_request::Request::Put(pb::PutRequest {
        key: key(),
        ..pb::PutRequest::default()
    });
    let requests = [(1, get), (2, put)].map(|(id, request)| pb::BatchRequest {
        id,
        request: Some(request),
        timeout_ms: 0,
        sent_ms: 0,
    });
    let mut key_value = KeyValueClient::new(grpc);
    let answers = key_value.batch(asked(stream::iter(requests))).await;
    let answers = answers.unwrap().into_inner().map(|answer| {
        let answer = answer.unwrap();
        let Some(pb::batch_response::Response::Error(error)) = answer.response else {
            panic!("{answer:?}");
        };
        (answer.id, error.code)
    });
    let mut answers: Vec<(u64, String)> = answers.collect().await;
    answers.sort();
    let expected = [(1, "not_found"), (2, "permission_denied")];
    assert_eq!(answers, expected.map(|(id, code)| (id, code.to_owned())));
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_of_strangers_are_refused_before_they_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let (ring, kept, _) = with_a_user(dir.path()).await;
    let addresses = ring.addresses(0);
    let grpc = believe(&kept.certificate, addresses.grpc).await.unwrap();
    for method in ["KeyValue/Put", "KeyValue/Batch", "Types/Update"] {
        let endless = stream::pending::<Result<Bytes, Infallible>>();
        let endless = Body::new(axum::body::Body::from_stream(endless));
        let call = http::Request::post(format!("/annulus.kv.v1.{method}"));
        let call = call.header("content-type", "application/grpc");
        let answer = grpc.clone().oneshot(call.body(endless).unwrap()).await;
        let status = Status::from_header_map(answer.unwrap().headers()).unwrap();
        assert_eq!(status.code(), Code::Unauthenticated, "{method}: {status}");
    }
}

/// Returns an update of the key `x` with this one step.
fn update(change: pb::step::Change) -> Request<pb::UpdateRequest> {
    asked(pb::UpdateRequest {
        steps: vec![pb::Step {
            key: "x".into(),
            change: Some(change),
            ..pb::Step::default()
        }],
        ..pb::UpdateRequest::default()
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn who_may_only_write_learns_no_value_by_changing_it() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let ring = guarded(dir.path(), &authority, &kept).await;
    let addresses = ring.addresses(0);
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    let grpc = believe(&kept.certificate, addresses.grpc).await.unwrap();
    let mut types = TypesClient::new(grpc);
    let over_http = believe(&kept.certificate, addresses.http).await.unwrap();
    for may_read in [true, false] {
        let mut granted = access();
        let grant = &mut granted.access.as_mut().unwrap().users[0].grants[0];
        grant.keyspaces = vec!["types".to_owned()];
        (grant.read, grant.write) = (may_read, true);
        operator.install_access(granted).await.unwrap();
        for change in [
            pb::step::Change::Add(pb::AddNumber { by: 0 }),
            pb::step::Change::Look(pb::LookAtKey::default()),
        ] {
            let updated = types.update(update(change)).await;
            let refused = updated.err().map(|refusal| refusal.code());
            let expected = (!may_read).then_some(Code::PermissionDenied);
            assert_eq!(refused, expected, "may read: {may_read}");
        }
        let deleted = status(&over_http, "DELETE", "/v1/types/x", LOGIN).await;
        assert_eq!(deleted, if may_read { 204 } else { 403 });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hot_keys_are_named_only_to_those_who_may_read_them() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let ring = guarded(dir.path(), &authority, &kept).await;
    let addresses = ring.addresses(0);
    let mut both = access();
    let users = &mut both.access.as_mut().unwrap().users;
    let mut shop = users[0].clone();
    "shop".clone_into(&mut shop.name);
    shop.token_subjects.clear();
    shop.grants[0].keyspaces = vec!["data".to_owned()];
    users.push(shop);
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    operator.install_access(both).await.unwrap();

    let over_http = believe(&kept.certificate, addresses.http).await.unwrap();
    let hot_keys = async |login| {
        let request = http::Request::get("/v1/hot-keys").header("authorization", login);
        let request = request.body(Body::empty()).unwrap();
        let answer = over_http.clone().oneshot(request).await.unwrap();
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        let told: serde_json::Value = serde_json::from_slice(&body).unwrap();
        told["hot_keys"].as_array().unwrap().clone()
    };
    let seen = async {
        while hot_keys(SHOP).await.is_empty() {
            for _ in 0..100 {
                assert_eq!(status(&over_http, "GET", "/v1/data/x", SHOP).await, 404);
            }
        }
    };
    let seen = tokio::time::timeout(3 * HOT_FOR, seen).await;
    seen.expect("the key is hot after the second window at the latest");
    assert_eq!(hot_keys(SHOP).await[0]["keyspace"], "data");
    assert_eq!(hot_keys(LOGIN).await, Vec::<serde_json::Value>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_port_lists_no_keys_to_strangers_once_clients_must_log_in() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let ring = guarded(dir.path(), &authority, &kept).await;
    let address = ring.addresses(0).admin;
    let mut operator = operator(&authority, &kept.certificate, address).await;
    operator.install_access(access()).await.unwrap();
    let digests = ListDigestsRequest::default();
    let mut admin = AdminClient::new(believe(&kept.certificate, address).await.unwrap());
    for request in [Request::new(digests), asked(digests)] {
        let refusal = admin.list_digests(request).await.unwrap_err();
        assert_eq!(refusal.code(), Code::PermissionDenied);
    }
    operator.list_digests(digests).await.unwrap();
}

/// Writes the audit log of this thread into a file, until the result is dropped.
pub(crate) fn hear_audit(log: &Path) -> (tracing::subscriber::DefaultGuard, tracing::Dispatch) {
    let lines = tracing_subscriber::fmt()
        .with_env_filter("audit=info")
        .with_ansi(false)
        .with_writer(std::fs::File::create(log).unwrap())
        .finish();
    // A second subscriber is needed: with only one, log lines that another test's thread reaches first would be
    // disabled for all threads.
    let another = tracing::Dispatch::new(tracing_subscriber::registry());
    (tracing::subscriber::set_default(lines), another)
}

/// Runs on one thread, together with the node, so that the client can hang up between two steps of the node.
#[tokio::test]
async fn who_hangs_up_after_asking_for_a_deletion_is_told_in_the_log() {
    const ORDERS: &str = "/v1/keyspaces/orders";
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let _heard = hear_audit(&log);
    let ring = Cluster::start(1, EngineKind::Memory).await;
    until(async || {
        ring.send(0, "PUT", ORDERS, "{}").await;
        ring.get(0, ORDERS).await.status == 200
    })
    .await;

    // The client stays a step longer each time, until the node has just begun.
    let request = format!("DELETE {ORDERS} HTTP/1.1\r\nhost: orders\r\n\r\n");
    let mut steps = 0;
    until(async || {
        steps += 1;
        let mut client = TcpStream::connect(ring.addresses(0).http).await.unwrap();
        client.write_all(request.as_bytes()).await.unwrap();
        for _ in 0..steps {
            tokio::task::yield_now().await;
        }
        drop(client);
        // Changes take turns, so this one ends after the deletion.
        ring.send(0, "PUT", "/v1/keyspaces/next", "{}").await;
        ring.get(0, ORDERS).await.status == 404
    })
    .await;

    let deed = r#"deed="delete keyspace orders""#;
    until(async || std::fs::read_to_string(&log).unwrap().contains(deed)).await;
}

/// Runs on one thread, together with the node, so that only this node's log is captured.
#[tokio::test]
async fn who_did_what_is_told_in_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let _heard = hear_audit(&log);

    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let ring = guarded(dir.path(), &authority, &kept).await;
    let addresses = ring.addresses(0);
    let mut granted = access();
    let grant = &mut granted.access.as_mut().unwrap().users[0].grants[0];
    (grant.keyspaces, grant.write) = (vec!["books".to_owned()], true);
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    operator.install_access(granted).await.unwrap();
    let grpc = believe(&kept.certificate, addresses.grpc).await.unwrap();
    let create = asked(pb::CreateKeyspaceRequest {
        keyspace: Some(pb::Keyspace {
            name: "books".to_owned(),
            rules: Some(pb::KeyspaceRules::default()),
            ..pb::Keyspace::default()
        }),
    });
    let created = KeyspacesClient::new(grpc).create_keyspace(create).await;
    created.unwrap();
    let over_http = believe(&kept.certificate, addresses.http).await.unwrap();
    assert_eq!(status(&over_http, "GET", "/kv/x", LOGIN).await, 403);
    let (_, unknown) = Authority::make("other", ALWAYS).unwrap();
    let handshake = believe(&unknown.certificate, addresses.redis).await;
    assert!(handshake.is_err());
    let refused = r#"connections were refused port="redis""#;
    until(async || std::fs::read_to_string(&log).unwrap().contains(refused)).await;

    let told = std::fs::read_to_string(log).unwrap();
    for line in [
        r#"who="the operator" deed="/annulus.admin.v1.Admin/InstallAccess" outcome="let in""#,
        r#"who="cart" deed="create keyspace books" outcome="ok""#,
        "clients were refused refused=1",
    ] {
        assert!(told.contains(line), "no {line} in {told}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_of_the_issuer_count_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let mut ring = guarded(dir.path(), &authority, &kept).await;
    let addresses = ring.addresses(0);
    let (issuer, now) = (TestIssuer::new("1"), SystemClock.wall_ms() / 1000);
    let mut users = access();
    users.access.as_mut().unwrap().token_issuer = Some(issuer.told());
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    operator.install_access(users).await.unwrap();
    drop(operator);

    let bearer =
        |issuer: &TestIssuer, subject, made| format!("Bearer {}", issuer.token(subject, made));
    let good = bearer(&issuer, "account", now);
    let over_http = believe(&kept.certificate, addresses.http).await.unwrap();
    for (method, login, expected) in [
        ("GET", good.clone(), 404),
        ("DELETE", good.clone(), 403),
        ("GET", bearer(&issuer, "cart", now), 401),
        ("GET", bearer(&issuer, "account", now - 7200), 401),
        ("GET", bearer(&TestIssuer::new("1"), "account", now), 401),
    ] {
        assert_eq!(
            status(&over_http, method, "/kv/x", &login).await,
            expected,
            "{method} {login}"
        );
    }
    drop(over_http);
    ring.stop(0).await;
    ring.restart(0).await;
    let mut list = Request::new(pb::ListKeyspacesRequest::default());
    list.metadata_mut()
        .insert("authorization", good.parse().unwrap());
    let grpc = believe(&kept.certificate, addresses.grpc).await.unwrap();
    KeyspacesClient::new(grpc)
        .list_keyspaces(list)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_users_certificate_counts_until_its_mark_is_revoked() {
    let [nodes, clients] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [(authority, kept), (company, public)] =
        ["test", "company"].map(|it| Authority::make(it, ALWAYS).unwrap());
    write(
        nodes.path(),
        &issue(&authority, "annulus://c/node/node-0"),
        &kept.certificate,
    );
    std::fs::write(
        nodes.path().join("terms.json"),
        r#"{"nodes": "accept", "clients": "known"}"#,
    )
    .unwrap();
    // Clients are shown a certificate of another authority, which stands for no user.
    write(
        clients.path(),
        &issue(&company, "annulus://c/node/any"),
        &public.certificate,
    );
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        nodes.path().clone_into(&mut config.tls_dir);
        clients.path().clone_into(&mut config.client_tls_dir);
    });
    let ring = ring.await;
    let addresses = ring.addresses(0);
    let mut operator = operator(&authority, &kept.certificate, addresses.admin).await;
    operator.install_access(access()).await.unwrap();

    let shown = |signer, identity| dialer(signer, &public.certificate, identity);
    let cart = shown(&authority, "annulus://c/user/cart/1");
    let over_http = dial(&cart, addresses.http).await.unwrap();
    for (method, path, expected) in [
        ("GET", "/kv/x", 404),
        ("DELETE", "/kv/x", 403),
        ("GET", "/v1/copies?keyspace=kv&key=x", 200),
        ("GET", "/v1/ring?keyspace=data&key=x", 403),
    ] {
        assert_eq!(
            status(&over_http, method, path, "").await,
            expected,
            "{method} {path}"
        );
    }
    let list = async |dialer| {
        let grpc = dial(&dialer, addresses.grpc).await.ok()?;
        KeyspacesClient::new(grpc)
            .list_keyspaces(pb::ListKeyspacesRequest::default())
            .await
            .ok()
    };
    assert!(list(cart).await.is_some());
    for (signer, identity) in [
        (&company, "annulus://c/user/cart/1"),
        (&authority, "annulus://c/user/cart/2"),
        (&authority, "annulus://d/user/cart/1"),
        (&authority, "annulus://c/operator"),
    ] {
        assert!(list(shown(signer, identity)).await.is_none(), "{identity}");
    }
    let of_node = dial(&shown(&authority, "annulus://c/node/cart"), addresses.http)
        .await
        .unwrap();
    assert_eq!(status(&of_node, "GET", "/v1/cluster", "").await, 200);
    assert_eq!(status(&of_node, "GET", "/kv/x", "").await, 403);
    let mut rotated = access();
    rotated.access.as_mut().unwrap().users[0].certificates = vec!["2".to_owned()];
    operator.install_access(rotated).await.unwrap();
    assert_eq!(
        status(&over_http, "GET", "/kv/x", "").await,
        401,
        "on the same connection"
    );
}

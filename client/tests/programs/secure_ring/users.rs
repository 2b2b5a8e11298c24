//! A user has the same rights in each protocol, with a password and with a certificate, and none of the operator's.

use std::sync::Arc;

use annulus_client::Login;
use annulus_proto::admin::v1::admin_client::AdminClient;
use annulus_proto::admin::v1::{Access, Grant, InstallAccessRequest, User};
use annulus_proto::kv::v1::batch_request::Request as Asked;
use annulus_proto::kv::v1::batch_response::Response as Answered;
use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use annulus_proto::kv::v1::{BatchRequest, DeleteRequest, GetRequest, PutRequest};
use annulus_proto::read_status;
use annulus_tls::Dialer;
use futures::stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::Code;
use tonic::transport::Channel;

use super::calls::{
    by, call, channel, is_taken_for_a_node, methods, put, put_of, services, soon, target, until,
};
use super::ring::{APP, OPERATOR, Port, Ring};
use super::strangers::{OF_ADMIN_PORT, OPEN};

/// Name and password of a user who may only read, and only in the keyspaces `kv` and `types`.
const READER: &str = "reader";

/// Mark of the certificates that count.
const MARK: &str = "1";

const DENIED: &str = "permission_denied";

/// Returns the shared ring, whose first node knows [`READER`], and the certificates of both users.
async fn ring_with_reader() -> Arc<Ring> {
    let ring = Ring::shared();
    let user = |name: &str, password: &str, keyspaces: &[&str], write| User {
        name: name.to_owned(),
        passwords: vec![blake3::hash(password.as_bytes()).as_bytes().to_vec().into()],
        grants: vec![Grant {
            keyspaces: keyspaces.iter().map(|it| (*it).to_owned()).collect(),
            read: true,
            write,
        }],
        certificates: vec![MARK.to_owned()],
        ..User::default()
    };
    let access = Some(Access {
        // Under another name, `annulus dev` would replace the document by its own.
        issue: ring.status(1).await.unwrap().access,
        users: vec![
            user(APP, &ring.password, &["*"], true),
            user(READER, READER, &["kv", "types"], false),
        ],
        token_issuer: None,
    });
    let operator = channel(&ring.certified(OPERATOR), &ring.address(1, Port::Admin));
    let mut operator = AdminClient::new(operator);
    let installed = operator.install_access(InstallAccessRequest { access });
    installed.await.unwrap();
    ring
}

fn certificate_of(ring: &Ring, user: &str, mark: &str) -> Dialer {
    ring.certified(&format!("annulus://dev/user/{user}/{mark}"))
}

/// Returns a read, a write and a deletion in `kv`, then reads in a closed keyspace and in one that does not exist.
fn requests(key: &'static str) -> [Asked; 5] {
    let get = |keyspace: &str| {
        Asked::Get(GetRequest {
            keyspace: keyspace.to_owned(),
            key: key.into(),
            ..GetRequest::default()
        })
    };
    let delete = DeleteRequest {
        keyspace: "kv".to_owned(),
        key: key.into(),
        ..DeleteRequest::default()
    };
    let put: PutRequest = put_of(key, "changed");
    let (put, delete) = (Asked::Put(put), Asked::Delete(delete));
    [get("kv"), put, delete, get("data"), get("none")]
}

/// The code and the message of an error.
type Refusal = (String, String);

fn request<T>(login: Option<&Login>, message: T) -> tonic::Request<T> {
    match login {
        Some(login) => by(login, message),
        None => tonic::Request::new(message),
    }
}

async fn one_by_one(
    channel: &Channel,
    login: Option<&Login>,
    requests: [Asked; 5],
) -> Vec<Option<Refusal>> {
    let (mut client, mut refusals) = (KeyValueClient::new(channel.clone()), Vec::new());
    for asked in requests {
        let status = match asked {
            Asked::Get(it) => client.get(request(login, it)).await.err(),
            Asked::Put(it) => client.put(request(login, it)).await.err(),
            Asked::Delete(it) => client.delete(request(login, it)).await.err(),
        };
        let error = status.as_ref().map(read_status);
        refusals.push(error.map(|it| (it.code.as_str().to_owned(), it.message)));
    }
    refusals
}

async fn in_a_batch(
    channel: &Channel,
    login: Option<&Login>,
    requests: [Asked; 5],
) -> Vec<Option<Refusal>> {
    let requests = (0..).zip(requests).map(|(id, asked)| BatchRequest {
        id,
        request: Some(asked),
        timeout_ms: 0,
        sent_ms: 0,
    });
    let mut client = KeyValueClient::new(channel.clone());
    let answers = client.batch(request(login, stream::iter(requests))).await;
    let (mut answers, mut all) = (answers.unwrap().into_inner(), Vec::new());
    while let Some(answer) = answers.message().await.unwrap() {
        all.push(answer);
    }
    all.sort_by_key(|answer| answer.id);
    let refusals = all.into_iter().map(|answer| match answer.response {
        Some(Answered::Error(error)) => Some((error.code, error.message)),
        _ => None,
    });
    refusals.collect()
}

/// Sends commands over one Redis connection. Returns the first word of each line of the replies.
async fn redis(ring: &Ring, dialer: &Dialer, commands: &[&str]) -> Vec<String> {
    let target = target(&ring.address(1, Port::Redis));
    let mut connection = dialer.dial(&target).await.unwrap();
    let said = format!("{}\r\nQUIT\r\n", commands.join("\r\n"));
    connection.write_all(said.as_bytes()).await.unwrap();
    let mut replies = Vec::new();
    // The node may close the connection without the last message of TLS.
    let _ = soon("Redis replies", connection.read_to_end(&mut replies)).await;
    let replies = String::from_utf8(replies).unwrap();
    let replies = replies.strip_suffix("+OK\r\n").expect(&replies);
    let words = replies.lines().map(|line| line.split(' ').next().unwrap());
    words.map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_may_only_read_its_keyspace_by_grpc_and_in_a_batch() {
    const KEY: &str = "cart";
    let ring = ring_with_reader().await;
    let anybody = ring.channel(1, Port::Grpc);
    put(&anybody, &ring.login(), put_of(KEY, "apples"))
        .await
        .unwrap();

    let password = Login::new(READER, READER).unwrap();
    let address = ring.address(1, Port::Grpc);
    let [own, of_app] = [READER, APP].map(|it| channel(&certificate_of(&ring, it, MARK), &address));
    // With a password, the certificate of a user with more rights does not count.
    for (channel, login) in [
        (&anybody, Some(&password)),
        (&own, None),
        (&of_app, Some(&password)),
    ] {
        let refusals = one_by_one(channel, login, requests(KEY)).await;
        assert_eq!(in_a_batch(channel, login, requests(KEY)).await, refusals);
        let [None, Some(put), Some(delete), Some(closed), Some(none)] = &refusals[..] else {
            panic!("{refusals:?}");
        };
        assert_eq!([&put.0, &delete.0, &closed.0, &none.0], [DENIED; 4]);
        assert_eq!(closed.1.replace("data", "none"), none.1);
    }
    let value = super::calls::get(&anybody, &password, KEY).await;
    assert_eq!(value.unwrap(), "apples");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_may_only_read_its_keyspace_by_redis() {
    let ring = ring_with_reader().await;
    let nobody = ring.nobody();
    let app = format!("AUTH {APP} {}", ring.password);
    let commands = ["GET list", "AUTH reader guess", &app, "SET list pears"];
    let replies = redis(&ring, &nobody, &commands).await;
    assert_eq!(replies, ["-NOAUTH", "-WRONGPASS", "+OK", "+OK"]);

    let certified = certificate_of(&ring, READER, MARK);
    for (dialer, first) in [(&nobody, "AUTH reader reader"), (&certified, "SELECT 0")] {
        let replies = redis(&ring, dialer, &[first, "GET list"]).await;
        assert_eq!(replies, ["+OK", "$5", "pears"]);
        for refused in [
            &["SET list plums"][..],
            &["DEL list"],
            &["FLUSHALL"],
            &["EVAL \"return redis.call('DEL', KEYS[1])\" 1 list"],
            // Database 1 is the keyspace `locks`.
            &["SELECT 1", "GET list"],
        ] {
            let replies = redis(&ring, dialer, &[&[first], refused].concat()).await;
            assert_eq!(replies.last().unwrap(), "-NOPERM", "{refused:?}");
        }
    }
    let revoked = certificate_of(&ring, READER, "0");
    assert_eq!(redis(&ring, &revoked, &["GET list"]).await, ["-NOAUTH"]);
    let replies = redis(&ring, &certified, &["GET list"]).await;
    assert_eq!(replies, ["$5", "pears"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_sees_the_ring_but_no_keys_on_the_admin_port() {
    let ring = ring_with_reader().await;
    let reader = Login::new(READER, READER).unwrap();
    let clients = ring.channel(1, Port::Grpc);
    let answer = call(&clients, Some(&reader), "/annulus.kv.v1.Ring/GetRing").await;
    assert_eq!(answer, Some(Code::Ok));
    let listed = services(&clients).await.unwrap();
    assert!(listed.contains("annulus.kv.v1.Ring"), "{listed}");

    let admin = ring.channel(1, Port::Admin);
    for method in methods(&OF_ADMIN_PORT) {
        let answer = call(&admin, Some(&reader), &method).await.unwrap();
        let is_open = OPEN.contains(&method.as_str());
        assert_eq!(answer == Code::PermissionDenied, !is_open, "{method}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_user_with_all_rights_nor_a_node_is_taken_for_more() {
    /// The calls for backups, restores and lists of keys, which users with rights in all keyspaces may make.
    const OF_USERS: [&str; 3] = [
        "/annulus.admin.v1.Copies/",
        "/annulus.admin.v1.Admin/ListHotKeys",
        "/annulus.admin.v1.Admin/ListDigests",
    ];
    let ring = ring_with_reader().await;
    let [user, node] = ["annulus://dev/user/app/1", "annulus://dev/node/node-2"];
    let at = |who, port| channel(&ring.certified(who), &ring.address(1, port));

    let placement = ring.placement(1).await;
    assert!(is_taken_for_a_node(at(node, Port::Peer), &placement).await);
    for other in [
        user,
        "annulus://dev/user/node-2/1",
        "annulus://dev/node/node-1",
        OPERATOR,
    ] {
        let is_taken = is_taken_for_a_node(at(other, Port::Peer), &placement).await;
        assert!(!is_taken, "{other}");
    }

    let read = async |who| {
        let mut client = KeyValueClient::new(at(who, Port::Grpc));
        let get = GetRequest {
            keyspace: "kv".to_owned(),
            key: "absent".into(),
            ..GetRequest::default()
        };
        client.get(get).await.unwrap_err().code()
    };
    assert_eq!(read(user).await, Code::NotFound);
    // Nodes are known on the ports for clients, but have no rights there, whatever their names are.
    assert_eq!(read("annulus://dev/node/app").await, Code::PermissionDenied);
    assert_eq!(read(OPERATOR).await, Code::Unauthenticated);

    for (who, granted) in [(user, &OF_USERS[..]), (node, &[])] {
        let admin = at(who, Port::Admin);
        for method in methods(&OF_ADMIN_PORT) {
            let may = OPEN.iter().chain(granted).any(|it| method.starts_with(it));
            let answer = call(&admin, None, &method).await.unwrap();
            assert_eq!(answer == Code::PermissionDenied, !may, "{who} {method}");
        }
        let tells = |line: &String| line.contains(who) && line.contains("refused");
        until("the refusal is in the audit log", async || {
            ring.audit(1).iter().any(tells)
        })
        .await;
    }
    let of_peers =
        |line: &String| line.contains("connections were refused") && line.contains("peer");
    assert!(ring.audit(1).iter().any(of_peers), "{:?}", ring.audit(1));
}

//! Batch streams that their clients keep open after they have lost the right to them.

use std::time::Duration;

use annulus_node::config::EngineKind;
use annulus_proto::kv::v1 as pb;
use annulus_proto::kv::v1::key_value_client::KeyValueClient;
use annulus_tls::Authority;
use futures::stream;
use tokio::time::timeout;
use tonic::Code;

use crate::access::{access, asked, with_a_user};
use crate::cluster::{Cluster, SOON};
use crate::encrypted::{ALWAYS, believe, issue, write};

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_stream_ends_when_its_user_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (ring, kept, mut operator) = with_a_user(dir.path()).await;
    let addresses = ring.addresses(0);
    let grpc = believe(&kept.certificate, addresses.grpc).await.unwrap();
    let idle = asked(stream::pending::<pb::BatchRequest>());
    let mut answers = KeyValueClient::new(grpc).batch(idle).await.unwrap();

    let mut nobody = access();
    nobody.access.as_mut().unwrap().users.clear();
    operator.install_access(nobody).await.unwrap();
    let ended = timeout(SOON, answers.get_mut().message()).await.unwrap();
    assert_eq!(ended.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for 40 s"]
async fn a_plain_stream_ends_when_clients_have_to_encrypt() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, kept) = Authority::make("test", ALWAYS).unwrap();
    let own = issue(&authority, "annulus://c/node/node-0");
    write(dir.path(), &own, &kept.certificate);
    let terms = dir.path().join("terms.json");
    std::fs::write(&terms, r#"{"nodes": "accept"}"#).unwrap();
    let ring = Cluster::start_with(1, EngineKind::Memory, |config| {
        dir.path().clone_into(&mut config.tls_dir);
    });
    let ring = ring.await;
    let idle = stream::pending::<pb::BatchRequest>();
    let mut answers = ring.grpc(0).await.batch(idle).await.unwrap();

    std::fs::write(&terms, r#"{"nodes": "accept", "clients": "require"}"#).unwrap();
    let ended = timeout(Duration::from_secs(70), answers.get_mut().message()).await;
    assert!(ended.unwrap().is_err());
}

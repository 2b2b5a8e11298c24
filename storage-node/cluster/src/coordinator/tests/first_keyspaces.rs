//! The first document of keyspaces is created once.

use std::sync::Arc;

use annulus_causality::ContextKey;
use annulus_proto::model::KeyspaceName;
use annulus_replica::entropy::SystemRandomness;
use annulus_replica::keyspace::{KeyspaceRules, Levels};
use annulus_replica::storage::DataDir;
use tempfile::TempDir;

use super::cluster::{Cluster, Fault};
use super::hints::until;
use super::node::TestNode;
use crate::agreement::{Agreement, AgreementSettings, Record, VoteStorage};

/// Starts a node's part in the agreement, without a file of keyspaces, and with this keyspace in its configuration.
fn agree(node: &TestNode, configured: &str) -> (Agreement, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(directory.path(), &SystemRandomness).unwrap();
    let settings = AgreementSettings {
        storage: VoteStorage::DataDir(Arc::new(data_dir)),
        configured: vec![(
            KeyspaceName::new(configured).unwrap(),
            KeyspaceRules::default(),
        )],
        levels: Levels::QUORUM,
        secret: ContextKey::new([7; 32]),
    };
    let agreement = Agreement::new(&node.parts, settings, Record::default());
    (agreement, directory)
}

fn has(agreement: &Agreement, name: &str) -> bool {
    let name = KeyspaceName::new(name).unwrap();
    agreement.listed(&name).is_ok()
}

#[tokio::test]
async fn only_the_first_member_founds_and_only_when_no_other_may_have_keyspaces() {
    let cluster = Cluster::start(3).await;
    cluster.fail(2, Fault::Hangs);
    let [first, second] = [0, 1].map(|at| {
        let node = &cluster.nodes[at];
        let (agreement, directory) = agree(node, "configured");
        tokio::spawn(agreement.clone().run(node.components.membership.clone()));
        (agreement, directory)
    });
    cluster.until_stuck(4).await;
    assert!(first.0.list().is_err(), "it has made up the keyspaces");

    cluster.heal();
    until("it has keyspaces", async || has(&first.0, "configured")).await;
    assert!(second.0.list().is_err(), "it must be told them");
}

#[tokio::test]
async fn a_node_without_the_file_keeps_the_keyspaces_of_its_data() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let (founder, _directory) = agree(node, "orders");
    tokio::spawn(founder.clone().run(node.components.membership.clone()));
    until("it has keyspaces", async || has(&founder, "orders")).await;

    let (restarted, _directory) = agree(node, "other");
    assert!(has(&restarted, "orders") && !has(&restarted, "other"));
}

//! New nodes that have no document of keyspaces, and do not reach the node that has the ring's.

use std::sync::Arc;

use annulus_causality::ContextKey;
use annulus_replica::entropy::SystemRandomness;
use annulus_replica::keyspace::Levels;
use annulus_replica::storage::DataDir;
use annulus_ring::{Placement, PlacementDocument};

use super::cluster::{Cluster, Fault};
use super::hints::until;
use crate::agreement::{Agreement, AgreementSettings, Record, VoteStorage};
use crate::placement::examples::document_of;

/// Checks that the second node creates no document while the first one is silent, but does once that says it has none.
async fn waits_for_the_first_node(nodes: u16, document: PlacementDocument) {
    let cluster = Cluster::start_without_placement(nodes).await;
    let node = &cluster.nodes[1];
    let placement = Placement::try_from(document).unwrap();
    node.placement.install(placement).await.unwrap();
    cluster.fail(0, Fault::Hangs);
    let directory = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(directory.path(), &SystemRandomness).unwrap();
    let settings = AgreementSettings {
        storage: VoteStorage::DataDir(Arc::new(data_dir)),
        configured: Vec::new(),
        levels: Levels::QUORUM,
        secret: ContextKey::new([7; 32]),
    };
    let agreement = Agreement::new(&node.parts, settings, Record::default());
    tokio::spawn(agreement.clone().run(node.components.membership.clone()));
    cluster.until_stuck(2).await;
    assert!(agreement.list().is_err(), "it has made up the keyspaces");
    cluster.heal();
    until("it has keyspaces", async || agreement.list().is_ok()).await;
}

#[tokio::test]
async fn new_nodes_that_outnumber_the_owners_do_not_create_keyspaces_without_them() {
    let grown = PlacementDocument {
        nodes: document_of(3, 2).nodes,
        ..document_of(1, 2)
    };
    waits_for_the_first_node(3, grown).await;
}

#[tokio::test]
async fn a_node_outside_of_the_first_placement_does_not_create_keyspaces_by_itself() {
    waits_for_the_first_node(2, document_of(1, 1)).await;
}

//! What the nodes leave alone while a backup is being restored.

use std::time::Duration;

use annulus_proto::model::{KeyspaceName, TimeToLive};
use annulus_replica::keyspace::document::Document;
use annulus_replica::keyspace::{ConflictPolicy, KeyspaceRules, Levels};
use annulus_replica::types::{Change, MemberWrite, Scalar};
use tokio::time::timeout;

use super::adds::change_key;
use super::ask::{put_of, strong_keyspace};
use super::cluster::{Ask, Cluster};
use super::collections::change_member;
use super::hints::until;
use super::strong::settle;

/// Gives all nodes a keyspace of types and a strong one, with or without the mark of a restore.
fn set_restoring(cluster: &Cluster, is_marked: bool) {
    let strong = KeyspaceRules {
        conflict: Some(ConflictPolicy::Strong),
        ..KeyspaceRules::default()
    };
    let mark = KeyspaceName::new("restoring-20260102t030405z-89abcdef").unwrap();
    let others = [KeyspaceName::types()]
        .into_iter()
        .chain(is_marked.then_some(mark));
    let others = others.map(|name| (name, KeyspaceRules::default()));
    let all = others.chain([(strong_keyspace(), strong)]);
    let document = Document::first([cluster.nodes[0].id].into(), all);
    for node in &cluster.nodes {
        node.keyspaces.follow(&document, Levels::QUORUM);
    }
}

/// A restore that stops between a set's own record and its members leaves the same behind as these requests do.
#[tokio::test]
async fn the_records_of_sets_without_members_stay_while_a_backup_is_restored() {
    let cluster = Cluster::start_forgetful(3).await;
    set_restoring(&cluster, true);
    let (node, patience) = (&cluster.nodes[0], Duration::from_secs(5));
    let put = MemberWrite::Put(Scalar::Text("".into()));
    for (set, to) in [
        ("live", put.clone()),
        ("live", MemberWrite::Remove),
        ("deleted", put),
    ] {
        change_member(node, set, ("member", to)).await.unwrap();
    }
    change_key(node, "deleted", Change::Delete, patience)
        .await
        .unwrap();
    let sets = ["live", "deleted"].map(|set| Ask::key(set).typed());
    let records = async || [node.copy(&sets[0]).await, node.copy(&sets[1]).await];
    for set in &sets {
        cluster.converged(set).await;
    }
    let before = records().await;
    cluster.reap();
    tokio::time::sleep(Duration::from_secs(2)).await; // paced: nothing may happen
    assert_eq!(records().await, before);
    set_restoring(&cluster, false);
    until("both are gone", async || records().await == [None, None]).await;
}

/// After a ballot and a crash, a vnode would refuse the old ballots of all keys that are still to be restored.
#[tokio::test]
async fn an_expired_lock_causes_no_ballot_while_a_backup_is_restored() {
    let cluster = Cluster::start_forgetful(3).await;
    set_restoring(&cluster, true);
    let (node, lock) = (&cluster.nodes[0], Ask::key("lock").strong());
    let mut put = put_of(&lock, "holder");
    put.ttl = TimeToLive::from_seconds(1).ok();
    node.coordinator.write(put).await.unwrap();
    cluster.converged(&lock).await;
    cluster.reap();
    let noted = |seconds| timeout(Duration::from_secs(seconds), node.replica.next_unsettled());
    assert!(noted(3).await.is_err());
    set_restoring(&cluster, false);
    assert_eq!(noted(30).await.unwrap().len(), 1);
}

/// Owners that refuse a restored key have it settled. With a tombstone, the restore's next try would succeed without it.
#[tokio::test]
async fn a_key_that_nobody_has_is_not_settled_while_a_backup_is_restored() {
    let cluster = Cluster::start(3).await;
    set_restoring(&cluster, true);
    let node = &cluster.nodes[0];
    let [present, absent] = ["present", "absent"].map(|key| Ask::key(key).strong());
    node.put(&present, "v").await.unwrap();
    assert!(settle(node, &present).await);
    assert!(!settle(node, &absent).await);
    set_restoring(&cluster, false);
    assert!(settle(node, &absent).await);
}

//! Scans for tombstones beside the deletion of keyspaces.

use std::future::poll_fn;
use std::time::Duration;

use annulus_proto::model::KeyspaceName;
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::keyspace::change::{Change, Ring};
use annulus_replica::keyspace::document::Document;
use annulus_replica::keyspace::{KeyspaceRules, Levels};
use annulus_replica::replica::Merge;
use annulus_ring::PartitionId;

use super::ask::put_of;
use super::cluster::{Ask, Cluster};
use super::hints::until;
use super::reaping::{AT_ONCE, deleted, keeps_any, keys_in};
use crate::coordinator::WriteRequest;
use crate::reaping::Pace;

/// Returns a document with `kv` and another keyspace, and the one that deletes the other.
fn before_and_after_a_deletion(cluster: &Cluster) -> [Document; 2] {
    let name = KeyspaceName::new("scratch").unwrap();
    let both = [KeyspaceName::kv(), name.clone()].map(|it| (it, KeyspaceRules::default()));
    let before = Document::first([cluster.nodes[0].id].into(), both);
    let manager = String::new();
    let ring = Ring::of(&cluster.placement(1), Levels::QUORUM);
    let after = before.after(&Change::Delete { name, manager }, &ring);
    [before, after.unwrap().unwrap()]
}

#[tokio::test]
async fn a_scan_reaches_the_end_of_its_partition_however_often_keyspaces_are_deleted() {
    let cluster = Cluster::start_forgetful(3).await;
    // The keys fill two pages of the scan, which is left after each page. Both have some of the deleted ones.
    let asks = keys_in(&cluster, PartitionId(0), 900);
    let (gone, live) = asks.split_at(30);
    for ask in live {
        cluster.nodes[0].put(ask, "value").await.unwrap();
    }
    for ask in gone {
        deleted(&cluster, ask).await;
    }
    let documents = before_and_after_a_deletion(&cluster);
    let keyspaces = cluster.nodes[0].keyspaces.clone();
    let mut reaping = Box::pin(cluster.reaper(0, AT_ONCE).run());
    // A keyspace is deleted whenever the reaper has waited, and so during each pass.
    tokio::spawn(poll_fn(move |context| {
        for document in &documents {
            keyspaces.follow(document, Levels::QUORUM);
        }
        reaping.as_mut().poll(context)
    }));
    until("all keys go", async || !keeps_any(&cluster, gone).await).await;
}

#[tokio::test]
async fn keys_that_scans_have_skipped_go_with_their_keyspace_and_so_does_a_late_write() {
    let cluster = Cluster::start_forgetful(3).await;
    let (node, [before, after]) = (&cluster.nodes[0], before_and_after_a_deletion(&cluster));
    for node in &cluster.nodes {
        node.keyspaces.follow(&before, Levels::QUORUM);
    }
    let [early, late] = ["early", "late"].map(|key| Ask {
        keyspace: KeyspaceName::new("scratch").unwrap(),
        ..Ask::key(key)
    });
    let write = WriteRequest {
        keyspace: node.keyspaces.get(&early.keyspace).unwrap(),
        ..put_of(&Ask::key("early").w("all"), "value")
    };
    node.coordinator.write(write).await.unwrap();
    let state = node.copy(&early).await.unwrap();
    let [early, late] = [early, late].map(|ask| node.address(&ask));

    let slice = Duration::from_hours(1);
    let reaper = cluster.reaper(0, Pace { slice, ..AT_ONCE });
    let (status, mut reaping) = (reaper.status(), Box::pin(reaper.run()));
    // The reaper stands still between the calls.
    let mut pass = async || {
        let passes = status.report().passes;
        tokio::select! {
            biased;
            () = until("a pass ends", async || status.report().passes > passes) => {}
            () = &mut reaping => {}
        }
    };
    pass().await;
    let scans = node.engine.scans();
    pass().await;
    assert_eq!(node.engine.scans(), scans, "nothing is read again");

    node.keyspaces.follow(&after, Levels::QUORUM);
    pass().await;
    assert_eq!(node.replica.read(&early).await, Ok(None));
    let merge = Merge {
        address: late.clone(),
        state,
        deadline: SystemClock.now() + Duration::from_secs(60),
        fence: cluster.placement(1).epoch(),
    };
    node.replica.merge(merge).await.unwrap();
    pass().await;
    assert_eq!(node.replica.read(&late).await, Ok(None));
}

//! Moves in a ring that keeps only one copy of each partition.

use annulus_ring::{Change, NodeIndex, Placement, PlannedMove, ReplicationFactor};

use super::cluster::{Ask, Cluster};
use super::moves::carry;
use crate::components::Job;

/// Returns a placement in which one node has the only copy of every partition.
fn all_at(cluster: &Cluster, owner: NodeIndex, epoch: u64) -> Placement {
    let mut document = cluster.document(epoch);
    document.replication_factor = ReplicationFactor::new(1).unwrap();
    document.owners = document.partitions.ids().map(|_| owner).collect();
    document.try_into().unwrap()
}

#[tokio::test]
async fn an_only_copy_that_its_move_has_not_filled_serves_but_confirms_nothing() {
    let cluster = Cluster::start_without_placement(2).await;
    let (leaver, joiner) = (&cluster.nodes[0], &cluster.nodes[1]);
    let first = all_at(&cluster, NodeIndex(0), 1);
    let partition = first.locate("kv", b"k").0;
    let start = Change::Start(PlannedMove {
        partition,
        add: Some(joiner.id),
        remove: Some(leaver.id),
        lost: false,
    });
    let begun = first.apply(&[start]).unwrap();
    for placement in [first, begun, all_at(&cluster, NodeIndex(1), 100)] {
        joiner.placement.install(placement).await.unwrap();
    }
    joiner.until_whole().await;
    assert!(joiner.replica.began_empty(partition).await.unwrap());
}

#[tokio::test]
async fn an_only_copy_that_began_empty_on_an_older_disk_can_move_on() {
    let cluster = Cluster::start_without_placement(3).await;
    let all_at = |node, epoch| all_at(&cluster, NodeIndex(node), epoch);
    let (restored, joiner) = (&cluster.nodes[1], &cluster.nodes[2]);
    for node in &cluster.nodes {
        node.placement.install(all_at(0, 1)).await.unwrap();
        node.run(Job::Moves);
    }
    // The disk is from before the moves that led here.
    restored.replica.doubt_disk().await.unwrap();
    let placement = all_at(1, 100);
    for node in &cluster.nodes {
        node.placement.install(placement.clone()).await.unwrap();
    }
    restored.until_whole().await;
    let (ask, partition) = (Ask::key("k"), placement.locate("kv", b"k").0);
    assert!(restored.replica.began_empty(partition).await.unwrap());
    restored.put(&ask, "value").await.unwrap();

    let away = PlannedMove {
        partition,
        add: Some(joiner.id),
        remove: Some(restored.id),
        lost: false,
    };
    carry(&cluster, placement, vec![away]).await;
    assert_eq!(joiner.values(&ask).await, ["value"]);
}

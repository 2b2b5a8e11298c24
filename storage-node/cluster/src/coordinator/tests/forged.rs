//! A placement that nobody decided on costs no data.

use std::time::Duration;

use crate::components::Job;
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_ring::{NodeIndex, Placement};
use tokio::time::sleep;

use super::cluster::{Ask, Cluster};

async fn eventually(what: &str, holds: impl Fn() -> bool) {
    let patience = SystemClock.now() + Duration::from_secs(30);
    while !holds() {
        assert!(SystemClock.now() < patience, "never: {what}");
        sleep(Duration::from_millis(1)).await;
    }
}

/// Returns a placement in which every partition belongs to the three nodes that did not own it.
fn swapped(cluster: &Cluster, epoch: u64) -> Placement {
    let mut document = cluster.document(epoch);
    for owner in &mut document.owners {
        *owner = NodeIndex((owner.0 + 3) % 6);
    }
    document.try_into().unwrap()
}

async fn install(cluster: &Cluster, placement: &Placement) {
    for node in &cluster.nodes {
        node.placement.install(placement.clone()).await.unwrap();
    }
}

#[tokio::test]
async fn copies_that_a_forged_placement_takes_away_are_kept_and_serve_again() {
    let cluster = Cluster::start(6).await;
    for node in &cluster.nodes {
        node.run(Job::Moves);
    }
    let asks: Vec<_> = (0..40).map(|n| Ask::key(&format!("key-{n}"))).collect();
    for ask in &asks {
        let ask = ask.clone().w("all");
        cluster.nodes[0].put(&ask, "value").await.unwrap();
    }
    let owned: Vec<_> = cluster.nodes.iter().map(|it| it.replica.vnodes()).collect();

    // So far ahead that moves might have led there.
    install(&cluster, &swapped(&cluster, 100)).await;
    for node in &cluster.nodes {
        node.until_whole().await;
    }
    for (node, owned) in cluster.nodes.iter().zip(&owned) {
        let tried = || node.components.moves.kept_aside() == owned.len();
        eventually("it was tried to delete all copies", tried).await;
        assert_eq!(node.replica.released().len(), owned.len());
        // Also those that were filled last, from two others that served by then.
        for vnode in node.replica.vnodes() {
            let began_empty = node.replica.began_empty(vnode.partition).await.unwrap();
            assert!(began_empty, "{}", vnode.partition);
        }
    }
    // The new owners serve, and know of nothing; what they are sent now, nobody else has.
    let meanwhile = Ask::key("key-0").w("all");
    assert!(cluster.nodes[0].values(&meanwhile).await.is_empty());
    cluster.nodes[0].put(&meanwhile, "later").await.unwrap();

    install(&cluster, &cluster.placement(200)).await;
    for (node, owned) in cluster.nodes.iter().zip(&owned) {
        let ids = |vnodes: &[annulus_replica::replica::VnodeStatus]| -> Vec<_> {
            vnodes
                .iter()
                .map(|it| (it.partition, it.vnode_id))
                .collect()
        };
        assert_eq!(ids(&node.replica.vnodes()), ids(owned));
    }
    for ask in &asks {
        for node in &cluster.nodes {
            let read = node.values(&ask.clone().r("all")).await;
            assert_eq!(read, ["value"], "{ask:?}");
        }
    }
    let kept = || {
        let kept = cluster.nodes.iter().map(|it| it.replica.released().len());
        kept.sum::<usize>() == 3
    };
    eventually("only copies with writes of their own stay", kept).await;
}

#[tokio::test]
async fn older_disks_that_have_nothing_of_a_partition_do_not_end_its_last_copies() {
    let cluster = Cluster::start(6).await;
    for node in &cluster.nodes {
        node.replica.doubt_disk().await.unwrap();
    }
    // All disks are from before the moves that led here.
    install(&cluster, &swapped(&cluster, 100)).await;
    for node in &cluster.nodes {
        node.until_whole().await;
        for vnode in node.replica.vnodes() {
            let began_empty = node.replica.began_empty(vnode.partition).await.unwrap();
            assert!(began_empty, "{}", vnode.partition);
        }
    }
}

#[tokio::test]
async fn new_owners_that_lose_their_databases_do_not_end_the_last_copies() {
    let mut cluster = Cluster::start(6).await;
    let ask = Ask::key("key").w("all");
    cluster.nodes[0].put(&ask, "value").await.unwrap();
    let partition = cluster.placement(1).locate("kv", b"key").0;
    let (earlier_owners, new_owners) = cluster.owners(&ask);
    install(&cluster, &swapped(&cluster, 100)).await;
    for node in &cluster.nodes {
        node.until_whole().await;
    }

    // The last one is filled from two that were lost themselves.
    for at in new_owners {
        cluster.lose_database(at).await;
        let node = &cluster.nodes[at];
        node.until_whole().await;
        assert!(node.replica.began_empty(partition).await.unwrap(), "{at}");
    }
    for at in earlier_owners {
        let node = &cluster.nodes[at];
        let released = node.replica.released();
        assert!(released.contains(&partition));
        node.run(Job::Moves);
        let tried = || node.components.moves.kept_aside() == released.len();
        eventually("it was tried to delete all copies", tried).await;
        assert!(!node.replica.is_empty(partition).await.unwrap());
    }
}

#[tokio::test]
async fn databases_that_are_lost_under_a_right_placement_do_not_begin_empty() {
    let mut cluster = Cluster::start(3).await;
    for at in 0..3 {
        cluster.lose_database(at).await;
        let node = &cluster.nodes[at];
        node.until_whole().await;
        for vnode in node.replica.vnodes() {
            let began_empty = node.replica.began_empty(vnode.partition).await.unwrap();
            assert!(!began_empty, "{}", vnode.partition);
        }
    }
}

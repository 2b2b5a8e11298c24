use std::time::Duration;

use annulus_proto::model::{ErrorCode, Outcome};
use annulus_proto::peer::v1::Gossip;
use annulus_ring::{Change, HashSeed, NodeIndex, Placement, ReplicationFactor, RingEpoch};
use tokio::time::sleep;

use super::cluster::{Ask, Cluster, Fault, TestNode};
use super::hints::until;
use crate::membership::wire;

fn epoch_of(node: &TestNode) -> RingEpoch {
    node.placement.current().unwrap().epoch()
}

#[tokio::test]
async fn before_the_first_placement_requests_are_rejected() {
    let cluster = Cluster::start_without_placement(3).await;
    let ask = Ask::key("k");
    let write = cluster.nodes[0].put(&ask, "value").await.unwrap_err();
    let read = cluster.nodes[0].get(&ask).await.unwrap_err();
    for error in [write, read] {
        assert_eq!(
            (error.code, error.outcome),
            (ErrorCode::Unavailable, Outcome::Rejected)
        );
    }
}

#[tokio::test]
async fn a_node_with_an_old_placement_learns_the_new_one_from_whom_it_asks() {
    let cluster = Cluster::start(5).await;
    // They have not seen epoch 2, and can't tell what it changed.
    for node in &cluster.nodes[1..] {
        node.placement.install(cluster.placement(3)).await.unwrap();
    }
    let old = &cluster.nodes[0];
    old.put(&Ask::key("k"), "value").await.unwrap();
    assert_eq!(epoch_of(old), RingEpoch(3));
    assert_eq!(old.values(&Ask::key("k")).await, ["value"]);
}

#[tokio::test]
async fn a_write_outlasts_an_owner_that_is_slow_to_install_a_placement() {
    let cluster = Cluster::start(3).await;
    let (slow, next) = (&cluster.nodes[1], cluster.placement(3));
    // The owner has raised its fences, but does not use the placement yet.
    let halted = slow.placement.between_installations().await;
    let partitions = next.partitions().ids().collect();
    slow.replica.own(partitions, next.epoch()).await.unwrap();
    let go_on = async {
        sleep(Duration::from_millis(100)).await; // paced: a slow disk
        drop(halted);
    };
    let ask = Ask::key("k").w("all").within_ms(20_000);
    let (installed, written, ()) = tokio::join!(
        slow.placement.install(next),
        cluster.nodes[0].put(&ask, "value"),
        go_on
    );
    installed.unwrap();
    written.unwrap();
}

#[tokio::test]
async fn nodes_with_an_old_placement_or_none_are_told_the_new_one_by_who_asks_them() {
    let cluster = Cluster::start_without_placement(5).await;
    cluster.nodes[1]
        .placement
        .install(cluster.placement(1))
        .await
        .unwrap();
    let new = &cluster.nodes[0];
    new.placement.install(cluster.placement(2)).await.unwrap();
    new.until_whole().await;
    let ask = Ask::key("k").w("all").r("all");
    let (owners, _) = cluster.owners(&ask);
    new.put(&ask, "value").await.unwrap();
    for owner in &owners {
        cluster.nodes[*owner].until_whole().await;
    }
    assert_eq!(new.values(&ask).await, ["value"]);
    for owner in owners {
        assert_eq!(epoch_of(&cluster.nodes[owner]), RingEpoch(2));
    }
}

#[tokio::test]
async fn a_write_that_meets_a_new_placement_goes_on_with_its_dot_to_the_new_owners() {
    let cluster = Cluster::start(4).await;
    let ask = Ask::key("k").w("all");
    let (owners, others) = cluster.owners(&ask);
    // At epoch 9 the last owner's place is taken by the node that owned nothing of the key.
    let mut document = cluster.document(9);
    let last = NodeIndex(u16::try_from(owners[2]).unwrap());
    let newcomer = NodeIndex(u16::try_from(others[0]).unwrap());
    let partition = usize::from(cluster.placement(1).locate("kv", b"k").0.0);
    for owner in &mut document.owners[partition * 3..partition * 3 + 3] {
        if *owner == last {
            *owner = newcomer;
        }
    }
    let newer = Placement::try_from(document).unwrap();
    cluster.nodes[owners[1]]
        .placement
        .install(newer)
        .await
        .unwrap();
    let minting = &cluster.nodes[owners[0]];
    minting.put(&ask, "value").await.unwrap();
    assert_eq!(epoch_of(minting), RingEpoch(9));
    let new_owners = [owners[0], owners[1], others[0]];
    cluster.nodes[others[0]].until_whole().await;
    let mut dots = Vec::new();
    for owner in new_owners {
        let copy = cluster.nodes[owner].copy(&ask).await.unwrap();
        dots.extend(copy.siblings().iter().map(|sibling| sibling.dot));
    }
    assert!(
        dots.len() == 3 && dots.iter().all(|dot| *dot == dots[0]),
        "one dot: {dots:?}"
    );
    // The read under the new placement does without the node that left.
    cluster.fail(owners[2], Fault::Down);
    assert_eq!(
        cluster.nodes[owners[1]].values(&ask.r("all")).await,
        ["value"]
    );
}

#[tokio::test]
async fn two_placements_of_one_epoch_are_refused() {
    let cluster = Cluster::start(3).await;
    let mut document = cluster.document(1);
    document.nodes[0].name = "another".into();
    let other = Placement::try_from(document).unwrap();
    assert!(cluster.nodes[0].placement.install(other).await.is_err());
}

#[tokio::test]
async fn gossip_hands_a_placement_over_again_after_a_failure() {
    let cluster = Cluster::start(3).await;
    let (new, old) = (&cluster.nodes[0], &cluster.nodes[1]);
    new.placement.install(cluster.placement(2)).await.unwrap();
    let tell = |from: &TestNode, to: &TestNode, rumors| {
        let from = wire::node(from.id);
        let reply = to.components.membership.on_gossip(&Gossip { from, rumors });
        reply.unwrap().rumors
    };
    let said = tell(&cluster.nodes[2], old, Vec::new());
    cluster.fail(1, Fault::Hangs);
    tell(old, new, said.clone());
    cluster.until_stuck(1).await;
    cluster.heal();
    tokio::time::pause();
    for _ in 0..6 {
        tokio::time::advance(Duration::from_secs(1)).await;
        tell(old, new, said.clone());
    }
    tokio::time::resume();
    until("it is handed over", async || epoch_of(old) == RingEpoch(2)).await;
}

#[tokio::test]
async fn a_write_is_taken_from_a_node_that_has_not_heard_that_n_fell() {
    let cluster = Cluster::start(5).await;
    let ask = Ask::key("k").w("all");
    let (owners, others) = cluster.owners(&ask);
    let to = |n| {
        [Change::ReplicationFactor(
            ReplicationFactor::new(n).unwrap(),
        )]
    };
    let five = cluster.placement(1).apply(&to(5)).unwrap();
    let three = five.apply(&to(3)).unwrap();
    for node in &cluster.nodes {
        node.placement.install(five.clone()).await.unwrap();
    }
    for owner in owners {
        let store = &cluster.nodes[owner].placement;
        store.install(three.clone()).await.unwrap();
    }
    cluster.nodes[others[0]].put(&ask, "value").await.unwrap();
}

#[tokio::test]
async fn a_write_to_all_needs_the_owners_that_were_added_since_it_began() {
    for is_forwarded in [false, true] {
        let cluster = Cluster::start(5).await;
        let ask = Ask::key("k").w("all");
        let first = cluster.owners(&ask).0[0];
        let (added, outsider) = ((first + 3) % 5, (first + 4) % 5);
        let mut document = cluster.document(9);
        document.replication_factor = ReplicationFactor::new(4).unwrap();
        let rows = document.partitions.ids().flat_map(|it| it.0..it.0 + 4);
        document.owners = rows.map(|node| NodeIndex(node % 5)).collect();
        let four = Placement::try_from(document).unwrap();
        let asked = if is_forwarded { outsider } else { first };
        let behind = &cluster.nodes[asked];
        // Nobody tells it the new placement before it asks.
        cluster.fail(asked, Fault::Refuses);
        for node in cluster.nodes.iter().filter(|node| node.id != behind.id) {
            node.placement.install(four.clone()).await.unwrap();
        }
        cluster.fail(added, Fault::Refuses);
        let error = behind.put(&ask, "value").await.unwrap_err();
        assert_eq!(error.code, ErrorCode::QuorumUnavailable, "{error}");
    }
}

#[tokio::test]
async fn a_write_that_is_stale_in_every_round_leaves_a_hint() {
    let cluster = Cluster::start_without_placement(3).await;
    // The others refuse this placement, so they never catch up.
    let mut ahead = cluster.document(3);
    ahead.hash_seed = HashSeed(99);
    let documents = [cluster.document(1), cluster.document(1), ahead];
    for (node, document) in cluster.nodes.iter().zip(documents) {
        let placement = Placement::try_from(document).unwrap();
        node.placement.install(placement).await.unwrap();
    }
    let (minting, missed) = (&cluster.nodes[0], cluster.nodes[2].id);
    let ask = Ask::key("k").w("all").within_ms(20_000);
    let error = minting.put(&ask, "value").await.unwrap_err();
    assert_eq!(
        (error.code, error.outcome),
        (ErrorCode::Unavailable, Outcome::Unknown)
    );
    until("a hint is kept", async || {
        let backlog = minting.hints.backlog();
        backlog
            .iter()
            .any(|(target, kept)| *target == missed && kept.hints == 1)
    })
    .await;
}

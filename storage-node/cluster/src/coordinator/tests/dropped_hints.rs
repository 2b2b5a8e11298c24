//! An owner has missed writes for which there is no hint, and the node that knows it leaves the partition.

use annulus_ring::Stage;

use super::cluster::{Ask, Fault};
use super::hints::until;
use super::moves::Operator;
use crate::components::Job;

#[tokio::test]
async fn an_owner_that_missed_a_delete_forgets_its_caches_although_who_knows_it_has_left() {
    let mut operator = Operator::start().await;
    let placement = operator.cluster.placement(1);
    let partition_of = |ask: &Ask| {
        placement
            .locate(ask.keyspace.as_str(), ask.key.as_bytes())
            .0
    };
    let moved = Ask::key("k");
    let partition = partition_of(&moved);
    let (leaver, away) = (operator.cluster.owners(&moved).0[0], operator.stayers[1]);
    let ask = (0..1_000)
        .map(|number| Ask::key(&format!("page-{number}")).cached())
        .find(|ask| partition_of(ask) == partition)
        .unwrap();
    let all = ask.clone().w("all");
    operator.node(leaver).put(&all, "old").await.unwrap();
    operator.cluster.fail(away, Fault::Down);
    operator.node(leaver).delete(&ask).await.unwrap();
    let target = operator.node(away).id;
    operator
        .node(leaver)
        .hints
        .assume_dropped(target, partition);
    // Up to here, a move does not need the other owners.
    for stage in Stage::ALL.into_iter().filter(|it| *it < Stage::Commit) {
        operator.walk_on(stage).await;
    }
    operator.enter(Some(Stage::Commit)).await;
    assert!(operator.node(away).copy(&ask).await.is_some());

    operator.cluster.heal();
    let leaver = operator.node(leaver);
    leaver.run(Job::AntiEntropy);
    until("the mark is removed", async || {
        leaver.hints.repairs_needed().is_empty()
    })
    .await;
    let kept = operator.node(away).copy(&ask).await;
    assert!(
        kept.is_none(),
        "the deleted value is still cached: {kept:?}"
    );
}

use std::time::Duration;

use annulus_proto::model::{ErrorCode, Outcome};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::keyspace::Levels;
use annulus_replica::keyspace::examples::first;
use annulus_ring::{NodeIndex, ReplicationFactor};

use super::cluster::{Ask, Cluster, Fault};
use super::hints::until;
use crate::components::Job;
use crate::membership::Liveness;

/// Starts a cluster in which these nodes hang, and all others believe them to be in the state `liveness`.
async fn hanging(nodes: &[usize], liveness: Liveness) -> Cluster {
    let cluster = Cluster::start(3).await;
    for hanging in nodes {
        cluster.fail(*hanging, Fault::Hangs);
        let id = cluster.nodes[*hanging].id;
        for node in &cluster.nodes {
            node.view.assume(id, liveness);
        }
    }
    cluster
}

#[tokio::test]
async fn an_owner_that_is_down_is_waited_for_by_nobody() {
    let cluster = hanging(&[2], Liveness::Down).await;
    let (ask, began) = (Ask::key("k").within_ms(20_000), SystemClock.now());
    for round in 0..20 {
        cluster.nodes[0]
            .put(&ask, &format!("{round}"))
            .await
            .unwrap();
        cluster.nodes[1].get(&ask).await.unwrap();
    }
    assert!(SystemClock.now() < began + Duration::from_secs(10));
}

#[tokio::test]
async fn a_quorum_that_owners_are_missing_from_is_refused_at_once_and_stays_what_it_was() {
    let cluster = hanging(&[1, 2], Liveness::Down).await;
    let (ask, began) = (Ask::key("k").within_ms(20_000), SystemClock.now());
    let put = cluster.nodes[0].put(&ask, "v").await.unwrap_err();
    let get = cluster.nodes[0].get(&ask).await.unwrap_err();
    for error in [put, get] {
        assert_eq!(error.code, ErrorCode::QuorumUnavailable, "{error}");
        assert_eq!(error.outcome, Outcome::Rejected, "{error}");
        assert!(
            error.message.contains("2 of the key's 3 owners are down"),
            "{error}"
        );
    }
    assert!(SystemClock.now() < began + Duration::from_secs(10));
    assert!(
        cluster.nodes[0].copy(&ask).await.is_none(),
        "nothing was written"
    );
    cluster.nodes[0]
        .put(&ask.clone().w("one"), "v")
        .await
        .unwrap();
}

#[tokio::test]
async fn a_suspect_is_read_from_last_and_written_to() {
    let cluster = hanging(&[1], Liveness::Suspect).await;
    cluster.heal();
    let ask = Ask::key("k");
    cluster.nodes[0]
        .put(&ask.clone().w("all"), "v")
        .await
        .unwrap();
    cluster.fail(1, Fault::Hangs);
    let began = SystemClock.now();
    for _ in 0..20 {
        cluster.nodes[0]
            .get(&ask.clone().within_ms(20_000))
            .await
            .unwrap();
    }
    assert!(
        SystemClock.now() < began + Duration::from_secs(10),
        "it was asked first"
    );
}

#[tokio::test]
async fn an_owner_that_is_down_is_owed_a_hint_at_once_and_others_hear_of_the_backlog() {
    let cluster = hanging(&[2], Liveness::Down).await;
    let (node, other) = (&cluster.nodes[0], &cluster.nodes[1]);
    let ask = Ask::key("k").within_ms(60_000);
    node.put(&ask, "v").await.unwrap();
    // The hint is kept at once, not only when the write's deadline has passed.
    until("a hint is kept", async || node.hints_pending() == 1).await;
    let bytes = node.hints.backlog_bytes();
    assert!(bytes > 0);
    for gossiping in &cluster.nodes {
        gossiping.run(Job::Gossip);
    }
    until("the other one hears of it", async || {
        let backlog = other.backlog_heard_of(node.id);
        backlog == Some(bytes)
    })
    .await;
}

#[tokio::test]
async fn a_node_that_is_down_is_not_asked_for_the_keyspaces_that_a_live_one_has_too() {
    let cluster = Cluster::start(3).await;
    let mut ahead = [1, 2];
    ahead.sort_by_key(|node| cluster.nodes[*node].id);
    let [live, dead] = ahead.map(|node| &cluster.nodes[node]);
    let mut document = first(&[]);
    document.version = 2;
    for node in [live, dead] {
        node.keyspaces.follow(&document, Levels::QUORUM);
    }
    for gossiping in [&cluster.nodes[0], live] {
        gossiping.run(Job::Gossip);
    }
    let asked = || cluster.nodes[0].components.membership.newest_keyspaces();
    tokio::select! {
        () = dead.components.membership.clone().run() => {}
        () = until("it is heard of", async || asked() == Some((dead.id, 2))) => {}
    }
    cluster.fail(ahead[1], Fault::Down);
    let is_missed = || cluster.nodes[0].view.liveness(dead.id) != Liveness::Alive;
    until("it is missed", async || is_missed()).await;
    let is_live = |_| asked() == Some((live.id, 2));
    until("only the live one is asked", async || (0..32).all(is_live)).await;
}

#[tokio::test]
async fn a_read_shows_only_what_a_quorum_of_all_owners_has_while_some_are_down() {
    let cluster = Cluster::start_without_placement(5).await;
    let mut document = cluster.document(1);
    document.replication_factor = ReplicationFactor::new(5).unwrap();
    let rows = document.partitions.ids().flat_map(|_| 0..5);
    document.owners = rows.map(NodeIndex).collect();
    for node in &cluster.nodes {
        let placement = document.clone().try_into().unwrap();
        node.placement.install(placement).await.unwrap();
    }
    let (node, ask) = (&cluster.nodes[0], Ask::key("k"));
    for down in &cluster.nodes[3..] {
        node.view.assume(down.id, Liveness::Down);
    }
    cluster.fail(2, Fault::RefusesMerges);
    node.put(&ask.clone().w("2"), "v").await.unwrap();
    // Two of the three that are up have it, but a later read may ask the three others.
    let error = node.get(&ask).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::QuorumUnavailable, "{error}");
    cluster.heal();
    assert_eq!(node.values(&ask).await, ["v"]);
}

use std::time::Duration;

use annulus_causality::VersionVector;
use annulus_proto::model::{ErrorCode, Outcome, RequestError};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_ring::{NodeIndex, Placement, PlacementDocument, ReplicationFactor};
use bytes::Bytes;
use futures::future::join;
use tokio::time::sleep;

use super::ask::{careful, hasty, put_of};
use super::cluster::{Ask, Cluster, Fault};
use crate::coordinator::Written;
use crate::coordinator::forwarding::Forwardable as _;
use crate::peer::{Quorum, QuorumWrite};

/// Time since the first try of a write, which is more than the machine of the tests may stall.
const A_STALL: Duration = Duration::from_secs(60);

fn verdict(error: &RequestError) -> (ErrorCode, Outcome) {
    (error.code, error.outcome)
}

#[tokio::test]
async fn there_is_no_wrong_node() {
    let cluster = Cluster::start(5).await;
    for (writer, node) in cluster.nodes.iter().enumerate() {
        let ask = Ask::key(&format!("key-{writer}"));
        node.put(&ask, "value").await.unwrap();
        for reader in &cluster.nodes {
            assert_eq!(reader.values(&ask).await, ["value"]);
        }
    }
}

#[tokio::test]
async fn what_owners_say_of_themselves_is_not_taken_for_the_asked_node_s_word() {
    let cluster = Cluster::start(5).await;
    for owner in &cluster.nodes[1..] {
        owner.replica.stop().await.unwrap();
    }
    let asked = &cluster.nodes[0];
    let placement = asked.placement.current().unwrap();
    let own = placement.index_of(asked.id).unwrap();
    let is_elsewhere = |key: &String| {
        let (_, owners) = placement.locate("kv", key.as_bytes());
        !owners.contains(&own)
    };
    let mut keys = (0..).map(|number| format!("key-{number}"));
    let ask = Ask::key(&keys.find(is_elsewhere).unwrap());
    let error = asked.put(&ask, "value").await.unwrap_err();
    let (name, said) = error.message.split_once(": ").unwrap();
    assert!(name.starts_with("node-") && name != "node-1", "{error}");
    assert_eq!(said, "this node's storage is stopping");
}

#[tokio::test]
async fn all_owners_get_every_write() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").w("one");
    cluster.nodes[0].put(&ask, "value").await.unwrap();
    cluster.converged(&ask).await;
}

#[tokio::test]
async fn a_context_replaces_what_it_covers_and_blind_writes_are_siblings() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k");
    let first = cluster.nodes[0].put(&ask, "first").await.unwrap();
    cluster.nodes[1].put(&ask, "blind").await.unwrap();
    cluster.nodes[2]
        .put(&ask.clone().context(&first.clock), "second")
        .await
        .unwrap();
    let mut values = cluster.nodes[0].values(&ask).await;
    values.sort_unstable();
    assert_eq!(values, ["blind", "second"]);
}

#[tokio::test]
async fn the_last_writer_wins_where_the_keyspace_says_so_and_versions_grow() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").lww();
    let mut versions = Vec::new();
    for (turn, node) in [0, 1, 2, 0, 2, 1].into_iter().enumerate() {
        versions.push(
            cluster.nodes[node]
                .put(&ask, &format!("{turn}"))
                .await
                .unwrap()
                .version,
        );
    }
    assert!(versions.is_sorted_by(|a, b| a < b), "{versions:?}");
    assert_eq!(cluster.nodes[1].values(&ask).await, ["5"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn versions_grow_whichever_node_is_asked_and_however_quickly() {
    let cluster = Cluster::start(3).await;
    for key in 0..40 {
        let ask = Ask::key(&format!("k{key}")).lww();
        let mut versions = Vec::new();
        for turn in 0..50 {
            let node = &cluster.nodes[(turn + key) % 3];
            versions.push(node.put(&ask, &format!("{turn}")).await.unwrap().version);
        }
        assert!(versions.is_sorted_by(|a, b| a < b), "{versions:?}");
        assert_eq!(cluster.nodes[key % 3].values(&ask).await, ["49"]);
    }
}

#[tokio::test]
async fn a_context_of_an_own_write_replaces_nobody_elses() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k");
    cluster.nodes[0].put(&ask, "unseen").await.unwrap();
    let own = cluster.nodes[0].put(&ask, "own").await.unwrap();
    let next = ask.clone().context(&own.clock);
    cluster.nodes[0].put(&next, "next").await.unwrap();
    let mut values = cluster.nodes[1].values(&ask).await;
    values.sort_unstable();
    assert_eq!(values, ["next", "unseen"]);
}

#[tokio::test]
async fn a_quorum_outlives_a_dead_node() {
    let cluster = Cluster::start(3).await;
    for fault in [
        Fault::Down,
        Fault::Refuses,
        Fault::Hangs,
        Fault::LosesReplies,
    ] {
        cluster.heal();
        cluster.fail(2, fault);
        let ask = Ask::key(&format!("{fault:?}"));
        cluster.nodes[0].put(&ask, "value").await.unwrap();
        assert_eq!(cluster.nodes[1].values(&ask).await, ["value"]);
    }
}

#[tokio::test]
async fn a_write_that_is_known_to_miss_its_quorum_leaves_no_trace() {
    let cluster = Cluster::start(5).await;
    let ask = Ask::key("k").w("all");
    let (owners, others) = cluster.owners(&ask);
    cluster.fail(owners[1], Fault::Down);
    for node in [owners[0], owners[2], others[0]] {
        let error = cluster.nodes[node].put(&ask, "value").await.unwrap_err();
        assert_eq!(
            verdict(&error),
            (ErrorCode::QuorumUnavailable, Outcome::Rejected),
            "{error}"
        );
    }
    for owner in owners {
        assert_eq!(cluster.nodes[owner].copy(&ask).await, None);
    }
}

#[tokio::test]
async fn a_write_that_missed_its_quorum_after_the_mint_is_unknown() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").w("all");
    cluster.fail(1, Fault::Refuses);
    let error = cluster.nodes[0].put(&ask, "value").await.unwrap_err();
    assert_eq!(
        verdict(&error),
        (ErrorCode::QuorumUnavailable, Outcome::Unknown),
        "{error}"
    );
    cluster.fail(1, Fault::Hangs);
    let ask = ask.within_ms(2_000);
    let error = cluster.nodes[0].put(&ask, "value").await.unwrap_err();
    assert_eq!(
        verdict(&error),
        (ErrorCode::Timeout, Outcome::Unknown),
        "{error}"
    );
    cluster.nodes[0].replica.settled().await.unwrap(); // the errors do not wait for a log
    assert!(cluster.nodes[0].copy(&ask).await.is_some(), "it did happen");
}

#[tokio::test]
async fn a_lost_reply_leads_to_the_next_owner_and_still_to_one_value() {
    let cluster = Cluster::start(5).await;
    let ask = Ask::key("k");
    let (owners, others) = cluster.owners(&ask);
    cluster.fail(owners[0], Fault::LosesReplies);
    cluster.nodes[others[0]].put(&ask, "value").await.unwrap();
    cluster.heal();
    assert_eq!(
        cluster.nodes[others[1]].values(&ask.clone().r("all")).await,
        ["value"]
    );
}

#[tokio::test]
async fn a_forwarded_write_of_which_all_replies_are_lost_is_unknown() {
    let cluster = Cluster::start(5).await;
    let ask = Ask::key("k").within_ms(500);
    let (owners, others) = cluster.owners(&ask);
    for owner in &owners {
        cluster.fail(*owner, Fault::LosesReplies);
    }
    let error = cluster.nodes[others[0]]
        .put(&ask, "value")
        .await
        .unwrap_err();
    assert_eq!(error.outcome, Outcome::Unknown, "{error}");
}

#[tokio::test]
async fn a_forwarded_write_that_reached_nobody_is_rejected() {
    let cluster = Cluster::start(5).await;
    let ask = Ask::key("k");
    let (owners, others) = cluster.owners(&ask);
    for owner in &owners {
        cluster.fail(*owner, Fault::Refuses);
    }
    let error = cluster.nodes[others[0]]
        .put(&ask, "value")
        .await
        .unwrap_err();
    assert_eq!(
        verdict(&error),
        (ErrorCode::QuorumUnavailable, Outcome::Rejected),
        "{error}"
    );
}

#[tokio::test]
async fn an_owner_that_hangs_leaves_time_for_the_next() {
    let cluster = Cluster::start(5).await;
    let ask = Ask::key("k").within_ms(1000);
    let (owners, others) = cluster.owners(&ask);
    cluster.fail(owners[0], Fault::Hangs);
    cluster.nodes[others[0]].put(&ask, "value").await.unwrap();
}

#[tokio::test]
async fn a_retry_with_the_same_request_id_makes_no_sibling() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").id(1);
    let first = cluster.nodes[0].put(&ask, "value").await.unwrap();
    let again = cluster.nodes[0].put(&ask, "value").await.unwrap();
    assert_eq!(first, again);
    for node in &cluster.nodes {
        node.put(&ask, "value").await.unwrap();
    }
    assert_eq!(cluster.nodes[1].values(&ask).await, ["value"]);
    // Overwritten in between, the retry does not bring it back.
    let seen = cluster.nodes[1].get(&ask).await.unwrap().state.context();
    cluster.nodes[1]
        .put(&Ask::key("k").context(&seen), "newer")
        .await
        .unwrap();
    cluster.converged(&ask).await;
    cluster.nodes[2].put(&ask, "value").await.unwrap();
    assert_eq!(cluster.nodes[0].values(&ask).await, ["newer"]);
}

/// Starts a cluster in which the key was written by request 1, and then by another one. Its first owner has missed
/// both, and gets them from nobody. Returns the answer to request 1, too.
async fn missed_by_the_first_owner(ask: &Ask) -> (Cluster, Written) {
    let cluster = Cluster::start(3).await;
    let (owners, _) = cluster.owners(ask);
    cluster.fail(owners[0], Fault::Refuses);
    let node = &cluster.nodes[owners[1]];
    let first = node.put(&ask.clone().id(1), "first").await.unwrap();
    node.put(&ask.clone().id(2), "second").await.unwrap();
    node.noticed_missed_writes(2).await;
    cluster.fail(owners[0], Fault::RefusesMerges);
    assert_eq!(cluster.nodes[owners[0]].copy(ask).await, None);
    (cluster, first)
}

#[tokio::test]
async fn a_retry_at_an_owner_that_has_missed_the_first_try_replaces_no_newer_write() {
    let ask = Ask::key("k").lww();
    let (cluster, first) = missed_by_the_first_owner(&ask).await;
    let (owners, _) = cluster.owners(&ask);
    let retry = ask.clone().id(1).again_after(A_STALL);
    let again = cluster.nodes[owners[1]].put(&retry, "first").await;
    assert_eq!(again.unwrap(), first);
    cluster.heal();
    for node in &cluster.nodes {
        assert_eq!(node.values(&ask).await, ["second"]);
    }
}

#[tokio::test]
async fn a_retry_replaces_no_newer_write_although_reads_ask_only_the_owner_that_missed_both() {
    let keyspace = hasty().name;
    let ask = Ask {
        keyspace,
        ..Ask::key("k")
    };
    let (cluster, first) = missed_by_the_first_owner(&ask).await;
    let (owners, _) = cluster.owners(&ask);
    let retry = ask.clone().id(1).again_after(A_STALL);
    let again = cluster.nodes[owners[0]].put(&retry, "first").await;
    assert_eq!(again.unwrap(), first);
    cluster.heal();
    assert_eq!(cluster.nodes[0].values(&ask.r("all")).await, ["second"]);
}

#[tokio::test]
async fn a_retry_does_not_acknowledge_a_first_try_that_lost_by_the_clock_of_a_paused_owner() {
    const PAUSE: Duration = Duration::from_secs(10);
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").lww();
    let (owners, _) = cluster.owners(&ask);
    let (paused, other) = (&cluster.nodes[owners[0]], &cluster.nodes[owners[1]]);
    cluster.fail(owners[0], Fault::Refuses);
    paused.set_clock_behind(PAUSE);
    other.put(&ask, "earlier").await.unwrap();
    other.noticed_missed_writes(1).await;
    let first = paused.put(&ask.clone().id(1), "later").await;
    assert_eq!(first.unwrap_err().outcome, Outcome::Unknown);

    paused.set_clock_behind(Duration::ZERO);
    cluster.heal();
    for node in [other, paused] {
        let again = node.put(&ask.clone().id(1).again(), "later").await;
        let message = again.unwrap_err().message;
        assert!(message.contains("has lost to another write"), "{message}");
        assert_eq!(node.values(&ask).await, ["earlier"]);
    }
}

/// Returns request 1 as a coordinator sends it to an owner.
fn first_write(ask: &Ask, read_quorum: usize) -> QuorumWrite {
    QuorumWrite {
        keyspace: ask.keyspace.clone(),
        key: ask.key.clone(),
        value: Some(Bytes::from_static(b"first")),
        context: VersionVector::new(),
        ttl: None,
        write_quorum: Quorum::exactly(2),
        read_quorum: Quorum::exactly(read_quorum),
        request_id: ask.clone().id(1).request_id.unwrap(),
        first_tried_ms: SystemClock.wall_ms(),
        is_retry: false,
        sloppy: false,
    }
}

#[tokio::test]
async fn the_next_owner_that_is_asked_for_a_write_replaces_no_newer_one() {
    let ask = Ask::key("k").lww();
    let (cluster, first) = missed_by_the_first_owner(&ask).await;
    let (owners, _) = cluster.owners(&ask);
    let write = first_write(&ask, 2);
    let (to, epoch) = (cluster.nodes[owners[0]].id, cluster.placement(1).epoch());
    let (node, deadline) = (&cluster.nodes[owners[1]], SystemClock.now() + ask.timeout);
    let peer = node.parts.peers.to(to, epoch, deadline);
    let answer = write.there(&node.coordinator, peer, true).await;
    assert_eq!(answer.unwrap().version, first.version);
    cluster.heal();
    assert_eq!(node.values(&ask).await, ["second"]);
}

#[tokio::test]
async fn the_next_owner_is_asked_for_a_write_although_reads_want_all_and_one_hangs() {
    let cluster = Cluster::start(3).await;
    let keyspace = careful().name;
    let ask = Ask {
        keyspace,
        ..Ask::key("k")
    };
    let (owners, _) = cluster.owners(&ask);
    cluster.fail(owners[2], Fault::Hangs);
    let (to, epoch) = (cluster.nodes[owners[0]].id, cluster.placement(1).epoch());
    let (node, deadline) = (&cluster.nodes[owners[1]], SystemClock.now() + ask.timeout);
    let write = first_write(&ask, 3);
    let peer = node.parts.peers.to(to, epoch, deadline);
    let answer = write.there(&node.coordinator, peer, true).await;
    answer.unwrap();
}

/// Starts a cluster of five nodes that own every key.
async fn with_five_copies() -> Cluster {
    let cluster = Cluster::start_without_placement(5).await;
    let document = PlacementDocument {
        replication_factor: ReplicationFactor::new(5).unwrap(),
        owners: (0..8 * 5).map(|place| NodeIndex(place % 5)).collect(),
        ..cluster.document(1)
    };
    for node in &cluster.nodes {
        let placement = Placement::try_from(document.clone()).unwrap();
        node.placement.install(placement).await.unwrap();
    }
    cluster
}

#[tokio::test]
async fn the_next_owner_is_asked_for_a_write_that_reads_may_miss_although_most_owners_are_away() {
    let cluster = with_five_copies().await;
    let ask = Ask::key("k").lww().within_ms(2000);
    for (owner, fault) in [(0, Fault::Down), (1, Fault::Down), (2, Fault::Hangs)] {
        cluster.fail(owner, fault);
    }
    let (to, epoch) = (cluster.nodes[4].id, cluster.placement(1).epoch());
    for (read_quorum, is_made) in [(4, false), (1, true)] {
        let deadline = SystemClock.now() + ask.timeout;
        let write = first_write(&ask, read_quorum);
        let node = &cluster.nodes[3];
        let peer = node.parts.peers.to(to, epoch, deadline);
        let answer = write.there(&node.coordinator, peer, true).await;
        assert_eq!(answer.is_ok(), is_made, "{read_quorum}");
    }
}

#[tokio::test]
async fn a_retry_that_comes_too_late_to_be_known_changes_nothing() {
    let cluster = Cluster::start(3).await;
    let (node, ask) = (&cluster.nodes[0], Ask::key("k").lww());
    let retry = ask.clone().id(1).again_after(A_STALL);
    node.put(&ask.clone().id(1), "old").await.unwrap();
    for sequence in 2..9 {
        node.put(&ask.clone().id(sequence), "new").await.unwrap();
    }
    node.put(&retry, "old").await.unwrap();
    assert_eq!(node.values(&ask).await, ["new"], "it is known");
    node.put(&ask.clone().id(9), "newest").await.unwrap();
    let late = node.put(&retry, "old").await.unwrap_err();
    assert_eq!(late.outcome, Outcome::Unknown);
    node.delete(&retry).await.unwrap_err();
    assert_eq!(node.values(&ask).await, ["newest"]);
}

#[tokio::test]
async fn a_late_retry_changes_nothing_through_a_node_that_cannot_tell_the_time() {
    let cluster = Cluster::start(3).await;
    let (node, ask) = (&cluster.nodes[0], Ask::key("k").lww());
    node.put(&ask.clone().id(1), "old").await.unwrap();
    for sequence in 2..10 {
        node.put(&ask.clone().id(sequence), "new").await.unwrap();
    }
    node.set_clock_ahead(Duration::from_secs(3_600));
    let retry = ask.clone().id(1).again_after(A_STALL);
    let late = node.put(&retry, "old").await;
    assert_eq!(node.values(&ask).await, ["new"]);
    assert_eq!(
        verdict(&late.unwrap_err()),
        (ErrorCode::Unavailable, Outcome::Rejected)
    );
}

#[tokio::test]
async fn a_retry_that_is_no_longer_known_changes_nothing_however_slow_the_owners_are() {
    /// More than the clocks of two nodes may differ.
    const DELAY: Duration = Duration::from_millis(600);
    let cluster = Cluster::start(3).await;
    let (node, ask) = (&cluster.nodes[0], Ask::key("k").lww().within_ms(20_000));
    let (everywhere, began) = (ask.clone().w("all"), SystemClock.now());
    node.put(&everywhere.clone().id(1), "old").await.unwrap();
    for sequence in 2..10 {
        let newer = everywhere.clone().id(sequence);
        node.put(&newer, "new").await.unwrap();
    }
    cluster.fail(1, Fault::Holds);
    cluster.fail(2, Fault::Holds);
    let mut retry = put_of(&ask.clone().id(1), "old");
    let tried_for = SystemClock.now() - began;
    retry.tried_for = Some(tried_for);
    let release = async {
        sleep(tried_for + DELAY).await;
        cluster.heal();
    };
    let (late, ()) = join(node.coordinator.write(retry), release).await;
    assert_eq!(node.values(&ask).await, ["new"]);
    assert_eq!(
        verdict(&late.unwrap_err()),
        (ErrorCode::Conflict, Outcome::Unknown)
    );
}

#[tokio::test]
async fn a_retry_that_is_forgotten_while_an_answer_is_lost_changes_nothing() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").lww().w("all").within_ms(60_000);
    let (owners, _) = cluster.owners(&ask);
    let (first, asked) = (&cluster.nodes[owners[0]], &cluster.nodes[owners[1]]);
    first.put(&ask.clone().id(1), "old").await.unwrap();
    cluster.fail(owners[0], Fault::LosesReplies);
    let again = ask.clone().w("quorum").id(1).again();
    let mut retry = Box::pin(asked.put(&again, "old"));
    while asked.coordinator.0.metrics.forwarded_writes.get() == 0 {
        assert!(futures::poll!(&mut retry).is_pending());
        sleep(Duration::from_millis(1)).await;
    }
    for sequence in 2..10 {
        first.put(&ask.clone().id(sequence), "new").await.unwrap();
    }
    let late = retry.await;
    cluster.heal();
    assert_eq!(asked.values(&ask).await, ["new"]);
    assert_eq!(
        verdict(&late.unwrap_err()),
        (ErrorCode::Conflict, Outcome::Unknown)
    );
}

#[tokio::test]
async fn an_owner_refuses_a_retry_whose_first_try_it_may_have_forgotten() {
    let cluster = Cluster::start(3).await;
    let (node, ask) = (&cluster.nodes[0], Ask::key("k").lww().w("all"));
    let retry = QuorumWrite {
        is_retry: true,
        ..first_write(&ask, 2)
    };
    node.put(&ask.clone().id(1), "first").await.unwrap();
    for sequence in 2..10 {
        node.put(&ask.clone().id(sequence), "new").await.unwrap();
    }
    // As if these had come after the coordinator's read.
    let (epoch, deadline) = (
        cluster.placement(1).epoch(),
        SystemClock.now() + ask.timeout,
    );
    let peer = node.parts.peers.to(cluster.nodes[1].id, epoch, deadline);
    let Err(crate::peer::PeerFailure::Refused(error)) = peer.write(&retry).await else {
        panic!("it was not refused");
    };
    assert_eq!(verdict(&error), (ErrorCode::Conflict, Outcome::Unknown));
    assert_eq!(node.values(&ask).await, ["new"]);
}

#[tokio::test]
async fn a_client_that_goes_away_leaves_no_write_behind_on_one_owner() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k");
    let mut put = Box::pin(cluster.nodes[0].put(&ask, "value"));
    assert!(futures::poll!(&mut put).is_pending());
    drop(put);
    cluster.converged(&ask).await;
}

#[tokio::test]
async fn impossible_demands_are_refused() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k");
    let write = cluster.nodes[0]
        .put(&ask.clone().w("4"), "value")
        .await
        .unwrap_err();
    let read = cluster.nodes[0].get(&ask.clone().r("4")).await.unwrap_err();
    let delete = cluster.nodes[0]
        .delete(&ask.clone().r("4"))
        .await
        .unwrap_err();
    for error in [write, read, delete] {
        assert_eq!(
            verdict(&error),
            (ErrorCode::InvalidArgument, Outcome::Rejected)
        );
    }
    assert_eq!(cluster.copies(&ask).await, [None, None, None]);
}

#[tokio::test]
async fn a_write_past_its_deadline_is_not_begun() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").within_ms(0);
    let error = cluster.nodes[0].put(&ask, "value").await.unwrap_err();
    assert_eq!(verdict(&error), (ErrorCode::Timeout, Outcome::Rejected));
    assert_eq!(cluster.copies(&ask).await, [None, None, None]);
}

#[tokio::test]
async fn a_keyspace_that_names_more_copies_than_are_left_needs_all_of_them() {
    let cluster = Cluster::start(3).await;
    let ask = Ask {
        keyspace: careful().name,
        ..Ask::key("k")
    };
    cluster.nodes[0].put(&ask, "value").await.unwrap();
    cluster.nodes[0].get(&ask).await.unwrap();
    cluster.fail(2, Fault::Hangs);
    cluster.nodes[0].get(&ask.within_ms(100)).await.unwrap_err();
}

#[tokio::test]
async fn a_quorum_outlives_a_dead_node_while_the_number_of_copies_changes() {
    let cluster = Cluster::start_without_placement(5).await;
    let vacant = NodeIndex::VACANT;
    let row = [NodeIndex(0), NodeIndex(1), NodeIndex(2), vacant, vacant];
    let document = PlacementDocument {
        replication_factor: ReplicationFactor::new(5).unwrap(),
        owners: row.repeat(8),
        ..cluster.document(1)
    };
    for node in &cluster.nodes {
        let placement = Placement::try_from(document.clone()).unwrap();
        node.placement.install(placement).await.unwrap();
    }
    cluster.fail(2, Fault::Down);
    let ask = Ask::key("k");
    cluster.nodes[0].put(&ask, "value").await.unwrap();
    assert_eq!(cluster.nodes[1].values(&ask).await, ["value"]);
    let forwarded = Ask::key("forwarded");
    cluster.nodes[4].put(&forwarded, "value").await.unwrap();
    for (node, level) in [(0, "all"), (0, "3"), (4, "3")] {
        let more = Ask::key("k").r(level).w(level);
        cluster.nodes[node].put(&more, "other").await.unwrap_err();
        cluster.nodes[node].get(&more).await.unwrap_err();
    }
}

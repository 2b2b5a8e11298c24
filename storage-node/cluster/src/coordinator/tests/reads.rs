use std::time::Duration;

use annulus_proto::model::{ErrorCode, Outcome};
use annulus_replica::clock::{Clock as _, SystemClock};
use futures::future::join_all;

use super::cluster::{Ask, Cluster, Fault, TestNode};

/// A cluster in which only `holder` has the value.
async fn value_on_one(holder: usize, ask: &Ask) -> Cluster {
    let cluster = Cluster::start(3).await;
    for node in (0..3).filter(|node| *node != holder) {
        cluster.fail(node, Fault::Refuses);
    }
    cluster.nodes[holder]
        .put(&ask.clone().w("one"), "value")
        .await
        .unwrap();
    cluster.nodes[holder].noticed_missed_writes(2).await;
    cluster.heal();
    let copies = cluster.copies(ask).await;
    assert_eq!(
        copies.iter().flatten().count(),
        1,
        "the others lack it: {copies:?}"
    );
    cluster
}

#[tokio::test]
async fn an_absent_key_is_found_to_be_absent() {
    let cluster = Cluster::start(5).await;
    for node in &cluster.nodes {
        let found = node.get(&Ask::key("nobody wrote it")).await.unwrap();
        assert!(found.state.siblings().is_empty() && found.state.clock().is_empty());
    }
}

#[tokio::test]
async fn a_quorum_read_that_shows_a_minority_write_puts_it_on_a_quorum_first() {
    let ask = Ask::key("k");
    let cluster = value_on_one(1, &ask).await;
    cluster.fail(2, Fault::Down); // so that the read can't do without the holder
    assert_eq!(cluster.nodes[0].values(&ask).await, ["value"]);
    assert!(
        cluster.nodes[0].copy(&ask).await.is_some(),
        "repaired before the answer"
    );
}

#[tokio::test]
async fn a_read_of_all_mends_all() {
    let ask = Ask::key("k");
    let cluster = value_on_one(2, &ask).await;
    assert_eq!(
        cluster.nodes[0].values(&ask.clone().r("all")).await,
        ["value"]
    );
    cluster.converged(&ask).await;
}

#[tokio::test]
async fn a_read_whose_repair_fails_shows_nothing() {
    let ask = Ask::key("k");
    let cluster = value_on_one(1, &ask).await;
    cluster.fail(0, Fault::RefusesMerges);
    cluster.fail(2, Fault::RefusesMerges);
    let error = cluster.nodes[1].get(&ask).await.unwrap_err();
    assert_eq!(
        (error.code, error.outcome),
        (ErrorCode::QuorumUnavailable, Outcome::Rejected)
    );
    cluster.heal();
    assert_eq!(cluster.nodes[1].values(&ask).await, ["value"]);
}

#[tokio::test]
async fn an_owner_that_was_not_asked_takes_the_repair_when_the_stale_one_fails() {
    let ask = Ask::key("k");
    let cluster = value_on_one(1, &ask).await;
    for stale in [0, 2] {
        cluster.heal();
        cluster.fail(stale, Fault::RefusesMerges);
        assert_eq!(cluster.nodes[1].values(&ask).await, ["value"]);
    }
}

#[tokio::test]
async fn a_context_widens_a_read_until_it_is_reached() {
    let ask = Ask::key("k");
    let cluster = value_on_one(2, &ask).await;
    let written = cluster.nodes[2]
        .get(&ask.clone().r("one"))
        .await
        .unwrap()
        .state
        .context();
    let plain = ask.clone().r("one");
    let session = ask.clone().r("one").context(&written);
    assert!(
        cluster.nodes[0].values(&plain).await.is_empty(),
        "its own copy lacks it"
    );
    assert_eq!(cluster.nodes[0].values(&session).await, ["value"]);
}

#[tokio::test]
async fn a_context_that_no_reachable_owner_has_seen_is_an_error() {
    let ask = Ask::key("k");
    let cluster = value_on_one(2, &ask).await;
    let written = cluster.nodes[2]
        .get(&ask.clone().r("one"))
        .await
        .unwrap()
        .state
        .context();
    cluster.fail(2, Fault::Down);
    let error = cluster.nodes[0]
        .get(&ask.r("one").context(&written))
        .await
        .unwrap_err();
    assert_eq!(error.code, ErrorCode::QuorumUnavailable);
    assert!(error.message.contains("context not reached"), "{error}");
}

#[tokio::test]
async fn too_few_owners_fail_a_read() {
    let cluster = Cluster::start(5).await;
    let ask = Ask::key("k");
    let (owners, others) = cluster.owners(&ask);
    cluster.nodes[others[0]]
        .put(&ask.clone().w("all"), "value")
        .await
        .unwrap();
    cluster.fail(owners[0], Fault::Down);
    cluster.fail(owners[1], Fault::Refuses);
    let error = cluster.nodes[others[0]].get(&ask).await.unwrap_err();
    assert_eq!(
        (error.code, error.outcome),
        (ErrorCode::QuorumUnavailable, Outcome::Rejected)
    );
    assert_eq!(
        cluster.nodes[others[0]].values(&ask.r("one")).await,
        ["value"]
    );
}

#[tokio::test]
async fn an_error_says_which_node_it_is_about_by_name() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").r("all").w("all");
    cluster.fail(1, Fault::Refuses);
    let read = cluster.nodes[0].get(&ask).await.unwrap_err();
    let written = cluster.nodes[0].put(&ask, "v").await.unwrap_err();
    for error in [read, written] {
        assert!(error.message.contains("node-2 was not asked"), "{error}");
        let id = cluster.nodes[1].id.to_string();
        assert!(!error.message.contains(&id), "{error}");
    }
    cluster.heal();
    cluster.nodes[2].replica.stop().await.unwrap();
    let error = cluster.nodes[0].put(&ask, "v").await.unwrap_err();
    let refusal = "node-3: this node's storage is stopping";
    assert!(error.message.contains(refusal), "{error}");
}

#[tokio::test]
async fn owners_that_hang_end_a_read_at_its_deadline() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").within_ms(300);
    cluster.fail(1, Fault::Hangs);
    cluster.fail(2, Fault::Hangs);
    let error = cluster.nodes[0].get(&ask).await.unwrap_err();
    assert_eq!(
        (error.code, error.outcome),
        (ErrorCode::Timeout, Outcome::Rejected)
    );
}

#[tokio::test]
async fn a_slow_owner_is_replaced_long_before_the_deadline() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k");
    cluster.nodes[0]
        .put(&ask.clone().w("all"), "value")
        .await
        .unwrap();
    for slow in [1, 2] {
        cluster.heal();
        cluster.fail(slow, Fault::Hangs);
        let asked = SystemClock.now();
        assert_eq!(cluster.nodes[0].values(&ask).await, ["value"]);
        assert!(
            SystemClock.now() - asked < Duration::from_secs(2),
            "timeout is 5 s"
        );
    }
}

/// Spends the budget of extra reads, so that a read asks one more owner only if it has to.
fn spend_budget(node: &TestNode) {
    while node.coordinator.0.speculation.lock().spend() {}
}

#[tokio::test]
async fn a_slow_owner_is_replaced_without_a_budget_too() {
    let cluster = Cluster::start(3).await;
    let (ask, reader) = (Ask::key("k"), &cluster.nodes[0]);
    reader.put(&ask.clone().w("all"), "value").await.unwrap();
    for slow in [1, 2] {
        cluster.heal();
        cluster.fail(slow, Fault::Hangs);
        spend_budget(reader);
        let asked = SystemClock.now();
        assert_eq!(reader.values(&ask).await, ["value"]);
        assert!(SystemClock.now() - asked < Duration::from_secs(2));
    }
}

#[tokio::test]
async fn where_all_owners_are_slow_no_more_are_asked_than_the_budget_allows() {
    let cluster = Cluster::start(3).await;
    let (ask, reader) = (Ask::key("k"), &cluster.nodes[0]);
    cluster.fail(1, Fault::Slow);
    cluster.fail(2, Fault::Slow);
    reader.put(&ask.clone().w("all"), "value").await.unwrap();
    spend_budget(reader);
    // A read that has waited twice as long as usual asks one more owner, whatever the budget.
    tokio::time::pause();
    assert_eq!(reader.values(&ask).await, ["value"]);
    assert_eq!(reader.coordinator.0.metrics.speculative_reads.get(), 0);
}

#[tokio::test]
async fn many_who_read_a_key_at_the_same_time_see_all_writes() {
    let cluster = Cluster::start(3).await;
    let (ask, node) = (Ask::key("hot"), &cluster.nodes[0]);
    for value in ["one", "two"] {
        let seen = node.get(&ask).await.unwrap().state.context();
        node.put(&ask.clone().context(&seen), value).await.unwrap();
        let reads = join_all((0..200).map(|_| node.values(&ask))).await;
        assert!(reads.iter().all(|read| *read == [value]), "{reads:?}");
    }
}

#[tokio::test]
async fn who_reads_beside_others_gives_up_at_its_own_deadline() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("hot").r("all");
    cluster.fail(1, Fault::Hangs);
    let (short, long) = (ask.clone().within_ms(50), ask.clone().within_ms(400));
    let node = &cluster.nodes[0];
    tokio::time::pause(); // only waiting counts as time
    let begun = SystemClock.now();
    let short = async {
        let reads = join_all((0..20).map(|_| node.get(&short))).await;
        (reads, SystemClock.now() - begun)
    };
    let (first, (reads, took)) = tokio::join!(node.get(&long), short);
    assert!(first.is_err() && took < Duration::from_millis(300));
    for read in reads {
        assert_eq!(read.unwrap_err().code, ErrorCode::Timeout);
    }
}

#[tokio::test]
async fn nobody_gives_a_cache_back_what_it_let_go() {
    let ask = Ask::key("k").cached();
    let cluster = value_on_one(1, &ask).await;
    let read = ask.clone().r("all");
    assert_eq!(cluster.nodes[0].values(&read).await, ["value"]);
    let copies = cluster.copies(&ask).await;
    assert_eq!(copies.iter().flatten().count(), 1, "{copies:?}");
}

#[tokio::test]
async fn who_has_seen_what_a_cache_let_go_since_reads_what_is_there() {
    let cluster = Cluster::start(3).await;
    let (ask, node) = (Ask::key("k").cached().w("all"), &cluster.nodes[0]);
    node.put(&ask, "old").await.unwrap();
    let seen = node.get(&ask).await.unwrap().state.context();
    for holder in &cluster.nodes {
        holder.let_go(&ask).await;
    }
    node.put(&ask, "new").await.unwrap();
    assert_eq!(node.values(&ask.context(&seen)).await, ["new"]);
}

#[tokio::test]
async fn a_delete_reaches_who_kept_what_others_let_go() {
    for holder in 0..3 {
        let ask = Ask::key("k").cached();
        let cluster = value_on_one(holder, &ask).await;
        let written = SystemClock.wall_ms();
        while SystemClock.wall_ms() == written {
            tokio::task::yield_now().await;
        }
        let delete = ask.clone().w("all");
        cluster.nodes[0].delete(&delete).await.unwrap();
        for node in &cluster.nodes {
            assert!(node.values(&ask.clone().r("one")).await.is_empty());
        }
    }
}

#[tokio::test]
async fn an_owner_that_was_not_asked_takes_the_repair_when_the_stale_one_hangs() {
    let ask = Ask::key("k");
    for stale in [0, 2] {
        let cluster = value_on_one(1, &ask).await;
        cluster.fail(stale, Fault::HangsOnMerges);
        assert_eq!(cluster.nodes[1].values(&ask).await, ["value"]);
    }
}

#[tokio::test]
async fn a_node_that_only_reads_stops_asking_an_owner_that_has_become_slow() {
    let cluster = Cluster::start(3).await;
    let (ask, reader) = (Ask::key("k"), &cluster.nodes[0]);
    reader.put(&ask.clone().w("all"), "value").await.unwrap();
    // Otherwise the other owner may get ahead by chance.
    cluster.fail(2, Fault::Slow);
    reader.get(&ask.clone().r("all")).await.unwrap();
    cluster.heal();
    cluster.fail(1, Fault::Hangs);
    for _ in 0..20 {
        spend_budget(reader);
        assert_eq!(reader.values(&ask).await, ["value"]);
    }
    assert!(cluster.stuck() < 8, "{} reads waited", cluster.stuck());
}

//! Requests that meet a deleted key in the middle of its removal, or after it; and what removals wait for.

use std::collections::BTreeMap;
use std::convert::identity;
use std::time::Duration;

use annulus_proto::model::{Consistency, TimeToLive};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_ring::{PartitionId, Stage};

use super::ask::put_of;
use super::cluster::{Ask, Cluster, Fault, TestNode, shown};
use super::hints::until;
use super::moves::Operator;
use crate::components::Job;
use crate::placement::examples::placement_of;
use crate::reaping::Pace;
use crate::site_notes::{Gate, SiteNotes};

/// The pace of a reaper that waits for nothing.
pub(super) const AT_ONCE: Pace = Pace {
    interval: Duration::from_millis(50),
    whole_every: u32::MAX,
    settle: Duration::ZERO,
    settle_sites: Duration::ZERO,
    request_timeout: Duration::from_secs(5),
    scan_bytes_per_second: 1 << 30,
    scan_within: None,
    keys_per_second: 1 << 20,
    slice: Duration::ZERO,
};

/// A key that was deleted on all nodes.
pub(super) async fn deleted(cluster: &Cluster, ask: &Ask) -> annulus_causality::VersionVector {
    let all = ask.clone().w("all");
    cluster.nodes[0].put(&all, "value").await.unwrap();
    cluster.nodes[0].delete(&all).await.unwrap();
    let found = cluster.nodes[0].get(&ask.clone().r("all")).await.unwrap();
    assert!(shown(&found).is_empty());
    found.state.context()
}

#[tokio::test]
async fn a_read_in_the_middle_of_a_removal_does_not_copy_the_tombstone_back() {
    let cluster = Cluster::start_forgetful(3).await;
    let ask = Ask::key("k");
    deleted(&cluster, &ask).await;
    cluster.nodes[0].remove_tombstone(&ask).await;
    for level in ["all", "quorum"] {
        for node in &cluster.nodes {
            assert!(node.values(&ask.clone().r(level)).await.is_empty());
        }
    }
    assert!(cluster.copies(&ask).await[0].is_none());
    let left: u64 = cluster
        .nodes
        .iter()
        .map(TestNode::repairs_left_to_reaping)
        .sum();
    assert!(left >= 3, "{left}");
}

#[tokio::test]
async fn a_site_that_joins_gives_no_digest_of_what_a_single_owner_holds() {
    let joining = || SiteNotes::default().behind(Gate::new(true, BTreeMap::new()));
    let cluster = Cluster::start_forgetful_beside(3, joining).await;
    let (ask, elsewhere) = (Ask::key("k"), Cluster::start(3).await);
    deleted(&elsewhere, &ask).await;
    let tombstone = elsewhere.nodes[0].copy(&ask).await.unwrap();
    let node = &cluster.nodes[0];
    let record = (node.keyspaces.get(&ask.keyspace).unwrap(), ask.key.clone());
    let digest = || {
        let deadline = SystemClock.now() + ask.timeout;
        node.coordinator
            .digest(record.clone(), (Consistency::Quorum, deadline))
    };
    node.merge(&ask, &tombstone).await;
    assert_ne!(digest().await, Ok(Some(tombstone.digest())));
    for other in &cluster.nodes[1..] {
        other.merge(&ask, &tombstone).await;
    }
    assert_eq!(digest().await, Ok(Some(tombstone.digest())));
}

#[tokio::test]
async fn a_tombstone_that_is_kept_for_other_sites_is_copied_to_owners_that_lack_it() {
    let cluster = Cluster::start_forgetful_with_a_site(3).await;
    let ask = Ask::key("k");
    deleted(&cluster, &ask).await;
    cluster.nodes[0].remove_tombstone(&ask).await;
    let all = ask.clone().r("all");
    assert!(cluster.nodes[1].values(&all).await.is_empty());
    until("the owner gets it back", async || {
        cluster.nodes[0].copy(&ask).await.is_some()
    })
    .await;
}

#[tokio::test]
async fn a_copy_that_missed_the_delete_is_covered_as_ever() {
    let cluster = Cluster::start_forgetful(3).await;
    let ask = Ask::key("k");
    let put = cluster.nodes[0]
        .put(&ask.clone().w("all"), "value")
        .await
        .unwrap();
    cluster.fail(2, Fault::RefusesMerges);
    let delete = ask.clone().context(&put.clock);
    cluster.nodes[0].delete(&delete).await.unwrap();
    // A removal that no rule allows.
    cluster.nodes[0].remove_tombstone(&ask).await;
    cluster.heal();
    let mut reads = 0;
    loop {
        assert!(
            cluster.nodes[1]
                .values(&ask.clone().r("all"))
                .await
                .is_empty()
        );
        let copies = cluster.copies(&ask).await;
        if copies[2].as_ref().unwrap().ended_at_ms().is_some() {
            break;
        }
        reads += 1;
        assert!(reads < 1000, "it is never covered: {copies:?}");
    }
}

#[tokio::test]
async fn with_an_owner_away_a_tombstone_is_copied_to_those_that_lack_it() {
    let cluster = Cluster::start_forgetful(3).await;
    let ask = Ask::key("k");
    deleted(&cluster, &ask).await;
    cluster.nodes[0].remove_tombstone(&ask).await;
    cluster.fail(2, Fault::Down);
    assert!(cluster.nodes[1].values(&ask).await.is_empty());
    let copies = cluster.copies(&ask).await;
    assert!(copies[0].is_some(), "the answer waited for it");
}

#[tokio::test]
async fn with_an_owner_away_anti_entropy_leaves_no_tombstone_to_the_reaper() {
    let cluster = Cluster::start_forgetful(3).await;
    let ask = Ask::key("k");
    deleted(&cluster, &ask).await;
    cluster.nodes[0].remove_tombstone(&ask).await;
    cluster.fail(2, Fault::Down);
    for node in &cluster.nodes[..2] {
        node.run(Job::AntiEntropy);
    }
    until("the owner gets it back", async || {
        cluster.nodes[0].copy(&ask).await.is_some()
    })
    .await;
}

#[tokio::test]
async fn contexts_of_a_reaped_key_are_still_good() {
    let cluster = Cluster::start_forgetful(3).await;
    for ask in [Ask::key("k"), Ask::key("k").lww()] {
        let seen = deleted(&cluster, &ask).await;
        for node in &cluster.nodes {
            node.remove_tombstone(&ask).await;
        }
        let later = ask.clone().context(&seen);
        assert!(cluster.nodes[1].values(&later).await.is_empty());
        cluster.nodes[1].put(&later, "again").await.unwrap();
        assert_eq!(cluster.nodes[2].values(&ask.r("all")).await, ["again"]);
    }
}

#[tokio::test]
async fn a_context_that_some_owner_may_have_reached_is_waited_for() {
    let cluster = Cluster::start_forgetful(3).await;
    let ask = Ask::key("k");
    let seen = deleted(&cluster, &ask).await;
    for node in &cluster.nodes[..2] {
        node.remove_tombstone(&ask).await;
    }
    cluster.fail(2, Fault::Down);
    let error = cluster.nodes[0].get(&ask.context(&seen)).await.unwrap_err();
    assert!(error.message.contains("context not reached"), "{error}");
}

/// Returns the keys of a partition, in the keyspace that `to` sends a request to.
fn asks_in(
    cluster: &Cluster,
    partition: PartitionId,
    to: fn(Ask) -> Ask,
) -> impl Iterator<Item = Ask> + use<> {
    let placement = cluster.placement(1);
    let is_there = move |ask: &Ask| {
        let (found, _) = placement.locate(ask.keyspace.as_str(), ask.key.as_bytes());
        found == partition
    };
    let asks = (0_u32..).map(|number| Ask::key(&number.to_string()));
    asks.map(to).filter(is_there)
}

/// Returns this many keys of a partition.
pub(super) fn keys_in(cluster: &Cluster, partition: PartitionId, keys: usize) -> Vec<Ask> {
    asks_in(cluster, partition, identity).take(keys).collect()
}

/// Deletes this many keys of a partition on all nodes.
async fn deleted_in(cluster: &Cluster, partition: PartitionId, keys: usize) -> Vec<Ask> {
    let asks = keys_in(cluster, partition, keys);
    for ask in &asks {
        deleted(cluster, ask).await;
    }
    asks
}

/// Returns whether the first node still has any of these keys.
pub(super) async fn keeps_any(cluster: &Cluster, asks: &[Ask]) -> bool {
    for ask in asks {
        if cluster.nodes[0].copy(ask).await.is_some() {
            return true;
        }
    }
    false
}

#[tokio::test]
async fn a_partition_with_much_to_remove_does_not_keep_the_others_waiting() {
    let cluster = Cluster::start_forgetful(3).await;
    // The first node is the first owner of both partitions. The keys of the first one fill two pages of the scan.
    let many = deleted_in(&cluster, PartitionId(0), 900).await;
    let one = deleted_in(&cluster, PartitionId(6), 1).await;
    let pace = Pace {
        keys_per_second: 400,
        ..AT_ONCE
    };
    let reaper = cluster.reaper(0, pace);
    tokio::spawn(reaper.run());
    until("the other partition's key goes", async || {
        !keeps_any(&cluster, &one).await
    })
    .await;
    assert!(keeps_any(&cluster, &many).await, "it had to wait");
    until("all keys go", async || !keeps_any(&cluster, &many).await).await;
}

/// Starts the first node's reaper for a single pass, and waits for the end of that.
async fn one_pass(cluster: &Cluster, pace: Pace) {
    let interval = Duration::from_hours(1);
    let reaper = cluster.reaper(0, Pace { interval, ..pace });
    let status = reaper.status();
    tokio::spawn(reaper.run());
    until("a pass ends", async || status.report().passes > 0).await;
}

#[tokio::test]
async fn a_scan_waits_while_too_many_reads_do() {
    let cluster = Cluster::start_forgetful(3).await;
    let asks = deleted_in(&cluster, PartitionId(0), 1).await;
    let node = &cluster.nodes[0];
    node.engine.make_cold();
    node.engine.hold_reads(true);
    let (address, mut waiting) = (node.address(&Ask::key("absent")), Vec::new());
    for _ in 0..2 {
        let mut read = Box::pin(node.replica.read(&address));
        while futures::poll!(&mut read).is_pending() {
            waiting.push(read);
            read = Box::pin(node.replica.read(&address));
        }
        tokio::time::sleep(Duration::from_millis(100)).await; // paced: the threads take their reads from the queue
    }
    tokio::join!(one_pass(&cluster, AT_ONCE), async {
        tokio::time::sleep(Duration::from_millis(100)).await; // paced: the reaper finds the queue full
        node.engine.hold_reads(false);
    });
    until("the key goes", async || !keeps_any(&cluster, &asks).await).await;
}

#[tokio::test]
async fn a_pass_is_repeated_as_soon_as_the_node_vouches_for_its_disk() {
    let cluster = Cluster::start_forgetful(3).await;
    let asks = deleted_in(&cluster, PartitionId(0), 1).await;
    let replica = &cluster.nodes[0].replica;
    replica.set_vouches(false);
    one_pass(&cluster, AT_ONCE).await;
    replica.set_vouches(true);
    until("the key goes", async || !keeps_any(&cluster, &asks).await).await;
}

#[tokio::test]
async fn a_member_that_is_down_holds_up_only_keyspaces_with_sloppy_writes() {
    let cluster = Cluster::start_forgetful(4).await;
    let strict = [asks_in(&cluster, PartitionId(0), Ask::lww).next().unwrap()];
    deleted(&cluster, &strict[0]).await;
    let sloppy = deleted_in(&cluster, PartitionId(0), 1).await;
    cluster.fail(cluster.owners(&strict[0]).1[0], Fault::Down);
    one_pass(&cluster, AT_ONCE).await;
    until("one goes", async || !keeps_any(&cluster, &strict).await).await;
    assert!(keeps_any(&cluster, &sloppy).await);
}

/// Each tombstone that only some owners have removed costs a read and an fsync later.
#[tokio::test]
async fn no_removal_begins_while_an_owner_is_down() {
    let cluster = Cluster::start_forgetful(3).await;
    let ask = asks_in(&cluster, PartitionId(0), Ask::lww).next().unwrap();
    deleted(&cluster, &ask).await;
    let settle = Duration::from_secs(3);
    one_pass(&cluster, Pace { settle, ..AT_ONCE }).await;
    cluster.fail(2, Fault::Down);
    tokio::time::sleep(settle + Duration::from_millis(500)).await; // paced: phase 2 is due
    assert!(cluster.nodes[1].copy(&ask).await.is_some());
}

#[tokio::test]
async fn an_owner_that_hangs_costs_a_round_one_timeout() {
    let cluster = Cluster::start_forgetful(3).await;
    for ask in deleted_in(&cluster, PartitionId(0), 5).await {
        cluster.nodes[2].remove_tombstone(&ask).await;
    }
    cluster.fail(2, Fault::HangsOnMerges);
    let pace = Pace {
        request_timeout: Duration::from_secs(2),
        ..AT_ONCE
    };
    one_pass(&cluster, pace).await;
    assert_eq!(cluster.stuck(), 1);
}

#[tokio::test]
async fn a_scan_is_as_fast_as_the_amount_of_data_needs() {
    let cluster = Cluster::start_forgetful(3).await;
    for ask in keys_in(&cluster, PartitionId(0), 10) {
        let (ask, value) = (ask.w("all"), "v".repeat(1000));
        cluster.nodes[0].put(&ask, &value).await.unwrap();
    }
    // At the lowest rate, the first partition would be followed by a pause of ten minutes.
    let pace = Pace {
        scan_bytes_per_second: 1,
        scan_within: Some(Duration::from_secs(1)),
        ..AT_ONCE
    };
    one_pass(&cluster, pace).await;
}

#[tokio::test]
async fn expired_values_are_dropped_without_waiting_for_each_other_s_fsync() {
    const KEYS: usize = 32;
    let cluster = Cluster::start_forgetful(3).await;
    let node = &cluster.nodes[0];
    for ask in keys_in(&cluster, PartitionId(0), KEYS) {
        let mut put = put_of(&ask.w("all"), "value");
        put.ttl = TimeToLive::from_seconds(1).ok();
        node.coordinator.write(put).await.unwrap();
    }
    tokio::time::sleep(Duration::from_millis(1100)).await; // paced: all of them expire
    node.engine.hold();
    let (reaper, reads) = (cluster.reaper(0, AT_ONCE), node.engine.reads());
    let status = reaper.status();
    tokio::spawn(reaper.run());
    until("all are begun", async || {
        node.engine.reads() >= reads + KEYS
    })
    .await;
    node.engine.release();
    until("all are dropped", async || {
        status.report().values_dropped == KEYS as u64
    })
    .await;
}

/// Makes the first node's disk an older one, which reads each other node while the third is away. One stays away.
async fn read_the_others_in_turn(cluster: &Cluster) {
    let older = &cluster.nodes[0];
    let has_read = |source: usize| {
        let left = older.replica.unsound().into_iter();
        let mut left = left.filter_map(|vnode| vnode.rebuilding);
        left.all(|it| it.is_read(cluster.nodes[source].id))
    };
    cluster.fail(2, Fault::Down);
    older.replica.doubt_disk().await.unwrap();
    until("one is read", async || has_read(1)).await;
    cluster.heal();
    cluster.fail(1, Fault::Down);
    until("the other is read", async || has_read(2)).await;
}

#[tokio::test]
async fn an_older_disk_does_not_wait_for_ever_for_an_owner_that_it_has_read() {
    let cluster = Cluster::start(3).await;
    read_the_others_in_turn(&cluster).await;
    cluster.nodes[0].until_whole().await;
}

#[tokio::test]
async fn an_older_disk_brings_nothing_back_while_the_others_restart_in_turn() {
    let cluster = Cluster::start_forgetful(3).await;
    let (ask, older) = (Ask::key("k").w("all"), &cluster.nodes[0]);
    cluster.nodes[1].put(&ask, "value").await.unwrap();
    let snapshot = older.copy(&ask).await.unwrap();
    cluster.nodes[1].delete(&ask).await.unwrap();
    for node in &cluster.nodes {
        node.remove_tombstone(&ask).await;
    }
    older.merge(&ask, &snapshot).await;
    read_the_others_in_turn(&cluster).await;
    cluster.heal();
    older.until_whole().await;
    assert_eq!(older.copy(&ask).await, None);
}

#[tokio::test]
async fn an_older_disk_brings_nothing_back_through_a_copy_that_joins() {
    let mut operator = Operator::of(Cluster::start_forgetful(4).await);
    let (older, joiner) = (operator.leaver, operator.joiner);
    let ask = Ask::key("k").w("all");
    operator.node(older).put(&ask, "value").await.unwrap();
    let snapshot = operator.node(older).copy(&ask).await.unwrap();
    operator.node(older).delete(&ask).await.unwrap();
    for owner in operator.cluster.owners(&ask).0 {
        operator.node(owner).remove_tombstone(&ask).await;
    }
    operator.walk_to(Stage::Dual).await;

    operator.node(older).merge(&ask, &snapshot).await;
    operator.cluster.fail(operator.stayers[0], Fault::Down);
    operator.node(older).replica.doubt_disk().await.unwrap();
    operator.enter(Some(Stage::Stream)).await;
    tokio::time::sleep(Duration::from_millis(1500)).await; // paced: the joiner tries to read the older copy
    operator.cluster.heal();
    operator.node(older).until_whole().await;
    for stage in Stage::ALL.into_iter().filter(|it| *it >= Stage::Stream) {
        operator.walk_on(stage).await;
    }
    operator.enter(None).await;
    assert_eq!(operator.node(joiner).copy(&ask).await, None);
}

#[tokio::test]
async fn a_stand_in_that_was_taken_out_of_the_ring_brings_nothing_back() {
    let cluster = Cluster::start_forgetful(4).await;
    let mut asks = (0..1000).map(|number| Ask::key(&format!("k{number}")));
    let ask = asks.find(|ask| cluster.owners(ask).1 == [3]).unwrap();
    let (first, stand_in) = (&cluster.nodes[0], &cluster.nodes[3]);
    cluster.fail(1, Fault::Down);
    cluster.fail(2, Fault::Down);
    let put = first.put(&ask.clone().sloppy(), "value").await.unwrap();
    cluster.heal();
    cluster.fail(3, Fault::Down);
    let seen = ask.clone().context(&put.clock).w("all");
    first.delete(&seen).await.unwrap();
    for node in &cluster.nodes[..3] {
        node.placement.install(placement_of(3, 100)).await.unwrap();
    }
    cluster.reap();
    for node in &cluster.nodes[..3] {
        until("it is reaped", async || node.copy(&ask).await.is_none()).await;
    }
    cluster.heal();
    stand_in.run(Job::HintDelivery);
    until("it is dropped", async || stand_in.hints_pending() == 0).await;
    assert_eq!(first.values(&ask.r("all")).await, [""; 0]);
}

#[tokio::test]
async fn contexts_of_a_reaped_key_are_still_good_after_it_was_written_again() {
    let cluster = Cluster::start_forgetful(3).await;
    for (key, deletes) in [("a", false), ("b", true)] {
        let ask = Ask::key(key).lww().w("all");
        let seen = deleted(&cluster, &ask).await;
        for node in &cluster.nodes {
            node.remove_tombstone(&ask).await;
        }
        cluster.nodes[0].put(&ask, "unseen").await.unwrap();
        let later = ask.clone().context(&seen);
        if deletes {
            assert!(!cluster.nodes[1].delete(&later).await.unwrap().existed);
            assert_eq!(cluster.nodes[2].values(&ask).await, ["unseen"]);
        } else {
            cluster.nodes[1].put(&later, "last").await.unwrap();
            assert_eq!(cluster.nodes[2].values(&later).await, ["last"]);
        }
    }
}

#[tokio::test]
async fn a_delete_with_the_context_of_a_reaped_key_leaves_nothing_for_ever() {
    let cluster = Cluster::start_forgetful(3).await;
    let ask = Ask::key("k").lww().w("all");
    let seen = deleted(&cluster, &ask).await;
    for node in &cluster.nodes {
        node.remove_tombstone(&ask).await;
    }
    let later = ask.clone().context(&seen);
    cluster.nodes[1].delete(&later).await.unwrap();
    for copy in cluster.copies(&ask).await.into_iter().flatten() {
        assert!(copy.ended_at_ms().is_some(), "never reaped: {copy:?}");
    }
}

#[tokio::test]
async fn a_read_in_the_middle_of_a_removal_does_not_need_an_owner_that_hangs() {
    let cluster = Cluster::start_forgetful(3).await;
    let ask = Ask::key("k");
    deleted(&cluster, &ask).await;
    cluster.nodes[0].remove_tombstone(&ask).await;
    cluster.fail(2, Fault::Hangs);
    assert!(cluster.nodes[0].values(&ask).await.is_empty());
}

//! Writes that an owner missed, and how it comes by them.

use std::sync::mpsc;
use std::time::Duration;

use annulus_causality::HlcStamp;
use annulus_proto::model::Outcome;
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::keyspace::{ConflictPolicy, Keyspace};
use annulus_replica::replica::{KeyAddress, SideRecords};
use annulus_replica::storage::{Entry, KeyRange, ScanLimit, Space};
use annulus_ring::{NodeIndex, PartitionId};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{Ask, Cluster, Fault, TestNode};
use crate::components::Job;
use crate::hints::KeepFor;
use crate::peer::{DeliveredHint, HintReceipt};

/// Waits until a condition holds. `what` names it in the error.
pub(super) async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !is_so().await {
            sleep(Duration::from_millis(1)).await;
        }
    };
    let waited = timeout(Duration::from_secs(20), waiting).await;
    waited.unwrap_or_else(|_| panic!("it does not come to pass that {what}"));
}

#[tokio::test]
async fn an_owner_that_comes_back_is_handed_what_it_missed_by_those_who_kept_it() {
    let cluster = Cluster::start(3).await;
    cluster.fail(2, Fault::Down);
    let asks: Vec<_> = (0..20).map(|n| Ask::key(&format!("k{n}"))).collect();
    for ask in &asks {
        cluster.nodes[0].put(ask, "value").await.unwrap();
    }
    until("20 hints are kept", async || {
        cluster.nodes[0].hints_pending() == 20
    })
    .await;
    cluster.nodes[0].run(Job::HintDelivery);
    cluster.heal();
    until("all are delivered", async || {
        cluster.nodes[0].hints_pending() == 0
    })
    .await;
    for ask in &asks {
        let (minted, handed_over) = (
            cluster.nodes[0].copy(ask).await,
            cluster.nodes[2].copy(ask).await,
        );
        assert!(handed_over.is_some(), "{ask:?}");
        assert_eq!(minted, handed_over, "a delivery mints nothing");
    }
}

#[tokio::test]
async fn a_hot_key_needs_one_hint() {
    let cluster = Cluster::start(3).await;
    cluster.fail(2, Fault::Down);
    let ask = Ask::key("k");
    let mut context = cluster.nodes[0].put(&ask, "0").await.unwrap().clock;
    for turn in 1..30 {
        let ask = ask.clone().context(&context);
        context = cluster.nodes[0]
            .put(&ask, &turn.to_string())
            .await
            .unwrap()
            .clock;
    }
    cluster.nodes[0].noticed_missed_writes(30).await;
    until("one hint is kept", async || {
        cluster.nodes[0].hints_pending() == 1
    })
    .await;
    cluster.nodes[0].run(Job::HintDelivery);
    cluster.heal();
    cluster.converged(&ask).await;
    assert_eq!(cluster.nodes[2].values(&ask.r("one")).await, ["29"]);
}

#[tokio::test]
async fn a_write_that_failed_for_its_client_is_handed_over_too() {
    let cluster = Cluster::start(3).await;
    cluster.fail(1, Fault::Refuses);
    cluster.fail(2, Fault::Refuses);
    let ask = Ask::key("k");
    let error = cluster.nodes[0].put(&ask, "value").await.unwrap_err();
    assert_eq!(error.outcome, Outcome::Unknown);
    until("both are owed it", async || {
        cluster.nodes[0].hints_pending() == 2
    })
    .await;
    cluster.nodes[0].run(Job::HintDelivery);
    cluster.heal();
    cluster.converged(&ask).await;
}

#[tokio::test]
async fn hints_of_a_node_that_stays_away_stay() {
    let cluster = Cluster::start(3).await;
    cluster.fail(2, Fault::Down);
    cluster.nodes[0].run(Job::HintDelivery);
    cluster.nodes[0].put(&Ask::key("k"), "value").await.unwrap();
    until("it is kept", async || cluster.nodes[0].hints_pending() == 1).await;
    cluster.fail(2, Fault::Hangs);
    // The hint is kept at the write's deadline. The other two owners have to confirm it before.
    cluster.nodes[0]
        .put(&Ask::key("l").within_ms(3_000), "value")
        .await
        .unwrap();
    until("both are kept", async || {
        cluster.nodes[0].hints_pending() == 2
    })
    .await;
    assert!(cluster.nodes[2].copy(&Ask::key("k")).await.is_none());
}

/// Returns what a node's disk holds beside the clients' data, under keys with this prefix.
async fn on_disk(node: &TestNode, space: Space, prefix: &[u8]) -> Vec<Entry> {
    let limit = ScanLimit {
        entries: 10,
        bytes: usize::MAX,
    };
    let range = KeyRange::with_prefix(prefix);
    node.replica.scan_aside(space, range, limit).await.unwrap()
}

#[tokio::test]
async fn a_damaged_hint_stays_where_it_may_have_been_promised_to_a_client() {
    let cluster = Cluster::start(3).await;
    cluster.fail(2, Fault::Down);
    let (node, ask) = (&cluster.nodes[0], Ask::key("k"));
    let hints = async || on_disk(node, Space::Hints, &[]).await;
    node.put(&ask, "value").await.unwrap();
    until("it is kept", async || hints().await.len() == 1).await;
    let Entry { key, value } = hints().await.remove(0);
    let mut damaged = value.to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let (hint, record) = (key.clone(), damaged.clone());
    let damage = move |records: &mut SideRecords<'_>| {
        records.put(Space::Hints, hint, record.into());
        Ok(())
    };
    let written = node.replica.write_aside(PartitionId(0), (0, true), damage);
    written.await.unwrap();

    node.put(&ask, "later").await.unwrap();
    until("the later write is not kept", async || {
        node.hints.repairs_needed().len() == 1
    })
    .await;
    node.put(&Ask::key("l"), "value").await.unwrap();
    until("others are", async || hints().await.len() == 2).await;
    cluster.heal();
    node.run(Job::HintDelivery);
    until("the other is delivered", async || hints().await.len() == 1).await;
    let left = hints().await.remove(0);
    assert_eq!((left.key, left.value), (key, damaged.into()));
}

#[tokio::test]
async fn a_mark_for_repair_is_written_although_the_queue_was_full() {
    let cluster = Cluster::start(3).await;
    let (node, ask) = (&cluster.nodes[0], Ask::key("k"));
    node.put(&ask.clone().w("all"), "value").await.unwrap();
    let placement = node.placement.current().unwrap();
    let keyspace = Keyspace::new(ask.keyspace.clone(), ConflictPolicy::Siblings);
    let kept = KeepFor {
        target: cluster.nodes[2].id,
        address: KeyAddress::of(&placement, keyspace.into(), ask.key.clone()),
        state: node.copy(&ask).await.unwrap(),
    };
    let (begun, has_begun) = oneshot::channel();
    let (go_on, goes_on) = mpsc::channel::<()>();
    let holds = move |_: &mut SideRecords<'_>| {
        let _ = begun.send(());
        let _ = goes_on.recv(); // ends when the sender is dropped
        Ok(())
    };
    let partition = kept.address.partition();
    let mut held = Box::pin(node.replica.write_aside(partition, (0, false), holds));
    assert!(futures::poll!(&mut held).is_pending());
    has_begun.await.unwrap();
    let fills = |_: &mut SideRecords<'_>| Ok(());
    let more_than_fits = (usize::MAX / 2, false);
    let mut filling = Box::pin(node.replica.write_aside(partition, more_than_fits, fills));
    assert!(futures::poll!(&mut filling).is_pending());

    node.hints.keep_later(kept);
    until("the hint is dropped", async || {
        node.hints.repairs_needed().len() == 1
    })
    .await;
    // The mark is offered to the full queue before this task has its next turn.
    tokio::task::yield_now().await;
    drop(go_on);
    held.await.unwrap();
    filling.await.unwrap();
    until("the mark is written", async || {
        on_disk(node, Space::Meta, b"repair/").await.len() == 1
    })
    .await;
}

/// Hands node 0 a hint with the state of a key, as if it had been written at `written_ms`.
async fn hand_over(cluster: &Cluster, ask: &Ask, written_ms: u64, sloppy: bool) -> HintReceipt {
    // The other two may have confirmed the write first.
    until("its own copy is written", async || {
        cluster.nodes[1].copy(ask).await.is_some()
    })
    .await;
    let state = cluster.nodes[1].copy(ask).await.unwrap();
    let delivered_hint = DeliveredHint {
        keyspace: ask.keyspace.clone(),
        key: ask.key.clone(),
        member: None,
        state: state.encode(),
        written: HlcStamp::at_ms(written_ms),
        sloppy,
    };
    let placement = cluster.nodes[0].placement.current().unwrap();
    let deadline = Instant::now() + Duration::from_secs(5);
    let own = cluster.nodes[0].placement.own_index(&placement);
    let taken = cluster.nodes[0]
        .hints
        .take((&placement, own), vec![delivered_hint], deadline);
    taken.await[0]
}

#[tokio::test]
async fn the_receiver_refuses_what_is_too_old() {
    let cluster = Cluster::start(3).await;
    cluster.fail(0, Fault::Down);
    let ask = Ask::key("k");
    cluster.nodes[1].put(&ask, "value").await.unwrap();
    let now_ms = SystemClock.wall_ms();
    let (old_ms, hour_ms) = (now_ms - 4 * 3_600_000, 3_600_000);
    assert_eq!(
        hand_over(&cluster, &ask, old_ms, false).await,
        HintReceipt::Expired
    );
    assert!(cluster.nodes[0].copy(&ask).await.is_none());
    let recent = hand_over(&cluster, &ask, now_ms - hour_ms, false);
    assert_eq!(recent.await, HintReceipt::Applied);
    // Hints of sloppy writes were promised to a client, and never count as too old.
    assert_eq!(
        hand_over(&cluster, &ask, old_ms, true).await,
        HintReceipt::Applied
    );
}

#[tokio::test]
async fn a_node_takes_no_hints_for_keys_that_it_does_not_own() {
    let cluster = Cluster::start(5).await;
    let ask = (0..1_000)
        .map(|n| Ask::key(&format!("k{n}")))
        .find(|ask| {
            let (owners, _) = cluster.owners(ask);
            owners.contains(&1) && !owners.contains(&0)
        })
        .unwrap();
    cluster.nodes[1].put(&ask, "value").await.unwrap();
    let taken = hand_over(&cluster, &ask, SystemClock.wall_ms(), false);
    assert_eq!(taken.await, HintReceipt::NotOwner);
}

#[tokio::test]
async fn what_its_target_no_longer_owns_goes_to_all_who_do() {
    let cluster = Cluster::start(4).await;
    let ask = Ask::key("k");
    let (owners, others) = cluster.owners(&ask);
    let (away, heir) = (owners[2], others[0]);
    cluster.fail(away, Fault::Down);
    let minter = &cluster.nodes[owners[0]];
    minter.put(&ask, "value").await.unwrap();
    until("it is kept", async || minter.hints_pending() == 1).await;
    let mut document = cluster.document(9);
    for owner in &mut document.owners {
        // The node without a place takes that of the one that is away.
        if usize::from(owner.0) == away {
            owner.0 = u16::try_from(heir).unwrap();
        } else if usize::from(owner.0) == heir {
            owner.0 = u16::try_from(away).unwrap();
        }
    }
    for node in cluster
        .nodes
        .iter()
        .filter(|node| node.id != cluster.nodes[away].id)
    {
        node.placement
            .install(document.clone().try_into().unwrap())
            .await
            .unwrap();
    }
    minter.run(Job::HintDelivery);
    until("it is handed over", async || minter.hints_pending() == 0).await;
    cluster.nodes[heir].until_whole().await;
    assert!(cluster.nodes[heir].copy(&ask).await.is_some());
}

#[tokio::test]
async fn a_new_epoch_reads_only_the_hints_of_partitions_that_have_moved() {
    const STAYING: usize = 1_000;
    let cluster = Cluster::start(4).await;
    let (keeper, away) = (&cluster.nodes[0], &cluster.nodes[1]);
    let in_partition = |partition| {
        let asks = (0..).map(|number: u32| Ask::key(&format!("k{number}")));
        asks.filter(move |ask| keeper.address(ask).partition() == PartitionId(partition))
    };
    cluster.fail(1, Fault::Down);
    for ask in in_partition(0).take(STAYING).chain(in_partition(7).take(1)) {
        keeper.put(&ask, "value").await.unwrap();
    }
    let are_left = async |hints: usize| keeper.hints_pending() == hints as u64;
    until("all are kept", async || are_left(STAYING + 1).await).await;
    keeper.run(Job::HintDelivery);
    let read = || keeper.engine.hints_scanned();
    until("all were read once", async || read() > STAYING).await;

    let before = read();
    let mut document = cluster.document(9);
    // The last owner of the last partition is the one that is away.
    *document.owners.last_mut().unwrap() = NodeIndex(2);
    for node in cluster.nodes.iter().filter(|node| node.id != away.id) {
        let placement = document.clone().try_into().unwrap();
        node.placement.install(placement).await.unwrap();
    }
    until("one is handed over", async || are_left(STAYING).await).await;
    let again = read() - before;
    assert!(again < STAYING, "{again} hints were read again");
}

#[tokio::test]
async fn no_committer_waits_while_the_disk_is_searched_for_an_earlier_hint() {
    let cluster = Cluster::start(3).await;
    let (keeper, ask) = (&cluster.nodes[0], Ask::key("k").w("all"));
    keeper.put(&ask, "value").await.unwrap();
    let kept = KeepFor {
        target: cluster.nodes[1].id,
        address: keeper.address(&ask),
        state: keeper.copy(&ask).await.unwrap(),
    };
    keeper.engine.make_cold();
    keeper.engine.hold_reads(true);
    keeper.parts.hints.keep_later(kept);
    sleep(Duration::from_millis(100)).await; // paced: the search begins
    let settled = timeout(Duration::from_secs(20), keeper.replica.settled()).await;
    keeper.engine.hold_reads(false);
    assert_eq!(settled, Ok(Ok(())));
    until("it is kept", async || keeper.hints_pending() == 1).await;
}

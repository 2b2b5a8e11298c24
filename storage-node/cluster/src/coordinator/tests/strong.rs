use std::sync::Arc;
use std::time::Duration;

use annulus_causality::{Actor, Ballot, Content, HlcStamp, KeyEpoch, KeyState, NewWrite, VnodeId};
use annulus_proto::model::{Condition, ErrorCode, Outcome, TimeToLive};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::keyspace::{ConflictPolicy, Keyspace};
use annulus_replica::replica::{
    KeyAddress, Merge, Proposal, ProposalStep, ReplicaError, Vote, version_of,
};
use annulus_replica::types::{Change, Expiry, Only, Scalar, Step, Update};
use annulus_ring::{NodeIndex, Placement, PlannedMove, ReplicationFactor, RingEpoch, Stage};
use futures::future::{join, join_all};
use tokio::time::{sleep, timeout, timeout_at};

use super::ask::{put_of, strong_keyspace};
use super::cluster::{Ask, Cluster, Fault, TestNode, shown};
use super::hints::until;
use super::moves::Operator;
use crate::components::Job;
use crate::peer::intent::{Intent, Wanted};

/// Has an owner promise another proposer's ballot, whose round lies half a minute in the future.
async fn promise_ahead(node: &TestNode, ask: &Ask) {
    let round = (SystemClock.wall_ms() + 30_000) * 1000;
    promise(node, ask, ballot_of_another(round)).await;
}

fn ballot_of_another(round: u64) -> Ballot {
    Ballot::new(round, Actor::new(VnodeId(1), KeyEpoch(1)))
}

fn address_at(node: &TestNode, ask: &Ask) -> KeyAddress {
    let placement = node.placement.current().unwrap();
    let keyspace = Arc::new(Keyspace::new(strong_keyspace(), ConflictPolicy::Strong));
    KeyAddress::of(&placement, keyspace, ask.key.clone())
}

async fn promise(node: &TestNode, ask: &Ask, ballot: Ballot) {
    let proposal = Proposal {
        address: address_at(node, ask),
        step: ProposalStep::Prepare(ballot),
        deadline: SystemClock.now() + ask.timeout,
        fence: node.placement.current().unwrap().epoch(),
    };
    let promised = node.replica.vote(proposal).await.unwrap();
    assert!(matches!(promised, Vote::Promised { .. }), "{promised:?}");
}

/// Has a key's owners agree on it again. Returns whether they did.
pub(super) async fn settle(node: &TestNode, ask: &Ask) -> bool {
    let keyspace = Arc::new(Keyspace::new(strong_keyspace(), ConflictPolicy::Strong));
    let wanted = Wanted {
        keyspace: strong_keyspace(),
        key: ask.key.clone(),
        intent: Intent::Settle,
        tried: SystemClock.now(),
        is_again: false,
    };
    let (place, deadline) = ((&keyspace, &ask.key), wanted.tried + ask.timeout);
    let settled = node.coordinator.ask_an_owner(&wanted, place, deadline);
    settled.await.is_ok()
}

/// Returns the command that takes a lock for a minute.
fn set_if_absent(ask: &Ask, value: &'static str, within: Duration) -> Update {
    Update {
        keyspace: strong_keyspace(),
        steps: vec![Step {
            key: ask.key.clone(),
            change: Change::Set {
                value: Scalar::Text(value.into()),
                only: Only::Absent,
            },
            expiry: Expiry::At(SystemClock.wall_ms() + 60_000),
        }],
        read: None,
        write: None,
        short_pops: false,
        deadline: SystemClock.now() + within,
    }
}

#[tokio::test]
async fn what_one_node_writes_all_nodes_read() {
    let cluster = Cluster::start(5).await;
    let ask = Ask::key("k").strong();
    let mut versions = vec![0];
    for (turn, node) in cluster.nodes.iter().enumerate() {
        let written = node.put(&ask, &turn.to_string()).await.unwrap();
        assert!(written.clock.is_empty(), "there is nothing to hand back");
        versions.push(written.version);
        for reader in &cluster.nodes {
            assert_eq!(reader.values(&ask).await, [turn.to_string()]);
        }
    }
    assert!(versions.is_sorted_by(|a, b| a < b), "{versions:?}");
    assert!(cluster.nodes[0].delete(&ask).await.unwrap().existed);
    assert!(cluster.nodes[1].values(&ask).await.is_empty());
    assert!(!cluster.nodes[2].delete(&ask).await.unwrap().existed);
}

#[tokio::test]
async fn of_those_who_want_an_absent_key_one_gets_it() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("leader").strong().when(Condition::Absent);
    let names = ["a", "b", "c"];
    let tries = cluster.nodes.iter().zip(names);
    let tries = join_all(tries.map(|(node, name)| node.put(&ask, name))).await;
    let won: Vec<_> = tries.iter().zip(names).filter(|it| it.0.is_ok()).collect();
    assert_eq!(won.len(), 1, "{tries:?}");
    let plain = Ask::key("leader").strong();
    assert_eq!(cluster.nodes[0].values(&plain).await, [won[0].1]);
    let version = won[0].0.as_ref().unwrap().version;
    for lost in tries.iter().filter_map(|tried| tried.as_ref().err()) {
        assert_eq!(
            (lost.code, lost.outcome),
            (ErrorCode::Conflict, Outcome::Rejected)
        );
        assert_eq!(lost.current, Some(version));
    }
}

#[tokio::test]
async fn no_increment_is_lost() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("count").strong().within_ms(30_000);
    cluster.nodes[0].put(&ask, "0").await.unwrap();
    let count = |node: usize| {
        let (node, ask) = (&cluster.nodes[node], &ask);
        async move {
            let (mut done, mut unknown) = (0, 0);
            while done < 10 {
                let found = node.get(ask).await.unwrap();
                let value = shown(&found)[0].parse::<u32>().unwrap();
                let version = version_of(&found.state);
                let next = ask.clone().when(Condition::Version(version));
                match node.put(&next, &(value + 1).to_string()).await {
                    Ok(_) => done += 1,
                    // A proposer that is overtaken for long can't tell whether its change was made meanwhile.
                    Err(error) if error.outcome == Outcome::Unknown => unknown += 1,
                    Err(error) => assert_eq!(error.code, ErrorCode::Conflict, "{error}"),
                }
            }
            unknown
        }
    };
    let unknown: u32 = join_all((0..3).map(count)).await.into_iter().sum();
    let sum: u32 = cluster.nodes[1].values(&ask).await[0].parse().unwrap();
    assert!(
        (30..=30 + unknown).contains(&sum),
        "{sum}, {unknown} unknown"
    );
}

#[tokio::test]
async fn one_owner_of_three_may_be_away_and_learns_what_it_missed() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").strong();
    cluster.fail(2, Fault::Refuses);
    cluster.nodes[0].put(&ask, "v").await.unwrap();
    assert_eq!(cluster.nodes[1].values(&ask).await, ["v"]);
    assert_eq!(cluster.nodes[2].copy(&ask).await, None);
    let others = &cluster.nodes[..2];
    until("a hint is kept", async || {
        others.iter().any(|node| node.hints_pending() > 0)
    })
    .await;
    for node in others {
        node.run(Job::HintDelivery);
    }
    cluster.heal();
    cluster.converged(&ask).await;
}

#[tokio::test]
async fn without_a_majority_nothing_is_read_and_nothing_written() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").strong();
    cluster.nodes[0].put(&ask, "v").await.unwrap();
    cluster.fail(1, Fault::Down);
    cluster.fail(2, Fault::Down);
    let refused = cluster.nodes[0].put(&ask, "w").await.unwrap_err();
    assert_eq!(refused.outcome, Outcome::Rejected, "{refused}");
    let unread = cluster.nodes[0].get(&ask).await.unwrap_err();
    assert_eq!(unread.outcome, Outcome::Rejected, "{unread}");
    let old = ask.clone().r("one");
    assert_eq!(cluster.nodes[0].values(&old).await, ["v"], "may be old");
    cluster.heal();
    assert_eq!(cluster.nodes[1].values(&ask).await, ["v"]);
}

#[tokio::test]
async fn who_is_overtaken_does_not_wait_for_an_owner_that_stands_still() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").strong();
    promise_ahead(&cluster.nodes[1], &ask).await;
    cluster.fail(2, Fault::Hangs);
    let put = cluster.nodes[0].put(&ask.within_ms(3_000), "v").await;
    assert!(put.is_ok(), "{put:?}");
}

#[tokio::test]
async fn a_change_ends_in_time_though_the_next_placement_never_comes() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").strong().within_ms(2_000);
    cluster.fail(1, Fault::Holds);
    cluster.fail(2, Fault::Holds);
    let node = &cluster.nodes[0];
    let fence = async {
        cluster.until_stuck(2).await; // they are asked to promise
        // Between the two steps of the ballot this node's own copy begins to refuse the placement in use.
        let vnodes = node.replica.vnodes();
        let all = vnodes.iter().map(|vnode| vnode.partition).collect();
        node.replica.own(all, RingEpoch(2)).await.unwrap();
        // They promise now. What they are asked to accept does not arrive.
        cluster.fail(1, Fault::Hangs);
        cluster.fail(2, Fault::Hangs);
    };
    let (put, ()) = join(node.put(&ask, "v"), fence).await;
    let error = put.unwrap_err();
    assert_eq!(error.outcome, Outcome::Unknown, "{error}");
}

#[tokio::test]
async fn a_change_that_nobody_waits_for_any_more_does_not_begin() {
    let cluster = Cluster::start(3).await;
    let (node, ask) = (&cluster.nodes[0], Ask::key("k").strong());
    cluster.fail(1, Fault::Hangs);
    cluster.fail(2, Fault::Hangs);
    let short = ask.clone().within_ms(1_500);
    let behind = async {
        cluster.until_stuck(2).await; // the first has its turn, and asks in vain
        let given_up = timeout(Duration::from_millis(100), node.put(&ask, "b")).await;
        assert!(given_up.is_err(), "{given_up:?}");
        cluster.heal();
    };
    let (first, ()) = join(node.put(&short, "a"), behind).await;
    assert!(first.is_err(), "{first:?}");
    sleep(Duration::from_millis(300)).await; // paced: the second would have its turn now
    assert!(node.values(&ask).await.is_empty());
}

#[tokio::test]
async fn who_waits_for_a_turn_in_vain_is_told_before_the_time_is_over() {
    let cluster = Cluster::start(3).await;
    cluster.fail(1, Fault::Hangs);
    cluster.fail(2, Fault::Hangs);
    let look = async |within_ms: u64| {
        let now = SystemClock.now();
        let deadline = now + Duration::from_millis(within_ms);
        let wanted = Wanted {
            keyspace: strong_keyspace(),
            key: Ask::key("k").key,
            intent: Intent::Look,
            tried: now,
            is_again: false,
        };
        let agreed = cluster.nodes[0]
            .coordinator
            .propose_for_peer(wanted, deadline);
        timeout_at(deadline, agreed).await
    };
    let behind = async {
        cluster.until_stuck(2).await; // the first has its turn, and asks in vain
        tokio::time::pause(); // from here on, only timers are waited for
        look(1_600).await
    };
    let told = tokio::select! {
        first = look(5_000) => panic!("its owners stand still: {first:?}"),
        told = behind => told,
    };
    let error = told.expect("an answer in time").unwrap_err();
    let (code, outcome) = (error.code, error.outcome);
    assert_eq!((code, outcome), (ErrorCode::Timeout, Outcome::Rejected));
}

/// If commands waited on, each on a busy key would begin with its time nearly over, and end with an unknown outcome.
#[tokio::test]
async fn a_command_gives_up_its_turn_while_there_would_still_be_time_for_it() {
    let cluster = Cluster::start(3).await;
    cluster.fail(1, Fault::Hangs);
    cluster.fail(2, Fault::Hangs);
    let set = |within_ms| {
        let update = set_if_absent(&Ask::key("k"), "v", Duration::from_millis(within_ms));
        cluster.nodes[0].coordinator.update(update)
    };
    let behind = async {
        cluster.until_stuck(1).await; // the first has its turn, and asks in vain
        tokio::time::pause(); // from here on, only timers are waited for
        timeout(Duration::from_millis(1_500), set(1_600)).await
    };
    let told = tokio::select! {
        first = set(5_000) => panic!("its owners stand still: {first:?}"),
        told = behind => told,
    };
    let error = told.expect("an early answer").unwrap_err();
    let (code, outcome) = (error.code, error.outcome);
    assert_eq!((code, outcome), (ErrorCode::Timeout, Outcome::Rejected));
}

#[tokio::test]
async fn a_retry_whose_condition_does_not_hold_may_still_be_overtaken_by_the_first_try() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").strong();
    let old = cluster.nodes[0].put(&ask, "a").await.unwrap().version;
    cluster.nodes[0].put(&ask, "b").await.unwrap();
    for (condition, outcome) in [
        (Condition::Absent, Outcome::Unknown),
        (Condition::Version(old), Outcome::Rejected), // versions only grow
    ] {
        let again = ask.clone().id(7).when(condition).again();
        let error = cluster.nodes[1].put(&again, "c").await.unwrap_err();
        let told = (error.code, error.outcome);
        assert_eq!(told, (ErrorCode::Conflict, outcome), "{error}");
    }
}

#[tokio::test]
async fn a_change_that_is_tried_again_is_made_once() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").strong();
    let first = ask.clone().id(1).when(Condition::Absent);
    let version = cluster.nodes[0].put(&first, "a").await.unwrap().version;
    let second = ask.clone().id(2).when(Condition::Version(version));
    cluster.nodes[1].put(&second, "b").await.unwrap();
    let again = cluster.nodes[2].put(&first.again(), "a").await.unwrap();
    assert_eq!(again.version, version);
    assert_eq!(cluster.nodes[0].values(&ask).await, ["b"]);
}

#[tokio::test]
async fn a_lock_that_is_not_held_on_to_is_free_for_all_at_once() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("lock").strong();
    let mut lock = put_of(&ask, "mine");
    lock.ttl = Some(TimeToLive::from_seconds(1).unwrap());
    let held = cluster.nodes[0].coordinator.write(lock).await.unwrap();
    let taken = ask.clone().when(Condition::Absent);
    cluster.nodes[1].put(&taken, "yours").await.unwrap_err();
    sleep(Duration::from_millis(1_100)).await; // paced: the value's time has to pass
    assert!(cluster.nodes[2].values(&ask).await.is_empty());
    cluster.nodes[1].put(&taken, "yours").await.unwrap();
    let late = ask.clone().when(Condition::Version(held.version));
    let fenced = cluster.nodes[0].put(&late, "mine").await.unwrap_err();
    assert_eq!(fenced.code, ErrorCode::Conflict);
}

#[tokio::test]
async fn what_such_keyspaces_lack_is_refused() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    let ask = Ask::key("k").strong();
    let context = node.put(&Ask::key("k"), "v").await.unwrap().clock;
    let refused = [
        ask.clone().w("all"),
        ask.clone().context(&context),
        ask.clone().sloppy(),
        Ask::key("k").when(Condition::Absent),
        Ask::key("k").lww().when(Condition::Present),
    ];
    for ask in refused {
        let error = node.put(&ask, "v").await.unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidArgument, "{ask:?}");
    }
    let error = node.get(&ask.r("all")).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::InvalidArgument);
}

#[tokio::test]
async fn a_node_whose_clock_may_be_wrong_grants_no_lock_that_it_does_not_write() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("lock").strong();
    let take = |name| set_if_absent(&ask, name, ask.timeout);
    let (wrong, right) = (&cluster.nodes[0], &cluster.nodes[1]);
    wrong.set_clock_ahead(Duration::from_secs(3_600));
    let error = wrong.coordinator.update(take("a")).await.unwrap_err();
    let said = (error.code, error.outcome);
    assert_eq!(said, (ErrorCode::Unavailable, Outcome::Rejected));
    wrong.set_clock_ahead(Duration::ZERO);
    right.coordinator.update(take("b")).await.unwrap();
    assert_eq!(wrong.values(&ask).await, ["b"]);
}

#[tokio::test]
async fn a_read_that_finds_two_owners_apart_asks_again_instead_of_waiting_for_the_third() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").strong();
    let (owners, _) = cluster.owners(&ask);
    let reader = &cluster.nodes[owners[0]];
    cluster.fail(owners[1], Fault::Refuses);
    reader.put(&ask, "v").await.unwrap();
    cluster.heal();
    cluster.fail(owners[2], Fault::Hangs);
    assert_eq!(reader.values(&ask).await, ["v"]);
    // One round and the two steps of a ballot would have asked it three times.
    assert!(cluster.stuck() > 3, "{}", cluster.stuck());
}

fn key_that_moves(operator: &Operator) -> Ask {
    let placement = operator.cluster.placement(1);
    let moving = placement.locate("kv", b"k").0;
    let mut keys = (0..1000).map(|number| format!("k-{number}"));
    let key = keys.find(|key| placement.locate("locks", key.as_bytes()).0 == moving);
    Ask::key(&key.unwrap()).strong()
}

/// Two changes have each reached one owner. If a comparison made a majority of the earlier one, reads would show it,
/// and later the other one, which knows nothing of it.
#[tokio::test]
async fn a_joining_owner_keeps_the_promises_of_the_leaver() {
    let mut operator = Operator::start().await;
    let ask = key_that_moves(&operator);
    let now_us = SystemClock.wall_ms() * 1000;
    let [earlier, later] = [now_us - 2000, now_us - 1000].map(ballot_of_another);
    promise(operator.node(operator.leaver), &ask, later).await;
    operator.walk_to(Stage::Cleanup).await;

    let joiner = operator.node(operator.joiner);
    let late_copy = async |ballot| {
        let write = NewWrite {
            content: Content::Value("v".into()),
            stamp: HlcStamp::at_ms(now_us / 1000),
            expires_at_ms: None,
            request_id: None,
        };
        let merge = Merge {
            address: address_at(joiner, &ask),
            state: KeyState::changed_under(None, ballot, write),
            deadline: SystemClock.now() + ask.timeout,
            fence: joiner.placement.current().unwrap().epoch(),
        };
        joiner.replica.merge(merge).await
    };
    let refused = late_copy(earlier).await;
    let is_refused = matches!(refused, Err(ReplicaError::Promised { .. }));
    assert!(is_refused, "{refused:?}");
    assert!(late_copy(ballot_of_another(now_us)).await.unwrap().changed);
}

#[tokio::test]
async fn a_forwarded_change_is_not_rejected_after_its_proposer_has_left_halfway() {
    let mut operator = Operator::start().await;
    let ask = key_that_moves(&operator);
    for stayer in operator.stayers {
        operator.cluster.fail(stayer, Fault::HoldsAccepts);
    }
    let forwarder = operator.node(operator.joiner).coordinator.clone();
    let writing = Box::pin(forwarder.write(put_of(&ask, "v")));
    let leaving = Box::pin(async {
        operator.cluster.until_stuck(2).await;
        for stage in Stage::ALL.into_iter().filter(|it| *it <= Stage::ReadNew) {
            operator.enter(Some(stage)).await;
        }
        // What has waited goes on, and finds the newer placement. No further ballot gets a majority.
        for stayer in operator.stayers {
            operator.cluster.fail(stayer, Fault::Refuses);
        }
    });
    let error = join(writing, leaving).await.0.unwrap_err();
    assert_eq!(error.outcome, Outcome::Unknown, "{error}");
}

#[tokio::test]
async fn an_owner_whose_clock_is_set_during_its_ballot_leaves_the_write_to_the_next() {
    let cluster = Cluster::start(3).await;
    let ask = Ask::key("k").strong();
    let (owners, _) = cluster.owners(&ask);
    let first = &cluster.nodes[owners[0]];
    for other in &owners[1..] {
        cluster.fail(*other, Fault::Holds);
    }
    let leap = async {
        cluster.until_stuck(2).await;
        first.set_clock_ahead(Duration::from_secs(3_600));
        cluster.heal();
    };
    join(first.put(&ask, "a"), leap).await.0.unwrap();
    for copy in cluster.copies(&ask).await.iter().flatten() {
        assert!(copy.latest_stamp().unwrap().ms() <= SystemClock.wall_ms());
    }
}

/// Returns three nodes with two copies of a key. The first is lost, and the third replaces it, as far as VERIFY.
async fn replacing_one_of_two(ask: &Ask) -> Cluster {
    let cluster = Cluster::start_without_placement(3).await;
    let mut document = cluster.document(1);
    document.replication_factor = ReplicationFactor::new(2).unwrap();
    let rows = document.partitions.ids().map(|_| [0, 1].map(NodeIndex));
    document.owners = rows.flatten().collect();
    let mut placement = Placement::try_from(document).unwrap();
    for node in &cluster.nodes {
        node.placement.install(placement.clone()).await.unwrap();
        node.run(Job::Moves);
    }
    cluster.nodes[1].put(ask, "v").await.unwrap();
    cluster.fail(0, Fault::Refuses);
    let start = annulus_ring::Change::Start(PlannedMove {
        partition: placement.locate("locks", ask.key.as_bytes()).0,
        add: Some(cluster.nodes[2].id),
        remove: Some(cluster.nodes[0].id),
        lost: true,
    });
    placement = placement.apply(&[start]).unwrap();
    let id = placement.moves()[0].id;
    let install = async |placement: &Placement| {
        for node in &cluster.nodes[1..] {
            node.placement.install(placement.clone()).await.unwrap();
        }
    };
    install(&placement).await;
    for stage in [Stage::Dual, Stage::Stream, Stage::Verify] {
        until("the joining owner has done its part", async || {
            let reports = cluster.nodes[2].components.moves.report();
            reports.iter().any(|it| match stage {
                Stage::Verify => !it.streamed.from.is_empty(),
                _ => it.ready || stage == Stage::Stream,
            })
        })
        .await;
        let enter = annulus_ring::Change::Enter { id, stage };
        placement = placement.apply(&[enter]).unwrap();
        install(&placement).await;
    }
    cluster
}

#[tokio::test]
async fn a_key_is_settled_without_the_lost_one_of_two_owners_and_leaves_it_no_hint() {
    let ask = Ask::key("k").strong();
    let cluster = replacing_one_of_two(&ask).await;
    let stayer = &cluster.nodes[1];
    until("it is settled", async || settle(stayer, &ask).await).await;
    assert_eq!(stayer.copy(&ask).await, cluster.nodes[2].copy(&ask).await);
    let refused = stayer.put(&ask, "w").await.unwrap_err();
    assert_eq!(refused.outcome, Outcome::Rejected, "{refused}");
    sleep(Duration::from_millis(200)).await; // paced: a hint would be kept by now
    assert_eq!(stayer.hints_pending(), 0);
}

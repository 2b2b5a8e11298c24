//! One partition moves from node to node, stage by stage, under requests.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use annulus_proto::model::{ErrorCode, Outcome};
use annulus_proto::peer::v1::{Request, ScanStates, reply, request};
use annulus_replica::clock::{Clock as _, SystemClock};
use annulus_replica::storage::Persistence;
use annulus_ring::{
    Change, Evidence, Move, MoveId, NodeEvidence, NodeIndex, PartitionId, Placement,
    PlacementDocument, PlannedMove, RingEpoch, Rules, Stage, Standing, advance,
};
use tokio::time::sleep;

use super::cluster::{Ask, Cluster, Fault, TestNode};
use super::settings::settings;
use crate::components::Job;
use crate::moves::MoveReport;

/// Four nodes, and the move of one partition from its first owner to the node that does not own it.
pub(super) struct Operator {
    pub(super) cluster: Cluster,
    document: PlacementDocument,
    partition: PartitionId,
    pub(super) leaver: usize,
    pub(super) stayers: [usize; 2],
    pub(super) joiner: usize,
}

impl Operator {
    pub(super) async fn start() -> Self {
        Self::of(Cluster::start(4).await)
    }

    pub(super) fn of(cluster: Cluster) -> Self {
        for node in &cluster.nodes {
            node.run(Job::Moves);
        }
        let ask = Ask::key("k");
        let (owners, others) = cluster.owners(&ask);
        let partition = cluster.placement(1).locate("kv", b"k").0;
        Self {
            document: cluster.document(1),
            partition,
            leaver: owners[0],
            stayers: [owners[1], owners[2]],
            joiner: others[0],
            cluster,
        }
    }

    pub(super) fn node(&self, at: usize) -> &TestNode {
        &self.cluster.nodes[at]
    }

    /// Builds the next placement, with the move at this stage; `None`: without the move.
    fn next(&mut self, stage: Option<Stage>) {
        self.document.epoch.0 += 1;
        let epoch = self.document.epoch;
        let index = |at: usize| NodeIndex(u16::try_from(at).unwrap());
        let (leaver, joiner) = (index(self.leaver), index(self.joiner));
        let id = self.document.moves.first().map_or(
            MoveId {
                epoch,
                partition: self.partition,
            },
            |it| it.id,
        );
        self.document.moves.clear();
        let first = usize::from(self.partition.0) * 3;
        let row = &mut self.document.owners[first..first + 3];
        let Some(stage) = stage else {
            return;
        };
        let (from, to) = if stage.serves_new() {
            (leaver, joiner)
        } else {
            (joiner, leaver)
        };
        for owner in row.iter_mut().filter(|owner| **owner == from) {
            *owner = to;
        }
        self.document.moves.push(Move {
            id,
            add: Some(joiner),
            remove: Some(leaver),
            stage,
            since: epoch,
            lost: false,
        });
    }

    async fn install_on(&self, nodes: &[usize]) {
        for at in nodes {
            let placement = self.document.clone().try_into().unwrap();
            self.node(*at).placement.install(placement).await.unwrap();
        }
    }

    /// Installs the next placement on every node.
    pub(super) async fn enter(&mut self, stage: Option<Stage>) {
        self.next(stage);
        self.install_on(&[0, 1, 2, 3]).await;
    }

    /// Waits until every node has acknowledged the placement.
    pub(super) async fn pass_barrier(&self) {
        for node in &self.cluster.nodes {
            eventually("acknowledged", || {
                node.placement.acknowledged() == self.document.epoch
            })
            .await;
        }
    }

    fn report(&self, at: usize) -> MoveReport {
        let reports = self.node(at).components.moves.report();
        let found = reports
            .into_iter()
            .find(|it| it.id.partition == self.partition);
        found.expect("the move concerns this node")
    }

    /// Returns keys that lie in the partition that moves.
    pub(super) fn keys(&self, prefix: &str, count: usize) -> Vec<Ask> {
        let placement = self.cluster.placement(1);
        let keys = (0..).map(|number| format!("{prefix}-{number}"));
        let here = keys.filter(|key| placement.locate("kv", key.as_bytes()).0 == self.partition);
        here.take(count).map(|key| Ask::key(&key)).collect()
    }

    /// Takes the move through all stages up to this one, each as soon as the nodes report what the one before needs.
    pub(super) async fn walk_to(&mut self, last: Stage) {
        for stage in Stage::ALL.into_iter().filter(|stage| *stage <= last) {
            self.walk_on(stage).await;
        }
    }

    /// Enters a stage, and waits until the nodes report what is needed to leave it.
    pub(super) async fn walk_on(&mut self, stage: Stage) {
        let (leaver, joiner) = (self.leaver, self.joiner);
        self.enter(Some(stage)).await;
        self.pass_barrier().await;
        let what = format!("evidence of {stage}");
        eventually(&what, || match stage {
            Stage::Prepare => self.report(joiner).ready,
            Stage::Stream => self.report(joiner).streamed.from == [self.node(leaver).id],
            Stage::Verify => self.report(joiner).verified == [self.node(leaver).id],
            Stage::Commit => self.report(leaver).drained.len() == 3,
            Stage::Cleanup => self.report(leaver).cleaned,
            Stage::Dual | Stage::ReadNew => true,
        })
        .await;
    }
}

async fn eventually(what: &str, holds: impl Fn() -> bool) {
    let patience = SystemClock.now() + Duration::from_secs(30);
    while !holds() {
        assert!(SystemClock.now() < patience, "never: {what}");
        sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn during_a_move_a_quorum_of_the_old_owners_alone_acknowledges_nothing() {
    let mut operator = Operator::start().await;
    operator.enter(Some(Stage::Prepare)).await;
    operator.enter(Some(Stage::Dual)).await;
    let (leaver, joiner) = (operator.leaver, operator.joiner);
    let [stays, also_stays] = operator.stayers;
    let ask = Ask::key("k").within_ms(1000);

    operator.cluster.fail(joiner, Fault::Refuses);
    operator.node(leaver).put(&ask, "one").await.unwrap();
    // The leaver and one that stays are two of the three old owners, and one of the new.
    operator.cluster.fail(also_stays, Fault::Refuses);
    let error = operator.node(leaver).put(&ask, "two").await.unwrap_err();
    let said = (error.code, error.outcome);
    assert_eq!(
        said,
        (ErrorCode::QuorumUnavailable, Outcome::Unknown),
        "{error}"
    );
    // Known beforehand, it is refused before anything happens.
    operator.cluster.fail(joiner, Fault::Down);
    operator.cluster.fail(also_stays, Fault::Down);
    let error = operator.node(stays).put(&ask, "three").await.unwrap_err();
    let said = (error.code, error.outcome);
    assert_eq!(
        said,
        (ErrorCode::QuorumUnavailable, Outcome::Rejected),
        "{error}"
    );

    operator.cluster.heal();
    let all = Ask::key("k").w("all");
    operator.node(stays).put(&all, "four").await.unwrap();
    eventually("the joining owner has the write", || {
        let status = operator.node(joiner).replica.vnode(operator.partition);
        status.is_some_and(|status| status.rebuilding.is_some())
    })
    .await;
}

#[tokio::test]
async fn what_a_read_shows_during_a_move_is_with_a_quorum_of_the_new_owners() {
    let mut operator = Operator::start().await;
    operator.enter(Some(Stage::Prepare)).await;
    operator.enter(Some(Stage::Dual)).await;
    let (leaver, joiner) = (operator.leaver, operator.joiner);
    let [_, also_stays] = operator.stayers;
    let ask = Ask::key("k").within_ms(1000);

    // It failed, but two of the three old owners have it: reads that ask them agree.
    operator.cluster.fail(joiner, Fault::Refuses);
    operator.cluster.fail(also_stays, Fault::Refuses);
    let error = operator.node(leaver).put(&ask, "one").await.unwrap_err();
    assert_eq!(error.outcome, Outcome::Unknown, "{error}");
    operator.node(leaver).replica.settled().await.unwrap(); // the error does not wait for a log
    let error = operator.node(leaver).get(&ask).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::QuorumUnavailable, "{error}");

    operator.cluster.heal();
    operator.cluster.fail(also_stays, Fault::Down);
    assert_eq!(operator.node(leaver).values(&ask).await, ["one"]);
    let status = operator.node(joiner).replica.vnode(operator.partition);
    let has_begun = status.is_some_and(|status| status.rebuilding.is_some());
    assert!(has_begun, "the next read may ask the new owners");
}

#[tokio::test]
async fn a_coordinator_of_an_older_stage_is_refused_and_learns_the_newer() {
    let mut operator = Operator::start().await;
    operator.enter(Some(Stage::Prepare)).await;
    operator.next(Some(Stage::Dual));
    let (leaver, joiner) = (operator.leaver, operator.joiner);
    let [stays, also_stays] = operator.stayers;
    operator.install_on(&[stays, also_stays, joiner]).await;

    // What did not change is served under either epoch.
    let placement = operator.cluster.placement(1);
    let keys = (0..).map(|number| format!("other-{number}"));
    let other = keys
        .map(|key| Ask::key(&key))
        .find(|ask| placement.locate("kv", ask.key.as_bytes()).0 != operator.partition);
    let other = other.unwrap().w("all");
    operator.node(leaver).put(&other, "value").await.unwrap();
    let held = |at: usize| operator.node(at).placement.epoch();
    assert_eq!(held(leaver), RingEpoch(2), "nobody had to tell it");

    operator
        .node(leaver)
        .put(&Ask::key("k").w("all"), "value")
        .await
        .unwrap();
    assert_eq!(held(leaver), RingEpoch(3));
}

#[tokio::test]
async fn a_partition_moves_under_writes_and_nothing_is_lost() {
    let mut operator = Operator::start().await;
    let before = operator.keys("before", 40);
    for ask in &before {
        operator
            .node(operator.stayers[0])
            .put(ask, "value")
            .await
            .unwrap();
    }
    let meanwhile = operator.keys("meanwhile", 400);
    let nodes: Vec<_> = operator
        .cluster
        .nodes
        .iter()
        .map(|node| node.coordinator.clone())
        .collect();
    let is_over = AtomicBool::new(false);
    let write = async {
        let mut written = Vec::new();
        for (turn, ask) in meanwhile.iter().enumerate() {
            if is_over.load(Ordering::Relaxed) {
                break;
            }
            let put = super::ask::put_of(ask, "value");
            nodes[turn % nodes.len()].write(put).await.unwrap();
            written.push(ask.clone());
            sleep(Duration::from_millis(2)).await; // paced: writes all through the move
        }
        written
    };
    let walk = async {
        operator.walk_to(Stage::Cleanup).await;
        operator.enter(None).await;
        operator.pass_barrier().await;
        is_over.store(true, Ordering::Relaxed);
    };
    let (written, ()) = futures::join!(write, walk);
    assert!(written.len() > 10, "{}", written.len());

    let (leaver, joiner) = (operator.leaver, operator.joiner);
    assert_eq!(
        operator.node(leaver).replica.vnode(operator.partition),
        None
    );
    assert!(operator.node(leaver).replica.released().is_empty());
    for ask in before.iter().chain(&written) {
        for node in &operator.cluster.nodes {
            assert_eq!(
                node.values(&ask.clone().r("all")).await,
                ["value"],
                "{ask:?}"
            );
        }
        assert!(operator.node(joiner).copy(ask).await.is_some(), "{ask:?}");
    }
}

#[tokio::test]
async fn a_move_that_is_called_off_leaves_nothing_and_the_next_begins_anew() {
    let mut operator = Operator::start().await;
    let keys = operator.keys("k", 20);
    for ask in &keys {
        operator
            .node(operator.leaver)
            .put(ask, "value")
            .await
            .unwrap();
    }
    operator.walk_to(Stage::Verify).await;
    let (joiner, partition) = (operator.joiner, operator.partition);
    let first = operator.node(joiner).replica.vnode(partition).unwrap();
    assert!(first.is_serving && first.joined == Some(operator.document.moves[0].id));
    operator.enter(None).await;
    let replica = &operator.node(joiner).replica;
    assert_eq!(replica.vnode(partition), None);
    eventually("the copy is deleted", || replica.released().is_empty()).await;

    operator.walk_to(Stage::Stream).await;
    let second = operator.node(joiner).replica.vnode(partition).unwrap();
    assert_ne!(second.vnode_id, first.vnode_id);
    assert_eq!(operator.report(joiner).streamed.keys, 20);
    assert!(operator.report(joiner).expected_bytes > 0);
}

#[tokio::test]
async fn the_space_of_a_copy_that_has_left_is_given_back() {
    let mut operator = Operator::start().await;
    let replica = operator.node(operator.leaver).replica.clone();
    operator.walk_to(Stage::Cleanup).await;
    eventually("it takes space", || replica.taking_space() > 0).await;
    operator.enter(None).await;
    eventually("the space is given back", || replica.taking_space() == 0).await;
}

#[tokio::test]
async fn the_states_of_a_page_share_the_fsync_of_its_position() {
    let mut operator = Operator::start().await;
    for ask in operator.keys("old", 20) {
        let leaver = operator.node(operator.leaver);
        leaver.put(&ask.w("all"), "value").await.unwrap();
    }
    operator.walk_to(Stage::Dual).await;
    let engine = operator.node(operator.joiner).engine.clone();
    let before = engine.syncs();
    operator.walk_on(Stage::Stream).await;
    let (states, persistences): (Vec<_>, Vec<_>) = engine.writes().into_iter().unzip();
    assert_eq!(states.iter().sum::<usize>(), 20);
    assert!(!persistences.contains(&Persistence::Synced));
    assert!(engine.syncs() > before);
}

#[tokio::test]
async fn a_copy_that_is_lost_after_it_was_filled_is_filled_again() {
    let mut operator = Operator::start().await;
    operator.walk_to(Stage::Stream).await;
    sleep(Duration::from_millis(100)).await; // until the node has nothing left to do
    let (joiner, partition) = (operator.joiner, operator.partition);
    let replica = &operator.node(joiner).replica;
    let lost = replica.vnode(partition).unwrap();
    replica.give_up(partition, lost.incarnation).await.unwrap();
    let leaver = operator.node(operator.leaver).id;
    eventually("the copy is filled again", || {
        operator.report(joiner).streamed.from == [leaver]
    })
    .await;
}

#[tokio::test]
async fn a_copy_that_has_left_and_come_back_waits_for_old_requests_when_it_is_damaged_again() {
    let mut operator = Operator::start().await;
    let (owner, partition) = (operator.leaver, operator.partition);
    operator.node(owner).replica.assume_damaged(partition);
    operator.node(owner).until_whole().await;
    for _ in 0..2 {
        operator.walk_to(Stage::Cleanup).await;
        operator.enter(None).await;
        std::mem::swap(&mut operator.leaver, &mut operator.joiner);
    }
    let damaged = SystemClock.now();
    operator.node(owner).replica.assume_damaged(partition);
    operator.node(owner).until_whole().await;
    let waited = SystemClock.now() - damaged;
    assert!(waited >= settings().rebuild.longest_request, "{waited:?}");
}

#[tokio::test]
async fn a_copy_of_an_earlier_move_is_nothing_to_a_later_one() {
    let mut operator = Operator::start().await;
    operator.walk_to(Stage::Prepare).await;
    let (joiner, partition) = (operator.joiner, operator.partition);
    let first = operator.node(joiner).replica.vnode(partition).unwrap();
    // The node does not see that the move was called off, only that there is another one.
    operator.next(None);
    operator.enter(Some(Stage::Prepare)).await;
    let second = || operator.node(joiner).replica.vnode(partition);
    eventually("the copy is another one", || {
        second().is_some_and(|it| it.joined != first.joined)
    })
    .await;
    assert_ne!(second().unwrap().vnode_id, first.vnode_id);
}

/// Asks the leaving owner for its first page, with a second to answer. Returns `given`, or the code of the error.
async fn ask_for_page(operator: &Operator, session: String) -> String {
    let body = request::Body::ScanStates(ScanStates {
        partition: operator.partition.0.into(),
        limit_bytes: 1000,
        ..ScanStates::default()
    });
    let asked = Request {
        id: 1,
        logs: None,
        epoch: operator.document.epoch.0,
        session,
        deadline_ms: 1000,
        body: Some(body),
    };
    match operator
        .node(operator.leaver)
        .components
        .responder
        .respond(annulus_ring::NodeId(uuid::Uuid::nil()), asked)
        .await
        .body
    {
        Some(reply::Body::Error(error)) => error.code,
        Some(reply::Body::ScanStates(_)) => "given".into(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_value_that_takes_longer_than_a_deadline_at_the_rate_of_moves_is_given() {
    let mut operator = Operator::start().await;
    operator.walk_to(Stage::Stream).await;
    let leaver = operator.node(operator.leaver);
    leaver
        .put(&Ask::key("k").w("all"), &"v".repeat(100_000))
        .await
        .unwrap();
    leaver.components.moves.pace().set(1000);
    let session = operator.document.moves[0].id.to_string();
    assert_eq!(ask_for_page(&operator, session.clone()).await, "given");
    assert_eq!(
        ask_for_page(&operator, session).await,
        "timeout",
        "the next page pays for it"
    );
}

#[tokio::test]
async fn whatever_belongs_to_a_move_that_is_over_is_refused() {
    let mut operator = Operator::start().await;
    operator.walk_to(Stage::Dual).await;
    let session = operator.document.moves[0].id.to_string();
    let early = ask_for_page(&operator, session.clone()).await;
    assert_eq!(
        early, "unavailable",
        "before the barrier of DUAL nothing is given"
    );
    operator.walk_on(Stage::Stream).await;
    assert_eq!(ask_for_page(&operator, session.clone()).await, "given");
    assert_eq!(ask_for_page(&operator, "e77-p0".into()).await, "conflict");
    operator.enter(None).await;
    assert_eq!(ask_for_page(&operator, session).await, "conflict");
}

/// Returns the nodes' reports in the form in which the ring decides on moves.
fn evidence(cluster: &Cluster) -> Evidence {
    let report = |report: MoveReport| annulus_ring::MoveReport {
        ready: report.ready,
        streamed: annulus_ring::Streamed {
            bytes: report.streamed.bytes,
            keys: report.streamed.keys,
            from: report.streamed.from,
        },
        verified: report.verified,
        drained: report.drained,
        cleaned: report.cleaned,
        ..annulus_ring::MoveReport::new(report.id)
    };
    let nodes = cluster.nodes.iter().map(|node| {
        let acknowledged = node.placement.acknowledged();
        let moves = node.components.moves.report().into_iter().map(report);
        let shown = NodeEvidence {
            standing: Standing::Alive,
            acknowledged,
            moves: moves.collect(),
        };
        (node.id, shown)
    });
    Evidence(nodes.collect())
}

/// Carries moves through by the ring's own rules.
pub(super) async fn carry(
    cluster: &Cluster,
    placement: Placement,
    starts: Vec<PlannedMove>,
) -> Placement {
    let rules = Rules {
        read_min: 2,
        write_min: 2,
    };
    let mut placement = placement;
    let mut changes: Vec<_> = starts.into_iter().map(Change::Start).collect();
    let patience = SystemClock.now() + Duration::from_secs(60);
    loop {
        if !changes.is_empty() {
            placement = placement.apply(&changes).unwrap();
            for node in &cluster.nodes {
                node.placement.install(placement.clone()).await.unwrap();
            }
        }
        if placement.moves().is_empty() {
            return placement;
        }
        let decided = advance(&placement, &evidence(cluster), rules, &BTreeSet::new());
        let waits: Vec<_> = decided.waits.iter().map(ToString::to_string).collect();
        assert!(SystemClock.now() < patience, "still waiting: {waits:?}");
        changes = decided.changes;
        sleep(Duration::from_millis(1)).await;
    }
}

async fn holds_just_its_own(cluster: &Cluster, placement: &Placement) {
    for node in &cluster.nodes {
        let own = placement.index_of(node.id).unwrap();
        let vnodes = node.replica.vnodes();
        let held: Vec<_> = vnodes.iter().map(|vnode| vnode.partition).collect();
        let owned: Vec<_> = placement.partitions_of(own).collect();
        assert_eq!(held, owned);
        assert!(vnodes.iter().all(|vnode| vnode.is_serving));
        eventually("all else is deleted", || node.replica.released().is_empty()).await;
    }
}

#[tokio::test]
async fn the_ring_s_own_rules_carry_many_moves_through_on_what_the_nodes_show() {
    let cluster = Cluster::start(4).await;
    for node in &cluster.nodes {
        node.run(Job::Moves);
    }
    let keys: Vec<_> = (0..60).map(|n| Ask::key(&format!("key-{n}"))).collect();
    for (turn, ask) in keys.iter().enumerate() {
        cluster.nodes[turn % 4].put(ask, "value").await.unwrap();
    }
    let first = cluster.placement(1);
    let id = |placement: &Placement, node: NodeIndex| placement.node(node).id;
    let everywhere = first.partitions().ids().map(|partition| {
        let owners = first.owners(partition);
        let other = first.node_indexes().find(|node| !owners.contains(node));
        PlannedMove {
            partition,
            add: other.map(|node| id(&first, node)),
            remove: Some(id(&first, owners[1])),
            lost: false,
        }
    });
    let second = carry(&cluster, first.clone(), everywhere.collect()).await;
    holds_just_its_own(&cluster, &second).await;

    // Remove one owner of the partition, then add one again.
    let partition = PartitionId(3);
    let gone = id(&second, second.owners(partition)[0]);
    let fewer = PlannedMove {
        partition,
        add: None,
        remove: Some(gone),
        lost: false,
    };
    let third = carry(&cluster, second, vec![fewer]).await;
    assert_eq!(third.owners(partition).len(), 2);
    holds_just_its_own(&cluster, &third).await;
    let more = PlannedMove {
        add: Some(gone),
        remove: None,
        ..fewer
    };
    let last = carry(&cluster, third, vec![more]).await;
    holds_just_its_own(&cluster, &last).await;
    for ask in &keys {
        for node in &cluster.nodes {
            assert_eq!(
                node.values(&ask.clone().r("all")).await,
                ["value"],
                "{ask:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_copy_is_made_from_the_last_one_when_two_disks_are_destroyed() {
    let mut operator = Operator::start().await;
    let ([left, destroyed], joiner) = (operator.stayers, operator.joiner);
    let ask = Ask::key("k").w("all");
    operator.node(left).put(&ask, "value").await.unwrap();
    operator.walk_to(Stage::Dual).await;
    operator.cluster.fail(operator.leaver, Fault::Down);
    operator.cluster.fail(destroyed, Fault::Down);
    let source = [operator.node(left).id];
    for stage in [Stage::Stream, Stage::Verify] {
        operator.next(Some(stage));
        operator.document.moves[0].lost = true;
        operator.install_on(&[left, joiner]).await;
        eventually("copied", || operator.report(joiner).streamed.from == source).await;
    }
    eventually("compared", || operator.report(joiner).verified == source).await;
}

//! Single comparisons of two owners: of a collection in which more members differ than are gathered at a time, and
//! many at once.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use annulus_proto::model::ErrorCode;
use annulus_replica::hash_tree::Block;
use annulus_replica::types::{Change, Kind, MemberChange, Only};
use annulus_ring::PartitionId;
use futures::future::join_all;
use tokio::time::sleep;

use super::adds::change_key;
use super::cluster::{Ask, Cluster, Fault, TestNode};
use super::hints::until;
use crate::antientropy::exchange::{Outcome, RoundLimit};
use crate::antientropy::{AntiEntropyMetrics, Comparison, Purpose};
use crate::overload::Throttle;
use crate::peer::PeerFailure;

/// Number of members, enough for a leaf that is compared in parts.
const MEMBERS: usize = 4_200;

/// Limits under which a look ends after one part of a leaf.
const SMALL: RoundLimit = RoundLimit {
    blocks: 32,
    leaves: 256,
    keys_of_leaf: 1_000,
};

const UPKEEP: Purpose = Purpose::Upkeep { is_reaping: false };

#[derive(Default)]
struct Spent(AtomicUsize);

impl Throttle for Spent {
    async fn spend(&self, bytes: usize) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// Has a node compare a partition with another one. Returns the outcome, and the bytes that were paid for.
pub(super) async fn compared(
    (node, other): (&TestNode, &TestNode),
    partition: PartitionId,
    purpose: Purpose,
    limit: RoundLimit,
) -> (Outcome, usize) {
    let spent = Spent::default();
    let comparison = Comparison {
        parts: &node.parts,
        partition,
        peer: other.id,
        purpose,
        placement: node.placement.current().unwrap(),
        peers: &node.parts.peers,
        throttle: &spent,
        metrics: &AntiEntropyMetrics::default(),
        left_out: None,
    };
    let outcome = comparison.run(0, |_, _| {}, (limit, Duration::ZERO)).await;
    (outcome.unwrap(), spent.0.into_inner())
}

/// Returns a cluster with a large map that only its last node lacks, and the partition of the map.
async fn with_missed_map() -> (Cluster, PartitionId) {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    let partition = node.address(&Ask::key("s").typed()).partition();
    let put = |name: usize| MemberChange::put(name.to_string().into(), "v".into(), Only::Always);
    let (kind, changes) = (Kind::Map, (0..MEMBERS).map(put).collect());
    cluster.fail(2, Fault::Down);
    let (change, within) = (Change::Members { kind, changes }, Duration::from_secs(30));
    change_key(node, "s", change, within).await.unwrap();
    let hints = || cluster.nodes.iter().map(TestNode::hints_pending);
    until("all writes have ended", async || {
        hints().sum::<u64>() > MEMBERS as u64
    })
    .await;
    cluster.heal();
    (cluster, partition)
}

#[tokio::test]
async fn one_comparison_repairs_a_whole_collection_and_lists_each_member_once() {
    for (begins, other, purpose) in [(0, 2, UPKEEP), (2, 0, UPKEEP), (0, 2, Purpose::Leave)] {
        let (cluster, partition) = with_missed_map().await;
        let pair = (&cluster.nodes[begins], &cluster.nodes[other]);
        let (outcome, _) = compared(pair, partition, purpose, SMALL).await;
        assert!(outcome.is_complete(), "{begins}, {purpose:?}: {outcome:?}");
        assert_eq!((outcome.suspects, outcome.keys), (MEMBERS + 1, MEMBERS + 1));
        let (again, _) = compared(pair, partition, UPKEEP, SMALL).await;
        assert_eq!(again.leaves, 0, "{again:?}");
    }
}

#[tokio::test]
async fn a_collection_is_left_after_the_first_piece_whose_repairs_fail() {
    let (cluster, partition) = with_missed_map().await;
    let (whole, full) = (&cluster.nodes[0], &cluster.nodes[2]);
    full.free_percent.store(1, Ordering::Relaxed);
    sleep(Duration::from_millis(150)).await; // paced: the last measurement of free space is reused for 100 ms
    let (outcome, _) = compared((whole, full), partition, UPKEEP, SMALL).await;
    assert_eq!(outcome.unfinished, 1);
    assert!((1..MEMBERS / 2).contains(&outcome.failed), "{outcome:?}");
}

#[tokio::test]
async fn reads_of_hash_trees_wait_for_their_turn_but_not_until_their_deadline() {
    let cluster = Cluster::start(3).await;
    let (node, asked) = (&cluster.nodes[0], &cluster.nodes[1]);
    let read = async |within| {
        let (epoch, deadline) = (node.placement.epoch(), node.parts.clock.now() + within);
        let (peers, block) = (&node.parts.peers, [Block::of_level_two(0).unwrap()]);
        let read = peers
            .to(asked.id, epoch, deadline)
            .tree_blocks(PartitionId(0), &block, None);
        read.await.map(drop)
    };
    asked.engine.hold_reads(true);
    let patient = join_all([Duration::from_secs(60); 9].map(&read));
    let (patient, hasty) = tokio::join!(patient, async {
        sleep(Duration::from_millis(100)).await; // paced: the others come first
        let hasty = read(Duration::from_secs(8)).await;
        asked.engine.hold_reads(false);
        hasty
    });
    assert!(patient.iter().all(Result::is_ok), "{patient:?}");
    let is_refused =
        matches!(&hasty, Err(PeerFailure::Refused(error)) if error.code == ErrorCode::Overloaded);
    assert!(is_refused, "{hasty:?}");
}

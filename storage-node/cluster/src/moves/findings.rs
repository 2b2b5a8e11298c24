//! The results of this node's part in each move so far. They are lost when the process ends, and determined again. How
//! far a replica was filled is stored on disk next to the replica.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_causality::VnodeId;
use annulus_ring::{Move, MoveId, NodeId, Placement, RingEpoch, Streamed};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Time for which a failure is still reported once the next attempt is due. That attempt may wait for its turn, and then
/// succeed, for hours: only an obstacle that is met again and again is known to exist.
const OBSTACLE_LASTS: Duration = Duration::from_secs(15);

/// The results for one move.
#[derive(Debug, Clone, Default)]
pub(super) struct Findings {
    /// The replica that the results are about.
    vnode: Option<VnodeId>,
    /// Epoch at which the move entered the stage that the results are about.
    since: RingEpoch,
    /// When it was first noticed that the replica had lost data; `None`: it has not.
    pub(super) lost_at: Option<Instant>,
    /// Approximate bytes that each source has.
    pub(super) expected: BTreeMap<NodeId, u64>,
    /// What the replica had been filled with when it began to serve.
    pub(super) streamed: Streamed,
    /// Nodes whose replicas were found equal.
    pub(super) verified: BTreeSet<NodeId>,
    /// Nodes that lack nothing of the replica.
    pub(super) drained: BTreeSet<NodeId>,
    /// How far the comparisons with each node have come.
    pub(super) reaches: BTreeMap<NodeId, Reach>,
    /// Why the last attempt failed, and until when this is reported; `None`: it did not fail.
    obstacle: Option<(String, Instant)>,
}

impl Findings {
    /// Discards results of an earlier stage. If the move enters the same stage again, there may have been writes since.
    fn at(&mut self, mv: &Move) {
        if self.since != mv.since {
            self.since = mv.since;
            self.verified.clear();
            self.drained.clear();
            self.reaches.clear();
            self.obstacle = None;
        }
    }
}

/// How far the comparisons with one node have come, in leaves.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Reach {
    /// Number of the leaf with which the next comparison begins. The leaves before it are done.
    pub(super) next_leaf: u32,
    /// Number of the first leaf that no comparison has covered. Those before it may need another look after repairs.
    furthest: u32,
}

impl Reach {
    /// Notes that a comparison has covered the leaves before `leaf`, and returns the progress that this is.
    ///
    /// `is_good`: all of them were as wanted. A leaf counts when it is first covered, and once more when it is done. So
    /// comparisons that fail at the same place again and again make no progress.
    pub(super) fn advance(&mut self, leaf: u32, is_good: bool) -> u32 {
        let before = self.next_leaf + self.furthest;
        self.furthest = self.furthest.max(leaf);
        if is_good {
            self.next_leaf = self.next_leaf.max(leaf);
        }
        self.next_leaf + self.furthest - before
    }
}

/// The results for all moves that concern this node, and since when it has known that other nodes are lost whose
/// replicas are replaced.
#[derive(Debug, Default)]
pub(super) struct MoveProgressTable(
    Mutex<BTreeMap<MoveId, Findings>>,
    Mutex<BTreeMap<NodeId, Instant>>,
);

impl MoveProgressTable {
    /// Reads or changes the results for a move at its present stage. Results about an earlier replica are discarded.
    pub(super) fn about<T>(
        &self,
        mv: &Move,
        vnode: VnodeId,
        work: impl FnOnce(&mut Findings) -> T,
    ) -> T {
        let mut table = self.0.lock();
        let findings = table.entry(mv.id).or_default();
        findings.at(mv);
        if findings.vnode != Some(vnode) {
            *findings = Findings {
                vnode: Some(vnode),
                since: findings.since,
                obstacle: findings.obstacle.take(),
                ..Findings::default()
            };
        }
        work(findings)
    }

    /// Returns since when this node has known that another one is lost. If it did not know, that is now.
    pub(super) fn lost_since(&self, node: NodeId, now: Instant) -> Instant {
        *self.1.lock().entry(node).or_insert(now)
    }

    /// Notes how the last attempt at a move's duty ended. The next one is due at `due`.
    pub(super) fn attempted(&self, mv: &Move, obstacle: Option<String>, due: Instant) {
        let mut table = self.0.lock();
        let findings = table.entry(mv.id).or_default();
        // An attempt may end after the move has already entered another stage.
        if findings.since <= mv.since {
            findings.at(mv);
            findings.obstacle = obstacle.map(|why| (why, due + OBSTACLE_LASTS));
        }
    }

    /// Returns why the last attempt at the present stage failed; `None`: it did not, or that is too long ago.
    pub(super) fn obstacle(&self, mv: &Move, now: Instant) -> Option<String> {
        let table = self.0.lock();
        let findings = table.get(&mv.id).filter(|found| found.since == mv.since)?;
        let (why, until) = findings.obstacle.as_ref()?;
        (now < *until).then(|| why.clone())
    }

    /// Discards the results for moves that the placement no longer contains.
    pub(super) fn keep(&self, placement: &Placement) {
        let has = |id: &MoveId| {
            placement
                .move_of(id.partition)
                .is_some_and(|it| it.id == *id)
        };
        self.0.lock().retain(|id, _| has(id));
        // Lost nodes stay members until all their replicas are replaced. One that gets replicas again has returned.
        self.1.lock().retain(|node, _| {
            let (index, moves) = (placement.index_of(*node), placement.moves());
            let is_replaced = moves.iter().any(|mv| mv.lost && mv.remove == index);
            let has_returned = moves.iter().any(|mv| mv.add == index);
            index.is_some() && (is_replaced || !has_returned)
        });
    }
}

#[cfg(test)]
mod tests {
    use annulus_ring::{NodeIndex, PartitionId, Stage};
    use uuid::Uuid;

    use super::*;
    use crate::placement::examples::document_of;

    fn at(stage: Stage, since: u64) -> Move {
        Move {
            id: MoveId {
                epoch: RingEpoch(3),
                partition: PartitionId(1),
            },
            add: None,
            remove: None,
            stage,
            since: RingEpoch(since),
            lost: false,
        }
    }

    #[test]
    fn comparisons_make_progress_only_where_they_have_not_been_or_not_succeeded() {
        let mut reach = Reach::default();
        assert_eq!(reach.advance(10, true), 20);
        assert_eq!(reach.advance(50, false), 40, "repairs are progress");
        assert_eq!(reach.next_leaf, 10, "they need another look");
        for (leaf, is_good) in [(10, true), (30, false), (50, false)] {
            assert_eq!(reach.advance(leaf, is_good), 0, "it fails as before");
        }
        assert_eq!(reach.advance(30, true), 20, "the second look is progress");
        assert_eq!(reach.next_leaf, 30);
    }

    #[test]
    fn what_was_found_about_one_copy_says_nothing_about_the_next() {
        let (table, it) = (MoveProgressTable::default(), at(Stage::Verify, 5));
        let node = NodeId(Uuid::from_u128(1));
        table.about(&it, VnodeId(7), |found| found.verified.insert(node));
        let now = Instant::now();
        table.attempted(&it, Some("no way".into()), now);
        let verified = |vnode| table.about(&it, VnodeId(vnode), |found| found.verified.len());
        assert_eq!(verified(7), 1);
        assert_eq!(verified(8), 0);
        assert_eq!(verified(7), 0, "not even when it comes back");
        assert_eq!(table.obstacle(&it, now).as_deref(), Some("no way"));
    }

    #[test]
    fn an_obstacle_that_is_not_met_again_is_no_longer_reported() {
        let (table, it) = (MoveProgressTable::default(), at(Stage::Stream, 5));
        let due = Instant::now();
        let later = due + OBSTACLE_LASTS;
        table.attempted(&it, Some("no answer".into()), due);
        assert!(table.obstacle(&it, due + OBSTACLE_LASTS / 2).is_some());
        assert_eq!(table.obstacle(&it, later), None);
        table.attempted(&it, Some("no answer".into()), later);
        assert!(table.obstacle(&it, later).is_some());
    }

    #[test]
    fn what_was_drained_before_a_stage_was_left_is_to_be_drained_again() {
        let table = MoveProgressTable::default();
        let node = NodeId(Uuid::from_u128(1));
        let (commit, again) = (at(Stage::Commit, 8), at(Stage::Commit, 10));
        let filled = Streamed {
            keys: 3,
            ..Streamed::default()
        };
        table.about(&commit, VnodeId(7), |found| {
            found.drained.insert(node);
            found.streamed = filled.clone();
        });
        let found = table.about(&again, VnodeId(7), |found| found.clone());
        assert!(found.drained.is_empty());
        assert_eq!(found.streamed, filled);
        let now = Instant::now();
        table.attempted(&commit, Some("late".into()), now);
        assert_eq!(table.obstacle(&again, now), None, "of an earlier attempt");
    }

    #[test]
    fn a_lost_node_that_gets_copies_again_is_lost_anew_the_next_time() {
        let placement_with = |moves: &[Move]| {
            let mut document = document_of(5, 9);
            document.moves = moves.to_vec();
            Placement::try_from(document).unwrap()
        };
        let replaces = Move {
            add: Some(NodeIndex(4)),
            remove: Some(NodeIndex(1)),
            lost: true,
            ..at(Stage::Stream, 5)
        };
        let mut gives_back = Move {
            add: replaces.remove,
            remove: replaces.add,
            ..at(Stage::Stream, 5)
        };
        gives_back.id.partition = PartitionId(2);
        let (table, node) = (MoveProgressTable::default(), NodeId(Uuid::from_u128(2)));
        let first = table.lost_since(node, Instant::now());
        let later = first + Duration::from_secs(3600);
        table.keep(&placement_with(&[]));
        assert_eq!(table.lost_since(node, later), first, "between two batches");
        table.keep(&placement_with(&[replaces, gives_back]));
        assert_eq!(table.lost_since(node, later), first, "still replaced");
        table.keep(&placement_with(&[gives_back]));
        assert_eq!(table.lost_since(node, later), later);
    }
}

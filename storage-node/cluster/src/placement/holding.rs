//! Which replicas a node holds, and which replicas have to be equal, during moves: pure.

use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::HeldPartition;
use annulus_ring::{Move, MoveId, NodeIndex, PartitionId, Placement, Stage};

use super::fences::Fences;

/// Returns the partitions that a node holds. A node that is leaving a partition no longer holds it at stage CLEANUP, so
/// that nothing changes the replica while it is deleted.
pub(super) fn held_by(
    placement: &Placement,
    node: NodeIndex,
    fences: &Fences,
) -> Vec<HeldPartition> {
    let partitions = placement.partitions_held_by(node);
    let kept = partitions.filter(|partition| !is_given_up(placement, *partition, node));
    kept.map(|partition| HeldPartition {
        partition,
        fence: fences.of(partition),
        joins: joins(placement, partition, node),
        is_before_stream: is_before_stream(placement, partition, node),
    })
    .collect()
}

fn is_before_stream(placement: &Placement, partition: PartitionId, node: NodeIndex) -> bool {
    let mv = placement.move_of(partition);
    mv.is_some_and(|mv| mv.add == Some(node) && mv.stage < Stage::Stream)
}

fn is_given_up(placement: &Placement, partition: PartitionId, node: NodeIndex) -> bool {
    let mv = placement.move_of(partition);
    let deletes_at = if mistake::is_made(Mistake::CleanupBeforeCommit) {
        Stage::ReadNew
    } else {
        Stage::Cleanup
    };
    mv.is_some_and(|mv| mv.stage >= deletes_at && mv.remove == Some(node))
}

/// Returns the move by which the node is becoming an owner of the partition; `None`: there is none, or it already is
/// one.
pub fn joins(placement: &Placement, partition: PartitionId, node: NodeIndex) -> Option<MoveId> {
    let mv = placement.move_of(partition)?;
    (mv.add == Some(node) && !mv.stage.serves_new()).then_some(mv.id)
}

/// Returns whether writes of the partition are sent to the node. If so, hints are kept for it and delivered to it.
pub fn takes_writes(placement: &Placement, partition: PartitionId, node: NodeIndex) -> bool {
    let sets = placement.write_sets(partition);
    sets.first.contains(node) || sets.second.is_some_and(|second| second.contains(node))
}

/// Returns the nodes whose replicas have to be equal: all that get writes, except for one that is still being filled.
pub fn comparable(
    placement: &Placement,
    partition: PartitionId,
) -> impl Iterator<Item = NodeIndex> + Clone + '_ {
    let filling = |mv: &Move| mv.add.filter(|_| mv.stage < Stage::Verify);
    let unfilled = placement.move_of(partition).and_then(filling);
    let targets = placement.write_sets(partition).targets();
    targets.filter(move |node| Some(*node) != unfilled)
}

#[cfg(test)]
mod tests {
    use annulus_ring::RingEpoch;

    use super::*;
    use crate::placement::examples::document_of;

    const P: PartitionId = PartitionId(1);
    const JOINS: NodeIndex = NodeIndex(4);
    const LEAVES: NodeIndex = NodeIndex(1);

    /// Returns a placement in which partition 1 belongs to nodes 1, 2 and 3, and is moving from node 1 to node 4.
    fn at(stage: Stage) -> Placement {
        let mut document = document_of(5, 9);
        document.moves.push(Move {
            id: MoveId {
                epoch: RingEpoch(2),
                partition: P,
            },
            add: Some(JOINS),
            remove: Some(LEAVES),
            stage,
            since: RingEpoch(9),
            lost: false,
        });
        if stage.serves_new() {
            document.owners[3] = JOINS;
        }
        document.try_into().unwrap()
    }

    #[test]
    fn who_holds_takes_writes_and_is_compared_stage_by_stage() {
        // For the joining owner, then for the leaving one: whether it holds the partition, gets writes, and is
        // compared.
        let rows = [
            (Stage::Prepare, [true, false, false], [true, true, true]),
            (Stage::Dual, [true, true, false], [true, true, true]),
            (Stage::Stream, [true, true, false], [true, true, true]),
            (Stage::Verify, [true, true, true], [true, true, true]),
            (Stage::ReadNew, [true, true, true], [true, true, true]),
            (Stage::Commit, [true, true, true], [true, false, false]),
            (Stage::Cleanup, [true, true, true], [false, false, false]),
        ];
        for (stage, joining, leaving) in rows {
            let placement = at(stage);
            let fences = Fences::first(&placement);
            for (node, expected) in [(JOINS, joining), (LEAVES, leaving)] {
                let held = held_by(&placement, node, &fences);
                let found = [
                    held.iter().any(|held| held.partition == P),
                    takes_writes(&placement, P, node),
                    comparable(&placement, P).any(|one| one == node),
                ];
                assert_eq!(found, expected, "{stage} {node:?}");
            }
            let joining = joins(&placement, P, JOINS).is_some();
            assert_eq!(joining, !stage.serves_new());
            assert_eq!(joins(&placement, P, LEAVES), None);
            let is_early = matches!(stage, Stage::Prepare | Stage::Dual);
            assert_eq!(is_before_stream(&placement, P, JOINS), is_early);
            assert!(!is_before_stream(&placement, P, LEAVES));
        }
    }
}

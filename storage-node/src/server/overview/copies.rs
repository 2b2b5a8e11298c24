//! Counts the partitions that lack copies while some nodes are down. No I/O.

use annulus_ring::{NodeIndex, PartitionId, Placement};
use serde::Serialize;

/// Number of partitions by the state of their owners. The first three add up to all partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(super) struct ByState {
    /// Partitions with all owners available.
    pub(super) whole: u32,
    /// Partitions with some owners down, but a quorum available.
    pub(super) missing: u32,
    /// Partitions without a quorum: their keys can't be read or written at quorum.
    pub(super) lost: u32,
    /// Partitions that are moving between nodes; each is also counted above.
    pub(super) moving: u32,
}

impl ByState {
    /// Returns the number of all partitions.
    pub(super) fn all(self) -> u32 {
        self.whole + self.missing + self.lost
    }
}

/// State of a placement's partitions while some nodes are down.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Left {
    pub(super) by_state: ByState,
    /// Whether some partitions have exactly a quorum, so that one more failure would make them unavailable.
    pub(super) at_the_limit: bool,
}

/// Returns the state of all partitions without the copies that are away. During a move, every set of owners that writes
/// need must have its quorum.
pub(super) fn left(
    placement: &Placement,
    is_away: impl Fn(NodeIndex, PartitionId) -> bool,
) -> Left {
    let mut left = Left::default();
    let by_state = &mut left.by_state;
    for partition in placement.partitions().ids() {
        let (mut is_whole, mut is_served) = (true, true);
        for owners in placement.write_sets(partition).iter() {
            let there = owners
                .iter()
                .filter(|owner| !is_away(*owner, partition))
                .count();
            let quorum = owners.len() / 2 + 1;
            is_whole &= there == owners.len();
            is_served &= there >= quorum;
            left.at_the_limit |= there == quorum;
        }
        let count = match (is_whole, is_served) {
            (true, _) => &mut by_state.whole,
            (false, true) => &mut by_state.missing,
            (false, false) => &mut by_state.lost,
        };
        *count += 1;
        by_state.moving += u32::from(placement.move_of(partition).is_some());
    }
    left
}

#[cfg(test)]
mod tests {
    use annulus_cluster::placement::examples::{document_of, placement_of};
    use annulus_ring::{Move, MoveId, RingEpoch, Stage};

    use super::*;

    #[test]
    fn partitions_are_counted_by_what_is_left_of_their_owners() {
        // Eight partitions; three of the five nodes own each.
        let ring = placement_of(5, 1);
        let without = |down: &[u16]| left(&ring, |node, _| down.contains(&node.0));
        let counts = |left: Left| {
            let of = left.by_state;
            (of.whole, of.missing, of.lost, of.moving)
        };
        assert_eq!(counts(without(&[])), (8, 0, 0, 0));
        assert!(!without(&[]).at_the_limit);
        assert_eq!(counts(without(&[0])), (4, 4, 0, 0));
        assert!(without(&[0]).at_the_limit);
        let (whole, missing, lost, _) = counts(without(&[0, 1]));
        assert_eq!((whole, missing, lost), (2, 3, 3));
        assert_eq!(counts(without(&[0, 1, 2, 3, 4])), (0, 0, 8, 0));
    }

    #[test]
    fn while_a_partition_moves_its_new_owners_are_needed_too() {
        let mut document = document_of(5, 2);
        document.moves.push(Move {
            id: MoveId {
                epoch: RingEpoch(2),
                partition: PartitionId(0),
            },
            add: Some(NodeIndex(3)),
            remove: Some(NodeIndex(0)),
            stage: Stage::Stream,
            since: RingEpoch(2),
            lost: false,
        });
        let ring = Placement::try_from(document).unwrap();
        let of_all = left(&ring, |_, _| false).by_state;
        assert_eq!((of_all.whole, of_all.moving), (8, 1));
        let of_first = |down: [u16; 2]| left(&ring, |node, _| down.contains(&node.0)).by_state.lost;
        let settled = placement_of(5, 1);
        let before = left(&settled, |node, _| [1, 3].contains(&node.0))
            .by_state
            .lost;
        assert_eq!(of_first([1, 3]), before + 1);
    }
}

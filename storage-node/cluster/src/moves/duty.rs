//! Determines what a move requires of a node at its present stage: pure.

use annulus_replica::mistake::{self, Mistake};
use annulus_ring::{Move, NodeId, NodeIndex, Placement, Stage};

/// What a node has to do for a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Duty {
    /// Copy the sources' data into a replica that does not serve yet.
    Fill(Sources),
    /// Make sure that the replica equals those of the sources. A joining replica begins to serve at this stage.
    Verify(Sources),
    /// Copy to these nodes whatever they lack, from a replica that gets no new writes.
    Drain(Vec<NodeId>),
}

/// The nodes whose data a replica is filled from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Sources {
    pub(super) nodes: Vec<NodeId>,
    /// Number of sources whose data the replica must contain to be complete.
    pub(super) at_least: usize,
}

/// Returns what the move requires of the node; `None`: nothing at present.
pub(super) fn duty(placement: &Placement, own: NodeIndex, mv: &Move) -> Option<Duty> {
    match mv.stage {
        Stage::Stream if mv.add == Some(own) => Some(Duty::Fill(sources(placement, own, mv))),
        Stage::Verify if synchronises(placement, own, mv) => {
            Some(Duty::Verify(sources(placement, own, mv)))
        }
        // If the leaving node is lost, it did not copy its data to the others, so the others' replicas are compared
        // instead.
        Stage::Cleanup if mv.lost && synchronises(placement, own, mv) => {
            Some(Duty::Verify(sources(placement, own, mv)))
        }
        Stage::Commit if mv.remove == Some(own) => {
            let new = placement.new_owners(mv.partition()).iter();
            Some(Duty::Drain(
                new.map(|node| placement.node(node).id).collect(),
            ))
        }
        _ => None,
    }
}

/// Returns whether the move concerns the node at all.
pub(super) fn concerns(placement: &Placement, own: NodeIndex, mv: &Move) -> bool {
    mv.names(own) || synchronises(placement, own, mv)
}

fn synchronises(placement: &Placement, own: NodeIndex, mv: &Move) -> bool {
    placement.syncers(mv).any(|syncer| syncer == own)
}

/// Returns the sources of a replica. It serves once it has all writes that a majority holds; where W is smaller, the
/// operator holds the move until the other sources are read, too.
fn sources(placement: &Placement, own: NodeIndex, mv: &Move) -> Sources {
    let owners = placement.old_owners(mv.partition()).len();
    let on_disks = if mistake::is_made(Mistake::ReplacedFromOne) {
        owners
    } else {
        owners / 2 + 1
    };
    let write_min = u8::try_from(on_disks).unwrap_or(u8::MAX);
    let found = placement.sync_sources(mv, own, write_min);
    Sources {
        nodes: found.iter().map(|node| placement.node(node).id).collect(),
        at_least: found.at_least,
    }
}

#[cfg(test)]
mod tests {
    use annulus_ring::{MoveId, PartitionId, RingEpoch};

    use super::*;
    use crate::placement::examples::document_of;

    const P: PartitionId = PartitionId(1);
    const JOINS: NodeIndex = NodeIndex(4);
    const LEAVES: NodeIndex = NodeIndex(1);
    const STAYS: NodeIndex = NodeIndex(2);

    /// Returns a placement in which partition 1 belongs to nodes 1, 2 and 3.
    fn at(stage: Stage, add: Option<NodeIndex>, lost: bool) -> Placement {
        let mut document = document_of(5, 9);
        document.moves.push(Move {
            id: MoveId {
                epoch: RingEpoch(2),
                partition: P,
            },
            add,
            remove: Some(LEAVES),
            stage,
            since: RingEpoch(9),
            lost,
        });
        if stage.serves_new() {
            document.owners[3] = add.unwrap();
        }
        document.try_into().unwrap()
    }

    fn of(placement: &Placement, own: NodeIndex) -> Option<Duty> {
        duty(placement, own, placement.move_of(P).unwrap())
    }

    fn ids(placement: &Placement, nodes: &[NodeIndex]) -> Vec<NodeId> {
        nodes.iter().map(|node| placement.node(*node).id).collect()
    }

    #[test]
    fn each_stage_asks_at_most_one_node_of_an_exchange() {
        for stage in Stage::ALL {
            let placement = at(stage, Some(JOINS), false);
            let busy: Vec<_> = placement
                .node_indexes()
                .filter(|node| of(&placement, *node).is_some())
                .collect();
            let expected = match stage {
                Stage::Stream | Stage::Verify => vec![JOINS],
                Stage::Commit => vec![LEAVES],
                _ => Vec::new(),
            };
            assert_eq!(busy, expected, "{stage}");
        }
    }

    #[test]
    fn a_living_leaver_is_the_source_and_a_lost_one_is_replaced_by_enough_survivors() {
        let placement = at(Stage::Stream, Some(JOINS), false);
        let sources = Sources {
            nodes: ids(&placement, &[LEAVES]),
            at_least: 1,
        };
        assert_eq!(of(&placement, JOINS), Some(Duty::Fill(sources)));
        let placement = at(Stage::Stream, Some(JOINS), true);
        let sources = Sources {
            nodes: ids(&placement, &[STAYS, NodeIndex(3)]),
            at_least: 2,
        };
        assert_eq!(of(&placement, JOINS), Some(Duty::Fill(sources)));
    }

    #[test]
    fn who_joined_in_the_place_of_a_lost_owner_compares_once_more_before_the_end() {
        let placement = at(Stage::Cleanup, Some(JOINS), true);
        let sources = Sources {
            nodes: ids(&placement, &[STAYS, NodeIndex(3)]),
            at_least: 2,
        };
        assert_eq!(of(&placement, JOINS), Some(Duty::Verify(sources)));
        assert_eq!(of(&placement, STAYS), None);
        let drained = at(Stage::Cleanup, Some(JOINS), false);
        assert_eq!(of(&drained, JOINS), None);
    }

    #[test]
    fn where_nobody_joins_every_owner_that_stays_takes_over_what_the_leaver_has() {
        let placement = at(Stage::Verify, None, false);
        for node in placement.node_indexes() {
            let expected = (node == STAYS || node == NodeIndex(3)).then(|| {
                Duty::Verify(Sources {
                    nodes: ids(&placement, &[LEAVES]),
                    at_least: 1,
                })
            });
            assert_eq!(of(&placement, node), expected);
        }
    }

    #[test]
    fn the_leaver_drains_to_all_new_owners() {
        let placement = at(Stage::Commit, Some(JOINS), false);
        let Some(Duty::Drain(mut to)) = of(&placement, LEAVES) else {
            panic!("it has to drain");
        };
        to.sort();
        assert_eq!(to, ids(&placement, &[STAYS, NodeIndex(3), JOINS]));
    }
}

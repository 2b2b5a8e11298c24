//! Checks whether moves can have led from one placement to a later one. Pure.
//!
//! Owners change only by moves, and each move takes several epochs before the partition's row changes. A placement that
//! changes more than its epochs allow was not made by [`Placement::apply`]: it is wrong, or forged.
//!
//! The check may accept an impossible change, but it never refuses a possible one, whichever epochs in between were not
//! seen.

use std::collections::BTreeSet;

use super::sets::OwnerSet;
use crate::node::NodeId;
use crate::partition::PartitionId;
use crate::placement::Placement;

/// Smallest number of epochs that it takes to exchange one owner: PREPARE, DUAL, VERIFY, READ_NEW.
const EPOCHS_PER_OWNER: u64 = 4;

impl Placement {
    /// Returns the first partition whose owners changed by more than moves can do in the epochs between this placement
    /// and `later`; `None` if there is none. Both placements must have the same number of partitions.
    pub fn unexplained_in(&self, later: &Self) -> Option<PartitionId> {
        self.unexplained_by(later.epoch().0.saturating_sub(self.epoch().0), later)
    }

    /// Does the same as [`Self::unexplained_in`] for moves that had this number of epochs.
    pub fn unexplained_by(&self, epochs: u64, later: &Self) -> Option<PartitionId> {
        let mut partitions = self.partitions().ids();
        partitions.find(|partition| self.least_epochs_to(later, *partition) > epochs)
    }

    fn least_epochs_to(&self, later: &Self, partition: PartitionId) -> u64 {
        // Nearly all partitions are like this, and each node checks all of them at each epoch.
        let has_same_row = self.owner_ids(partition).eq(later.owner_ids(partition));
        if has_same_row && self.move_of(partition).is_none() {
            return 0;
        }
        let owners = |set: OwnerSet<'_>| -> BTreeSet<NodeId> {
            set.iter().map(|owner| self.node(owner).id).collect()
        };
        let to = later.owner_ids(partition).collect();
        // The partition's row is one of these two sets. With a move under way, one more epoch may make it the other.
        let [old, new] = [self.old_owners(partition), self.new_owners(partition)].map(owners);
        let serves_new = self
            .move_of(partition)
            .is_some_and(|it| it.stage.serves_new());
        let from_old = exchanged(&old, &to) * EPOCHS_PER_OWNER + u64::from(serves_new);
        let from_new = exchanged(&new, &to) * EPOCHS_PER_OWNER + u64::from(!serves_new);
        match self.move_of(partition) {
            Some(_) => from_old.min(from_new),
            None => from_old,
        }
    }
}

/// Returns how many moves it takes to get from one set of owners to another.
fn exchanged(from: &BTreeSet<NodeId>, to: &BTreeSet<NodeId>) -> u64 {
    let (gone, come) = (from.difference(to).count(), to.difference(from).count());
    gone.max(come) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::PlacementDocument;
    use crate::epoch::RingEpoch;
    use crate::moves::{Move, MoveId, Stage};
    use crate::node::NodeIndex;
    use crate::placement::tests::{document, placement};

    /// Partition 0 belongs to nodes 0 and 2.
    const P: PartitionId = PartitionId(0);

    fn later(epochs: u64, owners: [u16; 2]) -> Placement {
        let mut document = document();
        document.epoch.0 += epochs;
        document.owners[..2].copy_from_slice(&owners.map(NodeIndex));
        document.try_into().unwrap()
    }

    fn moving(stage: Stage) -> Placement {
        let mut document: PlacementDocument = document();
        let (add, remove) = (NodeIndex(3), NodeIndex(0));
        document.moves.push(Move {
            id: MoveId {
                epoch: RingEpoch(3),
                partition: P,
            },
            add: Some(add),
            remove: Some(remove),
            stage,
            since: RingEpoch(4),
            lost: false,
        });
        if stage.serves_new() {
            document.owners[0] = add;
        }
        document.try_into().unwrap()
    }

    #[test]
    fn owners_that_change_faster_than_moves_do_are_not_explained() {
        let held = placement();
        assert_eq!(held.unexplained_in(&later(1, [0, 2])), None);
        assert_eq!(held.unexplained_in(&later(1, [2, 0])), None, "the order");
        assert_eq!(held.unexplained_in(&later(1, [3, 2])), Some(P));
        assert_eq!(held.unexplained_in(&later(3, [3, 2])), Some(P));
        assert_eq!(held.unexplained_in(&later(4, [3, 2])), None);
        assert_eq!(held.unexplained_in(&later(7, [3, 1])), Some(P));
        assert_eq!(held.unexplained_in(&later(8, [3, 1])), None);
    }

    #[test]
    fn a_move_under_way_explains_its_own_end_and_no_other() {
        for stage in [Stage::Verify, Stage::ReadNew] {
            let held = moving(stage);
            assert_eq!(held.unexplained_in(&later(1, [0, 2])), None, "{stage}");
            assert_eq!(held.unexplained_in(&later(1, [3, 2])), None, "{stage}");
            assert_eq!(held.unexplained_in(&later(1, [1, 2])), Some(P), "{stage}");
        }
    }
}

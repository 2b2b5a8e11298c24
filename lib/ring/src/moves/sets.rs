//! The owners that a request needs while a partition's owners change.
//!
//! Nothing here allocates; a partition without a move costs one look at an empty list, or a
//! binary search among the moves.

use super::record::Move;
use crate::node::NodeIndex;
use crate::partition::PartitionId;
use crate::placement::Placement;

/// The owners of a partition before or after its move, the preferred one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnerSet<'a> {
    row: &'a [NodeIndex],
    /// Node that is in the partition's row, but not in this set.
    without: Option<NodeIndex>,
    /// Node that is in this set, but not in the partition's row. It takes the place of `without`, if there is one.
    with: Option<NodeIndex>,
}

impl<'a> OwnerSet<'a> {
    fn row(row: &'a [NodeIndex]) -> Self {
        Self {
            row,
            without: None,
            with: None,
        }
    }

    /// Returns the owners, the preferred one first.
    pub fn iter(self) -> impl Iterator<Item = NodeIndex> + Clone + use<'a> {
        let Self { row, without, with } = self;
        let in_row = row.iter().filter_map(move |owner| {
            if Some(*owner) == without {
                with
            } else {
                Some(*owner)
            }
        });
        in_row.chain(with.filter(|_| without.is_none()))
    }

    /// Returns the number of owners, of which the quorums W and R are counted.
    pub fn len(self) -> usize {
        self.row.len() + usize::from(self.with.is_some()) - usize::from(self.without.is_some())
    }

    /// Whether the set is empty, which it never is in a valid placement.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Whether the node is in the set.
    pub fn contains(self, node: NodeIndex) -> bool {
        self.with == Some(node) || (self.row.contains(&node) && self.without != Some(node))
    }
}

/// The sets of owners that a write needs: W acknowledgements of each set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteSets<'a> {
    /// The partition's owners; the old owners while both sets are needed.
    pub first: OwnerSet<'a>,
    /// The new owners while both sets are needed; else `None`.
    pub second: Option<OwnerSet<'a>>,
}

impl<'a> WriteSets<'a> {
    /// Returns the one or two sets.
    pub fn iter(self) -> impl Iterator<Item = OwnerSet<'a>> + Clone + use<'a> {
        std::iter::once(self.first).chain(self.second)
    }

    /// Returns every node that the write is sent to, each once.
    pub fn targets(self) -> impl Iterator<Item = NodeIndex> + Clone + use<'a> {
        let joining = self
            .second
            .into_iter()
            .flat_map(OwnerSet::iter)
            .filter(move |node| !self.first.contains(*node));
        self.first.iter().chain(joining)
    }
}

impl Placement {
    /// Returns the move of the partition; `None` if it has none.
    pub fn move_of(&self, partition: PartitionId) -> Option<&Move> {
        let moves = self.moves();
        if moves.is_empty() {
            return None;
        }
        let found = moves.binary_search_by_key(&partition, Move::partition);
        found.ok().map(|at| &moves[at])
    }

    /// Returns the partition's owners as they are without its move.
    pub fn old_owners(&self, partition: PartitionId) -> OwnerSet<'_> {
        match self.move_of(partition) {
            Some(it) if it.stage.serves_new() => self.other_owners(it),
            _ => OwnerSet::row(self.owners(partition)),
        }
    }

    /// Returns the partition's owners as they are after its move.
    pub fn new_owners(&self, partition: PartitionId) -> OwnerSet<'_> {
        match self.move_of(partition) {
            Some(it) if !it.stage.serves_new() => self.other_owners(it),
            _ => OwnerSet::row(self.owners(partition)),
        }
    }

    /// Returns the smallest number of owners that any partition has, before or after its move. While the replication
    /// factor is being changed, it may differ from that.
    pub fn fewest_owners(&self) -> u8 {
        let sets = |partition| [self.old_owners(partition), self.new_owners(partition)];
        let sizes = self.partitions().ids().flat_map(sets).map(OwnerSet::len);
        let fewest = sizes.min().and_then(|size| u8::try_from(size).ok());
        fewest.unwrap_or(self.replication_factor().get())
    }

    /// Returns the number of owners that the partition has before or after its move, whichever is larger.
    pub(crate) fn most_owners(&self, partition: PartitionId) -> usize {
        let (old, new) = (self.old_owners(partition), self.new_owners(partition));
        old.len().max(new.len())
    }

    fn other_owners(&self, mv: &Move) -> OwnerSet<'_> {
        OwnerSet {
            row: self.owners(mv.partition()),
            without: mv.only_in_row(),
            with: mv.beside_row(),
        }
    }

    /// Returns the sets of owners that a write needs W acknowledgements of, each: two sets from DUAL to READ_NEW, else
    /// one. The write is sent to [`WriteSets::targets`].
    pub fn write_sets(&self, partition: PartitionId) -> WriteSets<'_> {
        let row = OwnerSet::row(self.owners(partition));
        match self.move_of(partition) {
            Some(it) if it.stage.writes_both() => {
                let other = self.other_owners(it);
                let (old, new) = if it.stage.serves_new() {
                    (other, row)
                } else {
                    (row, other)
                };
                WriteSets {
                    first: old,
                    second: Some(new),
                }
            }
            _ => WriteSets {
                first: row,
                second: None,
            },
        }
    }

    /// Returns the nodes that a read may ask; it needs R of them. The same as [`Placement::owners`].
    pub fn readers(&self, partition: PartitionId) -> &[NodeIndex] {
        self.owners(partition)
    }

    /// Returns the nodes that may create new versions of the partition's keys (mint dots). The same as
    /// [`Placement::owners`].
    pub fn minters(&self, partition: PartitionId) -> &[NodeIndex] {
        self.owners(partition)
    }

    /// Returns every node that may hold data of the partition and takes part in merges and comparisons: its owners, the
    /// joining owner from PREPARE on, and the leaver until its move is closed.
    pub fn holders(
        &self,
        partition: PartitionId,
    ) -> impl Iterator<Item = NodeIndex> + Clone + use<'_> {
        let beside = self.move_of(partition).and_then(Move::beside_row);
        self.owners(partition).iter().copied().chain(beside)
    }

    /// Whether the node is among [`Placement::holders`].
    pub fn is_holder(&self, partition: PartitionId, node: NodeIndex) -> bool {
        let beside = || self.move_of(partition).and_then(Move::beside_row);
        self.is_owner(partition, node) || beside() == Some(node)
    }

    /// Returns the partitions that the node holds or is about to hold, ascending.
    pub fn partitions_held_by(&self, node: NodeIndex) -> impl Iterator<Item = PartitionId> + '_ {
        self.partitions()
            .ids()
            .filter(move |partition| self.is_holder(*partition, node))
    }
}

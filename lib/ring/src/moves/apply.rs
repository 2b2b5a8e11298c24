//! Builds the placement of the next epoch from a list of changes.

use std::collections::BTreeMap;

use thiserror::Error;

use super::change::{Change, PlannedMove};
use super::id::MoveId;
use super::record::Move;
use super::stage::Stage;
use crate::document::PlacementDocument;
use crate::epoch::RingEpoch;
use crate::node::{Node, NodeId, NodeIndex};
use crate::partition::{PartitionId, ReplicationFactor};
use crate::placement::{Placement, PlacementError};

/// Reason why changes cannot be applied to a placement. Nothing was changed: look at the current placement again and
/// decide anew.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ApplyError {
    /// The list of changes is empty: the current placement stays.
    #[error("there is nothing to change")]
    Nothing,
    /// The current epoch is the last possible one.
    #[error("there is no epoch after {0}")]
    LastEpoch(RingEpoch),
    /// A member is to be removed that still owns vnodes or takes part in a move.
    #[error("node {0} cannot leave: it owns vnodes, or a move names it")]
    StillUsed(NodeId),
    /// A move names a node that is not a member.
    #[error("partition {partition}: node {node} is not a member")]
    NoMember {
        /// Partition that was to be moved.
        partition: PartitionId,
        /// Node that is not a member.
        node: NodeId,
    },
    /// A move is to begin in a partition that already has one.
    #[error("partition {partition} has the move {id} already: wait for its end, or cancel it")]
    Moving {
        /// The partition.
        partition: PartitionId,
        /// The move that is under way there.
        id: MoveId,
    },
    /// The named move does not exist: it is over, or never began.
    #[error("there is no move {0}: it is over, or was never begun")]
    NoSuchMove(MoveId),
    /// A move is to enter a stage that cannot follow its current one.
    #[error("move {id}: {to} does not follow {from}")]
    Step {
        /// The move.
        id: MoveId,
        /// Current stage of the move.
        from: Stage,
        /// The stage that it was to enter.
        to: Stage,
    },
    /// A move is to end at a stage at which it cannot.
    #[error("move {id}: it cannot end at {stage}")]
    NotOver {
        /// The move.
        id: MoveId,
        /// Current stage of the move.
        stage: Stage,
    },
    /// A partition has more owners than the new replication factor allows.
    #[error("partition {partition}: it has {owners} owners, more than {wanted}")]
    TooManyOwners {
        /// The partition.
        partition: PartitionId,
        /// Number of its owners, a joining one included.
        owners: usize,
        /// The new replication factor (N).
        wanted: ReplicationFactor,
    },
    /// The changes would result in an invalid placement.
    #[error(transparent)]
    Invalid(#[from] PlacementError),
}

impl Placement {
    /// Returns the placement of the next epoch, with these changes. Changes of members and of the replication factor
    /// are applied first, whatever their order in the list.
    pub fn apply(&self, changes: &[Change]) -> Result<Self, ApplyError> {
        if changes.is_empty() {
            return Err(ApplyError::Nothing);
        }
        let epoch = self.epoch();
        let epoch = epoch.next().ok_or(ApplyError::LastEpoch(epoch))?;
        let mut next = Next::new(self, epoch);
        for change in changes {
            match change {
                Change::Members(nodes) => next.set_members(self, nodes)?,
                Change::ReplicationFactor(wanted) => next.set_replication_factor(self, *wanted)?,
                _ => {}
            }
        }
        for change in changes {
            match change {
                Change::Start(planned) => next.start(planned)?,
                Change::Enter { id, stage } => next.enter(*id, *stage)?,
                Change::GiveUpLeaver { id } => next.move_mut(*id)?.lost = true,
                Change::Close { id } => next.close(*id)?,
                Change::Members(_) | Change::ReplicationFactor(_) => {}
            }
        }
        Ok(next.finish()?)
    }
}

/// The next placement while changes are being applied to it.
struct Next {
    document: PlacementDocument,
    moves: BTreeMap<PartitionId, Move>,
}

impl Next {
    fn new(current: &Placement, epoch: RingEpoch) -> Self {
        let document = PlacementDocument {
            epoch,
            fingerprint: None,
            ..PlacementDocument::from(current)
        };
        let moves = current.moves().iter().map(|it| (it.partition(), *it));
        Self {
            moves: moves.collect(),
            document,
        }
    }

    /// Replaces the members and translates the indexes of those that stay, in owner lists and moves.
    fn set_members(&mut self, current: &Placement, nodes: &[Node]) -> Result<(), ApplyError> {
        let mut nodes = nodes.to_vec();
        nodes.sort_by_key(|node| node.id);
        let position = |node: &Node| NodeIndex::among(&nodes, node.id);
        let new_index: Vec<_> = current.nodes().iter().map(position).collect();
        let renumbered = |index: NodeIndex| {
            let gone = ApplyError::StillUsed(current.node(index).id);
            new_index[index.at()].ok_or(gone)
        };
        for owner in &mut self.document.owners {
            if *owner != NodeIndex::VACANT {
                *owner = renumbered(*owner)?;
            }
        }
        for mv in self.moves.values_mut() {
            mv.add = mv.add.map(renumbered).transpose()?;
            mv.remove = mv.remove.map(renumbered).transpose()?;
        }
        self.document.nodes = nodes;
        Ok(())
    }

    fn set_replication_factor(
        &mut self,
        current: &Placement,
        wanted: ReplicationFactor,
    ) -> Result<(), ApplyError> {
        let mut owners = Vec::with_capacity(current.partitions().len() * wanted.len());
        for partition in current.partitions().ids() {
            let most = current.most_owners(partition);
            if most > wanted.len() {
                return Err(ApplyError::TooManyOwners {
                    partition,
                    owners: most,
                    wanted,
                });
            }
            let end = owners.len() + wanted.len();
            owners.extend(self.document.owners_of(partition));
            owners.resize(end, NodeIndex::VACANT);
        }
        self.document.owners = owners;
        self.document.replication_factor = wanted;
        Ok(())
    }

    fn start(&mut self, planned: &PlannedMove) -> Result<(), ApplyError> {
        let partition = planned.partition;
        if let Some(mv) = self.moves.get(&partition) {
            let id = mv.id;
            return Err(ApplyError::Moving { partition, id });
        }
        let epoch = self.document.epoch;
        let index_of = |node| {
            let index = NodeIndex::among(&self.document.nodes, node);
            index.ok_or(ApplyError::NoMember { partition, node })
        };
        let begun = Move {
            id: MoveId { epoch, partition },
            add: planned.add.map(index_of).transpose()?,
            remove: planned.remove.map(index_of).transpose()?,
            stage: Stage::Prepare,
            since: epoch,
            lost: planned.lost,
        };
        self.moves.insert(partition, begun);
        Ok(())
    }

    fn move_mut(&mut self, id: MoveId) -> Result<&mut Move, ApplyError> {
        let found = self.moves.get_mut(&id.partition);
        found
            .filter(|it| it.id == id)
            .ok_or(ApplyError::NoSuchMove(id))
    }

    fn enter(&mut self, id: MoveId, to: Stage) -> Result<(), ApplyError> {
        let since = self.document.epoch;
        let mv = self.move_mut(id)?;
        let before = *mv;
        let (joins, leaves) = (mv.add.is_some(), mv.remove.is_some());
        if !mv.stage.may_enter(to, joins, leaves) {
            let from = mv.stage;
            return Err(ApplyError::Step { id, from, to });
        }
        (mv.stage, mv.since) = (to, since);
        if before.stage.serves_new() != to.serves_new() {
            self.flip_row(&before);
        }
        Ok(())
    }

    /// Switches the partition's row to the other set of owners. The joining node takes the place of the leaving one.
    fn flip_row(&mut self, before: &Move) {
        let row = self.document.row_mut(before.partition());
        let goes = before.only_in_row().unwrap_or(NodeIndex::VACANT);
        let comes = before.beside_row().unwrap_or(NodeIndex::VACANT);
        if let Some(place) = row.iter().position(|owner| *owner == goes) {
            row[place] = comes;
        }
        // Vacant places go to the end of the row; the owners keep their order.
        row.sort_by_key(|owner| *owner == NodeIndex::VACANT);
    }

    fn close(&mut self, id: MoveId) -> Result<(), ApplyError> {
        let mv = *self.move_mut(id)?;
        if !mv.stage.may_close(mv.remove.is_some()) {
            let stage = mv.stage;
            return Err(ApplyError::NotOver { id, stage });
        }
        self.moves.remove(&id.partition);
        Ok(())
    }

    fn finish(self) -> Result<Placement, PlacementError> {
        let mut document = self.document;
        document.moves = self.moves.into_values().collect();
        Placement::try_from(document)
    }
}

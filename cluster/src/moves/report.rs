//! Reports this node's part in moves, which the operator uses to decide whether they may proceed.

use annulus_replica::replica::{Replica, VnodeStatus};
use annulus_replica::storage::free_space::Room;
use annulus_ring::{Move, MoveId, NodeId, NodeIndex, Placement, Stage, Streamed};
use tokio::time::Instant;

use super::Obstacle;
use super::duty::concerns;
use super::filling::streamed;
use super::findings::MoveProgressTable;

/// The report on one move, under the placement in use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveReport {
    pub id: MoveId,
    /// The move's stage according to this node.
    pub stage: Stage,
    /// Whether the joining replica exists, and there is room for its data.
    pub ready: bool,
    pub streamed: Streamed,
    /// Approximate bytes that the sources have.
    pub expected_bytes: u64,
    /// Nodes whose replicas were found equal.
    pub verified: Vec<NodeId>,
    /// New owners that lack nothing of the leaving replica.
    pub drained: Vec<NodeId>,
    /// Whether the leaving replica is deleted.
    pub cleaned: bool,
    /// Why this node's part does not proceed; `None`: there is no obstacle.
    pub obstacle: Option<String>,
}

/// Returns the reports on all moves that concern this node.
pub(super) fn of_all(
    placement: &Placement,
    own: NodeIndex,
    replica: &Replica,
    table: &MoveProgressTable,
    now: Instant,
) -> Vec<MoveReport> {
    let released = replica.released();
    let concerning = placement.moves().iter();
    let concerning = concerning.filter(|it| concerns(placement, own, it));
    let reports = concerning.map(|it| {
        let copy = replica.vnode(it.partition());
        let is_gone = copy.is_none() && !released.contains(&it.partition());
        let cleaned = it.stage == Stage::Cleanup && it.remove == Some(own) && is_gone;
        let mut report = MoveReport {
            id: it.id,
            stage: it.stage,
            ready: false,
            streamed: Streamed::default(),
            expected_bytes: 0,
            verified: Vec::new(),
            drained: Vec::new(),
            cleaned,
            obstacle: table.obstacle(it, now),
        };
        if let Some(copy) = copy {
            report.add_copy(it, own, &copy, (replica.room(), table));
        }
        report
    });
    reports.collect()
}

/// Returns whether there is room for a joining replica. To replace a lost one, less free space is enough: any that
/// still allows background work.
fn is_enough(mv: &Move, room: Room) -> bool {
    room == Room::Plenty || (mv.lost && room == Room::Low)
}

/// Adds up numbers that other nodes reported. They may be arbitrarily large, so the sum is capped.
fn sum<'a>(said: impl Iterator<Item = &'a u64>) -> u64 {
    said.copied().fold(0, u64::saturating_add)
}

impl MoveReport {
    fn add_copy(
        &mut self,
        mv: &Move,
        own: NodeIndex,
        copy: &VnodeStatus,
        (room, table): (Room, &MoveProgressTable),
    ) {
        if mv.add == Some(own) {
            let was_made = copy.joined == Some(mv.id) && !copy.is_damaged;
            // Free space matters only at the first stage. Later the replica grows in any case, and only filling it
            // waits for room.
            let has_room = mv.stage > Stage::Prepare || is_enough(mv, room);
            self.ready = was_made && has_room;
            if was_made && !has_room {
                let room = room.as_str();
                self.obstacle = Some(Obstacle::NoRoom { room }.to_string());
            }
        }
        table.about(mv, copy.vnode_id, |found| {
            self.expected_bytes = sum(found.expected.values());
            self.verified = found.verified.iter().copied().collect();
            self.drained = found.drained.iter().copied().collect();
            self.streamed = match &copy.rebuilding {
                Some(rebuilding) => streamed(rebuilding),
                None => found.streamed.clone(),
            };
        });
    }
}

#[cfg(test)]
mod tests {
    use annulus_ring::{PartitionId, RingEpoch};

    use super::*;

    #[test]
    fn numbers_that_no_node_can_have_are_summed_up_all_the_same() {
        assert_eq!(sum([1, 2].iter()), 3);
        assert_eq!(sum([u64::MAX, 1].iter()), u64::MAX);
    }

    #[test]
    fn a_disk_that_runs_low_takes_lost_copies_and_no_others() {
        let swap = Move {
            id: MoveId {
                epoch: RingEpoch(2),
                partition: PartitionId(1),
            },
            add: Some(NodeIndex(1)),
            remove: Some(NodeIndex(2)),
            stage: Stage::Prepare,
            since: RingEpoch(2),
            lost: false,
        };
        let lost = Move { lost: true, ..swap };
        let takes = |mv: &Move| {
            [Room::Plenty, Room::Low, Room::NoBackground].map(|room| is_enough(mv, room))
        };
        assert_eq!(takes(&swap), [true, false, false]);
        assert_eq!(takes(&lost), [true, true, false]);
    }
}

//! Reports this node's part in moves, which the operator uses to decide whether they may proceed.

use annulus_replica::storage::free_space::Room;
use annulus_ring::{Move, MoveId, NodeId, NodeIndex, Stage, Streamed};
use tokio::time::Instant;

use super::Obstacle;
use super::driver::Moves;
use super::duty::concerns;
use super::filling::streamed;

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

impl Moves {
    /// Returns the results for each move that concerns this node, under the placement in use.
    pub fn report(&self) -> Vec<MoveReport> {
        let Some((placement, own)) = self.here() else {
            return Vec::new();
        };
        let (now, released) = (self.0.parts.clock.now(), self.0.parts.replica.released());
        let moves = placement.moves().iter();
        let concerning = moves.filter(|mv| concerns(&placement, own, mv));
        let report = |mv: &Move| self.report_on(mv, own, released.contains(&mv.partition()), now);
        concerning.map(report).collect()
    }

    /// Returns the report on one move. `is_released`: a replica of its partition waits here to be deleted.
    fn report_on(&self, mv: &Move, own: NodeIndex, is_released: bool, now: Instant) -> MoveReport {
        let (replica, table) = (&self.0.parts.replica, &self.0.table);
        let copy = replica.vnode(mv.partition());
        let is_gone = copy.is_none() && !is_released;
        let mut report = MoveReport {
            id: mv.id,
            stage: mv.stage,
            ready: false,
            streamed: Streamed::default(),
            expected_bytes: 0,
            verified: Vec::new(),
            drained: Vec::new(),
            cleaned: mv.stage == Stage::Cleanup && mv.remove == Some(own) && is_gone,
            obstacle: table.obstacle(mv, now),
        };
        let Some(copy) = copy else { return report };
        let room = replica.room();
        if mv.add == Some(own) && copy.joined == Some(mv.id) && !copy.is_damaged {
            // Free space matters only at the first stage. Later the replica grows in any case, and only filling it
            // waits for room.
            report.ready = mv.stage > Stage::Prepare || is_enough(mv, room);
            if !report.ready {
                let room = room.as_str();
                report.obstacle = Some(Obstacle::NoRoom { room }.to_string());
            }
        }
        table.about(mv, copy.vnode_id, |found| {
            report.expected_bytes = sum(found.expected.values());
            report.verified = found.verified.iter().copied().collect();
            report.drained = found.drained.iter().copied().collect();
            report.streamed = match &copy.rebuilding {
                Some(rebuilding) => streamed(rebuilding),
                None => found.streamed.clone(),
            };
        });
        report
    }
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

//! Decides when the disk space of deleted replicas is given back: pure.
//!
//! Deleting a replica frees only the files that hold nothing else. Freeing the others rewrites the engine's upper
//! levels, which costs about the same for one replica as for many, and slows clients down. So it waits for the end of
//! the ring's moves, as long as the disk has room. Then the nodes take turns, so that a quorum of a small ring stays quick.

use std::time::Duration;

use annulus_replica::storage::free_space::Room;
use annulus_ring::NodeIndex;
use tokio::time::Instant;

/// Time for which further deletions are waited for in any case.
const SHORTEST_WAIT: Duration = Duration::from_secs(2);

/// Longest time for which a deleted replica waits for the end of moves.
const LONGEST_WAIT: Duration = Duration::from_mins(10);

/// Longest time between two looks at the disk's free space meanwhile.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Number of turns, which the nodes have by their places in the placement.
const TURNS: u16 = 6;

/// The deleted replicas that still take space.
#[derive(Debug)]
pub(super) struct Deleted {
    /// Length of one node's turn.
    turn: Duration,
    count: usize,
    /// Time of the first deletion.
    first: Instant,
    /// Time since which the ring has had no moves, and no replica was deleted; `None`: it has moves.
    calm_since: Option<Instant>,
}

impl Deleted {
    /// Begins without deleted replicas. `turn`: the time that each node has before the next one begins.
    pub(super) fn new(turn: Duration, now: Instant) -> Self {
        Self {
            turn,
            count: 0,
            first: now,
            calm_since: None,
        }
    }

    /// Notes how many deleted replicas take space now, and whether the ring has moves.
    pub(super) fn note(&mut self, count: usize, has_moves: bool, now: Instant) {
        if self.count == 0 || count < self.count {
            self.first = now;
        }
        let calm_since = self.calm_since.filter(|_| count == self.count);
        self.calm_since = (!has_moves).then(|| calm_since.unwrap_or(now));
        self.count = count;
    }

    /// Returns when to ask again; `None`: their space is to be given back now, or they take none.
    pub(super) fn waits_until(&self, own: NodeIndex, room: Room, now: Instant) -> Option<Instant> {
        let due = if room > Room::Plenty {
            self.first + SHORTEST_WAIT
        } else {
            let latest = self.first + LONGEST_WAIT;
            let calm = self.calm_since.map(|since| since + SHORTEST_WAIT);
            calm.map_or(latest, |calm| calm.min(latest)) + self.turn * u32::from(own.0 % TURNS)
        };
        (self.count > 0 && now < due).then(|| due.min(now + LOOK_EVERY))
    }
}

#[cfg(test)]
mod tests {
    use annulus_replica::clock::{Clock as _, SystemClock};

    use super::*;

    const TURN: Duration = Duration::from_secs(10);
    const NEVER: u64 = u64::MAX;

    /// Returns the second in which a node first gives space back, if it deletes a replica in each of these seconds.
    fn given_back(own: u16, deletions: &[u64], moves_end: u64, fills_up: u64) -> u64 {
        let began = SystemClock.now();
        let mut deleted = Deleted::new(TURN, began);
        let is_due = |second: &u64| {
            let now = began + Duration::from_secs(*second);
            let count = deletions.iter().filter(|at| *at <= second).count();
            deleted.note(count, *second < moves_end, now);
            let room = Room::ALL[usize::from(*second >= fills_up)];
            count > 0 && deleted.waits_until(NodeIndex(own), room, now).is_none()
        };
        (0..3600).find(is_due).expect("it is given back")
    }

    #[test]
    fn space_is_given_back_once_when_the_moves_have_ended() {
        assert_eq!(given_back(0, &[0, 10, 20], 30, NEVER), 32);
        assert_eq!(given_back(0, &[0, 10, 30, 31], 30, NEVER), 33);
        assert_eq!(given_back(0, &[700], 0, NEVER), 702);
    }

    #[test]
    fn nodes_take_turns() {
        let turns = [0, 1, 2, 999].map(|own| given_back(own, &[0], 30, NEVER));
        assert_eq!(turns, [32, 42, 52, 62]);
    }

    #[test]
    fn neither_moves_nor_deletions_without_end_keep_it_for_long() {
        let each_second = Vec::from_iter(100..3600);
        for moves_end in [0, NEVER] {
            assert_eq!(given_back(0, &each_second, moves_end, NEVER), 700);
        }
    }

    #[test]
    fn a_disk_that_fills_up_does_not_wait() {
        assert_eq!(given_back(5, &Vec::from_iter(0..3600), NEVER, 0), 2);
        assert_eq!(given_back(5, &[0], NEVER, 60), 60);

        let now = SystemClock.now();
        let mut deleted = Deleted::new(TURN, now);
        deleted.note(1, true, now);
        let looks = deleted.waits_until(NodeIndex(0), Room::Plenty, now);
        assert_eq!(looks, Some(now + LOOK_EVERY), "clients fill it, too");
    }

    #[test]
    fn a_deletion_after_the_space_was_given_back_waits_anew() {
        let began = SystemClock.now();
        let mut deleted = Deleted::new(TURN, began);
        deleted.note(3, true, began);
        let now = began + LONGEST_WAIT;
        deleted.note(1, true, now);
        let waits = deleted.waits_until(NodeIndex(0), Room::Plenty, now);
        assert!(waits.is_some());
    }
}

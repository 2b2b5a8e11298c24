//! Keeps the rounds that wait for their second phase, bounded by their memory: pure.
//!
//! Each round waits for a minute by default, so this bound also limits the tombstones that a node removes in that time.

use std::collections::{BTreeMap, VecDeque};

use annulus_proto::model::{Key, KeyspaceName};
use annulus_replica::replica::Finding;
use annulus_replica::storage::key_encoding::Member;

use super::phases::ReapRound;
use crate::peer::NamedTombstone;

/// Most bytes of memory for waiting rounds. The scan pauses when they take more.
const MOST_BYTES: usize = 64 << 20;

/// Estimated bytes of memory for a waiting tombstone, without its key and members.
const TOMBSTONE_BYTES: usize = 400;

type Place = (KeyspaceName, Key, Option<Member>);

/// The waiting rounds, oldest first.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    rounds: VecDeque<ReapRound>,
    /// For the first record of each tombstone, its last member.
    named: BTreeMap<Place, Option<Member>>,
    bytes: usize,
}

impl Waiting {
    /// Adds a round, unless it is empty.
    pub(super) fn push(&mut self, round: ReapRound) {
        for named in &round.tombstones {
            self.bytes += bytes_of(named);
            let last = named.through.as_ref().or(named.member.as_ref());
            self.named.insert(place_of(named), last.cloned());
        }
        if !round.tombstones.is_empty() {
            self.rounds.push_back(round);
        }
    }

    /// Returns the oldest round.
    pub(super) fn front(&self) -> Option<&ReapRound> {
        self.rounds.front()
    }

    /// Takes the oldest round out.
    pub(super) fn pop(&mut self) -> Option<ReapRound> {
        let round = self.rounds.pop_front()?;
        for named in &round.tombstones {
            self.bytes -= bytes_of(named);
            self.named.remove(&place_of(named));
        }
        Some(round)
    }

    /// Returns the estimated memory of all rounds, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether no further round may begin.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MOST_BYTES
    }

    /// Returns whether a round names this record.
    pub(super) fn covers(&self, it: &Finding) -> bool {
        let place = |member| (it.keyspace.clone(), it.key.clone(), member);
        let mut before = self.named.range(place(None)..=place(it.member.clone()));
        before
            .next_back()
            .is_some_and(|(_, last)| it.member <= *last)
    }
}

fn place_of(it: &NamedTombstone) -> Place {
    (it.keyspace.clone(), it.key.clone(), it.member.clone())
}

fn bytes_of(it: &NamedTombstone) -> usize {
    // A member shares the memory of its whole stored key.
    let keys = it.key.as_bytes().len() * it.records.min(2);
    let members = it.member.iter().chain(&it.through);
    TOMBSTONE_BYTES + keys + members.map(|it| it.as_bytes().len()).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use annulus_ring::{PartitionId, RingEpoch};
    use tokio::time::Instant;

    use super::super::candidate::Candidate;
    use super::super::candidate::tests::finding;
    use super::*;

    fn round(tombstones: Vec<NamedTombstone>) -> ReapRound {
        ReapRound {
            partition: PartitionId(0),
            epoch: RingEpoch(1),
            vnodes: Vec::new(),
            tombstones,
            not_before: Instant::now(),
            receipts: Vec::new(),
        }
    }

    #[test]
    fn a_round_covers_its_keys_and_runs_of_members_until_it_is_taken_out() {
        let mut members = Candidate::of(finding("k", Some(2)));
        assert!(members.join(&finding("k", Some(4))));
        let key = Candidate::of(finding("other", None));
        let mut waiting = Waiting::default();
        waiting.push(round(vec![members.named(), key.named()]));
        let covers = |key, member| waiting.covers(&finding(key, member));
        assert!((0..9).filter(|it| covers("k", Some(*it))).eq(2..=4));
        assert!(covers("other", None) && !covers("other", Some(3)));
        assert!(!covers("k", None) && !covers("l", Some(3)));
        waiting.pop();
        assert!(waiting.named.is_empty() && waiting.bytes() == 0);
    }

    #[test]
    fn the_bound_lets_thousands_a_second_wait_for_a_minute() {
        let key = finding("session:0123456789abcdef0123456789abcdef", None);
        let of_a_minute = round(vec![Candidate::of(key).named(); 60]);
        let mut waiting = Waiting::default();
        let a_second = (1..10_000).find(|_| {
            waiting.push(of_a_minute.clone());
            waiting.is_full()
        });
        assert!(a_second > Some(2500), "{a_second:?}");
    }
}

//! The ballots that a vnode has promised for its keys, as an acceptor in the sense of Paxos. Pure.
//!
//! An owner that promises a ballot accepts nothing under a smaller one any more. The proposer relies on that as soon
//! as it is told, so no promise may be forgotten. Still, a promise costs no log write: the vnode *leases* rounds on
//! disk and promises only leased ones. After a start that may have forgotten promises, it refuses all rounds below
//! the lease's end.
//!
//! **Rounds are times**: microseconds since 1970 by the proposer's wall clock, but always above every round that it
//! has met. So the lease's end soon lies in the past, and a key that was deleted and removed starts again above
//! anything that an owner may still have of it.
//!
//! Invariants:
//! - of two ballots on a key, the smaller one is never accepted after the larger one was promised;
//! - a promise is not sent before its lease is on disk;
//! - when there are more than [`MOST_PROMISES`], older ones are forgotten safely: all rounds up to them are refused
//!   for all keys.
//!
//! Not here: accepted values, which are on disk (`committer`); who may send requests at all (fences, `vnode`).

use std::collections::BTreeMap;

use annulus_causality::Ballot;
use bytes::Bytes;

/// Limit for the promises that are remembered one by one. Most of them end when a value is accepted under them; those
/// of changes whose condition was not met remain.
const MOST_PROMISES: usize = if cfg!(test) { 8 } else { 4096 };

/// Length of a lease beyond the round that it is taken for, in microseconds. After an unclean stop, late copies from
/// within that time are refused and must be agreed on again. It is shorter than the time for which a deleted key is
/// kept.
const LEASE_US: u64 = 4_000_000;

/// Furthest that a round may be ahead of the time, or of the highest round met here, in microseconds.
pub(super) const MOST_AHEAD_US: u64 = 60_000_000;

/// The error that a later ballot was promised. The proposer must use a round above this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overtaken {
    pub round: u64,
}

/// The promises of one vnode.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Promises {
    /// Rounds below this are refused for every key.
    floor: u64,
    /// Rounds below this may be promised.
    leased: u64,
    /// The highest round that was met.
    highest: u64,
    /// Promised ballots by stored key, until a value is accepted under them.
    by_key: BTreeMap<Bytes, Ballot>,
}

impl Promises {
    /// Creates the promises of a vnode that may have promised any round below `lease_end`, but does not remember
    /// which.
    pub fn after(lease_end: u64) -> Self {
        Self {
            floor: lease_end,
            leased: lease_end,
            highest: lease_end,
            by_key: BTreeMap::new(),
        }
    }

    /// Returns the round for a ballot that this vnode proposes: the time, but above `above` and above every round
    /// that was met since the start.
    pub fn next_round(&mut self, above: u64, now_us: u64) -> u64 {
        self.highest = now_us.max(self.highest.max(above) + 1);
        self.highest
    }

    /// Returns whether the round is plausible: a correct proposer can have reached it by now.
    pub fn is_reachable(&self, round: u64, now_us: u64) -> bool {
        round <= now_us.max(self.highest).saturating_add(MOST_AHEAD_US)
    }

    /// Checks whether a ballot can be promised. `accepted` is the ballot under which the vnode holds the key's value.
    pub fn check_promise(
        &self,
        key: &[u8],
        accepted: Option<Ballot>,
        ballot: Ballot,
    ) -> Result<(), Overtaken> {
        let latest = self.by_key.get(key).copied().max(accepted);
        if ballot.round < self.floor || Some(ballot) <= latest {
            return Err(self.overtaken(latest));
        }
        Ok(())
    }

    /// Returns the end of the lease that must be written before this round can be promised; `None`: the present one
    /// suffices.
    ///
    /// The end depends on the round, not on this node's own clock. That may be wrong, and after an unclean stop
    /// everything up to the lease's end is refused.
    pub fn needs_lease(&self, round: u64) -> Option<u64> {
        (round >= self.leased).then_some(round.saturating_add(LEASE_US))
    }

    /// Returns the end of the next lease if the present one should be renewed, along with another write that happens
    /// anyway.
    pub fn renewal(&self) -> Option<u64> {
        let half = self.highest.saturating_add(LEASE_US / 2);
        (self.leased < half).then_some(self.highest.saturating_add(LEASE_US))
    }

    /// Extends the lease. It is on disk, or will be before any promise that depends on it is sent.
    pub fn lease_granted(&mut self, end: u64) {
        self.leased = self.leased.max(end);
    }

    /// Promises a ballot that was checked and that is covered by the lease.
    pub fn promise(&mut self, key: &Bytes, ballot: Ballot) {
        debug_assert!(ballot.round < self.leased, "a promise without a lease");
        if self.by_key.len() >= MOST_PROMISES && !self.by_key.contains_key(key) {
            self.forget_the_older_half();
        }
        self.highest = self.highest.max(ballot.round);
        self.by_key.insert(key.clone(), ballot);
    }

    /// Checks whether a state may be accepted under a ballot.
    pub fn check_accept(
        &self,
        key: &[u8],
        accepted: Option<Ballot>,
        ballot: Ballot,
    ) -> Result<(), Overtaken> {
        let latest = self.by_key.get(key).copied().max(accepted);
        if ballot.round < self.floor || Some(ballot) < latest {
            return Err(self.overtaken(latest));
        }
        Ok(())
    }

    /// Notes that a state was accepted under a ballot. Its record now holds the ballot, so the promise need not be
    /// kept.
    pub fn accepted(&mut self, key: &[u8], ballot: Ballot) {
        self.highest = self.highest.max(ballot.round);
        if self.by_key.get(key).is_some_and(|it| *it <= ballot) {
            self.by_key.remove(key);
        }
    }

    /// Returns whether a record that was accepted under this ballot may be removed. It may not if a later ballot was
    /// promised, because the promise would be lost with the record. Rounds that are refused for all keys stay so.
    pub fn lets_go(&self, key: &[u8], accepted: Ballot) -> bool {
        self.by_key
            .get(key)
            .is_none_or(|promised| *promised <= accepted)
    }

    /// Drops a promise: the injected bug [`PromisesAreReaped`](crate::mistake::Mistake::PromisesAreReaped).
    pub fn forget(&mut self, key: &[u8]) {
        self.by_key.remove(key);
    }

    /// Returns a round above all promises that no accepted state stands for; 0: there are none. A clean stop stores it,
    /// and a leaving owner passes it on.
    pub fn last_word(&self) -> u64 {
        let rounds = self.by_key.values().map(|promised| promised.round + 1);
        rounds.max().map_or(self.floor, |end| end.max(self.floor))
    }

    fn overtaken(&self, latest: Option<Ballot>) -> Overtaken {
        let promised = latest.map_or(0, |latest| latest.round);
        Overtaken {
            round: promised.max(self.floor),
        }
    }

    /// Forgets the older half of the promises, whose changes have usually ended long ago, and refuses all rounds up
    /// to them.
    fn forget_the_older_half(&mut self) {
        let mut rounds: Vec<u64> = self.by_key.values().map(|it| it.round).collect();
        let middle = rounds.len() / 2;
        let (_, median, _) = rounds.select_nth_unstable(middle);
        let median = *median;
        self.by_key.retain(|_, promised| promised.round > median);
        self.floor = self.floor.max(median + 1);
    }
}

#[cfg(test)]
#[path = "acceptor_test.rs"]
mod tests;

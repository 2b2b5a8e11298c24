//! Summaries of keys without their values, which are enough to tell which of two replicas lacks something. Pure.

use annulus_causality::{Ballot, Dot, VersionVector};
use annulus_proto::model::{Key, KeyspaceName};

use super::shape::Leaf;
use crate::storage::key_encoding::Member;

/// The clock and the dots of a key on one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeySummary {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// The member that the summary belongs to; `None`: the key itself.
    pub member: Option<Member>,
    /// All events that the replica knows of.
    pub clock: VersionVector,
    /// The events that are not replaced by later ones, as far as the replica knows, ascending.
    pub dots: Vec<Dot>,
}

/// The keys of one leaf, in the order in which they are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafKeys {
    /// The leaf.
    pub leaf: Leaf,
    /// Whether it has more keys than are listed at a time. Then it is compared part by part ([`super::LeafPart`]).
    pub is_crowded: bool,
    /// The leaf's keys; `None` if one of them is unreadable, so that it is not mistaken for absent.
    pub keys: Option<Vec<KeySummary>>,
}

/// The direction in which a key's state must be transferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Way {
    /// From the other node to this one.
    Pull,
    /// From this node to the other.
    Push,
    /// Both ways: each node knows something that the other lacks.
    Both,
}

impl Way {
    /// Returns the direction for two replicas that differ. `None` is a node without a record of the key.
    pub fn between(mine: Option<&KeySummary>, theirs: Option<&KeySummary>) -> Self {
        match (mine, theirs) {
            (None, _) => Self::Pull,
            (_, None) => Self::Push,
            (Some(mine), Some(theirs)) => match (theirs.teaches(mine), mine.teaches(theirs)) {
                (true, false) => Self::Pull,
                (false, true) => Self::Push,
                _ => Self::Both,
            },
        }
    }

    /// Returns the direction for a key whose owners agree on each change: the state with the larger ballot is sent.
    pub fn by_ballot(mine: Option<&KeySummary>, theirs: Option<&KeySummary>) -> Self {
        let ballot = |summary: Option<&KeySummary>| summary.and_then(KeySummary::ballot);
        if ballot(mine) < ballot(theirs) {
            Self::Pull
        } else {
            Self::Push
        }
    }
}

impl KeySummary {
    /// Returns the ballot under which the owners agreed on the state, if it has one.
    pub fn ballot(&self) -> Option<Ballot> {
        self.dots.iter().copied().map(Ballot::from).max()
    }

    /// Returns whether merging this replica's state into `other` changes `other`.
    pub fn teaches(&self, other: &Self) -> bool {
        let replaced = |dot: &Dot| self.clock.covers(*dot) && !self.dots.contains(dot);
        !other.clock.descends(&self.clock) || other.dots.iter().any(replaced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_causality::{Actor, KeyEpoch, VnodeId};

    fn summary(clock: &[(u64, u64)], dots: &[(u64, u64)]) -> KeySummary {
        let actor = |vnode| Actor::new(VnodeId(vnode), KeyEpoch(1));
        let known = clock
            .iter()
            .map(|&(vnode, counter)| (actor(vnode), counter));
        let dots = dots
            .iter()
            .map(|&(vnode, counter)| actor(vnode).dot(counter));
        KeySummary {
            keyspace: KeyspaceName::kv(),
            key: Key::new(&b"k"[..]).unwrap(),
            member: None,
            clock: known.collect(),
            dots: dots.collect(),
        }
    }

    #[test]
    fn a_state_goes_to_who_lacks_it() {
        let old = summary(&[(1, 1)], &[(1, 1)]);
        let new = summary(&[(1, 2)], &[(1, 2)]);
        let other = summary(&[(2, 1)], &[(2, 1)]);
        assert_eq!(Way::between(Some(&old), Some(&new)), Way::Pull);
        assert_eq!(Way::between(Some(&new), Some(&old)), Way::Push);
        assert_eq!(Way::between(Some(&other), Some(&old)), Way::Both);
        assert_eq!(Way::between(None, Some(&old)), Way::Pull);
        assert_eq!(Way::between(Some(&old), None), Way::Push);
    }

    #[test]
    fn the_larger_ballot_goes_to_who_lacks_it() {
        let old = summary(&[(2, 1)], &[(2, 1)]);
        let new = summary(&[(1, 2)], &[(1, 2)]);
        assert_eq!(Way::by_ballot(Some(&old), Some(&new)), Way::Pull);
        assert_eq!(Way::by_ballot(Some(&new), Some(&old)), Way::Push);
        assert_eq!(Way::by_ballot(None, Some(&old)), Way::Pull);
        assert_eq!(Way::by_ballot(Some(&old), None), Way::Push);
    }

    #[test]
    fn of_equal_clocks_the_one_with_fewer_siblings_teaches() {
        let both = summary(&[(1, 1), (2, 1)], &[(1, 1), (2, 1)]);
        let one = summary(&[(1, 1), (2, 1)], &[(2, 1)]);
        assert_eq!(Way::between(Some(&both), Some(&one)), Way::Pull);
        assert_eq!(Way::between(Some(&one), Some(&both)), Way::Push);
    }
}

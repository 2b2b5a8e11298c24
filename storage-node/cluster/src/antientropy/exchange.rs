//! One comparison of two replicas of a partition, from the side that began it. Pure: it returns the next step, is told
//! its result, and ends with an [`Outcome`].
//!
//! The hash trees are compared from the root down, and only the blocks below differences are read. Then the keys of the
//! differing leaves are listed, and listed again after a pause. Only keys of which one side still lacks what the other
//! had the first time are repaired. A write that is still on its way looks like a difference the first time, but has
//! arrived by the second; a key that stays behind is found even if it changes all the time. (Comparing blocks a second
//! time would not help on a busy vnode: at any moment some write is on its way in each block, and every block would be
//! read twice.)
//!
//! One round covers a limited number of blocks and leaves. The next round continues after its last leaf, so a leaf that
//! can't be repaired does not hold up the others. A leaf in which very many keys differ is listed and repaired piece by
//! piece within its round, for as long as no repair fails.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use annulus_proto::model::{Key, KeyspaceName};
use annulus_replica::hash_tree::{Block, Child, KeySummary, LEAVES, Leaf, LeafKeys, Way};
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::storage::SumBlock;
use annulus_replica::storage::key_encoding::Member;

/// Limits on what one round reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoundLimit {
    /// Most blocks that are read of one level of the tree.
    pub blocks: usize,
    /// Most leaves whose keys are listed.
    pub leaves: usize,
    /// Approximate limit on the differing keys of one leaf that are gathered before they are repaired.
    pub keys_of_leaf: usize,
}

impl Default for RoundLimit {
    fn default() -> Self {
        Self {
            blocks: 32,
            leaves: 256,
            keys_of_leaf: 1 << 15,
        }
    }
}

/// The next step of a comparison, which the driver carries out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Read these blocks on both sides. Report them to [`Exchange::compared`], or equal roots to
    /// [`Exchange::same_roots`].
    Compare(Vec<Block>),
    /// List the keys of these leaves on both sides. Report them to [`Exchange::listed`].
    List(Vec<Leaf>),
    /// Wait for this time, then call [`Exchange::waited`].
    Wait(Duration),
    /// Repair these keys. Report the result to [`Exchange::moved`].
    Move(Vec<KeyMove>),
    /// The comparison is finished.
    End(Outcome),
}

/// A key that has to be repaired, since its states differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyMove {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// The member of the key that differs; `None`: the key itself.
    pub member: Option<Member>,
    /// In which direction its state has to be copied.
    pub way: Way,
    /// Whether one side has no record of the key.
    pub is_absent: bool,
}

/// The result of a comparison, in numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Number of blocks read on each side.
    pub blocks: usize,
    /// Number of leaves that differed.
    pub leaves: usize,
    /// Number of keys that differed in the first listing.
    pub suspects: usize,
    /// Number of keys that still differed in the second listing, and had to be repaired.
    pub keys: usize,
    /// Number of these keys of which the other side lacks something.
    pub pushes: usize,
    /// Number of these keys that could not be repaired.
    pub failed: usize,
    /// Number of leaves with a key that one side can't read.
    pub unreadable: usize,
    /// Number of leaves that were not compared to their end.
    pub unfinished: usize,
    /// Number of rounds that found differing leaves.
    pub rounds: usize,
}

impl Outcome {
    /// Returns whether all differences were repaired.
    pub fn is_complete(&self) -> bool {
        self.failed == 0 && self.unreadable == 0 && self.unfinished == 0
    }
}

pub(super) type Name = (KeyspaceName, Key, Option<Member>);
pub(super) type Pair = (Option<KeySummary>, Option<KeySummary>);

/// The state of one comparison.
#[derive(Debug)]
pub struct Exchange {
    limit: RoundLimit,
    confirm_after: Duration,
    looks_once: bool,
    /// Keyspaces in which the owners agree on each change by consensus.
    by_ballot: BTreeSet<KeyspaceName>,
    asked: Asked,
    /// First leaf that no round has covered yet.
    next_leaf: u32,
    /// First leaf after the present round.
    round_end: u32,
    /// Leaves of the present round of which only a piece was listed.
    to_continue: Vec<Leaf>,
    outcome: Outcome,
}

#[derive(Debug, Clone)]
enum Asked {
    Blocks(Vec<Block>),
    Suspects(Vec<Leaf>),
    Pause(BTreeMap<Leaf, BTreeMap<Name, Pair>>),
    Again(BTreeMap<Leaf, BTreeMap<Name, Pair>>),
    Moves,
}

impl Exchange {
    /// Begins a comparison, and returns its first step. `confirm_after`: pause before the second listing.
    pub fn begin(limit: RoundLimit, confirm_after: Duration) -> (Self, Step) {
        let mut exchange = Self {
            limit,
            confirm_after,
            looks_once: false,
            by_ballot: BTreeSet::new(),
            asked: Asked::Moves,
            next_leaf: 0,
            round_end: LEAVES,
            to_continue: Vec::new(),
            outcome: Outcome::default(),
        };
        let first = exchange.begin_round();
        (exchange, first)
    }

    /// Repairs keys that differ in the first listing, without a second one. This is for replicas of which one changes
    /// all the time, and the other gets none of these changes.
    #[must_use]
    pub fn at_once(self) -> Self {
        Self {
            looks_once: true,
            ..self
        }
    }

    /// Sets the keyspaces in which the state with the larger ballot wins, whatever else the replicas contain.
    #[must_use]
    pub fn by_ballot_in(self, keyspaces: BTreeSet<KeyspaceName>) -> Self {
        Self {
            by_ballot: keyspaces,
            ..self
        }
    }

    /// Leaves out the leaves before the one with this number.
    #[must_use]
    pub fn starting_at(self, next_leaf: u32) -> Self {
        Self { next_leaf, ..self }
    }

    /// Returns the number of the first leaf that no finished round has covered, and what was found so far.
    pub fn so_far(&self) -> (u32, Outcome) {
        (self.next_leaf, self.outcome)
    }

    /// Reports that the roots of both trees are equal. This answers the comparison of the root.
    pub fn same_roots(&mut self) -> Step {
        self.outcome.blocks += 1;
        Step::End(self.outcome)
    }

    /// Reports the requested blocks, in their order, from this side and the other.
    pub fn compared(&mut self, mine: &[SumBlock], theirs: &[SumBlock]) -> Step {
        let Asked::Blocks(blocks) = std::mem::replace(&mut self.asked, Asked::Moves) else {
            return Step::End(self.outcome);
        };
        self.outcome.blocks += blocks.len();
        let (mut below, mut leaves) = (Vec::new(), Vec::new());
        for ((block, mine), theirs) in blocks.iter().zip(mine).zip(theirs) {
            for slot in mine.differing(theirs) {
                match block.child(slot) {
                    Child::Block(child) if child.end() > self.next_leaf => below.push(child),
                    Child::Leaf(leaf) if leaf.number() >= self.next_leaf => leaves.push(leaf),
                    Child::Block(_) | Child::Leaf(_) => {}
                }
            }
        }
        if !below.is_empty() {
            return self.descend(below);
        }
        if leaves.len() > self.limit.leaves {
            leaves.truncate(self.limit.leaves);
            self.end_round_after(&leaves);
        }
        if leaves.is_empty() {
            return self.end_round();
        }
        self.outcome.leaves += leaves.len();
        self.outcome.rounds += 1;
        self.asked = Asked::Suspects(leaves.clone());
        Step::List(leaves)
    }

    /// Returns whether the requested listing is the second look at its leaves.
    pub fn looks_again(&self) -> bool {
        matches!(self.asked, Asked::Again(_))
    }

    /// Reports that the first look has listed only a piece of this leaf. The leaf is requested again after the repairs,
    /// and the driver must then list what follows that piece.
    pub fn continue_later(&mut self, leaf: Leaf) {
        self.to_continue.push(leaf);
    }

    /// Reports the keys of the requested leaves. The last leaves may be missing on either side.
    pub fn listed(&mut self, mine: Vec<LeafKeys>, theirs: Vec<LeafKeys>) -> Step {
        match std::mem::replace(&mut self.asked, Asked::Moves) {
            Asked::Suspects(leaves) => {
                let listed = leaves.len().min(mine.len()).min(theirs.len());
                if listed == 0 {
                    self.outcome.unfinished += leaves.len();
                    return Step::End(self.outcome);
                }
                if listed < leaves.len() {
                    self.end_round_after(&leaves[..listed]);
                }
                let suspects = self.differing(mine, theirs);
                self.outcome.suspects += suspects.values().map(BTreeMap::len).sum::<usize>();
                if suspects.is_empty() {
                    return self.end_round();
                }
                if self.looks_once || mistake::is_made(Mistake::RepairUnconfirmed) {
                    return self.move_keys(suspects.into_values().flatten());
                }
                self.asked = Asked::Pause(suspects);
                Step::Wait(self.confirm_after)
            }
            Asked::Again(mut suspects) => {
                // If values have grown in the pause, the last leaves may no longer fit into a listing.
                let listed = mine.len().min(theirs.len());
                self.outcome.unfinished += suspects.len().saturating_sub(listed);
                let mut confirmed = Vec::new();
                for (leaf, mut found) in self.differing(mine, theirs) {
                    let first = suspects.remove(&leaf).unwrap_or_default();
                    found.retain(|name, now| {
                        let by_ballot = self.by_ballot.contains(&name.0);
                        let first = first.get(name);
                        first.is_some_and(|first| persists(first, now, by_ballot))
                    });
                    confirmed.extend(found);
                }
                self.move_keys(confirmed.into_iter())
            }
            _ => Step::End(self.outcome),
        }
    }

    /// Reports that the pause is over.
    pub fn waited(&mut self) -> Step {
        let Asked::Pause(suspects) = std::mem::replace(&mut self.asked, Asked::Moves) else {
            return Step::End(self.outcome);
        };
        let leaves = suspects.keys().copied().collect();
        self.asked = Asked::Again(suspects);
        Step::List(leaves)
    }

    /// Reports that the repairs are finished, and how many keys failed.
    pub fn moved(&mut self, failed: usize) -> Step {
        self.outcome.failed += failed;
        if failed > 0 {
            // The rest would probably fail, too, as on a full disk.
            self.outcome.unfinished += std::mem::take(&mut self.to_continue).len();
        }
        self.end_round()
    }

    fn begin_round(&mut self) -> Step {
        self.round_end = LEAVES;
        self.asked = Asked::Blocks(vec![Block::ROOT]);
        Step::Compare(vec![Block::ROOT])
    }

    fn end_round(&mut self) -> Step {
        if !self.to_continue.is_empty() {
            let leaves = std::mem::take(&mut self.to_continue);
            self.asked = Asked::Suspects(leaves.clone());
            return Step::List(leaves);
        }
        self.next_leaf = self.round_end;
        if self.next_leaf >= LEAVES {
            return Step::End(self.outcome);
        }
        self.begin_round()
    }

    /// Goes one level down the tree, into as many blocks as one round may read.
    fn descend(&mut self, mut blocks: Vec<Block>) -> Step {
        if blocks.len() > self.limit.blocks {
            blocks.truncate(self.limit.blocks);
            let end = blocks.last().map_or(LEAVES, |last| last.end());
            self.round_end = self.round_end.min(end);
        }
        self.asked = Asked::Blocks(blocks.clone());
        Step::Compare(blocks)
    }

    fn end_round_after(&mut self, leaves: &[Leaf]) {
        let end = leaves.last().map_or(LEAVES, |last| last.number() + 1);
        self.round_end = self.round_end.min(end);
    }

    /// Returns the keys that differ, by leaf.
    fn differing(
        &mut self,
        mine: Vec<LeafKeys>,
        theirs: Vec<LeafKeys>,
    ) -> BTreeMap<Leaf, BTreeMap<Name, Pair>> {
        let mut differing = BTreeMap::new();
        for (mine, theirs) in mine.into_iter().zip(theirs) {
            let leaf = mine.leaf;
            self.outcome.unfinished += usize::from(mine.is_crowded || theirs.is_crowded);
            let (Some(mine), Some(theirs), true) = (mine.keys, theirs.keys, leaf == theirs.leaf)
            else {
                self.outcome.unreadable += 1;
                continue;
            };
            let pairs = differences(mine, theirs);
            if !pairs.is_empty() {
                differing.insert(leaf, pairs);
            }
        }
        differing
    }

    fn move_keys(&mut self, differing: impl Iterator<Item = (Name, Pair)>) -> Step {
        let moves = differing.map(|(name, pair)| {
            let way = way_of(&name, &pair, &self.by_ballot);
            let ((keyspace, key, member), (mine, theirs)) = (name, pair);
            let is_absent = mine.is_none() || theirs.is_none();
            KeyMove {
                keyspace,
                key,
                member,
                way,
                is_absent,
            }
        });
        let moves: Vec<KeyMove> = moves.collect();
        if moves.is_empty() {
            return self.end_round();
        }
        let pushes = moves.iter().filter(|each| each.way != Way::Pull);
        self.outcome.pushes += pushes.count();
        self.outcome.keys += moves.len();
        self.asked = Asked::Moves;
        Step::Move(moves)
    }
}

/// Returns the keys in which two lists differ, with what each list says of them.
pub(super) fn differences(
    mine: impl IntoIterator<Item = KeySummary>,
    theirs: Vec<KeySummary>,
) -> BTreeMap<Name, Pair> {
    let mut pairs: BTreeMap<Name, Pair> = BTreeMap::new();
    for summary in mine {
        let pair = pairs.entry(name_of(&summary)).or_default();
        pair.0 = Some(summary);
    }
    for summary in theirs {
        let pair = pairs.entry(name_of(&summary)).or_default();
        pair.1 = Some(summary);
    }
    pairs.retain(|_, (mine, theirs)| mine != theirs);
    pairs
}

/// Returns in which direction a differing key has to be copied. `by_ballot`: see [`Exchange::by_ballot_in`].
pub(super) fn way_of(
    (keyspace, ..): &Name,
    (mine, theirs): &Pair,
    by_ballot: &BTreeSet<KeyspaceName>,
) -> Way {
    if by_ballot.contains(keyspace) {
        Way::by_ballot(mine.as_ref(), theirs.as_ref())
    } else {
        Way::between(mine.as_ref(), theirs.as_ref())
    }
}

/// Returns whether one side still lacks what the other had the first time.
fn persists(first: &Pair, now: &Pair, by_ballot: bool) -> bool {
    let lacks = |had: &Option<KeySummary>, has: &Option<KeySummary>| {
        let Some(had) = had else { return false };
        has.as_ref().is_none_or(|has| {
            if by_ballot {
                has.ballot() < had.ballot()
            } else {
                had.teaches(has)
            }
        })
    };
    first == now || lacks(&first.0, &now.1) || lacks(&first.1, &now.0)
}

fn name_of(it: &KeySummary) -> Name {
    (it.keyspace.clone(), it.key.clone(), it.member.clone())
}

#[cfg(test)]
mod replicas_test;
#[cfg(test)]
mod tests;

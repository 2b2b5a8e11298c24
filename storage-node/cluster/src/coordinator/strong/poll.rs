//! Counts the owners' answers to the first step of a ballot, and to a read in one round: pure.
//!
//! While a partition moves, a majority means one of the old owners and one of the new (rule S3 of
//! `docs/design/types.md`).
//!
//! Invariant: what is called settled was held by such a majority under one ballot.

use std::sync::Arc;

use annulus_causality::KeyState;
use annulus_ring::NodeIndex;

use crate::coordinator::quorum::{Tally, Verdict};

/// What a key holds, as a majority of its owners has told a proposer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MajorityState {
    /// State that was accepted last, as far as these owners know; `None`: none ever was.
    pub state: Option<Arc<KeyState>>,
    /// Whether a majority holds exactly this state.
    pub is_settled: bool,
}

/// Count of the owners' promises to one ballot.
#[derive(Debug, Clone)]
pub struct Poll {
    tally: Tally,
    nobody: Tally,
    promised: Vec<(NodeIndex, Option<Arc<KeyState>>)>,
    overtaken: u64,
}

impl Poll {
    /// Creates a count without answers. `tally` has to count majorities.
    pub fn new(tally: Tally) -> Self {
        Self {
            nobody: tally.clone(),
            tally,
            promised: Vec::new(),
            overtaken: 0,
        }
    }

    /// Counts a promise. `accepted` is the state that the owner had accepted before; `None`: none.
    pub fn promised(&mut self, owner: NodeIndex, accepted: Option<Arc<KeyState>>) -> Verdict {
        self.promised.push((owner, accepted));
        self.tally.ack(owner)
    }

    /// Counts a refusal: the owner has promised a later ballot, of this round.
    pub fn refused(&mut self, owner: NodeIndex, round: u64) -> Verdict {
        self.overtaken = self.overtaken.max(round);
        self.tally.fail(owner)
    }

    /// Counts an owner that does not answer.
    pub fn failed(&mut self, owner: NodeIndex) -> Verdict {
        self.tally.fail(owner)
    }

    /// Returns the latest round that an owner has promised instead; 0: none.
    pub fn overtaken(&self) -> u64 {
        self.overtaken
    }

    /// Returns how many promises there are, and how many are needed, in the set of owners that lacks most.
    pub fn progress(&self) -> (usize, usize) {
        self.tally.progress()
    }

    /// Returns what the owners know together; to be called once there are enough promises.
    pub fn told(self) -> MajorityState {
        let ballot = |state: &Option<Arc<KeyState>>| state.as_ref().and_then(|it| it.ballot());
        let states = self.promised.iter().map(|(_, state)| state);
        let latest = states.max_by_key(|state| ballot(state)).cloned().flatten();
        let mut holders = self.nobody;
        for (owner, state) in &self.promised {
            if ballot(state) == ballot(&latest) {
                holders.ack(*owner);
            }
        }
        MajorityState {
            is_settled: holders.verdict() == Verdict::Reached,
            state: latest,
        }
    }
}

/// Count of the answers to a read in one round: one owner sends its state, the others a digest, which also covers the
/// ballot.
#[derive(Debug, Clone)]
pub struct Glance {
    /// Owners whose answers were compared with the state, whatever the result.
    compared: Tally,
    same: Tally,
    /// State that one owner has sent (`None` if it never accepted any), with its digest. `None` as a whole: it has
    /// not come yet.
    shown: Option<(Option<KeyState>, Option<u64>)>,
    /// Digests that came before the state.
    early: Vec<(NodeIndex, Option<u64>)>,
}

/// Result of a read in one round, as far as it is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GlanceResult {
    /// More answers are needed, and may come.
    Pending,
    /// A majority holds this state, which is empty if none was ever accepted.
    Settled(Arc<KeyState>),
    /// Too few owners hold the same: a ballot has to decide what the key holds.
    Unsettled,
}

impl Glance {
    /// Creates a count without answers. `tally` has to count majorities.
    pub fn new(tally: Tally) -> Self {
        Self {
            compared: tally.clone(),
            same: tally,
            shown: None,
            early: Vec::new(),
        }
    }

    /// Takes in the state of the owner that was asked for it; `None`: it never accepted any.
    pub fn state(&mut self, owner: NodeIndex, state: Option<KeyState>) -> GlanceResult {
        let own = state.as_ref().map(KeyState::digest);
        self.shown = Some((state, own));
        for (other, digest) in std::mem::take(&mut self.early) {
            self.compare(other, digest == own);
        }
        self.compare(owner, true);
        self.sight()
    }

    /// Returns whether a majority has answered, and the state has come.
    pub fn has_compared_majority(&self) -> bool {
        self.compared.verdict() == Verdict::Reached
    }

    /// Takes in the digest of another owner.
    pub fn digest(&mut self, owner: NodeIndex, digest: Option<u64>) -> GlanceResult {
        match self.shown {
            Some((_, own)) => self.compare(owner, digest == own),
            None => self.early.push((owner, digest)),
        }
        self.sight()
    }

    /// Counts an owner that does not answer.
    pub fn failed(&mut self, owner: NodeIndex) -> GlanceResult {
        self.same.fail(owner);
        self.sight()
    }

    fn compare(&mut self, owner: NodeIndex, is_same: bool) {
        self.compared.ack(owner);
        if is_same {
            self.same.ack(owner);
        } else {
            self.same.fail(owner);
        }
    }

    fn sight(&mut self) -> GlanceResult {
        match (self.same.verdict(), &mut self.shown) {
            (Verdict::Impossible, _) => GlanceResult::Unsettled,
            (Verdict::Reached, Some((state, _))) => {
                GlanceResult::Settled(Arc::new(state.take().unwrap_or_default()))
            }
            _ => GlanceResult::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use annulus_causality::{Actor, Ballot, Content, HlcStamp, KeyEpoch, NewWrite, VnodeId};

    use super::*;

    const OLD: [NodeIndex; 3] = [NodeIndex(1), NodeIndex(2), NodeIndex(3)];
    const NEW: [NodeIndex; 3] = [NodeIndex(4), NodeIndex(2), NodeIndex(3)];

    #[expect(clippy::unnecessary_wraps, reason = "owners may also hold nothing")]
    fn accepted(round: u64) -> Option<Arc<KeyState>> {
        let ballot = Ballot::new(round, Actor::new(VnodeId(1), KeyEpoch(1)));
        let write = NewWrite {
            content: Content::Value(round.to_string().into()),
            stamp: HlcStamp::at_ms(round),
            expires_at_ms: None,
            request_id: None,
        };
        Some(Arc::new(KeyState::changed_under(None, ballot, write)))
    }

    fn state(round: u64) -> KeyState {
        KeyState::clone(&accepted(round).unwrap())
    }

    #[test]
    fn the_latest_ballot_counts_and_is_settled_where_a_majority_holds_it() {
        let mut poll = Poll::new(Tally::of_majorities([OLD]));
        assert_eq!(poll.promised(NodeIndex(1), accepted(1)), Verdict::Pending);
        assert_eq!(poll.promised(NodeIndex(2), accepted(2)), Verdict::Reached);
        let told = poll.clone().told();
        assert_eq!((told.state, told.is_settled), (accepted(2), false));
        poll.promised(NodeIndex(3), accepted(2));
        assert!(poll.told().is_settled);
    }

    #[test]
    fn a_key_that_nobody_ever_wrote_is_settled() {
        let mut poll = Poll::new(Tally::of_majorities([OLD]));
        poll.promised(NodeIndex(1), None);
        poll.promised(NodeIndex(3), None);
        let told = poll.told();
        assert_eq!((told.state, told.is_settled), (None, true));
    }

    #[test]
    fn while_a_partition_moves_both_sets_of_owners_have_to_promise() {
        let mut poll = Poll::new(Tally::of_majorities([OLD, NEW]));
        poll.promised(NodeIndex(1), accepted(1));
        assert_eq!(poll.promised(NodeIndex(2), None), Verdict::Pending);
        assert_eq!(poll.refused(NodeIndex(4), 9), Verdict::Pending);
        assert_eq!(poll.promised(NodeIndex(3), accepted(1)), Verdict::Reached);
        assert_eq!(poll.overtaken(), 9);
        let told = poll.told();
        assert_eq!(told.state, accepted(1));
        assert!(!told.is_settled, "of the new owners one alone holds it");
    }

    #[test]
    fn a_read_is_over_when_a_majority_shows_the_same() {
        let mut glance = Glance::new(Tally::of_majorities([OLD]));
        let digest = |round| Some(state(round).digest());
        assert_eq!(
            glance.digest(NodeIndex(2), digest(2)),
            GlanceResult::Pending
        );
        assert!(!glance.has_compared_majority());
        let mut other = glance.clone();
        let found = glance.state(NodeIndex(1), Some(state(2)));
        assert_eq!(found, GlanceResult::Settled(Arc::new(state(2))));
        assert_eq!(
            other.state(NodeIndex(1), Some(state(1))),
            GlanceResult::Pending,
            "the third may hold the same"
        );
        assert!(other.has_compared_majority());
        assert_eq!(other.failed(NodeIndex(3)), GlanceResult::Unsettled);
    }
}

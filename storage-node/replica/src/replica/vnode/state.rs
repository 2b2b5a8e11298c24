//! Whether a vnode may answer, and what is wrong with its data: pure.
//!
//! ```text
//!            suspend                 fill
//!  Serving ───────────▶ Suspended ──────────▶ Filling
//!     ▲  ◀───────────                            │
//!     │     resume                               │
//!     └──────────────────────────────────────────┘
//!                       serve
//! ```
//!
//! Invariant: a vnode that is being filled does not answer, until [`VnodeState::serve`] says that it is complete.

use crate::hash_tree::Leaves;
use crate::replica::rebuilding::Rebuilding;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    /// The vnode is complete, and answers.
    Serving,
    /// The vnode is complete, but does not answer, because it may be about to drop its data.
    Suspended,
    /// The vnode lacks data, which it takes from the other owners.
    Filling(Rebuilding),
}

/// What is known against the data of one incarnation. It only gets worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Damage {
    None,
    /// The vnode must be rebuilt whatever it holds, for example because its disk counts as lost.
    Suspected,
    /// Some of its data could not be read, so other nodes must not rely on it.
    Found,
}

/// The state of one vnode.
#[derive(Debug)]
pub(super) struct VnodeState {
    /// A counter, from 1, that rises whenever the vnode's data is dropped or put in doubt.
    incarnation: u64,
    phase: Phase,
    damage: Damage,
    /// The leaves in which the vnode may lack acknowledged writes, although it serves the others.
    pub(super) unproven: Leaves,
}

impl VnodeState {
    /// Creates the state of a vnode that is being filled; `None`: of one that is complete.
    pub(super) fn new(rebuilding: Option<Rebuilding>) -> Self {
        Self {
            incarnation: 1,
            phase: rebuilding.map_or(Phase::Serving, Phase::Filling),
            damage: Damage::None,
            unproven: Leaves::new(),
        }
    }

    pub(super) fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Returns the incarnation that may answer; `None`: none may.
    pub(super) fn serving(&self) -> Option<u64> {
        (self.phase == Phase::Serving).then_some(self.incarnation)
    }

    /// Returns the progress of filling the vnode; `None`: it is complete.
    pub(super) fn rebuilding(&self) -> Option<&Rebuilding> {
        match &self.phase {
            Phase::Filling(rebuilding) => Some(rebuilding),
            Phase::Serving | Phase::Suspended => None,
        }
    }

    pub(super) fn damage(&self) -> Damage {
        self.damage
    }

    /// Notes damage, and returns whether it is the first of this incarnation.
    pub(super) fn note(&mut self, damage: Damage) -> bool {
        let is_first = self.damage == Damage::None;
        self.damage = self.damage.max(damage);
        is_first
    }

    pub(super) fn suspend(&mut self) {
        if self.phase == Phase::Serving {
            self.phase = Phase::Suspended;
        }
    }

    pub(super) fn resume(&mut self) {
        if self.phase == Phase::Suspended {
            self.phase = Phase::Serving;
        }
    }

    pub(super) fn fill(&mut self, rebuilding: Rebuilding) {
        self.phase = Phase::Filling(rebuilding);
    }

    pub(super) fn serve(&mut self) {
        self.phase = Phase::Serving;
    }

    /// Begins the next incarnation, against which nothing is known.
    pub(super) fn renew(&mut self) {
        self.incarnation += 1;
        self.damage = Damage::None;
        self.unproven.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::rebuilding::Origin;

    #[test]
    fn a_vnode_that_is_being_filled_answers_only_when_it_is_complete() {
        let mut state = VnodeState::new(None);
        state.suspend();
        state.resume();
        assert_eq!(state.serving(), Some(1));
        state.fill(Rebuilding::begin(Origin::Damaged, 0));
        state.renew();
        state.suspend();
        state.resume();
        assert_eq!(state.serving(), None);
        assert!(state.rebuilding().is_some());
        state.serve();
        assert_eq!((state.serving(), state.rebuilding()), (Some(2), None));
    }

    #[test]
    fn damage_counts_once_in_an_incarnation_and_never_gets_less() {
        let mut state = VnodeState::new(None);
        assert!(state.note(Damage::Found));
        assert!(!state.note(Damage::Suspected));
        assert_eq!(state.damage(), Damage::Found);
        state.renew();
        assert!(state.note(Damage::Suspected));
    }
}

//! Snapshots of a key's owners at rest: no requests, no faults, and the copies have converged.

use annulus_causality::VersionVector;

use crate::operation::ValueId;
use crate::record::{FinalState, HeldSibling, HeldState};

/// States that all owners of a key held at one time at rest.
#[derive(Debug)]
pub(crate) struct Look<'h> {
    /// Time of the snapshot, in microseconds of the recorder's clock.
    pub(crate) at_us: u64,
    /// State of each owner.
    pub(crate) owners: Vec<&'h FinalState>,
    /// Join of all owners' clocks: all events that they knew together.
    pub(crate) clock: VersionVector,
}

impl<'h> Look<'h> {
    /// Groups states into snapshots, sorted by time.
    pub(crate) fn all(mut states: Vec<&'h FinalState>) -> Vec<Self> {
        states.sort_by_key(|state| state.at_us);
        let looks = states.chunk_by(|one, next| one.at_us == next.at_us);
        looks.map(Self::of).collect()
    }

    fn of(owners: &[&'h FinalState]) -> Self {
        let mut clock = VersionVector::new();
        for state in owners.iter().filter_map(|owner| owner.state.as_ref()) {
            clock.join(&state.clock);
        }
        Self {
            at_us: owners.first().map_or(0, |owner| owner.at_us),
            owners: owners.to_vec(),
            clock,
        }
    }

    fn states(&self) -> impl Iterator<Item = &'h HeldState> + '_ {
        self.owners.iter().filter_map(|owner| owner.state.as_ref())
    }

    /// Returns the siblings that any owner held.
    pub(crate) fn siblings(&self) -> impl Iterator<Item = &'h HeldSibling> + '_ {
        self.states().flat_map(|state| &state.siblings)
    }

    /// Returns whether any owner held the value.
    pub(crate) fn holds(&self, value: &ValueId) -> bool {
        self.siblings()
            .any(|sibling| sibling.value.as_ref() == Some(value))
    }

    /// Returns whether the merged state of all owners keeps the value. A sibling whose bytes were dropped after expiry
    /// does not count as the value.
    pub(crate) fn keeps(&self, value: &ValueId) -> bool {
        let holders = self
            .siblings()
            .filter(|sibling| sibling.value.as_ref() == Some(value));
        holders.map(|sibling| sibling.dot).any(|dot| {
            self.states().all(|state| {
                !state.clock.covers(dot) || state.siblings.iter().any(|sibling| sibling.dot == dot)
            })
        })
    }
}

//! Epochs: the version numbers of placements.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Version of a placement. Every change makes the next epoch, and two different placements never share one.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct RingEpoch(pub u64);

impl RingEpoch {
    /// Epoch of the placement that a cluster is founded with.
    pub const FIRST: Self = Self(1);

    /// Largest epoch that a placement may have. At a thousand epochs a second a ring gets there in 8,900 years, so a
    /// later epoch is an error of whoever offers it.
    pub const LAST: Self = Self(1 << 48);

    /// Returns the next epoch; `None` after the last one.
    pub fn next(self) -> Option<Self> {
        (self < Self::LAST).then(|| Self(self.0 + 1))
    }
}

impl fmt::Display for RingEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_rise_and_never_wrap() {
        assert!(RingEpoch::FIRST < RingEpoch::FIRST.next().unwrap());
        assert_eq!(RingEpoch::LAST.next(), None);
        assert_eq!(RingEpoch(u64::MAX).next(), None);
    }
}

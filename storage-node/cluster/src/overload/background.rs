//! The share of its allowance that each kind of background work may use now: pure.
//!
//! Clients come first. When their requests take longer than usual, background work gives way, the least urgent kind
//! first and furthest. The shares follow additive increase and multiplicative decrease, once per window. Background
//! work never stops entirely, or a node under lasting load would never be repaired.
//!
//! A share that has grown while its work rested says nothing about what clients can bear. So work that begins beside
//! clients begins small, as TCP does after it was idle (RFC 5681, section 4.1).

use super::BackgroundClass;

/// Factor by which a share is reduced after a window in which clients' requests were slow.
const DECREASE: f64 = 0.6;

/// Part of the whole allowance by which a share grows after any other window.
const INCREASE: f64 = 0.1;

/// Smallest share.
const LEAST: f64 = 0.05;

/// Largest share with which work begins after a rest.
const FIRST: f64 = 0.1;

/// Number of windows without a kind of work after which it has rested.
const RESTED: u8 = 10;

impl BackgroundClass {
    /// Returns how many times slower than usual clients' requests may become before this work gives way.
    fn tolerance(self) -> f64 {
        match self {
            Self::Hints => 1.5,
            Self::Stream => 1.4,
            Self::AntiEntropy => 1.3,
            Self::Scrub => 1.2,
        }
    }
}

/// The share of each kind of background work.
#[derive(Debug, Clone)]
pub(super) struct Shares {
    shares: [f64; BackgroundClass::ALL.len()],
    /// For each kind, the number of windows with clients since it last ran.
    unused_for: [u8; BackgroundClass::ALL.len()],
}

impl Shares {
    /// Starts with the whole allowance for each kind.
    pub(super) fn new() -> Self {
        Self {
            shares: [1.0; BackgroundClass::ALL.len()],
            unused_for: [0; BackgroundClass::ALL.len()],
        }
    }

    /// Notes that a kind of work is about to use its share. Returns whether it begins after a rest.
    pub(super) fn begin(&mut self, class: BackgroundClass) -> bool {
        // Nodes that deliver hints pause by themselves, so their pauses can't be told from a rest.
        let has_rested =
            self.unused_for[class as usize] >= RESTED && class != BackgroundClass::Hints;
        self.go_on(class);
        if has_rested {
            self.shares[class as usize] = self.of(class).min(FIRST);
        }
        has_rested
    }

    /// Notes that a kind of work has not rested, however long ago it used its share.
    pub(super) fn go_on(&mut self, class: BackgroundClass) {
        self.unused_for[class as usize] = 0;
    }

    /// Returns the share of a kind of work: above 0, and at most 1.
    pub(super) fn of(&self, class: BackgroundClass) -> f64 {
        self.shares[class as usize]
    }

    /// Returns whether a kind of work has more than the smallest share.
    pub(super) fn can_give_way(&self, class: BackgroundClass) -> bool {
        self.of(class) > LEAST
    }

    /// Adjusts the shares after a window. `ratio`: how many times slower than usual requests were.
    pub(super) fn follow(&mut self, ratio: f64) {
        for class in BackgroundClass::ALL {
            let unused_for = &mut self.unused_for[class as usize];
            *unused_for = unused_for.saturating_add(1);
            let share = &mut self.shares[class as usize];
            *share = if ratio > class.tolerance() {
                (*share * DECREASE).max(LEAST)
            } else {
                (*share + INCREASE).min(1.0)
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_more_urgent_never_has_the_smaller_share(ratios in prop::collection::vec(0.0..10.0_f64, 0..100)) {
            let mut shares = Shares::new();
            for ratio in ratios {
                shares.follow(ratio);
                let of = BackgroundClass::ALL.map(|class| shares.of(class));
                prop_assert!(of.is_sorted_by(|urgent, less| urgent >= less), "{of:?}");
                prop_assert!(of.iter().all(|share| (LEAST..=1.0).contains(share)));
            }
        }
    }

    #[test]
    fn all_give_way_and_come_back() {
        let mut shares = Shares::new();
        (0..10).for_each(|_| shares.follow(3.0));
        assert!(
            BackgroundClass::ALL
                .iter()
                .all(|class| shares.of(*class) <= LEAST)
        );
        (0..10).for_each(|_| shares.follow(1.0));
        assert!(
            BackgroundClass::ALL
                .iter()
                .all(|class| shares.of(*class) >= 1.0)
        );
    }

    #[test]
    fn scrubs_give_way_before_hints() {
        let mut shares = Shares::new();
        shares.follow(1.25);
        assert!(shares.of(BackgroundClass::Scrub) < 1.0);
        assert!(shares.of(BackgroundClass::Hints) >= 1.0);
    }
}

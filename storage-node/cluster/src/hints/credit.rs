//! Rate limit for hints at their receiver, in bytes: pure.
//!
//! When a node comes back, all others want to send hints to it at once. So senders have to ask for permission, and
//! share one allowance of bytes per second. A request is granted in full while the allowance is not used up, and may
//! overdraw it. So a single hint of any size passes, and the rate holds in the long run.

use std::time::Duration;

use tokio::time::Instant;

use crate::overload::RateLimiter;
use crate::peer::Grant;

/// Time for which the unused allowance may accumulate.
const MAX_SAVED: Duration = Duration::from_millis(500);

/// Longest time that a sender is told to wait before it asks again.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// How long senders are told to wait while this node is overloaded.
const OVERLOAD_PAUSE: Duration = Duration::from_secs(1);

/// The receiver's allowance for hints.
#[derive(Debug)]
pub(super) struct Credit(RateLimiter);

impl Credit {
    /// Starts with an allowance of which nothing is used.
    pub(super) fn new(bytes_per_second: u64, now: Instant) -> Self {
        Self(RateLimiter::new(bytes_per_second, MAX_SAVED, now))
    }

    /// Asks for permission to send this many bytes. `share` is the part of the allowance that may be used now, and is
    /// above 0.
    pub(super) fn ask(
        &mut self,
        bytes: u64,
        share: f64,
        is_overloaded: bool,
        now: Instant,
    ) -> Grant {
        if is_overloaded {
            return Grant::Wait(OVERLOAD_PAUSE);
        }
        let owed = self.0.owed(now);
        if !owed.is_zero() {
            return Grant::Wait(owed.min(MAX_WAIT));
        }
        self.0.spend(bytes, share, now);
        Grant::Send
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const RATE: u64 = 1000;

    #[test]
    fn an_overloaded_node_makes_all_wait_and_grants_nothing() {
        let now = Instant::now();
        let mut credit = Credit::new(RATE, now);
        assert_eq!(credit.ask(10, 1.0, true, now), Grant::Wait(OVERLOAD_PAUSE));
        assert_eq!(credit.ask(10, 1.0, false, now), Grant::Send);
    }

    #[test]
    fn a_hint_larger_than_a_second_s_allowance_passes_and_is_paid_for() {
        let now = Instant::now();
        let mut credit = Credit::new(RATE, now);
        assert_eq!(credit.ask(5 * RATE, 1.0, false, now), Grant::Send);
        assert_eq!(
            credit.ask(1, 1.0, false, now),
            Grant::Wait(Duration::from_secs(5))
        );
        let later = now + Duration::from_secs(5);
        assert_eq!(credit.ask(1, 1.0, false, later), Grant::Send);
    }

    proptest! {
        /// Whatever senders ask for and when, the bytes granted never exceed the rate, what had accumulated, and one
        /// grant.
        #[test]
        fn the_rate_holds(asks in prop::collection::vec((0..300_u64, 1..400_u64), 1..80)) {
            let began = Instant::now();
            let (mut credit, mut now, mut granted) = (Credit::new(RATE, began), began, 0);
            for (pause_ms, bytes) in asks {
                now += Duration::from_millis(pause_ms);
                if credit.ask(bytes, 1.0, false, now) == Grant::Send {
                    granted += bytes;
                }
                let allowed = (now - began + MAX_SAVED).as_secs_f64() * RATE as f64 + 400.0;
                prop_assert!(granted as f64 <= allowed + 1.0, "{granted} of {allowed}");
            }
        }

        /// A sender that waits as it is told is let through in the end, so the rate is fully used.
        #[test]
        fn patience_is_rewarded(asks in prop::collection::vec(1..400_u64, 1..40)) {
            let began = Instant::now();
            let (mut credit, mut now) = (Credit::new(RATE, began), began);
            let total: u64 = asks.iter().sum();
            for bytes in asks {
                while let Grant::Wait(wait) = credit.ask(bytes, 1.0, false, now) {
                    now += wait;
                }
            }
            let took = (now - began).as_secs_f64();
            prop_assert!(took <= total as f64 / RATE as f64 + 0.001);
        }
    }
}

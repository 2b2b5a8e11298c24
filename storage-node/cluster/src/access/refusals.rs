//! Limits log lines about repeated events: the first one is logged at once, then their number once per minute.
//!
//! Within a minute, the 10th, the 100th and so on are logged, too: so the log shows the size of an attack that is over
//! sooner.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Time after which the same event is logged again. Before, it is only counted, so that somebody who guesses passwords can't fill the log.
const TELL_EVERY: Duration = Duration::from_secs(60);

/// Counts one kind of repeated event. Clones share the same count.
#[derive(Debug, Clone, Default)]
pub struct Refusals(Arc<Mutex<Untold>>);

#[derive(Debug, Default)]
struct Untold {
    told_at: Option<Instant>,
    /// Events since the last log line.
    refused: u64,
    /// Events since `told_at`, logged or not.
    of_late: u64,
}

impl Refusals {
    /// Counts one more event. Returns how many to log, including this one; `None`: no log line is due.
    pub fn count(&self, now: Instant) -> Option<u64> {
        let mut untold = self.0.lock();
        untold.refused += 1;
        if !untold.is_told_of_late(now) {
            (untold.told_at, untold.of_late) = (Some(now), 0);
        }
        untold.of_late += 1;
        if 10_u64.pow(untold.of_late.ilog10()) != untold.of_late {
            return None;
        }
        Some(std::mem::take(&mut untold.refused))
    }

    /// Returns whether the event was logged within the last minute, so that the next one is only counted.
    pub(super) fn is_told_of_late(&self, now: Instant) -> bool {
        self.0.lock().is_told_of_late(now)
    }
}

impl Untold {
    fn is_told_of_late(&self, now: Instant) -> bool {
        self.told_at.is_some_and(|told| now < told + TELL_EVERY)
    }
}

#[cfg(test)]
mod tests {
    use annulus_replica::clock::{Clock as _, SystemClock};

    use super::*;

    #[test]
    fn the_first_is_told_and_the_others_a_minute_later() {
        let (refusals, now) = (Refusals::default(), SystemClock.now());
        assert_eq!(refusals.count(now), Some(1));
        assert_eq!(refusals.count(now), None);
        assert_eq!(refusals.count(now + TELL_EVERY / 2), None);
        assert_eq!(refusals.count(now + TELL_EVERY), Some(3));
    }

    #[test]
    fn a_short_attack_is_told_at_each_power_of_ten() {
        let (refusals, now) = (Refusals::default(), SystemClock.now());
        let told: Vec<_> = (0..60_000).filter_map(|_| refusals.count(now)).collect();
        assert_eq!(told, [1, 9, 90, 900, 9_000]);
        assert_eq!(refusals.count(now + TELL_EVERY), Some(50_001));
    }
}

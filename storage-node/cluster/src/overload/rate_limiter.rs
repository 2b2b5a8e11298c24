//! A rate limit, for example in bytes or keys per second, that holds in the long run: pure.
//!
//! It may go into debt: what was used is paid for afterwards, by waiting. So a single piece of any size passes.

use std::time::Duration;

use tokio::time::Instant;

/// Longest time that a single use can cost, however many units it claims.
const LONGEST_DEBT: Duration = Duration::from_secs(600);

/// A rate limit.
#[derive(Debug)]
pub struct RateLimiter {
    per_second: u64,
    /// Time for which the unused rate may accumulate.
    saves: Duration,
    /// Time at which everything that was used so far is paid for.
    paid_until: Instant,
}

impl RateLimiter {
    /// Starts without debt, and without anything accumulated.
    pub fn new(per_second: u64, saves: Duration, now: Instant) -> Self {
        Self {
            per_second: per_second.max(1),
            saves,
            paid_until: now,
        }
    }

    /// Changes the rate. An existing debt remains.
    pub fn set_rate(&mut self, per_second: u64) {
        self.per_second = per_second.max(1);
    }

    /// Returns how long to wait until everything that was used is paid for.
    pub fn owed(&self, now: Instant) -> Duration {
        self.paid_until.saturating_duration_since(now)
    }

    /// Uses this many units. `share`: part of the rate that may be used now, above 0.
    pub fn spend(&mut self, units: u64, share: f64, now: Instant) {
        let saved = now.checked_sub(self.saves).unwrap_or(now);
        let cost = units as f64 / (self.per_second as f64 * share);
        let cost = Duration::try_from_secs_f64(cost).unwrap_or(LONGEST_DEBT);
        self.paid_until = self.paid_until.max(saved) + cost.min(LONGEST_DEBT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn no_more_than_the_rate_passes_in_the_long_run() {
        let began = Instant::now();
        let mut limiter = RateLimiter::new(1000, SECOND, began);
        let mut now = began;
        for _ in 0..100 {
            limiter.spend(250, 1.0, now);
            now += limiter.owed(now);
        }
        let took = now.duration_since(began);
        assert!(took >= Duration::from_secs(24), "{took:?}");
        assert!(took <= Duration::from_secs(25), "{took:?}");
    }

    #[test]
    fn a_long_rest_saves_up_one_second() {
        let began = Instant::now();
        let mut limiter = RateLimiter::new(1000, SECOND, began);
        let later = began + Duration::from_secs(3600);
        limiter.spend(1000, 1.0, later);
        assert_eq!(limiter.owed(later), Duration::ZERO);
        limiter.spend(500, 1.0, later);
        assert_eq!(limiter.owed(later), Duration::from_millis(500));
    }
}

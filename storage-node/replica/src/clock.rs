//! The node's clocks: monotonic time and wall time.
//!
//! This is the only place that asks the system for the time. It also has what other nodes' clocks say about this
//! one's (`docs/design/replication.md`). All other code is given an `Arc<dyn Clock>`, so that a test or a simulation
//! decides what time it is.
//!
//! | module | owns |
//! |---|---|
//! | [`comparison`] | whether the wall clock can be used for timestamps (pure) |
//! | [`compared`] | the system's clock together with that verdict |
//!
//! Invariant: [`Clock::now`] never goes back. [`Clock::wall_ms`] may, if an operator sets the clock; code that needs
//! an order among events uses a hybrid logical clock on top of it.

mod compared;
mod comparison;

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

pub use compared::ComparedClock;
pub use comparison::ClockDoubt;
pub use comparison::ClockStanding;

/// A source of monotonic time and wall time.
pub trait Clock: fmt::Debug + Send + Sync + 'static {
    /// Returns monotonic time, for deadlines, timeouts and durations.
    fn now(&self) -> Instant;

    /// Returns wall time in milliseconds since 1970. It may be wrong, so nothing that lasts may rest on it alone.
    fn wall_ms(&self) -> u64;

    /// Returns wall time that is good for what can't be undone: stamping a write, or dropping what looks old.
    ///
    /// The time and the verdict come from one reading, because the clock may be set between two.
    ///
    /// # Errors
    /// Returns why the wall clock can't be trusted at present.
    fn trusted_ms(&self) -> Result<u64, ClockDoubt> {
        Ok(self.wall_ms())
    }

    /// Returns wall time as most nodes have it, for decisions of a node that leaves the stamp to an owner.
    ///
    /// Unlike [`Self::trusted_ms`], it also works on a node that knows by how much its own clock is wrong.
    ///
    /// # Errors
    /// Returns why this node can't tell the time at present.
    fn known_ms(&self) -> Result<u64, ClockDoubt> {
        self.trusted_ms()
    }

    /// Returns why the wall clock can't be trusted at present; `None`: it can be.
    fn doubt(&self) -> Option<ClockDoubt> {
        self.trusted_ms().err()
    }
}

/// The clocks of the operating system.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the one place that asks the system"
    )]
    fn wall_ms(&self) -> u64 {
        // A clock set before 1970 counts as 1970: the hybrid clock keeps events in order anyway.
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        milliseconds(since)
    }
}

/// Converts a duration to whole milliseconds, rounded down.
pub fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wall_clock_counts_milliseconds_since_1970() {
        let year_2020_ms = 1_577_836_800_000;
        let year_2200_ms = 7_258_118_400_000;
        assert!((year_2020_ms..year_2200_ms).contains(&SystemClock.wall_ms()));
    }
}

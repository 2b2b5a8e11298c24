//! The clocks of a test, which stand still unless it moves them. Each thread has its own.

use std::cell::Cell;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

thread_local! {
    pub(crate) static CLOCK: Cell<Timestamp> = const { Cell::new(Timestamp::UNIX_EPOCH) };
    pub(crate) static PASSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Advances this test's clock as time passes, or sets it back.
pub(crate) fn pass(seconds: i64) {
    set_clock(seconds);
    PASSED.set(PASSED.get() + Duration::from_secs(seconds.try_into().unwrap_or(0)));
}

/// Sets this test's clock forward or back, while no time passes.
pub(crate) fn set_clock(seconds: i64) {
    CLOCK.set(CLOCK.get() + SignedDuration::from_secs(seconds));
}

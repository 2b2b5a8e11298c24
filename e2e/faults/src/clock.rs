//! The recorder's clock, the only place in this crate that reads the time.

use std::time::Duration;

use tokio::time::Instant;

/// Clock that counts from the beginning of the run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock(Instant);

impl Clock {
    /// Creates a clock that starts now.
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    /// Returns the time since the beginning.
    pub(crate) fn elapsed(self) -> Duration {
        self.0.elapsed()
    }

    /// Returns the time since the beginning, in microseconds.
    pub(crate) fn now_us(self) -> u64 {
        u64::try_from(self.elapsed().as_micros()).expect("a run ends some day")
    }
}

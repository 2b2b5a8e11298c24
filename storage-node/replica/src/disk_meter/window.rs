//! The 99th percentile of recent durations: pure.
//!
//! Durations are counted in two spans of 30 s, the present one and the previous one; so the result covers the last 30 to
//! 60 s.

use std::time::Duration;

use tokio::time::Instant;

use crate::latencies::Latencies;

/// Length of one span.
const SPAN: Duration = Duration::from_secs(30);

/// Fewest samples for a result. With fewer, a single outlier would be the 99th percentile.
const LEAST_SAMPLES: u32 = 100;

/// Fewest samples for a result if most of them took [`VERY_LONG`]. Such a disk may never get to [`LEAST_SAMPLES`].
const LEAST_LONG_SAMPLES: u32 = 5;
const VERY_LONG: Duration = Duration::from_millis(200);

/// Histograms of recent durations.
#[derive(Debug, Clone)]
pub(super) struct Window {
    began: Instant,
    present: Latencies,
    before: Latencies,
}

impl Window {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            began: now,
            present: Latencies::new(),
            before: Latencies::new(),
        }
    }

    /// Records a duration.
    pub(super) fn add(&mut self, now: Instant, took: Duration) {
        self.turn(now);
        self.present.add(took);
    }

    /// Returns a duration that 99 of 100 did not exceed; `None`: too few samples.
    pub(super) fn p99(&mut self, now: Instant) -> Option<Duration> {
        self.turn(now);
        let mut both = self.present.clone();
        both.add_all(&self.before);
        let (all, long) = (both.count(), both.count_from(VERY_LONG));
        let is_plain_to_see = all >= LEAST_LONG_SAMPLES && long > all / 2;
        (all >= LEAST_SAMPLES || is_plain_to_see).then(|| both.p99())
    }

    fn turn(&mut self, now: Instant) {
        let age = now.saturating_duration_since(self.began);
        if age < SPAN {
            return;
        }
        self.before = std::mem::replace(&mut self.present, Latencies::new());
        if age >= 2 * SPAN {
            self.before = Latencies::new();
        }
        self.began = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLI: Duration = Duration::from_millis(1);

    #[test]
    fn one_in_a_hundred_may_be_longer() {
        let now = Instant::now();
        let mut window = Window::new(now);
        for _ in 0..99 {
            window.add(now, MILLI);
        }
        assert_eq!(window.p99(now), None, "too few");
        window.add(now, MILLI * 1000);
        assert!(window.p99(now).unwrap() < MILLI * 2);
        window.add(now, MILLI * 1000);
        assert!(window.p99(now).unwrap() >= MILLI * 1000);
    }

    #[test]
    fn a_disk_that_is_too_slow_for_many_samples_has_a_figure_all_the_time() {
        let (mut now, took) = (Instant::now(), MILLI * 2200);
        let mut window = Window::new(now);
        for samples in 1..200 {
            now += took;
            window.add(now, took);
            assert_eq!(window.p99(now) >= Some(took), samples >= 5, "{samples}");
        }
    }

    #[test]
    fn what_was_seen_is_forgotten_after_a_minute_at_most() {
        let now = Instant::now();
        let mut window = Window::new(now);
        for _ in 0..200 {
            window.add(now, MILLI);
        }
        assert!(window.p99(now + SPAN).is_some());
        assert_eq!(window.p99(now + SPAN * 2), None);
        for _ in 0..200 {
            window.add(now + SPAN * 2, MILLI);
        }
        assert_eq!(window.p99(now + SPAN * 5), None, "nothing for two spans");
    }
}

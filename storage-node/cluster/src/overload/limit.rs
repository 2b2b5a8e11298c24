//! The limit on client requests that run concurrently: pure.
//!
//! Requests beyond what the node can handle queue up here, for the processors or for the log, and then even the
//! quickest requests take long. Slow requests alone prove nothing: they may wait for another node, and fewer requests
//! would not help that. So the quickest tenth of a window is compared with the lowest value that it ever had, and the
//! difference is the time spent in the queue. If that is too long, the limit is reduced in proportion, since the
//! waiting time is proportional to the number of requests (Little's law).
//!
//! This is the rule of TCP Vegas (Brakmo & Peterson, 1995), applied to the minimum over an interval as in CoDel
//! (Nichols & Jacobson, 2012): a burst, or a disk that stalls for a moment, does not count as a queue. The
//! requests that gather meanwhile may take several windows to work off, so a queue is left alone for [`GRACE`] while
//! there is room for it.

use std::time::Duration;

use annulus_replica::latencies::Latencies;
use tokio::time::Instant;

use super::ENOUGH;

/// Longest time that requests may spend in the queue.
const LONGEST_LINE: Duration = Duration::from_millis(50);

/// Shortest window of time that is evaluated.
const WINDOW: Duration = Duration::from_millis(250);

/// Time for which a queue may be too long before the limit is reduced, unless that is reached.
const GRACE: Duration = Duration::from_millis(1200);

/// The limit while there is no queue. It leaves room for the requests that gather during a short stall.
const USUAL: f64 = 1024.0;

/// Largest factor by which the limit grows per window.
const STEEPEST_RISE: f64 = 1.5;

/// Bounds of the limit on concurrent requests. `lowest` must not exceed `highest`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    pub lowest: usize,
    pub highest: usize,
}

/// The limit on concurrent requests.
#[derive(Debug, Clone)]
pub(super) struct ConcurrencyLimit {
    bounds: Bounds,
    limit: f64,
    /// Latency of the quickest requests without a queue; `None`: no window has ended yet.
    unhindered: Option<Duration>,
    /// Start of the window since which the queue has been too long; `None`: it is not.
    long_since: Option<Instant>,
    opened: Instant,
    window: Latencies,
    /// Most concurrent requests in this window, including a refused one.
    most_at_once: usize,
}

impl ConcurrencyLimit {
    /// Starts with the usual limit, since nothing was measured yet.
    pub(super) fn new(bounds: Bounds, now: Instant) -> Self {
        let mut limit = Self {
            bounds,
            limit: 0.0,
            unhindered: None,
            long_since: None,
            opened: now,
            window: Latencies::new(),
            most_at_once: 0,
        };
        limit.set(USUAL);
        limit
    }

    /// Returns the present limit.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it lies between the bounds"
    )]
    pub(super) fn get(&self) -> usize {
        self.limit as usize
    }

    /// Returns whether one more request may run in addition to `at_once` others.
    pub(super) fn admits(&mut self, at_once: usize) -> bool {
        self.most_at_once = self.most_at_once.max(at_once + 1);
        at_once < self.get()
    }

    /// Notes that a request succeeded, with its latency. Returns whether that ended a window.
    pub(super) fn answered(&mut self, took: Duration, now: Instant) -> bool {
        self.window.add(took);
        let age = now.saturating_duration_since(self.opened);
        if age < WINDOW || self.window.count() < ENOUGH {
            return false;
        }
        self.follow(self.window.p10(), now);
        self.opened = now;
        self.window = Latencies::new();
        self.most_at_once = 0;
        true
    }

    /// Adjusts the limit after a window. `quickest`: 10th percentile of its latencies.
    fn follow(&mut self, quickest: Duration, now: Instant) {
        let least = self.unhindered.unwrap_or(quickest).min(quickest);
        self.unhindered = Some(least);
        let (line, most) = (quickest.saturating_sub(least), self.most_at_once as f64);
        let has_refused = self.most_at_once > self.get();
        if line > LONGEST_LINE {
            let since = *self.long_since.get_or_insert(self.opened);
            if now < since + GRACE && !has_refused {
                return;
            }
            if self.get() <= self.bounds.lowest {
                // The limit is at its minimum and requests are no quicker, so this latency is what they take without a
                // queue.
                self.unhindered = Some(quickest);
            }
            let room = (least + LONGEST_LINE).as_secs_f64() / quickest.as_secs_f64();
            return self.set(self.limit.min(most) * room);
        }
        self.long_since = None;
        let wanted = if has_refused {
            f64::INFINITY // somebody was turned away, and not for a line
        } else {
            USUAL.max(2.0 * most)
        };
        let rise = LONGEST_LINE.as_secs_f64() / line.as_secs_f64();
        self.set(wanted.min(self.limit * rise.min(STEEPEST_RISE)));
    }

    fn set(&mut self, limit: f64) {
        let Bounds { lowest, highest } = self.bounds;
        self.limit = limit.clamp(lowest as f64, highest as f64);
    }
}

#[cfg(test)]
#[path = "limit_test.rs"]
mod tests;

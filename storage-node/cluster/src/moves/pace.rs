//! Rate limit for moves in bytes per second, for all of them together.
//!
//! Each direction may use the whole rate. Both give way to this node's clients, but not below [`FLOOR`]: under lasting
//! load, completing the move is what helps most.

use std::sync::Arc;
use std::time::Duration;

use annulus_replica::clock::{Clock, milliseconds};
use annulus_replica::metrics::gauged;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::metrics::MoveMetrics;
use crate::overload::{BackgroundClass, Overload, RateLimiter, Throttle};

/// Bytes per second that moves may always use, even if clients' requests are slow. A lower configured rate still
/// applies.
const FLOOR: u64 = 5_000_000;

/// Time for which the unused rate may accumulate.
const SAVES: Duration = Duration::from_millis(100);

/// Longest time that one page may take at the full rate.
const LONGEST_PAGE: Duration = Duration::from_millis(250);

/// Direction of a transfer, as this node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Data that this node receives.
    In,
    /// Data that this node sends.
    Out,
}

/// Rate limit for moves. Clones share the same limit.
#[derive(Debug, Clone)]
pub struct MovePace(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    rates: Mutex<Rates>,
    outgoing: Semaphore,
    overload: Overload,
    clock: Arc<dyn Clock>,
    metrics: MoveMetrics,
}

#[derive(Debug)]
struct Rates {
    bytes_per_second: u64,
    incoming: RateLimiter,
    outgoing: RateLimiter,
}

impl MovePace {
    /// Creates a limit of this many bytes per second, and of `streams` pages at a time for other nodes.
    pub fn new(
        bytes_per_second: u64,
        streams: usize,
        overload: Overload,
        clock: Arc<dyn Clock>,
        metrics: MoveMetrics,
    ) -> Self {
        let now = clock.now();
        let allowance = || RateLimiter::new(bytes_per_second, SAVES, now);
        let rates = Rates {
            bytes_per_second,
            incoming: allowance(),
            outgoing: allowance(),
        };
        let pace = Self(Arc::new(Inner {
            rates: Mutex::new(rates),
            outgoing: Semaphore::new(streams),
            overload,
            clock,
            metrics,
        }));
        pace.show();
        pace
    }

    /// Returns the limit for each direction, in bytes per second.
    pub fn bytes_per_second(&self) -> u64 {
        self.0.rates.lock().bytes_per_second
    }

    /// Changes the limit. It takes effect at once, and lasts until the process ends.
    pub fn set(&self, bytes_per_second: u64) {
        {
            let mut rates = self.0.rates.lock();
            rates.bytes_per_second = bytes_per_second.max(1);
            rates.incoming.set_rate(bytes_per_second);
            rates.outgoing.set_rate(bytes_per_second);
        }
        self.show();
    }

    fn show(&self) {
        let rate = gauged(self.bytes_per_second());
        self.0.metrics.bytes_per_second.set(rate);
    }

    /// Returns the size limit for one page in bytes: at most `most`, and no more than the rate lets pass within
    /// `LONGEST_PAGE`.
    pub fn cap_page(&self, most: u64) -> u64 {
        let soon = self.bytes_per_second() / 1000 * milliseconds(LONGEST_PAGE);
        most.min(soon).max(1)
    }

    /// Permits sending one page to another node; `None`: the limit of pages at a time is reached.
    pub fn give(&self) -> Option<SemaphorePermit<'_>> {
        self.0.outgoing.try_acquire().ok()
    }

    /// Returns the limit for one direction.
    pub fn towards(&self, direction: Direction) -> Paced<'_> {
        let pace = self;
        Paced { pace, direction }
    }

    fn counter(&self, direction: Direction) -> &Counter {
        match direction {
            Direction::In => &self.0.metrics.bytes_in,
            Direction::Out => &self.0.metrics.bytes_out,
        }
    }
}

/// One direction of a [`MovePace`]. It delays the caller so that the rate holds.
#[derive(Debug, Clone, Copy)]
pub struct Paced<'a> {
    pace: &'a MovePace,
    direction: Direction,
}

impl Paced<'_> {
    /// Counts bytes without waiting. Returns the time until all that were counted are paid for.
    pub fn charge(&self, bytes: usize) -> Duration {
        let Inner { rates, clock, .. } = &*self.pace.0;
        self.pace.counter(self.direction).inc_by(bytes as u64);
        let now = clock.now();
        let mut rates = rates.lock();
        let floor = FLOOR as f64 / rates.bytes_per_second as f64;
        let share = self.share().max(floor).min(1.0);
        let allowance = match self.direction {
            Direction::In => &mut rates.incoming,
            Direction::Out => &mut rates.outgoing,
        };
        allowance.spend(bytes as u64, share, now);
        allowance.owed(now)
    }
}

impl Throttle for Paced<'_> {
    fn share(&self) -> f64 {
        self.pace.0.overload.share(BackgroundClass::Stream)
    }

    async fn spend(&self, bytes: usize) {
        let (overload, owed) = (&self.pace.0.overload, self.charge(bytes));
        overload.pause(BackgroundClass::Stream, owed).await;
    }
}

#[cfg(test)]
mod tests {
    use annulus_replica::clock::SystemClock;
    use prometheus_client::registry::Registry;

    use super::*;
    use crate::overload::Bounds;

    fn pace(rate: u64) -> MovePace {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let bounds = Bounds {
            lowest: 128,
            highest: 4_096,
        };
        let overload = Overload::new(bounds, clock.clone(), &mut Registry::default());
        MovePace::new(rate, 1, overload, clock, MoveMetrics::default())
    }

    async fn seconds(pace: &MovePace, direction: Direction, bytes: usize) -> f64 {
        let began = SystemClock.now();
        for _ in 0..10 {
            pace.towards(direction).spend(bytes / 10).await;
        }
        SystemClock.now().duration_since(began).as_secs_f64()
    }

    #[tokio::test(start_paused = true)]
    async fn each_direction_has_the_whole_rate_and_a_change_counts_at_once() {
        let pace = pace(1_000_000);
        let both = futures::join!(
            seconds(&pace, Direction::In, 10_000_000),
            seconds(&pace, Direction::Out, 10_000_000)
        );
        for took in [both.0, both.1] {
            assert!((9.0..=11.0).contains(&took), "{took}");
        }
        pace.set(10_000_000);
        let took = seconds(&pace, Direction::In, 10_000_000).await;
        assert!((0.9..=1.1).contains(&took), "{took}");
        assert_eq!(pace.0.metrics.bytes_in.get(), 20_000_000);
    }

    #[tokio::test]
    async fn pages_are_as_small_as_a_low_rate_needs_them() {
        assert_eq!(pace(50_000_000).cap_page(1 << 20), 1 << 20);
        assert_eq!(pace(1000).cap_page(1 << 20), 250);
        assert_eq!(pace(1).cap_page(1 << 20), 1);
        let pace = pace(1000);
        let given = pace.give();
        assert!(given.is_some() && pace.give().is_none());
    }
}

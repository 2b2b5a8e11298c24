//! Overload protection: how many client requests are let in, and how far background work gives way to them.
//!
//! | module | owns |
//! |---|---|
//! | `usual` | the latency that is usual on this node (pure) |
//! | `limit` | the limit on concurrent requests, chosen so that none waits in a queue for long (pure) |
//! | `rate_limiter` | rate limits, for example in bytes per second (pure) |
//! | `scan_rate` | the rate of a scan over all data, from the amount of that data |
//! | `throttle` | delays background work so that it keeps to its rate |
//! | `background` | the share of its allowance that each kind of background work may use (pure) |
//! | `metrics` | metrics |
//!
//! Invariants: clients' requests are never held back in favour of background work; background work never stops
//! entirely; a request is refused before it has had any effect.
//!
//! Only successful requests of this node's clients are measured. Those that time out wait for nodes that are down, and
//! fewer requests would not bring those back.
//!
//! Leaves to others: refusing requests (`server`), and the allowances to which the shares apply (`hints`,
//! `antientropy`, `rebuild`, `reaping`).

mod background;
mod budget;
mod limit;
mod metrics;
mod rate_limiter;
mod scan_rate;
mod throttle;
mod usual;

use std::sync::Arc;
use std::time::Duration;

use annulus_replica::clock::Clock;
use annulus_replica::latencies::Latencies;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

use self::background::Shares;
pub use self::budget::{Budget, GRACE, Permit, within_memory_limit};
pub use self::limit::Bounds;
use self::limit::ConcurrencyLimit;
use self::metrics::OverloadMetrics;
pub use self::rate_limiter::RateLimiter;
pub(crate) use self::scan_rate::ScanRate;
pub use self::throttle::{Pacer, Throttle};
use self::usual::Usual;

/// Shortest window of time that is evaluated.
const WINDOW: Duration = Duration::from_secs(1);

/// Number of requests that a window needs to be evaluated. Until it has them, it goes on.
const ENOUGH: u32 = 100;

/// Age at which a window ends even if it has too few requests. It is then not evaluated.
const TOO_OLD: Duration = Duration::from_secs(10);

/// Kinds of background work that give way to clients, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum BackgroundClass {
    /// Accepting hints: writes that other nodes kept for this one while it was down.
    Hints,
    /// Copying whole replicas of partitions.
    Stream,
    /// Anti-entropy: comparing replicas.
    AntiEntropy,
    /// The scrub: reading stored data to find damage.
    Scrub,
}

impl BackgroundClass {
    pub const ALL: [Self; 4] = [Self::Hints, Self::Stream, Self::AntiEntropy, Self::Scrub];
}

/// Measures this node's load, and decides on limits. Clones share the same state.
#[derive(Clone, derive_more::Debug)]
#[debug("Overload {{ .. }}")]
pub struct Overload(Arc<Parts>);

struct Parts {
    clock: Arc<dyn Clock>,
    /// Permits for client requests, as many as may ever run at a time.
    admission: Arc<Semaphore>,
    most: usize,
    metrics: OverloadMetrics,
    state: Mutex<State>,
}

impl Overload {
    pub fn new(bounds: Bounds, clock: Arc<dyn Clock>, registry: &mut Registry) -> Self {
        let state = State::new(bounds, clock.now());
        let metrics = OverloadMetrics::registered(registry);
        metrics.set(&state);
        Self(Arc::new(Parts {
            admission: Arc::new(Semaphore::new(bounds.highest)),
            most: bounds.highest,
            state: Mutex::new(state),
            clock,
            metrics,
        }))
    }

    /// Admits a client's request until the permit is dropped; `None`: the limit is reached.
    pub fn admit(&self) -> Option<OwnedSemaphorePermit> {
        let at_once = self.requests_in_flight();
        if !self.0.state.lock().limit.admits(at_once) {
            return None;
        }
        Arc::clone(&self.0.admission).try_acquire_owned().ok()
    }

    /// Returns the number of client requests that are running.
    pub fn requests_in_flight(&self) -> usize {
        self.0.most - self.0.admission.available_permits()
    }

    /// Notes that a client's request succeeded, with its latency.
    pub fn answered(&self, took: Duration, now: Instant) {
        let mut state = self.0.state.lock();
        state.window.add(took);
        let is_followed = state.limit.answered(took, now);
        if state.turn(now) || is_followed {
            self.0.metrics.set(&state);
        }
    }

    /// Returns the share of its allowance that this kind of background work may use now: above 0, and at most 1. Called
    /// whenever such work is about to use its allowance.
    pub fn share(&self, class: BackgroundClass) -> f64 {
        let now = self.0.clock.now();
        let mut state = self.0.state.lock();
        let begins = state.note_background(class);
        if state.turn(now) || begins {
            self.0.metrics.set(&state);
        }
        state.shares.of(class)
    }

    /// Waits for as long as a kind of work owes to its rate limit. That is no rest, after which it would begin small.
    pub async fn pause(&self, class: BackgroundClass, owed: Duration) {
        sleep(owed).await; // paced: the rate of background work
        self.0.state.lock().shares.go_on(class);
    }
}

/// The measurements and decisions, without I/O.
struct State {
    opened: Instant,
    window: Latencies,
    beside_background: bool,
    usual: Usual,
    limit: ConcurrencyLimit,
    shares: Shares,
}

impl State {
    fn new(bounds: Bounds, now: Instant) -> Self {
        Self {
            opened: now,
            window: Latencies::new(),
            beside_background: false,
            usual: Usual::default(),
            limit: ConcurrencyLimit::new(bounds, now),
            shares: Shares::new(),
        }
    }

    /// Notes that background work runs in this window. Work that has given way entirely is not what slows requests:
    /// if it counted, a scan of days would keep the best latency of the night as the usual one, and never speed up.
    ///
    /// Returns whether the work begins after a rest, which changes its share.
    fn note_background(&mut self, class: BackgroundClass) -> bool {
        let begins = self.shares.begin(class);
        self.beside_background |= self.shares.can_give_way(class);
        begins
    }

    /// Ends the window if it is old enough, and evaluates it. Returns whether it ended.
    fn turn(&mut self, now: Instant) -> bool {
        let age = now.saturating_duration_since(self.opened);
        let is_enough = self.window.count() >= ENOUGH;
        if age < WINDOW || (!is_enough && age < TOO_OLD) {
            return false;
        }
        if is_enough {
            let p99 = self.window.p99();
            let ratio = self.usual.compare(p99, self.beside_background);
            self.shares.follow(ratio);
        } else {
            // With so few clients' requests there is nobody to give way to.
            self.shares = Shares::new();
        }
        self.opened = now;
        self.window = Latencies::new();
        self.beside_background = false;
        true
    }
}

#[cfg(test)]
mod tests {
    use annulus_replica::clock::SystemClock;

    use super::*;

    const BOUNDS: Bounds = Bounds {
        lowest: 8,
        highest: 4096,
    };

    /// Passes some seconds of requests that each take this long.
    fn seconds(state: &mut State, now: &mut Instant, count: u32, took: Duration) {
        for _ in 0..count {
            for _ in 0..200 {
                state.window.add(took);
            }
            *now += WINDOW;
            assert!(state.turn(*now));
        }
    }

    #[test]
    fn background_work_gives_way_when_clients_get_slower_and_comes_back() {
        let mut now = Instant::now();
        let mut state = State::new(BOUNDS, now);
        seconds(&mut state, &mut now, 10, Duration::from_millis(5));
        assert!(state.shares.of(BackgroundClass::Scrub) >= 1.0);
        state.beside_background = true;
        seconds(&mut state, &mut now, 5, Duration::from_millis(10));
        assert!(state.shares.of(BackgroundClass::Hints) < 0.1);
        seconds(&mut state, &mut now, 10, Duration::from_millis(5));
        assert!(state.shares.of(BackgroundClass::Hints) >= 1.0);
    }

    /// Returns the mean share of a scan that never ends, over ten minutes. `p99_ms` gives the latency for a share.
    fn share_of_a_scan(state: &mut State, now: &mut Instant, p99_ms: fn(f64) -> f64) -> f64 {
        let shares = (0..600).map(|_| {
            state.note_background(BackgroundClass::Scrub);
            let share = state.shares.of(BackgroundClass::Scrub);
            seconds(state, now, 1, Duration::from_secs_f64(p99_ms(share) / 1e3));
            share
        });
        shares.sum::<f64>() / 600.0
    }

    #[test]
    fn work_that_never_ends_gives_way_for_long_only_if_that_helps() {
        let share_after_a_while = |p99_ms| {
            let mut now = Instant::now();
            let mut state = State::new(BOUNDS, now);
            seconds(&mut state, &mut now, 10, Duration::from_millis(3));
            share_of_a_scan(&mut state, &mut now, p99_ms);
            share_of_a_scan(&mut state, &mut now, p99_ms)
        };
        assert!(
            share_after_a_while(|_| 5.0) > 0.9,
            "the clients have changed"
        );
        assert!(
            share_after_a_while(|share| 3.0 + 6.0 * share) < 0.2,
            "the scan slows them"
        );
    }

    #[test]
    fn work_that_begins_beside_clients_begins_small_and_grows_while_they_do_not_notice() {
        let (mut now, usual) = (Instant::now(), Duration::from_millis(5));
        let mut state = State::new(BOUNDS, now);
        let share_after = |state: &mut State, now: &mut Instant, count| {
            seconds(state, now, count, usual);
            state.note_background(BackgroundClass::Stream);
            state.shares.of(BackgroundClass::Stream)
        };
        assert!(share_after(&mut state, &mut now, 0) >= 1.0, "no clients");
        assert!(share_after(&mut state, &mut now, 3) >= 1.0, "only a pause");
        assert!(share_after(&mut state, &mut now, 60) <= 0.1);
        let grown = [1; 10].map(|count| share_after(&mut state, &mut now, count));
        assert!(grown[0] < 0.3 && grown[9] >= 1.0, "{grown:?}");

        seconds(&mut state, &mut now, 60, usual);
        now += TOO_OLD;
        assert!(state.turn(now));
        assert!(share_after(&mut state, &mut now, 0) >= 1.0, "clients left");
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_waits_for_its_own_rate_has_not_rested() {
        let overload = Overload::new(BOUNDS, Arc::new(SystemClock), &mut Registry::default());
        let mut now = SystemClock.now();
        let mut minute = || seconds(&mut overload.0.state.lock(), &mut now, 60, WINDOW / 200);
        minute();
        assert!(overload.share(BackgroundClass::Scrub) <= 0.1);
        assert!(overload.share(BackgroundClass::Hints) >= 1.0);
        minute();
        overload.pause(BackgroundClass::Scrub, 60 * WINDOW).await;
        assert!(overload.share(BackgroundClass::Scrub) >= 1.0);
    }

    #[test]
    fn a_window_of_few_requests_goes_on_and_then_says_nothing() {
        let mut now = Instant::now();
        let mut state = State::new(BOUNDS, now);
        seconds(&mut state, &mut now, 3, Duration::from_millis(1));
        state.window.add(Duration::from_secs(20));
        now += WINDOW * 2;
        assert!(!state.turn(now));
        now += TOO_OLD;
        assert!(state.turn(now));
        assert!(state.shares.of(BackgroundClass::Scrub) >= 1.0);
    }

    #[test]
    fn when_clients_are_gone_nothing_gives_way() {
        let mut now = Instant::now();
        let mut state = State::new(BOUNDS, now);
        seconds(&mut state, &mut now, 10, Duration::from_millis(5));
        state.beside_background = true;
        seconds(&mut state, &mut now, 5, Duration::from_millis(50));
        assert!(state.shares.of(BackgroundClass::Stream) < 0.1);
        now += TOO_OLD;
        assert!(state.turn(now));
        assert!(state.shares.of(BackgroundClass::Stream) >= 1.0);
    }
}

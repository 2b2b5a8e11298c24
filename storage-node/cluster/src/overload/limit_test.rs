use std::collections::VecDeque;

use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::super::usual::Usual;
use super::*;

const BOUNDS: Bounds = Bounds {
    lowest: 128,
    highest: 4096,
};

const MS: Duration = Duration::from_millis(1);

/// Passes windows of requests to the limit. `took` returns the latency for the number of a request.
fn windows(limit: &mut ConcurrencyLimit, count: u32, took: impl Fn(u32) -> Duration) {
    for _ in 0..count {
        let end = limit.opened + WINDOW;
        for number in 0..ENOUGH {
            let has_ended = limit.answered(took(number), end);
            assert_eq!(has_ended, number + 1 == ENOUGH);
        }
    }
}

/// Does the same as `windows`, and in each window one more request is refused.
fn full_windows(limit: &mut ConcurrencyLimit, count: u32, took: impl Fn(u32) -> Duration) {
    for _ in 0..count {
        assert!(!limit.admits(limit.get()));
        windows(limit, 1, &took);
    }
}

#[test]
fn where_most_wait_for_another_node_there_is_no_line() {
    let mut limit = ConcurrencyLimit::new(BOUNDS, Instant::now());
    let most_wait = |number: u32| {
        if number.is_multiple_of(5) {
            MS
        } else {
            1000 * MS
        }
    };
    full_windows(&mut limit, 5, most_wait);
    assert_eq!(limit.get(), BOUNDS.highest);
}

#[test]
fn what_takes_longer_from_now_on_is_let_in_again_within_seconds() {
    let mut limit = ConcurrencyLimit::new(BOUNDS, Instant::now());
    full_windows(&mut limit, 5, |_| 2 * MS);
    full_windows(&mut limit, 1, |_| 500 * MS);
    assert!(limit.get() < 1000, "for all that is known it is a line");
    full_windows(&mut limit, 12, |_| 500 * MS);
    assert_eq!(limit.get(), BOUNDS.highest);
}

#[test]
fn when_the_rush_is_over_the_usual_limit_is_back() {
    let mut limit = ConcurrencyLimit::new(BOUNDS, Instant::now());
    full_windows(&mut limit, 1, |_| MS);
    full_windows(&mut limit, 2, |_| 400 * MS);
    assert_eq!(limit.get(), BOUNDS.lowest);
    windows(&mut limit, 8, |_| MS);
    assert_eq!(limit.get(), 1024);
}

#[test]
fn a_line_that_lasts_lowers_the_limit_before_that_is_reached() {
    let mut limit = ConcurrencyLimit::new(BOUNDS, Instant::now());
    windows(&mut limit, 1, |_| MS);
    windows(&mut limit, 4, |_| 400 * MS);
    assert_eq!(limit.get(), 1024);
    windows(&mut limit, 1, |_| 400 * MS);
    assert_eq!(limit.get(), BOUNDS.lowest);
}

proptest! {
    #[test]
    fn it_stays_within_its_bounds(seconds in prop::collection::vec((0.0..100.0_f64, 0..10_000_usize), 0..50)) {
        let mut limit = ConcurrencyLimit::new(BOUNDS, Instant::now());
        for (took, at_once) in seconds {
            limit.admits(at_once);
            windows(&mut limit, 1, |_| Duration::from_secs_f64(took));
            prop_assert!((BOUNDS.lowest..=BOUNDS.highest).contains(&limit.get()));
        }
    }
}

/// A rule that limits concurrent requests.
trait Rule {
    fn lets_in(&mut self, at_once: usize) -> bool;
    fn note(&mut self, took: Duration, now: Instant);
}

impl Rule for ConcurrencyLimit {
    fn lets_in(&mut self, at_once: usize) -> bool {
        self.admits(at_once)
    }

    fn note(&mut self, took: Duration, now: Instant) {
        self.answered(took, now);
    }
}

/// The former rule: a gradient of the 99th percentile, compared with a usual value that follows it.
struct Gradient {
    limit: f64,
    usual: Usual,
    opened: Instant,
    window: Latencies,
    most_at_once: usize,
}

impl Rule for Gradient {
    fn lets_in(&mut self, at_once: usize) -> bool {
        self.most_at_once = self.most_at_once.max(at_once + 1);
        (at_once as f64) < self.limit
    }

    fn note(&mut self, took: Duration, now: Instant) {
        self.window.add(took);
        if now < self.opened + Duration::from_secs(1) || self.window.count() < ENOUGH {
            return;
        }
        let ratio = self.usual.compare(self.window.p99(), false);
        let is_used = self.most_at_once as f64 >= self.limit / 2.0;
        if ratio <= 2.0 {
            self.limit += self.limit.sqrt();
        } else if is_used {
            self.limit *= 1.0 - 0.3 * (1.0 - (2.0 / ratio).max(0.5));
        }
        self.limit = self.limit.clamp(256.0, 4096.0);
        self.opened = now;
        self.window = Latencies::new();
        self.most_at_once = 0;
    }
}

/// Requests per second that the simulated server answers if it refuses none.
const CAPACITY: f64 = 4000.0;

/// Number of times that each request needs the processor. It waits in the queue each time.
const TURNS: u32 = 3;

/// Cost of refusing a request, relative to the cost of answering one.
const REFUSAL: f64 = 0.25;

/// Length of a run, and the time from which it is evaluated, in seconds.
const LASTS: f64 = 12.0;
const JUDGED_AFTER: f64 = 2.0;

/// A request in the queue.
struct Waiting {
    arrived: f64,
    let_in: f64,
    turns: u32,
}

/// The results of a run, as its clients saw them.
#[derive(Debug)]
struct Seen {
    answered_per_second: f64,
    median: Duration,
    p99: Duration,
    refused: u32,
}

/// Simulates an open loop of requests at `load` times the capacity, against a server with one processor whose speed
/// varies by a quarter. It stalls for 200 ms at `stalls_at`, in seconds.
fn run(mut rule: impl Rule, load: f64, mut stalls_at: Option<f64>) -> Seen {
    let mut random = StdRng::seed_from_u64(1);
    let mut around_one = move || -(1.0 - random.random::<f64>()).ln();
    let (began, mut now, mut next) = (Instant::now(), 0.0_f64, 0.0_f64);
    let (mut line, mut at_once) = (VecDeque::new(), 0);
    let (mut took, mut refused) = (Vec::new(), 0);
    while now < LASTS {
        while next <= now {
            line.push_back(Waiting {
                arrived: next,
                let_in: next,
                turns: 0,
            });
            next += around_one() / (load * CAPACITY);
        }
        if stalls_at.take_if(|at| now > *at).is_some() {
            now += 0.2;
            continue;
        }
        let Some(mut request) = line.pop_front() else {
            now = next;
            continue;
        };
        if request.turns == 0 {
            if !rule.lets_in(at_once) {
                refused += 1;
                now += REFUSAL / CAPACITY;
                continue;
            }
            at_once += 1;
            request.let_in = now;
        }
        let speed = 1.0 + 0.25 * (3.0 * now).sin();
        now += around_one() / (CAPACITY * f64::from(TURNS) * speed);
        request.turns += 1;
        if request.turns < TURNS {
            line.push_back(request);
            continue;
        }
        at_once -= 1;
        let since = |then: f64| Duration::from_secs_f64(now - then);
        rule.note(since(request.let_in), began + Duration::from_secs_f64(now));
        if now > JUDGED_AFTER {
            took.push(since(request.arrived));
        }
    }
    took.sort_unstable();
    Seen {
        answered_per_second: took.len() as f64 / (now - JUDGED_AFTER),
        median: took[took.len() / 2],
        p99: took[took.len() - took.len() / 100 - 1],
        refused,
    }
}

fn with_this_rule(load: f64, stalls_at: Option<f64>) -> Seen {
    let rule = ConcurrencyLimit::new(BOUNDS, Instant::now());
    run(rule, load, stalls_at)
}

#[test]
fn below_saturation_all_are_answered_soon() {
    for load in [0.5, 0.8] {
        let seen = with_this_rule(load, None);
        assert!(seen.refused == 0 && seen.p99 < 150 * MS, "{load}: {seen:?}");
    }
}

#[test]
fn the_line_after_a_stall_is_worked_off_without_a_refusal() {
    for load in [0.5, 0.7] {
        for at in (0..30).map(|step| 6.0 + 0.07 * f64::from(step)) {
            let seen = with_this_rule(load, Some(at));
            let is_well = seen.refused == 0 && seen.p99 < 400 * MS;
            assert!(is_well, "load {load}, stall at {at} s: {seen:?}");
        }
    }
}

#[test]
fn beyond_saturation_as_many_are_answered_as_can_be_and_soon() {
    for load in [1.25, 2.0] {
        let seen = with_this_rule(load, None);
        let possible = CAPACITY * (1.0 - load * REFUSAL) / (1.0 - REFUSAL);
        assert!(
            seen.answered_per_second > 0.9 * possible,
            "{load}: {seen:?}"
        );
        assert!(seen.p99 < 500 * MS, "{load}: {seen:?}");
    }
}

/// With the former rule, a latency that stayed high became usual, and the limit followed too late.
#[test]
fn the_rule_before_this_one_let_a_line_of_a_second_build_up() {
    let now = Instant::now();
    let rule = Gradient {
        limit: 4096.0,
        usual: Usual::default(),
        opened: now,
        window: Latencies::new(),
        most_at_once: 0,
    };
    let seen = run(rule, 1.25, None);
    assert!(seen.median > 500 * MS, "{seen:?}");
}

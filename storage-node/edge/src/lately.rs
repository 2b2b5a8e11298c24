//! Statistics of client requests in the last ten minutes: few figures that show when a problem began.
//!
//! Memory use is bounded: a hundred counters, and 120 rows.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annulus_replica::clock::Clock;
use annulus_replica::latencies::Latencies;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::sleep;

use super::Operation;

/// Time span that one row of statistics covers.
pub const ROW_TIME: Duration = Duration::from_secs(5);

/// Number of rows that are kept: ten minutes.
const ROWS: usize = 120;

/// Outcomes that do not count as failures, or are the client's fault. The alert on failed requests ignores the same
/// ones.
const NO_FAILURES: [&str; 8] = [
    "ok",
    "not_found",
    "conflict",
    "invalid_argument",
    "too_large",
    "elsewhere",
    "unauthenticated",
    "permission_denied",
];

/// Whether a request failed through no fault of the client.
pub(super) fn has_failed(outcome: &str) -> bool {
    !NO_FAILURES.contains(&outcome)
}

/// Statistics of client requests in one time span.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Row {
    /// End of the time span, in milliseconds since 1970.
    at_ms: u64,
    requests: u64,
    /// Number of requests that failed through no fault of the client.
    failed: u64,
    /// 99th percentile of the duration in milliseconds; absent if there were no requests. Listings are not included,
    /// because their duration depends on how much there is to read.
    #[serde(skip_serializing_if = "Option::is_none")]
    p99_ms: Option<f64>,
}

/// Statistics of client requests in the last ten minutes. Cheap to clone; all clones share the same data.
#[derive(Debug, Clone)]
pub struct Lately(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    requests: AtomicU64,
    failed: AtomicU64,
    times: Mutex<Latencies>,
    /// Finished rows, the latest last.
    rows: Mutex<VecDeque<Row>>,
}

impl Default for Lately {
    fn default() -> Self {
        Self(Arc::new(Inner {
            requests: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            times: Mutex::new(Latencies::new()),
            rows: Mutex::default(),
        }))
    }
}

impl Lately {
    /// Counts a request that was answered.
    pub(super) fn count(&self, operation: Operation, outcome: &str, took: Duration) {
        self.0.requests.fetch_add(1, Ordering::Relaxed);
        if has_failed(outcome) {
            self.0.failed.fetch_add(1, Ordering::Relaxed);
        }
        if operation != Operation::List {
            self.0.times.lock().add(took);
        }
    }

    /// Counts a request that was refused as `overloaded`.
    pub fn count_refused(&self) {
        self.0.requests.fetch_add(1, Ordering::Relaxed);
        self.0.failed.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the finished rows, the latest last.
    pub fn rows(&self) -> Vec<Row> {
        self.0.rows.lock().iter().cloned().collect()
    }

    /// Finishes a row every five seconds, until the future is dropped.
    pub async fn follow(self, clock: Arc<dyn Clock>) {
        loop {
            sleep(ROW_TIME).await;
            self.end_row(clock.wall_ms());
        }
    }

    fn end_row(&self, at_ms: u64) {
        let taken = |count: &AtomicU64| count.swap(0, Ordering::Relaxed);
        let times = std::mem::replace(&mut *self.0.times.lock(), Latencies::new());
        let row = Row {
            at_ms,
            requests: taken(&self.0.requests),
            failed: taken(&self.0.failed),
            p99_ms: (times.count() > 0).then(|| times.p99().as_micros() as f64 / 1000.0),
        };
        let mut rows = self.0.rows.lock();
        if rows.len() == ROWS {
            rows.pop_front();
        }
        rows.push_back(row);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_has_what_came_since_the_last_and_the_oldest_go() {
        let lately = Lately::default();
        let answered = |operation, outcome, ms| {
            lately.count(operation, outcome, Duration::from_millis(ms));
        };
        (0..99).for_each(|_| answered(Operation::Get, "ok", 1));
        answered(Operation::Put, "timeout", 2_000);
        answered(Operation::List, "ok", 9_000);
        answered(Operation::Get, "not_found", 1);
        lately.count_refused();
        lately.end_row(5);
        lately.end_row(10);
        let rows = lately.rows();
        assert_eq!((rows[0].requests, rows[0].failed), (103, 2));
        assert!(rows[0].p99_ms.unwrap() < 1.3, "{rows:?}");
        assert_eq!((rows[1].requests, rows[1].p99_ms), (0, None));
        (0..ROWS).for_each(|_| lately.end_row(20));
        assert_eq!((lately.rows().len(), lately.rows()[0].at_ms), (ROWS, 20));
    }
}

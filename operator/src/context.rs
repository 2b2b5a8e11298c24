//! Context of the reconcile loop: clients, caches, timers. Time and randomness come from here only.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kube::runtime::events::Recorder;
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Client};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::cluster_controller::{Admitted, NodeDefaults, Safe, TokenKeys, Zones};
use crate::crd::KVCluster;
use crate::metrics::Metrics;
use crate::objects::Namespaced;
use crate::watches::Cache;

const FIRST_DELAY: Duration = Duration::from_secs(1);
const LONGEST_DELAY: Duration = Duration::from_secs(60);
/// Shortest time between two writes of the figures of a cluster and its nodes.
const FIGURES_EVERY: SignedDuration = SignedDuration::from_secs(60);
/// Shortest time between the starts of two runs for a cluster. All changes in the meantime are handled in one run.
/// While vnodes move, each run may make an epoch, which every node writes to its disk and which makes some requests be
/// retried, so the stage changes of many moves are to go together.
const RUNS_APART: Duration = Duration::from_millis(500);
/// Shortest time by which a clock must have been set forward to be noticed.
const CLOCK_STEP: Duration = Duration::from_secs(10);

/// Everything that a run of the reconcile loop uses.
pub(crate) struct Context<N> {
    /// Client of the API server.
    pub(crate) client: Client,
    /// Cache of the objects that the watches have seen.
    pub(crate) cache: Cache,
    /// Client of the nodes.
    pub(crate) nodes: N,
    /// Publishes events.
    pub(crate) recorder: Recorder,
    /// Defaults for nodes whose cluster does not specify them.
    pub(crate) defaults: NodeDefaults,
    /// Metrics.
    pub(crate) metrics: Arc<Metrics>,
    /// Delays of runs after failures.
    pub(crate) backoff: Backoff,
    /// Time since when each cluster has been watched without a break.
    pub(crate) watching: Watching,
    /// Time at which each cluster's figures were written last.
    pub(crate) figures: Figures,
    /// Start of each cluster's last run.
    pub(crate) turns: Turns,
    /// Objects that admission has changed when they were applied.
    pub(crate) admitted: Admitted,
    /// Cache of the zones of machines.
    pub(crate) zones: Zones,
    /// Cache of the keys that the tokens of ServiceAccounts are signed by.
    pub(crate) token_keys: TokenKeys,
    /// Store of the certificate authorities.
    pub(crate) safe: Safe,
    /// Returns the current time.
    pub(crate) now: fn() -> Timestamp,
    /// Returns how much time has passed since some moment, on a clock that nobody can set.
    pub(crate) passed: fn() -> Duration,
    /// Returns random bytes, fit for secrets.
    pub(crate) random: fn() -> [u8; 32],
}

impl<N> Context<N> {
    /// Returns the API for one kind of objects in a namespace.
    pub(crate) fn api<K: Namespaced>(&self, namespace: &str) -> Api<K> {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// Returns the earliest time that waits may count from: see [`Watching::waits_count_from`].
    pub(crate) fn waits_count_from(&self) -> Timestamp {
        self.watching
            .waits_count_from((self.now)(), (self.passed)())
    }

    /// Deletes everything that was remembered about a cluster that is gone.
    pub(crate) fn forget(&self, name: &str, namespace: &str) {
        self.metrics.forget(name, namespace);
        let cluster = ObjectRef::new(name).within(namespace);
        self.backoff.succeeded(&cluster);
        self.watching.interrupted(&cluster);
        self.admitted.forget(&cluster);
        self.figures.0.lock().remove(&cluster);
        self.turns.0.lock().remove(&cluster);
    }
}

/// Time at which the figures of each cluster and its nodes were written last. Figures such as the size of data change
/// all the time, and nobody waits for them. This is lost with the process: then they are written once more.
#[derive(Clone, Default)]
pub(crate) struct Figures(Arc<Mutex<HashMap<ObjectRef<KVCluster>, Timestamp>>>);

impl Figures {
    /// Whether the figures may be written now. If so, the next write has to wait.
    pub(crate) fn are_due(&self, cluster: &ObjectRef<KVCluster>, now: Timestamp) -> bool {
        let mut written = self.0.lock();
        let last = written.get(cluster);
        // After a clock was set back, the last time may be in the future, which must not delay the write.
        let due = last.is_none_or(|last| now.duration_since(*last).abs() >= FIGURES_EVERY);
        if due {
            written.insert(cluster.clone(), now);
        }
        due
    }
}

/// Start of the last run of each cluster. Runs are spaced by a fixed time and not delayed until changes stop, because
/// in a large cluster something always changes.
#[derive(Default)]
pub(crate) struct Turns(Mutex<HashMap<ObjectRef<KVCluster>, Instant>>);

impl Turns {
    /// Returns when the next run may begin, and reserves that time for it.
    pub(crate) fn next(&self, cluster: &ObjectRef<KVCluster>, now: Instant) -> Instant {
        let mut begun = self.0.lock();
        let last = begun.get(cluster);
        let next = last.map_or(now, |last| now.max(*last + RUNS_APART));
        begun.insert(cluster.clone(), next);
        next
    }
}

/// Time since when each cluster has been watched without a break. It is lost with the process on purpose: an operator
/// that has just started has not seen what happened before.
#[derive(Clone, Default)]
pub(crate) struct Watching(Arc<Mutex<Watched>>);

#[derive(Default)]
struct Watched {
    since: HashMap<ObjectRef<KVCluster>, Timestamp>,
    /// The time at the last look, and how much time had passed by then.
    looked: Option<(Timestamp, Duration)>,
    /// The time that the clock showed after it was set forward.
    set_forward: Option<Timestamp>,
}

impl Watching {
    /// Returns the time since when the cluster has been watched. That is `now` if it was not watched before, or if the
    /// clock was set in the meantime. `passed` comes from a clock that nobody can set.
    pub(crate) fn since(
        &self,
        cluster: &ObjectRef<KVCluster>,
        now: Timestamp,
        passed: Duration,
    ) -> Timestamp {
        let mut watched = self.0.lock();
        watched.compare(now, passed);
        let since = watched.since.entry(cluster.clone()).or_insert(now);
        *since = now.min(*since);
        *since
    }

    /// Returns the earliest time that waits may count from: what the clock showed after it was set forward, also just
    /// now. Times that were recorded before that seem to be longer ago than they are.
    pub(crate) fn waits_count_from(&self, now: Timestamp, passed: Duration) -> Timestamp {
        let mut watched = self.0.lock();
        watched.compare(now, passed);
        watched.set_forward.unwrap_or(Timestamp::MIN)
    }

    /// Notes that the cluster could not be observed, which ends its time of unbroken watching.
    pub(crate) fn interrupted(&self, cluster: &ObjectRef<KVCluster>) {
        self.0.lock().since.remove(cluster);
    }
}

impl Watched {
    /// Detects that the clock was set forward since the last look, which ends the watch of all clusters.
    fn compare(&mut self, now: Timestamp, passed: Duration) {
        // Concurrent runs may arrive here in another order than they have read the clock.
        let ahead = self.set_forward.map(|time| time.duration_since(now));
        if ahead.is_some_and(|ahead| ahead.is_positive() && ahead.unsigned_abs() > CLOCK_STEP) {
            self.set_forward = None; // it was set back again
        }
        let Some((looked, before)) = self.looked.replace((now, passed)) else {
            return;
        };
        let shown = Duration::try_from(now.duration_since(looked)).unwrap_or_default();
        if shown > passed.saturating_sub(before) + CLOCK_STEP {
            self.since.clear();
            self.set_forward = Some(now);
        }
    }
}

/// Exponential backoff after failed runs, per cluster.
#[derive(Default)]
pub(crate) struct Backoff {
    failures: Mutex<HashMap<ObjectRef<KVCluster>, u32>>,
}

impl Backoff {
    /// Notes a failure, and returns the delay before the next try.
    pub(crate) fn failed(&self, cluster: &ObjectRef<KVCluster>) -> Duration {
        let mut failures = self.failures.lock();
        let count = failures.entry(cluster.clone()).or_insert(0);
        let delay = FIRST_DELAY
            .saturating_mul(2_u32.saturating_pow(*count))
            .min(LONGEST_DELAY);
        *count = count.saturating_add(1);
        delay
    }

    /// Resets the delay of a cluster.
    pub(crate) fn succeeded(&self, cluster: &ObjectRef<KVCluster>) {
        self.failures.lock().remove(cluster);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_written_once_a_minute() {
        let (figures, cluster) = (Figures::default(), ObjectRef::new("c").within("n"));
        let at = |seconds| Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds);
        let due = [0, 15, 59, 60, 119, 130].map(|now| figures.are_due(&cluster, at(now)));
        assert_eq!(due, [true, false, false, true, false, true]);
    }

    #[test]
    fn a_clock_that_was_set_forward_ends_the_watch() {
        let (watching, cluster) = (Watching::default(), ObjectRef::new("c").within("n"));
        let at = |seconds| Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds);
        let since = |shown, passed| {
            let (now, passed) = (at(shown), Duration::from_secs(passed));
            let from = watching.waits_count_from(now, passed);
            let set_forward = (from > Timestamp::MIN).then_some(from);
            (watching.since(&cluster, now, passed), set_forward)
        };
        assert_eq!(since(0, 0), (at(0), None));
        assert_eq!(since(900, 900), (at(0), None));
        assert_eq!(since(4501, 901), (at(4501), Some(at(4501))));
        assert_eq!(since(4561, 961), (at(4501), Some(at(4501))));
        assert_eq!(since(4500, 900).1, Some(at(4501)), "an overtaken run");
        assert_eq!(since(962, 962), (at(962), None), "it was set back");
    }

    #[test]
    fn a_cluster_of_which_something_always_changes_is_looked_at_all_the_same() {
        let (turns, cluster) = (Turns::default(), ObjectRef::new("c").within("n"));
        let start = Instant::now();
        let mut runs = Vec::new();
        let mut now = start;
        // Simulates a cluster in which each run is followed by a change at once.
        while now < start + Duration::from_secs(2) {
            now = turns.next(&cluster, now);
            runs.push((now - start).as_millis());
            now += Duration::from_millis(10);
        }
        assert_eq!(runs, [0, 500, 1000, 1500, 2000]);
        let later = now + Duration::from_secs(9);
        assert_eq!(turns.next(&cluster, later), later, "at once");
    }

    #[test]
    fn delays_double_up_to_a_minute_and_start_anew_after_a_success() {
        let (backoff, cluster) = (Backoff::default(), ObjectRef::new("c").within("n"));
        let delays: Vec<u64> = (0..8).map(|_| backoff.failed(&cluster).as_secs()).collect();
        assert_eq!(delays, [1, 2, 4, 8, 16, 32, 60, 60]);
        backoff.succeeded(&cluster);
        assert_eq!(backoff.failed(&cluster), FIRST_DELAY);
    }
}

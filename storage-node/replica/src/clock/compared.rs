//! The node's clock, compared with the other nodes' clocks.
//!
//! Its [`Clock::wall_ms`] gives the time of most nodes: if this node's own clock is known to be wrong, it is
//! corrected. So this node hides expired values, and accepts states from other nodes, as all nodes in the ring do.
//! Timestamps of new writes are a different matter: see [`Clock::trusted_ms`].

use std::fmt;
use std::sync::Arc;

use crate::metrics::report_gauge;
use annulus_ring::NodeId;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::comparison::Comparison;
use super::{Clock, ClockDoubt, ClockStanding};

/// The node's clock, compared with the other nodes' clocks. Cheap to clone; all clones share their data.
#[derive(Debug, Clone)]
pub struct ComparedClock(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    own: Arc<dyn Clock>,
    began: Instant,
    comparison: Mutex<Comparison>,
    begins_to_disagree: Notify,
}

impl ComparedClock {
    /// Creates a clock that was not compared with others yet.
    pub fn new(own: Arc<dyn Clock>) -> Self {
        Self(Arc::new(Inner {
            began: own.now(),
            own,
            comparison: Mutex::default(),
            begins_to_disagree: Notify::new(),
        }))
    }

    /// Returns the uncorrected time of the node's own wall clock, which is what other nodes are told.
    pub fn shown_ms(&self) -> u64 {
        self.look().0 // a node that is asked notices, too, that its clock was set
    }

    /// Sets the other nodes of the ring, in the order in which they should be asked first.
    pub fn set_others(&self, others: Vec<NodeId>) {
        self.0.comparison.lock().set_others(others);
    }

    /// Records an answer that arrived now, to a question sent at `asked`: the node's wall clock shows `said_ms`; 0:
    /// it does not say.
    pub fn hear(&self, node: NodeId, said_ms: u64, asked: Instant) {
        let began = self.0.began;
        let [asked, answered] =
            [asked, self.0.own.now()].map(|at| at.saturating_duration_since(began));
        let mut comparison = self.0.comparison.lock();
        comparison.hear(node, said_ms, (asked, answered));
    }

    /// Returns whether enough other nodes were heard since this node started.
    pub fn has_heard_enough(&self) -> bool {
        self.0.comparison.lock().has_heard_enough()
    }

    /// Returns whether this node's clock disagrees with the others' last answers.
    pub fn disagrees(&self) -> bool {
        self.doubt().is_some_and(ClockDoubt::rests_on_answers)
    }

    /// Waits until any reading of the clock finds that it has begun to disagree. Only one task may wait.
    pub async fn begins_to_disagree(&self) {
        self.0.begins_to_disagree.notified().await;
    }

    /// Returns the nodes to ask for the time next. While the clock disagrees, these are the ones that were heard: their
    /// clocks may have been set together with this one.
    pub fn next_to_ask(&self) -> Vec<NodeId> {
        let mut comparison = self.0.comparison.lock();
        self.look_at(&mut comparison);
        if comparison.disagreed {
            return comparison.heard();
        }
        comparison.next_to_ask()
    }

    /// Returns the result of comparing this node's clock with the others.
    pub fn standing(&self) -> ClockStanding {
        self.look().1
    }

    /// Registers the clock's metrics, and returns it as the `Clock` that all parts of the node use.
    pub fn registered(&self, registry: &mut Registry) -> Arc<dyn Clock> {
        registry.register_collector(Box::new(self.clone()));
        Arc::new(self.clone())
    }

    /// Returns the time that the node's own wall clock shows, and how it compares with the others.
    fn look(&self) -> (u64, ClockStanding) {
        self.look_at(&mut self.0.comparison.lock())
    }

    /// Does the work of [`Self::look`] for a caller that holds the lock, and notes whether the clock disagrees.
    fn look_at(&self, comparison: &mut Comparison) -> (u64, ClockStanding) {
        let Inner { own, began, .. } = &*self.0;
        // Both clocks are read after the lock is taken, so that no waiting time lies between the two readings.
        let read = || {
            let (shown_ms, now) = (own.wall_ms(), own.now().saturating_duration_since(*began));
            (shown_ms, comparison.standing(shown_ms, now))
        };
        let mut seen = read();
        if seen.1.doubt.is_some() {
            seen = read(); // the thread may have been held up between the two readings
        }
        let disagrees = seen.1.doubt.is_some_and(ClockDoubt::rests_on_answers);
        let disagreed = std::mem::replace(&mut comparison.disagreed, disagrees);
        if disagrees && !disagreed {
            self.0.begins_to_disagree.notify_one();
        }
        seen
    }
}

impl Clock for ComparedClock {
    fn now(&self) -> Instant {
        self.0.own.now()
    }

    fn wall_ms(&self) -> u64 {
        let (shown_ms, standing) = self.look();
        corrected(shown_ms, standing).unwrap_or(shown_ms)
    }

    fn known_ms(&self) -> Result<u64, ClockDoubt> {
        let (shown_ms, standing) = self.look();
        corrected(shown_ms, standing)
    }

    fn trusted_ms(&self) -> Result<u64, ClockDoubt> {
        let (shown_ms, standing) = self.look();
        standing.doubt.map_or(Ok(shown_ms), Err)
    }
}

/// Returns the time of most nodes when the own clock shows `shown_ms`, or why that is not known.
fn corrected(shown_ms: u64, standing: ClockStanding) -> Result<u64, ClockDoubt> {
    match standing.doubt {
        None => Ok(shown_ms),
        Some(ClockDoubt::Wrong { ahead_ms }) => {
            Ok(shown_ms.saturating_add_signed(ahead_ms.saturating_neg()))
        }
        Some(doubt) => Err(doubt),
    }
}

impl Collector for ComparedClock {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let ClockStanding { ahead_ms, doubt } = self.standing();
        let name = "clock_doubtful";
        let help = "1 while this node's clock can't be trusted for timestamps: it originates no writes and drops nothing";
        report_gauge(&mut encoder, name, help, i64::from(doubt.is_some()))?;
        let is_unheard = matches!(doubt, Some(ClockDoubt::Unheard { .. }));
        let help = "1 while this node has heard too few others since its start to judge its clock";
        report_gauge(&mut encoder, "clock_unheard", help, i64::from(is_unheard))?;
        let help = "How far this node's clock is ahead of the median of the ring; negative: behind";
        #[expect(clippy::cast_precision_loss, reason = "exact for 285,000 years")]
        let gauge = ConstGauge::new(ahead_ms as f64 / 1_000.0);
        let unit = Some(&Unit::Seconds);
        let metric = encoder.encode_descriptor("clock_ahead", help, unit, gauge.metric_type())?;
        gauge.encode(metric)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::FutureExt as _;
    use uuid::Uuid;

    use super::*;

    /// A wall clock that shows the first number. The second is by how much its next reading is out of date.
    #[derive(Debug)]
    struct SetClock(AtomicU64, AtomicU64);

    impl Clock for SetClock {
        fn now(&self) -> Instant {
            Instant::now()
        }

        fn wall_ms(&self) -> u64 {
            self.0.load(Ordering::Relaxed) - self.1.swap(0, Ordering::Relaxed)
        }
    }

    fn unheard() -> (Arc<SetClock>, ComparedClock, [NodeId; 2]) {
        let own = Arc::new(SetClock(AtomicU64::new(5_000_000), AtomicU64::new(0)));
        let clock = ComparedClock::new(own.clone());
        let others = [1, 2].map(|number| NodeId(Uuid::from_u128(number)));
        clock.set_others(others.to_vec());
        (own, clock, others)
    }

    fn agreeing() -> (Arc<SetClock>, ComparedClock, [NodeId; 2]) {
        let (own, clock, others) = unheard();
        for other in others {
            clock.hear(other, 5_000_000, clock.now());
        }
        (own, clock, others)
    }

    #[tokio::test(start_paused = true)]
    async fn a_thread_that_is_held_up_while_it_reads_the_clocks_raises_no_doubt() {
        let (own, clock, _) = agreeing();
        own.1.store(900, Ordering::Relaxed);
        assert_eq!(clock.doubt(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn metrics_tell_a_lack_of_answers_from_a_clock_that_disagrees() {
        let (own, clock, others) = unheard();
        let mut registry = Registry::default();
        clock.registered(&mut registry);
        let shows = |line: &str| {
            let mut text = String::new();
            prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
            text.lines().any(|it| it == line)
        };
        assert!(shows("clock_doubtful 1") && shows("clock_unheard 1"));
        own.0.store(5_001_000, Ordering::Relaxed);
        // First one clock stands against the other, then two against one.
        for other in others {
            clock.hear(other, 5_000_000, clock.now());
            assert!(shows("clock_doubtful 1") && shows("clock_unheard 0"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_set_asks_once_for_new_answers() {
        let (own, clock, others) = agreeing();
        let begins = || clock.begins_to_disagree().now_or_never().is_some();
        assert_eq!((clock.next_to_ask(), begins()), (vec![], false));
        own.0.store(5_001_000, Ordering::Relaxed);
        assert_eq!((clock.next_to_ask(), begins()), (others.to_vec(), true));
        assert_eq!((clock.disagrees(), begins()), (true, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_known_to_be_wrong_shows_the_others_time_and_is_no_good_for_stamps() {
        let (own, clock, others) = unheard();
        assert!(clock.doubt().is_some(), "nobody was heard");
        assert!(clock.known_ms().is_err());
        assert_eq!(clock.wall_ms(), 5_000_000);
        for other in others {
            clock.hear(other, 5_000_000, clock.now());
        }
        assert_eq!(clock.doubt(), None);
        own.0.store(8_600_000, Ordering::Relaxed);
        assert!(clock.wall_ms().abs_diff(5_000_000) <= 1);
        assert_eq!(clock.known_ms(), Ok(clock.wall_ms()));
        assert!(clock.trusted_ms().is_err());
        assert_eq!(clock.shown_ms(), 8_600_000);
        own.0.store(5_000_100, Ordering::Relaxed);
        assert_eq!(clock.trusted_ms(), Ok(5_000_100));
        assert_eq!(clock.wall_ms(), 5_000_100);
    }
}

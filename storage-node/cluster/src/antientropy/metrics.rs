//! Metrics of anti-entropy.

use annulus_replica::metrics;
use annulus_replica::metrics::report_gauge;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use super::runner::AntiEntropy;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct ComparisonLabels {
    pub(super) reason: &'static str,
    pub(super) outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct WayLabels {
    pub(super) way: &'static str,
}

metrics! {
    /// Metrics of anti-entropy. Clones share the same values.
    pub struct AntiEntropyMetrics {
        /// Anti-entropy comparisons with other owners that this node started.
        pub(super) comparisons: Family<ComparisonLabels, Counter> as "anti_entropy_comparisons",
        /// Time of one comparison, repairs included.
        pub(super) seconds: Histogram as "anti_entropy_comparison" in Seconds = Histogram::new(exponential_buckets(0.001, 4.0, 11)),
        /// Blocks of Merkle trees read on each side.
        pub(super) blocks: Counter as "anti_entropy_blocks",
        /// Bytes of messages and states of comparisons that this node began.
        pub(super) bytes: Counter as "anti_entropy" in Bytes,
        /// Keys that differed at the first look, most of them written just then.
        pub(super) suspects: Counter as "anti_entropy_suspected_keys",
        /// Keys that differed at the second look, and were moved.
        pub(super) keys: Family<WayLabels, Counter> as "anti_entropy_repaired_keys",
        /// Keys moved that the receiver had by then.
        pub(super) needless: Counter as "anti_entropy_needless_repairs",
        /// Deleted keys in the middle of their removal that were not copied back.
        pub(super) left_to_reaping: Counter as "anti_entropy_left_to_reaping",
        /// Leaves left alone because a record could not be read back.
        pub(super) unreadable_leaves: Counter as "anti_entropy_unreadable_leaves",
    }
}

impl AntiEntropyMetrics {
    /// Returns the number of keys that were repaired, and how many of these repairs changed nothing.
    #[cfg(feature = "simulation")]
    pub fn repaired(&self) -> (u64, u64) {
        let of = |way| self.keys.get_or_create(&WayLabels { way }).get();
        (of("pull") + of("push") + of("both"), self.needless.get())
    }
}

/// Reports how overdue comparisons are. It is read at every scrape.
#[derive(Debug)]
pub struct LagCollector(pub(super) AntiEntropy);

impl Collector for LagCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let lag = self.0.lag();
        let mut report = |name, help, value: f64| report_gauge(&mut encoder, name, help, value);
        let help = "Longest time since a pair of replicas was compared, among the anti-entropy comparisons that this node starts";
        report("anti_entropy_lag_seconds", help, lag.longest.as_secs_f64())?;
        let help = "Upper bound for the time between two comparisons of a pair of replicas";
        report("anti_entropy_bound_seconds", help, lag.bound.as_secs_f64())?;
        let help = "Pairs over the bound";
        report("anti_entropy_overdue_pairs", help, lag.overdue as f64)?;
        report("anti_entropy_pairs", "Pairs of replicas", lag.pairs as f64)
    }
}

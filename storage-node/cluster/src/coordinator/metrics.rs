//! Metrics of the coordinator.

use annulus_replica::metrics;
use annulus_replica::metrics::gauged;
use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::hot_keys::HotKey;

/// Whether the reader waited for a read repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
#[expect(non_camel_case_types, reason = "label values as they are printed")]
pub(super) enum RepairKind {
    /// The reader waited for the repair.
    blocking,
    /// The repair went on after the answer.
    background,
}

/// Labels of read repairs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct RepairLabels {
    pub(super) kind: RepairKind,
}

metrics! {
    /// Metrics of the coordinator. Cheap to clone; all clones share the same values.
    pub struct CoordinatorMetrics {
        /// Reads that found stale replicas and repaired them, by whether the reader waited.
        pub(super) read_repairs: Family<RepairLabels, Counter> as "read_repairs",
        /// Reads in which the replicas' digests differed.
        pub(super) digest_mismatches: Counter as "read_digest_mismatches",
        /// Replica reads sent because another replica was slow.
        pub(super) speculative_reads: Counter as "speculative_reads",
        /// Writes handed to an owner, because this node is none or could not take them.
        pub(super) forwarded_writes: Counter as "forwarded_writes",
        /// Rounds started over because a node acted under another placement.
        pub(super) placement_restarts: Counter as "placement_restarts",
        /// Owners that did not take a replicated write in time; they are stale until repaired.
        pub(super) replica_write_failures: Counter as "replica_write_failures",
        /// Owners for which another node keeps a write that counts as acknowledged.
        pub(super) sloppy_writes: Counter as "sloppy_writes",
        /// Reads that met a deleted key in the middle of its removal, and did not copy it back.
        pub(super) repairs_left_to_reaping: Counter as "read_repairs_left_to_reaping",
        /// Keys that clients requested far more often than others in the last 10 s.
        hot_keys: Gauge as "hot_keys",
        /// Share of the hottest key in all reads, or writes, of the last 10 s; 0: none is hot.
        hottest_key_share: Gauge<f64, AtomicU64> as "hottest_key_share",
    }
}

impl CoordinatorMetrics {
    /// Shows the keys that were hot in the last window; `hot` has the hottest first.
    pub(super) fn show_heat(&self, hot: &[HotKey]) {
        self.hot_keys.set(gauged(hot.len()));
        let share = hot.iter().map(|hot| hot.share).fold(0.0, f64::max);
        self.hottest_key_share.set(share);
    }
}

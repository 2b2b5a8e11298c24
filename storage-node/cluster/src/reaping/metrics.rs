//! Metrics of reaping.

use annulus_replica::metrics;
use annulus_replica::metrics::gauged;
use annulus_replica::replica::Amount;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::tally::{ReapingReport, Reason};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabels {
    reason: &'static str,
}

metrics! {
    /// Metrics of reaping. Clones share the same values.
    pub struct ReapingMetrics {
        /// Tombstones that are still kept, where this node is the first live owner.
        tombstones: Gauge as "tombstones",
        /// Bytes of the tombstones that are still kept.
        tombstone_bytes: Gauge as "tombstone" in Bytes,
        /// Tombstones that are old enough to be removed but are blocked, by reason.
        blocked: Family<ReasonLabels, Gauge> as "tombstones_blocked",
        /// Bytes of the blocked tombstones, by reason.
        blocked_bytes: Family<ReasonLabels, Gauge> as "tombstones_blocked" in Bytes,
        /// Estimated memory of the tombstones that wait between the two phases of their removal.
        pub(super) waiting: Gauge as "tombstones_waiting" in Bytes,
        /// Scans of all partitions for what can be reclaimed.
        passes: Counter as "reaping_passes",
        /// Tombstones that this node has had removed from all owners.
        pub(super) reaped: Counter as "tombstones_reaped",
        /// Keys of deleted keyspaces that were removed from this node's replicas.
        pub(super) forgotten: Counter as "deleted_keyspaces_keys_removed",
        /// Expired values whose bytes were dropped from this node's replicas.
        pub(super) values_dropped: Counter as "expired_values_dropped",
        /// Bytes of the expired values that were dropped.
        pub(super) bytes_dropped: Counter as "expired_values_dropped" in Bytes,
        /// Bytes read in search of what can be reclaimed.
        pub(super) scanned: Counter as "reaping_scanned" in Bytes,
    }
}

impl ReapingMetrics {
    /// Updates the metrics after a pass over this node's data.
    pub(super) fn show(&self, report: &ReapingReport) {
        self.tombstones.set(gauged(report.tombstones.keys));
        self.tombstone_bytes.set(gauged(report.tombstones.bytes));
        let counted = self.passes.get();
        self.passes.inc_by(report.passes.saturating_sub(counted));
        for reason in Reason::ALL {
            let mut sum = Amount::default();
            let blocked = report.blocked.iter();
            blocked
                .filter(|blocked| blocked.blocked.reason == reason)
                .for_each(|blocked| sum.add(blocked.amount));
            let labels = ReasonLabels {
                reason: reason.as_str(),
            };
            self.blocked.get_or_create(&labels).set(gauged(sum.keys));
            self.blocked_bytes
                .get_or_create(&labels)
                .set(gauged(sum.bytes));
        }
    }
}

//! Metrics of hints.

use annulus_replica::metrics;
use annulus_replica::metrics::{gauged, report, report_gauge};
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::backlog::DropReason;
use super::store::Hints;
use crate::placement::PlacementStore;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabels {
    kind: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabels {
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabels {
    outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct TargetLabels {
    target: String,
}

metrics! {
    /// Counters of hints. Clones share the same values.
    pub struct HintMetrics {
        /// Hints stored for owners that were down; sloppy ones were counted for an acknowledgement.
        stored: Family<KindLabels, Counter> as "hints_stored",
        /// Hints that were dropped or never stored; their partitions are marked for repair.
        dropped: Family<ReasonLabels, Counter> as "hints_dropped",
        /// Hints delivered to their targets.
        delivered: Counter as "hints_delivered",
        /// Hints received from other nodes, by outcome.
        received: Family<OutcomeLabels, Counter> as "hints_received",
    }
}

impl HintMetrics {
    pub(super) fn stored(&self, sloppy: bool) {
        let kind = if sloppy { "sloppy" } else { "ordinary" };
        self.stored.get_or_create(&KindLabels { kind }).inc();
    }

    pub(super) fn dropped(&self, reason: DropReason) {
        let reason = reason.into();
        self.dropped.get_or_create(&ReasonLabels { reason }).inc();
    }

    pub(super) fn delivered(&self, count: usize) {
        self.delivered.inc_by(count as u64);
    }

    pub(super) fn received(&self, outcome: &'static str) {
        self.received
            .get_or_create(&OutcomeLabels { outcome })
            .inc();
    }
}

/// Reports the backlog of hints. It is read at every scrape.
#[derive(Debug)]
struct BacklogCollector {
    hints: Hints,
    /// Provides the targets' names.
    placement: PlacementStore,
}

impl Hints {
    /// Registers the metrics of the backlog in a registry.
    pub fn register_backlog(&self, registry: &mut Registry, placement: &PlacementStore) {
        registry.register_collector(Box::new(BacklogCollector {
            hints: self.clone(),
            placement: placement.clone(),
        }));
    }
}

impl Collector for BacklogCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let (hints, bytes, age) = (gauges(), gauges(), gauges());
        let placement = self.placement.current();
        for (target, kept) in self.hints.backlog() {
            let node = placement.as_ref().and_then(|it| it.node_by_id(target));
            let labels = TargetLabels {
                // A node that left the ring has no name any more, so its id is shown.
                target: node.map_or_else(|| target.to_string(), |node| node.name.clone()),
            };
            let age_seconds = self.hints.age_ms(kept.oldest_ms) / 1000;
            hints.get_or_create(&labels).set(gauged(kept.hints));
            bytes.get_or_create(&labels).set(gauged(kept.bytes));
            age.get_or_create(&labels).set(gauged(age_seconds));
        }
        let marks = gauged(self.hints.repairs_needed().len());
        let help = "Hints stored, by target node";
        report(&mut encoder, "hints_pending", help, &hints)?;
        let help = "Bytes of hints on disk";
        report(&mut encoder, "hints_pending_bytes", help, &bytes)?;
        let help = "Age of the oldest hint, to 10 s";
        report(&mut encoder, "hints_oldest_age_seconds", help, &age)?;
        let help = "Partitions at other nodes that lack writes for which there are no hints";
        report_gauge(&mut encoder, "hints_repairs_needed", help, marks)
    }
}

fn gauges() -> Family<TargetLabels, Gauge> {
    Family::default()
}

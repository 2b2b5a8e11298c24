//! Metrics of the placement.

use annulus_replica::metrics;
use annulus_replica::metrics::gauged;
use annulus_ring::Placement;
use prometheus_client::metrics::gauge::Gauge;

metrics! {
    /// Metrics of the placement. Cheap to clone.
    pub(crate) struct RingMetrics {
        /// Epoch of the placement that the node holds; 0 before the first.
        epoch: Gauge as "ring_epoch",
        /// Nodes of that placement.
        nodes: Gauge as "ring_nodes",
    }
}

impl RingMetrics {
    /// Updates the metrics to the placement that the node holds now.
    pub(crate) fn set(&self, placement: &Placement) {
        self.epoch.set(gauged(placement.epoch().0));
        self.nodes.set(gauged(placement.nodes().len()));
    }
}

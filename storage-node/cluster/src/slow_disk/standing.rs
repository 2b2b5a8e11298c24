//! Which nodes' disks are known to be slow, for the rest of this node.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use annulus_replica::disk_meter::DiskReport;
use annulus_replica::metrics::gauged;
use annulus_replica::metrics::report_gauge;
use annulus_ring::NodeId;
use arc_swap::ArcSwap;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

/// Holds which disks are known to be slow. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct DiskStanding(Arc<ArcSwap<Known>>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Known {
    /// The report on this node's own disk.
    pub(super) own: DiskReport,
    /// Other nodes that report their disks as slow.
    pub(super) slow_others: BTreeSet<NodeId>,
}

impl DiskStanding {
    /// Returns the report on this node's own disk.
    pub fn own(&self) -> DiskReport {
        self.0.load().own
    }

    /// Returns whether another node's disk is known to be slow.
    pub fn is_slow(&self, other: NodeId) -> bool {
        self.0.load().slow_others.contains(&other)
    }

    /// Returns the other nodes whose disks are known to be slow.
    #[cfg(feature = "simulation")]
    pub fn slow_others(&self) -> BTreeSet<NodeId> {
        self.0.load().slow_others.clone()
    }

    pub(super) fn set(&self, known: Known) {
        self.0.store(Arc::new(known));
    }

    /// Sets which disks count as slow, for tests and simulations.
    #[cfg(any(test, feature = "simulation"))]
    pub fn assume_slow(&self, own: bool, others: impl IntoIterator<Item = NodeId>) {
        let own = DiskReport {
            is_slow: own,
            ..DiskReport::default()
        };
        let slow_others = others.into_iter().collect();
        self.set(Known { own, slow_others });
    }

    /// Creates a state without slow disks, and registers its metrics.
    pub fn registered(registry: &mut Registry) -> Self {
        let standing = Self::default();
        registry.register_collector(Box::new(standing.clone()));
        standing
    }
}

impl Collector for DiskStanding {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let Known { own, slow_others } = &**self.0.load();
        let help = "1 while this node's disk is slow beside the others'";
        report_gauge(&mut encoder, "disk_slow", help, i64::from(own.is_slow))?;
        let help = "Other nodes whose disks are known to be slow";
        let others = gauged(slow_others.len());
        report_gauge(&mut encoder, "disk_slow_others", help, others)?;
        for (name, help, figure) in [
            (
                "disk_sync_p99",
                "99th percentile of synced log writes in the last minute; absent when there were too few",
                own.pace.sync,
            ),
            (
                "disk_read_p99",
                "99th percentile of disk reads in the last minute; absent when there were too few",
                own.pace.read,
            ),
        ] {
            let Some(figure) = figure else { continue };
            let gauge = ConstGauge::new(figure.as_secs_f64());
            let unit = Some(&Unit::Seconds);
            let metric = encoder.encode_descriptor(name, help, unit, gauge.metric_type())?;
            gauge.encode(metric)?;
        }
        Ok(())
    }
}

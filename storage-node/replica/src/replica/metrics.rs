//! Metrics of the replica and of the storage engine.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use super::error::ReplicaError;
use crate::clock::Clock;
use crate::metrics;
use crate::metrics::gauged;
use crate::metrics::{report, report_gauge};
use crate::storage::Engine;
use crate::storage::free_space::{FreeSpace, Room};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OperationLabels {
    operation: &'static str,
    outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RoomLabels {
    state: &'static str,
}

metrics! {
    /// Metrics of the replica. Cheap to clone.
    pub(super) struct ReplicaMetrics {
        /// Operations on this node's replicas; outcome is ok or the error code.
        operations: Family<OperationLabels, Counter> as "replica_operations",
        /// Time of a synced log write (fsync included).
        pub(super) log_sync_seconds: Histogram as "log_sync" in Seconds = Histogram::new(exponential_buckets(0.00005, 2.0, 16)),
        /// Bytes of keys and records written to the log.
        pub(super) log_bytes: Counter as "log" in Bytes,
        /// Operations in one group commit.
        pub(super) group_operations: Histogram as "log_group_operations" = Histogram::new(exponential_buckets(1.0, 2.0, 11)),
        /// Operations that were queued when the last one was put in.
        pub(super) queued_operations: Gauge as "replica_queued_operations",
        /// Reads that memory alone could not answer.
        pub(super) disk_reads: Counter as "replica_disk_reads",
        /// Records that could not be read back intact.
        pub(super) corrupt_records: Counter as "replica_corrupt_records",
        /// Merges that knew events of this node's own which it had forgotten.
        pub(super) forgotten_events: Counter as "replica_forgotten_events",
        /// Times that this node had answered requests before its disk turned out to be an older copy.
        pub(super) older_disks_served: Counter as "older_disks_served",
    }
}

impl ReplicaMetrics {
    /// Registers all metrics, including those of the engine.
    pub(super) fn register(
        registry: &mut Registry,
        engine: Arc<dyn Engine>,
        free_space: Option<Arc<FreeSpace>>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let metrics = Self::registered(registry);
        registry.register_collector(Box::new(EngineCollector(engine)));
        if let Some(space) = free_space {
            registry.register_collector(Box::new(RoomCollector { space, clock }));
        }
        metrics
    }

    /// Counts one operation with its outcome, and passes its result on.
    pub(super) fn counted<T>(
        &self,
        operation: &'static str,
        result: Result<T, ReplicaError>,
    ) -> Result<T, ReplicaError> {
        let outcome = result
            .as_ref()
            .map_or_else(|error| error.code().as_str(), |_| "ok");
        self.operations
            .get_or_create(&OperationLabels { operation, outcome })
            .inc();
        result
    }
}

/// Reports the free space on the disk at every scrape.
#[derive(Debug)]
struct RoomCollector {
    space: Arc<FreeSpace>,
    clock: Arc<dyn Clock>,
}

impl Collector for RoomCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let now = self.space.room(self.clock.now());
        let rooms = Family::<RoomLabels, Gauge>::default();
        for room in Room::ALL {
            let state = room.as_str();
            let gauge = rooms.get_or_create(&RoomLabels { state });
            gauge.set(i64::from(room == now));
        }
        let help = "1 for the current state of the disk's free space, 0 for the other states";
        report(&mut encoder, "disk_room", help, &rooms)
    }
}

/// Reports the engine's estimates at every scrape.
#[derive(derive_more::Debug)]
#[debug("EngineCollector")]
struct EngineCollector(Arc<dyn Engine>);

impl Collector for EngineCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        let figures = self.0.estimates();
        for (name, help, figure) in [
            ("storage_keys", "Estimated number of keys", figures.keys),
            (
                "storage_data_bytes",
                "Bytes of data, in files and in the log",
                figures.bytes,
            ),
            (
                "storage_cache_bytes",
                "Bytes of data files that keyspaces take that are caches",
                figures.cache_bytes,
            ),
            (
                "storage_memtable_bytes",
                "Bytes of memtables",
                figures.memtable_bytes,
            ),
            (
                "storage_block_cache_bytes",
                "Bytes in the block cache",
                figures.block_cache_bytes,
            ),
            (
                "storage_record_cache_bytes",
                "Bytes in the record cache",
                figures.record_cache_bytes,
            ),
            (
                "storage_compaction_pending_bytes",
                "Bytes that compaction has still to rewrite",
                figures.compaction_pending_bytes,
            ),
            (
                "storage_compactions_running",
                "Compactions that run now",
                figures.compactions_running,
            ),
            (
                "storage_write_stalled",
                "1 while writes are held back for compaction",
                u64::from(figures.write_stalled),
            ),
        ] {
            report_gauge(&mut encoder, name, help, gauged(figure))?;
        }
        let errors = ConstCounter::new(figures.background_errors);
        report(
            &mut encoder,
            "storage_background_errors",
            "Errors of flushes and compactions",
            &errors,
        )
    }
}

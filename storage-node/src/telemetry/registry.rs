//! The registry of all metrics, and their export as text.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use super::disk::DiskCollector;
use super::log_output::LOST_LINES;
use super::process::ProcessCollector;
use super::ring_metrics::RingMetrics;
use annulus_edge::RequestMetrics;

/// Prefix of every metric except those of the process.
const PREFIX: &str = "annulus_node";

/// Media type of the exported text.
pub(crate) const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// All metrics of one node. Cheap to clone.
#[derive(derive_more::Debug, Clone)]
#[debug("Metrics {{ .. }}")]
pub(crate) struct Metrics {
    registry: Arc<Registry>,
    /// Metrics of the process. They have no prefix, because dashboards for all kinds of programs use these names.
    process: Arc<Registry>,
    /// Metrics of client requests.
    pub(crate) requests: RequestMetrics,
    /// Metrics of the placement.
    pub(crate) ring: RingMetrics,
}

impl Metrics {
    /// Creates an empty registry, in which the other parts register their metrics.
    pub(crate) fn registry() -> Registry {
        Registry::with_prefix(PREFIX)
    }

    /// Adds the metrics of client requests, the placement, the disk and the release, and closes the registry. The
    /// metrics of the process are in a registry of their own.
    pub(crate) fn complete(mut registry: Registry, data_dir: &Path) -> Self {
        let requests = RequestMetrics::register(&mut registry);
        let ring = RingMetrics::registered(&mut registry);
        let build = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("build", "The release that runs", build);
        let help = "Log lines that standard error did not take";
        registry.register("log_lines_lost", help, Counter::clone(&LOST_LINES));
        let data_dir = data_dir.to_owned();
        registry.register_collector(Box::new(DiskCollector { data_dir }));
        let mut process = Registry::default();
        process.register_collector(Box::new(ProcessCollector::new()));
        Self {
            registry: Arc::new(registry),
            process: Arc::new(process),
            requests,
            ring,
        }
    }

    /// Returns the current values of all metrics as OpenMetrics text.
    pub(crate) fn encode(&self) -> Result<String, fmt::Error> {
        let mut text = String::with_capacity(16 << 10);
        encode_registry(&mut text, &self.registry)?;
        encode_registry(&mut text, &self.process)?;
        encode_eof(&mut text)?;
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use annulus_proto::model::{Consistency, KeyspaceName};

    use super::*;
    use annulus_edge::Operation;

    #[test]
    fn metrics_are_encoded_under_the_prefix_and_the_process_under_the_usual_names() {
        let metrics = Metrics::complete(Metrics::registry(), Path::new("/"));
        metrics.requests.observe(
            Operation::Put,
            &KeyspaceName::kv(),
            Consistency::Quorum,
            "ok",
            Duration::from_millis(3),
        );
        let text = metrics.encode().unwrap();
        for line in [
            "annulus_node_request_duration_seconds_count{operation=\"put\",keyspace=\"kv\",\
             consistency=\"quorum\",outcome=\"ok\"} 1",
            concat!(
                "annulus_node_build_info{version=\"",
                env!("CARGO_PKG_VERSION"),
                "\"} 1"
            ),
            "\n# TYPE process_cpu_seconds counter",
            "\nprocess_cpu_seconds_total",
            "\nprocess_resident_memory_bytes",
            "\nprocess_start_time_seconds ",
            "annulus_node_disk_free_bytes",
            "annulus_node_ring_epoch 0",
            "# EOF",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
    }
}

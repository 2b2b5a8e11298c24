//! Observability of the node: log lines, metrics and traces.
//!
//! Owns: the log subscriber, the metrics registry with its prefix `annulus_node_`, the metrics of the node's ports and
//! those of the process, which have their usual names. Other parts define a struct of metrics beside their code and
//! register it; their names have no prefix.
//!
//! Invariant: labels have few possible values (operations, keyspaces, consistency levels, outcomes); they never contain
//! a key, a client or a node's address.

mod certificates;
mod disk;
mod log_output;
mod process;
mod registry;
mod ring_metrics;
mod tracing;

pub(crate) use certificates::CertificateCollector;
pub use log_output::LogOutput;
pub(crate) use registry::{Metrics, OPENMETRICS};
pub use tracing::start_logging;

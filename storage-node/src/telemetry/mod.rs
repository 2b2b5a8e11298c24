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
mod lately;
mod log_output;
mod process;
mod registry;
mod request_metrics;
mod ring_metrics;
mod traces;
mod tracing;

pub(crate) use certificates::CertificateCollector;
pub(crate) use lately::{Lately, ROW_TIME, Row};
pub use log_output::LogOutput;
pub(crate) use registry::{Metrics, OPENMETRICS};
pub(crate) use request_metrics::{Counted, Operation, RequestMetrics};
pub(crate) use traces::{Parent, Span, Traces};
pub use tracing::start_logging;

//! Metrics of client requests.

use std::collections::HashSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::{Consistency, KeyspaceName};
use annulus_replica::keyspace::Keyspaces;
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::Lately;

/// Kind of a client request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Operation {
    Get,
    Put,
    Delete,
    List,
    /// Change of a typed value.
    Update,
    /// Read of a typed value.
    Read,
}

impl Operation {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::List => "list",
            Self::Update => "update",
            Self::Read => "read",
        }
    }
}

impl EncodeLabelValue for Operation {
    fn encode(&self, encoder: &mut LabelValueEncoder) -> Result<(), fmt::Error> {
        EncodeLabelValue::encode(&self.as_str(), encoder)
    }
}

/// Label with the keyspace's name as users gave it: a keyspace that is deleted and created again has the same label.
#[derive(Debug, Clone)]
struct KeyspaceLabel(KeyspaceName);

impl PartialEq for KeyspaceLabel {
    fn eq(&self, other: &Self) -> bool {
        self.0.given() == other.0.given()
    }
}

impl Eq for KeyspaceLabel {}

impl Hash for KeyspaceLabel {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.given().hash(state);
    }
}

impl EncodeLabelValue for KeyspaceLabel {
    fn encode(&self, encoder: &mut LabelValueEncoder) -> Result<(), fmt::Error> {
        EncodeLabelValue::encode(&self.0.given(), encoder)
    }
}

/// Labels of a client request. The keyspace always exists: unknown names are refused before anything is counted.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    operation: Operation,
    keyspace: KeyspaceLabel,
    consistency: &'static str,
    outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DeniedLabels {
    code: &'static str,
}

/// Metrics of client requests. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct RequestMetrics {
    duration: Family<RequestLabels, Histogram, fn() -> Histogram>,
    /// The labels in `duration`, which can't list them. Locked while a series is added or removed.
    series: Arc<Mutex<HashSet<RequestLabels>>>,
    siblings: Histogram,
    in_flight: Gauge,
    refused: Counter,
    denied: Family<DeniedLabels, Counter>,
    connections: Gauge,
    refused_connections: Counter,
    batches: Gauge,
    refused_batches: Counter,
    lately: Lately,
}

/// Upper bounds of the histogram's buckets in seconds. 10 ms is one of them, so that "single-digit milliseconds" can be
/// checked.
const DURATIONS: [f64; 18] = [
    0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0,
    10.0, 20.0, 50.0,
];

fn durations() -> Histogram {
    Histogram::new(DURATIONS)
}

impl RequestMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            duration: Family::new_with_constructor(durations),
            series: Arc::default(),
            siblings: Histogram::new([1.0, 2.0, 3.0, 5.0, 10.0, 25.0, 64.0]),
            in_flight: Gauge::default(),
            refused: Counter::default(),
            denied: Family::default(),
            connections: Gauge::default(),
            refused_connections: Counter::default(),
            batches: Gauge::default(),
            refused_batches: Counter::default(),
            lately: Lately::default(),
        };
        registry.register(
            "request_duration_seconds",
            "Time from a client's request to its answer; outcome is ok, not_found or the error code",
            metrics.duration.clone(),
        );
        registry.register(
            "read_siblings",
            "Siblings that reads showed, in keyspaces that keep them",
            metrics.siblings.clone(),
        );
        registry.register(
            "requests_in_flight",
            "Client requests that are worked on",
            metrics.in_flight.clone(),
        );
        registry.register(
            "requests_overloaded",
            "Client requests refused because too many were worked on",
            metrics.refused.clone(),
        );
        registry.register(
            "requests_denied",
            "Client requests of nobody known, and of users who may not do that",
            metrics.denied.clone(),
        );
        registry.register(
            "connections",
            "Open connections to all listeners",
            metrics.connections.clone(),
        );
        registry.register(
            "connections_refused",
            "Connections closed at once because too many were open",
            metrics.refused_connections.clone(),
        );
        registry.register(
            "batch_streams",
            "Open gRPC batch streams",
            metrics.batches.clone(),
        );
        registry.register(
            "batch_streams_refused",
            "Batch streams refused because too many were open",
            metrics.refused_batches.clone(),
        );
        metrics
    }

    /// Records a request that was answered.
    pub(crate) fn observe(
        &self,
        operation: Operation,
        keyspace: &KeyspaceName,
        consistency: Consistency,
        outcome: &'static str,
        took: Duration,
    ) {
        let labels = RequestLabels {
            operation,
            keyspace: KeyspaceLabel(keyspace.clone()),
            consistency: consistency.label(),
            outcome,
        };
        self.lately.count(operation, outcome, took);
        let seconds = took.as_secs_f64();
        if let Some(histogram) = self.duration.get(&labels) {
            histogram.observe(seconds);
            return;
        }
        let mut series = self.series.lock();
        self.duration.get_or_create(&labels).observe(seconds);
        series.insert(labels);
    }

    /// Removes the series of keyspaces that no longer exist.
    pub(crate) fn forget_deleted(&self, keyspaces: &Keyspaces) {
        self.series.lock().retain(|labels| {
            let name = KeyspaceName::new(labels.keyspace.0.given());
            let exists = name.is_ok_and(|name| keyspaces.named(&name).is_ok());
            if !exists {
                self.duration.remove(labels);
            }
            exists
        });
    }

    /// Returns the statistics of the last ten minutes, which are for humans.
    pub(crate) fn lately(&self) -> &Lately {
        &self.lately
    }

    /// Records how many siblings a read returned.
    pub(crate) fn observe_siblings(&self, count: usize) {
        self.siblings.observe(count as f64);
    }

    /// Counts a running request until the guard is dropped.
    pub(crate) fn enter(&self) -> Counted {
        Counted::one_more(&self.in_flight)
    }

    /// Counts a request that was refused as `overloaded`.
    pub(crate) fn refuse(&self) {
        self.refused.inc();
    }

    /// Counts a request that was refused for lack of access, with this error code.
    pub(crate) fn deny(&self, code: &'static str) {
        self.denied.get_or_create(&DeniedLabels { code }).inc();
    }

    /// Counts an open connection until the guard is dropped.
    pub(crate) fn connect(&self) -> Counted {
        Counted::one_more(&self.connections)
    }

    /// Counts a connection that was refused.
    pub(crate) fn refuse_connection(&self) {
        self.refused_connections.inc();
    }

    /// Counts an open batch stream until the guard is dropped.
    pub(crate) fn open_batch(&self) -> Counted {
        Counted::one_more(&self.batches)
    }

    /// Counts a batch stream that was refused, apart from refused requests: its client may still send each alone.
    pub(crate) fn refuse_batch(&self) {
        self.refused_batches.inc();
    }
}

/// Guard that raises a gauge by one until it is dropped.
#[derive(Debug)]
pub(crate) struct Counted(Gauge);

impl Counted {
    fn one_more(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}

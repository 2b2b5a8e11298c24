//! Metrics of client requests.

use std::collections::HashSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::{Consistency, KeyspaceName};
use annulus_replica::keyspace::Keyspaces;
use annulus_replica::metrics;
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::Lately;

/// Kind of a client request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Operation {
    /// Read of a key.
    Get,
    /// Write of a key.
    Put,
    /// Delete of a key.
    Delete,
    /// Listing of keys.
    List,
    /// Change of a typed value.
    Update,
    /// Read of a typed value.
    Read,
}

impl EncodeLabelValue for Operation {
    fn encode(&self, encoder: &mut LabelValueEncoder) -> Result<(), fmt::Error> {
        EncodeLabelValue::encode(&<&str>::from(self), encoder)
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

metrics! {
    /// The metrics of client requests that are scraped.
    struct Scraped {
        /// Time from a client's request to its answer; outcome is ok, not_found or the error code.
        duration: Durations as "request_duration_seconds" = Family::new_with_constructor(durations),
        /// Siblings that reads showed, in keyspaces that keep them.
        siblings: Histogram as "read_siblings" = Histogram::new([1.0, 2.0, 3.0, 5.0, 10.0, 25.0, 64.0]),
        /// Client requests in flight.
        in_flight: Gauge as "requests_in_flight",
        /// Client requests refused because too many were in flight.
        refused: Counter as "requests_overloaded",
        /// Client requests denied as unauthenticated or unauthorized.
        denied: Family<DeniedLabels, Counter> as "requests_denied",
        /// Open connections to all listeners.
        connections: Gauge as "connections",
        /// Connections closed at once because too many were open.
        refused_connections: Counter as "connections_refused",
        /// Open gRPC batch streams.
        batches: Gauge as "batch_streams",
        /// Batch streams refused because too many were open.
        refused_batches: Counter as "batch_streams_refused",
    }
}

/// Metrics of client requests. Cheap to clone.
#[derive(Debug, Clone)]
pub struct RequestMetrics {
    scraped: Scraped,
    /// The labels of the durations, which can't list them. Locked while a series is added or removed.
    series: Arc<Mutex<HashSet<RequestLabels>>>,
    lately: Lately,
}

type Durations = Family<RequestLabels, Histogram, fn() -> Histogram>;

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
    /// Creates the metrics in this registry.
    pub fn register(registry: &mut Registry) -> Self {
        Self {
            scraped: Scraped::registered(registry),
            series: Arc::default(),
            lately: Lately::default(),
        }
    }

    /// Records a request that was answered.
    pub fn observe(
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
        let (durations, seconds) = (&self.scraped.duration, took.as_secs_f64());
        if let Some(histogram) = durations.get(&labels) {
            histogram.observe(seconds);
            return;
        }
        let mut series = self.series.lock();
        durations.get_or_create(&labels).observe(seconds);
        series.insert(labels);
    }

    /// Removes the series of keyspaces that no longer exist.
    pub fn forget_deleted(&self, keyspaces: &Keyspaces) {
        self.series.lock().retain(|labels| {
            let name = KeyspaceName::new(labels.keyspace.0.given());
            let exists = name.is_ok_and(|name| keyspaces.named(&name).is_ok());
            if !exists {
                self.scraped.duration.remove(labels);
            }
            exists
        });
    }

    /// Returns the statistics of the last ten minutes, which are for humans.
    pub fn lately(&self) -> &Lately {
        &self.lately
    }

    /// Records how many siblings a read returned.
    pub fn observe_siblings(&self, count: usize) {
        self.scraped.siblings.observe(count as f64);
    }

    /// Counts a running request until the guard is dropped.
    pub fn enter(&self) -> Counted {
        Counted::one_more(&self.scraped.in_flight)
    }

    /// Counts a request that was refused as `overloaded`.
    pub fn refuse(&self) {
        self.scraped.refused.inc();
    }

    /// Counts a request that was refused for lack of access, with this error code.
    pub fn deny(&self, code: &'static str) {
        let labels = DeniedLabels { code };
        self.scraped.denied.get_or_create(&labels).inc();
    }

    /// Counts an open connection until the guard is dropped.
    pub fn connect(&self) -> Counted {
        Counted::one_more(&self.scraped.connections)
    }

    /// Counts a connection that was refused.
    pub fn refuse_connection(&self) {
        self.scraped.refused_connections.inc();
    }

    /// Counts an open batch stream until the guard is dropped.
    pub fn open_batch(&self) -> Counted {
        Counted::one_more(&self.scraped.batches)
    }

    /// Counts a batch stream that was refused, apart from refused requests: its client may still send each alone.
    pub fn refuse_batch(&self) {
        self.scraped.refused_batches.inc();
    }
}

/// Guard that raises a gauge by one until it is dropped.
#[derive(Debug)]
pub struct Counted(Gauge);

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

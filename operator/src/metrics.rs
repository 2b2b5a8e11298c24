//! All metrics of the operator. Their names begin with `annulus_operator_`.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use kube::runtime::reflector::Store;
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeLabelSet, text::encode};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use crate::api_requests::Asked;
use crate::crd::{KVCluster, KVKeyspace};
use crate::status::{ConditionType, Reason};

/// Reasons of conditions that are a fault only if they last.
const WAITS: [Reason; 4] = [
    Reason::AwaitingApproval,
    Reason::EncryptionChanging,
    Reason::ClientsChanging,
    Reason::AuthorityChanging,
];

/// Labels of the metric for one condition of one cluster.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ConditionLabels {
    namespace: String,
    /// Name of the KVCluster. The label is not called `cluster`, which by convention is the Kubernetes cluster.
    kvcluster: String,
    condition: String,
}

/// Labels of the metric for one reason why a change of one cluster waits.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct WaitLabels {
    namespace: String,
    kvcluster: String,
    reason: String,
}

/// Labels of the metric for one KVKeyspace.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct KeyspaceLabels {
    namespace: String,
    kvcluster: String,
    kvkeyspace: String,
}

/// The operator's metrics, and the registry that exports them.
pub(crate) struct Metrics {
    registry: Registry,
    duration: Histogram,
    errors: Counter,
    last_success: Gauge,
    conditions: Family<ConditionLabels, Gauge>,
    waits: Family<WaitLabels, Gauge>,
    keyspaces: Family<KeyspaceLabels, Gauge>,
    /// The watches from which `keyspaces` is filled for each reader, so that a deleted object leaves nothing behind.
    watched: Mutex<Vec<Store<KVKeyspace>>>,
    requests: Family<Asked, Counter>,
    leader: Gauge,
}

impl Metrics {
    /// Returns all metrics, with the value zero.
    pub(crate) fn new() -> Self {
        let mut registry = Registry::with_prefix("annulus_operator");
        let metrics = Self {
            duration: Histogram::new(exponential_buckets(0.005, 2.0, 12)),
            errors: Counter::default(),
            last_success: Gauge::default(),
            conditions: Family::default(),
            waits: Family::default(),
            keyspaces: Family::default(),
            watched: Mutex::default(),
            requests: Family::default(),
            leader: Gauge::default(),
            registry: Registry::default(),
        };
        registry.register_with_unit(
            "reconcile_duration",
            "Time that one run of the reconcile loop took",
            Unit::Seconds,
            metrics.duration.clone(),
        );
        registry.register(
            "reconcile_errors",
            "Runs of the reconcile loop that failed",
            metrics.errors.clone(),
        );
        registry.register_with_unit(
            "last_success_timestamp",
            "Unix time of the last run that did not fail",
            Unit::Seconds,
            metrics.last_success.clone(),
        );
        registry.register(
            "cluster_condition",
            "1 where a cluster's condition is True, 0 where it is not",
            metrics.conditions.clone(),
        );
        registry.register(
            "cluster_waiting",
            "1 where a change of a cluster waits for this reason, 0 where it does not",
            metrics.waits.clone(),
        );
        registry.register(
            "keyspace_ready",
            "1 where a KVKeyspace is Ready, 0 where it is not",
            metrics.keyspaces.clone(),
        );
        registry.register(
            "api_requests",
            "Requests to the API server, by verb and kind",
            metrics.requests.clone(),
        );
        registry.register(
            "leader",
            "1 on the replica that is the leader",
            metrics.leader.clone(),
        );
        Self {
            registry,
            ..metrics
        }
    }

    /// Records the duration and the result of a run.
    pub(crate) fn reconciled(&self, took: Duration, succeeded: bool, now: Timestamp) {
        self.duration.observe(took.as_secs_f64());
        if succeeded {
            self.last_success.set(now.as_second());
        } else {
            self.errors.inc();
        }
    }

    /// Counts a request to the API server.
    pub(crate) fn requested(&self, asked: &Asked) {
        self.requests.get_or_create(asked).inc();
    }

    /// Records the conditions of a cluster.
    pub(crate) fn conditions(&self, cluster: &KVCluster, conditions: &[Condition]) {
        let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
        for condition in conditions {
            let value = i64::from(condition.status == "True");
            self.conditions
                .get_or_create(&labels(&name, &namespace, &condition.type_))
                .set(value);
        }
        for reason in WAITS {
            let is_given = conditions.iter().any(|it| it.reason == reason.as_str());
            self.waits
                .get_or_create(&wait_labels(&name, &namespace, reason))
                .set(i64::from(is_given));
        }
    }

    /// Removes the metrics of a cluster that is gone, or can't be observed.
    pub(crate) fn forget(&self, name: &str, namespace: &str) {
        for condition in ConditionType::ALL {
            let labels = labels(name, namespace, condition.as_str());
            self.conditions.remove(&labels);
        }
        for reason in WAITS {
            self.waits.remove(&wait_labels(name, namespace, reason));
        }
    }

    /// Reports on the KVKeyspaces of this watch from now on.
    pub(crate) fn follow(&self, keyspaces: Store<KVKeyspace>) {
        self.watched.lock().push(keyspaces);
    }

    fn record_keyspace(&self, keyspace: &KVKeyspace) {
        let labels = KeyspaceLabels {
            namespace: keyspace.namespace().unwrap_or_default(),
            kvcluster: keyspace.spec.cluster.clone(),
            kvkeyspace: keyspace.name_any(),
        };
        let mut conditions = keyspace.status.iter().flat_map(|it| &it.conditions);
        let is_ready = conditions.any(|it| it.type_ == "Ready" && it.status == "True");
        self.keyspaces
            .get_or_create(&labels)
            .set(i64::from(is_ready));
    }

    /// Records whether this replica is the leader.
    pub(crate) fn leads(&self, leads: bool) {
        self.leader.set(i64::from(leads));
    }

    /// Returns the metrics in the OpenMetrics text format.
    pub(crate) fn text(&self) -> String {
        // Locked to the end, so that no other reader clears what this one has filled.
        let watched = self.watched.lock();
        self.keyspaces.clear();
        for keyspace in watched.iter().flat_map(Store::state) {
            self.record_keyspace(&keyspace);
        }
        let mut text = String::new();
        encode(&mut text, &self.registry).expect("writing to a string cannot fail");
        text
    }
}

fn labels(name: &str, namespace: &str, condition: &str) -> ConditionLabels {
    ConditionLabels {
        namespace: namespace.to_owned(),
        kvcluster: name.to_owned(),
        condition: condition.to_owned(),
    }
}

fn wait_labels(name: &str, namespace: &str, reason: Reason) -> WaitLabels {
    WaitLabels {
        namespace: namespace.to_owned(),
        kvcluster: name.to_owned(),
        reason: reason.as_str().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    #[test]
    fn conditions_of_a_deleted_cluster_disappear() {
        let (metrics, cluster) = (Metrics::new(), fixtures::cluster(3));
        let condition = Condition {
            type_: "Ready".into(),
            status: "True".into(),
            reason: "AllNodesServe".into(),
            message: String::new(),
            last_transition_time: k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(
                Timestamp::UNIX_EPOCH,
            ),
            observed_generation: None,
        };
        metrics.conditions(&cluster, &[condition]);
        let sample = "annulus_operator_cluster_condition{namespace=\"shop\",kvcluster=\"orders\",condition=\"Ready\"} 1";
        assert!(metrics.text().contains(sample), "{}", metrics.text());
        metrics.forget("orders", "shop");
        assert!(!metrics.text().contains("orders"));
    }

    #[test]
    fn requests_are_counted_by_verb_and_kind() {
        let metrics = Metrics::new();
        let asked = Asked {
            verb: "patch",
            kind: "kvnodes/status".into(),
        };
        metrics.requested(&asked);
        metrics.requested(&asked);
        let sample =
            "annulus_operator_api_requests_total{verb=\"patch\",kind=\"kvnodes/status\"} 2";
        assert!(metrics.text().contains(sample), "{}", metrics.text());
    }

    #[test]
    fn names_carry_their_units() {
        let text = Metrics::new().text();
        for name in [
            "annulus_operator_reconcile_duration_seconds_count",
            "annulus_operator_reconcile_errors_total",
            "annulus_operator_last_success_timestamp_seconds",
            "annulus_operator_leader",
        ] {
            assert!(text.contains(name), "{name} is missing in\n{text}");
        }
    }
}

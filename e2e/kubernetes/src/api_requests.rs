//! Counts the operator's requests to the API server, by the API server's own metrics.
//!
//! These metrics distinguish requests by FlowSchema, not by sender. So this module creates a FlowSchema for each kind
//! of operator request. They change nothing else, because they lead to the same priority level, and they are left
//! behind afterwards.

use std::{fmt::Write as _, time::Duration};

use anyhow::{Context, Result};
use k8s_openapi::api::flowcontrol::v1::FlowSchema;
use kube::{
    Api, Client,
    api::{Patch, PatchParams},
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{installation::OPERATOR_NAMESPACE, programs::call};

/// Kinds of requests, with their verbs and resources. A request counts for the first kind that matches.
const KINDS: [(&str, &[&str], &str); 3] = [
    ("lease", &["*"], "leases"),
    ("reads", &["get", "list", "watch"], "*"),
    ("writes", &["*"], "*"),
];
/// Precedence of the first FlowSchema; the API server's own ones for all service accounts come after these.
const FIRST_PRECEDENCE: usize = 600;
const COUNTER: &str = "apiserver_flowcontrol_dispatched_requests_total{";

/// Number of requests of each kind up to a point in time.
#[derive(Debug, Clone, Copy)]
pub struct ApiRequests {
    at: Instant,
    counts: [f64; KINDS.len()],
}

/// Requests per minute of each kind.
#[derive(Debug, Clone, Copy)]
pub struct Rates([f64; KINDS.len()]);

impl ApiRequests {
    /// Makes the API server count the operator's requests separately from now on.
    pub async fn count_apart(client: &Client) -> Result<()> {
        let schemas: Api<FlowSchema> = Api::all(client.clone());
        for (place, (kind, verbs, resource)) in KINDS.iter().enumerate() {
            let name = schema(kind);
            let service_account = json!({"namespace": OPERATOR_NAMESPACE, "name": "*"});
            let rule = json!({
                "verbs": verbs,
                "apiGroups": ["*"],
                "resources": [resource],
                "namespaces": ["*"],
                "clusterScope": true,
            });
            let wanted = json!({
                "apiVersion": "flowcontrol.apiserver.k8s.io/v1",
                "kind": "FlowSchema",
                "metadata": {"name": name},
                "spec": {
                    "matchingPrecedence": FIRST_PRECEDENCE + place,
                    "priorityLevelConfiguration": {"name": "workload-low"},
                    "rules": [{
                        "subjects": [{"kind": "ServiceAccount", "serviceAccount": service_account}],
                        "resourceRules": [rule],
                    }],
                },
            });
            let params = PatchParams::apply("annulus-e2e").force();
            let applied = schemas.patch(&name, &params, &Patch::Apply(&wanted)).await;
            applied.with_context(|| format!("apply the FlowSchema {name}"))?;
        }
        Ok(())
    }

    /// Reads the current counts.
    pub async fn so_far() -> Result<Self> {
        let metrics = call("kubectl", &["get", "--raw", "/metrics"]).await?;
        Ok(Self {
            at: Instant::now(),
            counts: KINDS.map(|(kind, ..)| count(&metrics, kind)),
        })
    }

    /// Returns the request rates, measured for this long.
    pub async fn rates_for(time: Duration) -> Result<Rates> {
        let before = Self::so_far().await?;
        sleep(time).await; // paced: so long a time is measured
        before.rates_since().await
    }

    /// Returns the request rates since these counts.
    pub async fn rates_since(self) -> Result<Rates> {
        let now = Self::so_far().await?;
        let minutes = (now.at - self.at).as_secs_f64() / 60.0;
        let mut rates = now.counts;
        for (rate, before) in rates.iter_mut().zip(self.counts) {
            *rate = (*rate - before) / minutes;
        }
        Ok(Rates(rates))
    }
}

impl Rates {
    /// Returns the rate of all kinds together.
    pub fn total(&self) -> f64 {
        self.0.iter().sum()
    }

    /// Formats a table with one row for each of the named rates.
    pub fn table(rows: &[(&str, Self)]) -> String {
        let mut table = format!("{:36}", "requests of the operator a minute");
        for (kind, ..) in KINDS {
            write!(table, "{kind:>8}").expect("writing to a String cannot fail");
        }
        for (name, rates) in rows {
            write!(table, "\n{name:36}").expect("writing to a String cannot fail");
            for rate in rates.0 {
                write!(table, "{rate:8.0}").expect("writing to a String cannot fail");
            }
        }
        table
    }
}

fn schema(kind: &str) -> String {
    format!("annulus-operator-{kind}")
}

/// Returns the count of a kind in the metrics; 0 if they don't mention it yet.
fn count(metrics: &str, kind: &str) -> f64 {
    let label = format!("flow_schema=\"{}\"", schema(kind));
    let mut lines = metrics.lines().filter(|line| line.starts_with(COUNTER));
    let line = lines.find(|line| line.contains(&label));
    let value = line.and_then(|line| line.rsplit_once(' ')?.1.parse().ok());
    value.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{KINDS, Rates, count};

    #[test]
    fn requests_are_counted_by_their_flow_schema() {
        let metrics = r#"
# TYPE apiserver_flowcontrol_dispatched_requests_total counter
apiserver_flowcontrol_dispatched_requests_total{flow_schema="annulus-operator-lease",priority_level="workload-low"} 1.2e+03
apiserver_flowcontrol_dispatched_requests_total{flow_schema="service-accounts",priority_level="workload-low"} 7
apiserver_flowcontrol_rejected_requests_total{flow_schema="annulus-operator-lease",priority_level="workload-low"} 5
"#;
        let counts = KINDS.map(|(kind, ..)| count(metrics, kind));
        assert_eq!(format!("{counts:?}"), "[1200.0, 0.0, 0.0]");
    }

    #[test]
    fn the_table_has_a_column_for_each_kind() {
        let table = Rates::table(&[("at rest", Rates([60.0, 4.2, 3.9]))]);
        let rows: Vec<Vec<&str>> = table
            .lines()
            .map(|line| line.split_whitespace().rev().take(3).collect())
            .collect();
        assert_eq!(rows, [["writes", "reads", "lease"], ["4", "4", "60"]]);
    }
}

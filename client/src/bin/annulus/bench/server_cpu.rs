//! Measures the CPU time of the nodes, from their metrics.

use std::time::Duration;

use annulus_ring::Placement;
use anyhow::Context;
use futures::future::join_all;
use reqwest::Client;

/// Metric with a node's CPU time, user and system, in seconds.
const CPU_METRIC: &str = "process_cpu_seconds_total";

/// Timeout for reading one node's metrics.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);

/// Addresses of the nodes' metrics, with the client to read them.
pub(crate) struct ServerCpu {
    http: Client,
    urls: Vec<String>,
}

impl ServerCpu {
    /// Creates the reader for the nodes of this placement.
    pub(crate) fn new(placement: &Placement) -> anyhow::Result<Self> {
        let url = |node: &annulus_ring::Node| format!("http://{}/metrics", node.addresses.admin);
        let http = Client::builder()
            .no_proxy()
            .tls_certs_only([])
            .timeout(METRICS_TIMEOUT)
            .build()
            .context("make an HTTP client")?;
        Ok(Self {
            http,
            urls: placement.nodes().iter().map(url).collect(),
        })
    }

    /// Returns the CPU time of each node since it started, in seconds; `None` if any node does not report it.
    pub(crate) async fn seconds(&self) -> Option<Vec<f64>> {
        let asked = self.urls.iter().map(|url| self.node_seconds(url));
        join_all(asked).await.into_iter().collect()
    }

    async fn node_seconds(&self, url: &str) -> Option<f64> {
        let response = self.http.get(url).send().await.ok()?;
        cpu_seconds(&response.text().await.ok()?)
    }
}

/// Returns the CPU time of all nodes between two readings; `None` if a node has restarted, so that its time went back.
pub(crate) fn used_between(before: &[f64], after: &[f64]) -> Option<f64> {
    let used = |(before, after): (&f64, &f64)| (after >= before).then_some(after - before);
    before.iter().zip(after).map(used).sum()
}

/// Finds the CPU time in a page of metrics.
fn cpu_seconds(page: &str) -> Option<f64> {
    page.lines().find_map(|line| {
        let rest = line.strip_prefix(CPU_METRIC)?;
        let rest = rest.strip_prefix('{').map_or(Some(rest), |labels| {
            labels.split_once('}').map(|(_, rest)| rest)
        })?;
        rest.split_whitespace().next()?.parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counter_is_found_with_and_without_labels() {
        let page = "# TYPE process_cpu_seconds counter\n\
                    annulus_node_other 7\nprocess_cpu_seconds_total 12.5\n";
        assert_eq!(cpu_seconds(page), Some(12.5));
        let labelled = "process_cpu_seconds_total{node=\"a\"} 1.25 1700000000\n";
        assert_eq!(cpu_seconds(labelled), Some(1.25));
        assert_eq!(cpu_seconds("annulus_node_other 7\n"), None);
    }

    #[test]
    fn a_node_that_has_restarted_leaves_the_cpu_time_unknown() {
        assert_eq!(used_between(&[1.0, 5.0], &[2.0, 7.0]), Some(3.0));
        assert_eq!(used_between(&[1.0, 5.0], &[9.0, 2.0]), None);
    }
}

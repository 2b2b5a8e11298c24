//! Metrics of overload protection.

use annulus_replica::metrics;
use annulus_replica::metrics::gauged;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use super::{BackgroundClass, State};

type Ratio = Gauge<f64, std::sync::atomic::AtomicU64>;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ClassLabel {
    class: &'static str,
}

metrics! {
    /// Metrics of overload protection.
    pub(super) struct OverloadMetrics {
        /// Current concurrency limit for client requests.
        limit: Gauge as "requests_limit",
        /// The 99th percentile of successful requests that is this node's latency baseline.
        usual: Ratio as "requests_usual_p99_seconds",
        /// The share of its allowance that background work may use now; below 1 it gives way to clients, or has just begun.
        shares: Family<ClassLabel, Ratio> as "background_share",
    }
}

impl OverloadMetrics {
    pub(super) fn set(&self, state: &State) {
        self.limit.set(gauged(state.limit.get()));
        self.usual.set(state.usual.p99().as_secs_f64());
        for class in BackgroundClass::ALL {
            let label = ClassLabel {
                class: class.into(),
            };
            let share = self.shares.get_or_create(&label);
            share.set(state.shares.of(class));
        }
    }
}

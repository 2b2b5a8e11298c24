//! Metrics of other sites: how far they are behind, and what was sent to them.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use annulus_proto::model::ErrorCode;
use annulus_replica::clock::Clock;
use annulus_replica::metrics;
use annulus_replica::metrics::{gauged, report, report_gauge};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::site_notes::SiteNotes;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SiteLabels {
    site: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RefusalLabels {
    site: String,
    reason: &'static str,
}

metrics! {
    /// Counters of what was sent to other sites. Clones share the same values.
    pub struct SiteMetrics {
        /// Bytes of states sent to other sites.
        sent: Family<SiteLabels, Counter> as "site_sent_bytes",
        /// States that other sites did not take, by their reason; they are sent again.
        refused: Family<RefusalLabels, Counter> as "site_refused",
    }
}

impl SiteMetrics {
    /// Creates the metrics in a registry whose prefix is `annulus_node`. Without other sites it gets none.
    pub fn new(registry: &mut Registry, notes: &SiteNotes, clock: &Arc<dyn Clock>) -> Self {
        if notes.sites().is_empty() {
            return Self::default();
        }
        let (notes, clock) = (notes.clone(), clock.clone());
        registry.register_collector(Box::new(LagCollector { notes, clock }));
        Self::registered(registry)
    }

    pub(super) fn sent(&self, site: &str, bytes: usize) {
        let site = site.to_owned();
        let sent = self.sent.get_or_create(&SiteLabels { site });
        sent.inc_by(bytes as u64);
    }

    /// Counts a refusal. `code` comes from the other site, so an unknown one is counted as "other".
    pub(super) fn refused(&self, site: &str, code: &str) {
        let code: Result<ErrorCode, _> = code.parse();
        let labels = RefusalLabels {
            site: site.to_owned(),
            reason: code.map_or("other", ErrorCode::as_str),
        };
        self.refused.get_or_create(&labels).inc();
    }
}

/// Reports how far other sites are behind. It is read at every scrape.
#[derive(Debug)]
struct LagCollector {
    notes: SiteNotes,
    clock: Arc<dyn Clock>,
}

impl Collector for LagCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let (behind, unreached) = (seconds(), seconds());
        let (notes, marks, refused) = (gauges(), gauges(), gauges());
        let now = self.clock.now();
        for site in self.notes.sites() {
            let (lag, site) = (site.lag(now), site.name().to_owned());
            let labels = SiteLabels { site };
            behind.get_or_create(&labels).set(lag.behind.as_secs_f64());
            let away = lag.unreached.as_secs_f64();
            unreached.get_or_create(&labels).set(away);
            notes.get_or_create(&labels).set(gauged(lag.notes));
            marks.get_or_create(&labels).set(gauged(lag.marks));
            refused.get_or_create(&labels).set(gauged(lag.refused));
        }
        let help = "1 while this site joins the others, and refuses requests in shared keyspaces";
        let is_joining = i64::from(self.notes.gate().is_joining());
        report_gauge(&mut encoder, "site_joining", help, is_joining)?;
        let help = "Age of the oldest write of this node that another site may lack; 0: it has all";
        report(&mut encoder, "site_lag_seconds", help, &behind)?;
        let help = "For how long another site has not been reached; 0: it is";
        report(&mut encoder, "site_unreached_seconds", help, &unreached)?;
        let help = "Keys that are to be sent to another site";
        report(&mut encoder, "site_pending_keys", help, &notes)?;
        let help = "Partitions that are to be compared with another site as a whole";
        report(&mut encoder, "site_marked_partitions", help, &marks)?;
        let help = "Shared keyspaces that another site does not have, or with another conflict";
        report(&mut encoder, "site_refused_keyspaces", help, &refused)
    }
}

fn seconds() -> Family<SiteLabels, Gauge<f64, AtomicU64>> {
    Family::default()
}

fn gauges() -> Family<SiteLabels, Gauge> {
    Family::default()
}

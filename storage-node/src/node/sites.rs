//! Replication between sites: the port for other sites, and the tasks that send to them.

use annulus_cluster::agreement::Agreement;
use annulus_cluster::coordinator::Coordinator;
use annulus_cluster::net::Network;
use annulus_cluster::parts::NodeParts;
use annulus_cluster::reaping::ForSites;
use annulus_cluster::sites::{self, OtherSites, OwnTime, SiteMetrics, SitesParts};
use annulus_tls::SiteCertificates;
use prometheus_client::registry::Registry;

use super::edges::bind;
use super::{CERTIFICATES_READ_EVERY, StartError};
use crate::config::{Config, ConfigError};
use crate::server::connections;
use crate::server::sites::SitesDoor;
use crate::telemetry::Metrics;
use annulus_edge::listener::{Door, Listener, Protocol, Stop};

/// The bound port for other sites; `None` inside if no other sites are configured.
#[derive(Debug)]
pub(super) struct SitesPort(Option<Open>);

#[derive(Debug)]
struct Open {
    listener: Listener,
    certificates: Option<SiteCertificates>,
    network: Network,
}

impl SitesPort {
    pub(super) async fn bind(config: &Config, network: &Network) -> Result<Self, StartError> {
        if config.sites.others.is_empty() {
            return Ok(Self(None));
        }
        let certificates = if config.tls_dir.as_os_str().is_empty() {
            None
        } else {
            let opened = SiteCertificates::open(&config.tls_dir).await;
            let opened = opened.map_err(|error| ConfigError::field("tls_dir", error.to_string()));
            Some(opened?)
        };
        let listener = bind(network, "sites", config.sites.listen, Protocol::Grpc).await?;
        let door = certificates.clone().map_or(Door::Open, Door::Sites);
        Ok(Self(Some(Open {
            listener: listener.behind(door),
            certificates,
            network: network.clone(),
        })))
    }

    /// Returns the certificates of the port; `None` if there are no other sites, or the node has no certificates.
    pub(super) fn certificates(&self) -> Option<SiteCertificates> {
        self.0.as_ref()?.certificates.clone()
    }

    /// Prepares the connections to other sites.
    ///
    /// Returns what is needed to exchange data with them (`None` if there are no other sites), and the reaper's connections.
    pub(super) fn connect(
        self,
        config: &Config,
        (node, agreement): (&NodeParts, &Agreement),
        registry: &mut Registry,
    ) -> (Option<SitesServing>, OtherSites) {
        let Some(open) = self.0 else {
            return (None, OtherSites::default());
        };
        let metrics = SiteMetrics::new(registry, &node.site_notes, &node.clock);
        let parts = SitesParts {
            settings: config.sites.settings(),
            node: node.clone(),
            agreement: agreement.clone(),
            network: open.network,
            certificates: open.certificates.clone(),
            metrics,
        };
        if let Some(certificates) = open.certificates {
            let following = certificates.follow(CERTIFICATES_READ_EVERY);
            node.tasks.until_stopped(following);
        }
        let other_sites = OtherSites::new(&parts);
        let serving = SitesServing {
            listener: open.listener,
            parts,
        };
        (Some(serving), other_sites)
    }
}

/// The port for other sites, ready to be served once the coordinator and the request metrics exist.
pub(super) struct SitesServing {
    listener: Listener,
    parts: SitesParts,
}

impl SitesServing {
    /// Starts the tasks that send to other sites, and answers their requests.
    pub(super) fn serve(self, config: &Config, coordinator: Coordinator, metrics: &Metrics) {
        tracing::info!(address = %self.listener.address(), "listening for other sites");
        let node = self.parts.node.clone();
        for work in sites::work(&self.parts) {
            node.tasks.until_stopped(work);
        }
        let pace = config.reaping.pace(&config.limits);
        let door = SitesDoor {
            coordinator,
            reaping: ForSites::new(&self.parts, pace),
            time: OwnTime::new(node.randomness.u64(), node.clock.now()),
            recent: config.hints.ttl,
            sites: self.parts,
        };
        let stop = Stop {
            drain: node.tasks.stop.clone(),
            ..Stop::default()
        };
        let (limits, metrics) = (config.limits.clone(), metrics.requests.clone());
        let serving = connections::serve(self.listener, door.router(), limits, metrics, stop);
        node.tasks.background.spawn(serving);
    }
}

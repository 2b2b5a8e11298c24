//! Replication between sites: the port for other sites, and the tasks that send to them.

use std::net::SocketAddr;

use annulus_cluster::coordinator::Coordinator;
use annulus_cluster::net::Network;
use annulus_cluster::reaping::ForSites;
use annulus_cluster::sites::{self, OtherSites, OwnTime, SiteMetrics, SitesParts};
use annulus_tls::SiteCertificates;
use prometheus_client::registry::Registry;

use super::background_tasks::BackgroundTasks;
use super::edges::bind;
use super::{Background, CERTIFICATES_READ_EVERY, StartError};
use crate::config::{Config, ConfigError};
use crate::server::listener::{Door, Listener, Protocol, Stop};
use crate::server::sites::SitesDoor;
use crate::telemetry::Metrics;

/// The bound port for other sites; `None` inside if no other sites are configured.
#[derive(Debug)]
pub(super) struct SitesPort(Option<Open>);

#[derive(Debug)]
struct Open {
    listener: Listener,
    address: SocketAddr,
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
        let protocol = Protocol::Grpc;
        let (listener, address) = bind(network, "sites", config.sites.listen, protocol).await?;
        let door = certificates.clone().map_or(Door::Open, Door::Sites);
        Ok(Self(Some(Open {
            listener: listener.behind(door),
            address,
            certificates,
            network: network.clone(),
        })))
    }

    /// Starts the tasks that send to other sites, which end at the background's `stop`.
    ///
    /// Returns what is needed to serve their requests (`None` if there are no other sites), and the reaper's connections.
    pub(super) fn serve(
        self,
        around: &BackgroundTasks<'_>,
        coordinator: &Coordinator,
        background: &Background,
        registry: &mut Registry,
    ) -> (Option<SitesServing>, OtherSites) {
        let Some(open) = self.0 else {
            return (None, OtherSites::default());
        };
        let metrics = SiteMetrics::default();
        metrics.register(registry, &around.parts.site_notes, &around.parts.clock);
        let parts = SitesParts {
            settings: around.config.sites.settings(),
            node: around.parts.clone(),
            network: open.network,
            certificates: open.certificates.clone(),
            metrics,
        };
        for work in sites::work(&parts) {
            background.until_stopped(work);
        }
        if let Some(certificates) = open.certificates {
            background.until_stopped(certificates.follow(CERTIFICATES_READ_EVERY));
        }
        tracing::info!(address = %open.address, "listening for other sites");
        let door = SitesDoor {
            coordinator: coordinator.clone(),
            reaping: ForSites::new(
                around.config.sites.name.clone(),
                parts.node.clone(),
                around.config.reaping.pace(&around.config.limits),
            ),
            time: OwnTime::new(around.parts.randomness.u64(), around.parts.clock.now()),
            recent: around.config.hints.ttl,
            sites: parts.clone(),
        };
        let listener = open.listener;
        (
            Some(SitesServing { listener, door }),
            OtherSites::new(&parts),
        )
    }
}

/// The port for other sites, ready to be served once the request metrics exist.
pub(super) struct SitesServing {
    listener: Listener,
    door: SitesDoor,
}

impl SitesServing {
    pub(super) fn begin(self, config: &Config, metrics: &Metrics, background: &Background) {
        let stop = Stop {
            drain: background.stop.clone(),
            ..Stop::default()
        };
        let (limits, metrics) = (config.limits.clone(), metrics.requests.clone());
        let served = self.door.router();
        background
            .links
            .spawn(self.listener.serve(served, limits, metrics, stop));
    }
}

//! The node's ports: binds them, connects them with the services behind them, and closes them in order.

use std::net::SocketAddr;
use std::sync::Arc;

use annulus_cluster::access::{Access, Refusals};
use annulus_cluster::agreement::Agreement;
use annulus_cluster::components::Components;
use annulus_cluster::net::Network;
use annulus_cluster::parts::NodeParts;
use annulus_cluster::peer::{ClusterName, TonicTransport};
use annulus_cluster::placement::PlacementStore;
use annulus_cluster::slow_disk::DiskStanding;
use annulus_cluster::tasks::Tasks;
use annulus_replica::clock::{Clock, ComparedClock};
use annulus_replica::keyspace::Keyspaces;
use annulus_replica::watched::Watched;
use annulus_ring::RingEpoch;
use annulus_tls::{Certificates, ClientCertificate, SiteCertificates};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;
use tonic_health::ServingStatus;
use tonic_health::server::{HealthReporter, HealthService};

use super::data::Data;
use super::{Addresses, StartError};
use crate::config::{Config, Listen};
use crate::server::admin::{self, Sources, StatusSource};
use crate::server::answer_bytes::AnswerBytes;
use crate::server::client_edge::{ClientEdge, Parts};
use crate::server::contexts::Contexts;
use crate::server::headers::Marks;
use crate::server::listener::{Door, Listener, Protocol, Stop};
use crate::server::overview::Overview;
use crate::server::peer::PeerService;
use crate::server::phase::{Phase, PhaseSetter};
use crate::server::request_bytes::RequestBytes;
use crate::server::served::Served;
use crate::server::{grpc, http, redis};
use crate::telemetry::{Metrics, RingMetrics, Traces};

/// Longest time that the admin port's last answers may take when the node stops.
const ADMIN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);

/// Sockets of all ports. They are bound before anything else, so that a port in use is reported at once.
pub(super) struct Listeners {
    grpc: Listener,
    http: Listener,
    admin: Listener,
    peer: Listener,
    redis: Listener,
    redis_cluster: Listener,
    /// Certificate shown to clients, if it is a separate one.
    shown: Option<ClientCertificate>,
    addresses: Addresses,
}

impl Listeners {
    /// Binds all ports. `shown` is the certificate for clients, if it differs from the node's own.
    pub(super) async fn bind(
        network: &Network,
        listen: &Listen,
        shown: Option<ClientCertificate>,
    ) -> Result<Self, StartError> {
        let grpc = bind(network, "grpc", listen.grpc, Protocol::Grpc).await?;
        let http = bind(network, "http", listen.http, Protocol::Http).await?;
        let admin = bind(network, "admin", listen.admin, Protocol::Http).await?;
        let peer = bind(network, "peer", listen.peer, Protocol::Peer).await?;
        let redis = bind(network, "redis", listen.redis, Protocol::Redis).await?;
        let redis_cluster = listen.redis_cluster;
        let redis_cluster = bind(network, "redis_cluster", redis_cluster, Protocol::Redis).await?;
        let addresses = Addresses {
            grpc: grpc.1,
            http: http.1,
            admin: admin.1,
            peer: peer.1,
            redis: redis.1,
            redis_cluster: redis_cluster.1,
        };
        let door = |to: fn(Certificates) -> Door| {
            let certificates = network.certificates().cloned();
            certificates.map_or_default(to)
        };
        let for_clients = match (network.certificates(), shown.clone()) {
            (None, None) => Door::Open,
            (certificates, shown) => Door::Clients(certificates.cloned(), shown),
        };
        Ok(Self {
            grpc: grpc.0.behind(for_clients.clone()),
            http: http.0.behind(for_clients.clone()),
            admin: admin.0.before_clients().behind(door(Door::Anybody)),
            peer: peer.0.before_clients().behind(door(Door::Nodes)),
            redis: redis.0.behind(for_clients.clone()),
            redis_cluster: redis_cluster.0.behind(for_clients),
            shown,
            addresses,
        })
    }
}

pub(super) async fn bind(
    network: &Network,
    name: &'static str,
    address: SocketAddr,
    protocol: Protocol,
) -> Result<(Listener, SocketAddr), StartError> {
    let failed = |source| StartError::Listen {
        listener: name,
        address,
        source,
    };
    let listener = Listener::bind(network, name, address, protocol)
        .await
        .map_err(failed)?;
    let address = listener.address().map_err(failed)?;
    Ok((listener, address))
}

/// The parts of the node that its ports need.
pub(super) struct Core {
    pub(super) data: Data,
    pub(super) parts: NodeParts,
    pub(super) components: Components,
    pub(super) transport: TonicTransport,
    /// The node's own certificate with the authorities of the other sites, if there are any.
    pub(super) between_sites: Option<SiteCertificates>,
    pub(super) disks: DiskStanding,
    /// Whether the node vouches for its disk. It serves nothing before.
    pub(super) vouches: Arc<Watched<bool>>,
    pub(super) agreement: Agreement,
    pub(super) contexts: Contexts,
    pub(super) metrics: Metrics,
    pub(super) clock: ComparedClock,
    /// Whether the node takes part in the ring on its disk.
    pub(super) takes_part: bool,
}

/// The ports that are being served.
#[derive(Debug)]
pub(super) struct Edges {
    addresses: Addresses,
    /// Connections of clients, on all client ports together.
    clients: TaskTracker,
    clients_stop: Stop,
    /// Requests of clients, which may outlive their connections.
    requests: TaskTracker,
    admin: JoinHandle<()>,
    admin_stop: Stop,
}

impl Edges {
    /// Serves the ports. All but the admin port are closed instead if the disk holds another ring.
    pub(super) fn serve(
        listeners: Listeners,
        core: Core,
        config: &Config,
        phase: &Arc<PhaseSetter>,
    ) -> Self {
        let limits = &config.limits;
        let status = status_source(&core, config, phase, listeners.shown.clone());
        let overview = Overview::new(status.clone(), core.data.brought, &config.cluster_name);
        core.parts.tasks.until_stopped(overview.clone().follow());
        let lately = core.metrics.requests.lately().clone();
        let clock: Arc<dyn Clock> = Arc::new(core.clock.clone());
        core.parts.tasks.until_stopped(lately.follow(clock));
        let (health, follower) = health(&core, phase);
        core.parts.tasks.until_stopped(follower.follow());
        if core.takes_part {
            serve_peers(listeners.peer, &core, config);
        }

        let (metrics, admin_stop) = (core.metrics.requests.clone(), Stop::default());
        let (agreement, all_metrics) = (core.agreement.clone(), core.metrics.clone());
        let admin: Served = admin::router(status, agreement, all_metrics, limits).into();
        let admin = listeners
            .admin
            .serve(admin, limits.clone(), metrics, admin_stop.clone());
        let edges = Self {
            addresses: listeners.addresses,
            clients: TaskTracker::new(),
            clients_stop: Stop::default(),
            requests: TaskTracker::new(),
            admin: tokio::spawn(admin),
            admin_stop,
        };
        let (node_id, addresses) = (core.data.node_id, edges.addresses);
        if core.takes_part {
            let ports = [
                listeners.http,
                listeners.grpc,
                listeners.redis,
                listeners.redis_cluster,
            ];
            edges.serve_clients(ports, core, config, phase, (overview, health));
            tracing::info!(%node_id, ?addresses, "listening");
        } else {
            tracing::info!(%node_id, address = %addresses.admin, "only the admin port is open");
        }
        edges.clients.close();
        edges
    }

    fn serve_clients(
        &self,
        [http_port, grpc_port, redis_port, redis_cluster_port]: [Listener; 4],
        core: Core,
        config: &Config,
        phase: &PhaseSetter,
        (overview, health): (Overview, HealthService),
    ) {
        let (clients, clients_stop) = (&self.clients, &self.clients_stop);
        let metrics = core.metrics.requests.clone();
        let serve = |listener: Listener, served: Served| {
            listener.serve(
                served,
                config.limits.clone(),
                metrics.clone(),
                clients_stop.clone(),
            )
        };
        let clock: Arc<dyn Clock> = Arc::new(core.clock.clone());
        let (coordinator, brought) = (core.components.coordinator.clone(), core.data.brought);
        let (own, addresses) = (core.data.node_id, self.addresses);
        let edge = client_edge(core, config, phase, self.requests.clone());
        let for_clients = |router| {
            let marks = Marks::new(&config.name, coordinator.clone());
            Served::for_clients(router, edge.request_bytes().clone(), marks)
        };
        let mut http = http::router(edge.clone(), overview.clone(), config.console);
        if addresses.http.ip().is_loopback() {
            http = http::for_this_machine(http);
        }
        clients.spawn(serve(http_port, for_clients(http)));
        let drain = clients_stop.drain.clone();
        let ring = (coordinator.clone(), brought);
        let (grpc, key_value) = grpc::router(edge.clone(), overview, ring, health, drain);
        let grpc = for_clients(grpc).with_calls(key_value, edge.clone());
        clients.spawn(serve(grpc_port, grpc));
        let port = |address: SocketAddr| i32::from(address.port());
        let above_grpc = port(addresses.redis_cluster) - port(addresses.grpc);
        let listeners_of_channels = Arc::new(redis::Listeners::default());
        coordinator.be_heard_by(listeners_of_channels.clone());
        for (listener, port_above_grpc) in
            [(redis_port, None), (redis_cluster_port, Some(above_grpc))]
        {
            let cluster = redis::Cluster::new(coordinator.clone(), own, port_above_grpc);
            let outside = (clock.clone(), coordinator.randomness());
            let heard = listeners_of_channels.clone();
            let door = redis::Door::new(edge.clone(), outside, cluster, heard, &config.redis);
            clients.spawn(door.serve(listener, metrics.clone(), clients_stop.clone()));
        }
    }

    pub(super) fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Accepts no more connections and requests, and returns when the current ones have ended.
    pub(super) async fn finish_clients(&self) {
        self.clients_stop.drain.cancel();
        self.clients.wait().await;
        self.requests.close();
        self.requests.wait().await;
    }

    /// Closes clients' connections at once.
    pub(super) fn cut_clients(&self) {
        self.clients_stop.abort.cancel();
    }

    /// Closes the admin port, which must be the last one.
    pub(super) async fn finish_admin(self) {
        self.admin_stop.drain.cancel();
        if tokio::time::timeout(ADMIN_TIMEOUT, self.admin)
            .await
            .is_err()
        {
            self.admin_stop.abort.cancel();
        }
    }
}

fn status_source(
    core: &Core,
    config: &Config,
    phase: &PhaseSetter,
    shown: Option<ClientCertificate>,
) -> StatusSource {
    StatusSource::new(Sources {
        node_id: core.data.node_id,
        name: config.name.clone(),
        cluster_name: config.cluster_name.clone(),
        data_dir: config.data_dir.clone(),
        started: core.clock.now(),
        clock: core.clock.clone(),
        placement: core.data.placement.clone(),
        access: core.data.access.clone(),
        shown,
        between_sites: core.between_sites.clone(),
        keyspaces: core.parts.keyspaces.clone(),
        replica: core.data.replica.clone(),
        transport: core.transport.clone(),
        hints: core.data.hints.clone(),
        membership: core.components.membership.clone(),
        anti_entropy: core.components.anti_entropy.clone(),
        reaping: core.components.reaping.clone(),
        moves: core.components.moves.clone(),
        disks: core.disks.clone(),
        coordinator: core.components.coordinator.clone(),
        consistency: config.consistency,
        phase: phase.subscribe(),
    })
}

fn client_edge(
    core: Core,
    config: &Config,
    phase: &PhaseSetter,
    requests: TaskTracker,
) -> ClientEdge {
    let limits = &config.limits;
    let (traces, export) = Traces::new(&config.traces, &config.name);
    if let Some(export) = export {
        core.parts.tasks.until_stopped(export);
    }
    ClientEdge::new(Parts {
        coordinator: core.components.coordinator,
        agreement: core.agreement,
        access: Access {
            certificates: core.transport.certificates().cloned(),
            store: core.data.access,
            refusals: Refusals::default(),
            clock: Arc::new(core.clock.clone()),
            started: core.clock.now(),
        },
        contexts: core.contexts,
        phase: phase.subscribe(),
        overload: core.data.overload,
        request_bytes: RequestBytes::new(limits, &core.metrics.requests),
        answer_bytes: AnswerBytes::new(limits, core.metrics.requests.clone()),
        limits: limits.clone(),
        clock: Arc::new(core.clock),
        metrics: core.metrics.requests,
        traces,
        requests,
    })
}

fn serve_peers(listener: Listener, core: &Core, config: &Config) {
    let Tasks {
        background, stop, ..
    } = &core.parts.tasks;
    let responder = core.components.responder.clone();
    let name = ClusterName::new(&config.cluster_name);
    let links = core.transport.clone();
    let service = PeerService::new(responder, links, name, background.clone(), stop.clone());
    let metrics = core.metrics.requests.clone();
    let stop = Stop {
        drain: stop.clone(),
        ..Stop::default()
    };
    let limits = config.limits.clone();
    background.spawn(listener.serve(service.router(), limits, metrics, stop));
}

/// Returns the gRPC health service, and what keeps it in line with the placement and the node's phase.
fn health(core: &Core, phase: &Arc<PhaseSetter>) -> (HealthService, Follower) {
    let reporter = HealthReporter::new();
    let service = HealthService::from_health_reporter(reporter.clone());
    let follower = Follower {
        placement: core.data.placement.clone(),
        brought: core.data.brought,
        vouches: core.vouches.clone(),
        keyspaces: core.parts.keyspaces.clone(),
        phase: phase.clone(),
        reporter,
        ring: core.metrics.ring.clone(),
    };
    (service, follower)
}

struct Follower {
    placement: PlacementStore,
    brought: RingEpoch,
    vouches: Arc<Watched<bool>>,
    keyspaces: Arc<Keyspaces>,
    phase: Arc<PhaseSetter>,
    reporter: HealthReporter,
    ring: RingMetrics,
}

impl Follower {
    /// Lets the node serve once it has a placement of this cluster, vouches for its disk and knows the keyspaces.
    /// Reports each change to the health service.
    async fn follow(self) {
        let mut phases = self.phase.subscribe();
        loop {
            let (seen, vouches) = (self.placement.epoch(), self.vouches.get());
            let knows = self.keyspaces.version() > 0;
            phases.mark_unchanged();
            if let Some(placement) = self.placement.current() {
                self.ring.set(&placement);
                if vouches && knows && placement.epoch() > self.brought {
                    self.phase.set(Phase::Serving);
                }
            }
            self.report(&phases).await;
            tokio::select! {
                biased;
                changed = phases.changed() => if changed.is_err() { return },
                () = self.placement.epoch_after(seen) => {}
                _ = self.vouches.wait_for(|vouches| vouches), if !vouches => {}
                () = self.keyspaces.version_after(0), if !knows => {}
            }
        }
    }

    async fn report(&self, phases: &watch::Receiver<Phase>) {
        let status = match *phases.borrow() {
            Phase::Serving => ServingStatus::Serving,
            Phase::WaitingForPlacement | Phase::Draining { .. } | Phase::OtherRing => {
                ServingStatus::NotServing
            }
        };
        for service in grpc::SERVICES.into_iter().chain([""]) {
            self.reporter.set_service_status(service, status).await;
        }
    }
}

//! The node's ports: binds them, connects them with the services behind them, and closes them in order.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::access::{Access, Refusals};
use annulus_cluster::net::Network;
use annulus_cluster::peer::ClusterName;
use annulus_cluster::responder::Responder;
use annulus_replica::clock::Clock as _;
use annulus_replica::watched::Watched;
use annulus_tls::{Certificates, ClientCertificate};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;
use tonic_health::ServingStatus;
use tonic_health::server::{HealthReporter, HealthService};

use super::{Addresses, StartError};
use crate::config::{Config, Listen};
use crate::server::admin::{self, Sources};
use crate::server::connections;
use crate::server::overview::Overview;
use crate::server::peer::PeerService;
use crate::server::served::Served;
use crate::server::{grpc, http};
use annulus_edge::Traces;
use annulus_edge::answer_bytes::AnswerBytes;
use annulus_edge::client_edge::{ClientEdge, Parts};
use annulus_edge::contexts::Contexts;
use annulus_edge::headers::Marks;
use annulus_edge::listener::{Door, Listener, Protocol, Stop};
use annulus_edge::phase::{Phase, PhaseSetter};
use annulus_edge::request_bytes::RequestBytes;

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
    pub(super) shown: Option<ClientCertificate>,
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
        let door = |to: fn(Certificates) -> Door| {
            let certificates = network.certificates().cloned();
            certificates.map_or_default(to)
        };
        let for_clients = match (network.certificates(), shown.clone()) {
            (None, None) => Door::Open,
            (certificates, shown) => Door::Clients(certificates.cloned(), shown),
        };
        Ok(Self {
            grpc: grpc.behind(for_clients.clone()),
            http: http.behind(for_clients.clone()),
            admin: admin.before_clients().behind(door(Door::Anybody)),
            peer: peer.before_clients().behind(door(Door::Nodes)),
            redis: redis.behind(for_clients.clone()),
            redis_cluster: redis_cluster.behind(for_clients),
            shown,
        })
    }

    fn addresses(&self) -> Addresses {
        Addresses {
            grpc: self.grpc.address(),
            http: self.http.address(),
            admin: self.admin.address(),
            peer: self.peer.address(),
            redis: self.redis.address(),
            redis_cluster: self.redis_cluster.address(),
        }
    }
}

pub(super) async fn bind(
    network: &Network,
    name: &'static str,
    address: SocketAddr,
    protocol: Protocol,
) -> Result<Listener, StartError> {
    let bound = Listener::bind(network, name, address, protocol).await;
    bound.map_err(|source| StartError::Listen {
        listener: name,
        address,
        source,
    })
}

/// The parts of the node that its ports need.
pub(super) struct Core {
    pub(super) sources: Arc<Sources>,
    pub(super) responder: Responder,
    /// Whether the node vouches for its disk. It serves nothing before.
    pub(super) vouches: Arc<Watched<bool>>,
    pub(super) contexts: Contexts,
    /// Whether the node takes part in the ring on its disk.
    pub(super) takes_part: bool,
}

/// The ports that are being served.
#[derive(Debug)]
pub(super) struct Edges {
    pub(super) addresses: Addresses,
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
        let (sources, limits, addresses) = (&core.sources, &config.limits, listeners.addresses());
        let (node, metrics) = (&sources.node, sources.metrics.requests.clone());
        let overview = Overview::new(sources.clone());
        node.tasks.until_stopped(overview.clone().follow());
        let lately = metrics.lately().clone();
        node.tasks.until_stopped(lately.follow(node.clock.clone()));
        let reporter = HealthReporter::new();
        let health = HealthService::from_health_reporter(reporter.clone());
        let following = follow_phase(sources.clone(), core.vouches, phase.clone());
        node.tasks.until_stopped(following);
        let reporting = report_health(sources.clone(), phase.subscribe(), reporter);
        node.tasks.until_stopped(reporting);
        if core.takes_part {
            serve_peers(listeners.peer, core.responder, sources, config);
        }

        let (admin, admin_stop) = (admin::router(sources.clone(), limits), Stop::default());
        let admin = connections::serve(
            listeners.admin,
            admin,
            limits.clone(),
            metrics,
            admin_stop.clone(),
        );
        let edges = Self {
            addresses,
            clients: TaskTracker::new(),
            clients_stop: Stop::default(),
            requests: TaskTracker::new(),
            admin: tokio::spawn(admin),
            admin_stop,
        };
        let node_id = node.placement.node();
        if core.takes_part {
            let ports = [
                listeners.http,
                listeners.grpc,
                listeners.redis,
                listeners.redis_cluster,
            ];
            let edge = client_edge(sources, core.contexts, config, edges.requests.clone());
            edges.serve_clients(ports, &edge, sources, config, (overview, health));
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
        edge: &ClientEdge,
        sources: &Sources,
        config: &Config,
        (overview, health): (Overview, HealthService),
    ) {
        let (clients, clients_stop) = (&self.clients, &self.clients_stop);
        let (coordinator, metrics) = (&sources.coordinator, edge.metrics());
        let serve = |listener: Listener, served: Served| {
            let limits = config.limits.clone();
            clients.spawn(connections::serve(
                listener,
                served,
                limits,
                metrics.clone(),
                clients_stop.clone(),
            ));
        };
        let (own, addresses) = (sources.node.placement.node(), self.addresses);
        let for_clients = |router| {
            let marks = Marks::new(&config.name, coordinator.clone());
            Served::for_clients(router, edge, marks)
        };
        let mut http = http::router(edge.clone(), overview.clone(), config.console);
        if addresses.http.ip().is_loopback() {
            http = http::for_this_machine(http);
        }
        serve(http_port, for_clients(http));
        let drain = clients_stop.drain.clone();
        let ring = (coordinator.clone(), sources.brought);
        let (grpc, key_value) = grpc::router(edge.clone(), overview, ring, health, drain);
        let grpc = for_clients(grpc).with_calls(key_value, edge.clone());
        serve(grpc_port, grpc);
        let port = |address: SocketAddr| i32::from(address.port());
        let above_grpc = port(addresses.redis_cluster) - port(addresses.grpc);
        let listeners_of_channels = Arc::new(annulus_redis::Listeners::default());
        coordinator.be_heard_by(listeners_of_channels.clone());
        for (listener, port_above_grpc) in
            [(redis_port, None), (redis_cluster_port, Some(above_grpc))]
        {
            let cluster = annulus_redis::Cluster::new(coordinator.clone(), own, port_above_grpc);
            let outside = (sources.node.clock.clone(), coordinator.randomness());
            let heard = listeners_of_channels.clone();
            let door =
                annulus_redis::Door::new(edge.clone(), outside, cluster, heard, &config.redis);
            clients.spawn(door.serve(listener, metrics.clone(), clients_stop.clone()));
        }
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

fn client_edge(
    sources: &Sources,
    contexts: Contexts,
    config: &Config,
    requests: TaskTracker,
) -> ClientEdge {
    let (node, limits, metrics) = (&sources.node, &config.limits, &sources.metrics.requests);
    let (traces, export) = Traces::new(&config.traces.endpoint, &config.name);
    if let Some(export) = export {
        node.tasks.until_stopped(export);
    }
    ClientEdge::new(Parts {
        coordinator: sources.coordinator.clone(),
        agreement: sources.agreement.clone(),
        access: Access {
            certificates: sources.transport.certificates().cloned(),
            store: sources.access.clone(),
            refusals: Refusals::default(),
            clock: node.clock.clone(),
            started: sources.clock.now(),
        },
        contexts,
        phase: sources.phase.clone(),
        overload: node.overload.clone(),
        request_bytes: RequestBytes::new(limits, metrics),
        answer_bytes: AnswerBytes::new(limits, metrics.clone()),
        limits: limits.clone(),
        clock: node.clock.clone(),
        metrics: metrics.clone(),
        traces,
        requests,
    })
}

fn serve_peers(listener: Listener, responder: Responder, sources: &Sources, config: &Config) {
    let (background, stop) = (&sources.node.tasks.background, &sources.node.tasks.stop);
    let name = ClusterName::new(&config.cluster_name);
    let links = sources.transport.clone();
    let service = PeerService::new(responder, links, name, background.clone(), stop.clone());
    let stop = Stop {
        drain: stop.clone(),
        ..Stop::default()
    };
    let (limits, metrics) = (config.limits.clone(), sources.metrics.requests.clone());
    background.spawn(connections::serve(
        listener,
        service.router(),
        limits,
        metrics,
        stop,
    ));
}

/// Lets the node serve once it has a placement of this cluster, vouches for its disk and knows the keyspaces.
async fn follow_phase(
    sources: Arc<Sources>,
    vouching: Arc<Watched<bool>>,
    phase: Arc<PhaseSetter>,
) {
    let (node, mut phases) = (&sources.node, phase.subscribe());
    loop {
        let (seen, vouches) = (node.placement.epoch(), vouching.get());
        let knows = node.keyspaces.version() > 0;
        phases.mark_unchanged();
        if let Some(placement) = node.placement.current() {
            sources.metrics.ring.set(&placement);
            if vouches && knows && placement.epoch() > sources.brought {
                phase.set(Phase::Serving);
            }
        }
        tokio::select! {
            biased;
            changed = phases.changed() => if changed.is_err() { return },
            () = node.placement.epoch_after(seen) => {}
            _ = vouching.wait_for(|vouches| vouches), if !vouches => {}
            () = node.keyspaces.version_after(0), if !knows => {}
        }
    }
}

/// Has the gRPC health service say what `/readyz` says.
async fn report_health(
    sources: Arc<Sources>,
    mut phases: watch::Receiver<Phase>,
    health: HealthReporter,
) {
    /// Disks, clocks and connections announce no change, so they are polled.
    const POLL_INTERVAL: Duration = Duration::from_millis(250);
    let mut reported = None;
    loop {
        let status = match sources.why_not_ready() {
            None => ServingStatus::Serving,
            Some(_) => ServingStatus::NotServing,
        };
        if reported.replace(status) != Some(status) {
            for service in grpc::SERVICES.into_iter().chain([""]) {
                health.set_service_status(service, status).await;
            }
        }
        if let Ok(Err(_)) = tokio::time::timeout(POLL_INTERVAL, phases.changed()).await {
            return;
        }
    }
}

//! The composition root: builds the node from its parts, and starts and stops them in order.
//!
//! Start: the ports are bound → the data is opened → transport → components and their jobs → the ports are served.
//! A node without a placement is alive but not ready. So is one whose disk holds another ring than it runs for.
//!
//! Stop ([`Node::drain`]): readiness is withdrawn → the clients' ports and the coordinator finish their requests →
//! connections to other nodes and background work end → storage records a clean end → the admin port closes last.
//!
//! Leaves to others: everything that happens while the node runs.

mod caches;
mod data;
mod directory;
mod edges;
pub(crate) mod own_state;
mod simulated;
mod sites;
pub(crate) mod vouching;

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::ContextKey;
use annulus_cluster::access::AccessStore;
use annulus_cluster::agreement::{Agreement, AgreementSettings};
use annulus_cluster::components::{ComponentMetrics, Components, Inputs};
use annulus_cluster::membership::{Membership, MembershipView, OwnState};
use annulus_cluster::net::{Network, Resolver};
use annulus_cluster::parts::NodeParts;
use annulus_cluster::peer::{ClusterName, Peers, TonicTransport};
use annulus_cluster::rebuild::OtherCopies;
use annulus_cluster::slow_disk::DiskStanding;
use annulus_cluster::tasks::{Tasks, blocking};
use annulus_replica::clock::{Clock, ComparedClock, SystemClock};
use annulus_replica::entropy::{Randomness, SystemRandomness};
use annulus_replica::keyspace::Keyspaces;
use annulus_replica::storage::DataDir;
use annulus_replica::watched::Watched;
use annulus_ring::NodeId;
use annulus_tls::{Certificates, ClientCertificate, Role};
use prometheus_client::registry::Registry;
use tokio::time::timeout;

use self::data::Data;
use self::edges::{Core, Edges, Listeners};
use self::own_state::own_state;
use self::sites::SitesPort;
use crate::config::{Config, ConfigError};
use crate::server::admin::{Sources, Withheld};
use crate::telemetry::{CertificateCollector, Metrics};
use annulus_edge::contexts::Contexts;
use annulus_edge::phase::{Phase, PhaseSetter};

#[cfg(feature = "simulation")]
pub use self::simulated::Simulated;

/// File in the data directory that keeps the last known addresses of other nodes.
const ADDRESSES: &str = "peer-addresses";

/// Longest time spent on telling other nodes that this one stops. It is short because they detect the stop by
/// themselves anyway.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(500);

/// Interval at which the certificate files are checked for changes.
const CERTIFICATES_READ_EVERY: Duration = Duration::from_secs(10);

/// Reason why a node did not start. Nothing was served.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration can't be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data directory or the data in it can't be used.
    #[error("open the data: {0}")]
    Data(String),
    /// An address can't be listened on.
    #[error("listen on {address} ({listener}): {source}")]
    Listen {
        /// Name of the listener, such as `grpc`.
        listener: &'static str,
        /// Address that was to be listened on.
        address: SocketAddr,
        /// Error of the operating system.
        source: std::io::Error,
    },
}

/// Addresses on which a running node listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// Address for gRPC clients.
    pub grpc: SocketAddr,
    /// Address for HTTP clients.
    pub http: SocketAddr,
    /// Address for other nodes.
    pub peer: SocketAddr,
    /// Address for the admin API and metrics, used by the operator.
    pub admin: SocketAddr,
    /// Address for Redis clients.
    pub redis: SocketAddr,
    /// Address for Redis clients that speak the Redis Cluster protocol.
    pub redis_cluster: SocketAddr,
}

/// A running node. To stop it, [drain](Self::drain) it: a node that is only dropped keeps running until its runtime
/// ends.
#[derive(Debug)]
#[must_use]
pub struct Node {
    /// The open data directory; `None` in simulations, which have no files.
    dir: Option<Arc<DataDir>>,
    drain_timeout: Duration,
    phase: Arc<PhaseSetter>,
    parts: NodeParts,
    edges: Edges,
    membership: Membership,
}

/// The node's environment (clocks, randomness, network), and what exists before its data is opened.
struct Environment {
    clocks: ComparedClock,
    /// A handle to `clocks`, for the parts that only read the time.
    clock: Arc<dyn Clock>,
    randomness: Arc<dyn Randomness>,
    network: Network,
    context_key: ContextKey,
    keyspaces: Arc<Keyspaces>,
    tasks: Tasks,
    registry: Registry,
}

impl Environment {
    fn new(
        clock: Arc<dyn Clock>,
        randomness: Arc<dyn Randomness>,
        network: Network,
        context_key: ContextKey,
    ) -> Self {
        let clocks = ComparedClock::new(clock);
        Self {
            clock: Arc::new(clocks.clone()),
            clocks,
            randomness,
            network,
            context_key,
            keyspaces: Arc::new(Keyspaces::unknown()),
            tasks: Tasks::default(),
            registry: Metrics::registry(),
        }
    }
}

/// Reason why a node did not stop cleanly. The next start treats the end of its log as suspect.
#[derive(Debug, thiserror::Error)]
#[error("the node's data did not end clean: {0}")]
pub struct UncleanEnd(String);

impl Node {
    /// Opens the data and begins to listen.
    ///
    /// The node serves requests once it has a placement of this cluster, vouches for its disk, and knows the keyspaces.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        config.validate()?;
        let context_key = config.read_context_key()?;
        let network = network(&config).await?;
        let shown = client_certificate(&config).await?;
        let listeners = Listeners::bind(&network, &config.listen, shown.clone()).await?;
        let sites = SitesPort::bind(&config, &network).await?;
        let (clock, randomness) = (Arc::new(SystemClock), Arc::new(SystemRandomness));
        let mut around = Environment::new(clock, randomness, network, context_key);
        let data = data::open(&config, &mut around).await?;
        let (own, tasks) = (around.network.certificates(), &around.tasks);
        let certificates = CertificateCollector {
            own: own.cloned(),
            shown: shown.clone(),
            sites: sites.certificates(),
        };
        around.registry.register_collector(Box::new(certificates));
        if let Some(own) = own {
            tasks.until_stopped(own.clone().follow(CERTIFICATES_READ_EVERY));
        }
        if let Some(shown) = shown {
            tasks.until_stopped(shown.follow(CERTIFICATES_READ_EVERY));
        }
        Ok(Self::compose(&config, around, data, listeners, sites))
    }

    /// Builds the node from its parts, and begins to serve.
    fn compose(
        config: &Config,
        mut around: Environment,
        data: Data,
        listeners: Listeners,
        sites: SitesPort,
    ) -> Self {
        // Before any other task, which would take an older disk for the latest one.
        let (own, vouches) = begin_to_vouch(&data, &around);
        let clock = around.clocks.registered(&mut around.registry);
        let phase = Arc::new(first_phase(config, &data));
        let takes_part = phase.get() != Phase::OtherRing;
        let (parts, transport) = connect(config, &around, clock, &data, takes_part);
        let mut registry = around.registry;
        let between_sites = sites.certificates();
        let agreement = agree(config, &parts, &data, &around.context_key);
        let (sites, other_sites) = sites.connect(config, (&parts, &agreement), &mut registry);
        let disks = DiskStanding::registered(&mut registry);
        let inputs = Inputs {
            own,
            clock: around.clocks.clone(),
            disks: disks.clone(),
            agreement: Some(agreement.clone()),
            other_sites,
        };
        let metrics = ComponentMetrics::registered(&mut registry);
        let components = Components::assemble(&parts, config.components(), inputs, metrics);
        components.anti_entropy.register(&mut registry);
        components.start(|_| takes_part);
        if let Some(dir) = data.dir.as_ref().filter(|_| takes_part) {
            directory::look_after(dir, config, &parts);
        }
        let metrics = Metrics::complete(registry, &config.data_dir);
        if let Some(sites) = sites.filter(|_| takes_part) {
            sites.serve(config, components.coordinator.clone(), &metrics);
        }

        let sources = Sources {
            node: parts.clone(),
            name: config.name.clone(),
            cluster_name: config.cluster_name.clone(),
            data_dir: config.data_dir.clone(),
            started: around.clocks.now(),
            clock: around.clocks,
            brought: data.brought,
            access: data.access,
            shown: listeners.shown.clone(),
            between_sites,
            transport,
            membership: components.membership.clone(),
            anti_entropy: components.anti_entropy,
            reaping: components.reaping,
            moves: components.moves,
            repairs: components.repairs,
            disks,
            coordinator: components.coordinator,
            consistency: config.consistency,
            phase: phase.subscribe(),
            withheld: Withheld::default(),
            agreement,
            metrics,
        };
        let core = Core {
            sources: Arc::new(sources),
            responder: components.responder,
            vouches,
            contexts: Contexts::new(around.context_key),
            takes_part,
        };
        Self {
            edges: Edges::serve(listeners, core, config, &phase),
            dir: data.dir,
            drain_timeout: config.drain_timeout,
            phase,
            parts,
            membership: components.membership,
        }
    }

    /// Returns the node's identity, which is kept in its data directory.
    pub fn id(&self) -> NodeId {
        self.parts.placement.node()
    }

    /// Returns the addresses on which the node listens.
    pub fn addresses(&self) -> Addresses {
        self.edges.addresses
    }

    /// Resolves with the reason when the disk can no longer be trusted. The process must then exit at once with an
    /// error.
    pub async fn failed(&self) -> String {
        let reason = self.parts.replica.fatal().await;
        if self.parts.replica.database_is_damaged()
            && let Some(dir) = self.dir.clone()
        {
            if !OtherCopies(self.parts.clone()).serve_all().await {
                tracing::error!(
                    "the damaged database stays: too few other nodes serve what it has; this one asks again when it meets \
                     the damage after its next start"
                );
                return reason;
            }
            let why = reason.clone();
            blocking(move || data::note_lost(&dir, &why)).await;
        }
        reason
    }

    /// Stops the node in order. Takes at most `drain_timeout` for client requests, up to 3.5 s for other nodes and the
    /// admin port, and the time of the last write to disk.
    pub async fn drain(self) -> Result<(), UncleanEnd> {
        let has_served = self.phase.get() == Phase::Serving;
        self.phase.set(Phase::Draining { has_served });
        let finished = async {
            self.edges.finish_clients().await;
            self.parts.tasks.finish_requests().await;
        };
        if timeout(self.drain_timeout, finished).await.is_err() {
            tracing::warn!(timeout = ?self.drain_timeout, "requests are cut off");
            self.edges.cut_clients();
        }
        self.report_hints();
        let left = timeout(LEAVE_TIMEOUT, self.membership.leave()).await;
        if left.is_err() {
            tracing::debug!("nobody hears that this node stops");
        }
        self.parts.tasks.stop_background().await;
        let ended = self.parts.replica.stop().await;
        let ended = ended.map_err(|error| UncleanEnd(error.to_string()));
        self.edges.finish_admin().await;
        tracing::info!(clean = ended.is_ok(), "stopped");
        ended
    }

    /// Logs which hints for other nodes remain on this disk. A node that is to leave the cluster for good must not have
    /// any.
    fn report_hints(&self) {
        for (target, kept) in self.parts.hints.backlog() {
            tracing::warn!(
                %target,
                hints = kept.hints,
                sloppy = kept.sloppy,
                "stopping with writes that another node lacks; they are delivered after the next start"
            );
        }
    }
}

/// Returns the phase in which the node starts.
///
/// A node on a disk of another ring does not end, because only it can tell the operator what is on the disk.
fn first_phase(config: &Config, data: &Data) -> PhaseSetter {
    let phase = PhaseSetter::default();
    let placed = data.placement.current().map(|it| it.cluster_id());
    let held = placed.or_else(|| data.dir.as_ref()?.cluster_id());
    if let (Some(held), Some(meant)) = (held, config.cluster_id)
        && held != meant
    {
        tracing::error!(
            %held,
            %meant,
            "this disk holds another ring than the node runs for, so it serves no clients and talks to no other \
             node: give the node its own disk or an empty one"
        );
        phase.set(Phase::OtherRing);
    }
    phase
}

/// Returns the operating system's network, encrypted if the node has certificates.
async fn network(config: &Config) -> Result<Network, StartError> {
    let resolver = Resolver::kept_in(config.data_dir.join(ADDRESSES));
    if config.tls_dir.as_os_str().is_empty() {
        return Ok(Network::System(resolver));
    }
    let unusable = |error: &dyn Display| ConfigError::field("tls_dir", error.to_string());
    let certificates = Certificates::open(&config.tls_dir).await;
    let certificates = certificates.map_err(|error| unusable(&error))?;
    // A lost file or a misspelt field must not open a node that has users.
    if AccessStore::is_in(&config.data_dir) {
        let stated = certificates.held().check_states_clients();
        stated.map_err(|error| unusable(&error))?;
    }
    let shown = certificates.held().identity.clone();
    if shown.role != Role::Node(config.name.clone()) {
        tracing::warn!(certificate = %shown, node = config.name, "the certificate has another name: other nodes refuse it, \
            unless the placement has that name");
    }
    Ok(Network::Encrypted(certificates, resolver))
}

/// Returns the separate certificate for clients; `None` if clients are shown the node's own.
async fn client_certificate(config: &Config) -> Result<Option<ClientCertificate>, StartError> {
    if config.client_tls_dir.as_os_str().is_empty() {
        return Ok(None);
    }
    let shown = ClientCertificate::open(&config.client_tls_dir).await;
    let shown = shown.map_err(|error| ConfigError::field("client_tls_dir", error.to_string()))?;
    Ok(Some(shown))
}

/// Starts the transport to other nodes, and returns it with the parts that all components share.
///
/// Unless the node `takes_part` in the ring on its disk, its links are stopped before they connect, and all calls fail.
fn connect(
    config: &Config,
    around: &Environment,
    clock: Arc<dyn Clock>,
    data: &Data,
    takes_part: bool,
) -> (NodeParts, TonicTransport) {
    let links_stop = around.tasks.stop.child_token();
    if !takes_part {
        links_stop.cancel();
    }
    let transport = TonicTransport::start(
        around.network.clone(),
        ClusterName::new(&config.cluster_name),
        data.placement.clone(),
        clock.clone(),
        around.randomness.clone(),
        around.tasks.background.clone(),
        links_stop,
    );
    let peers = Peers::new(
        Arc::new(transport.clone()),
        data.placement.clone(),
        data.replica.clone(),
        clock.clone(),
    );
    let parts = NodeParts {
        placement: data.placement.clone(),
        keyspaces: around.keyspaces.clone(),
        replica: data.replica.clone(),
        peers,
        membership: MembershipView::default(),
        hints: data.hints.clone(),
        site_notes: config.sites.notes(&data.replica),
        overload: data.overload.clone(),
        tasks: around.tasks.clone(),
        clock,
        randomness: around.randomness.clone(),
    };
    (parts, transport)
}

/// Creates this node's part in the agreement on the ring's keyspaces.
fn agree(config: &Config, parts: &NodeParts, data: &Data, secret: &ContextKey) -> Agreement {
    let settings = AgreementSettings {
        storage: data.agreed.0.clone(),
        configured: config
            .first_keyspaces()
            .expect("the configuration was validated before anything was started"),
        levels: config.consistency,
        secret: secret.clone(),
    };
    Agreement::new(parts, settings, data.agreed.1.clone())
}

/// Returns the state that this node reports by gossip, and whether it vouches for its disk, before which it serves
/// nothing. Also starts the task that acts on what other nodes know of this disk.
fn begin_to_vouch(data: &Data, around: &Environment) -> (OwnState, Arc<Watched<bool>>) {
    let placement = data.placement.current();
    let (verdicts, vouches, acting) = vouching::begin(&data.replica, placement.as_deref());
    around.tasks.until_stopped(acting);
    let load = data.overload.clone();
    let in_flight = move || u32::try_from(load.requests_in_flight()).unwrap_or(u32::MAX);
    let keyspaces = &around.keyspaces;
    let own = own_state(&data.replica, &data.hints, keyspaces, in_flight, verdicts);
    (own, vouches)
}

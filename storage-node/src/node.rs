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
use annulus_cluster::hints::Hints;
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
use annulus_replica::replica::Replica;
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
use crate::server::contexts::Contexts;
use crate::server::phase::{Phase, PhaseSetter};
use crate::telemetry::{CertificateCollector, Metrics};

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
    id: NodeId,
    /// The open data directory; `None` in simulations, which have no files.
    dir: Option<Arc<DataDir>>,
    drain_timeout: Duration,
    phase: Arc<PhaseSetter>,
    replica: Replica,
    hints: Hints,
    others: OtherCopies,
    edges: Edges,
    membership: Membership,
    tasks: Tasks,
}

/// The node's environment (clocks, randomness, network) and its opened data.
struct Environment {
    clocks: ComparedClock,
    randomness: Arc<dyn Randomness>,
    network: Network,
    context_key: ContextKey,
    keyspaces: Arc<Keyspaces>,
    tasks: Tasks,
    data: Data,
    sites: SitesPort,
    registry: Registry,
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
        let clocks = ComparedClock::new(Arc::new(SystemClock));
        let clock: Arc<dyn Clock> = Arc::new(clocks.clone());
        let randomness: Arc<dyn Randomness> = Arc::new(SystemRandomness);
        let mut registry = Metrics::registry();
        let keyspaces = Arc::new(Keyspaces::unknown());
        let tasks = Tasks::default();
        let with = (&keyspaces, &tasks.requests);
        let data = data::open(&config, &clock, &randomness, &mut registry, with).await?;
        registry.register_collector(Box::new(CertificateCollector {
            own: network.certificates().cloned(),
            shown: shown.clone(),
            sites: sites.certificates(),
        }));
        if let Some(certificates) = network.certificates() {
            let following = certificates.clone().follow(CERTIFICATES_READ_EVERY);
            tasks.until_stopped(following);
        }
        if let Some(shown) = shown {
            tasks.until_stopped(shown.follow(CERTIFICATES_READ_EVERY));
        }
        let around = Environment {
            clocks,
            randomness,
            network,
            context_key,
            keyspaces,
            tasks,
            data,
            sites,
            registry,
        };
        Ok(Self::compose(&config, listeners, around))
    }

    /// Builds the node from its parts, and begins to serve.
    fn compose(config: &Config, listeners: Listeners, around: Environment) -> Self {
        let Environment {
            clocks,
            randomness,
            network,
            context_key,
            keyspaces,
            tasks,
            data,
            sites,
            mut registry,
        } = around;
        // Before any other task, which would take an older disk for the latest one.
        let (own, vouches) = begin_to_vouch(&data, &keyspaces, &tasks);
        let clock = clocks.registered(&mut registry);
        let phase = Arc::new(first_phase(config, &data));
        let takes_part = phase.get() != Phase::OtherRing;
        let outside = (network, clock, randomness);
        let (parts, transport) = connect(config, outside, &data, keyspaces, &tasks, takes_part);
        let between_sites = sites.certificates();
        let (sites, other_sites) = sites.connect(config, &parts, &mut registry);
        let agreement = agree(config, &parts, &data, &context_key);
        let disks = DiskStanding::registered(&mut registry);
        let inputs = Inputs {
            own,
            clock: clocks.clone(),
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

        let (membership, others) = (components.membership.clone(), OtherCopies(parts.clone()));
        let core = Core {
            data,
            parts,
            components,
            transport,
            between_sites,
            disks,
            vouches,
            agreement,
            contexts: Contexts::new(context_key),
            metrics,
            clock: clocks,
            takes_part,
        };
        let (id, dir) = (core.data.node_id, core.data.dir.clone());
        let (replica, hints) = (core.data.replica.clone(), core.data.hints.clone());
        let edges = Edges::serve(listeners, core, config, &phase);
        Self {
            id,
            dir,
            drain_timeout: config.drain_timeout,
            phase,
            replica,
            hints,
            others,
            edges,
            membership,
            tasks,
        }
    }

    /// Returns the node's identity, which is kept in its data directory.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the addresses on which the node listens.
    pub fn addresses(&self) -> Addresses {
        self.edges.addresses()
    }

    /// Resolves with the reason when the disk can no longer be trusted. The process must then exit at once with an
    /// error.
    pub async fn failed(&self) -> String {
        let reason = self.replica.fatal().await;
        if self.replica.database_is_damaged()
            && let Some(dir) = self.dir.clone()
        {
            if !self.others.serve_all().await {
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
            self.tasks.finish_requests().await;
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
        self.tasks.stop_background().await;
        let ended = self
            .replica
            .stop()
            .await
            .map_err(|error| UncleanEnd(error.to_string()));
        self.edges.finish_admin().await;
        tracing::info!(clean = ended.is_ok(), "stopped");
        ended
    }

    /// Logs which hints for other nodes remain on this disk. A node that is to leave the cluster for good must not have
    /// any.
    fn report_hints(&self) {
        for (target, kept) in self.hints.backlog() {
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
    let phase = PhaseSetter::new();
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
    (network, clock, randomness): (Network, Arc<dyn Clock>, Arc<dyn Randomness>),
    data: &Data,
    keyspaces: Arc<Keyspaces>,
    tasks: &Tasks,
    takes_part: bool,
) -> (NodeParts, TonicTransport) {
    let links_stop = tasks.stop.child_token();
    if !takes_part {
        links_stop.cancel();
    }
    let transport = TonicTransport::start(
        network,
        ClusterName::new(&config.cluster_name),
        data.placement.clone(),
        clock.clone(),
        randomness.clone(),
        tasks.background.clone(),
        links_stop,
    );
    let peers = Peers::new(
        Arc::new(transport.clone()),
        data.placement.clone(),
        clock.clone(),
    );
    let parts = NodeParts {
        placement: data.placement.clone(),
        keyspaces,
        replica: data.replica.clone(),
        peers,
        membership: MembershipView::default(),
        hints: data.hints.clone(),
        site_notes: config.sites.notes(&data.replica),
        overload: data.overload.clone(),
        tasks: tasks.clone(),
        clock,
        randomness,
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
fn begin_to_vouch(
    data: &Data,
    keyspaces: &Arc<Keyspaces>,
    tasks: &Tasks,
) -> (OwnState, Arc<Watched<bool>>) {
    let placement = data.placement.current();
    let (verdicts, vouches, acting) = vouching::begin(&data.replica, placement.as_deref());
    tasks.until_stopped(acting);
    let load = data.overload.clone();
    let in_flight = move || u32::try_from(load.requests_in_flight()).unwrap_or(u32::MAX);
    let own = own_state(&data.replica, &data.hints, keyspaces, in_flight, verdicts);
    (own, vouches)
}

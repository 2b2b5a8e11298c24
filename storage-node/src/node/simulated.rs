//! A node within a simulation: composed like a real one, but with simulated disk, clocks and network.
#![cfg(feature = "simulation")]

use std::sync::Arc;

use annulus_causality::ContextKey;
use annulus_cluster::access::AccessStore;
use annulus_cluster::agreement;
use annulus_cluster::hints::Hints;
use annulus_cluster::net::{Network, SimulatedNetwork};
use annulus_cluster::overload::Overload;
use annulus_cluster::placement::{PlacementStorage, PlacementStore};
use annulus_replica::replica::Replica;
use annulus_replica::storage::Store;
use annulus_ring::{NodeId, RingEpoch};

use super::data::{Data, data_error, hint_parts, replica_options};
use super::edges::Listeners;
use super::sites::SitesPort;
use super::{Environment, Node, StartError};
use crate::config::Config;
use crate::simulation::{Chance, SimClock, SimDisk, SimFile};

/// Environment that a simulation provides for one run of a node.
#[derive(Debug)]
pub struct Simulated {
    /// Identity of the node, which belongs to its disk.
    pub id: NodeId,
    /// Simulated disk with the node's data.
    pub disk: SimDisk,
    /// File with the placement and the ring's keyspaces, on the same disk.
    pub placement: SimFile,
    /// The node's simulated clocks.
    pub clock: Arc<SimClock>,
    /// Source of randomness, repeatable from the simulation's seed.
    pub randomness: Arc<Chance>,
    /// Simulated network of the node.
    pub network: Arc<dyn SimulatedNetwork>,
    /// Secret key of the cluster that signs causal contexts.
    pub context_key: [u8; 32],
}

impl Node {
    /// Starts a node within a simulation, like [`Node::start`] but without threads, files and sockets.
    pub async fn start_simulated(config: Config, around: Simulated) -> Result<Self, StartError> {
        config.validate()?;
        let network = Network::Simulated(around.network.clone());
        let listeners = Listeners::bind(&network, &config.listen, None).await?;
        let sites = SitesPort::bind(&config, &network).await?;
        let (clock, randomness) = (around.clock.clone(), around.randomness.clone());
        let context_key = ContextKey::new(around.context_key);
        let mut environment = Environment::new(clock, randomness, network, context_key);
        let data = open(&config, &around, &mut environment).await?;
        Ok(Self::compose(&config, environment, data, listeners, sites))
    }
}

async fn open(
    config: &Config,
    around: &Simulated,
    environment: &mut Environment,
) -> Result<Data, StartError> {
    let (clock, randomness) = (&environment.clock, &environment.randomness);
    let registry = &mut environment.registry;
    let engine = around.disk.open();
    let pace = engine.pace();
    let had_data = around.placement.read().is_some();
    let store = Store::over_disk_of_node(Arc::new(engine), had_data).map_err(data_error)?;
    let store = store.with_free_space(around.disk.free_space());
    let options = replica_options(config);
    let replica =
        Replica::start_in_tasks(pace, &options, store, clock, randomness.clone(), registry);
    let replica = replica.map_err(data_error)?;
    let storage = PlacementStorage::Simulated(around.placement.clone());
    let placement = PlacementStore::open(around.id, storage, replica.clone()).await;
    let overload = Overload::new(config.limits.concurrency(), clock.clone(), registry);
    let parts = hint_parts(config, &replica, &overload, environment);
    let hints = Hints::load(parts);
    let keyspaces = agreement::VoteStorage::Simulated(around.placement.clone());
    let record = keyspaces.read().await.map_err(data_error)?;
    Ok(Data {
        dir: None,
        agreed: (keyspaces, record),
        replica,
        placement: placement.map_err(data_error)?,
        access: AccessStore::default(),
        brought: RingEpoch(0),
        hints: hints.map_err(data_error)?,
        overload,
    })
}

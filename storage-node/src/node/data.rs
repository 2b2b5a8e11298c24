//! Opens the data directory: storage, placement, keyspaces and hints.

use std::sync::Arc;

use annulus_cluster::access::AccessStore;
use annulus_cluster::agreement::{self, Record};
use annulus_cluster::hints::{HintMetrics, HintParts, Hints};
use annulus_cluster::overload::Overload;
use annulus_cluster::placement::{self, InstallError, PlacementStorage, PlacementStore};
use annulus_cluster::tasks::blocking;
use annulus_replica::replica::{Replica, ReplicaError, ReplicaOptions};
use annulus_replica::storage::free_space::disk_space;
use annulus_replica::storage::{
    DataDir, EngineError, RocksOptions, Store, StoreError, lost_database,
};
use annulus_ring::RingEpoch;
use prometheus_client::metrics::counter::{ConstCounter, Counter};

use super::{Environment, StartError};
use crate::config::{Config, EngineKind};

/// What to do about a damaged database that is not replaced.
const WAY_OUT: &str = "the database is kept, because this node knows of no second replica. If there is none, keep \
                       this directory, and restore a backup into a new cluster; otherwise replace this node's disk";

/// The node's opened data.
#[derive(Debug)]
pub(super) struct Data {
    /// The data directory; `None` in simulations, which have no files.
    pub(super) dir: Option<Arc<DataDir>>,
    /// Where the agreed keyspaces of the ring are stored, and the record that was found there.
    pub(super) agreed: (agreement::VoteStorage, Record),
    pub(super) replica: Replica,
    pub(super) placement: PlacementStore,
    pub(super) access: AccessStore,
    /// Epoch of the placement that came with a disk from a cluster of another name; 0 if there was none. Its addresses
    /// lead to that cluster, so only later placements are used.
    pub(super) brought: RingEpoch,
    pub(super) hints: Hints,
    pub(super) overload: Overload,
}

/// Opens the data directory, replays the log, and loads the placement from disk.
pub(super) async fn open(config: &Config, around: &mut Environment) -> Result<Data, StartError> {
    let (clock, randomness) = (&around.clock, &around.randomness);
    let registry = &mut around.registry;
    let dir = DataDir::open(&config.data_dir, randomness.as_ref()).map_err(data_error)?;
    let dir = Arc::new(dir);
    let agreed = agreement::VoteStorage::DataDir(dir.clone());
    let record = agreed.read().await.map_err(data_error)?;
    let set_aside = Counter::default();
    let help = "Damaged databases that this start has replaced by an empty one";
    registry.register("databases_set_aside", help, set_aside.clone());
    let store = match config.storage.engine {
        EngineKind::Memory => Store::in_memory(),
        EngineKind::Rocksdb => {
            let (dir, options) = (dir.clone(), config.storage.rocks_options());
            // A compaction that meets damage fails all writes. If one of the start failed, the database would be set
            // aside before the node could ask whether the others can do without it.
            let options = RocksOptions {
                defers_compactions: true,
                ..options.staggered(randomness.u64())
            };
            let now_ms = clock.wall_ms();
            // Replaying a long log takes seconds.
            let opening = blocking(move || open_store(&dir, &options, now_ms, &set_aside));
            opening.await.map_err(data_error)?
        }
    };
    let engine = store.engine.clone();
    let options = replica_options(config);
    let replica = Replica::start(&options, store, clock, randomness.clone(), registry);
    if let Err(error @ EngineError::Corruption { .. }) = &replica {
        // The node's own records are damaged: the next start begins with an empty database.
        note_lost(&dir, &error.to_string());
    }
    let replica = replica.map_err(data_error)?;
    let help = "1 if this start has found that the log is damaged, or has lost writes";
    let cut = ConstCounter::new(u64::from(replica.log_was_cut()));
    registry.register("logs_cut", help, cut);
    let placement = open_placement(&dir, &replica).await?;
    let brought = dir.run_for(&config.cluster_name, placement.epoch());
    let brought = brought.map_err(data_error)?;
    if brought.0 > 0 && placement.epoch() <= brought {
        tracing::warn!(
            "this disk comes from a cluster of another name: the node serves once it is told where the others are now"
        );
    }
    let overload = Overload::new(config.limits.concurrency(), clock.clone(), registry);
    let disk = disk_space(&config.data_dir).ok();
    let parts = HintParts {
        disk_bytes: disk.map(|disk| disk.total_bytes),
        ..hint_parts(config, &replica, &overload, around)
    };
    let loading = blocking(move || Hints::load(parts));
    let hints = loading.await.map_err(data_error)?;
    hints.register_backlog(&mut around.registry, &placement);
    blocking(move || engine.resume_compactions()).await;
    Ok(Data {
        access: AccessStore::open(dir.path()),
        dir: Some(dir),
        agreed: (agreed, record),
        replica,
        placement,
        brought,
        hints,
        overload,
    })
}

/// Loads the placement from disk, and gives the replica its vnodes. Damage that shows is noted for the next start.
async fn open_placement(
    dir: &Arc<DataDir>,
    replica: &Replica,
) -> Result<PlacementStore, StartError> {
    let storage = PlacementStorage::DataDir(dir.clone());
    let note_damage = |error: &ReplicaError| {
        let is_damage = matches!(
            error,
            ReplicaError::Engine(EngineError::Corruption { .. }) | ReplicaError::Corrupt { .. }
        );
        if is_damage && replica.has_lasting_damage() || replica.database_is_damaged() {
            note_lost(dir, &error.to_string());
        }
    };
    if replica.log_was_cut() {
        let doubted = replica.doubt_disk().await;
        doubted.inspect_err(note_damage).map_err(data_error)?;
    }
    let placement = PlacementStore::open(dir.node_id(), storage, replica.clone()).await;
    if let Err(InstallError::Vnodes { error, .. }) = &placement {
        note_damage(error);
    }
    placement.map_err(data_error)
}

/// Opens the database. If it is lost and other owners have its data, replaces it, and counts that.
fn open_store(
    dir: &DataDir,
    options: &RocksOptions,
    now_ms: u64,
    set_aside: &Counter,
) -> Result<Store, String> {
    if !placement::has_other_owners(dir.path()) {
        return Store::open(dir, options).map_err(|error| match error {
            StoreError::Engine(EngineError::Corruption { .. }) => format!("{error}; {WAY_OUT}"),
            _ => error.to_string(),
        });
    }
    let count = || lost_database::set_aside_before(dir.path()).map_or(0, |all| all.len());
    let before = count();
    let opened = lost_database::open_or_replace(dir, options, now_ms);
    let store = opened.map_err(|error| error.to_string())?;
    set_aside.inc_by((count() > before).into());
    Ok(store)
}

/// Returns the options of the node's replica, on a real disk or a simulated one.
pub(super) fn replica_options(config: &Config) -> ReplicaOptions {
    let usual = ReplicaOptions::default();
    let cores = config.cores.map_or(usize::MAX, usize::from);
    ReplicaOptions {
        // On one core, a second committer only halves the groups that share an fsync.
        committers: usual.committers.min(cores),
        tombstones: config.reaping.rule(),
        has_sites: !config.sites.others.is_empty(),
        ..usual
    }
}

/// Returns the parts of the hint store, for a disk of unknown size.
pub(super) fn hint_parts(
    config: &Config,
    replica: &Replica,
    overload: &Overload,
    around: &mut Environment,
) -> HintParts {
    HintParts {
        limits: config.hints.clone(),
        disk_bytes: None,
        overload: overload.clone(),
        replica: replica.clone(),
        keyspaces: around.keyspaces.clone(),
        clock: around.clock.clone(),
        tasks: around.tasks.requests.clone(),
        metrics: HintMetrics::registered(&mut around.registry),
    }
}

/// Leaves a note for the next start that the database is damaged.
pub(super) fn note_lost(dir: &DataDir, reason: &str) {
    if let Err(error) = lost_database::note(dir, reason) {
        tracing::error!(%error, "no note of the damaged database could be left");
    }
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "used as a function in map_err"
)]
pub(super) fn data_error<E: ToString>(error: E) -> StartError {
    StartError::Data(error.to_string())
}

#[cfg(test)]
mod tests {
    use annulus_replica::entropy::SystemRandomness;

    use super::*;

    #[test]
    fn a_node_without_a_second_copy_says_what_to_do_about_a_database_that_does_not_open() {
        let directory = tempfile::tempdir().unwrap();
        let dir = DataDir::open(directory.path(), &SystemRandomness).unwrap();
        let open = || open_store(&dir, &RocksOptions::default(), 0, &Counter::default());
        drop(open().unwrap());
        std::fs::write(dir.database().join("CURRENT"), "damaged").unwrap();
        let said = data_error(open().map(drop).unwrap_err()).to_string();
        assert!(said.contains("stored data is damaged"), "{said}");
        assert!(said.contains("restore a backup"), "{said}");
    }
}

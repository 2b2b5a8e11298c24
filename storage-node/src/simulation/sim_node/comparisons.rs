//! Anti-entropy of a simulated node (comparisons and scrubs), with its results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_cluster::antientropy::{AntiEntropy, Scrub, ScrubSettings};
use annulus_cluster::parts::NodeParts;
use annulus_replica::replica::ReplicaError;
use annulus_replica::storage::Sum;
use annulus_ring::PartitionId;

use super::{Running, SimNode};
use crate::simulation::chance::Chance;

/// Settings of scrubs: so frequent that each vnode is scrubbed several times in a run, and so slow that faults occur
/// meanwhile.
const SCRUBS: ScrubSettings = ScrubSettings {
    interval: Duration::from_secs(60),
    bytes_per_second: 1_000_000,
};

impl SimNode {
    /// Starts comparing this run's copies with other nodes' and scrubbing them, if the simulation has anti-entropy.
    pub(super) fn compare_copies(&self, running: &Running, stream: &str) {
        let Some(settings) = self.anti_entropy else {
            return;
        };
        // A separate random stream, so that the rest of a run does not depend on how often this part draws.
        let parts = |name| NodeParts {
            randomness: Arc::new(Chance::new(self.seed, &format!("{stream} {name}"))),
            ..running.parts.clone()
        };
        let metrics = self.anti_entropy_metrics.clone();
        let anti_entropy = AntiEntropy::new(&parts("anti-entropy"), settings, metrics);
        let metrics = self.scrub_metrics.clone();
        let scrub = Scrub::new(&parts("scrub"), SCRUBS, anti_entropy.clone(), metrics);
        let background = &running.background;
        background.spawn(anti_entropy.run(running.stop.clone()));
        background.spawn(scrub.run(running.stop.clone()));
    }

    /// Returns the root sum of the hash tree of each partition that the node owns: hash and number of keys.
    ///
    /// # Errors
    /// When the node is down or can't read them.
    pub async fn trees(&self) -> Result<BTreeMap<PartitionId, Sum>, ReplicaError> {
        let running = self.running.lock().clone();
        let running = running.ok_or(ReplicaError::Stopped { applied: false })?;
        let mut trees = BTreeMap::new();
        for vnode in running.replica.vnodes() {
            let root = running.replica.tree_root(vnode.partition).await?;
            trees.insert(vnode.partition, root);
        }
        Ok(trees)
    }

    /// Returns how many vnodes the node has scrubbed so far, and how many wrong sums it has found in their hash trees.
    pub fn scrubbed(&self) -> (u64, u64) {
        self.scrub_metrics.found()
    }

    /// Returns how many keys the node's comparisons have transferred so far, and how many of these transfers were
    /// useless.
    pub fn repaired(&self) -> (u64, u64) {
        self.anti_entropy_metrics.repaired()
    }
}

//! Settings of the background work that repairs a simulated node's copies and watches its disk, and what it finds.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_cluster::antientropy::Settings;
use annulus_cluster::components::ComponentSettings;
use annulus_cluster::moves::MoveOptions;
use annulus_cluster::rebuild::{Loss, RebuildOptions};
use annulus_cluster::slow_disk::SlowDiskRules;
use annulus_proto::model::RequestError;
use annulus_ring::NodeId;

use super::SimNode;
use crate::config::Config;
use crate::simulation::reclaiming;

/// Settings for rebuilding copies: fast, and with pages so small that a copy takes several.
const REBUILD: RebuildOptions = RebuildOptions {
    bytes_per_second: 1 << 20,
    page_bytes: 200,
    retry: Duration::from_millis(400),
    longest_request: Duration::from_secs(3),
    most_damaged: 3,
};

/// Settings for moving partitions: with pages so small that a copy takes several.
const MOVES: MoveOptions = MoveOptions {
    streams: 2,
    page_bytes: 200,
    retry: Duration::from_millis(400),
    confirm_after: Duration::from_millis(500),
    longest_request: Duration::from_secs(3),
    space_turn: Duration::from_secs(1),
};

/// Rate limit of moves, in bytes per second.
const MOVE_RATE: u64 = 1 << 20;

/// Rules by which nodes find out that their disk is slow: the default ones, applied more often.
const SLOW_DISKS: SlowDiskRules = SlowDiskRules {
    factor: 10,
    at_least: Duration::from_millis(10),
    lasting: Duration::from_secs(20),
    every: Duration::from_secs(2),
};

/// Interval between scrubs: so short that each vnode is scrubbed several times in a run.
const SCRUB_INTERVAL: Duration = Duration::from_secs(60);

/// Rate limit of scrubs, in bytes per second: so low that faults occur meanwhile.
const SCRUB_RATE: u64 = 1_000_000;

impl SimNode {
    /// Returns the settings of the node's components. Those that are not named here are a real node's defaults.
    pub(super) fn settings(&self) -> ComponentSettings {
        let defaults = Config::parse("").expect("all settings have defaults");
        let defaults = defaults.components();
        ComponentSettings {
            rebuild: REBUILD,
            slow_disk: SLOW_DISKS,
            anti_entropy: Settings {
                scrub_interval: SCRUB_INTERVAL,
                scrub_bytes_per_second: Some(SCRUB_RATE),
                ..self.anti_entropy.unwrap_or(defaults.anti_entropy)
            },
            moves: MOVES,
            move_rate: MOVE_RATE,
            reaping: reclaiming::pace(self.anti_entropy.is_some()),
            ..defaults
        }
    }

    /// Accepts all losses of the node, as a person does who knows that the silent owners are gone. Returns them.
    pub async fn accept_losses(&self) -> Result<Vec<Loss>, RequestError> {
        let running = self.running.lock().clone();
        let repairs = running.expect("the node runs").components.repairs;
        let mut accepted = Vec::new();
        for loss in repairs.losses().await? {
            let gone = loss.silent.into_iter().collect();
            accepted.extend(
                repairs
                    .accept_loss((loss.partition, loss.vnode), &gone)
                    .await?,
            );
        }
        Ok(accepted)
    }

    /// Returns whether the node considers its own disk slow.
    pub fn finds_its_disk_slow(&self) -> bool {
        let running = self.running.lock();
        running
            .as_ref()
            .is_some_and(|running| running.disks.own().is_slow)
    }

    /// Returns the other nodes whose disks this node considers slow.
    pub fn slow_others(&self) -> BTreeSet<NodeId> {
        let running = self.running.lock();
        let disks = running.as_ref().map(|running| running.disks.slow_others());
        disks.unwrap_or_default()
    }
}

//! Settings of the background work that repairs a simulated node's copies and watches its disk, and what it finds.

use std::collections::BTreeSet;
use std::time::Duration;

use annulus_cluster::moves::MoveOptions;
use annulus_cluster::rebuild::RebuildOptions;
use annulus_cluster::slow_disk::SlowDiskRules;
use annulus_ring::NodeId;

use super::SimNode;

/// Settings for rebuilding copies: fast, and with pages so small that a copy takes several.
pub(super) const REBUILD: RebuildOptions = RebuildOptions {
    bytes_per_second: 1 << 20,
    page_bytes: 200,
    retry: Duration::from_millis(400),
    longest_request: Duration::from_secs(3),
    most_damaged: 3,
};

/// Settings for moving partitions: with pages so small that a copy takes several.
pub(super) const MOVES: MoveOptions = MoveOptions {
    streams: 2,
    page_bytes: 200,
    retry: Duration::from_millis(400),
    confirm_after: Duration::from_millis(500),
    longest_request: Duration::from_secs(3),
};

/// Rate limit of moves, in bytes per second.
pub(super) const MOVE_RATE: u64 = 1 << 20;

/// Rules by which nodes find out that their disk is slow: the default ones, applied more often.
pub(super) const SLOW_DISKS: SlowDiskRules = SlowDiskRules {
    factor: 10,
    at_least: Duration::from_millis(10),
    lasting: Duration::from_secs(20),
    every: Duration::from_secs(2),
};

impl SimNode {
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

//! Configured limits on hints.

use std::time::Duration;

use annulus_replica::config_fields as fields;
use serde::Deserialize;

/// Limits on hints, and on the rate of their delivery.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HintLimits {
    /// Longest time for which hints are kept for an owner that is down. After a longer absence, the partition is
    /// compared with the owner's when it returns. Default 3h.
    #[serde(deserialize_with = "fields::duration")]
    pub window: Duration,
    /// Age of a write beyond which it is no longer accepted as a hint. Together with the longest request and the
    /// differences between clocks it must stay below `reaping.age`, at which tombstones are removed. Default 3h.
    #[serde(deserialize_with = "fields::duration")]
    pub ttl: Duration,
    /// Most bytes of hints on this node. Default 10 GiB.
    pub max_bytes: u64,
    /// Largest share of the disk that hints may take, in percent. It applies in addition to `max_bytes`. Default 10.
    pub max_disk_percent: u64,
    /// Most bytes of sloppy writes kept for other nodes. Beyond that, new ones are refused. Default 10 GiB.
    pub max_sloppy_bytes: u64,
    /// Most hints that may wait in memory to be written to the log. Default 10,000.
    pub max_waiting: usize,
    /// Longest random pause before a sender delivers to a node that has come back, so that not all begin at once.
    /// Default 5s.
    #[serde(deserialize_with = "fields::duration")]
    pub replay_jitter: Duration,
    /// Time between attempts to deliver to a node that counts as down. Default 60s.
    #[serde(deserialize_with = "fields::duration")]
    pub probe_interval: Duration,
    /// Rate limit in bytes per second for the hints that this node accepts, from all other nodes together. Default 4
    /// MiB.
    pub receive_bytes_per_second: u64,
}

impl Default for HintLimits {
    fn default() -> Self {
        Self {
            window: Duration::from_hours(3),
            ttl: Duration::from_hours(3),
            max_bytes: 10 << 30,
            max_disk_percent: 10,
            max_sloppy_bytes: 10 << 30,
            max_waiting: 10_000,
            replay_jitter: Duration::from_secs(5),
            probe_interval: Duration::from_secs(60),
            receive_bytes_per_second: 4 << 20,
        }
    }
}

impl HintLimits {
    /// Returns the most bytes of hints that are kept on a disk of this size.
    pub fn max_bytes_on(&self, disk_bytes: u64) -> u64 {
        let share = u128::from(disk_bytes) * u128::from(self.max_disk_percent) / 100;
        self.max_bytes.min(u64::try_from(share).unwrap_or(u64::MAX))
    }
}

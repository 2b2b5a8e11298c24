//! Settings of anti-entropy and scrubs: how often they run and how much traffic they may cause.

use std::time::Duration;

use annulus_replica::config_fields as fields;
use serde::Deserialize;

use super::scrub::ScrubSettings;

/// Lowest rate of scrubs if none is configured, in bytes per second.
const LEAST_SCRUB_RATE: u64 = 10_000_000;

/// Settings of anti-entropy and scrubs. They are validated where they are configured (`config`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// Interval between comparisons of a partition with another owner. Default 10m.
    #[serde(deserialize_with = "fields::duration")]
    pub interval: Duration,
    /// Time within which every partition should be compared with every other owner; metrics and the status report when
    /// it is not. Default 30m.
    #[serde(deserialize_with = "fields::duration")]
    pub bound: Duration,
    /// Length of an outage after which an owner is compared with as soon as it is back. Default 1m.
    #[serde(deserialize_with = "fields::duration")]
    pub outage: Duration,
    /// Longest pause before differences are checked a second time, so that writes under way can arrive. The shortest is
    /// 0.4 of it. Default 500ms.
    #[serde(deserialize_with = "fields::duration")]
    pub confirm_after: Duration,
    /// Long-term average of bytes per second that comparisons started by this node may cause. Default 5,000,000.
    pub bytes_per_second: u64,
    /// Number of hash tree leaves (a few keys each) that are repaired before the next differences are looked for.
    /// Default 256.
    pub leaves_per_round: usize,
    /// Interval between scrubs of a partition, which read back all of its data. Default 7days.
    #[serde(deserialize_with = "fields::duration")]
    pub scrub_interval: Duration,
    /// Long-term average of bytes per second that scrubs may read. Default: what reads all data in half of
    /// `scrub_interval`, from 10,000,000 to 64,000,000.
    pub scrub_bytes_per_second: Option<u64>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(600),
            bound: Duration::from_mins(30),
            outage: Duration::from_secs(60),
            confirm_after: Duration::from_millis(500),
            bytes_per_second: 5_000_000,
            leaves_per_round: 256,
            scrub_interval: Duration::from_hours(7 * 24),
            scrub_bytes_per_second: None,
        }
    }
}

impl Settings {
    /// Returns the settings of the scrub. Its rate follows the amount of data, unless one is given.
    pub fn scrub(&self) -> ScrubSettings {
        let given = self.scrub_bytes_per_second;
        ScrubSettings {
            interval: self.scrub_interval,
            bytes_per_second: given.unwrap_or(LEAST_SCRUB_RATE),
            within: given.is_none().then_some(self.scrub_interval / 2),
        }
    }
}

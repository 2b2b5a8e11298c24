//! Settings of anti-entropy and scrubs: how often they run and how much traffic they may cause.

use std::time::Duration;

use annulus_cluster::antientropy::{ScrubSettings, Settings};
use serde::Deserialize;

use super::{ConfigError, fields, refuse};

/// Settings of anti-entropy and scrubs.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AntiEntropy {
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

impl Default for AntiEntropy {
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

/// Most hash tree leaves that one request may ask for.
const MOST_LEAVES: usize = 1024;

/// Lowest rate of scrubs if none is configured, in bytes per second.
const LEAST_SCRUB_RATE: u64 = 10_000_000;

impl AntiEntropy {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if self.interval < Duration::from_secs(1) {
            return refuse("anti_entropy.interval", "must be 1s at least");
        }
        if self.bound < self.interval {
            let reason = "must not be shorter than anti_entropy.interval";
            return refuse("anti_entropy.bound", reason);
        }
        if self.confirm_after > Duration::from_secs(60) {
            return refuse("anti_entropy.confirm_after", "must be 1m at most");
        }
        if self.bytes_per_second < 1000 {
            return refuse("anti_entropy.bytes_per_second", "must be 1,000 at least");
        }
        if self.scrub_interval < Duration::from_secs(60) {
            return refuse("anti_entropy.scrub_interval", "must be 1m at least");
        }
        if self.scrub_bytes_per_second.is_some_and(|rate| rate < 1000) {
            let reason = "must be 1,000 at least";
            return refuse("anti_entropy.scrub_bytes_per_second", reason);
        }
        if !(1..=MOST_LEAVES).contains(&self.leaves_per_round) {
            return refuse("anti_entropy.leaves_per_round", "must be 1 to 1,024");
        }
        Ok(())
    }

    pub(crate) fn scrub(&self) -> ScrubSettings {
        let given = self.scrub_bytes_per_second;
        ScrubSettings {
            interval: self.scrub_interval,
            bytes_per_second: given.unwrap_or(LEAST_SCRUB_RATE),
            within: given.is_none().then_some(self.scrub_interval / 2),
        }
    }

    pub(crate) fn settings(&self) -> Settings {
        Settings {
            interval: self.interval,
            bound: self.bound,
            outage: self.outage,
            confirm_after: self.confirm_after,
            bytes_per_second: self.bytes_per_second,
            leaves_per_round: self.leaves_per_round,
        }
    }
}

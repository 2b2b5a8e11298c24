//! When and how fast tombstones of deleted keys and expired values are removed.

use std::time::Duration;

use annulus_cluster::reaping::Pace;
use annulus_cluster::site_notes::STATE_LIFETIME;
use annulus_replica::replica::TombstoneRule;
use serde::Deserialize;

use super::{ConfigError, HintLimits, Limits, fields, refuse};

/// Longest deadline of messages for hints and anti-entropy: an older message is not acted on.
const BACKGROUND_DEADLINE: Duration = Duration::from_secs(10);

/// Longest timeout of one request of the reaper.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Time for which the changes in one partition may keep the others waiting.
const SLICE: Duration = Duration::from_secs(10);

/// Lowest rate of the scan if none is configured, in bytes per second.
const LEAST_SCAN_RATE: u64 = 8 << 20;

/// Time in which the scan should read all data if no rate is configured.
const SCAN_WITHIN: Duration = Duration::from_hours(24);

/// Number of scans from one that reads all data to the next: about one a day, at the default interval.
const WHOLE_EVERY: u32 = 24;

/// When and how fast tombstones of deleted keys and expired values are removed. Must be the same on every node of a
/// cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Reaping {
    /// Shortest time for which the tombstone of a deleted key is kept. It must be longer than `hints.ttl`,
    /// `limits.max_request_timeout` and `max_clock_skew` together. Default 24h.
    #[serde(deserialize_with = "fields::duration")]
    pub age: Duration,
    /// Largest difference assumed between the wall clocks of the cluster's nodes. Expired values are kept for this
    /// long. Default 10m.
    #[serde(deserialize_with = "fields::duration")]
    pub max_clock_skew: Duration,
    /// Pause between two scans of this node's data; a sixtieth of it while the disk is short of room. Default 1h.
    #[serde(deserialize_with = "fields::duration")]
    pub interval: Duration,
    /// Bytes per second that the scan reads. Default: what reads all data in a day, from 8 MiB to 64 MB.
    pub scan_bytes_per_second: Option<u64>,
    /// Keys per second that are removed or changed; half as many while clients wait. Default 10,000.
    pub keys_per_second: u64,
}

impl Default for Reaping {
    fn default() -> Self {
        let rule = TombstoneRule::default();
        Self {
            age: rule.age,
            max_clock_skew: rule.max_clock_skew,
            interval: Duration::from_secs(3600),
            scan_bytes_per_second: None,
            keys_per_second: 10_000,
        }
    }
}

impl Reaping {
    pub(super) fn validate(&self, limits: &Limits, hints: &HintLimits) -> Result<(), ConfigError> {
        // Rule T1 of `docs/design/replication.md`: a tombstone outlives every late write that it must cover.
        let younger = hints
            .ttl
            .saturating_add(limits.max_request_timeout)
            .saturating_add(self.max_clock_skew);
        if self.age <= younger {
            let reason = format!(
                "reaping.age ({}) must be longer than hints.ttl, limits.max_request_timeout and reaping.max_clock_skew \
                 together ({}), or a late write could bring back what was deleted",
                humantime::format_duration(self.age),
                humantime::format_duration(younger)
            );
            let usual = Self::default();
            let is_usual = self.age >= usual.age && self.max_clock_skew <= usual.max_clock_skew;
            let field = if is_usual { "hints.ttl" } else { "reaping.age" };
            return refuse(field, reason);
        }
        if self.interval.is_zero() {
            return refuse("reaping.interval", "must be greater than zero");
        }
        if self.scan_bytes_per_second == Some(0) {
            return refuse("reaping.scan_bytes_per_second", "must be 1 or more");
        }
        if self.keys_per_second == 0 {
            return refuse("reaping.keys_per_second", "must be 1 or more");
        }
        Ok(())
    }

    pub(crate) fn rule(&self) -> TombstoneRule {
        TombstoneRule {
            age: self.age,
            max_clock_skew: self.max_clock_skew,
        }
    }

    /// Returns the pace of the reaper. `settle` is the time after which no earlier request or repair can still arrive:
    /// each ends by its deadline, but a message's age may be underestimated by the duration of a greeting, for which
    /// another request timeout leaves room.
    pub(crate) fn pace(&self, limits: &Limits) -> Pace {
        let longest = limits.max_request_timeout.max(BACKGROUND_DEADLINE);
        Pace {
            interval: self.interval,
            whole_every: WHOLE_EVERY,
            settle: longest + limits.max_request_timeout,
            settle_sites: longest.max(STATE_LIFETIME) + limits.max_request_timeout,
            request_timeout: REQUEST_TIMEOUT.min(limits.max_request_timeout),
            scan_bytes_per_second: self.scan_bytes_per_second.unwrap_or(LEAST_SCAN_RATE),
            scan_within: self.scan_bytes_per_second.is_none().then_some(SCAN_WITHIN),
            keys_per_second: self.keys_per_second,
            slice: SLICE,
        }
    }
}

//! Ages for removing tombstones in a simulation: shorter than a node's defaults, but in the same proportion.
//!
//! Requests live for 2 s, wall clocks differ by up to 10 s, and hints live for at most 6 s and are on their way for up
//! to 10 s.

use std::time::Duration;

use annulus_cluster::reaping::Pace;
use annulus_replica::replica::TombstoneRule;

/// Smallest age at which a tombstone may be removed.
pub const REAP_AGE: Duration = Duration::from_secs(27);

/// Additional time for which expired values are kept: the difference of two wall clocks that are wrong by 5 s each.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(10);

pub(super) fn rule() -> TombstoneRule {
    TombstoneRule {
        age: REAP_AGE,
        max_clock_skew: MAX_CLOCK_SKEW,
    }
}

/// Returns the pace of the reaper. Without scrubs, only its scans meet damage that no client reads, so they skip nothing.
pub(super) fn pace(has_scrubs: bool) -> Pace {
    Pace {
        interval: Duration::from_secs(1),
        whole_every: if has_scrubs { 8 } else { 1 },
        settle: Duration::from_secs(11),
        settle_sites: Duration::ZERO, // simulated clusters have no other sites
        request_timeout: Duration::from_secs(1),
        scan_bytes_per_second: 1 << 20,
        scan_within: None,
        keys_per_second: 1000,
        slice: Duration::from_secs(1),
    }
}

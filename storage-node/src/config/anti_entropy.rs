//! Validation of the settings of anti-entropy and scrubs.

use std::time::Duration;

use annulus_cluster::antientropy::Settings;

use super::{ConfigError, refuse};

/// Most hash tree leaves that one request may ask for.
const MOST_LEAVES: usize = 1024;

pub(super) fn validate(settings: &Settings) -> Result<(), ConfigError> {
    if settings.interval < Duration::from_secs(1) {
        return refuse("anti_entropy.interval", "must be 1s at least");
    }
    if settings.bound < settings.interval {
        let reason = "must not be shorter than anti_entropy.interval";
        return refuse("anti_entropy.bound", reason);
    }
    if settings.confirm_after > Duration::from_secs(60) {
        return refuse("anti_entropy.confirm_after", "must be 1m at most");
    }
    if settings.bytes_per_second < 1000 {
        return refuse("anti_entropy.bytes_per_second", "must be 1,000 at least");
    }
    if settings.scrub_interval < Duration::from_secs(60) {
        return refuse("anti_entropy.scrub_interval", "must be 1m at least");
    }
    if settings
        .scrub_bytes_per_second
        .is_some_and(|rate| rate < 1000)
    {
        let reason = "must be 1,000 at least";
        return refuse("anti_entropy.scrub_bytes_per_second", reason);
    }
    if !(1..=MOST_LEAVES).contains(&settings.leaves_per_round) {
        return refuse("anti_entropy.leaves_per_round", "must be 1 to 1,024");
    }
    Ok(())
}

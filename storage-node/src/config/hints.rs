//! Validation of the limits on hints.

use annulus_cluster::hints::HintLimits;

use super::{ConfigError, refuse};

pub(super) fn validate(limits: &HintLimits) -> Result<(), ConfigError> {
    if limits.ttl.is_zero() {
        return refuse("hints.ttl", "must be greater than zero");
    }
    if limits.max_disk_percent > 100 {
        return refuse("hints.max_disk_percent", "must be 0 to 100");
    }
    if limits.max_waiting == 0 {
        return refuse("hints.max_waiting", "must be 1 or more");
    }
    if limits.receive_bytes_per_second == 0 {
        return refuse("hints.receive_bytes_per_second", "must be 1 or more");
    }
    if limits.probe_interval.is_zero() {
        return refuse("hints.probe_interval", "must be greater than zero");
    }
    Ok(())
}

//! Validation of the settings of gossip and failure detection.

use std::time::Duration;

use annulus_cluster::membership::GossipOptions;

use super::{ConfigError, refuse};

pub(super) fn validate(options: &GossipOptions) -> Result<(), ConfigError> {
    if !(Duration::from_millis(50)..=Duration::from_secs(60)).contains(&options.interval) {
        return refuse("gossip.interval", "must be 50ms to 1m");
    }
    if !(1..=32).contains(&options.fanout) {
        return refuse("gossip.fanout", "must be 1 to 32");
    }
    if !(1..=32).contains(&options.helpers) {
        return refuse("gossip.helpers", "must be 1 to 32");
    }
    if !(Duration::from_millis(10)..=options.interval).contains(&options.probe_timeout) {
        let reason = "must be 10ms at least and gossip.interval at most";
        return refuse("gossip.probe_timeout", reason);
    }
    if !(2 * options.interval..=Duration::from_secs(600)).contains(&options.down_after) {
        let reason = "must be twice gossip.interval at least, or nobody can refute a suspicion in time, and 10m at most";
        return refuse("gossip.down_after", reason);
    }
    if !(1..=10).contains(&options.longest_factor) {
        return refuse("gossip.longest_factor", "must be 1 to 10");
    }
    Ok(())
}

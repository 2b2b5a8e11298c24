//! Validation of the settings of gossip and failure detection.

use std::time::Duration;

use annulus_cluster::membership::GossipOptions;

use super::ConfigError;

pub(super) fn validate(options: &GossipOptions) -> Result<(), ConfigError> {
    let within = |path: &'static str, ok: bool, must: &'static str| {
        if ok {
            Ok(())
        } else {
            Err(ConfigError::field(path, must))
        }
    };
    let interval = Duration::from_millis(50)..=Duration::from_secs(60);
    within(
        "gossip.interval",
        interval.contains(&options.interval),
        "must be 50ms to 1m",
    )?;
    within(
        "gossip.fanout",
        (1..=32).contains(&options.fanout),
        "must be 1 to 32",
    )?;
    within(
        "gossip.helpers",
        (1..=32).contains(&options.helpers),
        "must be 1 to 32",
    )?;
    within(
        "gossip.probe_timeout",
        (Duration::from_millis(10)..=options.interval).contains(&options.probe_timeout),
        "must be 10ms at least and gossip.interval at most",
    )?;
    within(
        "gossip.down_after",
        (2 * options.interval..=Duration::from_secs(600)).contains(&options.down_after),
        "must be twice gossip.interval at least, or nobody can contradict in time, and 10m at most",
    )?;
    within(
        "gossip.longest_factor",
        (1..=10).contains(&options.longest_factor),
        "must be 1 to 10",
    )
}

//! Settings of the gossip protocol.

use std::time::Duration;

use annulus_replica::config_fields as fields;
use serde::Deserialize;

/// Settings of gossip and failure detection. They must be the same on every node.
/// They are validated where they are configured (`config`).
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GossipOptions {
    /// Interval between two rounds of gossip. Default 1s.
    #[serde(deserialize_with = "fields::duration")]
    pub interval: Duration,
    /// Number of nodes contacted in each round. Default 3.
    pub fanout: usize,
    /// Timeout of a probe; after it, other nodes are asked to probe the silent node (indirect probes). Default 500ms.
    #[serde(deserialize_with = "fields::duration")]
    pub probe_timeout: Duration,
    /// Number of nodes asked for an indirect probe. Default 3.
    pub helpers: usize,
    /// How long a node suspected by several others has to refute this before it counts as down. In rings of more than
    /// 100 nodes it grows with the logarithm of their number. Default 8s.
    #[serde(deserialize_with = "fields::duration")]
    pub down_after: Duration,
    /// Factor by which `down_after` is longer when only a single node suspects it. Default 3.
    pub longest_factor: u32,
}

impl Default for GossipOptions {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(1),
            fanout: 3,
            probe_timeout: Duration::from_millis(500),
            helpers: 3,
            down_after: Duration::from_secs(8),
            longest_factor: 3,
        }
    }
}

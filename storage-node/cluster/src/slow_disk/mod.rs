//! Detects disks that fail slowly: they work, but take for example ten times as long as those of other nodes.
//!
//! | module | owns |
//! |---|---|
//! | `comparison` | decides whether this node's disk is slow compared with the others (pure) |
//! | `standing` | which disks are known to be slow, for coordinators and the status |
//! | `driver` | asks other nodes for the speed of their disks, and evaluates the answers |
//!
//! Invariants: each node reports only its own disk as slow, and the others believe it, so a node with a slow network
//! accuses nobody; a verdict changes the order in which owners are asked, never which node owns what.
//!
//! Leaves to others: measuring (`disk_meter`), the order in which owners are asked (`coordinator`), replacing the disk
//! (whoever runs the cluster).

mod comparison;
mod driver;
mod standing;

use std::time::Duration;

use annulus_replica::config_fields as fields;
use serde::Deserialize;

pub use driver::Comparer;
pub use standing::DiskStanding;

/// Time without any completed write to the disk after which the node gives up and ends.
pub const GIVEN_UP_AFTER: Duration = Duration::from_secs(60);

/// Rules by which this node's disk counts as slow compared with the others. A node with a slow disk is asked last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SlowDiskRules {
    /// Factor by which the 99th percentile of syncs or reads must exceed the other nodes' median. Default 10.
    pub factor: u32,
    /// Time that the 99th percentile must exceed as well. Default 10ms.
    #[serde(deserialize_with = "fields::duration")]
    pub at_least: Duration,
    /// How long both must hold without a break before the disk counts as slow, and must fail before it counts as normal
    /// again. Default 60s.
    #[serde(deserialize_with = "fields::duration")]
    pub lasting: Duration,
    /// Interval at which other nodes are asked for the speed of their disks. Default 10s.
    #[serde(deserialize_with = "fields::duration")]
    pub every: Duration,
}

impl Default for SlowDiskRules {
    fn default() -> Self {
        Self {
            factor: 10,
            at_least: Duration::from_millis(10),
            lasting: Duration::from_secs(60),
            every: Duration::from_secs(10),
        }
    }
}

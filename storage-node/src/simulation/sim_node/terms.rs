//! Parameters of a simulated client's requests.

use std::time::Duration;

use annulus_causality::{RequestId, VersionVector};
use annulus_proto::model::{Condition, Consistency, TimeToLive};

/// Parameters of a client's request, besides its key and value.
#[derive(Debug, Clone, Default)]
pub struct Terms {
    /// Owners that must answer a read; `None`: the keyspace's default.
    pub read: Option<Consistency>,
    /// Owners that must hold a write; `None`: the keyspace's default.
    pub write: Option<Consistency>,
    /// Causal context of the client.
    pub context: VersionVector,
    /// Request id of the write.
    pub request_id: Option<RequestId>,
    /// Time since the first attempt that may have had an effect; `None` if there was none.
    pub tried_for: Option<Duration>,
    /// Condition of the write.
    pub condition: Option<Condition>,
    /// Whether other nodes may hold the write for owners that are down.
    pub sloppy: bool,
    /// Time to live of the value.
    pub ttl: Option<TimeToLive>,
    /// Timeout after which the client gives up.
    pub timeout: Duration,
}

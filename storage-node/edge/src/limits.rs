//! Limits of the node's network ports. Every limit has its unit in its name or is a duration.

use std::time::Duration;

use annulus_cluster::overload::{Bounds, within_memory_limit};
use annulus_replica::config_fields as fields;
use serde::Deserialize;

/// Smallest allowed memory limit in bytes: the largest request or answer must fit, which is twice the largest value
/// that a keyspace may allow, and some metadata.
pub const LEAST_BYTES: usize = 64 << 20;

/// Limits of the node's network ports.
#[derive(Debug, Clone, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Most connections to each port, a quarter of them from one address. Beyond that, HTTP answers `overloaded`, Redis
    /// returns an error, and gRPC closes the connection. Default 12,000.
    pub max_connections: usize,
    /// Most client requests worked on at once, over all client protocols together. More are answered `overloaded`.
    /// Default 4,096.
    pub max_concurrent_requests: usize,
    /// Number of concurrent client requests that is always allowed, even while requests queue for long on this node.
    /// Default 128.
    pub min_concurrent_requests: usize,
    /// Most bytes of request bodies in memory at once, over all client protocols together. More are answered
    /// `overloaded`, and batch streams are not read further. Default: an eighth of the memory limit, and 256 MiB at most.
    ///
    /// The unread data of batch streams has as many bytes again, and their unfinished messages a quarter.
    pub max_request_bytes: usize,
    /// Most bytes of values that were read but not yet taken by clients, over all client protocols together. Further
    /// reads are answered `overloaded`. Default: a sixteenth of the memory limit, and 128 MiB at most.
    pub max_answer_bytes: usize,
    /// Most batch streams that are open at once, over all clients.
    /// More are answered `overloaded`. Default 512.
    pub max_batch_streams: usize,
    /// Most requests of one batch stream worked on at once. The stream is not read further until one of them is
    /// answered. Default 256.
    pub max_batch_requests_in_flight: usize,
    /// Most concurrent HTTP/2 streams (gRPC calls) of one connection. Default 1,024.
    pub max_streams_per_connection: u32,
    /// Timeout of a request where the client sets none. Default 2s.
    #[serde(deserialize_with = "fields::duration")]
    pub default_request_timeout: Duration,
    /// Longest timeout that a client may set; a longer one counts as this. At most 30 s, because the removal of
    /// tombstones assumes that no request lives longer. Default 30s.
    #[serde(deserialize_with = "fields::duration")]
    pub max_request_timeout: Duration,
    /// Timeout for the arrival of a request's body, where the client set no shorter one. Default 10s.
    #[serde(deserialize_with = "fields::duration")]
    pub body_read_timeout: Duration,
    /// Timeout for the arrival of a request's head, also of the first one on a connection. Default 10s.
    #[serde(deserialize_with = "fields::duration")]
    pub header_read_timeout: Duration,
    /// How long an HTTP/1 connection may be idle between requests; an HTTP/2 connection, which sends pings, may be idle
    /// for at least 5 minutes. Must be longer than the idle timeouts of clients and load balancers, or their requests
    /// meet connections that are just being closed. Default 2m.
    #[serde(deserialize_with = "fields::duration")]
    pub idle_timeout: Duration,
    /// How long a client may read nothing of an answer that is ready before its connection is cut. Default 25s.
    #[serde(deserialize_with = "fields::duration")]
    pub answer_timeout: Duration,
    /// How long a client is advised to wait before it retries after `overloaded`. Default 1s.
    #[serde(deserialize_with = "fields::duration")]
    pub overload_retry_after: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_connections: 12_000,
            max_concurrent_requests: 4_096,
            min_concurrent_requests: 128,
            max_request_bytes: within_memory_limit(256).max(LEAST_BYTES),
            max_answer_bytes: within_memory_limit(128).max(LEAST_BYTES),
            max_batch_streams: 512,
            max_batch_requests_in_flight: 256,
            max_streams_per_connection: 1_024,
            default_request_timeout: Duration::from_secs(2),
            max_request_timeout: Duration::from_secs(30),
            body_read_timeout: Duration::from_secs(10),
            header_read_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(120),
            answer_timeout: Duration::from_secs(25),
            overload_retry_after: Duration::from_secs(1),
        }
    }
}

impl Limits {
    /// Returns the bounds for the adaptive limit on concurrent client requests.
    pub fn concurrency(&self) -> Bounds {
        let highest = self.max_concurrent_requests;
        let lowest = self.min_concurrent_requests.min(highest);
        Bounds { lowest, highest }
    }
}

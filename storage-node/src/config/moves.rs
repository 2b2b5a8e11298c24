//! How fast partitions move between nodes.

use std::time::Duration;

use annulus_cluster::antientropy;
use annulus_cluster::moves::MoveOptions;
use serde::Deserialize;

use super::{ConfigError, fields, refuse};

/// Largest page of states in bytes; only a page with a single larger state exceeds it.
const MAX_PAGE_BYTES: u64 = 4 << 20;

/// Time that a node has to give the space of moved copies back before the next one begins: enough to rewrite about a GB.
const SPACE_TURN: Duration = Duration::from_secs(10);

/// How fast partitions move between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Moves {
    /// Bytes per second in each direction, for all moves together. The admin API can change it while the node runs. It
    /// is lowered while clients suffer, but not below 5,000,000. Default 50,000,000.
    pub bytes_per_second: u64,
    /// Number of partitions that this node works on at a time, and of pages that it sends to others at a time. Default
    /// 2.
    pub streams: usize,
    /// Size of one page of states in bytes; 4 MiB at most. Default 1 MiB.
    pub page_bytes: u64,
    /// Pause before a failed attempt is retried. Default 1s.
    #[serde(deserialize_with = "fields::duration")]
    pub retry: Duration,
}

impl Default for Moves {
    fn default() -> Self {
        Self {
            bytes_per_second: 50_000_000,
            streams: 2,
            page_bytes: 1 << 20,
            retry: Duration::from_secs(1),
        }
    }
}

impl Moves {
    /// Returns the options for moves. They include the pause before differences are confirmed (`anti_entropy`) and the
    /// longest timeout of a request.
    pub(crate) fn options(
        &self,
        anti_entropy: &antientropy::Settings,
        longest_request: Duration,
    ) -> MoveOptions {
        MoveOptions {
            streams: self.streams,
            page_bytes: self.page_bytes,
            retry: self.retry,
            confirm_after: anti_entropy.confirm_after,
            longest_request,
            space_turn: SPACE_TURN,
        }
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        if self.bytes_per_second == 0 || self.streams == 0 || self.retry.is_zero() {
            let reason = "bytes_per_second, streams and retry must be more than 0";
            return refuse("moves", reason);
        }
        if !(1..=MAX_PAGE_BYTES).contains(&self.page_bytes) {
            return refuse("moves.page_bytes", "must be 1 to 4194304");
        }
        Ok(())
    }
}

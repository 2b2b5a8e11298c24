//! How nodes of tests fill copies from each other: what they rebuild, and their part in moves.

use std::time::Duration;

use crate::moves::{MoveMetrics, MoveOptions, Moves};
use crate::parts::NodeParts;
use crate::rebuild::{RebuildMetrics, RebuildOptions, Rebuilder};

/// Options for rebuilding copies in tests: as fast as possible.
const REBUILD: RebuildOptions = RebuildOptions {
    bytes_per_second: 1 << 30,
    page_bytes: 1 << 20,
    retry: Duration::from_millis(5),
    longest_request: Duration::from_millis(100),
    most_damaged: 3,
};

/// Options for moves in tests: pages hold only a few keys.
const MOVES: MoveOptions = MoveOptions {
    streams: 2,
    page_bytes: 300,
    retry: Duration::from_millis(5),
    confirm_after: Duration::from_millis(20),
    longest_request: Duration::from_millis(100),
};

/// Starts to rebuild damaged copies, and returns the node's part in moves, which runs only when a test starts it.
pub(super) fn start(parts: &NodeParts) -> Moves {
    tokio::spawn(Rebuilder::new(parts, REBUILD, RebuildMetrics::default()).run());
    Moves::new(parts, MOVES, 1 << 30, MoveMetrics::default())
}

//! Limits on the number of moves at the same time.

/// Limits on the number of moves at the same time.
///
/// They count moves from PREPARE to READ_NEW: those that copy, are about to, or may have to go back to it. How many of
/// them a node streams at once, and how fast, is limited by the node itself. More moves in DUAL cost little (one more
/// copy of each write) and save epochs: the stage changes of all of them together make one epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveLimits {
    /// Most moves into one node, and most moves out of one node.
    pub per_node: usize,
    /// Most moves in the whole cluster.
    pub overall: usize,
}

impl Default for MoveLimits {
    fn default() -> Self {
        Self {
            per_node: 32,
            overall: 512,
        }
    }
}

//! The nodes from which a move's new owners copy their data.
//!
//! In the following, O are the N owners without the move, and every acknowledged write is on at least W of them.
//!
//! - If the leaver lives, it hands its data over to the joining owner. That then has every write that the leaver had,
//!   so each such write stays on W owners.
//! - If the leaver is lost, at least W-1 of the N-1 survivors have the write, so any N-W+1 of them include one that has
//!   it: N-2 < (N-W+1) + (W-1). With fewer sources, acknowledged writes may be lost.
//! - A joining owner without a leaver needs any N-W+1 of the N owners, for the same reason.
//! - In a move without a joining owner, each new owner must get the writes that otherwise only the leaver may have. So
//!   each of them synchronises, and its own copy counts as one source.

use super::record::Move;
use crate::node::NodeIndex;
use crate::placement::Placement;

/// The nodes that one node synchronises with in a move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncSources {
    nodes: Vec<NodeIndex>,
    /// Smallest number of them that it has to synchronise with.
    pub at_least: usize,
}

impl SyncSources {
    /// Returns the nodes that count as sources.
    pub fn iter(&self) -> impl Iterator<Item = NodeIndex> + Clone {
        self.nodes.iter().copied()
    }
}

impl Placement {
    /// Returns the nodes that synchronise in this move: the joining owner, or, without one, each new owner.
    pub fn syncers(&self, mv: &Move) -> impl Iterator<Item = NodeIndex> + Clone + use<'_> {
        let add = mv.add;
        let new = self.new_owners(mv.partition());
        let others = new.iter().filter(move |_| add.is_none());
        add.into_iter().chain(others)
    }

    /// Returns the nodes from which one of the [syncers](Placement::syncers) takes its data: the leaver if it lives,
    /// else at least N-W+1 of the old owners that are left. `write_min` is the smallest W for which writes are promised
    /// to outlive a lost disk. There are never more sources required than exist.
    pub fn sync_sources(&self, mv: &Move, syncer: NodeIndex, write_min: u8) -> SyncSources {
        if let Some(leaver) = mv.remove.filter(|_| !mv.lost) {
            return SyncSources {
                nodes: vec![leaver],
                at_least: 1,
            };
        }
        let old = self.old_owners(mv.partition());
        let is_source = |owner: &NodeIndex| Some(*owner) != mv.remove && *owner != syncer;
        let nodes: Vec<NodeIndex> = old.iter().filter(is_source).collect();
        let own = usize::from(old.contains(syncer));
        let needed = (old.len() + 1).saturating_sub(usize::from(write_min)) - own;
        let at_least = needed.min(nodes.len());
        SyncSources { nodes, at_least }
    }
}

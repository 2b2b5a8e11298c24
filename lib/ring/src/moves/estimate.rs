//! Estimates how much data a plan copies, and how long that takes at least.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use super::change::PlannedMove;
use crate::node::NodeId;
use crate::placement::Placement;

/// Estimated cost of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Estimate {
    /// Number of moves.
    pub moves: usize,
    /// Bytes sent between nodes, in all moves together.
    pub bytes: u64,
    /// Shortest time that the plan can take: the busiest node's, in the direction in which it copies more. Barriers,
    /// comparisons and giving way to client requests come on top.
    pub duration: Duration,
}

/// Estimates the cost of these moves. `partition_bytes` is the size of each partition; `bytes_per_second` is the rate
/// of each node in each direction. A joining owner whose leaver is lost, or that has none, copies from several owners,
/// as [`Placement::sync_sources`] says; their copies are taken to be of equal size.
pub fn estimate(
    placement: &Placement,
    moves: &[PlannedMove],
    partition_bytes: u64,
    bytes_per_second: NonZeroU64,
    write_min: u8,
) -> Estimate {
    let mut bytes = 0;
    let mut incoming: BTreeMap<NodeId, u64> = BTreeMap::new();
    let mut outgoing: BTreeMap<NodeId, u64> = BTreeMap::new();
    // The sizes are what nodes report, which may be any number.
    let count = |sum: &mut u64| *sum = sum.saturating_add(partition_bytes);
    for mv in moves {
        // A move without a joining owner compares copies, and sends hardly anything.
        let Some(add) = mv.add else { continue };
        for source in sources(placement, mv, write_min) {
            count(&mut bytes);
            count(incoming.entry(add).or_default());
            count(outgoing.entry(source).or_default());
        }
    }
    let busiest = incoming.into_values().chain(outgoing.into_values()).max();
    let seconds = busiest.unwrap_or(0) as f64 / bytes_per_second.get() as f64;
    Estimate {
        moves: moves.len(),
        bytes,
        duration: Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX),
    }
}

fn sources(placement: &Placement, it: &PlannedMove, write_min: u8) -> Vec<NodeId> {
    if let Some(leaver) = it.remove.filter(|_| !it.lost) {
        return vec![leaver];
    }
    let owners = placement.owners(it.partition).len();
    let enough = (owners + 1).saturating_sub(usize::from(write_min));
    let ids = placement.owner_ids(it.partition);
    ids.filter(|id| Some(*id) != it.remove)
        .take(enough)
        .collect()
}

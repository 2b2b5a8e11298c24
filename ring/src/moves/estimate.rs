//! Estimates how much data a plan copies, and how long that takes at least.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use super::change::PlannedMove;
use crate::node::NodeId;
use crate::partition::PartitionId;
use crate::placement::Placement;

/// Amount of data that one node copies during a plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeLoad {
    /// Bytes that the node receives.
    pub incoming: u64,
    /// Bytes that the node sends.
    pub outgoing: u64,
}

/// Estimated cost of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Estimate {
    /// Number of moves.
    pub moves: usize,
    /// Bytes sent between nodes, in all moves together.
    pub bytes: u64,
    /// Bytes that each node sends and receives.
    pub per_node: BTreeMap<NodeId, NodeLoad>,
    /// Shortest time that the plan can take: the busiest node's, in the direction in which it copies more. Barriers,
    /// comparisons and giving way to client requests come on top.
    pub duration: Duration,
}

/// Estimates the cost of these moves. `bytes_of` returns the size of a partition; `bytes_per_second` is the rate of
/// each node in each direction. A joining owner whose leaver is lost, or that has none, copies from several owners, as
/// [`Placement::sync_sources`] says; their copies are taken to be of equal size.
pub fn estimate(
    placement: &Placement,
    moves: &[PlannedMove],
    bytes_of: impl Fn(PartitionId) -> u64,
    bytes_per_second: NonZeroU64,
    write_min: u8,
) -> Estimate {
    let mut estimate = Estimate {
        moves: moves.len(),
        ..Estimate::default()
    };
    for mv in moves {
        // A move without a joining owner compares copies, and sends hardly anything.
        let Some(add) = mv.add else { continue };
        let bytes = bytes_of(mv.partition);
        for source in sources(placement, mv, write_min) {
            // The sizes are what nodes report, which may be any number.
            let count = |sum: &mut u64| *sum = sum.saturating_add(bytes);
            count(&mut estimate.bytes);
            count(&mut estimate.per_node.entry(add).or_default().incoming);
            count(&mut estimate.per_node.entry(source).or_default().outgoing);
        }
    }
    let loads = estimate.per_node.values();
    let busiest = loads.map(|load| load.incoming.max(load.outgoing)).max();
    let seconds = busiest.unwrap_or(0) as f64 / bytes_per_second.get() as f64;
    estimate.duration = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
    estimate
}

fn sources(placement: &Placement, it: &PlannedMove, write_min: u8) -> Vec<NodeId> {
    if let Some(leaver) = it.remove.filter(|_| !it.lost) {
        return vec![leaver];
    }
    let owners = placement.owners(it.partition);
    let enough = (owners.len() + 1).saturating_sub(usize::from(write_min));
    let ids = owners.iter().map(|owner| placement.node(*owner).id);
    ids.filter(|id| Some(*id) != it.remove)
        .take(enough)
        .collect()
}

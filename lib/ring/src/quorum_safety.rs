//! Effect of absent nodes on the quorums of partitions.

use crate::node::NodeId;
use crate::partition::PartitionId;
use crate::placement::Placement;

/// Returns the partitions that have too few owners left when the `absent` nodes are gone, ascending. It is asked before
/// a node is taken away.
///
/// `needed` maps the number of a partition's owners to the number that must be left. During a move, each set of owners
/// that writes need is checked. Ids of nodes that are not members are ignored.
pub fn partitions_below<'a, F>(
    placement: &'a Placement,
    absent: &[NodeId],
    needed: F,
) -> impl Iterator<Item = PartitionId> + use<'a, F>
where
    F: Fn(usize) -> usize,
{
    let mut present = vec![true; placement.nodes().len()];
    for index in absent.iter().filter_map(|id| placement.index_of(*id)) {
        present[index.at()] = false;
    }
    placement.partitions().ids().filter(move |partition| {
        let mut sets = placement.write_sets(*partition).iter();
        sets.any(|owners| {
            let left = owners.iter().filter(|owner| present[owner.at()]).count();
            left < needed(owners.iter().count())
        })
    })
}

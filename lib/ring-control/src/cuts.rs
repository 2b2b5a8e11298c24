//! Missing connections between members that run, and what they mean for requests.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use annulus_ring::{Node, NodeId, Placement};

use crate::partitions_short;

/// Members that run, each with those among them that it does not reach.
#[derive(Debug)]
pub struct Cuts<'a> {
    ring: &'a Placement,
    /// Who misses most others comes first: the fault is likely to be there.
    members: Vec<(&'a Node, BTreeSet<NodeId>)>,
}

impl<'a> Cuts<'a> {
    /// Takes each running member, with the nodes that it is not connected to. Nodes that are not given are left out of
    /// what others miss: they may be down.
    pub fn among<'b>(
        ring: &'a Placement,
        running: impl IntoIterator<Item = (NodeId, &'b BTreeSet<NodeId>)>,
    ) -> Self {
        let member = |(id, missed)| Some((ring.node_by_id(id)?, missed));
        let running: Vec<_> = running.into_iter().filter_map(member).collect();
        let ids: BTreeSet<NodeId> = running.iter().map(|(node, _)| node.id).collect();
        let members = running.into_iter();
        let mut members: Vec<_> = members
            .map(|(node, missed)| (node, missed & &ids))
            .collect();
        members.sort_by_key(|(node, missed)| (Reverse(missed.len()), &node.name));
        Self { ring, members }
    }

    /// Returns a text for each member that misses others, the worst first.
    pub fn in_words(&self) -> Vec<String> {
        let words = |(node, missed): &(&Node, BTreeSet<NodeId>)| {
            let first = self.ring.node_by_id(*missed.first()?)?;
            Some(match missed.len() {
                1 => format!("{} does not reach {}", node.name, first.name),
                count => format!("{} does not reach {count} nodes", node.name),
            })
        };
        self.members.iter().filter_map(words).collect()
    }

    /// Counts the partitions of which even the best connected member reaches fewer than `quorum` of the `serving`
    /// owners. It is 0 if a member misses nobody.
    pub fn below_quorum(
        &self,
        serving: &BTreeSet<NodeId>,
        quorum: impl Fn(usize) -> usize,
    ) -> usize {
        let best = self.members.last().filter(|(_, missed)| !missed.is_empty());
        best.map_or(0, |(_, missed)| {
            partitions_short(self.ring, &(serving - missed), quorum)
        })
    }
}

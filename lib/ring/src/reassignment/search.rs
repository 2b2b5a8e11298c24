//! One breadth-first search for a chain of changes. It keeps which nodes are reached and through what, and says which
//! further changes are allowed; the caller decides where to look next.

use std::cmp::Reverse;
use std::iter::{once, successors};

use super::{Change, Cost, Reassignment};
use crate::claim::mix;

/// A node on a chain: it took a partition over and now has one vnode too many.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) node: usize,
    /// Whether it may give away any of its vnodes, or only those it did not own originally.
    pub(super) any: bool,
    /// The change by which it got its partition, and the index of the link before; `None` at the chain's beginning.
    pub(super) took: Option<(Change, Option<usize>)>,
}

/// State of one breadth-first search.
pub(super) struct Search<'a> {
    state: &'a Reassignment<'a>,
    cost: Cost,
    pub(super) links: Vec<Link>,
    /// Nodes that are not reached yet, or only by a link without `any`.
    unreached: Vec<usize>,
    /// Whether each node is reached by a link without `any` only, by node index.
    reached_partly: Vec<bool>,
}

impl<'a> Search<'a> {
    pub(super) fn new(state: &'a Reassignment<'a>, cost: Cost) -> Self {
        let nodes = 0..state.targets.len();
        let unreached = nodes
            .filter(|node| state.layout.zone_of[*node].is_some())
            .collect();
        let reached_partly = vec![false; state.targets.len()];
        Self {
            state,
            cost,
            links: Vec::new(),
            unreached,
            reached_partly,
        }
    }

    pub(super) fn reach(&mut self, link: Link) {
        if link.any {
            self.unreached.retain(|node| *node != link.node);
        } else {
            self.reached_partly[link.node] = true;
        }
        self.links.push(link);
    }

    /// Returns the whole chain, if it can end after the link `before`: of the nodes below their target that may own the
    /// partition, the one that lacks most takes it.
    pub(super) fn end_with(&self, partition: usize, before: Option<usize>) -> Option<Vec<Change>> {
        let state = self.state;
        let takers = state.needy.iter();
        let changes = takers.filter_map(|taker| self.allowed(partition, before, *taker));
        let last = changes.min_by_key(|change| {
            let need = state.targets[change.taker] - state.vnodes[change.taker].len();
            (Reverse(need), mix(partition, change.taker))
        })?;
        let mut chain: Vec<Change> = once(last).chain(self.changes_up_to(before)).collect();
        chain.reverse();
        Some(chain)
    }

    /// Adds links for the nodes that could take the partition and give another one away.
    pub(super) fn extend_by(&mut self, partition: usize, before: Option<usize>) {
        let state = self.state;
        for taker in self.unreached.clone() {
            let any = self.cost == Cost::Any || state.owned_originally(partition, taker);
            let partly = state.gained[taker] > 0 && !self.reached_partly[taker];
            if (any || partly)
                && let Some(change) = self.allowed(partition, before, taker)
            {
                self.reach(Link {
                    node: taker,
                    any,
                    took: Some((change, before)),
                });
            }
        }
    }

    /// Returns the change by which `taker` gets the partition from the node of the link `before`, or in a vacant place.
    ///
    /// `None` unless it fits, also together with the chain before it: two changes of one partition may not use the same
    /// room, so the second must stay within its zone.
    fn allowed(&self, partition: usize, before: Option<usize>, taker: usize) -> Option<Change> {
        let (state, giver) = (self.state, before.map(|at| self.links[at].node));
        let change = Change {
            partition,
            giver,
            taker,
        };
        if !state.fits(change) {
            return None;
        }
        let within_zone = giver.is_some_and(|giver| state.zone_of(giver) == state.zone_of(taker));
        let mut earlier = self.changes_up_to(before);
        (within_zone || !earlier.any(|it| it.partition == partition)).then_some(change)
    }

    /// Returns the changes that led to a link, the last one first.
    fn changes_up_to(&self, link: Option<usize>) -> impl Iterator<Item = Change> {
        let took = |link: Option<usize>| link.and_then(|at| self.links[at].took);
        successors(took(link), move |(_, before)| took(*before)).map(|(it, _)| it)
    }
}

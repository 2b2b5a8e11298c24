//! Computes the owners of every partition from the members and their capacities.
//!
//! # Laws, in order of priority
//! 1. **Distinct nodes.** A node owns a partition at most once. A second copy on the same disk would protect nothing.
//! 2. **Distinct zones.** With at least N zones, the copies of a partition are in N different zones. With fewer, they
//!    are in every zone, as evenly as the zones' sizes allow (`layout.rs`). The nodes of a small zone may therefore
//!    hold more than their share by capacity: losing a zone must never take a quorum that other zones could have kept.
//! 3. **Balance.** Within laws 1 and 2, every node is within one vnode of its share by capacity, and equal nodes are
//!    within one vnode of each other (`share.rs`). This is not relaxed to save moves, because a placement lasts longer
//!    than the moves that led to it.
//! 4. **Few moves.** Within laws 1 to 3, few vnodes change hands (`reassignment.rs`). In a single zone, and with
//!    exactly N zones, an equal node that joins takes its share, and the vnodes of an equal node that leaves are spread
//!    over those that may take them. Nothing else moves.
//!
//! # What laws 1 to 3 cost in moves
//! - With exactly N zones, each zone holds every partition once, so vnodes pass only within a zone: a joining node
//!   takes `Q / (nodes of its zone)`, not `Q * N / nodes`.
//! - With more than N zones, a vnode can pass to a node of another zone only in a partition of which that zone has no
//!   copy. Zones of equal size with a dozen vnodes per node have enough such partitions. Unequal or small zones may not
//!   have (a zone that holds nearly all partitions lacks only few), and then further vnodes move to make room.
//! - When the number of zones changes and is at most N, law 2 requires another spread: a node that is the first of a
//!   new zone takes one copy of every partition.
//! - With hardly more nodes than N, or hardly any vnodes, two nodes may own nearly the same partitions. If one of them
//!   leaves, the other can take few of its vnodes.
//!
//! # Placement of a new ring
//! Partitions are dealt one by one. For each, first zones and then nodes are drawn by a fixed pseudo-random sequence,
//! with chances in proportion to the vnodes that they are still to get. So any two nodes share about equally many
//! partitions, and the load of a lost node is spread over all others.
//!
//! A node that is still to get as many vnodes as there are partitions left must be in all of them, so it is always
//! chosen. This is enough never to get stuck. As long as no node is to get more vnodes than partitions are left, and
//! every zone's sum is within its bounds times the partitions left, giving equal fractions to each partition would be a
//! solution. And a bipartite flow with whole capacities that has a fractional solution has a whole one, too.

use itertools::Itertools as _;
use xxhash_rust::xxh3::xxh3_64;

use crate::layout::Layout;
use crate::node::NodeIndex;

/// Returns a fixed pseudo-random value for two numbers.
pub(crate) fn mix(a: usize, b: usize) -> u64 {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&(a as u64).to_le_bytes());
    bytes[8..].copy_from_slice(&(b as u64).to_le_bytes());
    xxh3_64(&bytes)
}

/// Deals owner lists from nothing: N owners for each partition, each node as often as its target says.
pub(crate) fn deal(layout: &Layout, targets: &[usize]) -> Vec<NodeIndex> {
    let sum = |members: &[usize]| members.iter().map(|member| targets[*member]).sum();
    let mut dealer = Dealer {
        layout,
        left: targets.to_vec(),
        zone_left: layout.zones.iter().map(|zone| sum(&zone.members)).collect(),
        rows_left: layout.partitions,
        draws: 0,
    };
    let mut owners = Vec::with_capacity(layout.partitions * layout.replicas);
    for partition in 0..layout.partitions {
        let mut row = dealer.deal_row();
        // Zones were drawn in order. Shuffling makes every node equally often the first (preferred) owner.
        row.sort_unstable_by_key(|node| mix(partition, *node));
        owners.extend(row.into_iter().map(NodeIndex::from_at));
    }
    owners
}

struct Dealer<'a> {
    layout: &'a Layout,
    /// Vnodes that each node is still to get, by node index.
    left: Vec<usize>,
    /// Vnodes that each zone is still to get: the sum over its members.
    zone_left: Vec<usize>,
    /// Number of partitions still to deal, the current one included.
    rows_left: usize,
    /// Number of pseudo-random values drawn so far.
    draws: usize,
}

impl Dealer<'_> {
    fn deal_row(&mut self) -> Vec<usize> {
        let layout = self.layout;
        let mut row = Vec::with_capacity(layout.replicas);
        for (zone, copies) in self.copies_by_zone().into_iter().enumerate() {
            if copies == 0 {
                continue;
            }
            let members = &layout.zones[zone].members;
            let chances = members.iter().map(|member| self.left[*member]).collect();
            for drawn in self.draw(chances, copies) {
                self.left[members[drawn]] -= 1;
                row.push(members[drawn]);
            }
            self.zone_left[zone] -= copies;
        }
        self.rows_left -= 1;
        row
    }

    /// Returns how many copies of the current partition each zone gets.
    fn copies_by_zone(&mut self) -> Vec<usize> {
        let zones = &self.layout.zones;
        let mut copies: Vec<usize> = zones.iter().map(|zone| zone.least).collect();
        let more = self.layout.replicas - copies.iter().sum::<usize>();
        let beyond_least = |(zone, left): (_, &usize)| left - copies[zone] * self.rows_left;
        let chances = self
            .zone_left
            .iter()
            .enumerate()
            .map(beyond_least)
            .collect();
        for drawn in self.draw(chances, more) {
            copies[drawn] += 1;
        }
        copies
    }

    /// Draws `count` different positions: first those that must be in all partitions that are left, then by chance.
    fn draw(&mut self, mut chances: Vec<usize>, count: usize) -> Vec<usize> {
        let in_all = |chance: &usize| *chance == self.rows_left;
        let mut drawn: Vec<usize> = chances.iter().positions(in_all).collect();
        debug_assert!(
            drawn.len() <= count,
            "no more than {count} can be in all rows"
        );
        for at in &drawn {
            chances[*at] = 0;
        }
        let mut total: usize = chances.iter().sum();
        while drawn.len() < count {
            self.draws += 1;
            let mut ticket = usize::try_from(mix(self.draws, 0) % total as u64)
                .expect("below the total, a usize");
            let winner = chances.iter().position(|chance| {
                let won = ticket < *chance;
                ticket = ticket.wrapping_sub(*chance);
                won
            });
            let winner = winner.expect("the ticket is below the sum of chances");
            total -= chances[winner];
            chances[winner] = 0;
            drawn.push(winner);
        }
        drawn
    }
}

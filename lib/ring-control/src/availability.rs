//! How many partitions have a quorum on the nodes that serve, and how copies are spread over zones.

use std::collections::BTreeSet;

use annulus_ring::{NodeId, Placement, partitions_below};
use itertools::Itertools as _;

/// Name of the one zone that all nodes without a known zone are in.
pub const NO_ZONE: &str = "default";

/// Number of partitions that lack serving copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Availability {
    /// Number of all partitions.
    pub partitions: usize,
    /// Number of partitions that cannot serve their default quorum.
    pub below_quorum: usize,
    /// Number of partitions with at least one copy that does not serve.
    pub below_full: usize,
}

/// Counts the partitions that lack copies when only the nodes in `serving` are available. `quorum` says how many
/// copies a request needs of so many owners, whose number differs while the replication factor changes.
///
/// `wanted` is the replication factor of the spec. The ring's own falls only when all surplus copies are gone, and those
/// that went earlier are not missing.
pub fn availability(
    ring: &Placement,
    serving: &BTreeSet<NodeId>,
    quorum: impl Fn(usize) -> usize,
    wanted: u8,
) -> Availability {
    let least = usize::from(ring.replication_factor().get().min(wanted));
    Availability {
        partitions: ring.partitions().ids().len(),
        below_quorum: partitions_short(ring, serving, quorum),
        below_full: partitions_short(ring, serving, |owners| owners.max(least)),
    }
}

/// Counts the partitions that have fewer copies on the `serving` nodes than are `needed` for their number of owners.
pub fn partitions_short(
    ring: &Placement,
    serving: &BTreeSet<NodeId>,
    needed: impl Fn(usize) -> usize,
) -> usize {
    let members = ring.nodes().iter().map(|node| node.id);
    let absent: Vec<NodeId> = members.filter(|id| !serving.contains(id)).collect();
    partitions_below(ring, &absent, needed).count()
}

/// Spread of copies over zones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ZoneSpread {
    /// Number of zones that are known by name.
    pub zones: usize,
    /// Number of partitions whose copies are in fewer zones than possible.
    pub crowded: usize,
    /// Number of partitions with more than two copies that would lose their majority with one zone.
    pub exposed: usize,
}

/// Counts the zones, and the partitions whose copies are not spread well over them.
pub fn zone_spread(ring: &Placement) -> ZoneSpread {
    let zones: BTreeSet<&str> = ring.nodes().iter().map(|it| it.zone.0.as_str()).collect();
    let mut spread = ZoneSpread {
        zones: zones.iter().filter(|zone| **zone != NO_ZONE).count(),
        crowded: 0,
        exposed: 0,
    };
    for partition in ring.partitions().ids() {
        // While the replication factor changes, a partition may have fewer owners than that.
        let owners = ring.owners(partition);
        let copies = owners.iter().counts_by(|owner| &ring.node(*owner).zone);
        spread.crowded += usize::from(copies.len() < zones.len().min(owners.len()));
        let has_half = copies.values().any(|copies| 2 * copies >= owners.len());
        spread.exposed += usize::from(owners.len() > 2 && has_half);
    }
    spread
}

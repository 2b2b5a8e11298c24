//! Repairs of nodes that lack writes which nobody keeps for them any more, for example because they were away for
//! hours. Their copies are compared with those of the other owners, which repairs them; until then such a node can't be
//! relied on. Pure.

use annulus_ring::NodeId;
use jiff::SignedDuration;

use crate::cluster_controller::observe::{NodeView, ObservedCluster};
use crate::crd::KVNodeStatus;

/// Longest time that a node which is back counts as lacking writes while its repair makes no progress.
///
/// A repair must not block drains for ever if it can't end, as on a full disk or a node that is always too slow. The
/// condition `CopiesCompared` goes on reporting it.
const MENDED_WITHIN: SignedDuration = SignedDuration::from_secs(3600);

/// Returns how many comparisons of partitions a node's repair still needs, as the nodes report that have to make them.
pub(crate) fn repairs_needed(node: NodeId, world: &ObservedCluster) -> u64 {
    let reports = world.reports();
    let needed = reports.filter_map(|report| report.health.repairs.get(&node));
    needed.map(|needed| u64::from(*needed)).sum()
}

/// Returns whether a node that may know of repairs does not answer. One that is no member of the ring knows of none.
pub(crate) fn is_any_member_unheard(world: &ObservedCluster) -> bool {
    let ring = &world.ring;
    let is_member = |name: &str| ring.placement().is_none() || ring.member(name).is_some();
    let mut nodes = world.nodes.iter();
    nodes.any(|(name, view)| view.report.is_none() && is_member(name))
}

/// Returns whether a repair that still needs this many comparisons has made progress since the node's last status.
///
/// Only a new low counts. A node that misses writes as fast as it is repaired would otherwise block drains for ever.
pub(crate) fn is_progress(needed: i64, old: &KVNodeStatus) -> bool {
    needed < old.repairs_fewest.unwrap_or(old.repairs_needed)
}

/// Returns how many comparisons a node's repair still needs; 0 once it has served for too long without progress.
///
/// A node that is away counts: when it comes back, the budget has already taken it into account.
pub(crate) fn repairs_awaited(
    node: NodeId,
    view: Option<&NodeView>,
    world: &ObservedCluster,
) -> u64 {
    // A node can miss writes without ever being unready: behind a cut, or with a slow disk.
    let since = view.and_then(|view| {
        let status = view.status()?;
        Some(view.serves_since()?.max(status.repairs_since.as_ref()?.0))
    });
    if since.is_some_and(|since| world.has_passed(MENDED_WITHIN, since)) {
        return 0;
    }
    repairs_needed(node, world)
}

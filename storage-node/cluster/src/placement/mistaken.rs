//! Wrong behaviour of the store of the placement, which simulations inject and must detect.

use annulus_replica::replica::HeldPartition;
use annulus_ring::Placement;

/// Returns all partitions as held, whoever owns them. This is a part of the injected bug
/// [`MintOnNonOwner`](annulus_replica::mistake::Mistake::MintOnNonOwner).
pub(super) fn hold_all(placement: &Placement) -> Vec<HeldPartition> {
    let held = |partition| HeldPartition::since(partition, placement.epoch());
    placement.partitions().ids().map(held).collect()
}

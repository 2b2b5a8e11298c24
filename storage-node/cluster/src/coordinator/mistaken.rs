//! Wrong behaviour of a coordinator, which simulations inject and must detect.

use annulus_causality::KeyState;
use annulus_replica::replica::KeyAddress;
use annulus_ring::{NodeIndex, Placement};

use super::Coordinator;
use super::get::Read;
use crate::peer::Quorum;

impl Coordinator {
    /// Puts this node before the owners, even if it is none of them. This is a part of the injected bug
    /// [`MintOnNonOwner`](annulus_replica::mistake::Mistake::MintOnNonOwner).
    pub(super) fn put_itself_first(&self, placement: &Placement, owners: &mut Vec<NodeIndex>) {
        if let Some(own) = self.0.placement.own_index(placement) {
            owners.retain(|owner| *owner != own);
            owners.insert(0, own);
        }
    }

    /// Lowers a quorum to the number of owners that are not believed to be down. This is the injected bug
    /// [`GossipEvicts`](annulus_replica::mistake::Mistake::GossipEvicts).
    pub(super) fn at_most_those_up(
        &self,
        placement: &Placement,
        address: &KeyAddress,
        asked: Quorum,
    ) -> Quorum {
        let owners = placement.owners(address.partition()).to_vec();
        Quorum::exactly(asked.count.min(self.up(placement, owners).len()).max(1))
    }

    /// Applies what a read has found as a new write. This is the injected bug
    /// [`RepairMints`](annulus_replica::mistake::Mistake::RepairMints).
    pub(super) async fn mint_repair(&self, read: &Read<'_>, merged: &KeyState) {
        let (replica, epoch) = (&self.0.replica, read.placement.epoch());
        replica
            .mint_as_its_own(&read.address, merged, read.deadline, epoch)
            .await;
    }
}

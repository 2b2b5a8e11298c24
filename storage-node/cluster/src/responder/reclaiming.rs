//! Answers requests of other owners to remove tombstones (`docs/design/replication.md`).

use annulus_causality::VnodeId;
use annulus_proto::peer::v1::{
    ConfirmTombstones, CountHints, CountHintsReply, ForgetCaches, ForgetCachesReply,
    RemoveTombstones, Tombstone, TombstonesReply, reply,
};
use annulus_replica::replica::{Reclaim, ReclaimStep};
use annulus_replica::storage::key_encoding::Member;

use super::{Admitted, Answer, check_count};
use crate::peer::reclaiming::{MAX_TOMBSTONES, read_digest, write_reply};
use crate::peer::wire;

impl Admitted<'_> {
    pub(super) async fn confirm_tombstones(&self, confirm: ConfirmTombstones) -> Answer {
        let step = |digest| ReclaimStep::Confirm { digest };
        self.reclaim(confirm.tombstones, step).await
    }

    pub(super) async fn remove_tombstones(&self, remove: RemoveTombstones) -> Answer {
        let vnode = VnodeId(remove.vnode);
        let step = |digest| ReclaimStep::Remove { digest, vnode };
        self.reclaim(remove.tombstones, step).await
    }

    pub(super) fn count_hints(&self, count: CountHints) -> Answer {
        let partition = wire::read_partition(count.partition)?;
        let undelivered = self.node.hints.undelivered_sloppy(partition);
        Ok(reply::Body::CountHints(CountHintsReply { undelivered }))
    }

    pub(super) async fn forget_caches(&self, forget: ForgetCaches) -> Answer {
        let partition = wire::read_partition(forget.partition)?;
        self.node.replica.forget_caches(partition).await?;
        Ok(reply::Body::ForgetCaches(ForgetCachesReply {}))
    }

    async fn reclaim(
        &self,
        tombstones: Vec<Tombstone>,
        step: impl Fn(u128) -> ReclaimStep,
    ) -> Answer {
        check_count("tombstones", tombstones.len(), MAX_TOMBSTONES)?;
        let mut steps = Vec::with_capacity(tombstones.len());
        for tombstone in tombstones {
            let through = Some(tombstone.through).filter(|last| !last.is_empty());
            let address = self.address(tombstone.key)?;
            let digest = read_digest(&tombstone.digest)?;
            steps.push(Reclaim {
                address,
                through: through.map(Member::new).transpose()?,
                step: step(digest),
                deadline: self.deadline,
                fence: self.stamp.epoch,
            });
        }
        let is_about_sites = steps.is_empty();
        let found = self.node.replica.reclaim_all(steps).await?;
        let notes = self.node.coordinator.site_notes();
        let mut sites = notes.known();
        if is_about_sites {
            sites.filled = notes.filled();
        }
        Ok(reply::Body::Tombstones(TombstonesReply {
            sites: Some(sites),
            ..write_reply(&found)
        }))
    }
}

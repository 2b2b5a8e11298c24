//! Deletes replicas that this node no longer holds.
//!
//! A placement alone is not enough proof, since a wrong one could empty the ring. So a replica is deleted only once
//! most of the partition's owners confirm that they serve it, each with the data of the earlier owners. Until then it
//! stays unchanged on disk and answers no requests. It serves again if a later placement makes this node an owner of
//! the partition.
//!
//! An owner whose replica began empty does not count: it was given the partition without a move, and found no N-W+1
//! serving owners to fill it from, other than those that began empty too. The mark outlasts a rebuild, and passes to a
//! lost or damaged replica if all its sources have it. Such a replica is itself not deleted while it holds a key,
//! unless a move has just drained it, because what clients wrote into it exists nowhere else.
//!
//! A joining owner can't begin with a replica that it still has from earlier. PREPARE waits until that one is deleted,
//! for which one serving owner is enough.

use annulus_proto::peer::v1::ScanStates;
use annulus_replica::hash_tree::Leaves;
use annulus_ring::{NodeId, PartitionId, Placement, Stage};
use futures::future::join_all;

use super::Obstacle;
use super::driver::{Inner, Moves};

/// Timeout for an owner's confirmation.
const ANSWER_WITHIN: std::time::Duration = std::time::Duration::from_secs(2);

impl Moves {
    /// Returns the number of replicas that could not be deleted yet.
    #[cfg(any(test, feature = "simulation"))]
    pub fn kept_aside(&self) -> usize {
        self.0.aside.lock().len()
    }

    /// Deletes a replica. If it has to stay, the reason is logged once, and shown in the report of the partition's
    /// move.
    pub(super) async fn try_to_end(&self, placement: &Placement, partition: PartitionId) {
        let Inner { table, aside, .. } = &*self.0;
        let ended = self.end_copy(placement, partition).await;
        if let Ok(true) = ended {
            self.0.metrics.erased.inc();
        }
        let obstacle = ended.err().map(|obstacle| obstacle.to_string());
        if let Some(obstacle) = &obstacle {
            if aside.lock().insert(partition) {
                tracing::warn!(%partition, obstacle, "a replica is not held any more and not deleted");
            }
        } else {
            aside.lock().remove(&partition);
        }
        if let Some(mv) = placement.move_of(partition) {
            table.attempted(mv, obstacle, self.retry_at());
        }
    }

    /// Deletes a replica if the owners have its data. Returns `false` if this node holds it again, so that it was not
    /// deleted.
    pub(super) async fn end_copy(
        &self,
        placement: &Placement,
        partition: PartitionId,
    ) -> Result<bool, Obstacle> {
        let replica = &self.0.parts.replica;
        let is_own = |node| placement.node(node).id == self.0.parts.placement.node();
        let mv = placement.move_of(partition);
        let has_drained = mv.is_some_and(|it| {
            it.stage == Stage::Cleanup && !it.lost && it.remove.is_some_and(is_own)
        });
        if !has_drained
            && replica.began_empty(partition).await?
            && !replica.is_empty(partition).await?
        {
            return Err(Obstacle::OnlyCopy);
        }
        let owners: Vec<NodeId> = placement.owner_ids(partition).collect();
        let unproven = &replica.unproven_on_disk(partition);
        let has_copy = |owner: &NodeId| self.has_copy(placement, (partition, unproven), *owner);
        let answers = join_all(owners.iter().map(has_copy)).await;
        let found = answers.into_iter().filter(|has_it| *has_it).count();
        // A replica that is to be created anew on this node is filled from the owners that are left, however few.
        let joins = mv.and_then(|it| it.add).is_some_and(is_own);
        let needed = if joins { 1 } else { owners.len() / 2 + 1 };
        if found < needed {
            return Err(Obstacle::Unproven { found, needed });
        }
        Ok(replica.erase(partition).await?)
    }

    /// Returns whether an owner serves all leaves of a partition, but for those that are unproven here, too.
    async fn has_copy(
        &self,
        placement: &Placement,
        (partition, unproven): (PartitionId, &Leaves),
        owner: NodeId,
    ) -> bool {
        let Inner { parts, .. } = &*self.0;
        let who = ScanStates {
            partition: partition.0.into(),
            ..ScanStates::default()
        };
        let deadline = parts.clock.now() + ANSWER_WITHIN;
        let asked = parts
            .peers
            .to(owner, placement.epoch(), deadline)
            .states(who);
        asked.await.is_ok_and(|page| {
            page.serving && !page.began_empty && page.unproven.is_subset(unproven)
        })
    }
}

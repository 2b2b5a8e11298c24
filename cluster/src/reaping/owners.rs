//! One owner's part in removing tombstones, on this node or another.

use annulus_causality::{KeyState, VnodeId};
use annulus_proto::model::KeyspaceName;
use annulus_proto::peer::v1::MergeReason;
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{
    KeyAddress, Merge, Reclaim, ReclaimStep, ReplicaError, TombstoneFound, TombstonesFound,
};
use annulus_ring::{NodeId, PartitionId, Placement};
use futures::future::join_all;
use std::time::Duration;
use tokio::time::Instant;

use super::phases::OwnerAnswer;
use super::site_phases::same_sites;
use super::tally::{Blocked, Reason};
use crate::coordinator::merge_replies;
use crate::parts::NodeParts;
use crate::peer::{NamedTombstone, PeerFailure};
use crate::site_notes::Obstacle;

/// The way to the owners of this site's partitions.
pub(super) struct Owners<'a> {
    pub(super) parts: &'a NodeParts,
    /// Timeout for one request.
    pub(super) timeout: Duration,
}

impl Owners<'_> {
    /// Returns those of these nodes that have to answer before a tombstone goes at all sites: all of them.
    pub(super) fn needed(&self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
        let by_some = mistake::is_made(Mistake::SiteConfirmsBySome);
        let nodes = nodes.into_iter();
        nodes
            .filter(|it| !by_some || self.parts.is_live(*it))
            .collect()
    }

    /// Returns all nodes of the ring.
    fn members(&self, placement: &Placement) -> impl Iterator<Item = NodeId> + use<> {
        let members = placement.nodes().iter().map(|node| node.id);
        self.needed(members).into_iter()
    }

    /// Returns what is known to prevent removals in a partition, before any owner is asked.
    pub(super) fn standing_block(
        &self,
        placement: &Placement,
        partition: PartitionId,
        owners: &[NodeId],
    ) -> Option<Blocked> {
        if placement.move_of(partition).is_some() {
            let (reason, node) = (Reason::Moving, None);
            return Some(Blocked { reason, node });
        }
        let down = owners.iter().find(|owner| !self.parts.is_live(**owner))?;
        Some(Blocked {
            reason: Reason::OwnerDown,
            node: Some(*down),
        })
    }

    /// Returns the deadline for a request that starts now.
    pub(super) fn deadline(&self) -> Instant {
        self.parts.clock.now() + self.timeout
    }

    /// Asks all owners at the same time to confirm the tombstones (phase 1).
    pub(super) async fn ask_all(
        &self,
        placement: &Placement,
        owners: &[NodeId],
        tombstones: &[NamedTombstone],
    ) -> Vec<OwnerAnswer> {
        let deadline = self.deadline();
        let ask = |owner: &NodeId| {
            let owner = *owner;
            async move {
                let answer = if owner == self.parts.placement.node() {
                    let step = |digest| ReclaimStep::Confirm { digest };
                    self.here(placement, tombstones, step, deadline).await
                } else {
                    self.confirm_at(placement, owner, tombstones, deadline)
                        .await
                };
                (owner, answer)
            }
        };
        join_all(owners.iter().map(ask)).await
    }

    /// Asks another owner to confirm. One that names other sites may have sent them what this node takes for unshared.
    async fn confirm_at(
        &self,
        placement: &Placement,
        owner: NodeId,
        tombstones: &[NamedTombstone],
        deadline: Instant,
    ) -> Result<TombstonesFound, Reason> {
        let peers = &self.parts.peers;
        let asked = peers
            .to(owner, placement.epoch(), deadline)
            .confirm_tombstones(tombstones);
        let (found, theirs) = asked.await.map_err(|failure| reason_of(&failure))?;
        let own = self.parts.site_notes.known().fingerprint;
        if theirs.is_some_and(|theirs| theirs.fingerprint != own) {
            return Err(Reason::Site(Obstacle::ListsDiffer));
        }
        Ok(found)
    }

    /// Checks that no node of the ring exchanges states with a cluster that this node does not ask.
    ///
    /// Any node takes states in and sends some, and the nodes get a new list of sites one after the other.
    pub(super) async fn members_name_same_sites(
        &self,
        placement: &Placement,
    ) -> Result<(), Blocked> {
        let notes = &self.parts.site_notes;
        if let Some(obstacle) = notes.sites().iter().find_map(|site| site.obstacle()) {
            return Err(obstacle.into());
        }
        let (own, deadline) = (&notes.known(), self.deadline());
        let members = self.members(placement);
        let others = members.filter(|node| *node != self.parts.placement.node());
        let asked = others.map(|node| async move {
            let peer = self.parts.peers.to(node, placement.epoch(), deadline);
            let same = match peer.known_sites().await {
                Ok(theirs) => same_sites(own, theirs.as_ref()).map_err(Reason::Site),
                Err(failure) => Err(reason_of_member(&failure)),
            };
            let node = Some(node);
            same.map_err(|reason| Blocked { reason, node })
        });
        join_all(asked).await.into_iter().collect()
    }

    /// Asks one owner to remove the tombstones (phase 2). A later scan finds those that it did not remove.
    pub(super) async fn remove_at(
        &self,
        placement: &Placement,
        (owner, vnode): (NodeId, VnodeId),
        tombstones: &[NamedTombstone],
    ) -> Result<Vec<TombstoneFound>, Reason> {
        let deadline = self.deadline();
        let removed = if owner == self.parts.placement.node() {
            let step = |digest| ReclaimStep::Remove { digest, vnode };
            self.here(placement, tombstones, step, deadline).await?
        } else {
            let peers = &self.parts.peers;
            peers
                .to(owner, placement.epoch(), deadline)
                .remove_tombstones(vnode, tombstones)
                .await
                .map_err(|failure| reason_of(&failure))?
        };
        Ok(removed.found)
    }

    /// Checks rule T5. It matters only in keyspaces that allow sloppy writes, since only those leave hints that never
    /// expire.
    pub(super) async fn check_hints(
        &self,
        placement: &Placement,
        partition: PartitionId,
        named: &[NamedTombstone],
    ) -> Result<(), Blocked> {
        if !named.iter().all(|it| self.is_strict(&it.keyspace)) {
            self.hints_delivered(placement, partition).await?;
        }
        Ok(())
    }

    /// Returns whether a keyspace takes no sloppy writes.
    pub(super) fn is_strict(&self, keyspace: &KeyspaceName) -> bool {
        let keyspace = self.parts.keyspaces.get(keyspace);
        !keyspace.is_ok_and(|keyspace| keyspace.allow_sloppy)
    }

    /// Checks that no node of the ring keeps an acknowledged write as a hint for an owner of the partition.
    async fn hints_delivered(
        &self,
        placement: &Placement,
        partition: PartitionId,
    ) -> Result<(), Blocked> {
        let deadline = self.deadline();
        let asked = self.members(placement).map(|node| async move {
            let undelivered = if node == self.parts.placement.node() {
                Ok(self.parts.hints.undelivered_sloppy(partition))
            } else {
                let peers = &self.parts.peers;
                peers
                    .to(node, placement.epoch(), deadline)
                    .count_hints(partition)
                    .await
            };
            let reason = match undelivered {
                Ok(0) => return Ok(()),
                Ok(_) => Reason::HintsUndelivered,
                Err(failure) => reason_of_member(&failure),
            };
            let node = Some(node);
            Err(Blocked { reason, node })
        });
        join_all(asked).await.into_iter().collect()
    }

    /// Makes the owners' replicas of a deleted key equal, so that a later scan can remove it. If the merged state still
    /// has a value, it is left to the other repairs.
    pub(super) async fn mend(
        &self,
        placement: &Placement,
        owners: &[NodeId],
        address: &KeyAddress,
    ) {
        let deadline = self.deadline();
        let Some(copies) = self.read_all(placement, owners, address, deadline).await else {
            return; // without one copy the others can't be judged
        };
        let states = copies.iter().map(Option::as_ref);
        let policy = address.keyspace().conflict;
        let merged = merge_replies(states, policy);
        let Some(merged) = merged.filter(|merged| merged.ended_at_ms().is_some()) else {
            return;
        };
        let different = owners
            .iter()
            .zip(&copies)
            .filter(|(_, copy)| copy.as_ref() != Some(&merged));
        let merges = different
            .map(|(owner, _)| self.merge_at(placement, *owner, address, &merged, deadline));
        join_all(merges).await;
    }

    /// Returns whether all owners answer, and none knows more of a key than this state.
    pub(super) async fn know_no_more(
        &self,
        placement: &Placement,
        owners: &[NodeId],
        (address, own): (&KeyAddress, &KeyState),
    ) -> bool {
        let copies = self.read_all(placement, owners, address, self.deadline());
        let copies = copies.await;
        copies.is_some_and(|all| all.iter().flatten().all(|copy| copy.dominated_by(own)))
    }

    async fn here(
        &self,
        placement: &Placement,
        tombstones: &[NamedTombstone],
        step: impl Fn(u128) -> ReclaimStep,
        deadline: Instant,
    ) -> Result<TombstonesFound, Reason> {
        let mut steps = Vec::with_capacity(tombstones.len());
        for named in tombstones {
            let keyspace = self.parts.keyspaces.get(&named.keyspace);
            let keyspace = keyspace.map_err(|_| Reason::OwnerFailed)?;
            steps.push(Reclaim {
                address: KeyAddress::of(placement, keyspace, named.key.clone())
                    .with_member(named.member.clone()),
                through: named.through.clone(),
                step: step(named.digest),
                deadline,
                fence: placement.epoch(),
            });
        }
        let done = self.parts.replica.reclaim_all(steps).await;
        done.map_err(|error| match error {
            ReplicaError::StaleEpoch { .. } | ReplicaError::NotOwner { .. } => {
                Reason::PlacementChanging
            }
            _ => Reason::OwnerFailed,
        })
    }

    /// Reads each owner's record of a key, if it has one; `None`: some owner can't be read.
    async fn read_all(
        &self,
        placement: &Placement,
        owners: &[NodeId],
        address: &KeyAddress,
        deadline: Instant,
    ) -> Option<Vec<Option<KeyState>>> {
        let (parts, epoch) = (&self.parts, placement.epoch());
        let read = |owner| async move {
            if owner == parts.placement.node() {
                return parts.replica.read(address).await.ok();
            }
            let peer = parts.peers.to(owner, epoch, deadline);
            peer.read(address).await.ok()
        };
        let copies = join_all(owners.iter().copied().map(read)).await;
        copies.into_iter().collect()
    }

    /// Merges a state into that of an owner. If that fails, a later scan finds the key again.
    async fn merge_at(
        &self,
        placement: &Placement,
        owner: NodeId,
        address: &KeyAddress,
        state: &KeyState,
        deadline: Instant,
    ) {
        let epoch = placement.epoch();
        if owner == self.parts.placement.node() {
            let merge = Merge {
                address: address.clone(),
                state: state.clone(),
                deadline,
                fence: epoch,
            };
            if let Err(error) = self.parts.replica.merge(merge).await {
                tracing::debug!(%error, "a tombstone was not completed here");
            }
            return;
        }
        let peers = &self.parts.peers;
        let merged = peers
            .to(owner, epoch, deadline)
            .merge(address, state.encode(), MergeReason::Reap, None)
            .await;
        if let Err(error) = merged {
            tracing::debug!(%owner, %error, "a tombstone was not completed");
        }
    }
}

fn reason_of_member(failure: &PeerFailure) -> Reason {
    match reason_of(failure) {
        Reason::OwnerDown => Reason::MemberDown,
        other => other,
    }
}

fn reason_of(failure: &PeerFailure) -> Reason {
    match failure {
        PeerFailure::NotSent(_) | PeerFailure::Lost(_) => Reason::OwnerDown,
        PeerFailure::Refused(_) => Reason::OwnerFailed,
        PeerFailure::Stale(_) | PeerFailure::Behind(_) => Reason::PlacementChanging,
    }
}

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

/// The way to the owners of this site's partitions, under one placement.
pub(super) struct Owners<'a> {
    pub(super) parts: &'a NodeParts,
    pub(super) placement: &'a Placement,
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
    fn members(&self) -> impl Iterator<Item = NodeId> + use<> {
        let members = self.placement.nodes().iter().map(|node| node.id);
        self.needed(members).into_iter()
    }

    /// Returns what is known to prevent removals in a partition, before any owner is asked.
    pub(super) fn standing_block(
        &self,
        partition: PartitionId,
        owners: &[NodeId],
    ) -> Option<Blocked> {
        if self.placement.move_of(partition).is_some() {
            return Some(Reason::Moving.into());
        }
        let down = owners.iter().find(|owner| !self.parts.is_live(**owner))?;
        Some(Reason::OwnerDown.at(*down))
    }

    /// Checks that neither a [standing block](Self::standing_block) nor [hints](Self::check_hints) are in the way.
    pub(super) async fn check(
        &self,
        partition: PartitionId,
        owners: &[NodeId],
        named: &[NamedTombstone],
    ) -> Result<(), Blocked> {
        match self.standing_block(partition, owners) {
            Some(blocked) => Err(blocked),
            None => self.check_hints(partition, named).await,
        }
    }

    /// Returns the deadline for a request that starts now.
    pub(super) fn deadline(&self) -> Instant {
        self.parts.clock.now() + self.timeout
    }

    /// Asks all owners at the same time to confirm the tombstones (phase 1).
    pub(super) async fn ask_all(
        &self,
        owners: &[NodeId],
        tombstones: &[NamedTombstone],
    ) -> Vec<OwnerAnswer> {
        let deadline = self.deadline();
        let ask = |owner| async move {
            let answer = if owner == self.parts.placement.node() {
                let step = |digest| ReclaimStep::Confirm { digest };
                self.here(tombstones, step, deadline).await
            } else {
                self.confirm_at(owner, tombstones, deadline).await
            };
            (owner, answer)
        };
        join_all(owners.iter().copied().map(ask)).await
    }

    /// Asks another owner to confirm. One that names other sites may have sent them what this node takes for unshared.
    async fn confirm_at(
        &self,
        owner: NodeId,
        tombstones: &[NamedTombstone],
        deadline: Instant,
    ) -> Result<TombstonesFound, Reason> {
        let peer = self.parts.peers.to(owner, self.placement.epoch(), deadline);
        let asked = peer.confirm_tombstones(tombstones);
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
    pub(super) async fn members_name_same_sites(&self) -> Result<(), Blocked> {
        let notes = &self.parts.site_notes;
        if let Some(obstacle) = notes.sites().iter().find_map(|site| site.obstacle()) {
            return Err(Reason::Site(obstacle).into());
        }
        let (own, deadline) = (&notes.known(), self.deadline());
        let members = self.members();
        let others = members.filter(|node| *node != self.parts.placement.node());
        let asked = others.map(|node| async move {
            let peer = self.parts.peers.to(node, self.placement.epoch(), deadline);
            let same = match peer.known_sites().await {
                Ok(theirs) => same_sites(own, theirs.as_ref()).map_err(Reason::Site),
                Err(failure) => Err(reason_of_member(&failure)),
            };
            same.map_err(|reason| reason.at(node))
        });
        join_all(asked).await.into_iter().collect()
    }

    /// Asks one owner to remove the tombstones (phase 2). Returns for each whether it is gone; a later scan finds the others.
    pub(super) async fn remove_at(
        &self,
        owner: NodeId,
        vnode: VnodeId,
        tombstones: &[NamedTombstone],
    ) -> Result<Vec<bool>, Reason> {
        let deadline = self.deadline();
        let removed = if owner == self.parts.placement.node() {
            let step = |digest| ReclaimStep::Remove { digest, vnode };
            self.here(tombstones, step, deadline).await?
        } else {
            let peer = self.parts.peers.to(owner, self.placement.epoch(), deadline);
            let asked = peer.remove_tombstones(vnode, tombstones);
            asked.await.map_err(|failure| reason_of(&failure))?
        };
        let is_gone = |found| matches!(found, TombstoneFound::Same | TombstoneFound::Absent);
        Ok(removed.found.into_iter().map(is_gone).collect())
    }

    /// Checks rule T5. It matters only in keyspaces that allow sloppy writes, since only those leave hints that never
    /// expire.
    pub(super) async fn check_hints(
        &self,
        partition: PartitionId,
        named: &[NamedTombstone],
    ) -> Result<(), Blocked> {
        if !named.iter().all(|it| self.is_strict(&it.keyspace)) {
            self.hints_delivered(partition).await?;
        }
        Ok(())
    }

    /// Returns whether a keyspace takes no sloppy writes.
    pub(super) fn is_strict(&self, keyspace: &KeyspaceName) -> bool {
        let keyspace = self.parts.keyspaces.get(keyspace);
        !keyspace.is_ok_and(|keyspace| keyspace.allow_sloppy)
    }

    /// Checks that no node of the ring keeps an acknowledged write as a hint for an owner of the partition.
    async fn hints_delivered(&self, partition: PartitionId) -> Result<(), Blocked> {
        let deadline = self.deadline();
        let asked = self.members().map(|node| async move {
            let undelivered = if node == self.parts.placement.node() {
                Ok(self.parts.hints.undelivered_sloppy(partition))
            } else {
                let peer = self.parts.peers.to(node, self.placement.epoch(), deadline);
                peer.count_hints(partition).await
            };
            match undelivered {
                Ok(0) => Ok(()),
                Ok(_) => Err(Reason::HintsUndelivered.at(node)),
                Err(failure) => Err(reason_of_member(&failure).at(node)),
            }
        });
        join_all(asked).await.into_iter().collect()
    }

    /// Makes the owners' replicas of a deleted key equal, so that a later scan can remove it. If the merged state still
    /// has a value, it is left to the other repairs.
    pub(super) async fn mend(&self, owners: &[NodeId], address: &KeyAddress) {
        let deadline = self.deadline();
        let Some(copies) = self.read_all(owners, address, deadline).await else {
            return; // without one copy the others can't be judged
        };
        let states = copies.iter().map(Option::as_ref);
        let policy = address.keyspace().conflict;
        let merged = merge_replies(states, policy);
        let Some(merged) = merged.filter(|merged| merged.ended_at_ms().is_some()) else {
            return;
        };
        let different = owners.iter().zip(&copies);
        let different = different.filter(|(_, copy)| copy.as_ref() != Some(&merged));
        let merges = different.map(|(owner, _)| self.merge_at(*owner, address, &merged, deadline));
        join_all(merges).await;
    }

    /// Returns whether all owners answer, and none knows more of a key than this state.
    pub(super) async fn know_no_more(
        &self,
        owners: &[NodeId],
        address: &KeyAddress,
        own: &KeyState,
    ) -> bool {
        let copies = self.read_all(owners, address, self.deadline()).await;
        copies.is_some_and(|all| all.iter().flatten().all(|copy| copy.dominated_by(own)))
    }

    async fn here(
        &self,
        tombstones: &[NamedTombstone],
        step: impl Fn(u128) -> ReclaimStep,
        deadline: Instant,
    ) -> Result<TombstonesFound, Reason> {
        let mut steps = Vec::with_capacity(tombstones.len());
        for named in tombstones {
            let keyspace = self.parts.keyspaces.get(&named.keyspace);
            let keyspace = keyspace.map_err(|_| Reason::OwnerFailed)?;
            steps.push(Reclaim {
                address: KeyAddress::of(self.placement, keyspace, named.key.clone())
                    .with_member(named.member.clone()),
                through: named.through.clone(),
                step: step(named.digest),
                deadline,
                fence: self.placement.epoch(),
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
        owners: &[NodeId],
        address: &KeyAddress,
        deadline: Instant,
    ) -> Option<Vec<Option<KeyState>>> {
        let (parts, epoch) = (&self.parts, self.placement.epoch());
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
        owner: NodeId,
        address: &KeyAddress,
        state: &KeyState,
        deadline: Instant,
    ) {
        let epoch = self.placement.epoch();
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
        let peer = peers.to(owner, epoch, deadline);
        let merged = peer.merge(address, state.encode(), MergeReason::Reap, None);
        if let Err(error) = merged.await {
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

//! Requests to one owner, which may be this node or another, and the order in which owners are asked.

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::KeyState;
use annulus_proto::model::{ErrorCode, Outcome, RequestError};
use annulus_proto::peer::v1::MergeReason;
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{KeyAddress, Merge, ReplicaError};
use annulus_ring::{Node, NodeIndex, OwnerSet, PartitionId, Placement};
use bytes::Bytes;
use tokio::time::{Instant, timeout_at};

use super::quorum::Tally;
use super::{Coordinator, RoundError};
use crate::membership::Liveness;
use crate::peer::{Peer, PeerFailure, Quorum, Reachability};

impl RoundError {
    /// Converts an error of this node's own replica, which is an owner under `placement`. If the replica says that it
    /// is no owner, a newer placement is just being installed.
    pub(super) fn of_own(error: ReplicaError, placement: &Placement) -> Self {
        match error {
            ReplicaError::StaleEpoch { fence, .. } => Self::Stale(fence),
            ReplicaError::NotOwner { .. } => {
                let epoch = placement.epoch();
                Self::Stale(epoch.next().unwrap_or(epoch))
            }
            other => Self::Failed(other.into()),
        }
    }

    /// Converts the error of a change that this node's replica was to make. If the change may have been made, the request
    /// must not start over: that would claim that nothing was changed.
    pub(super) fn of_change(error: ReplicaError, placement: &Placement) -> Self {
        match error.outcome() {
            Outcome::Rejected => Self::of_own(error, placement),
            Outcome::Unknown => Self::Failed(error.into()),
        }
    }

    /// Converts a failed request to another owner. That owner's message calls itself "this node", so its name is put
    /// in front.
    pub(super) fn of_peer(failure: PeerFailure, owner: &Node) -> Self {
        let message = failure.to_string();
        let named = || format!("{}: {message}", owner.name);
        Self::Failed(match failure {
            PeerFailure::Stale(epoch) => return Self::Stale(epoch),
            PeerFailure::Refused(error) => RequestError {
                message: named(),
                ..error
            },
            PeerFailure::Behind(_) => RequestError::rejected(ErrorCode::Unavailable, named()),
            PeerFailure::Lost(_) => RequestError::unknown(ErrorCode::Unavailable, message),
            PeerFailure::NotSent(_) => RequestError::rejected(ErrorCode::Unavailable, message),
        })
    }
}

impl Coordinator {
    /// Returns the owners of a partition in the order in which reads ask them.
    ///
    /// This node comes first, then nodes that are connected and not suspected to be down, the quickest first, then
    /// the others; nodes that are down come last. Among nodes that can be reached, those with slow disks come last.
    /// During a move, owners that stay come before those that leave or join: a quorum of owners that stay is a quorum
    /// of the old and of the new owners.
    pub(super) fn by_preference(
        &self,
        placement: &Placement,
        partition: PartitionId,
    ) -> Vec<NodeIndex> {
        let mut owners = placement.owners(partition).to_vec();
        let sets = placement.write_sets(partition);
        owners.sort_by_cached_key(|owner| {
            let node = placement.node(*owner).id;
            let changes = !sets.iter().all(|set| set.contains(*owner));
            if node == self.0.placement.node() {
                let is_slow = self.0.disks.own().is_slow;
                return (Liveness::Alive, false, is_slow, changes, 0, Duration::ZERO);
            }
            let liveness = self.0.membership.liveness(node);
            let distance = match self.0.peers.reachability(node) {
                Reachability::Connected => 1,
                Reachability::Connecting => 2,
                Reachability::Unreachable => 3,
            };
            let is_unreachable = distance == 3;
            let is_slow = self.0.disks.is_slow(node);
            let latency = self.0.peers.usual_latency(node);
            (
                liveness,
                is_unreachable,
                is_slow,
                changes,
                distance,
                latency,
            )
        });
        if mistake::is_made(Mistake::MintOnNonOwner) {
            self.put_itself_first(placement, &mut owners);
        }
        owners
    }

    /// Returns the owners that are not believed to be down, in the same order.
    pub(super) fn up(&self, placement: &Placement, mut owners: Vec<NodeIndex>) -> Vec<NodeIndex> {
        owners.retain(|owner| !self.is_down(placement, *owner));
        owners
    }

    /// Returns whether this node believes an owner to be down.
    pub fn is_down(&self, placement: &Placement, owner: NodeIndex) -> bool {
        self.0.membership.is_down(placement.node(owner).id)
    }

    /// Returns how many owners have to take part. That is the number asked for, however many of them are down.
    pub(super) fn needed(
        &self,
        placement: &Placement,
        address: &KeyAddress,
        asked: Quorum,
    ) -> Quorum {
        if mistake::is_made(Mistake::GossipEvicts) {
            return self.at_most_those_up(placement, address, asked);
        }
        asked
    }

    /// Creates the count of a write's acks: it needs `asked` acks of each set of owners, or all of a smaller set.
    pub(super) fn write_tally(
        &self,
        placement: &Placement,
        address: &KeyAddress,
        asked: Quorum,
    ) -> Tally {
        let mut needed = self.needed(placement, address, asked);
        if mistake::is_made(Mistake::OneAckTooFew) {
            needed = Quorum::exactly(needed.count.saturating_sub(1).max(1));
        }
        let mut sets = placement.write_sets(address.partition());
        if mistake::is_made(Mistake::NoJointQuorum) {
            sets.second = None;
        }
        Tally::of(sets.iter().map(OwnerSet::iter), needed)
    }

    pub(super) fn is_self(&self, placement: &Placement, owner: NodeIndex) -> bool {
        placement.node(owner).id == self.0.placement.node()
    }

    /// Returns another node, to be asked under this placement.
    pub(super) fn peer(
        &self,
        placement: &Placement,
        node: NodeIndex,
        deadline: Instant,
    ) -> Peer<'_> {
        let (node, epoch) = (placement.node(node).id, placement.epoch());
        self.0.peers.to(node, epoch, deadline)
    }

    /// Reads an owner's state of a key; `None`: it has no record.
    pub(super) async fn read_state(
        &self,
        placement: &Placement,
        owner: NodeIndex,
        address: &KeyAddress,
        deadline: Instant,
    ) -> Result<Option<KeyState>, RoundError> {
        if self.is_self(placement, owner) {
            let state = in_time(deadline, self.0.replica.read(address)).await?;
            return self.still_own(placement, address.partition(), state);
        }
        let read = self.peer(placement, owner, deadline).read(address).await;
        read.map_err(|failure| RoundError::of_peer(failure, placement.node(owner)))
    }

    /// Reads the digest of an owner's state of a key; `None`: it has no record.
    pub(super) async fn read_digest(
        &self,
        placement: &Placement,
        owner: NodeIndex,
        address: &KeyAddress,
        deadline: Instant,
    ) -> Result<Option<u64>, RoundError> {
        if self.is_self(placement, owner) {
            let digest = in_time(deadline, self.0.replica.digest(address)).await?;
            return self.still_own(placement, address.partition(), digest);
        }
        let digest = self.peer(placement, owner, deadline).digest(address).await;
        digest.map_err(|failure| RoundError::of_peer(failure, placement.node(owner)))
    }

    /// Returns what this node's replica has read, if it still counts under the placement of the request. Otherwise
    /// the error says that a newer placement is in use.
    pub(super) fn still_own<T>(
        &self,
        placement: &Placement,
        partition: PartitionId,
        read: Result<T, ReplicaError>,
    ) -> Result<T, RoundError> {
        let counts = || self.0.replica.check_fence(partition, placement.epoch());
        let read = read.and_then(|read| counts().map(|()| read));
        read.map_err(|error| RoundError::of_own(error, placement))
    }

    /// Waits until another owner knows that this node's log holds what it has synced. Before that, the own copy must not
    /// count beside another one: if the disk went back, nobody could tell.
    pub(super) async fn witness_own_copy(
        &self,
        placement: &Placement,
        address: &KeyAddress,
        deadline: Instant,
    ) -> Result<(), RoundError> {
        let owners = placement.write_sets(address.partition());
        let others = owners.targets().filter(|it| !self.is_self(placement, *it));
        let mut others: Vec<_> = others.collect();
        if others.is_empty() || mistake::is_made(Mistake::OwnCopyUnwitnessed) {
            return Ok(());
        }
        others.retain(|owner| !self.is_down(placement, *owner));
        let mut others: Vec<_> = others.iter().map(|it| placement.node(*it).id).collect();
        others.sort_by_cached_key(|node| self.0.peers.usual_latency(*node));
        if self.0.peers.find_witness(&others, deadline).await {
            return Ok(());
        }
        let message = "this node has the write, but no other owner answers it";
        Err(RequestError::unknown(ErrorCode::Unavailable, message).into())
    }

    /// Merges a state into an owner's copy. Once this succeeds, the owner holds the state as durably as the keyspace
    /// asks for.
    pub(super) async fn merge_into(
        &self,
        placement: &Placement,
        owner: NodeIndex,
        address: &KeyAddress,
        state: &SharedState,
        reason: MergeReason,
        deadline: Instant,
    ) -> Result<(), RoundError> {
        if self.is_self(placement, owner) {
            let merge = Merge {
                address: address.clone(),
                state: KeyState::clone(&state.state),
                deadline,
                fence: placement.epoch(),
            };
            let merged = self.0.replica.merge(merge).await;
            return merged
                .map(|_| ())
                .map_err(|error| RoundError::of_own(error, placement));
        }
        let peer = self.peer(placement, owner, deadline);
        let merged = peer.merge(address, state.encoded.clone(), reason, state.stamped);
        let merged = merged.await;
        merged.map_err(|failure| RoundError::of_peer(failure, placement.node(owner)))
    }
}

/// A key's state together with its encoding, which is shared by the messages to all owners.
#[derive(Debug, Clone)]
pub(super) struct SharedState {
    pub(super) state: Arc<KeyState>,
    pub(super) encoded: Bytes,
    /// Time just before a new client write got its timestamp; `None`: no new write. Owners refuse the write if its
    /// timestamp is older than this.
    pub(super) stamped: Option<Instant>,
}

impl SharedState {
    /// Encodes a state that is no new write.
    pub(super) fn of(state: Arc<KeyState>) -> Self {
        Self {
            encoded: state.encode(),
            state,
            stamped: None,
        }
    }
}

pub(super) async fn in_time<T>(
    deadline: Instant,
    work: impl Future<Output = T>,
) -> Result<T, RoundError> {
    timeout_at(deadline, work).await.map_err(|_| {
        let message = "this node's replica did not read within the deadline";
        RoundError::Failed(RequestError::rejected(ErrorCode::Timeout, message))
    })
}

/// Returns the part of an error message that says how many owners are down.
pub(super) fn are_up(down: usize, owners: usize) -> String {
    format!("can be asked: {down} of the key's {owners} owners are down")
}

/// Builds the error of a request for which too few owners did their part.
pub(super) fn too_few(
    what: &str,
    done: usize,
    needed: usize,
    last: Option<&RequestError>,
    outcome: Outcome,
) -> RequestError {
    let why = last.map_or_else(String::new, |last| format!("; the last failure: {last}"));
    let message = format!("{done} of the {needed} replicas asked for {what}{why}");
    let code = match last.map(|last| last.code) {
        // No owner did its part, and the last failed for a reason that all share: report that reason.
        Some(code @ (ErrorCode::Overloaded | ErrorCode::DiskFull)) if done == 0 => code,
        // An owner may see the deadline pass a moment before this node does.
        Some(ErrorCode::Timeout) => ErrorCode::Timeout,
        _ => ErrorCode::QuorumUnavailable,
    };
    let retry_after = last.and_then(|last| last.retry_after);
    RequestError {
        outcome,
        retry_after,
        ..RequestError::rejected(code, message)
    }
}

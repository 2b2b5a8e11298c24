//! Coordinates a write at the owner that mints its dot (its unique version id).
//!
//! Outcome of errors, in order: before the mint it is `rejected`. Once the mint was handed to the replica, only the
//! replica itself may say `rejected`. After the mint it is always `unknown`. The mint and all that follows run in a
//! background task, so that a client that goes away can't leave a write on one owner alone.

use std::sync::Arc;

use annulus_causality::{KeyState, MintError, VersionVector};
use annulus_proto::model::{ErrorCode, Outcome, RequestError};
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{KeyAddress, Merge, Minted, ReplicaError, Write};
use annulus_ring::Placement;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::delete_target::DeleteTarget;
use super::get::{Read, context_not_reached};
use super::owners::{are_up, too_few};
use super::replicate::Replication;
use super::{Coordinator, RoundError};
use crate::peer::{Quorum, QuorumWrite, Reachability, Written};

impl Coordinator {
    /// Coordinates a write as one of the key's owners. If this fails because the placement is stale, nothing was
    /// minted.
    pub(super) async fn write_as_owner(
        &self,
        placement: &Arc<Placement>,
        address: &KeyAddress,
        write: &QuorumWrite,
        deadline: Instant,
    ) -> Result<Written, RoundError> {
        self.check_mints(placement, address)?;
        let sloppy = write.sloppy.then_some(write);
        self.check_enough_reachable(placement, address, write.write_quorum, sloppy, deadline)
            .await?;
        let (mut write, mut existed) = (write.clone(), write.value.is_none());
        if address.keyspace().is_cache() {
            // Other owners of a cache may still hold what this copy has dropped. So a delete is written whatever is
            // found here, and the write does not wait for what its client has seen, which may never come back.
            write.context = VersionVector::new();
        } else if write.value.is_none() {
            let target = self.find_deletable(placement, address, &write, deadline);
            match Box::pin(target).await? {
                DeleteTarget::Nothing { clock } if may_have_another_try(&write) => {
                    (write.context, existed) = (clock, false);
                }
                DeleteTarget::Nothing { clock } => {
                    return Ok(Written {
                        clock,
                        ..Written::default()
                    });
                }
                DeleteTarget::Something { context } => write.context = context,
            }
        }
        let write_quorum = write.write_quorum;
        let job = Replication {
            placement: placement.clone(),
            address: address.clone(),
            write_quorum,
            sloppy: write.sloppy,
            deadline,
        };
        let began = self.0.clock.now();
        let (sender, verdict) = oneshot::channel();
        let coordinator = self.clone();
        self.0.tasks.spawn(async move {
            match coordinator.write_own_copy(&job, &write).await {
                Ok(minted) => coordinator.replicate(job, minted, began, sender).await,
                Err(error) => {
                    let _ = sender.send(Err(error)); // nobody may be waiting any more
                }
            }
        });
        let written = verdict_in_time(deadline, verdict, write_quorum).await?;
        Ok(Written { existed, ..written })
    }

    /// Mints the write's dot. In `lww` keyspaces the write's context may be ahead of this copy. Then the copy first
    /// has to learn what the client saw: otherwise the write might lose to what it replaces.
    async fn write_own_copy(
        &self,
        job: &Replication,
        write: &QuorumWrite,
    ) -> Result<Minted, RoundError> {
        let to_mint = || Write {
            address: job.address.clone(),
            content: write.value.clone(),
            context: write.context.clone(),
            ttl: write.ttl,
            request_id: Some(write.request_id),
            retry_since_ms: write.retry_since_ms(),
            deadline: job.deadline,
            fence: job.placement.epoch(),
        };
        let first = self.0.replica.write(to_mint()).await;
        let minted = match first {
            Err(ReplicaError::NotMinted(MintError::ContextAhead)) => {
                Box::pin(self.catch_up(&job.placement, &job.address, write, job.deadline)).await?;
                self.0.replica.write(to_mint()).await
            }
            first => first,
        };
        minted.map_err(|error| RoundError::of_change(error, &job.placement))
    }

    /// Reads a state that covers the write's context, and merges it into this node's copy.
    pub(super) async fn catch_up(
        &self,
        placement: &Arc<Placement>,
        address: &KeyAddress,
        write: &QuorumWrite,
        deadline: Instant,
    ) -> Result<(), RoundError> {
        let mut read = Read::new(placement, address.clone(), write.read_quorum, deadline);
        read.min_context = Some(write.context.clone());
        let state = match self.read_round(&read).await {
            // The key may have been reaped and written again. Only all owners together can tell.
            Err(RoundError::Failed(error)) if error == context_not_reached() => {
                read.needed = Quorum::exactly(placement.replication_factor().get().into());
                read.min_context = None;
                self.read_round(&read).await?
            }
            state => state?,
        };
        let mut state = state.unwrap_or_default();
        if !state.clock().descends(&write.context) {
            let mut siblings = state.siblings().iter();
            if siblings.any(|sibling| write.context.covers(sibling.dot)) {
                return Err(context_not_reached().into());
            }
            // What the client saw has been reaped, and no owner holds any of it that the write could lose to.
            state.discard(&write.context);
        }
        self.learn(placement, address, state, deadline).await
    }

    /// Merges the state that a read has returned into this node's copy.
    pub(super) async fn learn(
        &self,
        placement: &Placement,
        address: &KeyAddress,
        state: KeyState,
        deadline: Instant,
    ) -> Result<(), RoundError> {
        let merge = Merge {
            address: address.clone(),
            state,
            deadline,
            fence: placement.epoch(),
        };
        let merged = self.0.replica.merge(merge).await;
        merged
            .map(|_| ())
            .map_err(|error| match RoundError::of_own(error, placement) {
                // Even if the merge may have happened, the client's own write was not made.
                RoundError::Failed(error) => RoundError::Failed(RequestError {
                    outcome: Outcome::Rejected,
                    ..error
                }),
                stale @ RoundError::Stale(_) => stale,
            })
    }

    /// Refuses a write that can't reach its quorum, while that still means that nothing was written. If the quorum
    /// depends on nodes whose first connection is being made, waits for these. `sloppy`: the write, if it is
    /// sloppy; then nodes that can stand in for owners count too.
    pub(super) async fn check_enough_reachable(
        &self,
        placement: &Arc<Placement>,
        address: &KeyAddress,
        write_quorum: Quorum,
        sloppy: Option<&QuorumWrite>,
        deadline: Instant,
    ) -> Result<(), RequestError> {
        let mut reachable = self.write_tally(placement, address, write_quorum);
        let mut down = 0;
        let mut pending = FuturesUnordered::new();
        let targets = placement.write_sets(address.partition()).targets();
        for owner in targets.clone() {
            let node = placement.node(owner).id;
            match self.0.peers.reachability(node) {
                _ if self.is_self(placement, owner) => {
                    reachable.ack(owner);
                }
                _ if self.is_down(placement, owner) => down += 1,
                Reachability::Connected => {
                    reachable.ack(owner);
                }
                Reachability::Connecting => pending.push(async move {
                    let reached = self.0.peers.reach(node, deadline).await;
                    (owner, reached)
                }),
                Reachability::Unreachable => {}
            }
        }
        while reachable.missing() > 0 {
            match pending.next().await {
                Some((owner, true)) => {
                    reachable.ack(owner);
                }
                Some((_, false)) => {}
                None if let Some(write) = sloppy => {
                    let missing = reachable.missing();
                    let found = self.find_room(placement, address, write, missing, deadline);
                    return Box::pin(found).await;
                }
                None => {
                    let what = match down {
                        0 => "can be reached".to_owned(),
                        down => are_up(down, targets.count()),
                    };
                    let what = format!("{what}; nothing was written");
                    let (reached, needed) = reachable.progress();
                    return Err(too_few(&what, reached, needed, None, Outcome::Rejected));
                }
            }
        }
        Ok(())
    }

    /// Refuses the write unless this node is one of the owners that may mint its dot. A node may hold a copy before
    /// or after it is an owner; whoever sends it a write then uses another placement.
    pub(super) fn check_mints(
        &self,
        placement: &Placement,
        address: &KeyAddress,
    ) -> Result<(), RequestError> {
        let own = self.0.placement.own_index(placement);
        let minters = placement.minters(address.partition());
        if own.is_some_and(|own| minters.contains(&own))
            || mistake::is_made(Mistake::MintOnNonOwner)
        {
            return Ok(());
        }
        let message = format!(
            "this node does not own the key at placement epoch {}; try again",
            placement.epoch()
        );
        Err(RequestError::rejected(ErrorCode::StaleEpoch, message))
    }
}

/// Whether a delete without a context may have an earlier try that is still on its way. That one would remove what is
/// written after this one has ended, unless it finds a tombstone with its id.
fn may_have_another_try(delete: &QuorumWrite) -> bool {
    delete.context.is_empty()
        && (delete.is_retry || !delete.request_id.is_dated())
        && !mistake::is_made(Mistake::RetriedDeleteLeavesNothing)
}

/// Waits until the deadline for the result of a write that runs in a background task.
pub(super) async fn verdict_in_time<T>(
    deadline: Instant,
    verdict: oneshot::Receiver<Result<T, RoundError>>,
    write_quorum: Quorum,
) -> Result<T, RoundError> {
    match timeout_at(deadline, verdict).await {
        Ok(Ok(verdict)) => verdict,
        Ok(Err(_)) => {
            let message = "the write was given up while the node stops";
            Err(RequestError::unknown(ErrorCode::Unavailable, message).into())
        }
        Err(_) => {
            let needed = write_quorum.count;
            let message = format!("fewer than {needed} replicas confirmed the write in time");
            Err(RequestError::unknown(ErrorCode::Timeout, message).into())
        }
    }
}

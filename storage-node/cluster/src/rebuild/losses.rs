//! The vnodes that can get no more from the other owners, and a person's decision that they serve with what they have.
//!
//! Invariant: a loss is accepted only after all that the answering owners can give is merged, and only if the person has
//! named every owner that does not answer.

use std::collections::BTreeSet;

use annulus_causality::VnodeId;
use annulus_proto::model::{ErrorCode, RequestError};
use annulus_replica::hash_tree::{Leaf, Leaves, leaves_from};
use annulus_replica::replica::{Rebuilding, ReplicaError, StoredState, UnsoundVnode};
use annulus_ring::{NodeId, PartitionId};
use bytes::Bytes;

use super::job::{Job, Repairs};
use crate::peer::PeerFailure;

/// Most keys that a loss names.
const MOST_NAMED: usize = 100;

/// Bytes of records that are read at a time to name them.
const PAGE_BYTES: usize = 64 << 10;

/// A vnode that refuses keys because it may lack their latest writes.
#[derive(Debug, Clone)]
pub struct Loss {
    pub partition: PartitionId,
    pub vnode: VnodeId,
    /// The leaves whose keys it refuses.
    pub leaves: Leaves,
    /// The other owners that don't answer. They may have what is missing.
    pub silent: Vec<NodeId>,
    /// Number of its records in those leaves. They may be out of date.
    pub doubtful: u64,
    /// The first of them, without their states.
    pub named: Vec<StoredState>,
    /// Number of further records that another owner's tree counts there.
    pub missing: u64,
}

impl Repairs {
    /// Returns the losses of this node's vnodes.
    pub async fn losses(&self) -> Result<Vec<Loss>, RequestError> {
        let placement = self.parts.placement.require()?;
        let mut losses = Vec::new();
        for vnode in self.parts.replica.unsound() {
            if let Some(job) = self.job(&placement, &vnode) {
                losses.extend(self.loss_of(&job, &vnode).await?);
            }
        }
        Ok(losses)
    }

    /// Makes a vnode answer for all keys. Returns what was given up; `None`: it has got its data after all.
    pub async fn accept_loss(
        &self,
        (partition, named): (PartitionId, VnodeId),
        gone: &BTreeSet<NodeId>,
    ) -> Result<Option<Loss>, RequestError> {
        let (replica, placement) = (&self.parts.replica, self.parts.placement.require()?);
        let conflict = |why: &str| {
            let message = format!("partition {partition}: {why}; list the losses again");
            RequestError::rejected(ErrorCode::Conflict, message)
        };
        let mut unsound = replica.unsound().into_iter();
        let Some(vnode) = unsound.find(|it| it.partition == partition) else {
            return Ok(None);
        };
        let job = self.job(&placement, &vnode);
        let job = job.ok_or_else(|| conflict("this node does not own it any more"))?;
        if self.prove(&job).await? && vnode.rebuilding.is_none() {
            return Ok(None);
        }
        let loss = self.loss_of(&job, &vnode).await?;
        let loss = loss.filter(|loss| loss.vnode == named);
        let loss = loss.ok_or_else(|| conflict("its replica is being filled again"))?;
        if let Some(silent) = loss.silent.iter().find(|node| !gone.contains(node)) {
            return Err(conflict(&format!("node {silent} does not answer")));
        }
        let leaves = loss.leaves.clone();
        replica
            .trust_leaves(partition, vnode.incarnation, leaves)
            .await?;
        if vnode.rebuilding.is_some() {
            replica.serve(partition, vnode.incarnation).await?;
        }
        let Loss {
            doubtful, missing, ..
        } = loss;
        tracing::warn!(%partition, doubtful, missing, "a loss was accepted: the vnode serves with what it has");
        Ok(Some(loss))
    }

    /// Returns what a vnode may lack; `None`: nothing, or it can still be filled further.
    async fn loss_of(&self, job: &Job, vnode: &UnsoundVnode) -> Result<Option<Loss>, ReplicaError> {
        let (replica, partition) = (&self.parts.replica, vnode.partition);
        let is_short = |it: &Rebuilding| !it.is_complete(&job.others, job.needed);
        let leaves = match &vnode.rebuilding {
            Some(rebuilding) if is_short(rebuilding) => leaves_from(0),
            Some(_) => return Ok(None),
            None => replica.unproven(partition)?,
        };
        let Some(status) = replica.vnode(partition).filter(|_| !leaves.is_empty()) else {
            return Ok(None);
        };
        let (fetcher, mut silent, mut missing) = (self.fetcher(job), Vec::new(), 0);
        for other in &job.others {
            match (fetcher.ask_about(*other).await, &vnode.rebuilding) {
                (Ok(_), Some(rebuilding)) if !rebuilding.is_read(*other) => return Ok(None),
                (Ok(_), _) => {
                    let unproven = replica.unproven(partition)?;
                    let found = fetcher.differences(*other, &unproven, usize::MAX).await;
                    let more = found.iter().flatten().map(|it| u64::from(it.more_records));
                    missing = more.sum::<u64>().max(missing);
                }
                (Err(PeerFailure::Refused(_)), _) => {}
                (Err(_), _) => silent.push(*other),
            }
        }
        let (doubtful, named) = self.records_in(job, &leaves).await?;
        Ok(Some(Loss {
            partition,
            vnode: status.vnode_id,
            leaves,
            silent,
            doubtful,
            named,
            missing,
        }))
    }

    /// Counts the vnode's records in these leaves, and names the first. Of a whole vnode, it names none.
    async fn records_in(
        &self,
        job: &Job,
        leaves: &Leaves,
    ) -> Result<(u64, Vec<StoredState>), ReplicaError> {
        let (replica, partition) = (&self.parts.replica, job.copy.partition);
        if *leaves == leaves_from(0) {
            return Ok((replica.stored_keys(partition).await?.into(), Vec::new()));
        }
        let leaf_of = |place: &Bytes| Leaf::of_stored_key(job.copy.placement.partitions(), place);
        let (mut count, mut named, mut after) = (0, Vec::new(), Bytes::new());
        while let Some(next) = leaves
            .range(leaf_of(&after).map_or(0, Leaf::number)..)
            .next()
        {
            let start = Leaf::new(next).map_or_default(|it| self.fetcher(job).start_of(it));
            let page = replica.states_so_far(partition, after.max(start), PAGE_BYTES);
            let mut page = page.await?;
            let Some((last, _)) = page.last() else { break };
            after = last.clone();
            page.retain(|(place, _)| leaf_of(place).is_some_and(|it| leaves.contains(it.number())));
            count += page.len() as u64;
            let states = page.into_iter().map(|(_, stored)| StoredState {
                state: Bytes::new(),
                ..stored
            });
            named.extend(states.take(MOST_NAMED - named.len()));
        }
        Ok((count, named))
    }
}

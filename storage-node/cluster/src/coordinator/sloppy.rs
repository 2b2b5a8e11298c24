//! Sloppy quorums: other nodes (fallbacks) keep writes for owners that are away.
//!
//! A fallback keeps the write on its disk, as a hint for the owner, and its ack counts as that owner's. It never
//! mints, and holds no copy that reads could ask for. So a sloppy write may stay unseen until its owners have it.

use std::sync::Arc;

use annulus_proto::model::{Outcome, RequestError};
use annulus_replica::replica::KeyAddress;
use annulus_ring::{NodeIndex, Placement};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::owners::{SharedState, too_few};
use super::replicate::Replication;
use super::{Coordinator, RoundError};
use crate::hints::fallbacks;
use crate::peer::{PeerFailure, QuorumWrite, Reachability};

/// Approximate size of a key's state without its value, in bytes.
const STATE_BYTES: usize = 256;

/// Kind of node that has a write on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder {
    /// An owner.
    Owner,
    /// A fallback that keeps the write for an owner.
    Fallback,
}

/// Fallbacks that were asked already, each for one owner of the write.
#[derive(Debug, Default)]
pub(super) struct StandingIn(Mutex<Vec<NodeIndex>>);

impl StandingIn {
    /// Returns the first candidate that was not asked yet, and marks it as asked; `None`: all were.
    fn take(&self, candidates: &[NodeIndex]) -> Option<NodeIndex> {
        let mut asked = self.0.lock();
        let next = candidates
            .iter()
            .find(|node| !asked.contains(node))
            .copied()?;
        asked.push(next);
        Some(next)
    }
}

impl Coordinator {
    /// Has a fallback keep the write for an owner. `why` is the owner's own failure, which is returned if no fallback
    /// does.
    pub(super) async fn give_to_fallback(
        &self,
        job: &Replication,
        state: &SharedState,
        owner: NodeIndex,
        standing_in: &StandingIn,
        why: RequestError,
    ) -> Result<Holder, RoundError> {
        let placement = &job.placement;
        let candidates = self.reachable_fallbacks(placement, &job.address, owner);
        let target = placement.node(owner).id;
        while let Some(fallback) = standing_in.take(&candidates) {
            let fallback = self.peer(placement, fallback, job.deadline);
            let kept = fallback.keep_sloppy(target, &job.address, state.encoded.clone());
            match kept.await {
                Ok(()) => {
                    self.0.metrics.sloppy_writes.inc();
                    return Ok(Holder::Fallback);
                }
                Err(PeerFailure::Stale(epoch)) => return Err(RoundError::Stale(epoch)),
                Err(failure) => tracing::debug!(%failure, "a fallback did not keep a write"),
            }
        }
        Err(RoundError::Failed(why))
    }

    /// Checks that there are as many fallbacks with room for the write as owners are missing, before anything is
    /// written.
    pub(super) async fn find_room(
        &self,
        placement: &Arc<Placement>,
        address: &KeyAddress,
        write: &QuorumWrite,
        missing: usize,
        deadline: Instant,
    ) -> Result<(), RequestError> {
        let bytes = STATE_BYTES + write.value.as_ref().map_or(0, bytes::Bytes::len);
        let owner = placement.owners(address.partition())[0];
        let mut found = 0;
        for fallback in self.reachable_fallbacks(placement, address, owner) {
            if found == missing {
                break;
            }
            let fallback = self.peer(placement, fallback, deadline);
            found += usize::from(fallback.has_sloppy_room(bytes).await.unwrap_or(false));
        }
        if found == missing {
            return Ok(());
        }
        let reachable = write.write_quorum.count.saturating_sub(missing);
        let what = "can be reached, or stood in for; nothing was written";
        let (held, needed) = (reachable + found, write.write_quorum.count);
        Err(too_few(what, held, needed, None, Outcome::Rejected))
    }

    fn reachable_fallbacks(
        &self,
        placement: &Placement,
        address: &KeyAddress,
        owner: NodeIndex,
    ) -> Vec<NodeIndex> {
        let mut found = fallbacks(placement, address.partition(), owner);
        found.retain(|node| {
            let reachability = self.0.peers.reachability(placement.node(*node).id);
            reachability == Reachability::Connected && !self.is_down(placement, *node)
        });
        found
    }
}

//! Finds an owner that does what a client wants: a write that needs its dot, an update, or a request that needs a ballot.
//!
//! | what an owner says | what follows |
//! |---|---|
//! | done | the answer |
//! | it was not asked, or refused for a reason of its own | the next owner |
//! | it ran out of time, and the request may not be repeated | the answer |
//! | the request is at fault (`invalid_argument`, `conflict`, …) | the answer |
//! | it began, and too few others took part | the answer: `unknown` |
//! | nothing (lost) | the next owner, under the same request id; if that fails too: `unknown` |
//! | nothing (lost), and the request may not be repeated | the answer: `unknown` |
//! | its placement is newer | the request starts over under that placement |

use std::sync::Arc;

use annulus_proto::model::{ErrorCode, Key, Outcome, RequestError};
use annulus_replica::keyspace::{ConflictPolicy, Keyspace};
use annulus_replica::replica::KeyAddress;
use annulus_ring::{Node, NodeIndex, Placement};
use tokio::time::Instant;

use super::{Coordinator, MAX_ROUNDS, RoundError, placement_keeps_changing};
use crate::peer::{Peer, PeerFailure, Reachability};

/// A client's request that one of the key's owners is to carry out.
pub(super) trait Forwardable: Sync {
    /// Answer of the owner that has carried out the request.
    type Answer: Send;

    /// Carries out the request at this node. `is_again`: another owner was asked before, and may be carrying it out.
    fn here(
        &self,
        coordinator: &Coordinator,
        place: (&Arc<Placement>, &KeyAddress),
        is_again: bool,
        deadline: Instant,
    ) -> impl Future<Output = Result<Self::Answer, RoundError>> + Send;

    /// Has another node carry out the request.
    fn there(
        &self,
        coordinator: &Coordinator,
        peer: Peer<'_>,
        is_again: bool,
    ) -> impl Future<Output = Result<Self::Answer, PeerFailure>> + Send;

    /// Returns whether another owner may be asked after one that may have carried out the request.
    fn may_repeat(&self) -> bool {
        true
    }

    /// Returns the answer, or an error if the answer means a refusal. The error takes into account what owners that
    /// were asked before may have done.
    fn judge(
        &self,
        answer: Self::Answer,
        _progress: &Progress,
    ) -> Result<Self::Answer, RequestError> {
        Ok(answer)
    }
}

/// What is known of a request that has not succeeded yet.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Whether some owner may have carried out the request.
    pub(super) may_have_happened: bool,
    /// Refusal of the first owner that refused, which says most to the client.
    refusal: Option<RequestError>,
}

impl Progress {
    fn refused(&mut self, error: RequestError) {
        self.refusal.get_or_insert(error);
    }

    /// Returns the error that ends the request. Its outcome is `unknown` if any owner may have carried out the
    /// request.
    pub(super) fn end(&self, error: RequestError) -> RequestError {
        let outcome = if self.may_have_happened {
            Outcome::Unknown
        } else {
            error.outcome
        };
        RequestError { outcome, ..error }
    }
}

impl Coordinator {
    /// Has one of the key's owners carry out the request.
    pub(super) async fn ask_an_owner<E: Forwardable>(
        &self,
        request: &E,
        (keyspace, key): (&Arc<Keyspace>, &Key),
        deadline: Instant,
    ) -> Result<E::Answer, RequestError> {
        let mut progress = Progress::default();
        for _ in 0..MAX_ROUNDS {
            let placement = self.0.placement.require();
            let placement = placement.map_err(|error| progress.end(error))?;
            let address = KeyAddress::of(&placement, keyspace.clone(), key.clone());
            match self
                .try_owners(&placement, &address, request, deadline, &mut progress)
                .await
            {
                Ok(answer) => return request.judge(answer, &progress),
                Err(RoundError::Failed(error)) => return Err(progress.end(error)),
                Err(RoundError::Stale(epoch)) => self.await_placement(epoch, deadline).await,
            }
        }
        Err(progress.end(placement_keeps_changing()))
    }

    /// Carries out a request at this node that another node has forwarded.
    pub(super) async fn serve_forwarded<E: Forwardable>(
        &self,
        request: &E,
        (keyspace, key): (&Arc<Keyspace>, &Key),
        deadline: Instant,
    ) -> Result<E::Answer, RequestError> {
        let round = |placement: Arc<Placement>| async move {
            let address = KeyAddress::of(&placement, keyspace.clone(), key.clone());
            let place = (&placement, &address);
            request.here(self, place, false, deadline).await
        };
        self.in_rounds(deadline, round).await
    }

    /// Asks the owners one after the other until one carries out the request.
    pub(super) async fn try_owners<E: Forwardable>(
        &self,
        placement: &Arc<Placement>,
        address: &KeyAddress,
        request: &E,
        deadline: Instant,
        progress: &mut Progress,
    ) -> Result<E::Answer, RoundError> {
        let candidates = self.up(placement, self.minting_order(placement, address));
        for (place, owner) in candidates.iter().enumerate() {
            let left = deadline.saturating_duration_since(self.0.clock.now());
            if left.is_zero() {
                break;
            }
            if self.is_self(placement, *owner) {
                let (at, is_again) = ((placement, address), progress.may_have_happened);
                match request.here(self, at, is_again, deadline).await {
                    Err(RoundError::Failed(error)) if worth_trying_next_owner(request, &error) => {
                        progress.refused(error);
                    }
                    ended => return ended,
                }
                continue;
            }
            // An owner that hangs must leave time for the next, if the request may be tried there.
            let is_last = place + 1 == candidates.len();
            let attempt = if is_last || !request.may_repeat() {
                deadline
            } else {
                deadline - left / 2
            };
            if let Some(answer) = self
                .forward(placement, *owner, request, attempt, progress)
                .await?
            {
                return Ok(answer);
            }
        }
        let owners = placement.owners(address.partition()).len();
        Err(self.no_owner(owners, deadline, progress).into())
    }

    /// Returns the owners in the order in which they are tried.
    ///
    /// Where the last writer wins, all coordinators prefer the same owner, at the price of a network hop. Otherwise
    /// two writes could get their timestamps from different owners in the wrong order, if they follow each other
    /// within a millisecond, or within the difference of the owners' clocks, and the first one has not reached the
    /// second owner yet: the later write would be acknowledged, and lose. The timestamps of a single owner only grow.
    pub(super) fn minting_order(
        &self,
        placement: &Placement,
        address: &KeyAddress,
    ) -> Vec<NodeIndex> {
        if address.keyspace().conflict == ConflictPolicy::Siblings {
            return self.by_preference(placement, address.partition());
        }
        let mut owners = placement.owners(address.partition()).to_vec();
        owners.sort_by_cached_key(|owner| {
            let node = placement.node(*owner).id;
            if self.is_self(placement, *owner) {
                return 0;
            }
            match self.0.peers.reachability(node) {
                Reachability::Connected => 0,
                Reachability::Connecting => 1,
                Reachability::Unreachable => 2,
            }
        });
        owners
    }

    /// Has one other owner carry out the request; `None`: it did not, go on with the next owner.
    async fn forward<E: Forwardable>(
        &self,
        placement: &Arc<Placement>,
        owner: NodeIndex,
        request: &E,
        deadline: Instant,
        progress: &mut Progress,
    ) -> Result<Option<E::Answer>, RoundError> {
        self.0.metrics.forwarded_writes.inc();
        let peer = self.peer(placement, owner, deadline);
        match request.there(self, peer, progress.may_have_happened).await {
            Ok(answer) => Ok(Some(answer)),
            Err(PeerFailure::Stale(epoch)) => Err(RoundError::Stale(epoch)),
            Err(PeerFailure::Refused(error)) if worth_trying_next_owner(request, &error) => {
                progress.refused(named(placement.node(owner), error));
                Ok(None)
            }
            Err(PeerFailure::Refused(error)) => Err(error.into()),
            Err(PeerFailure::Lost(why)) => {
                progress.may_have_happened = true;
                if !request.may_repeat() {
                    let message = format!("{why}; the update may have been made");
                    return Err(RequestError::unknown(ErrorCode::Timeout, message).into());
                }
                Ok(None)
            }
            Err(PeerFailure::NotSent(_) | PeerFailure::Behind(_)) => Ok(None),
        }
    }

    fn no_owner(&self, owners: usize, deadline: Instant, progress: &mut Progress) -> RequestError {
        if let Some(refusal) = progress.refusal.take() {
            return refusal;
        }
        if self.0.clock.now() >= deadline {
            return RequestError::rejected(ErrorCode::Timeout, "no owner answered in time");
        }
        let what = if progress.may_have_happened {
            "answered"
        } else {
            "can be reached"
        };
        let message = format!("none of the key's {owners} owners {what}");
        RequestError::rejected(ErrorCode::QuorumUnavailable, message)
    }
}

/// Puts an owner's name in front of its error message, in which the owner calls itself "this node". The message about
/// a failed quorum names the nodes it is about, and stays as it is.
fn named(owner: &Node, error: RequestError) -> RequestError {
    if error.code == ErrorCode::QuorumUnavailable {
        return error;
    }
    RequestError {
        message: format!("{}: {}", owner.name, error.message),
        ..error
    }
}

/// Returns whether the request had no effect, for a reason that may not apply to another owner.
///
/// A request that may not be repeated gives its first owner all of its time. If that was not enough, the owner is busy with
/// the key, and a second one would work beside it: both could pop the same element.
fn worth_trying_next_owner(request: &impl Forwardable, error: &RequestError) -> bool {
    error.outcome == Outcome::Rejected
        && (request.may_repeat() || error.code != ErrorCode::Timeout)
        && matches!(
            error.code,
            ErrorCode::Overloaded
                | ErrorCode::QuorumUnavailable
                | ErrorCode::Timeout
                | ErrorCode::DiskFull
                | ErrorCode::Unavailable
                | ErrorCode::StaleEpoch
                | ErrorCode::Behind
                | ErrorCode::Unsupported
                | ErrorCode::Internal
        )
}

//! Dates the first try of a client's write, which decides whether the key can still tell what became of it.
//!
//! A client says the age of a retry, or its id promises that it would. For any other id, the key's owners are asked.

use std::sync::Arc;

use annulus_causality::{MintError, RequestId};
use annulus_proto::model::{Outcome, RequestError};
use annulus_replica::clock::milliseconds;
use annulus_replica::replica::{FirstTry, KeyAddress, ReplicaError};
use annulus_ring::{NodeIndex, Placement};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::Instant;

use super::owners::{in_time, too_few};
use super::request::WriteRequest;
use super::{Coordinator, RoundError, quorum_of};

impl Coordinator {
    /// Returns the wall time at which a client's retry was first tried; `None` if it is no retry.
    pub(super) async fn first_tried_ms(
        &self,
        request: &WriteRequest,
    ) -> Result<Option<u64>, RequestError> {
        match (request.request_id, request.tried_for) {
            (Some(_), Some(tried_for)) => {
                let known = self.0.clock.known_ms();
                let now_ms = known.map_err(|doubt| doubt.reject("when the first try began"))?;
                Ok(Some(now_ms.saturating_sub(milliseconds(tried_for))))
            }
            (Some(id), None) if !id.is_dated() && !request.keyspace.is_cache() => {
                let round = |placement| self.ask_for_first_try(placement, request, id);
                Box::pin(self.in_rounds(request.deadline, round)).await
            }
            _ => Ok(None),
        }
    }

    /// Asks a majority of the owners. Fewer are enough for a write that needs no majority itself.
    async fn ask_for_first_try(
        &self,
        placement: Arc<Placement>,
        request: &WriteRequest,
        id: RequestId,
    ) -> Result<Option<u64>, RoundError> {
        let keyspace = &request.keyspace;
        let address = KeyAddress::of(&placement, keyspace.clone(), request.key.clone());
        let owners = placement.readers(address.partition()).to_vec();
        let majority = owners.len() / 2 + 1;
        let writes = quorum_of("w", request.write, keyspace.write, &placement)?.count;
        let half = self.half_way_to(request.deadline);
        let asked = self.up(&placement, owners).into_iter();
        let asked = asked.map(|owner| self.first_try_at(&placement, owner, (&address, id), half));
        let mut replies: FuturesUnordered<_> = asked.collect();
        let (mut unseen, mut last) = (0, None);
        while unseen < majority
            && let Some(reply) = replies.next().await
        {
            match reply {
                Ok(FirstTry::Unseen) => unseen += 1,
                Ok(FirstTry::At(ms)) => return Ok(Some(ms)),
                Ok(FirstTry::Forgotten) => return Err(first_try_forgotten().into()),
                Err(RoundError::Failed(error)) => last = Some(error),
                Err(stale) => return Err(stale),
            }
        }
        let needed = if request.sloppy || writes < majority {
            1
        } else {
            majority
        };
        if unseen >= needed {
            return Ok(None);
        }
        let what = "say whether they know the request";
        Err(too_few(what, unseen, needed, last.as_ref(), Outcome::Rejected).into())
    }

    /// Returns the deadline for asking about a first try, which leaves time for the write.
    pub(super) fn half_way_to(&self, deadline: Instant) -> Instant {
        let now = self.0.clock.now();
        now + deadline.saturating_duration_since(now) / 2
    }

    async fn first_try_at(
        &self,
        placement: &Placement,
        owner: NodeIndex,
        (address, id): (&KeyAddress, RequestId),
        deadline: Instant,
    ) -> Result<FirstTry, RoundError> {
        if self.is_self(placement, owner) {
            let found = in_time(deadline, self.0.replica.first_try(address, id)).await?;
            return found.map_err(|error| RoundError::of_own(error, placement));
        }
        let found = self.peer(placement, owner, deadline).first_try(address, id);
        (found.await).map_err(|failure| RoundError::of_peer(failure, placement.node(owner)))
    }
}

/// Returns the error of a retry whose first try the key may have forgotten.
pub(super) fn first_try_forgotten() -> RequestError {
    ReplicaError::NotMinted(MintError::FirstTryForgotten).into()
}

//! Answers requests about keys on whose value the owners agree by consensus (`docs/protocol/strong.md`).

use std::sync::Arc;

use annulus_causality::KeyState;
use annulus_proto::model::{FieldRefused, RequestError};
use annulus_proto::peer::v1::{Accept, KeyRef, Prepare, Propose, reply};
use annulus_replica::replica::{Proposal, ProposalStep};
use annulus_ring::{Placement, RingEpoch};
use tokio::time::Instant;

use super::Responder;
use crate::peer::ballot_calls::{read_ballot, read_wanted, write_agreed, write_vote};

impl Responder {
    pub(super) async fn prepare(
        &self,
        prepare: Prepare,
        placement: (&Placement, RingEpoch),
        deadline: Instant,
    ) -> Result<reply::Body, RequestError> {
        let step = ProposalStep::Prepare(read_ballot(prepare.ballot)?);
        self.vote(prepare.key, step, placement, deadline).await
    }

    pub(super) async fn accept(
        &self,
        accept: Accept,
        placement: (&Placement, RingEpoch),
        deadline: Instant,
    ) -> Result<reply::Body, RequestError> {
        let state = KeyState::decode(&accept.state)
            .map_err(|error| FieldRefused::invalid("state", error.to_string()))?;
        let step = ProposalStep::Accept(Arc::new(state));
        self.vote(accept.key, step, placement, deadline).await
    }

    pub(super) async fn propose(
        &self,
        propose: Propose,
        deadline: Instant,
    ) -> Result<reply::Body, RequestError> {
        let _permit = self.forwarding_permit()?;
        let now = self.0.clock.now();
        let left = deadline.saturating_duration_since(now);
        let wanted = read_wanted(propose, now, left)?;
        let agreed = self
            .0
            .coordinator
            .propose_for_peer(wanted, deadline)
            .await?;
        Ok(reply::Body::Propose(write_agreed(&agreed)))
    }

    async fn vote(
        &self,
        key: Option<KeyRef>,
        step: ProposalStep,
        (placement, epoch): (&Placement, RingEpoch),
        deadline: Instant,
    ) -> Result<reply::Body, RequestError> {
        let address = self.address(key, placement)?;
        if !address.keyspace().is_strong() || address.member().is_some() {
            let reason = "is not one whose owners agree on each change, on this node";
            return Err(FieldRefused::invalid("keyspace", reason).into());
        }
        let proposal = Proposal {
            address,
            step,
            deadline,
            fence: epoch,
        };
        let vote = self.0.replica.vote(proposal).await?;
        Ok(reply::Body::Vote(write_vote(&vote)))
    }
}

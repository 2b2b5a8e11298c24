//! Answers requests about keys on whose value the owners agree by consensus (`docs/design/types.md`).

use std::sync::Arc;

use annulus_proto::model::FieldRefused;
use annulus_proto::peer::v1::{Accept, KeyRef, Prepare, Propose, reply};
use annulus_replica::replica::{Proposal, ProposalStep};

use super::{Admitted, Answer};
use crate::peer::ballot_calls::{read_ballot, read_wanted, write_agreed, write_vote};
use crate::peer::wire;

impl Admitted<'_> {
    pub(super) async fn prepare(&self, prepare: Prepare) -> Answer {
        let step = ProposalStep::Prepare(read_ballot(prepare.ballot)?);
        self.vote(prepare.key, step).await
    }

    pub(super) async fn accept(&self, accept: Accept) -> Answer {
        let state = wire::state_in("state", &accept.state)?;
        let step = ProposalStep::Accept(Arc::new(state));
        self.vote(accept.key, step).await
    }

    pub(super) async fn propose(&self, propose: Propose) -> Answer {
        let _permit = self.forwarding_permit()?;
        let now = self.node.clock.now();
        let left = self.deadline.saturating_duration_since(now);
        let wanted = read_wanted(propose, now, left)?;
        let coordinator = &self.node.coordinator;
        let agreed = coordinator.propose_for_peer(wanted, self.deadline).await?;
        Ok(reply::Body::Propose(write_agreed(&agreed)))
    }

    async fn vote(&self, key: Option<KeyRef>, step: ProposalStep) -> Answer {
        let address = self.address(key)?;
        if !address.keyspace().is_strong() || address.member().is_some() {
            let reason = "is not one whose owners agree on each change, on this node";
            return Err(FieldRefused::invalid("keyspace", reason).into());
        }
        let proposal = Proposal {
            address,
            step,
            deadline: self.deadline,
            fence: self.stamp.epoch,
        };
        let vote = self.node.replica.vote(proposal).await?;
        Ok(reply::Body::Vote(write_vote(&vote)))
    }
}

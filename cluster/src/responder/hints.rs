//! Answers requests about hints: to accept those that others kept for this node, and to keep writes for other nodes.

use annulus_causality::KeyState;
use annulus_proto::model::{FieldRefused, RequestError};
use annulus_proto::peer::v1::{
    DeliverHints, DeliverHintsReply, HintCredit, HintCreditReply, KeepSloppy, KeepSloppyReply,
    SloppyRoom, SloppyRoomReply, reply,
};
use annulus_ring::Placement;
use tokio::time::Instant;

use super::Responder;
use crate::hints::KeepFor;
use crate::membership::wire::read_node;
use crate::peer::hint_calls::{read_delivered, write_outcome};
use crate::peer::{Grant, wire};

/// Most hints in one delivery.
const MAX_HINTS: usize = 256;

impl Responder {
    pub(super) fn hint_credit(&self, asked: HintCredit) -> reply::Body {
        self.0.membership.hints_offered();
        let wait_ms = match self.hints().ask_credit(asked.bytes) {
            Grant::Send => 0,
            Grant::Wait(wait) => u32::try_from(wire::milliseconds(wait))
                .unwrap_or(u32::MAX)
                .max(1),
        };
        reply::Body::HintCredit(HintCreditReply { wait_ms })
    }

    pub(super) async fn deliver_hints(
        &self,
        delivered: DeliverHints,
        placement: &Placement,
        deadline: Instant,
    ) -> Result<reply::Body, RequestError> {
        if delivered.hints.len() > MAX_HINTS {
            let reason = format!("are {}, at most {MAX_HINTS}", delivered.hints.len());
            return Err(FieldRefused::invalid("hints", reason).into());
        }
        let hints = delivered.hints.into_iter().map(read_delivered);
        let hints = hints.collect::<Result<_, _>>()?;
        let own = self.placement().own_index(placement);
        let taken = self.hints().take((placement, own), hints, deadline).await;
        let outcomes = taken.into_iter().map(|taken| write_outcome(taken).into());
        Ok(reply::Body::DeliverHints(DeliverHintsReply {
            outcomes: outcomes.collect(),
        }))
    }

    pub(super) fn sloppy_room(&self, asked: SloppyRoom) -> reply::Body {
        let bytes = usize::try_from(asked.bytes).unwrap_or(usize::MAX);
        let has_room = self.hints().has_sloppy_room(bytes);
        reply::Body::SloppyRoom(SloppyRoomReply { has_room })
    }

    pub(super) async fn keep_sloppy(
        &self,
        kept: KeepSloppy,
        placement: &Placement,
        deadline: Instant,
    ) -> Result<reply::Body, RequestError> {
        let address = self.address(kept.key, placement)?;
        if !address.keyspace().allow_sloppy {
            let reason = "does not allow sloppy writes on this node";
            return Err(FieldRefused::invalid("keyspace", reason).into());
        }
        let target = read_node(&kept.target)
            .ok_or_else(|| FieldRefused::invalid("target", "is no node's id"))?;
        let state = KeyState::decode(&kept.state)
            .map_err(|error| FieldRefused::invalid("state", error.to_string()))?;
        let kept = KeepFor {
            target,
            address,
            state,
        };
        self.hints().keep_sloppy(kept, deadline).await?;
        Ok(reply::Body::KeepSloppy(KeepSloppyReply {}))
    }
}

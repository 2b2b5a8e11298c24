//! Answers requests about hints: to accept those that others kept for this node, and to keep writes for other nodes.

use annulus_proto::model::FieldRefused;
use annulus_proto::peer::v1::{
    DeliverHints, DeliverHintsReply, HintCredit, HintCreditReply, KeepSloppy, KeepSloppyReply,
    SloppyRoom, SloppyRoomReply, reply,
};

use super::{Admitted, Answer, check_count};
use crate::hints::KeepFor;
use crate::membership::wire::read_node;
use crate::peer::hint_calls::{read_delivered, write_outcome};
use crate::peer::{Grant, wire};

/// Most hints in one delivery.
const MAX_HINTS: usize = 256;

impl Admitted<'_> {
    pub(super) fn hint_credit(&self, asked: HintCredit) -> reply::Body {
        self.node.membership.hints_offered();
        let wait_ms = match self.node.hints.ask_credit(asked.bytes) {
            Grant::Send => 0,
            Grant::Wait(wait) => u32::try_from(wire::milliseconds(wait))
                .unwrap_or(u32::MAX)
                .max(1),
        };
        reply::Body::HintCredit(HintCreditReply { wait_ms })
    }

    pub(super) async fn deliver_hints(&self, delivered: DeliverHints) -> Answer {
        check_count("hints", delivered.hints.len(), MAX_HINTS)?;
        let hints = delivered.hints.into_iter().map(read_delivered);
        let hints = hints.collect::<Result<_, _>>()?;
        let own = self.node.placement.own_index(&self.placement);
        let place = (&*self.placement, own);
        let taken = self.node.hints.take(place, hints, self.deadline).await;
        let outcomes = taken.into_iter().map(|taken| write_outcome(taken).into());
        Ok(reply::Body::DeliverHints(DeliverHintsReply {
            outcomes: outcomes.collect(),
        }))
    }

    pub(super) fn sloppy_room(&self, asked: SloppyRoom) -> reply::Body {
        let bytes = usize::try_from(asked.bytes).unwrap_or(usize::MAX);
        let has_room = self.node.hints.has_sloppy_room(bytes);
        reply::Body::SloppyRoom(SloppyRoomReply { has_room })
    }

    pub(super) async fn keep_sloppy(&self, kept: KeepSloppy) -> Answer {
        let address = self.address(kept.key)?;
        if !address.keyspace().allow_sloppy {
            let reason = "does not allow sloppy writes on this node";
            return Err(FieldRefused::invalid("keyspace", reason).into());
        }
        let target = read_node(&kept.target)
            .ok_or_else(|| FieldRefused::invalid("target", "is not a node id"))?;
        let state = wire::state_in("state", &kept.state)?;
        let kept = KeepFor {
            target,
            address,
            state,
        };
        self.node.hints.keep_sloppy(kept, self.deadline).await?;
        Ok(reply::Body::KeepSloppy(KeepSloppyReply {}))
    }
}

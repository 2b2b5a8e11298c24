//! Requests to peers about hints, and their messages.

use std::time::Duration;

use annulus_causality::HlcStamp;
use annulus_proto::model::{FieldRefused, Key, KeyspaceName};
use annulus_proto::peer::v1::{
    DeliverHints, Hint, HintCredit, HintOutcome, KeepSloppy, SloppyRoom, request,
};
use annulus_replica::replica::KeyAddress;
use annulus_replica::storage::key_encoding::Member;
use annulus_ring::NodeId;
use bytes::Bytes;

use super::peers::{Peer, PeerFailure, reply_of};
use super::wire;

/// Answer to a node that asks for permission to send hints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grant {
    /// The node may send.
    Send,
    /// The node may ask again after this time.
    Wait(Duration),
}

/// A hint that is being delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeliveredHint {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// Member of the key's value that the hint is about; `None`: it is about the key itself.
    pub member: Option<Member>,
    /// The key's state, in causality's encoding.
    pub state: Bytes,
    /// Timestamp of the write that the hint is about; if there are several, that of the oldest.
    pub written: HlcStamp,
    /// Whether the hint was counted towards a write's quorum. Such a hint never expires.
    pub sloppy: bool,
}

/// What the receiver did with a hint. Metrics show its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum HintReceipt {
    /// The hint was merged, and is as durable as its keyspace requires.
    Applied,
    /// The hint was too old, and was dropped.
    Expired,
    /// The receiver does not own the key, and dropped it.
    NotOwner,
    /// The receiver can't use it, and a retry would not help.
    Refused,
    /// Delivery of the hint failed, but a retry may succeed.
    Failed,
}

impl Peer<'_> {
    /// Asks a peer for permission to deliver hints of this many bytes.
    pub async fn hint_credit(self, bytes: u64) -> Result<Grant, PeerFailure> {
        let body = request::Body::HintCredit(HintCredit { bytes });
        let reply = self.ask(body, reply_of!(HintCredit)).await?;
        Ok(match reply.wait_ms {
            0 => Grant::Send,
            wait_ms => Grant::Wait(Duration::from_millis(wait_ms.into())),
        })
    }

    /// Delivers hints, and returns what the peer did with each.
    pub async fn deliver_hints(
        self,
        hints: Vec<DeliveredHint>,
    ) -> Result<Vec<HintReceipt>, PeerFailure> {
        let hints = hints.into_iter().map(write_delivered).collect();
        let body = request::Body::DeliverHints(DeliverHints { hints });
        let reply = self.ask(body, reply_of!(DeliverHints)).await?;
        Ok(reply.outcomes().map(read_outcome).collect())
    }

    /// Asks whether a fallback node would keep a sloppy write of this many bytes.
    pub async fn has_sloppy_room(self, bytes: usize) -> Result<bool, PeerFailure> {
        let bytes = bytes as u64;
        let body = request::Body::SloppyRoom(SloppyRoom { bytes });
        let reply = self.ask(body, reply_of!(SloppyRoom)).await?;
        Ok(reply.has_room)
    }

    /// Asks a fallback node to keep a write for an owner. If this succeeds, the write is durable there.
    pub async fn keep_sloppy(
        self,
        target: NodeId,
        address: &KeyAddress,
        state: Bytes,
    ) -> Result<(), PeerFailure> {
        let body = request::Body::KeepSloppy(KeepSloppy {
            key: Some(wire::record_ref(address)),
            state,
            target: Bytes::copy_from_slice(target.0.as_bytes()),
        });
        self.ask(body, reply_of!(KeepSloppy)).await?;
        Ok(())
    }
}

fn write_delivered(hint: DeliveredHint) -> Hint {
    Hint {
        key: Some(wire::key_ref(
            &hint.keyspace,
            &hint.key,
            hint.member.as_ref(),
        )),
        state: hint.state,
        written: hint.written.0,
        sloppy: hint.sloppy,
    }
}

pub fn read_delivered(hint: Hint) -> Result<DeliveredHint, FieldRefused> {
    let (keyspace, key, member) = wire::read_key_ref(hint.key)?;
    Ok(DeliveredHint {
        keyspace,
        key,
        member,
        state: hint.state,
        written: HlcStamp(hint.written),
        sloppy: hint.sloppy,
    })
}

pub fn write_outcome(taken: HintReceipt) -> HintOutcome {
    match taken {
        HintReceipt::Applied => HintOutcome::Applied,
        HintReceipt::Expired => HintOutcome::Expired,
        HintReceipt::NotOwner => HintOutcome::NotOwner,
        HintReceipt::Refused => HintOutcome::Refused,
        HintReceipt::Failed => HintOutcome::Failed,
    }
}

fn read_outcome(outcome: HintOutcome) -> HintReceipt {
    match outcome {
        HintOutcome::Applied => HintReceipt::Applied,
        HintOutcome::Expired => HintReceipt::Expired,
        HintOutcome::NotOwner => HintReceipt::NotOwner,
        HintOutcome::Refused => HintReceipt::Refused,
        HintOutcome::Failed | HintOutcome::Unspecified => HintReceipt::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_survives_the_wire() {
        for taken in [
            HintReceipt::Applied,
            HintReceipt::Expired,
            HintReceipt::NotOwner,
            HintReceipt::Refused,
            HintReceipt::Failed,
        ] {
            assert_eq!(read_outcome(write_outcome(taken)), taken);
        }
        assert_eq!(read_outcome(HintOutcome::Unspecified), HintReceipt::Failed);
    }
}

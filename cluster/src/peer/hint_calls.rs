//! Requests to peers about hints, and their messages.

use std::time::Duration;

use annulus_causality::HlcStamp;
use annulus_proto::model::{FieldRefused, Key, KeyspaceName};
use annulus_proto::peer::v1::{
    DeliverHints, Hint, HintCredit, HintOutcome, KeepSloppy, SloppyRoom, reply, request,
};
use annulus_replica::replica::KeyAddress;
use annulus_replica::storage::key_encoding::Member;
use annulus_ring::{NodeId, RingEpoch};
use bytes::Bytes;
use tokio::time::Instant;

use super::peers::{PeerFailure, Peers};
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

/// What the receiver did with a hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HintReceipt {
    /// It was merged, and is as durable as its keyspace requires.
    Applied,
    /// It was too old, and was dropped.
    Expired,
    /// The receiver does not own the key, and dropped it.
    NotOwner,
    /// The receiver can't use it, and a retry would not help.
    Refused,
    /// It failed, but a retry may succeed.
    Failed,
}

impl HintReceipt {
    /// Returns its name in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::Expired => "expired",
            Self::NotOwner => "not_owner",
            Self::Refused => "refused",
            Self::Failed => "failed",
        }
    }
}

impl Peers {
    /// Asks a peer for permission to deliver hints of this many bytes.
    pub async fn hint_credit(
        &self,
        to: NodeId,
        epoch: RingEpoch,
        bytes: u64,
        deadline: Instant,
    ) -> Result<Grant, PeerFailure> {
        let body = request::Body::HintCredit(HintCredit { bytes });
        match self.ask(to, epoch, body, deadline).await? {
            reply::Body::HintCredit(reply) if reply.wait_ms == 0 => Ok(Grant::Send),
            reply::Body::HintCredit(reply) => {
                Ok(Grant::Wait(Duration::from_millis(reply.wait_ms.into())))
            }
            other => Err(self.unexpected(to, &other)),
        }
    }

    /// Delivers hints, and returns what the peer did with each.
    pub async fn deliver_hints(
        &self,
        to: NodeId,
        epoch: RingEpoch,
        hints: Vec<DeliveredHint>,
        deadline: Instant,
    ) -> Result<Vec<HintReceipt>, PeerFailure> {
        let hints = hints.into_iter().map(write_delivered).collect();
        let body = request::Body::DeliverHints(DeliverHints { hints });
        match self.ask(to, epoch, body, deadline).await? {
            reply::Body::DeliverHints(reply) => Ok(reply.outcomes().map(read_outcome).collect()),
            other => Err(self.unexpected(to, &other)),
        }
    }

    /// Asks whether a fallback node would keep a sloppy write of this many bytes.
    pub async fn has_sloppy_room(
        &self,
        to: NodeId,
        epoch: RingEpoch,
        bytes: usize,
        deadline: Instant,
    ) -> Result<bool, PeerFailure> {
        let bytes = bytes as u64;
        let body = request::Body::SloppyRoom(SloppyRoom { bytes });
        match self.ask(to, epoch, body, deadline).await? {
            reply::Body::SloppyRoom(reply) => Ok(reply.has_room),
            other => Err(self.unexpected(to, &other)),
        }
    }

    /// Asks a fallback node to keep a write for an owner. If this succeeds, the write is durable there.
    pub async fn keep_sloppy(
        &self,
        to: NodeId,
        epoch: RingEpoch,
        target: NodeId,
        (address, state): (&KeyAddress, Bytes),
        deadline: Instant,
    ) -> Result<(), PeerFailure> {
        let body = request::Body::KeepSloppy(KeepSloppy {
            key: Some(wire::record_ref(address)),
            state,
            target: Bytes::copy_from_slice(target.0.as_bytes()),
        });
        match self.ask(to, epoch, body, deadline).await? {
            reply::Body::KeepSloppy(_) => Ok(()),
            other => Err(self.unexpected(to, &other)),
        }
    }
}

fn write_delivered(delivered_hint: DeliveredHint) -> Hint {
    Hint {
        key: Some(wire::key_ref(
            &delivered_hint.keyspace,
            &delivered_hint.key,
            delivered_hint.member.as_ref(),
        )),
        state: delivered_hint.state,
        written: delivered_hint.written.0,
        sloppy: delivered_hint.sloppy,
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

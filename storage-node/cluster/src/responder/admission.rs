//! Checks whether a peer's request may be served under the placement that this node holds, before and after it is
//! carried out.

use annulus_proto::model::{ErrorCode, FieldRefused, RequestError};
use annulus_proto::peer::v1::{KeyRef, PeerError, Tombstone, request};
use annulus_replica::mistake::{self, Mistake};
use annulus_ring::{MoveId, PartitionId, Placement, RingEpoch};
use tokio::time::Instant;

use super::{Admitted, Responder, refusal, types};
use crate::peer::wire;
use crate::placement::InUse;

/// The epoch under which a request was made, the partition that it is about, and the move that it belongs to.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stamp {
    pub(super) epoch: RingEpoch,
    partition: Option<PartitionId>,
    pub(super) session: Option<MoveId>,
}

/// Reads the id of the move that a request belongs to; `None`: the text is empty, so it belongs to none.
fn read_session(session: &str) -> Result<Option<MoveId>, Box<PeerError>> {
    if session.is_empty() {
        return Ok(None);
    }
    let id = session.parse::<MoveId>();
    let id = id.map_err(|error| FieldRefused::invalid("session", error.to_string()));
    id.map(Some).map_err(|field| refusal(&field.into()))
}

impl Responder {
    /// Admits a request under the placement in use, or returns the refusal.
    pub(super) fn admit(
        &self,
        body: &request::Body,
        epoch: RingEpoch,
        session: &str,
        deadline: Instant,
    ) -> Result<Admitted<'_>, Box<PeerError>> {
        let session = read_session(session)?;
        let held = self.placement().in_use();
        let held_epoch = held
            .as_ref()
            .map_or(RingEpoch(0), |held| held.placement.epoch());
        let Some(held) = held.filter(|_| held_epoch >= epoch) else {
            let message = format!("this node holds placement epoch {held_epoch}, not yet {epoch}");
            return Err(epoch_error(ErrorCode::Behind, message, held_epoch));
        };
        let stamp = Stamp {
            epoch,
            partition: partition_of(body, &held.placement),
            session,
        };
        check(&held, stamp)?;
        // Their sender has to find out first whether it is still a member: tombstones wait only for the hints of members.
        let is_sloppy = matches!(body, request::Body::DeliverHints(it) if it.hints.iter().any(|hint| hint.sloppy));
        if is_sloppy && epoch < held_epoch {
            return Err(stale(epoch, held_epoch));
        }
        Ok(Admitted {
            node: &self.0,
            placement: held.placement.clone(),
            stamp,
            deadline,
        })
    }

    /// Checks after the work whether the placement in use still admits the request, so that its answer is valid.
    pub(super) fn still_admits(&self, stamp: Stamp) -> Result<(), Box<PeerError>> {
        match self.placement().in_use() {
            Some(held) => check(&held, stamp),
            None => Ok(()), // a placement never goes; this one was never there
        }
    }

    /// Returns whether it is right to send states to a replica that is being filled now: this node must have everything
    /// that was sent to the old owners only.
    #[cfg(feature = "simulation")]
    pub fn gives_rightly(&self, request: &annulus_proto::peer::v1::Request) -> bool {
        let Some(request::Body::ScanStates(scan)) = &request.body else {
            return true;
        };
        let partition = u16::try_from(scan.partition).map(PartitionId);
        let held = self.placement().current();
        let since = held.zip(partition.ok()).and_then(|(held, partition)| {
            let mv = held.move_of(partition)?;
            Some(mv.since)
        });
        let acknowledged = self.placement().acknowledged();
        request.session.is_empty() || since.is_none_or(|since| acknowledged >= since)
    }

    /// Returns whether the placement in use admits a request whose answer is sent now.
    #[cfg(feature = "simulation")]
    pub fn answers_rightly(&self, request: &annulus_proto::peer::v1::Request) -> bool {
        let epoch = RingEpoch(request.epoch);
        let Some(body) = &request.body else {
            return true;
        };
        let held = self.placement().in_use();
        held.is_some_and(|held| {
            held.placement.epoch() >= epoch
                && held.admits(epoch, partition_of(body, &held.placement))
        })
    }
}

fn check(held: &InUse, stamp: Stamp) -> Result<(), Box<PeerError>> {
    let held_epoch = held.placement.epoch();
    let is_admitted = held.admits(stamp.epoch, stamp.partition);
    if !is_admitted && !mistake::is_made(Mistake::OldEpochsAreServed) {
        return Err(stale(stamp.epoch, held_epoch));
    }
    if let Some(session) = stamp.session {
        let open = held.placement.move_of(session.partition);
        let is_open = open.is_some_and(|open| open.id == session);
        if !is_open || stamp.partition != Some(session.partition) {
            let message = format!("move {session} is over, or about another partition");
            let over = RequestError::rejected(ErrorCode::Conflict, message);
            return Err(refusal(&over));
        }
    }
    Ok(())
}

fn stale(epoch: RingEpoch, held: RingEpoch) -> Box<PeerError> {
    let message = format!("placement epoch {epoch} is old, this node holds {held}");
    epoch_error(ErrorCode::StaleEpoch, message, held)
}

fn epoch_error(code: ErrorCode, message: String, held: RingEpoch) -> Box<PeerError> {
    let error = wire::peer_error(&RequestError::unknown(code, message));
    Box::new(PeerError {
        callee_epoch: held.0,
        ..error
    })
}

/// Returns the partition that a request is about; `None`: it is about the node, or about several keys that are checked
/// one by one.
fn partition_of(body: &request::Body, placement: &Placement) -> Option<PartitionId> {
    let of_key = |key: &Option<KeyRef>| {
        let key = key.as_ref()?;
        Some(placement.locate(&key.keyspace, &key.key).0)
    };
    let first = |tombstones: &[Tombstone]| of_key(&tombstones.first()?.key);
    let numbered = |number: u32| u16::try_from(number).ok().map(PartitionId);
    match body {
        request::Body::Read(read) => of_key(&read.key),
        request::Body::Digest(read) => of_key(&read.key),
        request::Body::FindFirstTry(asked) => of_key(&asked.key),
        request::Body::Merge(merge) => of_key(&merge.key),
        request::Body::Write(write) => of_key(&write.key),
        request::Body::KeepSloppy(kept) => of_key(&kept.key),
        request::Body::Prepare(prepare) => of_key(&prepare.key),
        request::Body::Accept(accept) => of_key(&accept.key),
        request::Body::Propose(propose) => of_key(&propose.key),
        request::Body::ConfirmTombstones(confirm) => first(&confirm.tombstones),
        request::Body::RemoveTombstones(remove) => first(&remove.tombstones),
        request::Body::CountHints(count) => numbered(count.partition),
        request::Body::ForgetCaches(forget) => numbered(forget.partition),
        request::Body::ReadTree(read) => numbered(read.partition),
        request::Body::ReadLeaves(read) => numbered(read.partition),
        request::Body::ScanStates(scan) => numbered(scan.partition),
        request::Body::ScanHeads(scan) => numbered(scan.partition),
        request::Body::Types(asked) => types::partition_of(asked, placement),
        request::Body::DeliverHints(_)
        | request::Body::Digests(_)
        | request::Body::HintCredit(_)
        | request::Body::SloppyRoom(_)
        | request::Body::AskDisk(_)
        | request::Body::InstallPlacement(_)
        | request::Body::Gossip(_)
        | request::Body::Reach(_)
        | request::Body::ShareKeyspaces(_)
        | request::Body::VoteKeyspaces(_)
        | request::Body::Publish(_) => None,
    }
}

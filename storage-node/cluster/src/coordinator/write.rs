//! Writes and deletes of clients: an owner of the key is asked to make them.
//!
//! Invariant: a retry is never made if the key may have forgotten its first try. Each write is dated when it arrives, or
//! by [its first try](super::first_try). Before a retry, the client's or this node's own after a lost answer, a quorum is asked for
//! the first try; the owner that mints looks once more, in the committer's turn.

use std::borrow::Cow;
use std::sync::Arc;

use annulus_causality::{Dot, HlcStamp, KeyState, MAX_SKEW_MS, RequestId, VersionVector};
use annulus_proto::model::phrases::OF_CONDITION;
use annulus_proto::model::{Condition, Consistency, ErrorCode, Key, RequestError};
use annulus_replica::keyspace::{ConflictPolicy, Keyspace};
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{KeyAddress, version_at, version_of};
use annulus_ring::Placement;
use tokio::time::Instant;

use super::first_try::first_try_forgotten;
use super::forwarding::Forwardable;
use super::hot_keys::Use;
use super::request::{Get, WriteRequest};
use super::{Coordinator, RoundError, quorum_of};
use crate::peer::{Peer, PeerFailure, QuorumWrite, Written};

impl Forwardable for QuorumWrite {
    type Answer = Written;

    async fn here(
        &self,
        coordinator: &Coordinator,
        (placement, address): (&Arc<Placement>, &KeyAddress),
        is_again: bool,
        deadline: Instant,
    ) -> Result<Written, RoundError> {
        let write = coordinator.next_try(self, is_again, deadline).await?;
        coordinator
            .write_as_owner(placement, address, &write, deadline)
            .await
    }

    async fn there(
        &self,
        coordinator: &Coordinator,
        peer: Peer<'_>,
        is_again: bool,
    ) -> Result<Written, PeerFailure> {
        let write = coordinator.next_try(self, is_again, peer.deadline).await;
        let write = write.map_err(PeerFailure::Refused)?;
        peer.write(&write).await
    }
}

impl Coordinator {
    /// Writes or deletes a key.
    pub async fn write(&self, request: WriteRequest) -> Result<Written, RequestError> {
        let (keyspace, deadline) = (&request.keyspace, request.deadline);
        // It may have been deleted while the client sent the value.
        self.0.keyspaces.of_bytes(&keyspace.name)?;
        self.0.heat.count(Use::Write, &keyspace.name, &request.key);
        check_sloppy(keyspace, request.sloppy)?;
        if keyspace.is_strong() {
            // On the heap, like everything rare: otherwise each write would be as large as all of this.
            return Box::pin(self.write_agreed(request)).await;
        }
        check_unconditional(keyspace, request.condition.as_ref())?;
        // Before all other waits, because `tried_for` ends at the request's arrival.
        let first_tried_ms = self.first_tried_ms(&request).await?;
        let mut first_try = None;
        if let Some((id, since_ms)) = request.request_id.zip(first_tried_ms) {
            first_try = Box::pin(self.first_try_of(&request, id, since_ms)).await?;
        }
        let waits = self.waits_for_sites(
            keyspace,
            (request.write, request.sloppy),
            first_try.is_some(),
        )?;
        let placement = self.0.placement.require()?;
        let write = QuorumWrite {
            write_quorum: quorum_of("w", request.write, keyspace.write, &placement)?,
            read_quorum: quorum_of("r", request.read, keyspace.read, &placement)?,
            keyspace: keyspace.name.clone(),
            key: request.key,
            value: request.value,
            context: with_first_try(request.context, first_try, keyspace),
            ttl: request.ttl,
            request_id: request.request_id.unwrap_or_else(|| self.draw_request_id()),
            first_tried_ms: first_tried_ms.unwrap_or_else(|| self.0.clock.known_ms().unwrap_or(0)),
            is_retry: first_tried_ms.is_some(),
            sloppy: request.sloppy,
        };
        let key = (keyspace, &write.key);
        let written = self.ask_an_owner(&write, key, deadline).await?;
        if keyspace.conflict == ConflictPolicy::Lww && is_backdated(&written, first_tried_ms) {
            Box::pin(self.check_has_won(key, &written, deadline)).await?;
        }
        if waits {
            Box::pin(self.bring_to_sites(key, &written.clock, deadline)).await?;
        }
        Ok(written)
    }

    /// Makes a write that another node has forwarded, because this node owns the key.
    pub async fn write_for_peer(
        &self,
        write: QuorumWrite,
        deadline: Instant,
    ) -> Result<Written, RequestError> {
        let keyspace = self.0.keyspaces.of_bytes(&write.keyspace)?;
        check_sloppy(&keyspace, write.sloppy)?;
        if keyspace.is_strong() {
            let message = format!(
                "keyspace {}: its owners agree on each change, and the node that asks does not know that",
                keyspace.name
            );
            return Err(RequestError::rejected(ErrorCode::InvalidArgument, message));
        }
        self.serve_forwarded(&write, (&keyspace, &write.key), deadline)
            .await
    }

    /// Returns the event of the first try of a client's retry, if there is one. That try began at `since_ms`.
    async fn first_try_of(
        &self,
        request: &WriteRequest,
        id: RequestId,
        since_ms: u64,
    ) -> Result<Option<Dot>, RequestError> {
        let (keyspace, placement) = (&request.keyspace, self.0.placement.require()?);
        let majority = usize::from(placement.replication_factor().get()) / 2 + 1;
        let reads = quorum_of("r", None, keyspace.read, &placement)?.count;
        let writes = quorum_of("w", request.write, keyspace.write, &placement)?.count;
        // A majority that the write needs anyway is asked even if reads ask fewer: those may have missed the first try.
        let asks_more = reads < majority && writes >= majority && !request.sloppy;
        let read = asks_more.then_some(Consistency::Quorum);
        let get = Get::new(&keyspace.name, &request.key, read, request.deadline);
        let state = self.get(get).await?.state;
        find_first_try(&state, id, since_ms)
    }

    /// Refuses to acknowledge a backdated write that has lost to another one, which may be the earlier of the two.
    async fn check_has_won(
        &self,
        (keyspace, key): (&Arc<Keyspace>, &Key),
        written: &Written,
        deadline: Instant,
    ) -> Result<(), RequestError> {
        let get = Get::new(&keyspace.name, key, Some(Consistency::Quorum), deadline);
        let found = self.get(get).await;
        let found = found.map_err(|error| RequestError::unknown(error.code, error.message))?;
        if version_of(&found.state) <= written.version {
            return Ok(());
        }
        let message = "the first try of this request has lost to another write, perhaps only because a node's clock \
                       was behind; read the key, and decide again";
        Err(RequestError::unknown(ErrorCode::Conflict, message))
    }

    /// Returns the write as the next owner is to get it. `is_again`: another owner may have made it already.
    async fn next_try<'a>(
        &self,
        write: &'a QuorumWrite,
        is_again: bool,
        deadline: Instant,
    ) -> Result<Cow<'a, QuorumWrite>, RequestError> {
        if !is_again || mistake::is_made(Mistake::SecondTryIsNew) {
            return Ok(Cow::Borrowed(write));
        }
        let keyspace = self.0.keyspaces.of_bytes(&write.keyspace)?;
        if keyspace.is_cache() {
            return Ok(Cow::Borrowed(write));
        }
        let retry = QuorumWrite {
            is_retry: true,
            ..write.clone()
        };
        let half = self.half_way_to(deadline);
        // The owner that was asked before may hang. In keyspaces whose reads ask all owners, the write would fail, too.
        let get = Get::new(&write.keyspace, &write.key, Some(Consistency::Quorum), half);
        let owners = usize::from(self.0.placement.require()?.replication_factor().get());
        let found = match Box::pin(self.get(get)).await {
            Err(_) if needs_no_quorum(write, owners) => return Ok(Cow::Owned(retry)),
            found => found?,
        };
        let first_try = find_first_try(&found.state, write.request_id, write.first_tried_ms)?;
        // This many owners are asked for what the next one lacks. For a delete, they also say whether the key existed.
        let read_quorum = if write.value.is_some() {
            write.read_quorum.min(write.write_quorum)
        } else {
            write.read_quorum
        };
        Ok(Cow::Owned(QuorumWrite {
            context: with_first_try(write.context.clone(), first_try, &keyspace),
            read_quorum,
            ..retry
        }))
    }

    /// Draws a random request id. This node dates its own retries.
    pub(super) fn draw_request_id(&self) -> RequestId {
        RequestId::dated(self.0.randomness.u64(), self.0.randomness.u64())
    }
}

/// Returns the event of a request's first try, which began at `since_ms`, if there is one.
///
/// Refuses the retry if the key may have forgotten the first try. It would be taken for a new write, and replace newer
/// ones.
fn find_first_try(
    state: &KeyState,
    id: RequestId,
    since_ms: u64,
) -> Result<Option<Dot>, RequestError> {
    if state.may_have_forgotten(id, since_ms) {
        return Err(first_try_forgotten());
    }
    Ok(state.known_request(id))
}

/// Whether a retry was answered with a stamp from before its first try began.
///
/// The owner's clock was behind then, as after a pause. The other owners refuse such a stamp, but not when it is sent
/// again for a retry.
fn is_backdated(written: &Written, first_tried_ms: Option<u64>) -> bool {
    let earliest = |ms: u64| version_at(HlcStamp::at_ms(ms.saturating_sub(MAX_SKEW_MS)));
    first_tried_ms.is_some_and(|ms| (1..earliest(ms)).contains(&written.version))
}

/// Adds the event of a write's first try to the context of the next one, where the last writer wins.
///
/// An owner that has missed the first try has to catch up with the context before it mints, and then finds that the
/// write was made. Otherwise it would make it once more, and replace newer ones. In other keyspaces, readers see only
/// one of the two events.
fn with_first_try(
    mut context: VersionVector,
    first_try: Option<Dot>,
    keyspace: &Keyspace,
) -> VersionVector {
    if let Some(event) = first_try
        && keyspace.conflict == ConflictPolicy::Lww
    {
        context.insert(event);
    }
    context
}

/// Whether the write is made although too few owners say if they have it already. That is so if one owner is enough for
/// it, or if reads may miss it anyway (R + W is not above N).
fn needs_no_quorum(write: &QuorumWrite, owners: usize) -> bool {
    let may_be_missed =
        write.sloppy || write.read_quorum.count + write.write_quorum.count <= owners;
    write.write_quorum.count == 1 || may_be_missed
}

/// Refuses a sloppy write unless the keyspace allows it. Reads may miss such a write for a while, so both the
/// keyspace's settings and the request must want that.
fn check_sloppy(keyspace: &Keyspace, sloppy: bool) -> Result<(), RequestError> {
    if !sloppy || keyspace.allow_sloppy {
        return Ok(());
    }
    let message = format!("sloppy: keyspace {} does not allow it", keyspace.name);
    Err(RequestError::rejected(ErrorCode::InvalidArgument, message))
}

/// Refuses a condition, because only `strong` keyspaces can keep one: in others, two owners may take writes at the
/// same time.
fn check_unconditional(
    keyspace: &Keyspace,
    condition: Option<&Condition>,
) -> Result<(), RequestError> {
    if condition.is_none() {
        return Ok(());
    }
    let message = format!(
        "{OF_CONDITION}keyspace {} takes no conditions; those whose conflict is \"strong\" do",
        keyspace.name
    );
    Err(RequestError::rejected(ErrorCode::InvalidArgument, message))
}

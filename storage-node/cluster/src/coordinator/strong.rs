//! Requests to `strong` keyspaces, in which a majority of a key's owners agrees on each change, ballot by ballot
//! (`docs/design/types.md`).
//!
//! | module | owns |
//! |---|---|
//! | [`propose`] | the driver of ballots, at the owner that proposes |
//! | [`look`] | the driver of reads |
//! | [`settle`] | a new ballot for keys whose copies can't be repaired by merging |
//! | [`commands`] | commands on strings and numbers whose result depends on the current value |
//! | [`turns`] | makes requests that change the same key take turns |
//! | [`poll`] | what owners answer, and whether a majority holds the same (pure) |
//! | [`decide`] | what a request changes or answers, given what the key holds (pure) |
//! | [`text`] | applies commands to a string or number (pure) |
//! | [`followed`] | which requests have changed a key lately (pure) |

mod commands;
mod decide;
mod followed;
mod look;
mod poll;
mod propose;
mod settle;
mod text;
mod turns;

#[cfg(test)]
#[path = "strong/exhaustive_test.rs"]
mod exhaustive;
#[cfg(test)]
#[path = "strong/lives_test.rs"]
mod lives;

use std::sync::Arc;
use std::time::Duration;

use annulus_causality::VersionVector;
use annulus_proto::model::phrases::OF_CONDITION;
use annulus_proto::model::{Condition, Consistency, ErrorCode, Key, Outcome, RequestError};
use annulus_replica::keyspace::Keyspace;
use annulus_replica::replica::KeyAddress;
use annulus_ring::Placement;
use tokio::time::Instant;

use super::forwarding::{Forwardable, Progress};
use super::request::WriteRequest;
use super::{Coordinator, RoundError};
use crate::peer::intent::{Agreed, Change, Intent, Wanted};
use crate::peer::{Peer, PeerFailure, Written};

pub(super) use look::may_be_old;
pub(super) use turns::Turns;

impl Forwardable for Wanted {
    type Answer = Agreed;

    async fn here(
        &self,
        coordinator: &Coordinator,
        place: (&Arc<Placement>, &KeyAddress),
        is_again: bool,
        deadline: Instant,
    ) -> Result<Agreed, RoundError> {
        let wanted = once_more(self, is_again);
        coordinator.propose_as_owner(place, wanted, deadline).await
    }

    async fn there(
        &self,
        _: &Coordinator,
        peer: Peer<'_>,
        is_again: bool,
    ) -> Result<Agreed, PeerFailure> {
        peer.propose(&once_more(self, is_again)).await
    }

    fn judge(&self, answer: Agreed, progress: &Progress) -> Result<Agreed, RequestError> {
        let Agreed::Unmet { version } = answer else {
            return Ok(answer);
        };
        let was_tried = self.is_again || progress.may_have_happened;
        Err(unmet(version, !was_tried || is_passed(self, version)))
    }
}

/// Returns whether the key is past the version that the request's condition names, and so will never have it again:
/// versions only grow.
fn is_passed(wanted: &Wanted, held: Option<u64>) -> bool {
    let Intent::Change(change) = &wanted.intent else {
        return false;
    };
    match (&change.condition, held) {
        (Some(Condition::Version(version)), Some(held)) => held > *version,
        _ => false,
    }
}

fn once_more(wanted: &Wanted, is_again: bool) -> Wanted {
    Wanted {
        is_again: wanted.is_again || is_again,
        ..wanted.clone()
    }
}

impl Coordinator {
    /// Writes or deletes a key of a `strong` keyspace.
    pub(super) async fn write_agreed(
        &self,
        request: WriteRequest,
    ) -> Result<Written, RequestError> {
        let keyspace = &request.keyspace;
        check_levels(keyspace, request.read, request.write)?;
        check_no_context(keyspace, &request.context)?;
        let (ttl, is_delete) = (
            request.ttl.or(keyspace.default_ttl),
            request.value.is_none(),
        );
        let change = Change {
            ttl: ttl.filter(|_| !is_delete),
            value: request.value,
            ends_at_ms: None,
            condition: request.condition,
            request_id: request.request_id.unwrap_or_else(|| self.draw_request_id()),
        };
        let place = (keyspace, request.key);
        let changed = self.change(place, change, request.tried_for, request.deadline);
        let (version, existed) = changed.await?;
        Ok(Written {
            version,
            existed: existed && is_delete,
            ..Written::default()
        })
    }

    /// Carries out a request for a key of a `strong` keyspace that another node has forwarded, because this node owns
    /// the key.
    pub async fn propose_for_peer(
        &self,
        wanted: Wanted,
        deadline: Instant,
    ) -> Result<Agreed, RequestError> {
        let keyspace = self.0.keyspaces.get(&wanted.keyspace)?;
        if !keyspace.is_strong() {
            let message = format!(
                "keyspace {}: the node that asks takes it for one whose owners agree on each change",
                keyspace.name
            );
            return Err(RequestError::rejected(ErrorCode::InvalidArgument, message));
        }
        let place = (&keyspace, &wanted.key);
        self.serve_forwarded(&wanted, place, deadline).await
    }

    /// Changes a key. Returns its version after the change, and whether it had a value before.
    async fn change(
        &self,
        (keyspace, key): (&Arc<Keyspace>, Key),
        change: Change,
        tried_for: Option<Duration>,
        deadline: Instant,
    ) -> Result<(u64, bool), RequestError> {
        let now = self.0.clock.now();
        let tried = tried_for.and_then(|tried_for| now.checked_sub(tried_for));
        let wanted = Wanted {
            keyspace: keyspace.name.clone(),
            key,
            intent: Intent::Change(change),
            tried: tried.unwrap_or(now),
            is_again: tried_for.is_some(),
        };
        let place = (keyspace, &wanted.key);
        match self.ask_an_owner(&wanted, place, deadline).await? {
            Agreed::Changed { version, existed } => Ok((version, existed)),
            Agreed::Holds(_) | Agreed::Unmet { .. } => {
                let message = "an owner answered something else than it was asked";
                Err(RequestError::unknown(ErrorCode::Internal, message))
            }
        }
    }
}

/// Builds the error for a condition that does not hold. `is_over`: it won't hold for an earlier attempt of the
/// request either, which may still be in progress.
fn unmet(version: Option<u64>, is_over: bool) -> RequestError {
    let held = version.map_or_else(
        || "the key has no value".to_owned(),
        |version| format!("the key has version {version}"),
    );
    let (outcome, effect) = if is_over {
        (Outcome::Rejected, "nothing was written")
    } else {
        let effect =
            "an earlier try of the request, which was not answered, may still find that it does";
        (Outcome::Unknown, effect)
    };
    let message = format!("{OF_CONDITION}the condition does not hold: {held}; {effect}");
    RequestError {
        current: version,
        outcome,
        ..RequestError::rejected(ErrorCode::Conflict, message)
    }
}

/// Refuses consistency levels, because in `strong` keyspaces a majority of the owners decides, neither more nor
/// fewer.
fn check_levels(
    keyspace: &Keyspace,
    read: Option<Consistency>,
    write: Option<Consistency>,
) -> Result<(), RequestError> {
    let given = [("r", read), ("w", write)];
    let Some((parameter, _)) = given.iter().find(|(_, level)| level.is_some()) else {
        return Ok(());
    };
    let message = format!(
        "{parameter}: in keyspace {} a majority of the owners agrees on each change; leave the level out",
        keyspace.name
    );
    Err(RequestError::rejected(ErrorCode::InvalidArgument, message))
}

fn check_no_context(keyspace: &Keyspace, context: &VersionVector) -> Result<(), RequestError> {
    if context.is_empty() {
        return Ok(());
    }
    let message = format!(
        "context: keyspace {} has none; name the version that is to be replaced as a condition",
        keyspace.name
    );
    Err(RequestError::rejected(ErrorCode::InvalidArgument, message))
}

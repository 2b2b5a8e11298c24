//! Finds out whether a delete has anything to remove, so that no tombstone is written for nothing.

use std::sync::Arc;

use annulus_causality::{KeyState, VersionVector};
use annulus_replica::keyspace::ConflictPolicy;
use annulus_replica::replica::KeyAddress;
use annulus_ring::Placement;
use tokio::time::Instant;

use super::get::Read;
use super::{Coordinator, RoundError};
use crate::peer::QuorumWrite;

/// Whether a delete has anything to remove.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DeleteTarget {
    /// There is something to delete: a tombstone with this context removes it.
    Something {
        /// Version vector of the versions that the tombstone covers.
        context: VersionVector,
    },
    /// There is nothing to delete, as far as a read at the requested consistency level can tell.
    Nothing {
        /// Version vector of what the client has seen now.
        clock: VersionVector,
    },
}

impl Coordinator {
    /// Finds out whether the delete has anything to remove. If it has a context, it is believed: unless this node's
    /// own copy shows that nothing covered by it is left, the delete is made without a read.
    ///
    /// Not so where the last writer wins: its tombstone also replaces what the context does not cover. Then as many owners
    /// are read as the delete needs anyway, and no more than a read quorum.
    ///
    /// Even a delete that finds nothing needs a trusted clock: what seems to have expired may live on.
    pub(super) async fn find_deletable(
        &self,
        placement: &Arc<Placement>,
        address: &KeyAddress,
        write: &QuorumWrite,
        deadline: Instant,
    ) -> Result<DeleteTarget, RoundError> {
        let now_ms = self.trusted_ms(placement)?;
        let context = &write.context;
        let is_lww = address.keyspace().conflict == ConflictPolicy::Lww;
        let mut needed = write.read_quorum;
        if !context.is_empty() {
            let mut local = self.0.replica.read(address).await;
            let is_behind = !matches!(&local, Ok(Some(local)) if local.clock().descends(context));
            if is_behind && local.is_ok() && is_lww {
                // The tombstone would replace all that this copy catches up with, whether the client saw it or not.
                Box::pin(self.catch_up(placement, address, write, deadline)).await?;
                local = self.0.replica.read(address).await;
            }
            let local = local.map_err(|error| RoundError::of_own(error, placement))?;
            if sees_victim(local.as_ref(), write, now_ms) {
                let has_siblings = local.is_some_and(|local| !local.siblings().is_empty());
                let may_lack_newer = is_lww && !is_behind && has_siblings;
                if !may_lack_newer || write.sloppy {
                    let context = context.clone();
                    return Ok(DeleteTarget::Something { context });
                }
                needed = needed.min(write.write_quorum);
            }
        }
        let read = Read::new(placement, address.clone(), needed, deadline);
        let state = self.read_round(&read).await?.unwrap_or_default();
        let sight = sight(&state, write, now_ms);
        if state.known_request(write.request_id).is_some() {
            // Once this node's copy knows the first try, too, the delete is not made a second time.
            self.learn(placement, address, state, deadline).await?;
        }
        Ok(sight)
    }
}

/// Returns whether the local copy shows something that the context covers, or lacks part of what the context covers.
/// A copy that has caught up with a reaped key holds only a clock. It needs a tombstone, or it would never be reaped.
fn sees_victim(local: Option<&KeyState>, write: &QuorumWrite, now_ms: u64) -> bool {
    local.is_none_or(|local| {
        local.known_request(write.request_id).is_some()
            || local.siblings().is_empty()
            || !local.clock().descends(&write.context)
            || local
                .live(now_ms)
                .any(|sibling| write.context.covers(sibling.dot))
    })
}

/// Decides from a read's state whether a delete has anything to remove. A retried delete that had taken effect finds
/// its own tombstone, which counts as something to remove. It covers nothing more: there may be newer values.
fn sight(state: &KeyState, write: &QuorumWrite, now_ms: u64) -> DeleteTarget {
    let is_blind = write.context.is_empty();
    let is_retry = state.known_request(write.request_id).is_some();
    let unseen = !state.clock().descends(&write.context);
    let mut victims = state
        .live(now_ms)
        .filter(|sibling| is_blind || write.context.covers(sibling.dot));
    if !is_retry && !unseen && victims.next().is_none() {
        // The returned version vector must not cover values that the client has not seen.
        let has_others = state.live(now_ms).next().is_some();
        let clock = if has_others {
            write.context.clone()
        } else {
            state.context()
        };
        return DeleteTarget::Nothing { clock };
    }
    let context = if is_blind && !is_retry {
        state.context()
    } else {
        write.context.clone()
    };
    DeleteTarget::Something { context }
}

#[cfg(test)]
mod tests {
    use annulus_causality::{
        ConflictPolicy, Content, HlcStamp, NewWrite, RequestId, VnodeClock, VnodeId,
    };
    use annulus_proto::model::{Key, KeyspaceName};
    use bytes::Bytes;

    use super::*;
    use crate::peer::Quorum;

    fn id(sequence: u64) -> RequestId {
        RequestId {
            client: 1,
            sequence,
        }
    }

    /// Returns the state of a key after a vnode made these writes, each over the one before. `None`: a delete.
    fn written(values: &[Option<&'static str>]) -> KeyState {
        let mut clock = VnodeClock::create(VnodeId(7));
        let lease = clock.needs_lease().unwrap();
        clock.lease_granted(&lease);
        let mut state = KeyState::new();
        for (value, at) in values.iter().zip(1..) {
            let value = value.map(|value| Content::Value(Bytes::from_static(value.as_bytes())));
            let write = NewWrite {
                content: value.unwrap_or(Content::Tombstone),
                stamp: HlcStamp::at_ms(at),
                expires_at_ms: None,
                request_id: Some(id(at)),
            };
            let (context, policy) = (state.context(), ConflictPolicy::Siblings);
            let minted = clock.mint(Some(&state), &context, write, policy);
            state = minted.unwrap().state;
        }
        state
    }

    fn blind_delete(request_id: RequestId) -> QuorumWrite {
        QuorumWrite {
            keyspace: KeyspaceName::kv(),
            key: Key::new("k".to_owned()).unwrap(),
            value: None,
            context: VersionVector::new(),
            ttl: None,
            write_quorum: Quorum::exactly(2),
            read_quorum: Quorum::exactly(2),
            request_id,
            first_tried_ms: 0,
            is_retry: false,
            sloppy: false,
        }
    }

    #[test]
    fn a_delete_covers_what_was_read_and_its_retry_nothing_newer() {
        let state = written(&[Some("old"), None, Some("new")]);
        let context = state.context();
        let first = sight(&state, &blind_delete(id(4)), 9);
        assert_eq!(first, DeleteTarget::Something { context });
        let context = VersionVector::new();
        let retry = sight(&state, &blind_delete(id(2)), 9);
        assert_eq!(retry, DeleteTarget::Something { context });
    }
}

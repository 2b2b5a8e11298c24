//! Computes the new state of a key after a write or a merge. Pure: states, clocks and the time are arguments.

use annulus_causality::{
    ConflictPolicy, Content, Dot, HlcStamp, KEY_BYTES_MAX, KeyState, MintError, NewWrite, Received,
    VersionVector, VnodeClock,
};
use annulus_ring::PartitionId;

use super::address::KeyAddress;
use super::error::ReplicaError;
use super::operation::{Merge, Write};
use super::version::{next_stamp, version_at};
use crate::keyspace::MAX_VALUE_BYTES;
use crate::mistake::{self, Mistake};

/// Size up to which a merge may let a key's values grow, in bytes. It is enough for three owners that each took a
/// largest value at the same time, and still fits into one message between nodes.
const MOST_VALUE_BYTES: usize = 3 * MAX_VALUE_BYTES + 2 * KEY_BYTES_MAX;

/// Number of siblings up to which a merge may let a key grow. Each owner accepts 64 from clients.
const MOST_SIBLINGS: usize = 1 << 12;

/// Length up to which a merge may let a key's clock grow. New owners and unclean starts of an owner add actors.
const MOST_ACTORS: usize = 1 << 14;

/// Length of a cached key's clock above which the next write starts it anew.
const MOST_CACHED_ACTORS: usize = 64;

/// The result of a write that became an event.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Transition {
    pub(super) state: KeyState,
    pub(super) dot: Dot,
    pub(super) clock: VersionVector,
    pub(super) version: u64,
    pub(super) replayed: bool,
}

/// Applies a write to the local state as a new event, with a dot and a timestamp.
pub(super) fn write(
    vnode: &mut VnodeClock,
    now_ms: u64,
    local: Option<&KeyState>,
    write: &Write,
) -> Result<Transition, ReplicaError> {
    if let (Some(local), Some(id), Some(since_ms)) = (local, write.request_id, write.retry_since_ms)
        && local.may_have_forgotten(id, since_ms)
    {
        return Err(ReplicaError::NotMinted(MintError::FirstTryForgotten));
    }
    let stamp = next_stamp(now_ms, local.and_then(KeyState::max_stamp));
    let new = new_write(write, stamp, now_ms);
    let local = local.filter(|local| {
        let is_retry = |id| local.known_request(id).is_some();
        !is_overgrown(&write.address, local) || write.request_id.is_some_and(is_retry)
    });
    let policy = write.address.keyspace().conflict;
    let partition = write.address.partition();
    let minted = vnode
        .mint(local, &write.context, new, policy)
        .map_err(|error| not_minted(partition, error))?;
    let mut clock = write.context.clone();
    if mistake::is_made(Mistake::ContextCoversUnseen) {
        clock.join(minted.state.clock());
    }
    clock.insert(minted.dot);
    let stamp = minted.state.stamp_of(minted.dot);
    Ok(Transition {
        clock,
        version: stamp.map_or(0, version_at),
        replayed: minted.replayed,
        dot: minted.dot,
        state: minted.state,
    })
}

/// Merges another replica's state into the local one.
pub(super) fn receive(
    vnode: &mut VnodeClock,
    now_ms: u64,
    local: Option<&KeyState>,
    merge: &Merge,
) -> Result<Received, ReplicaError> {
    if let Some(stamp) = merge.state.latest_stamp() {
        stamp.check_ahead(now_ms, local.and_then(KeyState::latest_stamp))?;
    }
    let local = local.filter(|local| {
        !is_overgrown(&merge.address, local) || merge.state.max_stamp() <= local.max_stamp()
    });
    let partition = merge.address.partition();
    let policy = merge.address.keyspace().conflict;
    let received = vnode.receive(local, incoming(merge), policy);
    let received = received.map_err(|error| ReplicaError::VnodeUnsound { partition, error })?;
    check_size(local, &received.state)?;
    Ok(received)
}

/// Returns whether a newer write is to treat this state as evicted. Each time an owner has evicted a key, it adds an
/// actor, so the clock would grow without end at the owners that keep the key.
fn is_overgrown(address: &KeyAddress, state: &KeyState) -> bool {
    address.keyspace().is_cache() && state.clock().len() > MOST_CACHED_ACTORS
}

/// Returns an error if a merge lets a key grow beyond the limits. Accepting such a state would make the key unusable
/// on all owners. A key that was too large before may stay so.
fn check_size(local: Option<&KeyState>, merged: &KeyState) -> Result<(), ReplicaError> {
    let (bytes, actors) = (merged.value_bytes(), merged.clock().len());
    let siblings = merged.siblings().len();
    let before = |size: fn(&KeyState) -> usize| local.map_or(0, size);
    let grows = bytes > MOST_VALUE_BYTES.max(before(KeyState::value_bytes))
        || siblings > MOST_SIBLINGS.max(before(|local| local.siblings().len()))
        || actors > MOST_ACTORS.max(before(|local| local.clock().len()));
    if grows {
        return Err(ReplicaError::TooLarge {
            bytes,
            siblings,
            actors,
        });
    }
    Ok(())
}

fn incoming(merge: &Merge) -> KeyState {
    #[cfg(feature = "simulation")]
    if mistake::is_made(Mistake::MergeForgetsExpiry) {
        return merge.state.clone().without_expiry();
    }
    merge.state.clone()
}

fn new_write(write: &Write, stamp: HlcStamp, now_ms: u64) -> NewWrite {
    let ttl = write.ttl.or(write.address.keyspace().default_ttl);
    let (content, ttl) = match &write.content {
        Some(value) => (Content::Value(value.clone()), ttl),
        None => (Content::Tombstone, None),
    };
    // Where the last writer wins, a first try that comes late loses by its timestamp.
    let may_double = write.retry_since_ms.is_some()
        && write.address.keyspace().conflict == ConflictPolicy::Siblings;
    let id = write
        .request_id
        .map(|id| if may_double { id.retried() } else { id });
    NewWrite {
        content,
        stamp,
        expires_at_ms: ttl.map(|ttl| now_ms.saturating_add(ttl.milliseconds())),
        request_id: id.filter(|_| !mistake::is_made(Mistake::RetryMintsAgain)),
    }
}

fn not_minted(partition: PartitionId, error: MintError) -> ReplicaError {
    match error {
        MintError::Epoch(error) => ReplicaError::VnodeUnsound { partition, error },
        error => ReplicaError::NotMinted(error),
    }
}

#[cfg(test)]
mod tests {
    use annulus_causality::{Actor, KeyEpoch, VnodeId};
    use bytes::Bytes;

    use super::*;

    fn of_actors(count: usize) -> KeyState {
        let vnodes = (0..count as u64).map(VnodeId);
        let clock = vnodes.map(|vnode| (Actor::new(vnode, KeyEpoch(1)), 1));
        let mut state = KeyState::new();
        state.discard(&clock.collect());
        state
    }

    /// Returns a key to which this many owners each wrote a value of this size at the same time.
    fn of_siblings(count: usize, bytes: usize) -> KeyState {
        let mut state = KeyState::new();
        for owner in 0..count {
            state.merge(&written_by(owner as u64, bytes), ConflictPolicy::Siblings);
        }
        state
    }

    fn written_by(owner: u64, count: usize) -> KeyState {
        let mut vnode = VnodeClock::create(VnodeId(owner));
        let lease = vnode.needs_lease().unwrap();
        vnode.lease_granted(&lease);
        let write = NewWrite {
            content: Content::Value(Bytes::from(vec![b'v'; count])),
            stamp: HlcStamp::at_ms(1),
            expires_at_ms: None,
            request_id: None,
        };
        let nothing = VersionVector::new();
        let minted = vnode.mint(None, &nothing, write, ConflictPolicy::Siblings);
        minted.unwrap().state
    }

    #[test]
    fn a_merge_makes_no_key_larger_than_writes_can_have_made_it() {
        for [most, beyond] in [
            [of_actors(MOST_ACTORS), of_actors(MOST_ACTORS + 1)],
            [
                of_siblings(3, MAX_VALUE_BYTES),
                of_siblings(4, MAX_VALUE_BYTES),
            ],
            [
                of_siblings(MOST_SIBLINGS, 0),
                of_siblings(MOST_SIBLINGS + 1, 0),
            ],
        ] {
            assert_eq!(check_size(None, &most), Ok(()));
            for before in [None, Some(&most)] {
                let refused = check_size(before, &beyond);
                assert!(matches!(refused, Err(ReplicaError::TooLarge { .. })));
            }
            assert_eq!(check_size(Some(&beyond), &beyond), Ok(()), "it may stay");
        }
    }
}

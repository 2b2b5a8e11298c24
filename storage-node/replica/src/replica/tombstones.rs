//! Rules for when tombstones and expired values may be removed, and the steps of their removal.
//!
//! This is the part of one replica in the protocol of `docs/design/replication.md`. It confirms that it holds a
//! tombstone on disk; it removes one if nothing has changed since; it drops the bytes of expired values. The
//! decisions are pure; the committer performs them.
//!
//! Invariants: a record is removed only if it is byte for byte the one that all owners confirmed, if the same vnode
//! confirmed it, and if it is old enough by this node's own clock. A vnode that lacks its data does none of this. An
//! expired value's dot stays. Records of a deleted keyspace are removed without these checks, because no other
//! keyspace ever gets its name.
//!
//! Not here: asking all owners, and the wait between the two phases (`reaping`).

use std::time::Duration;

use annulus_causality::{Cut, HlcStamp, KeyState, VnodeId};
use annulus_proto::model::{Key, KeyspaceName};
use annulus_ring::{RingEpoch, Token};
use bytes::Bytes;
use tokio::time::Instant;

use super::address::KeyAddress;
use crate::clock::milliseconds;
use crate::mistake::{self, Mistake};
use crate::storage::key_encoding::Member;
use crate::types::Whole;

/// The ages at which tombstones and expired values may be removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TombstoneRule {
    /// How long a key must have been without a value before it may be removed.
    pub age: Duration,
    /// Largest expected difference between wall clocks. Expired values are kept for this long after their expiry.
    pub max_clock_skew: Duration,
}

impl Default for TombstoneRule {
    fn default() -> Self {
        Self {
            age: Duration::from_hours(24),
            max_clock_skew: Duration::from_secs(600),
        }
    }
}

impl TombstoneRule {
    /// Returns whether a key may be removed, once all its owners hold exactly this state.
    pub fn is_due(&self, state: &KeyState, now_ms: u64) -> bool {
        self.due_in(state, now_ms)
            .is_some_and(|left| left.is_zero())
    }

    /// Returns how long a key without values must still be kept; `None`: it has a value.
    pub fn due_in(&self, state: &KeyState, now_ms: u64) -> Option<Duration> {
        let due_ms = state.ended_at_ms()?.saturating_add(milliseconds(self.age));
        Some(Duration::from_millis(due_ms.saturating_sub(now_ms)))
    }

    /// Returns whether this is the own record of a key with members that does not expire, and was last written as long
    /// ago as tombstones are kept.
    pub(super) fn is_old_collection(&self, state: &KeyState, now_ms: u64) -> bool {
        // A plain value may have the same bytes, but it has no cut.
        if state.cut(now_ms).is_none() {
            return false;
        }
        let Some(Whole::Members(_)) = Whole::of(state, now_ms) else {
            return false;
        };
        let expires = Whole::ends_at_ms(state, now_ms).is_some();
        let written_ms = state.max_stamp().map_or(now_ms, HlcStamp::ms);
        !expires && written_ms.saturating_add(milliseconds(self.age)) <= now_ms
    }

    /// Returns the time before which a value must have expired to be dropped, in milliseconds since 1970.
    pub fn expired_before_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(milliseconds(self.max_clock_skew))
    }
}

/// Returns whether a record has no value, or one with a time to live.
pub(super) fn ends(state: &KeyState) -> bool {
    let mut siblings = state.siblings().iter();
    state.ended_at_ms().is_some() || siblings.any(|it| it.expires_at_ms.is_some())
}

/// Returns whether anything of a key may have to be reclaimed after a write of one of its records; `after` is `None`
/// for a removal.
///
/// With collections, the written record can't tell. A key's cut may delete a member, and a member may be the last one.
pub(super) fn may_leave_garbage(address: &KeyAddress, after: Option<&KeyState>) -> bool {
    address.member().is_some() || after.is_some_and(|it| ends(it) || it.cut(0).is_some())
}

/// A request to remove a key's tombstone or expired values.
#[derive(Debug, Clone)]
pub struct Reclaim {
    /// The key, or the first of several members.
    pub address: KeyAddress,
    /// The last of several adjacent members that are removed together; `address` is the first one. `None`: there is
    /// only one record.
    pub through: Option<Member>,
    /// The step to perform.
    pub step: ReclaimStep,
    /// The step is not started after this time.
    pub deadline: Instant,
    /// The ring epoch under which the request was made.
    pub fence: RingEpoch,
}

/// One step of the removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReclaimStep {
    /// Phase 1: confirms that this replica holds, on disk, a tombstone with this digest that is old enough to be
    /// removed.
    Confirm {
        /// Digest of the record.
        digest: u128,
    },
    /// Phase 2: removes the tombstone, if it has not changed.
    Remove {
        /// Digest of the record.
        digest: u128,
        /// The vnode that confirmed the tombstone in phase 1.
        vnode: VnodeId,
    },
    /// Drops the bytes of expired values, and of members that were deleted with their key.
    DropExpired,
    /// Removes the record, whatever it holds, because its keyspace was deleted.
    Forget,
    /// Removes a record of an older disk, if it has not changed, because the other owners have forgotten its deletion.
    Purge {
        /// Digest of the record.
        digest: u128,
    },
}

impl ReclaimStep {
    /// Returns whether the step is for a vnode that is being filled. All others need one that has all its data.
    pub(super) fn is_purge(self) -> bool {
        matches!(self, Self::Purge { .. })
    }
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reclaimed {
    /// The record is the expected one. It is on disk, or was removed.
    Same {
        /// The vnode that answers.
        vnode: VnodeId,
    },
    /// The key has no record.
    Absent {
        /// The vnode that answers.
        vnode: VnodeId,
    },
    /// Nothing was done: the record has changed, it is not old enough by this node's clock, or another vnode had
    /// confirmed it.
    Other,
    /// The bytes of expired values were dropped.
    Dropped {
        /// Number of dropped values.
        values: usize,
        /// Size of the values, in bytes.
        bytes: usize,
    },
}

/// What a replica holds for a key whose tombstone another node asked about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TombstoneFound {
    /// The tombstone that was asked about; or it was there and is removed now.
    Same,
    /// No record.
    Absent,
    /// Another record, or one that is not old enough by the replica's clock.
    Other,
    /// An unreadable record.
    Damaged,
}

/// The answers of a vnode about several tombstones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TombstonesFound {
    /// The vnode; `None` if none of the records could tell.
    pub vnode: Option<VnodeId>,
    /// One answer for each tombstone, in the order of the request.
    pub found: Vec<TombstoneFound>,
}

/// The action that the committer takes for a step.
#[derive(Debug, PartialEq, Eq)]
pub enum Decision {
    /// Answers after the present record is on disk.
    Sync(Reclaimed),
    /// Answers without changing anything.
    Keep(Reclaimed),
    /// Removes the record, and answers.
    Remove(Reclaimed),
    /// Replaces the record by this state, and answers.
    Write(Box<KeyState>, Reclaimed),
}

/// Decides what to do for a step, given the local state.
pub fn decide(
    rule: TombstoneRule,
    vnode: VnodeId,
    local: Option<&KeyState>,
    step: ReclaimStep,
    now_ms: u64,
) -> Decision {
    let Some(local) = local else {
        return Decision::Keep(match step {
            ReclaimStep::DropExpired => Reclaimed::Dropped {
                values: 0,
                bytes: 0,
            },
            _ => Reclaimed::Absent { vnode },
        });
    };
    let is_named = |digest| rule.is_due(local, now_ms) && local.record_digest() == digest;
    match step {
        ReclaimStep::Confirm { digest } if is_named(digest) => {
            Decision::Sync(Reclaimed::Same { vnode })
        }
        ReclaimStep::Remove {
            digest,
            vnode: confirmed,
        } if (vnode == confirmed && is_named(digest))
            || mistake::is_made(Mistake::RemoveWhatChanged) =>
        {
            Decision::Remove(Reclaimed::Same { vnode })
        }
        ReclaimStep::Purge { digest } if local.record_digest() == digest => {
            Decision::Remove(Reclaimed::Same { vnode })
        }
        ReclaimStep::Confirm { .. } | ReclaimStep::Remove { .. } | ReclaimStep::Purge { .. } => {
            Decision::Keep(Reclaimed::Other)
        }
        ReclaimStep::DropExpired => drop_expired(rule, vnode, local, now_ms),
        ReclaimStep::Forget => Decision::Remove(Reclaimed::Same { vnode }),
    }
}

/// Drops data of a member that was deleted with its key by this cut; `None`: there is nothing to drop.
pub fn drop_cut(local: &KeyState, cut: &Cut) -> Option<Decision> {
    let mut kept = local.clone();
    let values = usize::from(kept.drop_cut(cut));
    let bytes = local.value_bytes() - kept.value_bytes();
    let dropped = Reclaimed::Dropped { values, bytes };
    (values > 0).then(|| Decision::Write(Box::new(kept), dropped))
}

fn drop_expired(rule: TombstoneRule, vnode: VnodeId, local: &KeyState, now_ms: u64) -> Decision {
    let mut kept = local.clone();
    let values = kept.drop_expired(rule.expired_before_ms(now_ms));
    let bytes = local.value_bytes() - kept.value_bytes();
    let dropped = Reclaimed::Dropped { values, bytes };
    if values == 0 {
        Decision::Keep(dropped)
    } else if kept.ended_at_ms().is_some() && mistake::is_made(Mistake::ExpiryRemovesRecord) {
        Decision::Remove(Reclaimed::Same { vnode })
    } else {
        Decision::Write(Box::new(kept), dropped)
    }
}

/// A scanned record that may be removed or has values that may be dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// The member that the record belongs to; `None`: the key itself.
    pub member: Option<Member>,
    /// The state in the record.
    pub state: KeyState,
    /// Size of key and record, in bytes.
    pub bytes: usize,
    /// Whether the key still has member records, so that its own record must stay.
    pub has_members: bool,
    /// Whether it is stored directly after the previous finding.
    pub follows: bool,
}

/// The result of scanning a part of a vnode.
#[derive(Debug, Default)]
pub struct ScanPage {
    /// Keys without values, keys with values that may be dropped, and keys of deleted keyspaces.
    pub findings: Vec<Finding>,
    /// Keys whose own record has said for long that they have members, although none are left.
    pub emptied: Vec<(KeyspaceName, Key)>,
    /// Tokens of the records that a later scan has to read again, even if nobody writes them.
    pub(super) watched: Vec<Token>,
    /// Number of damaged records.
    pub damaged: usize,
    /// Number of bytes that were read.
    pub bytes: usize,
    /// The stored key after which the next part begins; `None`: this was the last part.
    pub next: Option<Bytes>,
}

#[cfg(test)]
mod tests {
    use annulus_causality::{ConflictPolicy, Content, NewWrite, VersionVector, VnodeClock};
    use proptest::prelude::*;

    use super::*;

    const VNODE: VnodeId = VnodeId(7);

    const RULE: TombstoneRule = TombstoneRule {
        age: Duration::from_secs(1),
        max_clock_skew: Duration::from_millis(100),
    };

    /// Returns the state of a key after these writes without causal context: time, whether it has a value, and its
    /// expiry.
    fn state(writes: &[(u64, bool, Option<u64>)]) -> KeyState {
        let mut clock = VnodeClock::create(VNODE);
        let lease = clock.needs_lease().unwrap();
        clock.lease_granted(&lease);
        let mut state = None;
        for (number, (ms, is_value, expires_at_ms)) in writes.iter().enumerate() {
            let write = NewWrite {
                content: if *is_value {
                    Content::Value(Bytes::from_static(b"value"))
                } else {
                    Content::Tombstone
                },
                stamp: HlcStamp::at_ms(ms + 10_000 * number as u64),
                expires_at_ms: *expires_at_ms,
                request_id: None,
            };
            let nothing = VersionVector::new();
            let minted = clock.mint(state.as_ref(), &nothing, write, ConflictPolicy::Siblings);
            state = Some(minted.unwrap().state);
        }
        state.unwrap()
    }

    fn remove(state: &KeyState, now_ms: u64) -> Decision {
        let step = ReclaimStep::Remove {
            digest: state.record_digest(),
            vnode: VNODE,
        };
        decide(RULE, VNODE, Some(state), step, now_ms)
    }

    #[test]
    fn a_tombstone_goes_when_it_is_old_and_not_before() {
        let gone = state(&[(5000, false, None)]);
        assert_eq!(remove(&gone, 5999), Decision::Keep(Reclaimed::Other));
        let same = Reclaimed::Same { vnode: VNODE };
        assert_eq!(remove(&gone, 6000), Decision::Remove(same));
        assert_eq!(RULE.due_in(&gone, 5400), Some(Duration::from_millis(600)));
    }

    #[test]
    fn a_value_never_goes_whatever_its_age() {
        for kept in [
            state(&[(5000, true, None)]),
            state(&[(5000, false, None), (5000, true, None)]),
        ] {
            assert_eq!(remove(&kept, u64::MAX), Decision::Keep(Reclaimed::Other));
        }
    }

    #[test]
    fn only_the_vnode_that_confirmed_removes_and_only_what_was_confirmed() {
        let gone = state(&[(5000, false, None)]);
        let other = state(&[(5001, false, None)]);
        for (digest, vnode) in [
            (gone.record_digest(), VnodeId(8)),
            (other.record_digest(), VNODE),
        ] {
            let step = ReclaimStep::Remove { digest, vnode };
            let decision = decide(RULE, VNODE, Some(&gone), step, 9000);
            assert_eq!(decision, Decision::Keep(Reclaimed::Other));
        }
    }

    #[test]
    fn an_expired_value_leaves_a_tombstone_that_ages_from_its_expiry() {
        let local = state(&[(5000, true, Some(7000))]);
        let step = ReclaimStep::DropExpired;
        let nothing = Reclaimed::Dropped {
            values: 0,
            bytes: 0,
        };
        assert_eq!(
            decide(RULE, VNODE, Some(&local), step, 7099),
            Decision::Keep(nothing)
        );
        let Decision::Write(kept, dropped) = decide(RULE, VNODE, Some(&local), step, 7100) else {
            panic!("it has expired");
        };
        let (values, bytes) = (1, 5);
        assert_eq!(dropped, Reclaimed::Dropped { values, bytes });
        assert_eq!(kept.digest(), local.digest(), "expiry changes no hash");
        assert_eq!(kept.ended_at_ms(), Some(7000));
        assert_eq!(remove(&kept, 7999), Decision::Keep(Reclaimed::Other));
        assert!(matches!(remove(&kept, 8000), Decision::Remove(_)));
    }

    proptest! {
        #[test]
        fn nothing_is_removed_that_is_young_or_has_a_value(
            writes in prop::collection::vec((0..5000_u64, any::<bool>(), prop::option::of(0..40_000_u64)), 1..4),
            now_ms in 0..80_000_u64,
        ) {
            let state = state(&writes);
            let is_old = |sibling: &annulus_causality::Sibling| {
                let end = sibling.stamp.ms().max(sibling.expires_at_ms.unwrap_or(0));
                sibling.content == Content::Tombstone && end + 1000 <= now_ms
            };
            let may_go = state.siblings().iter().all(is_old);
            prop_assert_eq!(matches!(remove(&state, now_ms), Decision::Remove(_)), may_go);
        }
    }
}

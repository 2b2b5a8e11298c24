//! Removes adjacent deleted members of a key in one step.
//!
//! A list that is used as a queue leaves a tombstone for every element that went through it. So adjacent tombstones
//! are identified by the first and the last of them, with one digest over all. One round of removal, which takes a
//! minute, then removes thousands.
//!
//! Invariant: the rules for single records apply ([`super::tombstones`]), and either all of the members meet them or
//! none is removed.

use std::sync::Arc;

use annulus_causality::{KeyState, VnodeId};
use xxhash_rust::xxh3::Xxh3Default;

use super::address::KeyAddress;
use super::commit_batch::CommitBatch;
use super::committer::Committer;
use super::damage::{damaged, intact};
use super::error::ReplicaError;
use super::handle::Replica;
use super::tombstones::{Decision, Reclaim, ReclaimStep, Reclaimed, TombstoneRule};
use super::vnode::Vnode;
use super::{horizons, record};
use crate::keyspace::Durability;
use crate::storage::key_encoding::{self, Member};
use crate::storage::{KeyRange, ScanLimit, Space};

/// Most members that are removed in one step: other operations wait while a committer removes them.
pub const MOST_TOGETHER: usize = 64;

/// Most bytes of keys and records that are removed in one step.
pub const BYTES_TOGETHER: usize = 64 << 10;

/// Limits for reading the members: one more than may be removed, to detect that there are too many, and all of their
/// bytes, because a part of them would have another digest.
const TOGETHER: ScanLimit = ScanLimit {
    entries: MOST_TOGETHER + 1,
    bytes: 2 * BYTES_TOGETHER,
};

/// Estimated cost of removing one member in a group commit, in bytes.
const RECORD_BYTES: usize = 128;

/// Returns a 128-bit hash over members in their order, each with the digest of its record.
pub fn digest_together<'a>(members: impl IntoIterator<Item = (&'a Member, u128)>) -> u128 {
    let mut hash = Xxh3Default::new();
    for (member, digest) in members {
        let name = member.as_bytes();
        hash.update(&(name.len() as u64).to_le_bytes());
        hash.update(name);
        hash.update(&digest.to_le_bytes());
    }
    hash.digest128()
}

/// Decides one step for all members in a range, by the digest over them.
fn decide(
    rule: TombstoneRule,
    vnode: VnodeId,
    held: &[(Member, KeyState)],
    step: ReclaimStep,
    now_ms: u64,
) -> Decision {
    if held.is_empty() {
        return Decision::Keep(Reclaimed::Absent { vnode });
    }
    let is_named = |digest| {
        let all = held.iter();
        let digests = all.map(|(member, state)| (member, state.record_digest()));
        held.len() <= MOST_TOGETHER
            && held.iter().all(|(_, state)| rule.is_due(state, now_ms))
            && digest_together(digests) == digest
    };
    match step {
        ReclaimStep::Confirm { digest } if is_named(digest) => {
            Decision::Sync(Reclaimed::Same { vnode })
        }
        ReclaimStep::Remove {
            digest,
            vnode: confirmed,
        } if vnode == confirmed && is_named(digest) => Decision::Remove(Reclaimed::Same { vnode }),
        _ => Decision::Keep(Reclaimed::Other),
    }
}

/// Returns the range from the member at `first` through the member `last`; `None`: `first` is no member.
fn range_of(first: &KeyAddress, last: &Member) -> Option<KeyRange> {
    let key = key_encoding::key_of_member(first.stored())?;
    let last = key_encoding::encode_member(&key, last);
    Some(KeyRange {
        start: first.stored().to_vec(),
        end: Some([&last[..], &[0]].concat()),
    })
}

impl Reclaim {
    /// Returns its size for the limits of a group commit, in bytes.
    pub(super) fn bytes(&self) -> usize {
        if self.through.is_some() {
            MOST_TOGETHER * RECORD_BYTES
        } else {
            0
        }
    }
}

impl Replica {
    /// Reads the records into memory, so that the committer need not wait for the disk.
    pub(super) async fn warm_together(
        &self,
        first: &KeyAddress,
        last: &Member,
    ) -> Result<(), ReplicaError> {
        if let Some(range) = range_of(first, last) {
            let engine = self.shared.engine.clone();
            let read = self.on_disk(move || engine.scan(Space::Data, &range, TOGETHER));
            // The committer reads the records again, and reports any error.
            let _ = read.await?;
        }
        Ok(())
    }
}

impl Committer {
    /// Performs one step for the members from the one in `reclaim` through `last`.
    pub(super) fn reclaim_together(
        &self,
        (reclaim, last): (&Reclaim, &Member),
        now_ms: u64,
        vnode: &Arc<Vnode>,
        batch: &mut CommitBatch,
    ) -> Result<(Reclaimed, Durability), ReplicaError> {
        let address = &reclaim.address;
        let durability = batch.durability(address.keyspace());
        let range = range_of(address, last);
        // Changes of this batch in the range are not in the engine yet.
        let Some(range) = range.filter(|range| !batch.changes_members(range)) else {
            return Ok((Reclaimed::Other, durability));
        };
        let found = self.engine.scan(Space::Data, &range, TOGETHER);
        let found = intact(vnode, found, &self.metrics)?;
        let mut held = Vec::with_capacity(found.len());
        for entry in &found {
            let member = key_encoding::decode(&entry.key).and_then(|key| key.member);
            let member = member.ok_or_else(|| {
                let detail = format!("{:?} is not a member", entry.key);
                damaged(vnode, detail, &self.metrics)
            })?;
            let state = record::decode(&entry.key, &entry.value);
            held.push((member, intact(vnode, state, &self.metrics)?));
        }
        let rule = self.tombstones;
        let decision = decide(rule, vnode.vnode_id(), &held, reclaim.step, now_ms);
        Ok(match decision {
            Decision::Sync(reclaimed) => {
                batch.force_sync();
                (reclaimed, Durability::Sync)
            }
            Decision::Remove(reclaimed) => {
                for (entry, (member, state)) in found.into_iter().zip(held) {
                    let address = address.of_other_member(member, entry.key);
                    horizons::pass(vnode, &address, &state, batch);
                    batch.remove(vnode, &address, Some(&state));
                }
                (reclaimed, durability)
            }
            Decision::Keep(reclaimed) | Decision::Write(_, reclaimed) => (reclaimed, durability),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use annulus_causality::{Content, Cut, HlcStamp, Setting, Sight, VnodeClock};

    use super::*;

    const VNODE: VnodeId = VnodeId(7);

    const RULE: TombstoneRule = TombstoneRule {
        age: Duration::from_secs(1),
        max_clock_skew: Duration::from_millis(100),
    };

    /// Returns members that were deleted at these times, in milliseconds.
    fn deleted(at_ms: &[u64]) -> Vec<(Member, KeyState)> {
        let mut clock = VnodeClock::create(VNODE);
        let lease = clock.needs_lease().unwrap();
        clock.lease_granted(&lease);
        let members = (1..).zip(at_ms).map(|(number, at_ms)| {
            let setting = Setting {
                content: Content::Tombstone,
                stamp: HlcStamp::at_ms(*at_ms),
                expires_at_ms: None,
                cut: None,
                goes_on: false,
            };
            let (cut, now_ms) = (&Cut::default(), *at_ms);
            let state = clock.set(None, setting, Sight { cut, now_ms }).unwrap();
            (Member::new(vec![4_u8, number]).unwrap(), state)
        });
        members.collect()
    }

    fn digest(held: &[(Member, KeyState)]) -> u128 {
        let all = held.iter();
        digest_together(all.map(|(member, state)| (member, state.record_digest())))
    }

    #[test]
    fn all_of_them_go_or_none() {
        let held = deleted(&[5_000, 6_000, 5_500]);
        let (digest, vnode) = (digest(&held), VNODE);
        let decide = |held: &[(Member, KeyState)], step, now_ms| {
            super::decide(RULE, VNODE, held, step, now_ms)
        };
        let same = Reclaimed::Same { vnode };
        let (confirm, remove) = (
            ReclaimStep::Confirm { digest },
            ReclaimStep::Remove { digest, vnode },
        );
        assert_eq!(decide(&held, confirm, 7_000), Decision::Sync(same));
        assert_eq!(decide(&held, remove, 7_000), Decision::Remove(same));
        let other = Decision::Keep(Reclaimed::Other);
        assert_eq!(decide(&held, remove, 6_999), other, "one is young");
        assert_eq!(decide(&held[..2], remove, 7_000), other, "one is missing");
        let absent = Decision::Keep(Reclaimed::Absent { vnode });
        assert_eq!(decide(&[], remove, 7_000), absent);
        let vnode = VnodeId(8);
        let of_other = ReclaimStep::Remove { digest, vnode };
        assert_eq!(decide(&held, of_other, 7_000), other);
    }
}

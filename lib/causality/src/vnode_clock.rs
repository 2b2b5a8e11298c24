//! A vnode's supply of key epochs, with a durable lease (rules V1, V2 and V5).
//!
//! The owner of the vnode keeps the [`VnodeRecord`] on the vnode's disk:
//! - [`VnodeClock::create`] for new, wiped, rebuilt or restored data, under a new random id;
//! - [`VnodeClock::open`] at every start;
//! - whenever [`VnodeClock::needs_lease`] gives a record, or [`VnodeClock::needs_lease_for`] before many events are
//!   named in one go: make it durable, then [`VnodeClock::lease_granted`];
//! - at a clean stop, when all data is durable: make the record of [`VnodeClock::close`] durable.
//!
//! Invariant: an epoch is used only under a lease that is already durable, so no epoch is used before and after
//! a restart unless the restart was clean.

use thiserror::Error;

use crate::codec::CodecError;
use crate::dot::{KeyEpoch, VnodeId};
use crate::wire::{Reader, put_varint};

/// Number of epochs that one durable lease covers, unless more are asked for.
pub const EPOCH_LEASE: u32 = 10_000;

/// Number of remaining epochs below which a new lease is requested, early enough that writes need not wait for it.
const LEASE_LOW: u32 = EPOCH_LEASE / 4;

/// Most epochs that one event takes. Odd and even epochs have different purposes, so one may have to be skipped.
const EPOCHS_OF_AN_EVENT: u32 = 2;

const FIRST_EPOCH: u32 = 1;
const RECORD_FORMAT: u8 = 1;

/// A rule of [`crate::minting`] that this crate's ablation tests can switch off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "ablation"),
    expect(unreachable_pub, reason = "offered to the ablation tests only")
)]
pub enum Rule {
    /// V3: a vnode that has no record of the key uses a fresh epoch.
    FreshEpochWhenAbsent,
    /// V4: a vnode that has forgotten events of its own adds an event without a value.
    EventAfterAmnesia,
    /// V5: epochs from before an unclean start are not used again.
    DistrustAfterUncleanStart,
    /// V6: each live sibling has its own epoch.
    EpochForEachSibling,
    /// Key epochs as a whole. Without them there is one counter for the whole vnode, under a fixed actor.
    KeyEpochs,
    /// T1 of [`crate::register`]: setting a value keeps the sums.
    SettingKeepsSums,
    /// T2 of [`crate::register`]: no sum is taken over from an older epoch.
    SumsStayApart,
}

/// The durable part of a vnode's clock, kept on the vnode's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VnodeRecord {
    /// Identity of the vnode's data.
    pub vnode_id: VnodeId,
    /// First epoch not yet used when the record was made.
    pub next_key_epoch: u32,
    /// First epoch that may not be used under this record; equal to `next_key_epoch` after a clean stop.
    pub lease_end: u32,
    /// Lowest epoch that may still be used. Events of earlier epochs may have been lost.
    pub min_valid_epoch: u32,
}

impl VnodeRecord {
    /// Encodes the record, beginning with a format version.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![RECORD_FORMAT];
        out.extend_from_slice(&self.vnode_id.0.to_le_bytes());
        for number in [self.next_key_epoch, self.lease_end, self.min_valid_epoch] {
            put_varint(&mut out, u64::from(number));
        }
        out
    }

    /// Decodes a record that [`Self::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut reader = Reader::new(bytes);
        reader.format(RECORD_FORMAT)?;
        let record = Self {
            vnode_id: VnodeId(reader.u64()?),
            next_key_epoch: reader.varint_u32()?,
            lease_end: reader.varint_u32()?,
            min_valid_epoch: reader.varint_u32()?,
        };
        reader.end()?;
        if record.next_key_epoch > record.lease_end || record.min_valid_epoch > record.lease_end {
            return Err(CodecError::Invalid(
                "vnode record's epochs are out of order",
            ));
        }
        Ok(record)
    }
}

/// Reason why no fresh epoch was available. Nothing happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum EpochError {
    /// The lease is used up. Retry after the record of [`VnodeClock::needs_lease`] is durable and granted.
    #[error(
        "vnode {vnode} has used up its lease of key epochs at {lease_end}; make a new lease durable and retry"
    )]
    LeaseExhausted {
        /// The vnode whose lease is used up.
        vnode: VnodeId,
        /// First epoch after the lease.
        lease_end: u32,
    },
    /// All epochs are used up. The vnode must be rebuilt under a new id.
    #[error("vnode {vnode} has used up all its key epochs; rebuild it under a new id")]
    Exhausted {
        /// The vnode whose epochs are used up.
        vnode: VnodeId,
    },
    /// Another replica has an event of this vnode from an epoch that this vnode has not used yet. So the vnode's record
    /// is older than its history (a restored snapshot, a copied disk), and it must be rebuilt under a new id.
    #[error(
        "vnode {vnode} has not used key epoch {seen} yet, but others know it: its record was rolled back; rebuild it under a new id"
    )]
    RolledBack {
        /// The vnode whose record is too old.
        vnode: VnodeId,
        /// Epoch of the event that the other replica has.
        seen: u32,
    },
}

impl EpochError {
    /// Whether the same call can succeed later without rebuilding the vnode.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::LeaseExhausted { .. })
    }
}

/// A vnode's supply of key epochs. Calls for the same key must be serialised by the caller, each with the state that
/// the previous one returned, whether that is durable yet or not.
#[derive(Clone, Debug)]
pub struct VnodeClock {
    pub(crate) vnode_id: VnodeId,
    next_key_epoch: u32,
    lease_end: u32,
    pub(crate) min_valid_epoch: u32,
    #[cfg(feature = "ablation")]
    switched_off: Option<Rule>,
}

impl VnodeClock {
    /// Returns the clock of a vnode without data. `id` must be random and never used before (V1).
    pub fn create(id: VnodeId) -> Self {
        Self::starting(id, FIRST_EPOCH, FIRST_EPOCH)
    }

    /// Returns the clock of a vnode that has been open before.
    ///
    /// `clean` says whether every write that the vnode ever sent out is on its disk. It is believed only for a record
    /// from [`Self::close`]. Otherwise the rest of the lease is skipped (V2), and all epochs used so far end, because a
    /// dot may have reached other nodes, but not this disk (V5).
    pub fn open(persisted: VnodeRecord, clean: bool) -> Self {
        let clean = clean && persisted.next_key_epoch == persisted.lease_end;
        let min_valid = if clean {
            persisted.min_valid_epoch
        } else {
            persisted.lease_end
        };
        Self::starting(persisted.vnode_id, persisted.lease_end, min_valid)
    }

    fn starting(vnode_id: VnodeId, next_key_epoch: u32, min_valid_epoch: u32) -> Self {
        Self {
            vnode_id,
            next_key_epoch,
            lease_end: next_key_epoch,
            min_valid_epoch,
            #[cfg(feature = "ablation")]
            switched_off: None,
        }
    }

    /// Returns the identity of the vnode's data.
    pub fn vnode_id(&self) -> VnodeId {
        self.vnode_id
    }

    /// Returns a record that has to be made durable now, because few epochs are left; `None` if there are enough. There
    /// always is one right after `create` and `open`.
    pub fn needs_lease(&self) -> Option<VnodeRecord> {
        self.needs_lease_for(0)
    }

    /// Returns a record as `needs_lease` does, but before this many events are named at once: the lease has to last for
    /// all of them.
    pub fn needs_lease_for(&self, events: usize) -> Option<VnodeRecord> {
        let events = u32::try_from(events).unwrap_or(u32::MAX);
        let needed = events.saturating_mul(EPOCHS_OF_AN_EVENT);
        let left = self.lease_end - self.next_key_epoch;
        let low = left < LEASE_LOW.max(needed) && self.lease_end < u32::MAX;
        let epochs = EPOCH_LEASE.max(needed.saturating_add(LEASE_LOW));
        low.then(|| VnodeRecord {
            lease_end: self.next_key_epoch.saturating_add(epochs),
            ..self.record()
        })
    }

    /// Permits the use of a record's epochs. Call it when the record of [`Self::needs_lease`] is durable.
    pub fn lease_granted(&mut self, durable: &VnodeRecord) {
        if durable.vnode_id == self.vnode_id {
            self.lease_end = self.lease_end.max(durable.lease_end);
        }
    }

    /// Returns the record for a clean stop, which gives back the rest of the lease. Make it durable only after all data
    /// is.
    pub fn close(self) -> VnodeRecord {
        VnodeRecord {
            lease_end: self.next_key_epoch,
            ..self.record()
        }
    }

    fn record(&self) -> VnodeRecord {
        VnodeRecord {
            vnode_id: self.vnode_id,
            next_key_epoch: self.next_key_epoch,
            lease_end: self.lease_end,
            min_valid_epoch: self.min_valid_epoch,
        }
    }

    /// Returns an epoch that was never used.
    pub(crate) fn fresh_epoch(&mut self) -> Result<KeyEpoch, EpochError> {
        let (vnode, lease_end) = (self.vnode_id, self.lease_end);
        if self.next_key_epoch == u32::MAX {
            return Err(EpochError::Exhausted { vnode });
        }
        if self.next_key_epoch >= lease_end {
            return Err(EpochError::LeaseExhausted { vnode, lease_end });
        }
        let fresh = KeyEpoch(self.next_key_epoch);
        self.next_key_epoch += 1;
        Ok(fresh)
    }

    /// Checks that this vnode may have used the epoch.
    pub(crate) fn check_used(&self, epoch: KeyEpoch) -> Result<(), EpochError> {
        if epoch.0 < self.next_key_epoch {
            return Ok(());
        }
        Err(EpochError::RolledBack {
            vnode: self.vnode_id,
            seen: epoch.0,
        })
    }

    /// Switches one rule off, to show that it is needed. Call it when a lease is granted.
    ///
    /// A vnode without fresh epochs for absent keys mints those under its first valid epoch.
    #[cfg(feature = "ablation")]
    #[must_use]
    pub fn without(mut self, rule: Option<Rule>) -> Self {
        self.switched_off = rule;
        if rule == Some(Rule::FreshEpochWhenAbsent) {
            self.next_key_epoch = self.next_key_epoch.max(self.min_valid_epoch + 1);
        }
        self
    }

    #[cfg(feature = "ablation")]
    pub(crate) fn obeys(&self, rule: Rule) -> bool {
        self.switched_off != Some(rule)
    }

    #[cfg(not(feature = "ablation"))]
    #[expect(clippy::unused_self, reason = "the ablation build looks at it")]
    pub(crate) const fn obeys(&self, _rule: Rule) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(record: VnodeRecord, clean: bool) -> VnodeClock {
        let mut clock = VnodeClock::open(record, clean);
        let lease = clock.needs_lease().expect("a start needs a lease");
        clock.lease_granted(&lease);
        clock
    }

    fn created() -> VnodeClock {
        let clock = VnodeClock::create(VnodeId(7));
        opened(clock.close(), true)
    }

    #[test]
    fn no_epoch_without_a_durable_lease() {
        let mut clock = VnodeClock::create(VnodeId(7));
        let error = clock.fresh_epoch().unwrap_err();
        assert!(error.is_retryable(), "{error}");
        let lease = clock.needs_lease().unwrap();
        clock.lease_granted(&lease);
        assert_eq!(clock.fresh_epoch(), Ok(KeyEpoch(1)));
        assert_eq!(clock.needs_lease(), None);
    }

    #[test]
    fn lease_is_asked_for_before_it_ends_and_holds_to_its_last_epoch() {
        let mut clock = created();
        let mut asked_after = None;
        for used in 1..=EPOCH_LEASE {
            clock.fresh_epoch().unwrap();
            if clock.needs_lease().is_some() {
                asked_after.get_or_insert(used);
            }
        }
        assert_eq!(asked_after, Some(EPOCH_LEASE - LEASE_LOW + 1));
        assert!(clock.fresh_epoch().is_err());
    }

    #[test]
    fn a_lease_lasts_for_all_that_is_named_in_one_go() {
        const EVENTS: u32 = 2 * EPOCH_LEASE;
        let mut clock = created();
        assert_eq!(clock.needs_lease_for(1), None);
        let events = usize::try_from(EVENTS).unwrap();
        let lease = clock.needs_lease_for(events).expect("it is too short");
        clock.lease_granted(&lease);
        assert_eq!(clock.needs_lease_for(events), None);
        for _ in 0..EVENTS * EPOCHS_OF_AN_EVENT {
            clock.fresh_epoch().unwrap();
        }
    }

    #[test]
    fn clean_restart_goes_on_with_the_same_epochs() {
        let mut clock = created();
        let used = clock.fresh_epoch().unwrap();
        let mut clock = opened(clock.close(), true);
        assert_eq!(clock.min_valid_epoch, FIRST_EPOCH);
        assert_eq!(clock.fresh_epoch(), Ok(KeyEpoch(used.0 + 1)));
    }

    #[test]
    fn unclean_restart_skips_the_lease_and_ends_all_used_epochs() {
        let mut clock = VnodeClock::create(VnodeId(7));
        let lease = clock.needs_lease().unwrap();
        clock.lease_granted(&lease);
        clock.fresh_epoch().unwrap();
        for clean in [true, false] {
            // A record with an open lease is not from a clean stop, even if the caller says so.
            let mut clock = opened(lease, clean);
            assert_eq!(clock.min_valid_epoch, lease.lease_end);
            assert_eq!(clock.fresh_epoch(), Ok(KeyEpoch(lease.lease_end)));
        }
    }

    #[test]
    fn epochs_end_before_they_wrap() {
        let last = u32::MAX - 1;
        let record = VnodeRecord {
            vnode_id: VnodeId(7),
            next_key_epoch: last,
            lease_end: last,
            min_valid_epoch: 1,
        };
        let mut clock = opened(record, true);
        assert_eq!(clock.fresh_epoch(), Ok(KeyEpoch(last)));
        assert_eq!(
            clock.fresh_epoch(),
            Err(EpochError::Exhausted { vnode: VnodeId(7) })
        );
        assert_eq!(clock.needs_lease(), None);
    }

    #[test]
    fn record_survives_its_encoding() {
        let record = VnodeRecord {
            vnode_id: VnodeId(7),
            next_key_epoch: 300,
            lease_end: 10_300,
            min_valid_epoch: 1,
        };
        let bytes = record.encode();
        assert_eq!(bytes, [1, 7, 0, 0, 0, 0, 0, 0, 0, 0xac, 2, 0xbc, 0x50, 1]);
        assert_eq!(VnodeRecord::decode(&bytes), Ok(record));
        for end in 0..bytes.len() {
            assert!(VnodeRecord::decode(&bytes[..end]).is_err());
        }
    }
}

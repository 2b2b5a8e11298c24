//! Accepts hints that other nodes have kept for this one (the driver).
//!
//! The receiver judges the age of a write, by the write's own timestamp. The sender can't do that reliably, since it
//! may itself have been down for days.
//!
//! The sender's word on the age counts only if it makes the write older. Keys that this node does not own are refused.
//! In an `async` keyspace the answer does not wait for an fsync, as for any write there.

use annulus_causality::{HlcStamp, KeyState};
use annulus_proto::model::KeyspaceName;
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{KeyAddress, Merge, ReplicaError};
use annulus_ring::{NodeIndex, Placement};
use futures::future::join_all;
use tokio::time::Instant;

use super::mistaken;
use super::record::is_expired;
use super::store::Hints;
use crate::overload::BackgroundClass;
use crate::peer::{DeliveredHint, Grant, HintReceipt};
use crate::placement::takes_writes;

/// Most bytes for which permission is granted at a time, whatever a sender asks for. No delivery is larger, and a
/// single sender must not use up the allowance that all share.
const MOST_ASKED_FOR: u64 = 16 << 20;

impl Hints {
    /// Handles a node's request for permission to send this many bytes of hints.
    pub fn ask_credit(&self, bytes: u64) -> Grant {
        let (is_busy, now) = (self.0.parts.replica.is_busy(), self.0.parts.clock.now());
        let share = self.0.parts.overload.share(BackgroundClass::Hints);
        let bytes = bytes.min(MOST_ASKED_FOR);
        self.0.credit.lock().ask(bytes, share, is_busy, now)
    }

    /// Merges hints, and returns what was done with each, in their order. `own`: this node's index in the placement.
    pub async fn take(
        &self,
        (placement, own): (&Placement, Option<NodeIndex>),
        handed_over: Vec<DeliveredHint>,
        deadline: Instant,
    ) -> Vec<HintReceipt> {
        let each = handed_over.into_iter().map(|hint| async move {
            let taken = self.take_one((placement, own), hint, deadline).await;
            self.0.parts.metrics.received(taken.into());
            taken
        });
        join_all(each).await
    }

    /// Decides on a hint whose keyspace this node does not know. If the keyspace was deleted, the hint counts as
    /// applied, so that its sender removes it.
    fn without_keyspace(&self, name: &KeyspaceName) -> HintReceipt {
        if self.0.parts.keyspaces.is_deleted(name) {
            HintReceipt::Applied
        } else if self.0.parts.keyspaces.may_be_new(name.as_str()) {
            HintReceipt::Failed
        } else {
            HintReceipt::Refused
        }
    }

    /// Returns whether a write is so old that the tombstone of a later delete may be due for removal.
    pub(super) fn may_be_forgotten(&self, written: HlcStamp) -> bool {
        let rule = self.0.parts.replica.tombstone_rule();
        let forgotten_after = rule.age.saturating_sub(rule.max_clock_skew);
        is_expired(written, self.0.parts.clock.wall_ms(), forgotten_after)
    }

    /// Decides on an old sloppy hint of a keyspace that no longer allows those. Tombstones have not waited for it, so it
    /// might bring a deleted value back. Unless this copy has the write already, its sender keeps it for people to see.
    async fn judge_outdated(&self, address: &KeyAddress, state: &KeyState) -> HintReceipt {
        match self.0.parts.replica.read(address).await {
            Ok(Some(own)) if state.dominated_by(&own) => HintReceipt::Applied,
            Ok(_) => HintReceipt::Refused,
            Err(_) => HintReceipt::Failed,
        }
    }

    async fn take_one(
        &self,
        (placement, own): (&Placement, Option<NodeIndex>),
        delivered_hint: DeliveredHint,
        deadline: Instant,
    ) -> HintReceipt {
        let parts = &self.0.parts;
        let Ok(keyspace) = parts.keyspaces.get(&delivered_hint.keyspace) else {
            return self.without_keyspace(&delivered_hint.keyspace);
        };
        let Ok(state) = KeyState::decode(&delivered_hint.state) else {
            return HintReceipt::Refused;
        };
        // A write can't be younger than the latest timestamp in the state, whatever the sender says.
        let youngest = state.max_stamp().unwrap_or_default();
        let written = delivered_hint.written.min(youngest);
        let expired = is_expired(written, parts.clock.wall_ms(), parts.limits.ttl);
        if expired && !delivered_hint.sloppy {
            return HintReceipt::Expired;
        }
        let is_outdated =
            delivered_hint.sloppy && !keyspace.allow_sloppy && self.may_be_forgotten(written);
        let address = KeyAddress::of(placement, keyspace, delivered_hint.key)
            .with_member(delivered_hint.member);
        // A replica that is being given up must not receive what may be the only copy of a write.
        if !own.is_some_and(|own| takes_writes(placement, address.partition(), own)) {
            return HintReceipt::NotOwner;
        }
        if is_outdated {
            return self.judge_outdated(&address, &state).await;
        }
        let merge = Merge {
            address,
            state,
            deadline,
            fence: placement.epoch(),
        };
        if mistake::is_made(Mistake::ReplayMints) {
            mistaken::mint(&parts.replica, &merge).await;
        }
        match parts.replica.merge(merge).await {
            Ok(_) => HintReceipt::Applied,
            Err(ReplicaError::NotOwner { .. }) => HintReceipt::NotOwner,
            Err(error) => {
                tracing::debug!(%error, "a hint was not taken");
                HintReceipt::Failed
            }
        }
    }
}

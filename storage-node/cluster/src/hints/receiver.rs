//! Accepts hints that other nodes have kept for this one (the driver).
//!
//! The receiver judges the age of a write, by the write's own timestamp. The sender can't do that reliably, since it
//! may itself have been down for days.
//!
//! A sloppy hint outlives the time to live, but not the horizon: its key may have been deleted, and the tombstone removed.
//!
//! The sender's word on the age counts only if it makes the write older. Keys that this node does not own are refused.
//! In an `async` keyspace the answer does not wait for an fsync, as for any write there.

use annulus_causality::KeyState;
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
        let address = KeyAddress::of(placement, keyspace, delivered_hint.key)
            .with_member(delivered_hint.member);
        // A replica that is being given up must not receive what may be the only copy of a write.
        if !own.is_some_and(|own| takes_writes(placement, address.partition(), own)) {
            return HintReceipt::NotOwner;
        }
        match parts
            .replica
            .horizon_ms(address.partition(), &address.keyspace().name)
        {
            _ if mistake::is_made(Mistake::HintBehindHorizon) => {}
            Ok(horizon_ms) if written.ms() <= horizon_ms => return HintReceipt::Expired,
            Err(_) if expired => return HintReceipt::Failed, // the vnode does not know its horizon yet
            _ => {}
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

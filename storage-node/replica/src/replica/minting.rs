//! Applies clients' writes as new events, and merges the states of other owners: what a committer does with a key's
//! versions.

use std::sync::Arc;

use annulus_causality::{Ancestry, KeyState, MintError, Received, Sibling};

use super::address::KeyAddress;
use super::ancestries::Ancestries;
use super::before::Before;
use super::caches::is_forgotten;
use super::commit_batch::CommitBatch;
use super::committer::Committer;
use super::damage::sound;
use super::error::ReplicaError;
use super::operation::{Admitted, Merge, Merged, Minted, Write};
use super::queued::Asked;
use super::record::Record;
use super::transition;
use crate::keyspace::ConflictPolicy;
use crate::mistake::{self, Mistake};
use crate::storage::free_space::Room;
use crate::witness;

/// Whether a write that was made twice is withdrawn once one of its events is replaced. Elsewhere timestamps see to that.
fn withdraws(address: &KeyAddress) -> bool {
    address.keyspace().conflict == ConflictPolicy::Siblings
        && !mistake::is_made(Mistake::FirstTryReturns)
}

impl Committer {
    /// Applies a client's write as a new event. `None`: the key's record is only on disk.
    ///
    /// The result is handed out before the log is written; [`Minted::durable`] waits for that.
    pub(super) fn apply_write(
        &mut self,
        asked: &Asked<Write>,
        batch: &mut CommitBatch,
    ) -> Result<Option<Minted>, ReplicaError> {
        let (write, vnode) = (&*asked.request, &asked.vnode);
        self.admit(write.deadline, vnode, write.fence, write.content.is_some())?;
        vnode.serves_key(&write.address)?;
        let (address, now_ms) = (&write.address, self.trusted_ms(Mistake::MintsInDoubt)?);
        let Before::Known(local) = self.before(address, asked, batch)? else {
            return Ok(None);
        };
        if (write.request_id).is_some_and(|id| self.request_ids.contains(address, id)) {
            return Err(ReplicaError::NotMinted(MintError::FirstTryForgotten));
        }
        let transition = self.leased(vnode, 1, |clock| {
            transition::write(clock, now_ms, local.as_deref(), write)
        })?;
        let mut transition = sound(vnode, transition)?;
        if let Some(local) = local
            .as_deref()
            .filter(|_| !transition.replayed && withdraws(address))
        {
            transition.state.withdraw_replaced_doubles(local);
        }
        let state = Arc::new(transition.state);
        let record = if transition.replayed {
            Record::of(address.stored(), &state)
        } else {
            witness::minted(write.request_id, transition.dot);
            if Ancestries::are_kept_for(address.keyspace()) {
                let is_of_group = batch.state(address.stored()).is_some();
                let write = Ancestry {
                    dot: transition.dot,
                    seen: write.context.clone(),
                    found: local.clone(),
                };
                self.ancestries.minted(address, write, is_of_group);
            }
            self.keep_request_ids(address, local.as_deref(), &state, batch);
            let record = batch.put(vnode, address, local.as_deref(), state.clone());
            self.ancestries.changed(address, &state);
            record
        };
        Ok(Some(Minted {
            state,
            encoded: record.state(),
            clock: transition.clock,
            version: transition.version,
            replayed: transition.replayed,
            durable: batch.durable(address.keyspace(), Admitted(vnode.clone(), write.fence)),
        }))
    }

    /// Merges another owner's state of a key. `None`: the key's record is only on disk.
    pub(super) fn merge(
        &mut self,
        asked: &Asked<Merge>,
        batch: &mut CommitBatch,
    ) -> Result<Option<Merged>, ReplicaError> {
        let (merge, vnode) = (&*asked.request, &asked.vnode);
        self.admit(merge.deadline, vnode, merge.fence, false)?;
        witness::merged(self.clock.now(), merge.deadline);
        if merge.address.keyspace().conflict == ConflictPolicy::Strong {
            return self.take_late(asked, batch);
        }
        let (address, now_ms) = (&merge.address, self.clock.wall_ms());
        let Before::Known(local) = self.before(address, asked, batch)? else {
            return Ok(None);
        };
        self.check_room_for(address, &merge.state, local.as_deref())?;
        let is_cache = address.keyspace().is_cache();
        if is_cache && local.is_none() && is_forgotten(vnode, &merge.state, now_ms) {
            let (changed, differs) = (false, false);
            return Ok(Some(Merged { changed, differs }));
        }
        let received = self.leased(vnode, 1, |clock| {
            transition::receive(clock, now_ms, local.as_deref(), merge)
        })?;
        // An older disk must not name events under its old id, or be given up as damaged, before it is known for one.
        let has_forgotten = match &received {
            Ok(received) => received.amnesia,
            Err(error) => matches!(error, ReplicaError::VnodeUnsound { .. }),
        };
        if has_forgotten {
            vnode.check_vouched()?;
        }
        let Received {
            mut state,
            mut changed,
            amnesia,
        } = sound(vnode, received)?;
        // Values that expired long ago are not taken back from a replica that still has them.
        if let Some(local) = local.as_deref()
            && state.has_values_beyond(local)
            && let Ok(trusted_ms) = self.clock.trusted_ms()
        {
            state.drop_expired(self.tombstones.expired_before_ms(trusted_ms));
            changed = state != *local;
        }
        if let Some(local) = local.as_deref()
            && changed
            && withdraws(address)
        {
            state.withdraw_replaced_doubles(local);
            state.withdraw_replaced_doubles(&merge.state);
            self.request_ids
                .withdraw_first_tries(address, local, &mut state);
        }
        // If a tombstone was removed here and a late copy brings it back, no event was forgotten.
        let was_reaped = local.is_none() && self.tombstones.is_due(&merge.state, now_ms);
        if amnesia && !was_reaped && !is_cache {
            self.metrics.forgotten_events.inc();
            tracing::warn!(partition = %address.partition(), "vnode had forgotten its own events");
        }
        let both = local.as_deref().into_iter().chain([&merge.state]);
        self.keep_request_ids(address, both, &state, batch);
        let differs = !state.same_as(&merge.state);
        if changed {
            self.ancestries.changed(address, &state);
            batch.put(vnode, address, local.as_deref(), Arc::new(state));
        }
        Ok(Some(Merged { changed, differs }))
    }

    /// Remembers the requests that a key forgets when it gets the state `after`.
    fn keep_request_ids<'a>(
        &self,
        address: &KeyAddress,
        before: impl IntoIterator<Item = &'a KeyState>,
        after: &KeyState,
        batch: &mut CommitBatch,
    ) {
        if !mistake::is_made(Mistake::RequestIdsForgotten) {
            let now_ms = || self.clock.trusted_ms().ok();
            self.request_ids.note(address, before, after, now_ms, batch);
        }
    }

    /// Returns an error if a state brings new values to a disk that takes none.
    ///
    /// A value that the key has already needs no room. It comes again with deletes, expiries and later ballots. But where
    /// siblings are kept, the same bytes of another write are stored once more.
    pub(super) fn check_room_for(
        &self,
        address: &KeyAddress,
        state: &KeyState,
        local: Option<&KeyState>,
    ) -> Result<(), ReplicaError> {
        let replaces = address.keyspace().conflict != ConflictPolicy::Siblings;
        let is_known = |value: &Sibling| {
            local.is_some_and(|local| {
                let mut own = local.siblings().iter();
                local.clock().covers(value.dot)
                    || (replaces && own.any(|own| own.content == value.content))
            })
        };
        let mut values = state.siblings().iter().filter(|it| !it.content.is_empty());
        let room = self.check_room(self.clock.now(), Room::NoValues);
        room.or_else(|full| values.all(is_known).then_some(()).ok_or(full))
    }
}

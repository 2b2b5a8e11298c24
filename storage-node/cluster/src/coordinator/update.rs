//! Updates typed values: finds an owner that makes the update.
//!
//! This works as for writes (`forwarding`), with one difference. Some updates do harm if they are made twice, or would
//! then be answered wrongly: they are not tried again once an owner may have made them. All coordinators prefer the
//! same owner, so that each update sees the ones before it.

use std::sync::Arc;

use annulus_proto::model::{ErrorCode, RequestError};
use annulus_replica::keyspace::Keyspace;
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{KeyAddress, PlacedStep};
use annulus_replica::types::{Change, Kind, Step, Update, Updated, check, member_named};
use annulus_ring::Placement;
use tokio::time::Instant;

use super::forwarding::{Forwardable, Progress};
use super::get::Read;
use super::hot_keys::Use;
use super::replicate::Replication;
use super::{Coordinator, MAX_ROUNDS, RoundError, placement_keeps_changing, quorum_of};
use crate::peer::{Peer, PeerFailure, Quorum};

/// An update whose keys have been located under one placement.
#[derive(Debug, Clone)]
pub(super) struct Placed {
    pub(super) placement: Arc<Placement>,
    /// Steps of the update. All their keys lie in the same partition.
    pub(super) steps: Arc<[PlacedStep]>,
    /// Number of owners that must hold the update.
    pub(super) write_quorum: Quorum,
    /// Number of owners that are asked for the data that the update depends on.
    pub(super) read_quorum: Quorum,
    /// See [`Update::short_pops`].
    pub(super) short_pops: bool,
    pub(super) deadline: Instant,
}

impl Placed {
    /// Returns the address of the first key; all keys lie in the same partition.
    pub(super) fn address(&self) -> &KeyAddress {
        &self.steps[0].address
    }

    /// Describes the replication of one of the update's records, which is like that of a write.
    pub(super) fn replication(&self, address: KeyAddress) -> Replication {
        Replication {
            placement: self.placement.clone(),
            address,
            write_quorum: self.write_quorum,
            sloppy: false,
            deadline: self.deadline,
        }
    }

    /// Describes the read of a record that the update depends on.
    pub(super) fn read(&self, address: &KeyAddress) -> Read<'_> {
        Read::new(
            &self.placement,
            address.clone(),
            self.read_quorum,
            self.deadline,
        )
    }
}

/// An update as it is offered to the owners under one placement.
struct Offer<'a> {
    update: &'a Update,
    placed: &'a Placed,
}

impl Forwardable for Offer<'_> {
    type Answer = Updated;

    async fn here(
        &self,
        coordinator: &Coordinator,
        _place: (&Arc<Placement>, &KeyAddress),
        _is_again: bool,
        _deadline: Instant,
    ) -> Result<Updated, RoundError> {
        coordinator.update_as_owner(self.placed).await // it holds the same placement
    }

    async fn there(
        &self,
        _: &Coordinator,
        peer: Peer<'_>,
        _is_again: bool,
    ) -> Result<Updated, PeerFailure> {
        peer.update(self.update, self.placed.write_quorum).await
    }

    fn may_repeat(&self) -> bool {
        self.update.may_repeat() || mistake::is_made(Mistake::AddsAreRepeated)
    }

    fn judge(&self, answer: Updated, progress: &Progress) -> Result<Updated, RequestError> {
        let is_refused = matches!(answer, Updated::Refused { .. });
        if is_refused && progress.may_have_happened && !self.update.only_looks() {
            let message = "an owner's answer was lost, and the next owner refused the update; the first \
                           may have made it: read the keys, and decide again";
            return Err(RequestError::unknown(ErrorCode::Conflict, message));
        }
        Ok(answer)
    }
}

impl Coordinator {
    /// Makes an update: all of its steps or none.
    pub async fn update(&self, update: Update) -> Result<Updated, RequestError> {
        if let Some(keyspace) = self.agreeing(&update.keyspace)? {
            return self.update_agreed(&keyspace, update).await;
        }
        let keyspace = self.typed(&update.keyspace)?;
        check(&update, &keyspace)?;
        for step in &update.steps {
            self.0.heat.count(Use::Write, &update.keyspace, &step.key);
        }
        let mut progress = Progress::default();
        for _ in 0..MAX_ROUNDS {
            let placement = self.0.placement.require();
            let placement = placement.map_err(|error| progress.end(error))?;
            let placed = self.place(placement, &keyspace, &update);
            let placed = placed.map_err(|error| progress.end(error))?;
            let offer = Offer {
                update: &update,
                placed: &placed,
            };
            let (address, deadline) = (placed.address(), update.deadline);
            match self
                .try_owners(&placed.placement, address, &offer, deadline, &mut progress)
                .await
            {
                Ok(updated) => return offer.judge(updated, &progress),
                Err(RoundError::Failed(error)) => return Err(progress.end(error)),
                Err(RoundError::Stale(epoch)) => self.await_placement(epoch, deadline).await,
            }
        }
        Err(progress.end(placement_keeps_changing()))
    }

    /// Makes an update that another node has forwarded, because this node owns the keys.
    pub async fn update_for_peer(&self, update: Update) -> Result<Updated, RequestError> {
        let keyspace = self.typed(&update.keyspace)?;
        check(&update, &keyspace)?;
        let round = |placement: Arc<Placement>| {
            let placed = self.place(placement, &keyspace, &update);
            async move { self.update_as_owner(&placed?).await }
        };
        self.in_rounds(update.deadline, round).await
    }

    fn place(
        &self,
        placement: Arc<Placement>,
        keyspace: &Arc<Keyspace>,
        update: &Update,
    ) -> Result<Placed, RequestError> {
        // Values with types are never shared, so this can only refuse.
        self.waits_for_sites(keyspace, (update.write, false), false)?;
        let lot = u32::try_from(self.0.randomness.u64() >> 32).unwrap_or_default();
        // Steps that insert elements at the same place need lots of their own.
        let steps = update.steps.iter().zip(0..);
        let steps =
            steps.map(|(step, at)| place_step(&placement, keyspace, step, lot.wrapping_add(at)));
        Ok(Placed {
            steps: steps.collect(),
            write_quorum: quorum_of("w", update.write, keyspace.write, &placement)?,
            read_quorum: quorum_of("r", update.read, keyspace.read, &placement)?,
            short_pops: update.short_pops,
            deadline: update.deadline,
            placement,
        })
    }
}

fn place_step(
    placement: &Placement,
    keyspace: &Arc<Keyspace>,
    step: &Step,
    lot: u32,
) -> PlacedStep {
    let address = KeyAddress::of(placement, keyspace.clone(), step.key.clone());
    let named = |kind, name: &[u8]| {
        let member = member_named(placement.hash_seed(), kind, name);
        address.clone().with_member(member)
    };
    let members = match &step.change {
        Change::Members { kind, changes } => {
            let changes = changes.iter();
            changes.map(|change| named(*kind, &change.name)).collect()
        }
        Change::PutRemoved { kind, names } if *kind != Kind::List => {
            names.iter().map(|name| named(*kind, name)).collect()
        }
        Change::Insert { beside, .. } => vec![named(Kind::List, beside)],
        _ => Vec::new(),
    };
    PlacedStep {
        address,
        change: step.change.clone(),
        expiry: step.expiry,
        members,
        lot,
    }
}

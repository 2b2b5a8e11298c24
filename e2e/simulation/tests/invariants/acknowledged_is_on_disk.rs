//! I8: a write acknowledged with W is on the disks of W owners; during a move, when writes go to the old and the new
//! set of owners, of W in each set. For a sloppy write, nodes that hold it for an owner count as that owner. I21:
//! acknowledged writes survive a crash of all nodes at once. For a sloppy write, it is enough that other nodes hold it,
//! because they may all have been faster than the owner that minted it.
//!
//! A request belongs to one epoch, that of its last attempt: any epoch issued since it was sent, or the one that its
//! coordinator held then.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_causality::{KeyState, VersionVector};
use annulus_node::simulation::{Done, Layout, UNSYNCED_KEYSPACE};
use annulus_proto::model::{Consistency, Key, KeyspaceName};
use annulus_ring::{NodeIndex, OwnerSet, Placement, RingEpoch};

use super::{Invariants, knows};
use crate::broken::Broken;
use crate::recording::Asked;

/// Guarantee that follows from the answer to a write.
#[derive(Debug)]
pub(crate) struct Promise {
    /// Event that the write minted.
    pub(crate) event: VersionVector,
    /// Number of owners, in each set, that must have the write.
    w: Consistency,
    /// Whether nodes that hold the write for owners count.
    sloppy: bool,
    /// Epoch that the coordinator held when it got the request.
    asked_under: RingEpoch,
    /// Number of disks that may have lost the write after they confirmed it.
    pub(crate) lost: usize,
}

/// Returns the guarantee that follows from the answer to a write, if any.
pub(crate) fn promised(asked: &Asked, done: &Done, asked_under: RingEpoch) -> Option<Promise> {
    let minted = annulus_checker::minted_dot(Some(&asked.terms.context), &done.clock);
    let waits_for_disks = asked.keyspace.as_str() != UNSYNCED_KEYSPACE;
    let mut event = VersionVector::new();
    event.insert(minted.filter(|_| done.existed && waits_for_disks)?);
    Some(Promise {
        event,
        w: asked.terms.write.unwrap_or(Consistency::Quorum),
        sloppy: done.sloppy,
        asked_under,
        lost: 0,
    })
}

/// Checks the durable data of all disks at the moment of an acknowledgement.
pub(crate) fn check(
    layout: &Layout,
    (keyspace, key): (&KeyspaceName, &Key),
    promise: &Promise,
) -> Result<(), Broken> {
    let (partition, stored) = layout.stored(keyspace, key);
    let kept = if promise.sloppy {
        kept_for(layout, (keyspace, key), &promise.event)
    } else {
        Vec::new()
    };
    let holds = |placement: &Placement, owner: NodeIndex| {
        let at = layout.position_of(placement.node(owner).id);
        kept.contains(&at) || is_on_disk(layout, at, &stored, &promise.event)
    };
    let count = |placement: &Placement, set: OwnerSet<'_>| {
        set.iter().filter(|owner| holds(placement, *owner)).count()
    };
    let needed = |set: OwnerSet<'_>| {
        let w = promise.w.resolve(set.len());
        w.unwrap_or(set.len()).saturating_sub(promise.lost)
    };
    let placements = layout.issued_since(promise.asked_under);
    let is_kept = placements.iter().any(|placement| {
        let mut sets = placement.write_sets(partition).iter();
        sets.all(|set| count(placement, set) >= needed(set))
    });
    if is_kept {
        return Ok(());
    }
    let found: Vec<_> = placements
        .iter()
        .map(|placement| {
            let sets = placement.write_sets(partition).iter();
            let counts: Vec<_> = sets.map(|set| count(placement, set)).collect();
            format!("{:?} at epoch {}", counts, placement.epoch())
        })
        .collect();
    let what = format!(
        "{keyspace}/{key}: a write acknowledged with W = {:?} is on so many owners' disks: {}",
        promise.w,
        found.join(", ")
    );
    Err(Broken::new("I8 acknowledged is on disk", what).of_key(keyspace, key))
}

/// All acknowledged writes, by key.
#[derive(Debug, Default)]
pub(crate) struct Acknowledged(BTreeMap<(KeyspaceName, Key), Events>);

/// Events of a key's acknowledged writes. Sloppy ones are separate, because nodes that hold them for owners may be the
/// only ones that have them.
#[derive(Debug, Default)]
struct Events {
    strict: VersionVector,
    sloppy: VersionVector,
}

impl Acknowledged {
    /// Adds an acknowledged write.
    pub(crate) fn add(
        &mut self,
        (keyspace, key): (&KeyspaceName, &Key),
        event: &VersionVector,
        sloppy: bool,
    ) {
        let events = self.0.entry((keyspace.clone(), key.clone())).or_default();
        let known = if sloppy {
            &mut events.sloppy
        } else {
            &mut events.strict
        };
        known.join(event);
    }

    /// Checks that all acknowledged writes exist. Must be called when all nodes have just crashed.
    pub(crate) fn check(&self, layout: &Layout, invariants: &Invariants) -> Result<(), Broken> {
        for ((keyspace, key), Events { strict, sloppy }) in &self.0 {
            let (_, stored) = layout.stored(keyspace, key);
            let kept = |events: &VersionVector| {
                let dots = events.iter().map(|(actor, counter)| actor.dot(counter));
                let mut kept = VersionVector::new();
                dots.filter(|dot| !invariants.may_be_forgotten(&stored, *dot))
                    .for_each(|dot| kept.insert(dot));
                kept
            };
            is_left(layout, (keyspace, key), &kept(strict), false)?;
            is_left(layout, (keyspace, key), &kept(sloppy), true)?;
        }
        Ok(())
    }
}

fn is_left(
    layout: &Layout,
    (keyspace, key): (&KeyspaceName, &Key),
    events: &VersionVector,
    sloppy: bool,
) -> Result<(), Broken> {
    for (actor, counter) in events.iter() {
        let mut event = VersionVector::new();
        event.insert(actor.dot(counter));
        let (owners, stored) = layout.locate(keyspace, key);
        let mut on_disks = owners
            .iter()
            .map(|owner| is_on_disk(layout, *owner, &stored, &event));
        let is_kept = || sloppy && !kept_for(layout, (keyspace, key), &event).is_empty();
        if !on_disks.any(|is_there| is_there) && !is_kept() {
            let what = format!(
                "{keyspace}/{key}: after a crash of all, no owner's disk knows {}",
                actor.dot(counter)
            );
            let broken = Broken::new("I21 a crash of all loses nothing", what);
            return Err(broken.of_key(keyspace, key));
        }
    }
    Ok(())
}

/// Returns the positions of the owners for which other nodes hold the event as a hint.
fn kept_for(
    layout: &Layout,
    (keyspace, key): (&KeyspaceName, &Key),
    event: &VersionVector,
) -> Vec<usize> {
    let hints = layout.durable_hints(keyspace, key).into_iter();
    let known = hints.filter(|(_, state)| state.clock().descends(event));
    known.map(|(owner, _)| owner).collect()
}

/// Returns whether the event is durable on the disk of the node at this position.
pub(super) fn is_on_disk(layout: &Layout, at: usize, stored: &[u8], event: &VersionVector) -> bool {
    is_in(&layout.disks()[at].durable_state(stored), stored, event)
}

/// Returns whether the event is in what a disk has durably of a key.
pub(super) fn is_in(
    durable: &Result<Option<Arc<KeyState>>, String>,
    stored: &[u8],
    event: &VersionVector,
) -> bool {
    match durable {
        Ok(state) => state.as_ref().is_some_and(|it| knows(stored, it, event)),
        Err(_) => true, // it was there before the record was damaged, or nobody can tell
    }
}

//! Keeps the keys of older disks whose deletion is forgotten out of a vnode that is filled from all that is left.
//!
//! Invariant: of a copy that has missed a removal of tombstones, a record from before the horizon counts only if the
//! owner with the latest horizon has it, too. This vnode's own records are purged page by page, beside that owner's
//! states, so nothing goes that the owner could not give again. Later records can't be deleted ones, and all stay.

use std::collections::BTreeMap;

use annulus_causality::{HlcStamp, KeyState};
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{
    Horizons, Origin, Rebuilding, Reclaim, ReclaimStep, ReplicaError, StatesPage, StoredState,
};
use annulus_ring::NodeId;
use bytes::Bytes;

use super::CopyFetcher;
use super::fetch::PAGE_TIMEOUT;
use crate::overload::Throttle;

/// Bytes of own records that are read at a time.
const OWN_PAGE_BYTES: usize = 1 << 20;

impl<T: Throttle> CopyFetcher<'_, T> {
    /// Applies the horizons to a page that begins after a stored key, and to this vnode's records in its range.
    pub(super) async fn apply_horizons(
        &self,
        (from, after): (NodeId, Bytes),
        page: &mut StatesPage,
        rebuilding: &mut Rebuilding,
    ) -> Result<(), ReplicaError> {
        rebuilding.hear_horizons(from, &page.horizons);
        if mistake::is_made(Mistake::DiskBehindHorizon) {
            return Ok(());
        }
        let own = self.parts.replica.horizons_so_far(self.copy.partition)?;
        let (mut latest, mut ahead) = (own.clone(), Horizons::new());
        for (keyspace, (told_ms, source)) in &rebuilding.horizons {
            if own.get(keyspace) < Some(told_ms) {
                latest.insert(keyspace.clone(), *told_ms);
                if *source == from && page.horizons.get(keyspace) == Some(told_ms) {
                    ahead.insert(keyspace.clone(), *told_ms);
                }
            }
        }
        if !page.serving {
            latest.retain(|keyspace, latest_ms| page.horizons.get(keyspace) < Some(latest_ms));
            page.states.retain(|it| behind(it, &latest).is_none());
        }
        if rebuilding.origin == Origin::Older && !ahead.is_empty() {
            self.purge(after, page, &ahead).await?;
        }
        Ok(())
    }

    /// Removes the own records in a page's range that lie behind these horizons, and that its states don't cover.
    async fn purge(
        &self,
        mut after: Bytes,
        page: &StatesPage,
        horizons: &Horizons,
    ) -> Result<(), ReplicaError> {
        let replica = &self.parts.replica;
        let theirs = page.states.iter();
        let theirs = theirs.map(|it| ((&it.keyspace, &it.key, &it.member), &it.state));
        let theirs: BTreeMap<_, _> = theirs.collect();
        loop {
            let own = replica.states_so_far(self.copy.partition, after, OWN_PAGE_BYTES);
            let mut own = own.await?;
            own.retain(|(place, _)| page.last.as_ref().is_none_or(|last| place <= last));
            let mut steps = Vec::new();
            for (_, stored) in &own {
                let (Some(state), Ok(address)) = (behind(stored, horizons), self.address(stored))
                else {
                    continue;
                };
                let known = theirs.get(&(&stored.keyspace, &stored.key, &stored.member));
                let known = known.and_then(|known| KeyState::decode(known).ok());
                let is_unproven = page.unproven.contains(address.leaf().number());
                if !is_unproven && !known.is_some_and(|known| state.dominated_by(&known)) {
                    let digest = state.record_digest();
                    steps.push(Reclaim {
                        address,
                        through: None,
                        step: ReclaimStep::Purge { digest },
                        deadline: self.parts.clock.now() + PAGE_TIMEOUT,
                        fence: self.copy.placement.epoch(),
                    });
                }
            }
            replica.reclaim_all(steps).await?;
            match own.pop() {
                Some((last, _)) => after = last,
                None => return Ok(()),
            }
        }
    }
}

/// Returns a record's state if all its writes are from before the horizon of its keyspace.
fn behind(stored: &StoredState, horizons: &Horizons) -> Option<KeyState> {
    let horizon_ms = horizons.get(stored.keyspace.as_str())?;
    let state = KeyState::decode(&stored.state).ok()?;
    (state.max_stamp().map(HlcStamp::ms)? <= *horizon_ms).then_some(state)
}

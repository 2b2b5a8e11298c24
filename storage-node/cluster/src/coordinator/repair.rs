//! Read repair: writes what a read has found to owners that lack it.
//!
//! Repair never mints a dot. Its writes carry the read's deadline and epoch, and are merged like every replica write.

use std::sync::Arc;

use annulus_causality::KeyState;
use annulus_proto::model::{ErrorCode, Outcome, RequestError};
use annulus_proto::peer::v1::MergeReason;
use annulus_replica::mistake::{self, Mistake};
use annulus_ring::{NodeIndex, OwnerSet};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::mpsc;
use tokio::time::timeout_at;

use super::get::{LONGEST_PATIENCE, Read};
use super::metrics::{RepairKind, RepairLabels};
use super::owners::{SharedState, too_few};
use super::quorum::Tally;
use super::read_plan::Finding;
use super::read_repair::{Repair, Staleness, decide};
use super::{Coordinator, RoundError};
use crate::peer::Quorum;

impl Coordinator {
    /// Returns whether the read met a deleted key that is just being reaped: some owners hold a tombstone that is old
    /// enough to be removed, others have no record any more.
    ///
    /// If the tombstone were copied back, it would have to be removed again, and for ever if the key is read often.
    /// So the key is not repaired, but only if every owner answers and none holds anything older that the tombstone
    /// must cover. Tombstones that are kept for other sites are not being removed.
    pub(super) async fn is_being_reaped(
        &self,
        candidates: &[NodeIndex],
        read: &Read<'_>,
        finding: &Finding,
    ) -> bool {
        let placement = read.placement;
        let obstacle = self.0.site_notes.obstacle(read.address.keyspace());
        if obstacle.is_some() {
            return false;
        }
        if candidates.len() < placement.owners(read.address.partition()).len() {
            return false; // who is left out may hold what the tombstone has to cover
        }
        let rule = self.0.replica.tombstone_rule();
        let merged = finding.merged.as_ref();
        let Some(merged) = merged.filter(|found| rule.is_due(found, self.0.clock.wall_ms())) else {
            return false;
        };
        let others = (0..candidates.len()).filter(|place| !finding.holders.contains(place));
        // Silence means that the key is repaired, which needs time, too.
        let until = self.after_a_quarter(read.deadline);
        let copies = others.map(|place| {
            let (owner, address) = (candidates[place], &read.address);
            self.read_state(placement, owner, address, until)
        });
        let copies = join_all(copies).await;
        let is_harmless = |copy: &Result<Option<KeyState>, RoundError>| match copy {
            Ok(copy) => copy.as_ref().is_none_or(|copy| merged.dominated_by(copy)),
            Err(_) => false,
        };
        let leaves = copies.iter().all(is_harmless);
        if leaves {
            self.0.metrics.repairs_left_to_reaping.inc();
        }
        leaves
    }

    /// Repairs stale owners, and waits for as many of them as the answer needs.
    pub(super) async fn mend(
        &self,
        candidates: &[NodeIndex],
        read: &Read<'_>,
        finding: &Finding,
    ) -> Result<(), RoundError> {
        let placement = read.placement;
        // Quorums are those of all owners, also if some are down and thus no candidates.
        let owners = placement.owners(read.address.partition()).len();
        let level = read.address.keyspace().write;
        let write = level.resolve(owners).unwrap_or(owners);
        let Some(merged) = finding.merged.clone() else {
            return Ok(()); // nobody has a record: nobody lacks one
        };
        let sets = placement.write_sets(read.address.partition());
        let contacted = finding.holders.len() + finding.stale.len();
        // A set with one more owner needs no more holders: each of its majorities includes one of them.
        let grows = sets.iter().any(|set| set.len() > owners);
        let quorum = Quorum {
            count: write.min(contacted),
            is_majority: level.is_majority() && contacted >= write && !grows,
            is_all: false,
        };
        let mut tally = Tally::of(sets.iter().map(OwnerSet::iter), quorum);
        for place in &finding.holders {
            tally.ack(candidates[*place]);
        }
        let spread = Staleness {
            stale: finding.stale.len(),
            missing: tally.missing(),
        };
        let repair = decide(spread, read.needed.count, owners / 2 + 1);
        if mistake::is_made(Mistake::RepairMints) && !finding.stale.is_empty() {
            self.mint_repair(read, &merged).await;
        }
        let (tally, kind) = match repair {
            Repair::None => return Ok(()),
            Repair::Background => (None, RepairKind::background),
            Repair::Blocking => (Some(tally), RepairKind::blocking),
        };
        self.0
            .metrics
            .read_repairs
            .get_or_create(&RepairLabels { kind })
            .inc();
        let state = SharedState::of(Arc::new(merged));
        // Owners that the read did not ask are used only if a stale one fails or is slow.
        let stale = finding.stale.iter().map(|place| candidates[*place]);
        let spare = (0..candidates.len())
            .filter(|place| !finding.holders.contains(place) && !finding.stale.contains(place))
            .map(|place| candidates[place])
            .collect();
        // During a move, owners that take writes but are not read are repaired as well: otherwise one set of owners
        // would lack the state.
        let readers = placement.readers(read.address.partition());
        let beside = sets.targets().filter(|node| !readers.contains(node));
        let targets = stale.chain(beside).collect();
        self.merge_until(read, state, (targets, spare), tally).await
    }

    /// Merges a state into all `targets`. With a tally, waits until that is reached, and uses a spare owner for each
    /// one that fails or is slow; without a tally, does not wait.
    async fn merge_until(
        &self,
        read: &Read<'_>,
        state: SharedState,
        (targets, mut spare): (Vec<NodeIndex>, Vec<NodeIndex>),
        tally: Option<Tally>,
    ) -> Result<(), RoundError> {
        let mut waiting = targets.len();
        let (sender, mut results) = mpsc::channel((waiting + spare.len()).max(1));
        self.merge_in_background(read, state.clone(), targets, sender.clone());
        let Some(mut tally) = tally else {
            return Ok(());
        };
        let mut last = None;
        while tally.missing() > 0 {
            let until = read.deadline.min(self.0.clock.now() + LONGEST_PATIENCE);
            if waiting > 0
                && let Ok(Some((owner, result))) = timeout_at(until, results.recv()).await
            {
                waiting -= 1;
                match result {
                    Ok(()) => {
                        tally.ack(owner);
                    }
                    Err(RoundError::Stale(epoch)) => return Err(RoundError::Stale(epoch)),
                    Err(RoundError::Failed(error)) => last = Some(error),
                }
            } else if waiting > 0 && until == read.deadline {
                return Err(late(read));
            } else if let Some(next) = spare.pop() {
                waiting += 1;
                let (state, sender) = (state.clone(), sender.clone());
                self.merge_in_background(read, state, vec![next], sender);
            } else if waiting == 0 {
                let what = "hold what the read repairs";
                let (held, needed) = tally.progress();
                return Err(too_few(what, held, needed, last.as_ref(), Outcome::Rejected).into());
            }
        }
        Ok(())
    }

    /// Merges a state into the targets in a background task, which goes on even if nobody waits for the results.
    fn merge_in_background(
        &self,
        read: &Read<'_>,
        state: SharedState,
        targets: Vec<NodeIndex>,
        sender: mpsc::Sender<(NodeIndex, Result<(), RoundError>)>,
    ) {
        let (coordinator, placement) = (self.clone(), read.placement.clone());
        let (address, deadline) = (read.address.clone(), read.deadline);
        self.0.tasks.spawn(async move {
            let mut merges: FuturesUnordered<_> = targets
                .into_iter()
                .map(async |owner| {
                    let (coordinator, reason) = (&coordinator, MergeReason::ReadRepair);
                    let mut merged = coordinator
                        .merge_into(&placement, owner, &address, &state, reason, deadline)
                        .await;
                    if merged.is_ok()
                        && !sender.is_closed()
                        && coordinator.is_self(&placement, owner)
                    {
                        merged = coordinator
                            .witness_own_copy(&placement, &address, deadline)
                            .await;
                    }
                    (owner, merged)
                })
                .collect();
            while let Some(result) = merges.next().await {
                let _ = sender.try_send(result); // there is room for all; nobody may be waiting
            }
        });
    }
}

fn late(read: &Read<'_>) -> RoundError {
    let message = format!(
        "the read of {} found a write on too few replicas, and could not repair it in time",
        read.address.key()
    );
    RequestError::rejected(ErrorCode::Timeout, message).into()
}

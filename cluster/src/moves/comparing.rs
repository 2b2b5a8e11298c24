//! Comparisons for a move: of a joining replica with its sources, and of a leaving one with those that stay.

use annulus_replica::mistake::{self, Mistake};
use annulus_ring::{NodeId, Stage};

use super::driver::{Inner, Job, Moves};
use super::duty::Sources;
use super::findings::Findings;
use super::{Direction, Obstacle};
use crate::antientropy::exchange::{Outcome, RoundLimit};
use crate::antientropy::{AntiEntropyMetrics, Comparison, Purpose};
use crate::site_notes::SiteNotes;

/// Most comparisons of one pair in one attempt, as long as each finds differences.
const ROUNDS: usize = 8;

impl Moves {
    /// Compares this node's replica with that of each source until they are equal, and repairs differences.
    pub(super) async fn verify(&self, job: &Job, sources: &Sources) -> Result<(), Obstacle> {
        // At later stages the replica belongs to an owner, and is repaired like any other.
        if job.mv.add.is_some() && job.mv.stage == Stage::Verify {
            self.make_whole(job, sources).await?;
        }
        let is_equal = |outcome: &Outcome| outcome.keys == 0 && outcome.is_complete();
        let mut obstacle = None;
        let known = self.known(job, |found| found.verified.clone());
        for node in sources.nodes.iter().filter(|node| !known.contains(node)) {
            match self
                .compare_until(job, *node, Purpose::Join, is_equal)
                .await
            {
                Ok(()) => self.found(job, |found| {
                    found.verified.insert(*node);
                }),
                Err(error) => obstacle = Some(error),
            }
        }
        obstacle.map_or(Ok(()), Err)
    }

    /// Copies to the new owners whatever they lack of the replica that this node is about to delete.
    pub(super) async fn drain(&self, job: &Job, to: &[NodeId]) -> Result<(), Obstacle> {
        // Writes that were admitted while both the old and the new owners got them may not be in this node's log yet.
        if self.0.parts.placement.acknowledged() < job.mv.since {
            return Err(Obstacle::NotSettled);
        }
        let lacks_nothing = |outcome: &Outcome| outcome.pushes == 0 && outcome.is_complete();
        let mut obstacle = None;
        if mistake::is_made(Mistake::NoDrain) {
            self.found(job, |found| found.drained.extend(to));
        }
        let known = self.known(job, |found| found.drained.clone());
        for node in to.iter().filter(|node| !known.contains(node)) {
            match self
                .compare_until(job, *node, Purpose::Leave, lacks_nothing)
                .await
            {
                Ok(()) => self.found(job, |found| {
                    found.drained.insert(*node);
                }),
                Err(error) => obstacle = Some(error),
            }
        }
        obstacle.map_or(Ok(()), Err)
    }

    /// Returns the progress that all comparisons have made.
    #[cfg(test)]
    pub(crate) fn comparison_progress(&self) -> u64 {
        self.0.metrics.comparison_progress.get()
    }

    fn found(&self, job: &Job, note: impl FnOnce(&mut Findings)) {
        let Inner { parts, table, .. } = &*self.0;
        if let Some(copy) = parts.replica.vnode(job.mv.partition()) {
            table.about(&job.mv, copy.vnode_id, note);
        }
    }

    /// Reads what was found so far about this node's present replica.
    fn known<T: Default>(&self, job: &Job, what: impl FnOnce(&mut Findings) -> T) -> T {
        let Inner { parts, table, .. } = &*self.0;
        let copy = parts.replica.vnode(job.mv.partition());
        copy.map_or_else(T::default, |copy| table.about(&job.mv, copy.vnode_id, what))
    }

    /// Compares with a node until all leaves are as wanted. Leaves that an earlier attempt has found so are left out.
    ///
    /// Differences that nobody repairs, such as the writes that a leaver no longer gets, can be in every leaf. A
    /// comparison then reads the whole partition, and might never end if each failed request made it begin again.
    async fn compare_until(
        &self,
        job: &Job,
        node: NodeId,
        purpose: Purpose,
        wanted: fn(&Outcome) -> bool,
    ) -> Result<(), Obstacle> {
        let Inner { parts, metrics, .. } = &*self.0;
        let (replica, partition) = (&parts.replica, job.mv.partition());
        let vnode = replica.vnode(partition).map(|copy| copy.vnode_id);
        let reach = self.known(job, |found| found.reaches.get(&node).copied());
        let mut reach = reach.unwrap_or_default();
        let peers = parts.peers.in_session(job.mv.id);
        let direction = match purpose {
            Purpose::Leave => Direction::Out,
            Purpose::Join | Purpose::Upkeep { .. } => Direction::In,
        };
        let comparison = Comparison {
            partition,
            peer: node,
            purpose,
            placement: job.placement.clone(),
            replica,
            peers: &peers,
            keyspaces: &parts.keyspaces,
            site_notes: &SiteNotes::default(),
            clock: parts.clock.as_ref(),
            metrics: &AntiEntropyMetrics::default(),
        };
        let rounds = ROUNDS;
        let mut compared = Err(Obstacle::StillDiffers { node, rounds });
        for _ in 0..ROUNDS {
            let pace = self.0.pace.towards(direction);
            let rounds = (RoundLimit::default(), self.0.options.confirm_after);
            let first = reach.next_leaf;
            let note = |leaf: u32, found: Outcome| {
                let progress = reach.advance(leaf, wanted(&found));
                metrics.comparison_progress.inc_by(u64::from(progress));
            };
            compared = match comparison.run(first, note, rounds, &pace).await {
                Ok(outcome) if wanted(&outcome) => Ok(()),
                Ok(_) => continue,
                Err(error) => Err(Obstacle::Comparison { node, error }),
            };
            break;
        }
        if replica.vnode(partition).map(|copy| copy.vnode_id) == vnode {
            self.found(job, |found| {
                found.reaches.insert(node, reach);
            });
        }
        compared
    }
}

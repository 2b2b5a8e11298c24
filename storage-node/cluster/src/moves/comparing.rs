//! Comparisons for a move: of a joining replica with its sources, and of a leaving one with those that stay.
//!
//! A leaf that can't be read, or has a key that is too large to merge, holds up no move. It is unproven in the replica that
//! was to get it. A leaving replica skips it: since DUAL, each acknowledged write is on a quorum of the new owners.

use std::collections::BTreeSet;

use annulus_replica::mistake::{self, Mistake};
use annulus_ring::{NodeId, Stage};
use parking_lot::Mutex;

use super::driver::{Inner, Job, Moves};
use super::duty::Sources;
use super::findings::Findings;
use super::{Direction, Obstacle};
use crate::antientropy::exchange::{Outcome, RoundLimit};
use crate::antientropy::{AntiEntropyMetrics, Comparison, Purpose};

/// Most comparisons of one pair in one attempt, as long as each finds differences.
const ROUNDS: usize = 8;

/// What the comparisons with a node have to achieve.
struct Goal {
    purpose: Purpose,
    direction: Direction,
    is_reached: fn(&Outcome) -> bool,
    /// Where the nodes are noted that have reached it.
    reached_by: fn(&mut Findings) -> &mut BTreeSet<NodeId>,
}

/// The other node's replica equals this one.
const EQUAL: Goal = Goal {
    purpose: Purpose::Join,
    direction: Direction::In,
    is_reached: |outcome| outcome.keys == 0 && outcome.is_complete(),
    reached_by: |found| &mut found.verified,
};

/// The other node lacks nothing of this replica.
const DRAINED: Goal = Goal {
    purpose: Purpose::Leave,
    direction: Direction::Out,
    is_reached: |outcome| outcome.pushes == 0 && outcome.is_complete(),
    reached_by: |found| &mut found.drained,
};

impl Moves {
    /// Compares this node's replica with that of each source until they are equal, and repairs differences.
    pub(super) async fn verify(&self, job: &Job, sources: &Sources) -> Result<(), Obstacle> {
        // At later stages the replica belongs to an owner, and is repaired like any other.
        if job.mv.add.is_some() && job.mv.stage == Stage::Verify {
            self.make_whole(job, sources).await?;
        }
        self.compare_with_each(job, &sources.nodes, &EQUAL).await
    }

    /// Copies to the new owners whatever they lack of the replica that this node is about to delete.
    pub(super) async fn drain(&self, job: &Job, to: &[NodeId]) -> Result<(), Obstacle> {
        // Writes that were admitted while both the old and the new owners got them may not be in this node's log yet.
        if self.0.parts.placement.acknowledged() < job.mv.since {
            return Err(Obstacle::NotSettled);
        }
        if mistake::is_made(Mistake::NoDrain) {
            self.found(job, |found| found.drained.extend(to));
        }
        self.compare_with_each(job, to, &DRAINED).await
    }

    /// Compares with each node that has not reached the goal yet. If some fail, the others are still tried.
    async fn compare_with_each(
        &self,
        job: &Job,
        nodes: &[NodeId],
        goal: &Goal,
    ) -> Result<(), Obstacle> {
        let mut result = Ok(());
        let known = self.found(job, |found| (goal.reached_by)(found).clone());
        for node in nodes.iter().filter(|node| !known.contains(node)) {
            match self.compare_until(job, *node, goal).await {
                Ok(()) => {
                    self.found(job, |found| (goal.reached_by)(found).insert(*node));
                }
                Err(obstacle) => result = Err(obstacle),
            }
        }
        result
    }

    /// Returns the progress that all comparisons have made.
    #[cfg(test)]
    pub(crate) fn comparison_progress(&self) -> u64 {
        self.0.metrics.comparison_progress.get()
    }

    /// Reads or changes what was found so far about this node's present replica.
    fn found<T: Default>(&self, job: &Job, what: impl FnOnce(&mut Findings) -> T) -> T {
        let Inner { parts, table, .. } = &*self.0;
        let copy = parts.replica.vnode(job.mv.partition());
        copy.map_or_else(T::default, |copy| table.about(&job.mv, copy.vnode_id, what))
    }

    /// Compares with a node until all leaves are as wanted. Leaves that an earlier attempt has found so are left out.
    ///
    /// Differences that nobody repairs, such as the writes that a leaver no longer gets, can be in every leaf. A
    /// comparison then reads the whole partition, and might never end if each failed request made it begin again.
    async fn compare_until(&self, job: &Job, node: NodeId, goal: &Goal) -> Result<(), Obstacle> {
        let Inner { parts, metrics, .. } = &*self.0;
        let (replica, partition) = (&parts.replica, job.mv.partition());
        let copy = replica.vnode(partition).ok_or(Obstacle::NoCopy)?;
        let left_out = Mutex::default();
        let reach = self.found(job, |found| found.reaches.get(&node).copied());
        let mut reach = reach.unwrap_or_default();
        let comparison = Comparison {
            parts,
            partition,
            peer: node,
            purpose: goal.purpose,
            placement: job.placement.clone(),
            peers: &parts.peers.in_session(job.mv.id),
            throttle: &self.0.pace.towards(goal.direction),
            metrics: &AntiEntropyMetrics::default(),
            left_out: Some(&left_out),
        };
        let rounds = ROUNDS;
        let mut compared = Err(Obstacle::StillDiffers { node, rounds });
        for _ in 0..ROUNDS {
            let rounds = (RoundLimit::default(), self.0.options.confirm_after);
            let first = reach.next_leaf;
            let note = |leaf: u32, found: Outcome| {
                let progress = reach.advance(leaf, (goal.is_reached)(&found));
                metrics.comparison_progress.inc_by(u64::from(progress));
            };
            compared = match comparison.run(first, note, rounds).await {
                Ok(outcome) if (goal.is_reached)(&outcome) => Ok(()),
                Ok(_) => continue,
                Err(error) => Err(Obstacle::Comparison { node, error }),
            };
            break;
        }
        if goal.purpose == Purpose::Join {
            let unproven = left_out.lock().clone();
            replica
                .doubt_leaves(partition, copy.incarnation, unproven)
                .await?;
        }
        if replica.vnode(partition).map(|copy| copy.vnode_id) == Some(copy.vnode_id) {
            self.found(job, |found| found.reaches.insert(node, reach));
        }
        compared
    }
}

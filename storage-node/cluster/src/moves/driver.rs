//! Runs the duties of moves, a few at a time. If one meets an obstacle, it is retried later. Also deletes the replicas
//! that this node no longer holds, one at a time, once it is proven that they may go.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use annulus_replica::metrics::gauged;
use annulus_ring::{Move, MoveId, NodeIndex, PartitionId, Placement, RingEpoch};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::duty::{Duty, duty};
use super::findings::MoveProgressTable;
use super::space::Deleted;
use super::{MoveMetrics, MoveOptions, MovePace};
use crate::parts::NodeParts;

/// Most partitions that are compared for moves at a time.
const COMPARISONS: usize = 4;

/// This node's part in moves. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Moves(pub(super) Arc<Inner>);

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) parts: NodeParts,
    pub(super) options: MoveOptions,
    pub(super) pace: MovePace,
    pub(super) metrics: MoveMetrics,
    pub(super) table: MoveProgressTable,
    /// Replicas that are no longer held, but kept because too little proves that they may be deleted.
    pub(super) aside: Mutex<BTreeSet<PartitionId>>,
}

/// Identifies a piece of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum JobId {
    /// A duty of a move, at the stage that it entered at this epoch.
    Duty(MoveId, RingEpoch),
    /// Deleting a replica.
    Erase(PartitionId),
    /// Reclaiming the disk space of deleted replicas.
    GiveSpaceBack,
}

/// Kinds of work, each with its own limit on how many run at a time. Comparisons consist partly of pauses, so they are
/// separate from streams: otherwise they would keep streams from using the whole rate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Slot {
    Streams,
    Comparisons,
    Erasures,
}

/// A piece of work, with what it needs.
#[derive(Debug, Clone)]
enum Work {
    Duty(Job),
    Erase(Arc<Placement>, PartitionId),
    GiveSpaceBack,
}

impl Work {
    fn slot(&self) -> Slot {
        match self {
            Self::Erase(..) | Self::GiveSpaceBack => Slot::Erasures,
            Self::Duty(job) => match job.duty {
                Duty::Fill(_) => Slot::Streams,
                Duty::Verify(_) | Duty::Drain(_) => Slot::Comparisons,
            },
        }
    }
}

/// A duty of a move under one placement.
#[derive(Debug, Clone)]
pub(super) struct Job {
    pub(super) placement: Arc<Placement>,
    pub(super) mv: Move,
    pub(super) duty: Duty,
}

impl Moves {
    /// Creates this node's part in moves, which does nothing until [`Self::run`]. `bytes_per_second` is the rate limit
    /// that it begins with.
    pub fn new(
        parts: &NodeParts,
        options: MoveOptions,
        bytes_per_second: u64,
        metrics: MoveMetrics,
    ) -> Self {
        let (overload, clock) = (parts.overload.clone(), parts.clock.clone());
        Self(Arc::new(Inner {
            pace: MovePace::new(
                bytes_per_second,
                options.streams,
                overload,
                clock,
                metrics.clone(),
            ),
            parts: parts.clone(),
            options,
            metrics,
            table: MoveProgressTable::default(),
            aside: Mutex::default(),
        }))
    }

    /// Returns the rate limit of moves, which applies in each direction.
    pub fn pace(&self) -> &MovePace {
        &self.0.pace
    }

    /// Works on moves until it is dropped, which is safe at any moment.
    pub async fn run(self) {
        let Inner { parts, table, .. } = &*self.0;
        let mut running: FuturesUnordered<BoxFuture<'static, JobId>> = FuturesUnordered::new();
        let mut under_way: BTreeMap<JobId, Slot> = BTreeMap::new();
        let mut resting: BTreeMap<JobId, Instant> = BTreeMap::new();
        let mut deleted = Deleted::new(self.0.options.space_turn, parts.clock.now());
        loop {
            let (seen, losses) = (parts.placement.epoch(), parts.replica.losses());
            if let Some(placement) = parts.placement.current() {
                table.keep(&placement);
                let own = parts.placement.own_index(&placement);
                self.0.metrics.show(&placement, own);
            }
            let jobs = self.jobs();
            resting.retain(|id, _| jobs.contains_key(id));
            let now = parts.clock.now();
            match self.space_waits_until(&mut deleted, now) {
                Some(until) => resting.insert(JobId::GiveSpaceBack, until),
                None => resting.remove(&JobId::GiveSpaceBack),
            };
            for (id, work) in in_turn(jobs, &resting) {
                let rests = resting.get(&id).is_some_and(|until| now < *until);
                let slot = work.slot();
                if !rests && self.has_room_for((id, slot), &under_way) {
                    resting.remove(&id);
                    under_way.insert(id, slot);
                    running.push(Box::pin(self.clone().perform(id, work)));
                }
            }
            // Work whose pause is over waits for a free slot, and the end of other work wakes this loop.
            let ends = resting.values().copied();
            let next = ends.filter(|until| *until > now).min();
            tokio::select! {
                biased;
                Some(id) = running.next(), if !running.is_empty() => {
                    under_way.remove(&id);
                    // Finished work is no longer in the list of jobs, so the pause only affects unfinished work.
                    resting.insert(id, self.retry_at());
                }
                () = parts.placement.epoch_after(seen) => {}
                // A copy that was filled may have to be filled again.
                () = parts.replica.losses_after(losses) => {}
                () = sleep_until(next.unwrap_or(now)), if next.is_some() => {}
            }
        }
    }

    /// Returns until when the space of deleted replicas stays taken; `None`: it may be given back now.
    fn space_waits_until(&self, deleted: &mut Deleted, now: Instant) -> Option<Instant> {
        let replica = &self.0.parts.replica;
        // A node that has left the ring gets no later placement, and no client waits for it.
        let (has_moves, own) = match self.here() {
            Some((placement, own)) => (!placement.moves().is_empty(), own),
            None => (false, NodeIndex(0)),
        };
        deleted.note(replica.taking_space(), has_moves, now);
        deleted.waits_until(own, replica.room(), now)
    }

    /// Returns when work that has failed just now is due again.
    pub(super) fn retry_at(&self) -> Instant {
        self.0.parts.clock.now() + self.0.options.retry
    }

    /// Returns whether a job may start: its slot has room, and no other job for the same partition is running.
    fn has_room_for(&self, (id, slot): (JobId, Slot), under_way: &BTreeMap<JobId, Slot>) -> bool {
        let limit = match slot {
            Slot::Streams => self.0.options.streams,
            Slot::Comparisons => COMPARISONS,
            Slot::Erasures => 1,
        };
        let partition = partition_of(id);
        let same_partition =
            |other: &JobId| partition.is_some() && partition_of(*other) == partition;
        let alike = under_way.values().filter(|other| **other == slot);
        alike.count() < limit && !under_way.keys().any(same_partition)
    }

    /// Returns the placement in use, and this node's index in it; `None`: this node is no member, so it has no duties.
    pub(super) fn here(&self) -> Option<(Arc<Placement>, NodeIndex)> {
        let store = &self.0.parts.placement;
        let placement = store.current()?;
        let own = store.own_index(&placement)?;
        Some((placement, own))
    }

    /// Returns all work that is left to do.
    fn jobs(&self) -> BTreeMap<JobId, Work> {
        let store = &self.0.parts.placement;
        let Some(placement) = store.current() else {
            return BTreeMap::new(); // what is held is not known yet
        };
        let own = store.own_index(&placement);
        // While a placement is installed, replicas that it takes away are released before it is in use. The one before
        // says that this node has them, and its owners' answers would be no proof that the new ones have the data.
        let is_own = |at: &PartitionId| own.is_some_and(|own| placement.is_owner(*at, own));
        // A node that is no longer a member has to delete its replicas too.
        let released = self.0.parts.replica.released().into_iter();
        let released = released.filter(|at| !is_own(at));
        let mut jobs: BTreeMap<_, _> = released
            .map(|at| (JobId::Erase(at), Work::Erase(placement.clone(), at)))
            .collect();
        self.0.metrics.aside.set(gauged(jobs.len()));
        if self.0.parts.replica.taking_space() > 0 {
            jobs.insert(JobId::GiveSpaceBack, Work::GiveSpaceBack);
        }
        let Some(own) = own else {
            return jobs;
        };
        for mv in placement.moves() {
            let Some(duty) = duty(&placement, own, mv) else {
                continue;
            };
            let job = Job {
                placement: placement.clone(),
                mv: *mv,
                duty,
            };
            if !self.is_done(&job) {
                jobs.insert(JobId::Duty(mv.id, mv.since), Work::Duty(job));
            }
        }
        jobs
    }

    fn is_done(&self, job: &Job) -> bool {
        let Inner { parts, table, .. } = &*self.0;
        let Some(copy) = parts.replica.vnode(job.mv.partition()) else {
            return false;
        };
        table.about(&job.mv, copy.vnode_id, |found| match &job.duty {
            Duty::Fill(sources) => copy.rebuilding.is_none_or(|rebuilding| {
                sources.nodes.iter().all(|node| rebuilding.is_read(*node))
            }),
            Duty::Verify(sources) => {
                copy.is_serving && sources.nodes.iter().all(|it| found.verified.contains(it))
            }
            Duty::Drain(to) => to.iter().all(|node| found.drained.contains(node)),
        })
    }

    async fn perform(self, id: JobId, work: Work) -> JobId {
        let metrics = &self.0.metrics;
        match work {
            Work::Duty(job) => {
                let id = job.mv.id;
                let done = match &job.duty {
                    Duty::Fill(sources) => self.fill(&job, sources).await,
                    Duty::Verify(sources) => self.verify(&job, sources).await,
                    Duty::Drain(to) => self.drain(&job, to).await,
                };
                let obstacle = done.err();
                if let Some(obstacle) = &obstacle {
                    metrics.obstacles.inc();
                    tracing::debug!(%id, stage = %job.mv.stage, %obstacle, "a move waits");
                }
                let obstacle = obstacle.map(|it| with_names(&it.to_string(), &job.placement));
                self.0.table.attempted(&job.mv, obstacle, self.retry_at());
            }
            Work::Erase(placement, partition) => self.try_to_end(&placement, partition).await,
            Work::GiveSpaceBack => self.0.parts.replica.give_space_back().await,
        }
        id
    }
}

/// Replaces the ids of nodes by their names, which people know.
fn with_names(text: &str, placement: &Placement) -> String {
    let nodes = placement.nodes().iter();
    nodes.fold(text.to_owned(), |text, node| {
        text.replace(&format!("node {}", node.id), &node.name)
    })
}

fn partition_of(id: JobId) -> Option<PartitionId> {
    match id {
        JobId::Duty(id, _) => Some(id.partition),
        JobId::Erase(partition) => Some(partition),
        JobId::GiveSpaceBack => None,
    }
}

/// Orders work by who has waited longest, so that jobs which fail again and again don't keep all slots to themselves.
fn in_turn(jobs: BTreeMap<JobId, Work>, resting: &BTreeMap<JobId, Instant>) -> Vec<(JobId, Work)> {
    let mut jobs = Vec::from_iter(jobs);
    jobs.sort_by_key(|(id, _)| resting.get(id));
    jobs
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use annulus_replica::clock::{Clock as _, SystemClock};

    use super::*;
    use crate::placement::examples::document_of;

    #[test]
    fn work_that_has_failed_goes_after_what_was_never_tried() {
        let placement: Placement = document_of(3, 1).try_into().unwrap();
        let ids = placement.partitions().ids().take(3).map(JobId::Erase);
        let ids: Vec<_> = ids.collect();
        let jobs = ids.iter().map(|id| (*id, Work::GiveSpaceBack)).collect();
        let now = SystemClock.now();
        let resting = BTreeMap::from([(ids[0], now + Duration::from_secs(1)), (ids[1], now)]);
        let order = in_turn(jobs, &resting).into_iter().map(|(id, _)| id);
        assert!(order.eq(ids.into_iter().rev()));
    }

    #[test]
    fn an_obstacle_names_nodes_as_people_do() {
        let placement: annulus_ring::Placement = document_of(3, 1).try_into().unwrap();
        let node = &placement.nodes()[1];
        let text = format!("node {}: no answer", node.id);
        assert_eq!(
            with_names(&text, &placement),
            format!("{}: no answer", node.name)
        );
    }
}

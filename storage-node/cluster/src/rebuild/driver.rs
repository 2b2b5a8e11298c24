//! Rebuilds this node's vnodes one at a time, so that one rate limit covers everything that is copied from other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::ErrorCode;
use annulus_replica::metrics::gauged;
use annulus_replica::replica::{
    Origin, Rebuilding, ReplicaError, StatesPage, UnsoundVnode, owners_needed,
};
use annulus_ring::{NodeId, PartitionId, Placement, Stage};
use tokio::time::{Instant, sleep};

use super::{CopyFetcher, CopyId, Fetched, RebuildMetrics, RebuildOptions};
use crate::overload::{BackgroundClass, Pacer};
use crate::parts::NodeParts;
use crate::peer::PeerFailure;

/// Most vnodes of a lost disk that are without their data at a time. The others serve their undamaged data meanwhile.
const MOST_GIVEN_UP: usize = 16;

/// Time for which an older vnode waits for an owner that it has read, in longest requests. That owner may be gone for good.
const PATIENCE: u32 = 30;

/// A time for each of some vnodes, by partition and incarnation.
type Times = BTreeMap<(PartitionId, u64), Instant>;

/// Rebuilds this node's vnodes.
#[derive(Debug)]
pub struct Rebuilder {
    parts: NodeParts,
    options: RebuildOptions,
    metrics: RebuildMetrics,
    pace: Pacer,
    /// For each vnode that lacks data which it has lost, when this run first noticed the loss.
    lost_at: Times,
    /// For each older vnode that has read all others, since when it waits for them to answer together.
    waits_since: Times,
    /// Vnodes that gave up damaged data in this run and are not complete yet. Those that gave it up in an earlier run
    /// are not included, since they are no sign of new damage.
    given_up: BTreeSet<PartitionId>,
    /// For each vnode that is held up by a state that it can't take, the reason that was logged last.
    held_up: BTreeMap<PartitionId, String>,
    /// Whether the disk counts as lost. This lasts until all vnodes are complete.
    distrusts_disk: bool,
}

/// A vnode that is being rebuilt, under one placement.
struct Job {
    copy: CopyId,
    /// The partition's other owners.
    others: Vec<NodeId>,
    /// Another node that is no owner any more, but has yet to hand over what only it has.
    leaver: Option<NodeId>,
}

impl Rebuilder {
    /// Creates a rebuilder.
    pub fn new(parts: &NodeParts, options: RebuildOptions, metrics: RebuildMetrics) -> Self {
        let rate = options.bytes_per_second;
        Self {
            pace: parts.pacer(BackgroundClass::Stream, rate, Duration::ZERO),
            lost_at: BTreeMap::new(),
            waits_since: BTreeMap::new(),
            given_up: BTreeSet::new(),
            held_up: BTreeMap::new(),
            distrusts_disk: false,
            parts: parts.clone(),
            options,
            metrics,
        }
    }

    /// Works until it is dropped, which is safe at any moment, since all progress is on disk.
    pub async fn run(mut self) {
        loop {
            let (seen, losses) = (self.parts.placement.epoch(), self.parts.replica.losses());
            let left = self.mend_all().await;
            let retry = self.retry();
            tokio::select! {
                biased;
                () = self.parts.replica.losses_after(losses) => {}
                () = self.parts.placement.epoch_after(seen) => {}
                () = sleep(retry), if left => {}
            }
        }
    }

    /// Makes one attempt for each vnode that is damaged or incomplete. Returns whether another attempt could achieve
    /// more.
    async fn mend_all(&mut self) -> bool {
        let mut unsound = self.note_unsound();
        let Some(placement) = self.parts.placement.current() else {
            return false; // its coming wakes us up
        };
        if self.loses_disk(&placement, &unsound) {
            self.parts.replica.distrust_disk();
            unsound = self.note_unsound();
        }
        self.held_up
            .retain(|partition, _| unsound.iter().any(|it| it.partition == *partition));
        // A vnode that leaves this node and comes back counts its incarnations anew, and must not find the old times.
        let incarnations = unsound.iter().map(|it| (it.partition, it.incarnation));
        let incarnations: BTreeSet<_> = incarnations.collect();
        self.lost_at.retain(|it, _| incarnations.contains(it));
        self.waits_since.retain(|it, _| incarnations.contains(it));
        let mut left = false;
        for vnode in unsound {
            left |= !self.mend(&placement, vnode).await;
        }
        self.note_unsound();
        left
    }

    /// Returns the vnodes that are damaged or incomplete, and shows their number in the metrics.
    fn note_unsound(&self) -> Vec<UnsoundVnode> {
        let unsound = self.parts.replica.unsound();
        self.metrics.unsound.set(gauged(unsound.len()));
        unsound
    }

    /// Returns whether enough vnodes are damaged that the disk counts as lost from now on. Vnodes without enough other
    /// owners are not counted, since they can't give up their data.
    fn loses_disk(&mut self, placement: &Arc<Placement>, unsound: &[UnsoundVnode]) -> bool {
        self.distrusts_disk &= !unsound.is_empty();
        let is_unsound =
            |given_up: &PartitionId| unsound.iter().any(|it| it.partition == *given_up);
        self.given_up.retain(is_unsound);
        let met_damage =
            |vnode: &&UnsoundVnode| vnode.is_damaged || self.given_up.contains(&vnode.partition);
        let is_held_elsewhere = |vnode: &&UnsoundVnode| {
            let others = self.job(placement, vnode).map_or(0, |job| job.others.len());
            others >= owners_needed(others)
        };
        let damaged = unsound.iter().filter(met_damage).filter(is_held_elsewhere);
        let damaged = damaged.count();
        if self.distrusts_disk || damaged <= self.options.most_damaged {
            return false;
        }
        tracing::error!(
            damaged,
            "the disk counts as lost: all of its vnodes are rebuilt"
        );
        self.metrics.disks_lost.inc();
        self.distrusts_disk = true;
        true
    }

    /// Makes one attempt to rebuild a vnode. Returns whether nothing is left to do for it.
    async fn mend(&mut self, placement: &Arc<Placement>, vnode: UnsoundVnode) -> bool {
        let Some(job) = self.job(placement, &vnode) else {
            return true;
        };
        let mended = match vnode.rebuilding {
            // This also applies while the vnode is being filled, since what it has copied so far is damaged too.
            _ if vnode.is_damaged => self.give_up(&job).await,
            None => Ok(true),
            Some(rebuilding) if rebuilding.origin == Origin::Older => {
                self.renew(&job, rebuilding).await
            }
            Some(rebuilding) if self.is_quiet(&job, rebuilding.origin) => {
                self.fill(&job, rebuilding).await
            }
            Some(_) => Ok(false),
        };
        mended.unwrap_or_else(|error| {
            self.log_failure(job.copy.partition, &error);
            false
        })
    }

    /// Logs why an attempt failed. A state that can't be taken needs a person, so it is a warning, once for each reason.
    fn log_failure(&mut self, partition: PartitionId, error: &ReplicaError) {
        if let ReplicaError::NotTaken { detail, .. } = error
            && self.held_up.insert(partition, detail.clone()).as_ref() != Some(detail)
        {
            tracing::warn!(%partition, %error, "vnode can't be filled");
        } else {
            tracing::debug!(%partition, %error, "vnode not repaired");
        }
    }

    /// Returns the job of rebuilding a vnode; `None`: it is not for this node to do. Owners rebuild their replicas, and
    /// so does a node that is leaving the partition, until the others have everything that it had.
    fn job(&self, placement: &Arc<Placement>, vnode: &UnsoundVnode) -> Option<Job> {
        let own = self.parts.placement.own_index(placement)?;
        let owners = placement.owners(vnode.partition);
        let mv = placement.move_of(vnode.partition);
        let leaves = mv.is_some_and(|mv| mv.remove == Some(own));
        if !leaves && !owners.contains(&own) {
            return None;
        }
        let others = owners.iter().filter(|owner| **owner != own);
        let hands_over = mv
            .filter(|mv| !leaves && !mv.lost && matches!(mv.stage, Stage::ReadNew | Stage::Commit));
        Some(Job {
            leaver: hands_over
                .and_then(|mv| mv.remove)
                .map(|it| placement.node(it).id),
            copy: CopyId {
                placement: placement.clone(),
                partition: vnode.partition,
                incarnation: vnode.incarnation,
            },
            others: others.map(|owner| placement.node(*owner).id).collect(),
        })
    }

    /// Makes a damaged vnode give up its data, if enough other owners serve theirs. A later attempt fills it again.
    async fn give_up(&mut self, job: &Job) -> Result<bool, ReplicaError> {
        let needed = owners_needed(job.others.len());
        if job.others.len() < needed {
            return Ok(true); // there is nobody to take the data from: all but the damaged keys stays
        }
        let has_room = self.parts.replica.has_room_for_background();
        let is_turn = !self.distrusts_disk || self.given_up.len() < MOST_GIVEN_UP;
        if !has_room || !is_turn {
            return Ok(false); // it could not be filled now, and most of it is good
        }
        let replica = &self.parts.replica;
        if serving(&self.ask_others(job).await) < needed {
            return Ok(false);
        }
        let partition = job.copy.partition;
        replica.set_suspended(partition, true);
        // The other owners are asked again: one that tries the same at this moment has stopped serving, or sees that
        // this one has.
        if serving(&self.ask_others(job).await) < needed {
            replica.set_suspended(partition, false);
            return Ok(false);
        }
        let given_up = replica.give_up(partition, job.copy.incarnation).await;
        if given_up.is_err() {
            replica.set_suspended(partition, false);
        }
        given_up?;
        self.given_up.insert(partition);
        self.metrics.given_up.inc();
        Ok(false)
    }

    /// Handles a vnode whose data is older than it once was. If enough other owners serve, it gives up its data, so
    /// that values whose tombstones were removed since can't come back. Otherwise all replicas together are the best
    /// that there is, and it is filled from the others.
    ///
    /// If its disk had nothing of the partition, and no other owner has anything either, it goes on as a new one: it
    /// begins empty, so that the earlier owners keep their copies.
    async fn renew(&mut self, job: &Job, rebuilding: Rebuilding) -> Result<bool, ReplicaError> {
        let needed = owners_needed(job.others.len());
        let others = self.ask_others(job).await;
        if rebuilding.is_blank && others.iter().all(|other| other.began_empty) {
            if self.is_quiet(job, rebuilding.origin) && others.len() == job.others.len() {
                let (replica, copy) = (&self.parts.replica, &job.copy);
                let new = Rebuilding::begin(Origin::New, rebuilding.since_ms);
                replica.fill(copy.partition, copy.incarnation, new).await?;
            }
            return Ok(false);
        }
        // This vnode does not serve, so if two are outdated, neither relies on the other. Nor is there a reason to wait
        // for room on the disk: giving up the data makes room, and nobody misses it meanwhile.
        if serving(&others) >= needed {
            let (partition, incarnation) = (job.copy.partition, job.copy.incarnation);
            let given_up = self.parts.replica.give_up(partition, incarnation).await;
            return given_up.map(|()| false);
        }
        if self.is_quiet(job, rebuilding.origin) {
            return self.fill(job, rebuilding).await;
        }
        Ok(false)
    }

    /// Returns what the other owners say about their vnodes, without those that refuse or are silent.
    async fn ask_others(&self, job: &Job) -> Vec<StatesPage> {
        let (fetcher, mut answers) = (self.fetcher(job), Vec::new());
        for other in &job.others {
            answers.extend(fetcher.ask_about(*other).await);
        }
        answers
    }

    /// Returns whether enough other owners served while they were read, and don't deny it now. One that was only away
    /// for a moment is no reason to keep old data.
    async fn others_suffice(&self, job: &Job, rebuilding: &Rebuilding) -> bool {
        let (fetcher, mut sound) = (self.fetcher(job), 0);
        for other in job.others.iter().filter(|it| rebuilding.is_proven(**it)) {
            sound += usize::from(match fetcher.ask_about(*other).await {
                Ok(who) => who.serving,
                // An owner that has lost its data since needs this vnode to serve.
                Err(PeerFailure::Refused(error)) => error.code != ErrorCode::Unavailable,
                Err(_) => true,
            });
        }
        sound >= owners_needed(job.others.len())
    }

    /// Returns whether an older vnode still waits for a silent owner. An attempt may take longer than all its patience,
    /// so the owners are asked once more at the end.
    async fn is_patient(&mut self, job: &Job) -> bool {
        let (copy, now) = (&job.copy, self.parts.clock.now());
        let since = first_seen(&mut self.waits_since, copy, now);
        let is_patient = now < since + self.options.longest_request * PATIENCE
            || serving(&self.ask_others(job).await) >= owners_needed(job.others.len());
        if !is_patient {
            tracing::warn!(partition = %copy.partition, "another owner stays away: the older replica serves, perhaps with deleted keys");
        }
        is_patient
    }

    /// Returns whether every request has ended that may have relied on the lost data.
    fn is_quiet(&mut self, job: &Job, origin: Origin) -> bool {
        if matches!(origin, Origin::New | Origin::Joining) {
            return true; // nothing ever counted on it
        }
        let now = self.parts.clock.now();
        now >= first_seen(&mut self.lost_at, &job.copy, now) + self.options.longest_request
    }

    fn fetcher<'a>(&'a self, job: &'a Job) -> CopyFetcher<'a, Pacer> {
        CopyFetcher {
            parts: &self.parts,
            copy: &job.copy,
            peers: &self.parts.peers,
            throttle: &self.pace,
            page_bytes: self.options.page_bytes,
            counters: (&self.metrics.keys, &self.metrics.bytes),
        }
    }

    async fn fill(&mut self, job: &Job, mut rebuilding: Rebuilding) -> Result<bool, ReplicaError> {
        let (fetcher, copy) = (self.fetcher(job), &job.copy);
        let (partition, mut blocked) = (copy.partition, None);
        let has_read_any = job.others.iter().any(|it| rebuilding.is_read(*it));
        for other in &job.others {
            match fetcher.fetch(*other, &mut rebuilding).await? {
                Fetched::All => {}
                Fetched::Part(why) => {
                    tracing::debug!(%partition, %other, why, "not all was taken");
                }
                Fetched::Blocked(detail) => {
                    blocked = Some(ReplicaError::NotTaken { partition, detail });
                }
            }
        }
        if !rebuilding.is_complete(&job.others) {
            // In the first attempt, the damaged source may just have come before the sound one.
            return blocked.filter(|_| has_read_any).map_or(Ok(false), Err);
        }
        let is_older = rebuilding.origin == Origin::Older;
        if is_older
            && let Some(leaver) = job.leaver
            && fetcher.fetch(leaver, &mut rebuilding).await? != Fetched::All
        {
            return Ok(false);
        }
        if is_older && self.others_suffice(job, &rebuilding).await && self.is_patient(job).await {
            return Ok(false); // `renew` gives up the old data once they answer together
        }
        let replica = &self.parts.replica;
        replica.serve(copy.partition, copy.incarnation).await?;
        self.given_up.remove(&copy.partition);
        self.metrics.made_whole.inc();
        self.metrics.unsound.dec(); // the next count is at the end of the pass, which may be hours away
        Ok(true)
    }

    /// Returns the pause before the next attempt: a random time between 0.5 and 1.5 times the configured one.
    fn retry(&self) -> Duration {
        let retry = self.options.retry;
        let share = u32::try_from(self.parts.randomness.u64() % 1000).expect("below 1000");
        retry / 2 + retry * share / 1000
    }
}

fn serving(owners: &[StatesPage]) -> usize {
    owners.iter().filter(|owner| owner.serving).count()
}

/// Returns when this incarnation of a vnode was first entered into `times`, which may be now.
fn first_seen(times: &mut Times, copy: &CopyId, now: Instant) -> Instant {
    let vnode = (copy.partition, copy.incarnation);
    *times.entry(vnode).or_insert(now)
}

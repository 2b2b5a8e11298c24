//! Rebuilds this node's vnodes one at a time, so that one rate limit covers everything that is copied from other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::ErrorCode;
use annulus_replica::hash_tree::leaves_from;
use annulus_replica::metrics::gauged;
use annulus_replica::replica::{Origin, Rebuilding, ReplicaError, UnsoundVnode};
use annulus_ring::{PartitionId, Placement};
use tokio::time::{Instant, sleep};

use super::job::{Job, Repairs};
use super::{CopyId, Fetched};
use crate::peer::PeerFailure;

/// Most vnodes of a lost disk that are without their data at a time. The others serve their undamaged data meanwhile.
const MOST_GIVEN_UP: usize = 16;

/// Time for which an older vnode waits for an owner that it has read, in longest requests. That owner may be gone for good.
const PATIENCE: u32 = 30;

/// A time for each of some vnodes, by partition and incarnation.
type Times = BTreeMap<(PartitionId, u64), Instant>;

/// Rebuilds this node's vnodes.
#[derive(Debug, derive_more::Deref)]
pub struct Rebuilder {
    #[deref]
    repairs: Repairs,
    /// For each vnode with unproven leaves, when the other owners are asked for them again.
    proves_at: Times,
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

impl Rebuilder {
    /// Creates a rebuilder.
    pub fn new(repairs: Repairs) -> Self {
        Self {
            repairs,
            proves_at: BTreeMap::new(),
            lost_at: BTreeMap::new(),
            waits_since: BTreeMap::new(),
            given_up: BTreeSet::new(),
            held_up: BTreeMap::new(),
            distrusts_disk: false,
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
        for times in [
            &mut self.lost_at,
            &mut self.waits_since,
            &mut self.proves_at,
        ] {
            times.retain(|it, _| incarnations.contains(it));
        }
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
            let job = self.job(placement, vnode);
            job.is_some_and(|job| job.others.len() >= job.needed)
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
            None => self.prove_when_due(&job).await,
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

    /// Asks the other owners for a vnode's unproven leaves, unless that was just done. Returns whether none is left.
    async fn prove_when_due(&mut self, job: &Job) -> Result<bool, ReplicaError> {
        let (copy, now) = (&job.copy, self.parts.clock.now());
        let vnode = (copy.partition, copy.incarnation);
        let due = self.proves_at.get(&vnode).copied();
        if due.is_some_and(|due| now < due) {
            return Ok(false);
        }
        let is_whole = self.prove(job).await?;
        if !is_whole && due.is_none() {
            tracing::warn!(partition = %copy.partition, "vnode refuses keys that too few other owners can give it; if that lasts, run `annulus accept-loss`");
        }
        // Each attempt reads the damage again, which its node logs.
        let next = self.parts.clock.now() + self.options.longest_request;
        self.proves_at.insert(vnode, next);
        Ok(is_whole)
    }

    /// Makes a damaged vnode give up its data, if enough other owners serve theirs. A later attempt fills it again.
    async fn give_up(&mut self, job: &Job) -> Result<bool, ReplicaError> {
        if job.others.len() < job.needed {
            return Ok(true); // there is nobody to take the data from: all but the damaged keys stays
        }
        let has_room = self.parts.replica.has_room_for_background();
        let is_turn = !self.distrusts_disk || self.given_up.len() < MOST_GIVEN_UP;
        if !has_room || !is_turn {
            return Ok(false); // it could not be filled now, and most of it is good
        }
        let replica = &self.parts.replica;
        if !self.others_are_whole(job).await {
            return Ok(false);
        }
        let partition = job.copy.partition;
        replica.set_suspended(partition, true);
        // The other owners are asked again: one that tries the same at this moment has stopped serving, or sees that
        // this one has.
        if !self.others_are_whole(job).await {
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
    /// that there is, and it is filled from the others, by the rules of [`super::horizon`].
    ///
    /// If its disk had nothing of the partition, and no other owner has anything either, it goes on as a new one: it
    /// begins empty, so that the earlier owners keep their copies.
    async fn renew(&mut self, job: &Job, rebuilding: Rebuilding) -> Result<bool, ReplicaError> {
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
        if job.is_covered_by(&others) {
            let (partition, incarnation) = (job.copy.partition, job.copy.incarnation);
            let given_up = self.parts.replica.give_up(partition, incarnation).await;
            return given_up.map(|()| false);
        }
        if self.is_quiet(job, rebuilding.origin) {
            return self.fill(job, rebuilding).await;
        }
        Ok(false)
    }

    /// Returns whether enough other owners served while they were read, and don't deny it now. One that was only away
    /// for a moment is no reason to keep old data.
    async fn others_suffice(&self, job: &Job, rebuilding: &Rebuilding) -> bool {
        let (fetcher, mut sound) = (self.fetcher(job), 0);
        for other in job.others.iter().filter(|it| rebuilding.is_proven(**it)) {
            sound += usize::from(match fetcher.ask_about(*other).await {
                Ok(who) => who.is_whole(),
                // An owner that has lost its data since needs this vnode to serve.
                Err(PeerFailure::Refused(error)) => error.code != ErrorCode::Unavailable,
                Err(_) => true,
            });
        }
        sound >= job.needed
    }

    /// Returns whether an older vnode still waits for a silent owner. An attempt may take longer than all its patience,
    /// so the owners are asked once more at the end.
    async fn is_patient(&mut self, job: &Job) -> bool {
        let (copy, now) = (&job.copy, self.parts.clock.now());
        let since = first_seen(&mut self.waits_since, copy, now);
        let is_patient = now < since + self.options.longest_request * PATIENCE
            || self.others_are_whole(job).await;
        if !is_patient {
            tracing::warn!(partition = %copy.partition, "another owner stays away: the older replica serves with what it has read");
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

    async fn fill(&mut self, job: &Job, mut rebuilding: Rebuilding) -> Result<bool, ReplicaError> {
        let (repairs, copy) = (self.repairs.clone(), &job.copy);
        let (fetcher, replica, partition) =
            (repairs.fetcher(job), &repairs.parts.replica, copy.partition);
        for other in &job.others {
            if let Fetched::Part(why) = fetcher.fetch(*other, &mut rebuilding).await? {
                tracing::debug!(%partition, %other, why, "not all was taken");
            }
        }
        if !rebuilding.is_complete(&job.others, job.needed) {
            if !rebuilding.lacks_its_stream() {
                return Ok(false);
            }
            // Its move had no source, because all owners are destroyed. The moves that replace the others need this one.
            let all = leaves_from(0);
            replica
                .doubt_leaves(partition, copy.incarnation, all)
                .await?;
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
        let is_whole = self.prove(job).await?;
        replica.serve(partition, copy.incarnation).await?;
        self.given_up.remove(&partition);
        self.metrics.made_whole.inc();
        if is_whole {
            self.metrics.unsound.dec(); // the next count is at the end of the pass, which may be hours away
        }
        Ok(is_whole)
    }

    /// Returns the pause before the next attempt: a random time between 0.5 and 1.5 times the configured one.
    fn retry(&self) -> Duration {
        let retry = self.options.retry;
        let share = u32::try_from(self.parts.randomness.u64() % 1000).expect("below 1000");
        retry / 2 + retry * share / 1000
    }
}

/// Returns when this incarnation of a vnode was first entered into `times`, which may be now.
fn first_seen(times: &mut Times, copy: &CopyId, now: Instant) -> Instant {
    let vnode = (copy.partition, copy.incarnation);
    *times.entry(vnode).or_insert(now)
}

//! The driver of reaping: one task per node, with the lowest priority. It scans this node's vnodes page by page, drops
//! expired values from its own replicas, and takes tombstones through the two phases when it is this node's turn. Then
//! it also deletes keys whose members are all removed.

mod mistaken;
mod own_copy;
mod rounds;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::KeyState;
use annulus_proto::model::{Key, KeyspaceName};
use annulus_replica::keyspace::Keyspace;
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{
    Amount, Finding, KeyAddress, ReclaimStep, Replica, ScanPage, patiently,
};
use annulus_replica::storage::ScanLimit;
use annulus_replica::storage::free_space::Room;
use annulus_replica::storage::key_encoding::Member;
use annulus_ring::{NodeId, PartitionId, Placement};
use bytes::Bytes;
use tokio::time::{Instant, sleep, sleep_until};

use super::candidate::Candidate;
use super::metrics::ReapingMetrics;
use super::owners::Owners;
use super::tally::{Blocked, PartitionTally, ReapingStatus, Reason};
use super::turn;
use super::unfinished::{Progress, Unfinished};
use super::waiting::Waiting;
use super::whole_passes::WholePasses;
use crate::agreement::Agreement;
use crate::coordinator::Coordinator;
use crate::overload::{BackgroundClass, RateLimiter, ScanRate};
use crate::parts::NodeParts;
use crate::peer::MAX_TOMBSTONES;
use crate::site_notes::Obstacle;
use crate::sites::OtherSites;

/// Most entries, and most of their bytes, in one page of a scan.
const PAGE: ScanLimit = ScanLimit {
    entries: 512,
    bytes: 1 << 20,
};

/// How many times faster than [`Pace::scan_bytes_per_second`] the scan passes records that it frees, whatever clients
/// do. It has to keep up with those that write them.
const FASTER_OVER_GARBAGE: u64 = 8;

/// Smallest share of [`Pace::keys_per_second`] while clients wait. The reaper has to keep up with their writes.
const LEAST_SHARE_OF_CHANGES: f64 = 0.5;

/// Number of passes for which each owner leaves a tombstone to the owners before it in the preference list.
const PASSES_OF_PATIENCE: u32 = 2;

/// Time for which an unused rate may accumulate.
const SAVES: Duration = Duration::from_secs(1);

/// How many times shorter the pause between two passes is while the disk is short of room, and its least length then.
const SHORT_OF_ROOM: (u32, Duration) = (60, Duration::from_secs(1));

/// Time between two looks at what is [`awaited`].
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Settings for the speed of reaping.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// Pause between two passes over all vnodes, while the disk has plenty of room.
    pub interval: Duration,
    /// Number of passes from one that reads all data to the next. Those between skip lasting values.
    pub whole_every: u32,
    /// Time between the two phases. No request takes longer than this.
    pub settle: Duration,
    /// Time between the two phases in shared keyspaces. It also covers states on their way between sites.
    pub settle_sites: Duration,
    /// Timeout for one request of reaping.
    pub request_timeout: Duration,
    /// Rate limit for scanning, in bytes of data per second.
    pub scan_bytes_per_second: u64,
    /// Time in which all data should be scanned, for which that rate is raised; `None`: the rate is fixed.
    pub scan_within: Option<Duration>,
    /// Rate limit for keys that are confirmed, removed or changed, per second.
    pub keys_per_second: u64,
    /// Time for which the changes in one partition may keep the others waiting.
    pub slice: Duration,
}

/// Removes tombstones and expired values.
pub struct Reaper {
    pub(super) parts: NodeParts,
    /// Deletes keys whose members are all removed.
    pub(super) coordinator: Coordinator,
    pub(super) pace: Pace,
    status: ReapingStatus,
    metrics: ReapingMetrics,
    pub(super) sites: OtherSites,
    /// Where the histories of keyspaces are recorded; `None`: the keyspaces never change.
    pub(super) agreement: Option<Agreement>,
    rounds: Waiting,
    /// Number of vnodes that each pass leaves to its end, modulo their count.
    rotation: usize,
    unfinished: Unfinished,
    whole_passes: WholePasses,
    /// Number of vnodes in the latest pass.
    vnodes: u64,
    rate: ScanRate,
    scanning: RateLimiter,
    changing: RateLimiter,
}

/// Waits for a short pause, and until the disk is short of room: expired values may be what fills it.
async fn needs_room(replica: Replica, interval: Duration) {
    let (times, least) = SHORT_OF_ROOM;
    loop {
        sleep(least.max(interval / times)).await;
        if replica.room() > Room::Plenty {
            return;
        }
    }
}

/// Counts what a pass needs and the node lacks, as just after its start: trust in its disk and its clock, the ring's
/// keyspaces, and an answer of each other site.
fn awaited(parts: &NodeParts) -> usize {
    let own = [
        !parts.replica.vouches(),
        parts.clock.doubt().is_some(),
        parts.keyspaces.version() == 0,
    ];
    let sites = parts.site_notes.sites().iter();
    let sites = sites.map(|site| site.obstacle() == Some(Obstacle::Away));
    own.into_iter().chain(sites).filter(|lacks| *lacks).count()
}

/// Waits until less is [`awaited`] than at the start of a pass. What that pass has left should not wait for an hour.
async fn gets_ready(parts: NodeParts, before: usize) {
    if before == 0 {
        return std::future::pending().await;
    }
    while awaited(&parts) >= before {
        sleep(LOOK_EVERY).await;
    }
}

/// The scan of one partition, for one slice of time.
struct Scan {
    placement: Arc<Placement>,
    partition: PartitionId,
    owners: Vec<NodeId>,
    /// Number of live owners before this one in the preference list.
    place: usize,
    /// What prevents the removal of all tombstones in the partition, if anything does.
    blocked: Option<Blocked>,
    /// The last key that was looked at; `None` before the first one and after the end.
    cursor: Option<Bytes>,
    tally: PartitionTally,
    candidates: Vec<Candidate>,
    /// Steps on this node's own copy that the present page has asked for, each with the bytes of its record.
    own_steps: Vec<(KeyAddress, ReclaimStep, usize)>,
    /// Bytes of the present page's records that are freed, or about to be.
    garbage: usize,
    /// Whether the last finding was added to the candidates.
    gathers: bool,
    /// The last expired collection that the owners were asked about, and whether it has expired for them all.
    expired: Option<(KeyState, bool)>,
}

impl Reaper {
    pub fn new(
        parts: &NodeParts,
        coordinator: Coordinator,
        pace: Pace,
        metrics: ReapingMetrics,
    ) -> Self {
        let now = parts.clock.now();
        Self {
            sites: OtherSites::default(),
            agreement: None,
            rounds: Waiting::default(),
            rotation: 0,
            unfinished: Unfinished::default(),
            whole_passes: WholePasses::new(pace.whole_every, parts.keyspaces.deletions()),
            vnodes: 0,
            rate: ScanRate::new(pace.scan_bytes_per_second.max(1), pace.scan_within),
            scanning: RateLimiter::new(pace.scan_bytes_per_second, SAVES, now),
            changing: RateLimiter::new(pace.keys_per_second, SAVES, now),
            parts: parts.clone(),
            coordinator,
            pace,
            status: ReapingStatus::default(),
            metrics,
        }
    }

    /// Returns what the reaper finds from now on.
    pub fn status(&self) -> ReapingStatus {
        self.status.clone()
    }

    /// Gives the reaper its connections to other sites. Without them, it keeps the tombstones of shared keyspaces.
    #[must_use]
    pub fn beside(self, sites: OtherSites, agreement: Option<Agreement>) -> Self {
        Self {
            sites,
            agreement,
            ..self
        }
    }

    /// Makes passes begin at a random vnode. If a node restarts more often than a pass ends, each still gets its turn.
    #[must_use]
    pub fn beginning_anywhere(self) -> Self {
        let rotation = (self.parts.randomness.u64() % (1 << 30)) as usize;
        Self { rotation, ..self }
    }

    /// Works until it is dropped. Anything unfinished is found again after the next start.
    pub async fn run(mut self) {
        let keyspaces = self.parts.keyspaces.clone();
        let mut seen = keyspaces.deletions();
        loop {
            let mut gets_ready = pin!(gets_ready(self.parts.clone(), awaited(&self.parts)));
            self.pass().await;
            let next_pass = self.parts.clock.now() + self.pace.interval;
            let mut needs_room = pin!(needs_room(self.parts.replica.clone(), self.pace.interval));
            loop {
                let is_finished = self.unfinished.first().is_none();
                let due = if is_finished {
                    self.rounds.front().map(|round| round.not_before)
                } else {
                    Some(self.parts.clock.now())
                };
                let due = due.filter(|due| *due < next_pass);
                tokio::select! {
                    biased;
                    // The data of a deleted keyspace should leave the disks soon, so a deletion starts the next pass at
                    // once. Unfinished scans end first: they would never get far if keyspaces were deleted often.
                    () = keyspaces.deletions_after(seen), if is_finished => {
                        seen = keyspaces.deletions();
                        break;
                    }
                    () = sleep_until(due.unwrap_or(next_pass)) => {}
                    () = &mut needs_room, if is_finished => break,
                    () = &mut gets_ready, if is_finished => break,
                }
                if due.is_none() {
                    break;
                }
                self.finish_rounds().await;
                if let Some(partition) = self.unfinished.first() {
                    self.visit(partition).await;
                    self.metrics.show(&self.status.report());
                }
            }
        }
    }

    /// Makes one pass over all vnodes. Those with much to do are left unfinished.
    async fn pass(&mut self) {
        if self.whole_passes.begin(self.parts.keyspaces.deletions()) {
            self.parts.replica.scan_everywhere();
        }
        let vnodes = self.parts.replica.vnodes();
        let partitions: Vec<_> = vnodes.iter().map(|vnode| vnode.partition).collect();
        self.vnodes = partitions.len() as u64;
        let (last, first) = partitions.split_at(self.rotation % partitions.len().max(1));
        for partition in first.iter().chain(last) {
            self.visit(*partition).await;
        }
        self.status.passed(&partitions);
        self.metrics.show(&self.status.report());
    }

    /// Scans a partition for one slice of time, from where it was left. Meanwhile its owners may have changed.
    async fn visit(&mut self, partition: PartitionId) {
        let Progress { cursor, tally } = self.unfinished.take(partition);
        let Some(placement) = self.parts.placement.current() else {
            return;
        };
        let owners: Vec<_> = placement.owner_ids(partition).collect();
        let own = self.parts.placement.node();
        let Some(place) = turn::place(&owners, own, |owner| self.parts.is_live(owner)) else {
            return; // a newer placement is just being installed
        };
        let blocked = self.owners(&placement).standing_block(partition, &owners);
        let mut scan = Scan {
            placement,
            partition,
            blocked,
            owners,
            place,
            cursor,
            tally,
            candidates: Vec::new(),
            own_steps: Vec::new(),
            garbage: 0,
            gathers: false,
            expired: None,
        };
        self.scan(&mut scan).await;
        let Scan { cursor, tally, .. } = scan;
        if cursor.is_some() {
            let progress = Progress { cursor, tally };
            return self.unfinished.leave(partition, progress);
        }
        let tally = (place == 0).then_some(tally);
        self.status.looked_at(partition, tally);
    }

    /// Scans on from the cursor, until the partition ends or its changes have taken their slice of time.
    async fn scan(&mut self, scan: &mut Scan) {
        let rate = self.rate.begin_vnode(&self.parts.replica, self.vnodes);
        self.scanning.set_rate(rate);
        // The share of that rate which is the configured one.
        let configured = self.pace.scan_bytes_per_second.max(1) as f64 / rate as f64;
        let (partitions, mut changing) = (scan.placement.partitions(), Duration::ZERO);
        loop {
            let now_ms = self.parts.clock.wall_ms();
            let (replica, keyspaces) = (&self.parts.replica, &self.parts.keyspaces);
            let (vnode, after) = ((partitions, scan.partition), scan.cursor.take());
            let page = patiently(|| {
                replica.scan_for_reclaiming(vnode, after.clone(), PAGE, now_ms, keyspaces.clone())
            });
            let mut page = match page.await {
                Ok(page) => page,
                Err(error) => {
                    tracing::debug!(partition = %scan.partition, %error, "scan ended early");
                    break;
                }
            };
            if self.parts.keyspaces.has_restore_mark() {
                self.spare_for_restore(&mut page, now_ms);
            }
            let bytes = page.bytes;
            self.metrics.scanned.inc_by(bytes as u64);
            self.rate.count(bytes);
            let begun = self.parts.clock.now();
            for finding in page.findings {
                self.look_at(scan, finding).await;
            }
            self.change_own_copy(scan).await;
            // While an owner is away or the partition moves, the new tombstones would have to stay, too.
            if scan.place == 0 && scan.blocked.is_none() {
                self.delete_emptied(&page.emptied).await;
            }
            let share = self.parts.overload.share(BackgroundClass::Scrub);
            let now = self.parts.clock.now();
            changing += now.saturating_duration_since(begun);
            let garbage = std::mem::take(&mut scan.garbage);
            self.scanning.spend((bytes - garbage) as u64, share, now);
            self.scanning
                .spend(garbage as u64 / FASTER_OVER_GARBAGE, configured, now);
            self.pause(self.scanning.owed(now)).await;
            self.finish_rounds().await;
            scan.cursor = page.next;
            if scan.cursor.is_none() || changing >= self.pace.slice {
                break;
            }
        }
        self.begin_round(scan).await;
    }

    /// Takes out of a page what must stay as it is until a restore is complete.
    ///
    /// The members of a collection may still arrive. And an expired strong key would be deleted by a ballot, after which
    /// a vnode that crashes refuses the old ballots of all keys.
    fn spare_for_restore(&self, page: &mut ScanPage, now_ms: u64) {
        page.emptied.clear();
        page.findings.retain(|it| {
            let is_collection = it.member.is_none() && it.state.cut(now_ms).is_some();
            let is_spared = is_collection || it.state.ballot().is_some();
            !is_spared || self.parts.keyspaces.is_deleted(&it.keyspace)
        });
    }

    async fn look_at(&mut self, scan: &mut Scan, finding: Finding) {
        let follows = std::mem::take(&mut scan.gathers) && finding.follows;
        if self.parts.keyspaces.is_deleted(&finding.keyspace) {
            return scan.forget(&finding);
        }
        let now_ms = self.parts.clock.wall_ms();
        let rule = self.parts.replica.tombstone_rule();
        let Some(left) = rule.due_in(&finding.state, now_ms) else {
            return self.drop_expired(scan, &finding).await;
        };
        let amount = Amount {
            keys: 1,
            bytes: finding.bytes as u64,
        };
        scan.tally.tombstones.add(amount);
        if !left.is_zero() || finding.has_members {
            return;
        }
        if mistake::is_made(Mistake::ReapByAgeAlone) {
            return self.remove_here(scan, &finding).await;
        }
        let Ok(keyspace) = self.parts.keyspaces.get(&finding.keyspace) else {
            return; // one that this node does not know, or not yet, keeps what it has
        };
        let is_shared = self.is_shared(&keyspace);
        let obstacle = self.parts.site_notes.obstacle(&keyspace);
        let obstacle = obstacle.filter(|_| is_shared).map(Reason::Site);
        if let Some(blocked) = obstacle.map(Blocked::from).or(scan.blocked) {
            return scan.tally.block(blocked, amount);
        }
        let ended_ms = finding.state.ended_at_ms().unwrap_or(now_ms);
        let overdue =
            Duration::from_millis(now_ms.saturating_sub(ended_ms)).saturating_sub(rule.age);
        let a_pass = self.pace.interval + self.pace.settle;
        let patience = a_pass * PASSES_OF_PATIENCE;
        // Sites take turns as owners do, since each removes a tombstone from all of them.
        let place = scan.place + if is_shared { self.sites.place() } else { 0 };
        if !turn::is_on(place, overdue, patience) || self.rounds.covers(&finding) {
            return;
        }
        scan.gathers = true;
        scan.garbage += finding.bytes;
        let last = scan.candidates.last_mut().filter(|_| follows);
        if last.is_some_and(|last| last.join(&finding)) {
            return;
        }
        if scan.candidates.len() == MAX_TOMBSTONES {
            self.begin_round(scan).await;
        }
        scan.candidates.push(Candidate::of(finding));
    }

    pub(super) fn address(
        &self,
        placement: &Placement,
        keyspace: &KeyspaceName,
        (key, member): (&Key, Option<&Member>),
    ) -> Option<KeyAddress> {
        let keyspace = self.parts.keyspaces.get(keyspace).ok()?;
        let address = KeyAddress::of(placement, keyspace, key.clone());
        Some(address.with_member(member.cloned()))
    }

    /// Waits until the rate limit permits changing this many keys.
    pub(super) async fn pay_for_changes(&mut self, keys: usize) {
        let now = self.parts.clock.now();
        let share = self.parts.overload.share(BackgroundClass::Scrub);
        self.changing
            .spend(keys as u64, share.max(LEAST_SHARE_OF_CHANGES), now);
        self.pause(self.changing.owed(now)).await;
    }

    async fn pause(&self, owed: Duration) {
        let overload = &self.parts.overload;
        overload.pause(BackgroundClass::Scrub, owed).await;
    }

    pub(super) fn is_shared(&self, keyspace: &Keyspace) -> bool {
        self.parts.site_notes.ships(keyspace) && !mistake::is_made(Mistake::ReapWithoutSites)
    }

    /// Returns the deadline for a request that starts now.
    pub(super) fn deadline(&self) -> Instant {
        self.parts.clock.now() + self.pace.request_timeout
    }

    pub(super) fn owners<'a>(&'a self, placement: &'a Placement) -> Owners<'a> {
        Owners {
            parts: &self.parts,
            placement,
            timeout: self.pace.request_timeout,
        }
    }
}

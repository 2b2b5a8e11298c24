//! Compares this node's replicas with one site, partition by partition, and sends what the site lacks.
//!
//! This node sends digests of clocks and dots. The site answers which records it holds in another state, and this node
//! sends those states. The site does the same with its own replicas, so each side only sends. The sites may differ in
//! their numbers of partitions, nodes and replicas.
//!
//! A partition is compared as a whole when nobody knows what the site lacks of it. From then on only the keys that have
//! changed are compared ([`changes`]), so that the cost grows with the writes, and not with the data.
//!
//! Most keys have long arrived, so the site asks one owner, and a quorum only if that one differs; its own anti-entropy
//! brings a state from one owner to all. Owners begin with the partitions that they own first, so that they rarely send
//! the same states at once. An old tombstone is not sent to a site without a record of the key, unless something is
//! known to hold up its removal.

mod changes;
mod sharing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use annulus_causality::KeyState;
use annulus_proto::model::KeyspaceName;
use annulus_proto::site::v1::{RecordDigest, RecordState};
use annulus_replica::mistake::{self, Mistake};
use annulus_replica::replica::{ChangedLeaves, KeyAddress, KeyDigest, ReplicaError, Sweep};
use annulus_ring::{NodeId, PartitionId};
use tokio::time::{Instant, sleep};

use super::call_size::MOST_BYTES;
use super::due::{Begun, Copies, Due, Trouble, turn};
use super::link::LONGEST_READING;
use super::record::{record, record_state};
use super::way::{Check, Way, WayError};
use super::{MOST_RECORDS, SitesParts};
use crate::overload::{BackgroundClass, Pacer, Throttle as _};
use crate::site_notes::{Obstacle, SiteLacks};

/// Time between two checks which partitions are due.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Time for which the unused allowance of bytes may accumulate.
const SAVES: Duration = Duration::from_secs(1);

/// Number of refused records after which a comparison is interrupted. A site that refuses this many would probably
/// refuse the others too, after all of them were sent.
const MOST_REFUSALS: usize = 1000;

/// Bytes of a digest in a message, in addition to its key.
const DIGEST_BYTES: usize = 24;

/// A record's address, and its digest for the site.
type Named = (KeyAddress, RecordDigest);

/// The partition of a record that the site did not accept, and the reason.
type Refusal = (PartitionId, String);

/// Compares this node's replicas with one site.
pub(super) struct Comparer {
    parts: SitesParts,
    site: Arc<SiteLacks>,
    way: Way,
    due: Due,
    /// When it was last checked whether an owner is lost.
    looked: Instant,
    /// Where shared keys were written since they were compared.
    changed: Arc<ChangedLeaves>,
    sweep: Sweep,
    /// When the site was last asked which keyspaces it accepts. `taken` and `cluster` hold its answer.
    asked: Option<Instant>,
    /// The keyspaces that it accepts, each with the number that grows when it is created again there.
    taken: BTreeMap<KeyspaceName, u64>,
    cluster: String,
    /// Number of further nodes that are still to be asked about the keyspaces that it refuses.
    doubts: u8,
    /// The latest start of a node there whose disk may be an older copy, in milliseconds since 1970.
    unwitnessed_start_ms: Option<u64>,
    /// The obstacle to removing tombstones as of the last answer, so that it is logged once.
    logged: Option<Obstacle>,
    sending: Pacer,
}

impl Comparer {
    pub(super) fn new(parts: SitesParts, site: Arc<SiteLacks>, way: Way) -> Self {
        let rate = parts.settings.compare_bytes_per_second;
        let now = parts.node.clock.now();
        // What was yet to be sent before this start is forgotten. The lag shows that even while no copy serves.
        for vnode in parts.node.replica.vnodes() {
            site.mark(vnode.partition, now);
        }
        let notes = parts.node.site_notes.clone();
        Self {
            changed: parts.node.replica.watch_leaves(move |it| notes.ships(it)),
            sending: parts.node.pacer(BackgroundClass::AntiEntropy, rate, SAVES),
            parts,
            site,
            way,
            due: Due::default(),
            looked: now,
            sweep: Sweep::default(),
            asked: None,
            taken: BTreeMap::new(),
            cluster: String::new(),
            doubts: 0,
            unwitnessed_start_ms: None,
            logged: None,
        }
    }

    fn now(&self) -> Instant {
        self.parts.node.clock.now()
    }

    /// Compares partitions when they are due, until it is dropped.
    pub(super) async fn run(mut self) {
        loop {
            // Until then no copy counts as held, so all that was compared would be forgotten. And keys of keyspaces that
            // the node has not been told yet would be skipped.
            while !self.parts.node.replica.vouches() || self.parts.node.keyspaces.version() == 0 {
                sleep(LOOK_EVERY / 10).await;
            }
            let next = self.look_around();
            if let Err(error) = self.ask_what_it_takes().await {
                sleep(self.way.pause(&error)).await;
                continue;
            }
            self.way.succeeded();
            self.compare_round(next).await;
            self.look_at_changes().await;
            sleep(LOOK_EVERY).await;
        }
    }

    /// Compares partitions as a whole, until one without a mark gives way. The rest stays due for the next round.
    async fn compare_round(&mut self, partitions: Vec<PartitionId>) {
        for partition in partitions {
            let is_marked = self.site.mark_of(partition).is_some();
            match self.look_at(partition).await {
                Ok(()) => {
                    self.way.succeeded();
                    self.look_at_changes().await;
                }
                // The node is finding out whether its disk is the latest, or is busy. Both take moments.
                Err(WayError::Own(
                    ReplicaError::Unrecognised { .. } | ReplicaError::Overloaded { .. },
                )) => break,
                Err(error @ (WayError::Own(_) | WayError::Refused { .. })) => {
                    tracing::debug!(%partition, %error, "a replica is compared with another site later");
                    self.due.postpone(partition, self.now());
                    self.look_at_changes().await;
                }
                Err(error) => sleep(self.way.pause(&error)).await,
            }
            if self.gives_way(is_marked) {
                break;
            }
        }
    }

    /// Marks what was lost meanwhile, and returns whether a comparison has to give way to marked partitions.
    ///
    /// A round may take hours, and people rely on the lag. One that began with a mark (`is_marked`) never gives way.
    fn gives_way(&mut self, is_marked: bool) -> bool {
        let now = self.now();
        if now >= self.looked + LOOK_EVERY && self.parts.node.replica.vouches() {
            self.mark_lost();
        }
        let waits = |it: PartitionId| self.site.mark_of(it).is_some() && !self.due.rests(it, now);
        !is_marked && self.due.held().any(waits)
    }

    async fn look_at_changes(&mut self) {
        if let Err(error) = self.compare_changes().await {
            sleep(self.way.pause(&error)).await;
        }
    }

    /// Marks the partitions for which nobody knows any more what the site lacks.
    fn mark_lost(&mut self) {
        let copies = self.copies();
        let membership = &self.parts.node.membership;
        let lost = self.due.newly_due(&copies, |owner| {
            let down = membership.is_down(owner).then_some(Trouble::Down);
            down.or(membership.is_mending(owner).then_some(Trouble::Mending))
        });
        let (own, now) = (self.parts.node.placement.node(), self.now());
        for partition in lost {
            let mut others = copies[&partition].iter();
            let is_before = |other: &NodeId| *other < own && !membership.is_down(*other);
            if !(mistake::is_made(Mistake::OneSurvivorCompares) && others.any(is_before)) {
                self.site.mark(partition, now);
            }
        }
        self.mark_incomplete(&copies, now);
        self.changed.retain(|held| copies.contains_key(&held));
        self.looked = now;
    }

    /// Returns the partitions to compare as a whole, marked ones first.
    fn look_around(&mut self) -> Vec<PartitionId> {
        self.mark_lost();
        let (own, now) = (self.parts.node.placement.node(), self.looked);
        let is_marked = |partition: &PartitionId| self.site.mark_of(*partition).is_some();
        let (mut next, rest): (Vec<_>, Vec<_>) = self.due.held().partition(is_marked);
        if let Some(placement) = self.parts.node.placement.current() {
            next.sort_by_cached_key(|partition| turn(&placement, own, *partition));
        }
        next.extend(rest.into_iter().filter(|it| !self.due.is_known(*it, now)));
        next.retain(|partition| !self.due.rests(*partition, now));
        next
    }

    /// Marks the copies that can't be compared until they are mended, so that they count in the lag. Removes the marks
    /// of partitions that this node does not hold.
    fn mark_incomplete(&self, serving: &Copies, now: Instant) {
        let replica = &self.parts.node.replica;
        for vnode in replica.unsound() {
            if !serving.contains_key(&vnode.partition) {
                self.site.mark(vnode.partition, now);
            }
        }
        let held: BTreeSet<_> = replica.vnodes().iter().map(|it| it.partition).collect();
        self.site.keep_marks(|partition| held.contains(&partition));
    }

    /// Returns this node's serving replicas, each with the partition's other owners.
    fn copies(&self) -> Copies {
        let Some(placement) = self.parts.node.placement.current() else {
            return BTreeMap::new();
        };
        let own = self.parts.node.placement.node();
        let vnodes = self.parts.node.replica.vnodes().into_iter();
        let serving = vnodes.filter(|vnode| vnode.is_serving);
        let others = |partition| {
            let owners = placement.owner_ids(partition);
            owners.filter(|owner| *owner != own).collect::<Vec<_>>()
        };
        let copies = serving.map(|vnode| (vnode.partition, others(vnode.partition)));
        copies.collect()
    }

    /// Compares a partition as a whole. If the site refuses nothing any more, but did so before an interruption, the
    /// partition stays due.
    async fn look_at(&mut self, partition: PartitionId) -> Result<(), WayError> {
        self.ask_what_it_takes().await?;
        let mut begun = match self.due.resume(partition) {
            Some(begun) => begun,
            None => self.begin(partition).await?,
        };
        let compared = self.compare(partition, &mut begun).await;
        if compared.is_err() || begun.after.is_some() {
            self.due.interrupt(partition, begun);
        } else if !begun.has_refusals {
            self.due.compared(partition, self.now());
            self.site.clear(&self.cluster, partition, begun.seen);
        }
        compared
    }

    async fn begin(&mut self, partition: PartitionId) -> Result<Begun, WayError> {
        let seen = self.site.mark_of(partition);
        self.due.begin_anew(partition);
        self.changed.forget(partition);
        // A key is marked before its write is in the log, so this waits for the log.
        self.parts.node.replica.settled().await?;
        Ok(Begun {
            seen,
            after: None,
            has_refusals: false,
        })
    }

    /// Compares the pages that are left, or gives way after one of them.
    ///
    /// Records that the site refuses hold up no others, and are reported at the end.
    async fn compare(&mut self, partition: PartitionId, begun: &mut Begun) -> Result<(), WayError> {
        let is_marked = self.site.mark_of(partition).is_some();
        let mut refusals = Vec::new();
        loop {
            let after = begun.after.clone();
            let page = self.parts.node.replica.digests(partition, after).await?;
            let found = page.digests.into_iter();
            let shared: Vec<_> = found.filter_map(|it| self.named(partition, it)).collect();
            refusals.append(&mut self.level(&shared, Check::Thorough).await?);
            begun.after = page.next;
            begun.has_refusals |= !refusals.is_empty();
            if begun.after.is_none() || refusals.len() >= MOST_REFUSALS || self.gives_way(is_marked)
            {
                break;
            }
        }
        let count = refusals.len();
        match refusals.pop() {
            Some((_, code)) => Err(WayError::Refused { count, code }),
            None => Ok(()),
        }
    }

    /// Asks which of these records the site holds in another state, and sends those.
    async fn level(&mut self, records: &[Named], check: Check) -> Result<Vec<Refusal>, WayError> {
        let mut refusals = Vec::new();
        for page in records.chunks(MOST_RECORDS) {
            let digests: Vec<_> = page.iter().map(|(_, digest)| digest.clone()).collect();
            let bytes: usize = digests.iter().map(size_of_digest).sum();
            let differing = self.way.compare(digests, check).await?.into_iter();
            self.sending.spend(bytes).await;
            let differing = differing.map(|(at, is_absent)| (&page[at].0, is_absent));
            refusals.append(&mut self.send(differing.collect()).await?);
        }
        Ok(refusals)
    }

    /// Returns the address of a record, and its digest for the site; `None`: its keyspace is not shared with the site.
    fn named(&self, partition: PartitionId, found: KeyDigest) -> Option<Named> {
        let keyspace = self.parts.node.keyspaces.get(&found.keyspace).ok()?;
        if !self.parts.node.site_notes.ships(&keyspace)
            || !self.site.takes(&keyspace.name, partition)
        {
            return None;
        }
        let placement = self.parts.node.placement.current()?;
        let address = KeyAddress::of(&placement, keyspace, found.key);
        let digest = RecordDigest {
            record: Some(record(address.keyspace(), address.key())),
            digest: found.digest,
        };
        Some((address, digest))
    }

    /// Sends the states of these records, each given with whether the site has none.
    async fn send(&mut self, records: Vec<(&KeyAddress, bool)>) -> Result<Vec<Refusal>, WayError> {
        let (mut states, mut bytes, mut refusals) = (Vec::new(), 0, Vec::new());
        let (mut read_at, mut large) = (self.now(), Vec::new());
        for (address, is_absent) in records {
            if let Some(state) = self.parts.node.replica.read(address).await?
                && !(is_absent && self.is_being_reaped(address, &state))
            {
                let state = state.encode();
                if state.len() > MOST_BYTES {
                    large.push(address);
                } else {
                    bytes += state.len();
                    states.push((address.partition(), record_state(address, state)));
                }
            }
            if bytes >= self.way.call_bytes() || self.now() >= read_at + LONGEST_READING {
                refusals.append(&mut self.merge(std::mem::take(&mut states), read_at).await?);
                (bytes, read_at) = (0, self.now());
            }
        }
        refusals.append(&mut self.merge(states, read_at).await?);
        for address in large {
            refusals.append(&mut self.send_large(address).await?);
        }
        Ok(refusals)
    }

    /// Sends a large state by itself. If it does not get through, it counts as refused, so that it holds up no others.
    async fn send_large(&mut self, address: &KeyAddress) -> Result<Vec<Refusal>, WayError> {
        // An empty call shows that the site is there, so that a failure afterwards is that of this state.
        self.way.merge(Vec::new(), self.now()).await?;
        let read_at = self.now();
        let Some(state) = self.parts.node.replica.read(address).await? else {
            return Ok(Vec::new());
        };
        let partition = address.partition();
        let states = vec![(partition, record_state(address, state.encode()))];
        let merged = self.merge(states, read_at).await;
        Ok(merged.unwrap_or_else(|error| {
            self.parts.metrics.refused(self.site.name(), "timeout");
            vec![(partition, error.to_string())]
        }))
    }

    /// Returns whether the state is a tombstone that the site may just have removed. If it was sent back, it would have
    /// to be removed again. If the site never had it, the reaper sends it; a site that may be joining can't wait for
    /// that, since another owner may send it the deleted value.
    fn is_being_reaped(&self, address: &KeyAddress, state: &KeyState) -> bool {
        let node = &self.parts.node;
        let rule = node.replica.tombstone_rule();
        rule.is_due(state, node.clock.wall_ms())
            && self.site.is_filled(address.partition())
            && node.site_notes.obstacle(address.keyspace()).is_none()
    }

    async fn merge(
        &mut self,
        states: Vec<(PartitionId, RecordState)>,
        read_at: Instant,
    ) -> Result<Vec<Refusal>, WayError> {
        if states.is_empty() {
            return Ok(Vec::new());
        }
        let (partitions, states): (Vec<_>, Vec<_>) = states.into_iter().unzip();
        let bytes = states.iter().map(|it| it.state.len()).sum();
        let answers = self.way.merge(states, read_at).await?;
        self.way.count(bytes, &answers);
        self.sending.spend(bytes).await;
        let answers = partitions.into_iter().zip(answers);
        Ok(answers.filter(|(_, code)| !code.is_empty()).collect())
    }
}

fn size_of_digest(digest: &RecordDigest) -> usize {
    let record = digest.record.as_ref();
    DIGEST_BYTES + record.map_or(0, |record| record.key.len())
}

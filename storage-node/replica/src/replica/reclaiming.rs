//! Removes tombstones and expired values, by the rules of [`super::tombstones`]: the steps on a key's committer, and
//! the scan that finds candidates.

use std::sync::Arc;

use annulus_causality::Cut;
use annulus_ring::{PartitionCount, PartitionId, Token};
use bytes::Bytes;
use futures::stream::{self, StreamExt as _};

use super::address::KeyAddress;
use super::commit_batch::{CommitBatch, Waiter};
use super::committer::Committer;
use super::damage::{decode_read, intact};
use super::deleted::Amount;
use super::error::ReplicaError;
use super::handle::Replica;
use super::operation::{Admitted, Reply};
use super::queued::Operation;
use super::reclaimable::Reclaimable;
use super::tombstones::{
    self, Decision, Finding, Reclaim, ReclaimStep, Reclaimed, ScanPage, TombstoneFound,
    TombstoneRule, TombstonesFound,
};
use super::vnode::Vnode;
use super::{horizons, record};
use crate::hash_tree::Leaf;
use crate::keyspace::{ConflictPolicy, Durability, Keyspaces};
use crate::mistake::Mistake;
use crate::storage::{Engine, EngineError, Entry, KeyRange, ScanLimit, Space, key_encoding};

/// Number of steps of one request that wait in a committer's queue at the same time.
const RECLAIMED_AT_ONCE: usize = 64;

impl Replica {
    /// Returns the rules for when tombstones and expired values may be removed.
    pub fn tombstone_rule(&self) -> TombstoneRule {
        self.shared.tombstones
    }

    /// Performs one step of a removal on the key's committer. Returns when the result is as durable as the step asks.
    pub async fn reclaim(&self, reclaim: Reclaim) -> Result<Reclaimed, ReplicaError> {
        let partition = reclaim.address.partition();
        let reclaimed = async {
            let vnode = self.shared.vnode(partition)?;
            vnode.check_fence(reclaim.fence, false)?;
            match &reclaim.through {
                Some(last) => self.warm_together(&reclaim.address, last).await?,
                None => self.warm(&reclaim.address).await?,
            }
            let step = |reply| Operation::Reclaim(reclaim, vnode, reply);
            self.in_turn(partition, step).await
        };
        self.shared.metrics.counted("reclaim", reclaimed.await)
    }

    /// Performs the same step for several keys. A damaged key does not stop the others.
    pub async fn reclaim_all(&self, steps: Vec<Reclaim>) -> Result<TombstonesFound, ReplicaError> {
        let steps = steps.into_iter().map(|step| self.reclaim(step));
        let mut done = stream::iter(steps).buffered(RECLAIMED_AT_ONCE);
        let mut all = TombstonesFound::default();
        while let Some(reclaimed) = done.next().await {
            // All answers must come from the same vnode; after a rebuild it is a different one.
            let mut same_vnode = |vnode| *all.vnode.get_or_insert(vnode) == vnode;
            let found = match reclaimed {
                Ok(Reclaimed::Same { vnode }) if same_vnode(vnode) => TombstoneFound::Same,
                Ok(Reclaimed::Absent { vnode }) if same_vnode(vnode) => TombstoneFound::Absent,
                Ok(_) => TombstoneFound::Other,
                Err(ReplicaError::Corrupt { .. }) => TombstoneFound::Damaged,
                Err(error) => return Err(error),
            };
            all.found.push(found);
        }
        Ok(all)
    }

    /// Scans a part of a vnode for records that may be removed, in the order of the keys' hashes. Begin with `None`,
    /// continue with [`ScanPage::next`]. `now_ms` is the wall time.
    ///
    /// The scan skips parts in which an earlier one found only lasting values, unless a write may have changed that.
    /// So call [`Self::scan_everywhere`] after a keyspace was deleted.
    pub async fn scan_for_reclaiming(
        &self,
        (partitions, partition): (PartitionCount, PartitionId),
        after: Option<Bytes>,
        limit: ScanLimit,
        now_ms: u64,
        keyspaces: Arc<Keyspaces>,
    ) -> Result<ScanPage, ReplicaError> {
        let vnode = self.shared.vnode(partition)?;
        vnode.deleted().page_begins(after.is_none());
        if after.is_none() {
            vnode.reclaimable.lock().scan_begins();
        }
        let rule = self.shared.tombstones;
        let look = move |engine: &dyn Engine, found: Vec<_>| {
            page_of(engine, &found, (rule, now_ms), &keyspaces)
        };
        let page = match skip_unmarked(&vnode, partitions, after) {
            Some(after) => self.scan(&vnode, Some(after), limit, look).await?,
            None => ScanPage::default(),
        };
        if page.damaged > 0 {
            vnode.note_damage();
        }
        let found = deleted_in(&page);
        vnode.deleted().page_read(found, page.next.as_ref());
        let mut reclaimable = vnode.reclaimable.lock();
        for token in &page.watched {
            reclaimable.mark(Leaf::of(partitions, *token));
        }
        if page.next.is_none() {
            reclaimable.scan_ends();
        }
        Ok(page)
    }

    /// Makes the next scan of each vnode read all of it, as after a start.
    pub fn scan_everywhere(&self) {
        for vnode in self.shared.vnodes.all() {
            *vnode.reclaimable.lock() = Reclaimable::anywhere();
        }
    }
}

/// Returns the stored key after which a scan goes on; `None`: nothing is marked in the rest of the vnode.
///
/// A page then reads on, whatever is marked. So a scan never takes more pages than one of all records.
fn skip_unmarked(vnode: &Vnode, partitions: PartitionCount, after: Option<Bytes>) -> Option<Bytes> {
    let token = after.as_deref().and_then(token_of).unwrap_or(Token(0));
    let marked = vnode.reclaimable.lock().next(Leaf::of(partitions, token))?;
    // No record has this key: it names no keyspace.
    let before = marked.range(partitions, vnode.partition()).start;
    after.max(Some(before.into()))
}

fn token_of(stored: &[u8]) -> Option<Token> {
    key_encoding::place_of(stored).map(|(_, token)| token)
}

fn deleted_in(page: &ScanPage) -> Amount {
    let mut deleted = Amount::default();
    let findings = page.findings.iter();
    for finding in findings.filter(|finding| finding.state.ended_at_ms().is_some()) {
        deleted.add(Amount {
            keys: 1,
            bytes: finding.bytes as u64,
        });
    }
    deleted
}

fn page_of(
    engine: &dyn Engine,
    found: &[Entry],
    (rule, now_ms): (TombstoneRule, u64),
    keyspaces: &Keyspaces,
) -> ScanPage {
    let expired_before_ms = rule.expired_before_ms(now_ms);
    let mut page = ScanPage {
        next: found.last().map(|entry| entry.key.clone()),
        ..ScanPage::default()
    };
    let (mut cuts, mut last_found): (_, Option<usize>) = (Cuts::default(), None);
    for (at, entry) in found.iter().enumerate() {
        page.bytes += entry.bytes();
        let Some(mut finding) = finding(entry) else {
            // A newer program's record is no reason to give up the vnode's data.
            let read = record::decode(&entry.key, &entry.value);
            page.damaged += usize::from(!matches!(read, Err(EngineError::Newer { .. })));
            page.watched.extend(token_of(&entry.key));
            continue;
        };
        let is_deleted = keyspaces.is_deleted(&finding.keyspace);
        let is_wanted = if is_deleted {
            true
        } else if finding.member.is_some() {
            let cut = cuts.of(engine, &entry.key, expired_before_ms);
            is_of_interest(&finding, expired_before_ms) || holds_gone(&finding, cut)
        } else {
            finding.has_members = has_members(engine, found, at);
            is_of_interest(&finding, expired_before_ms)
        };
        if is_wanted || may_be_wanted(&finding, rule, keyspaces) {
            page.watched.extend(token_of(&entry.key));
        }
        if !is_deleted && is_emptied(&finding, rule, now_ms) {
            page.emptied.push((finding.keyspace, finding.key));
        } else if is_wanted {
            finding.follows = last_found.is_some_and(|last| last + 1 == at);
            last_found = Some(at);
            page.findings.push(finding);
        }
    }
    page
}

/// Returns whether this is the own record of an old collection whose members' records are all gone.
fn is_emptied(finding: &Finding, rule: TombstoneRule, now_ms: u64) -> bool {
    finding.member.is_none()
        && !finding.has_members
        && rule.is_old_collection(&finding.state, now_ms)
}

/// Returns whether a later scan may want a record although nobody writes its key: because time passes, or because a
/// keyspace that this node does not know turns out to be deleted.
fn may_be_wanted(finding: &Finding, rule: TombstoneRule, keyspaces: &Keyspaces) -> bool {
    tombstones::ends(&finding.state)
        || is_emptied(finding, rule, u64::MAX)
        || !keyspaces.knows(&finding.keyspace)
}

/// Returns whether member records follow the key's own record, which is at this place of a page.
fn has_members(engine: &dyn Engine, found: &[Entry], at: usize) -> bool {
    let key = &found[at].key;
    if let Some(next) = found.get(at + 1) {
        return key_encoding::key_of_member(&next.key).as_ref() == Some(key);
    }
    let first = first_member(engine, &key_encoding::members_range(key, &[]));
    // Whatever can't be read may be a member.
    first.map_or(true, |first| !first.is_empty())
}

/// Reads the first record in a range of members; empty if there is none.
fn first_member(engine: &dyn Engine, members: &KeyRange) -> Result<Vec<Entry>, EngineError> {
    engine.scan(Space::Data, members, ScanLimit::ONE)
}

/// The cut of the key whose members are being scanned.
#[derive(Default)]
struct Cuts {
    key: Bytes,
    cut: Cut,
}

impl Cuts {
    fn of(&mut self, engine: &dyn Engine, member: &Bytes, expired_before_ms: u64) -> &Cut {
        let key = key_encoding::key_of_member(member).unwrap_or_default();
        if self.key != key {
            // An unreadable record is reported as damaged when the scan reaches it.
            let record = engine.get(Space::Data, &key).ok().flatten();
            let state = record.and_then(|record| record::decode(&key, &record).ok());
            let cut = state.and_then(|state| state.cut(expired_before_ms));
            (self.key, self.cut) = (key, cut.unwrap_or_default());
        }
        &self.cut
    }
}

/// Returns whether the member still holds data that was deleted together with its key.
fn holds_gone(finding: &Finding, cut: &Cut) -> bool {
    finding.state.siblings().iter().any(|sibling| {
        let is_cut = cut.covers(sibling.dot.actor.vnode, sibling.stamp);
        is_cut && !sibling.content.is_tombstone()
    })
}

fn is_of_interest(finding: &Finding, expired_before_ms: u64) -> bool {
    let state = &finding.state;
    let has_expired = |sibling: &annulus_causality::Sibling| {
        !sibling.content.is_tombstone() && sibling.is_expired(expired_before_ms)
    };
    state.ended_at_ms().is_some() || state.siblings().iter().any(has_expired)
}

/// Decodes a scanned record. `None`: it is damaged, or a newer program wrote it.
fn finding(entry: &Entry) -> Option<Finding> {
    let key = key_encoding::decode(&entry.key)?;
    let state = record::decode(&entry.key, &entry.value).ok()?;
    Some(Finding {
        keyspace: key.keyspace,
        key: key.key,
        member: key.member,
        state,
        bytes: entry.bytes(),
        has_members: false,
        follows: false,
    })
}

impl Committer {
    /// Applies one step. The caller gets the answer once the log holds the result.
    pub(super) fn reclaim(
        &mut self,
        reclaim: &Reclaim,
        vnode: Arc<Vnode>,
        reply: Reply<Reclaimed>,
        batch: &mut CommitBatch,
    ) {
        match self.try_reclaim(reclaim, &vnode, batch) {
            Ok((reclaimed, durability)) => {
                let admitted = Admitted(vnode, reclaim.fence);
                batch.wait(durability, Waiter::Reclaimed(reply, reclaimed, admitted));
            }
            Err(error) => _ = reply.send(Err(error)), // whoever has stopped waiting is not told
        }
    }

    /// Returns whether this is a key's own record and the key still has member records. They would reappear if it
    /// were removed.
    fn has_members(
        &self,
        address: &KeyAddress,
        vnode: &Vnode,
        batch: &CommitBatch,
    ) -> Result<bool, ReplicaError> {
        if !address.may_have_members() {
            return Ok(false);
        }
        let range = key_encoding::members_range(address.stored(), &[]);
        if batch.changes_members(&range) {
            return Ok(true);
        }
        let found = first_member(self.engine.as_ref(), &range);
        Ok(!intact(vnode, found, &self.metrics)?.is_empty())
    }

    /// Returns the cut of a member's key, which says which members are deleted.
    fn cut_of_key(
        &self,
        address: &KeyAddress,
        now_ms: u64,
        vnode: &Vnode,
        batch: &CommitBatch,
    ) -> Result<Cut, ReplicaError> {
        let Some(key) = key_encoding::key_of_member(address.stored()) else {
            return Ok(Cut::default());
        };
        let state = if let Some(state) = batch.state(&key) {
            state.clone()
        } else {
            let read = self.engine.get(Space::Data, &key);
            decode_read(vnode, &key, read, &self.metrics)?.map(Arc::new)
        };
        let expired_before_ms = self.tombstones.expired_before_ms(now_ms);
        let cut = state.and_then(|state| state.cut(expired_before_ms));
        Ok(cut.unwrap_or_default())
    }

    fn try_reclaim(
        &mut self,
        reclaim: &Reclaim,
        vnode: &Arc<Vnode>,
        batch: &mut CommitBatch,
    ) -> Result<(Reclaimed, Durability), ReplicaError> {
        self.admit(reclaim.deadline, vnode, reclaim.fence, false)?;
        // A vnode that lacks its data proves nothing, and its records may be incomplete.
        if !reclaim.step.is_purge() {
            vnode.serving()?;
        }
        let now_ms = self.trusted_ms(Mistake::DropsInDoubt)?;
        if let Some(last) = &reclaim.through {
            return self.reclaim_together((reclaim, last), now_ms, vnode, batch);
        }
        let address = &reclaim.address;
        let durability = batch.durability(address.keyspace());
        let local = self.local_state(address, vnode, batch)?;
        if address.keyspace().conflict == ConflictPolicy::Strong
            && let Some(kept) = self.keeps(address, reclaim.step, vnode, local.as_deref())?
        {
            return Ok((kept, durability));
        }
        let drops = reclaim.step == ReclaimStep::DropExpired;
        if !drops && !reclaim.step.is_purge() && self.has_members(address, vnode, batch)? {
            return Ok((Reclaimed::Other, durability));
        }
        let gone = if drops && let Some(local) = local.as_deref() {
            let cut = self.cut_of_key(address, now_ms, vnode, batch)?;
            tombstones::drop_cut(local, &cut)
        } else {
            None
        };
        let (rule, vnode_id) = (self.tombstones, vnode.vnode_id());
        let decision = gone.unwrap_or_else(|| {
            tombstones::decide(rule, vnode_id, local.as_deref(), reclaim.step, now_ms)
        });
        Ok(match decision {
            Decision::Keep(reclaimed) => (reclaimed, durability),
            Decision::Sync(reclaimed) => {
                // In an `async` keyspace the record may not be on disk yet.
                batch.force_sync();
                (reclaimed, Durability::Sync)
            }
            Decision::Remove(reclaimed) => {
                match (reclaim.step, &local) {
                    (ReclaimStep::Remove { .. }, Some(it)) => {
                        horizons::pass(vnode, address, it, batch);
                    }
                    (ReclaimStep::Forget, _) => horizons::forget(vnode, &address.keyspace().name),
                    _ => {}
                }
                batch.remove(vnode, address, local.as_deref());
                (reclaimed, durability)
            }
            Decision::Write(state, reclaimed) => {
                batch.put(vnode, address, local.as_deref(), Arc::from(state));
                (reclaimed, durability)
            }
        })
    }
}

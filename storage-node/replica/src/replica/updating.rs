//! Updates of typed values, and counting of members, on a partition's committer.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_causality::{HlcStamp, VersionVector};
use annulus_ring::RingEpoch;

use super::address::KeyAddress;
use super::apply::{self, Known, Outcome, Records, Touched};
use super::before::Before;
use super::commit_batch::CommitBatch;
use super::committer::Committer;
use super::damage::{damaged, intact, sound};
use super::error::ReplicaError;
use super::last_stamp;
use super::operation::{Admitted, Minted};
use super::queued::Asked;
use super::record;
use super::update::{Applied, Apply};
use super::vnode::Vnode;
use crate::mistake::Mistake;
use crate::storage::key_encoding::{self, Member};
use crate::storage::{Direction, Entry, KeyRange, ScanLimit};
use crate::types::{Kind, MOST_MEMBERS, Refusal, member_at};

/// Limits for counting members in one step, during which other operations wait.
pub(super) const COUNTED_AT_ONCE: ScanLimit = ScanLimit {
    entries: 1024,
    bytes: 1 << 20,
};

impl Committer {
    /// Applies an update. The result is handed out before the log is written, and can wait for that.
    pub(super) fn apply_update(
        &self,
        asked: &Asked<Apply>,
        batch: &mut CommitBatch,
    ) -> Result<Option<Applied>, ReplicaError> {
        let (apply, vnode) = (&*asked.request, &asked.vnode);
        self.admit(apply.deadline, vnode, apply.fence, apply.grows())?;
        apply.touched().try_for_each(|it| vnode.serves_key(it))?;
        let now_ms = self.trusted_ms(Mistake::MintsInDoubt)?;
        let mut records = Records::default();
        for address in apply.touched() {
            let Before::Known(local) = self.before(address, asked, batch)? else {
                return Ok(None);
            };
            records.insert(address, local);
        }
        let mut spans = BTreeMap::new();
        for list in apply.lists() {
            let Some(span) = vnode.crowds.lock().lists.span(list.stored()) else {
                return Ok(None);
            };
            spans.insert(list.stored().clone(), span);
        }
        let mut counted = BTreeMap::new();
        for key in apply.compared() {
            let cut = records.state(key).and_then(|state| state.cut(now_ms));
            let Some(crowd) = vnode.crowds.lock().counted(key, &cut.unwrap_or_default()) else {
                return Ok(None);
            };
            counted.insert(key.stored().clone(), crowd);
        }
        let is_full =
            |address: &KeyAddress| vnode.crowds.lock().known(address) >= Some(MOST_MEMBERS);
        let mut steps = apply.steps.iter();
        if let Some(step) = steps.position(|step| step.adds_members() && is_full(&step.address)) {
            let (why, relied_on) = (Refusal::TooMany, Vec::new());
            return Ok(Some(Applied::Refused {
                step,
                why,
                relied_on,
            }));
        }
        let events = apply.events();
        let last = last_stamp::get(self.engine.as_ref(), vnode)?;
        let outcome = self.leased(vnode, events, |clock| {
            let seen = &apply.seen;
            let known = Known {
                records,
                seen,
                spans,
                counted,
                latest: last,
            };
            apply::apply(clock, now_ms, known, &apply.steps)
        })?;
        let partition = vnode.partition();
        let outcome = outcome.map_err(|error| ReplicaError::VnodeUnsound { partition, error });
        carry_out(sound(vnode, outcome)?, last, (vnode, apply.fence), batch).map(Some)
    }

    /// Finds the ends of a list. The engine must have all earlier writes.
    pub(super) fn measure(&self, list: &KeyAddress, vnode: &Vnode) -> Result<(), ReplicaError> {
        let range = elements_of(list);
        let outermost = |direction| {
            let found = self.engine.scan_cached(&range, direction, ScanLimit::ONE);
            intact(vnode, found, &self.metrics)
        };
        let first = outermost(Direction::Forward)?;
        let last = outermost(Direction::Backward)?;
        let ends = first.iter().chain(&last);
        let ends = ends.filter_map(|entry| key_encoding::decode(&entry.key)?.member);
        let ends: Vec<_> = ends.collect();
        let mut crowds = vnode.crowds.lock();
        crowds.lists.measured(list.stored(), &ends);
        Ok(())
    }

    /// Counts more members of a key. The engine must have all earlier writes.
    pub(super) fn count_members(
        &self,
        address: &KeyAddress,
        vnode: &Vnode,
    ) -> Result<(), ReplicaError> {
        let Some(through) = vnode.crowds.lock().next(address) else {
            return Ok(());
        };
        let range = key_encoding::members_range(address.stored(), &[]).after(&through);
        let found = self
            .engine
            .scan_cached(&range, Direction::Forward, COUNTED_AT_ONCE);
        let found = intact(vnode, found, &self.metrics)?;
        let read = |entry: &Entry| {
            let state = record::decode(&entry.key, &entry.value);
            let state = intact(vnode, state, &self.metrics)?;
            let member = key_encoding::decode(&entry.key).and_then(|key| key.member);
            let member = member.ok_or_else(|| {
                let detail = format!("{:?} is not a member", entry.key);
                damaged(vnode, detail, &self.metrics)
            });
            Ok((entry.key.clone(), member?, state))
        };
        let members: Vec<_> = found
            .iter()
            .map(read)
            .collect::<Result<_, ReplicaError>>()?;
        vnode.crowds.lock().count(address, &members);
        Ok(())
    }
}

/// Returns the range of stored keys that holds the elements of a list.
pub(super) fn elements_of(list: &KeyAddress) -> KeyRange {
    let kind = member_at(Kind::List, &[]);
    let kind = kind.as_ref().map_or(&[][..], Member::as_bytes);
    key_encoding::members_range(list.stored(), kind)
}

/// Adds the changes of an update to the batch, and returns its answer. `last` is the vnode's last stamp before it.
fn carry_out(
    outcome: Outcome,
    last: HlcStamp,
    (vnode, fence): (&Arc<Vnode>, RingEpoch),
    batch: &mut CommitBatch,
) -> Result<Applied, ReplicaError> {
    Ok(match outcome {
        Outcome::Unchanged(applied) => applied,
        Outcome::CutAhead(ahead_ms) => return Err(ReplicaError::CutAhead { ahead_ms }),
        Outcome::Done {
            answers,
            changed,
            relied_on,
            latest,
        } => {
            if let Some(first) = changed.first() {
                last_stamp::set(vnode, (last, latest), first.address.keyspace(), batch);
            }
            let changed = changed.into_iter();
            let write = |touched| write_touched(touched, (vnode, fence), batch);
            Applied::Done {
                answers,
                written: changed.filter_map(write).collect(),
                relied_on,
            }
        }
    })
}

fn write_touched(
    touched: Touched,
    (vnode, fence): (&Arc<Vnode>, RingEpoch),
    batch: &mut CommitBatch,
) -> Option<(KeyAddress, Minted)> {
    let (address, state) = (touched.address, Arc::new(touched.after?));
    let record = batch.put(vnode, &address, touched.before.as_deref(), state.clone());
    let minted = Minted {
        state,
        encoded: record.state(),
        clock: VersionVector::new(),
        version: 0,
        replayed: false,
        durable: batch.durable(address.keyspace(), Admitted(vnode.clone(), fence)),
    };
    Some((address, minted))
}

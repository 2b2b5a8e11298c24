//! What each owner frees by itself: the bytes of expired values and of members that are gone with their key, and the
//! keys of deleted keyspaces.

use std::sync::Arc;

use annulus_replica::keyspace::{ConflictPolicy, Durability, Keyspace};
use annulus_replica::replica::{Finding, KeyAddress, Reclaim, ReclaimStep, Reclaimed};
use futures::future::join_all;

use super::{Reaper, Scan};

/// Most steps that are made at the same time, so that they share an fsync.
const STEPS_AT_ONCE: usize = 64;

impl Scan {
    /// Plans to remove a key of a deleted keyspace.
    pub(super) fn forget(&mut self, finding: &Finding) {
        let keyspace = Keyspace {
            durability: Durability::Async, // what is lost in a crash is found again
            ..Keyspace::new(finding.keyspace.clone(), ConflictPolicy::Siblings)
        };
        let address = KeyAddress::of(&self.placement, Arc::new(keyspace), finding.key.clone());
        let address = address.with_member(finding.member.clone());
        self.own_steps
            .push((address, ReclaimStep::Forget, finding.bytes));
    }
}

impl Reaper {
    /// Plans to drop the expired values of a record.
    pub(super) async fn drop_expired(&self, scan: &mut Scan, finding: &Finding) {
        if finding.member.is_some() && !self.is_cut_sure(scan, finding).await {
            return;
        }
        let record = (&finding.key, finding.member.as_ref());
        if let Some(address) = self.address(&scan.placement, &finding.keyspace, record) {
            scan.own_steps
                .push((address, ReclaimStep::DropExpired, finding.bytes));
        }
    }

    /// Makes the planned steps. A later scan finds the records of those that fail.
    pub(super) async fn change_own_copy(&mut self, scan: &mut Scan) {
        for some in std::mem::take(&mut scan.own_steps).chunks(STEPS_AT_ONCE) {
            self.pay_for_changes(some.len()).await;
            let steps = some
                .iter()
                .map(|(address, step, _)| self.step(scan, address.clone(), *step));
            let results = join_all(steps).await;
            for ((_, step, record_bytes), result) in some.iter().zip(results) {
                match result {
                    Some(_) if matches!(step, ReclaimStep::Forget) => {
                        self.metrics.forgotten.inc();
                    }
                    Some(Reclaimed::Dropped { values, bytes }) if values > 0 => {
                        self.metrics.values_dropped.inc_by(values as u64);
                        self.metrics.bytes_dropped.inc_by(bytes as u64);
                        self.status.dropped(values as u64);
                    }
                    _ => continue,
                }
                scan.garbage += record_bytes;
            }
        }
    }

    /// Makes one step on this node's own copy; `None`: it has failed.
    pub(super) async fn step(
        &self,
        scan: &Scan,
        address: KeyAddress,
        step: ReclaimStep,
    ) -> Option<Reclaimed> {
        let reclaimed = self.parts.replica.reclaim(Reclaim {
            address,
            through: None,
            step,
            deadline: self.deadline(),
            fence: scan.placement.epoch(),
        });
        let stays = |error| tracing::debug!(%error, ?step, "a record stays for now");
        reclaimed.await.map_err(stays).ok()
    }

    /// Returns whether this node's record of a member's key says truly which members are gone. A deletion does. An expiry
    /// does only if no owner knows of a later one; no repair would bring back members that were dropped by mistake.
    async fn is_cut_sure(&self, scan: &mut Scan, member: &Finding) -> bool {
        let Some(key) = self.address(&scan.placement, &member.keyspace, (&member.key, None)) else {
            return false;
        };
        let Ok(Some(own)) = self.parts.replica.read(&key).await else {
            return false;
        };
        if own.ended(self.parts.clock.wall_ms()).is_none() {
            return true;
        }
        if let Some((_, is_sure)) = scan.expired.as_ref().filter(|(asked, _)| *asked == own) {
            return *is_sure;
        }
        let owners = self.owners(&scan.placement);
        let is_sure = scan.blocked.is_none() && owners.know_no_more(&scan.owners, &key, &own).await;
        scan.expired = Some((own, is_sure));
        is_sure
    }
}
